import Testing

@testable import Engine
@testable import EngineTestSupport
@testable import Wire

@Suite("Saved results of appends")
struct AppendResultTests {
  private func append(_ node: TestNode) -> Answer {
    node.ask("POST", "/v1/logs/orders", "Idempotency-Key: k", body: "m")
  }

  /// Stores the result that `source` saved in `target`, without the messages.
  private func copyResult(from source: TestNode, to target: TestNode, withReceipt: Bool) throws {
    try Array("orders\0k".utf8).withUnsafeBytes { text in
      let key = KeyRef.append(text, to: KeyRef.log(UnsafeRawBufferPointer(rebasing: text.prefix(6))))
      let saved = source.cores[0].shard.store.peek(key)
      let record = try #require(saved)
      _ = try target.cores[0].shard.store.put(
        key, record.value, contentType: withReceipt ? record.contentType : RecordContentType(), expiry: record.expiry,
        time: record.time)
    }
  }

  @Test("a retry appends again if the result was replicated but its message was not")
  func resultWithoutMessage() throws {
    let (owner, successor) = (TestNode(cores: 1), TestNode(cores: 1))
    #expect(append(owner).status == 201)
    try copyResult(from: owner, to: successor, withReceipt: true)
    #expect(append(successor).status == 201)
    #expect(successor.ask("GET", "/v1/logs/orders/1").text == "m")
  }

  @Test(
    "a result from before 0.4.0 gives its position, or a conflict if the log was deleted", arguments: [false, true])
  func resultWithoutReceipt(isDeleted: Bool) throws {
    let (source, node) = (TestNode(cores: 1), TestNode(cores: 1))
    #expect(append(source).status == 201)
    let first = node.ask("POST", "/v1/logs/orders", body: "m").text
    try copyResult(from: source, to: node, withReceipt: false)
    if isDeleted {
      #expect(node.ask("DELETE", "/v1/logs/orders").status == 204)
      #expect(append(node).status == 409)
    } else {
      #expect(append(node).text == first)
    }
  }
}
