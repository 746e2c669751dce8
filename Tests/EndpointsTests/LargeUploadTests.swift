import Testing

@testable import Engine
@testable import EngineTestSupport

@Suite("A large value for a full cache")
struct LargeUploadTests {
  private let node = TestNode(memory: 16 << 20, eviction: .lru)
  private let value = bytes(3 << 20)

  init() {
    let client = node.connect()
    for first in stride(from: 0, to: 9_000, by: 100) {
      client.send((first..<first + 100).flatMap { request("PUT", "/k\($0)", [], bytes(2_000)) })
      node.settle()
      _ = client.takeAnswers()
    }
  }

  private var evicted: Int { Int(node.cores[0].shard.store.evictedTotal) }

  /// Sends the head and the body of a put separately, as a socket delivers them.
  private func upload(_ target: String) -> TestClient {
    let (client, bytes) = (node.connect(), request("PUT", target, [], value))
    client.send(bytes[..<1_000])
    client.send(bytes[1_000...])
    return client
  }

  @Test("evicts little in each turn, and is then stored", arguments: [false, true])
  func slices(inFrames: Bool) {
    if inFrames {
      let client = FrameClient(node)
      client.client.send(client.long("large", value))
    } else {
      _ = upload("/large")
    }
    let steps = (0..<300).map { _ in
      let before = evicted
      node.turn(0)
      return evicted - before
    }
    node.settle()
    #expect(steps.reduce(0, +) > 1_000 && steps.max()! < 300)
    #expect(node.ask("GET", "/large").body == value)
    node.checkAtRest()
  }

  @Test("keeps no memory after its client has gone, and the next one proceeds")
  func abandoned() {
    let (first, second) = (upload("/first"), upload("/second"))
    for _ in 0..<5 { node.turn(0) }
    let gathered = node.cores[0].shard.store.gatheredPages
    first.reset()
    node.settle()
    let left = node.cores[0].shard.store.gatheredPages
    #expect(gathered > 0 && left == 0 && second.takeAnswers().map(\.status) == [201])
    node.checkAtRest()
  }
}
