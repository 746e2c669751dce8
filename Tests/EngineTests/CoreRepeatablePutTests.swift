import Testing

@testable import Basics
@testable import EngineTestSupport
@testable import Topology
@testable import Wire

@Suite("Puts of frames that have an idempotency key")
struct CoreRepeatablePutTests {
  private typealias Put = (key: String, once: String, value: String)

  /// Sends puts in one frame.
  private func send(_ client: FrameClient, _ puts: [Put]) {
    let names = puts.map { put in
      let bytes = UnsafeMutableRawBufferPointer.allocate(byteCount: put.once.utf8.count, alignment: 8)
      bytes.copyBytes(from: put.once.utf8)
      return bytes
    }
    defer { for name in names { name.deallocate() } }
    let steps = zip(puts, names).map { put, name in
      var step = FrameClient.Step(operation: .put, answer: .reply, key: put.key, value: Array(put.value.utf8))
      step.terms.idempotencyKey = UnsafeRawBufferPointer(name)
      return step
    }
    client.client.send(client.request(steps))
  }

  @Test("each retry gets the first result, whether it comes in a frame or over HTTP", arguments: [1, 2])
  func retries(cores: Int) {
    let node = TestNode(cores: cores)
    let client = FrameClient(node)
    // More than a batch takes, and some to the same key.
    let puts = (0..<80).map { (key: "k\($0 % 50)", once: "once-\($0)", value: "v\($0)") }
    let statuses = puts.indices.map { $0 < 50 ? 201 : 200 }
    var tags: [[String]] = []
    for _ in 0..<2 {
      send(client, puts)
      node.settle()
      #expect(client.statuses() == statuses)
      tags.append((0..<50).map { node.ask("GET", "/k\($0)").etag })
    }
    #expect(tags[0] == tags[1])
    for (put, status) in zip(puts, statuses) {
      let again = node.ask("PUT", "/" + put.key, "Idempotency-Key: \(put.once)", body: put.value)
      #expect(again.status == status && again["idempotency-replayed"] == "true")
    }
    send(client, puts.map { ($0.key, $0.once, $0.value + "!") })
    node.settle()
    #expect(client.statuses() == puts.map { _ in 422 })
    node.checkAtRest()
  }

  @Test("one that is refused harms none of its frame, and one without a name is a plain put")
  func refusals() {
    let node = TestNode()
    let client = FrameClient(node)
    let long = String(repeating: "o", count: TestNode.limits.idempotencyKey + 1)
    for _ in 0..<2 {
      send(client, [("a", "1", "x"), ("b", long, "x"), ("c", "", "x"), ("d", "2", "x"), ("", "3", "x")])
      node.settle()
      let statuses = client.statuses()
      #expect(statuses == [201, 400, 201, 201, 400] || statuses == [201, 400, 200, 201, 400])
    }
    #expect(node.ask("GET", "/b").status == 404)
    node.checkAtRest()
  }

  @Test("after a failover a retry gets the first result")
  func failover() {
    let cluster = TestCluster(3, factor: 3)
    cluster.settle()
    let key = cluster.key(of: 0)
    let puts = ["1", "2", "3"].map { (key: key, once: "once-" + $0, value: $0) }
    let client = FrameClient(cluster.nodes[0])
    send(client, puts)
    cluster.settle()
    #expect(client.statuses() == [201, 200, 200])
    cluster.kill(0)
    cluster.apply(.setState(NodeID(high: 1, low: 7), .down))
    cluster.publish()
    for _ in 0..<6 {
      cluster.govern()
      cluster.advance(200)
    }
    for node in cluster.nodes[1...] {
      let other = FrameClient(node)
      send(other, puts)
      cluster.settle()
      #expect(other.statuses() == [201, 200, 200])
      other.send(.get, key)
      cluster.settle()
      #expect(other.take() == [.reply(id: 2, index: 0, status: 200, body: Array("3".utf8))])
    }
  }
}
