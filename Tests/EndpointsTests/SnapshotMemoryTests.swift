import Testing

@testable import Engine
@testable import EngineTestSupport

@Suite("The memory of a snapshot")
struct SnapshotMemoryTests {
  private let value = bytes(8 << 20)

  /// Reads a snapshot from the first core, one send at a time. Returns its size.
  private func read(from node: TestNode, between step: () -> Void) -> Int {
    let client = node.connect()
    client.holdsSends = true
    client.send("GET /v1/snapshot HTTP/1.0\r\nHost: kvd\r\n\r\n")
    for _ in 0..<1_000 where !client.isWriteShut && !client.isGone {
      step()
      client.takeOnce()
    }
    #expect(client.isWriteShut, "the snapshot has no end")
    return client.received.count
  }

  @Test("does not include a copy of another core's large value")
  func otherCore() {
    let node = TestNode(cores: 2)
    #expect(node.ask("PUT", "/" + node.key(on: 1), [], value, core: 1).status == 201)
    var peak = 0
    let size = read(from: node) {
      node.advance(1)
      peak = max(peak, node.cores[0].connections.memory.buffers.bytes)
    }
    #expect(size > value.count && peak < 1 << 20)
    node.checkAtRest()
  }

  @Test("is not taken back as a last resort while it sends another node's large value")
  func lastResort() {
    let cluster = TestCluster(2, factor: 1)
    cluster.settle()
    let (node, writer) = (cluster.nodes[0], cluster.nodes[1].connect())
    writer.send(request("PUT", "/" + cluster.key(of: 1), [], value))
    cluster.advance(10)
    #expect(writer.takeAnswers().map(\.status) == [201])
    let size = read(from: node) {
      cluster.advance(1)
      node.turn(0) { $0.relieve(MemoryPressure(resident: 1 << 30, memory: 64 << 20)) }
    }
    #expect(size > value.count)
  }
}
