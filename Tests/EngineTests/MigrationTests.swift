import Testing

@testable import Basics
@testable import Engine
@testable import EngineTestSupport

@Suite struct MigrationTests {
  private func suspend(_ client: TestClient, _ node: TestNode) -> Bool {
    var isSuspended = false
    node.turn(client.core) { isSuspended = $0.connections.suspend(client.id, &$0.shard) }
    return isSuspended
  }

  private func state(_ client: TestClient, _ node: TestNode) -> Connections.MigrationState {
    node.cores[client.core].connections.migrationState(client.id, node.cores[client.core].shard)
  }

  @Test("a pipeline that never pauses keeps its order through moves", arguments: [UInt64](1...5))
  func order(seed: UInt64) {
    let node = TestNode(cores: 3, seed: seed)
    let client = node.connect()
    client.ignoresPause = true
    let pairs = 200
    let bytes = (0..<pairs).flatMap {
      request("PUT", "/k\($0 % 7)", [], Array("\($0)".utf8)) + request("GET", "/k\($0 % 7)")
    }
    for start in stride(from: 0, to: bytes.count, by: 97) { client.send(bytes[start...].prefix(97)) }
    var (moves, isSuspended) = (0, false)
    while !client.isRead {
      for core in 0..<node.count { node.turn(core) }
      guard isSuspended || suspend(client, node) else { continue }
      isSuspended = state(client, node) == .draining
      if isSuspended { continue }
      node.move(client, to: (client.core + 1) % node.count)
      moves += 1
    }
    node.turn(client.core) { if isSuspended { $0.connections.resume(client.id) } }
    node.settle()
    let answers = client.takeAnswers()
    #expect(stride(from: 1, to: answers.count, by: 2).map { answers[$0].text } == (0..<pairs).map(String.init))
    #expect(moves > 5)
    node.checkAtRest()
  }

  @Test("a client that stops sending during a move gets its responses")
  func halfClose() {
    let node = TestNode(cores: 2)
    let client = node.connect()
    client.ignoresPause = true
    node.settle()
    #expect(suspend(client, node))
    client.send(request("GET", "/k"))
    client.end()
    node.settle()
    #expect(state(client, node) == .impossible && client.receivedCount == 0)
    node.turn(0) { $0.connections.resume(client.id) }
    node.settle()
    #expect(client.takeAnswers().map(\.status) == [404] && client.isGone)
  }

  @Test(
    "streams, uploads, batches and unanswered jobs pin a connection",
    arguments: [
      request("GET", "/v1/logs/l", ["Accept: text/event-stream"]), request("PUT", "/k", ["Content-Length: 9"]),
      request("PUT", "/k", [], Array(repeating: 0, count: 40_000)), request("POST", "/v1/batch", [], Array("[]".utf8)),
      request("POST", "/v1/maps/m/k?send=t&answer=none", [], [0x31]),
    ])
  func staying(bytes: [UInt8]) {
    let node = TestNode(cores: 2)
    let client = node.connect()
    client.send(bytes)
    node.settle()
    #expect(client.isOpen && !suspend(client, node))
    client.close()
    node.settle()
  }

  @Test("an idle connection times out on its new core")
  func timeout() {
    let node = TestNode(cores: 2)
    let client = node.connect()
    node.settle()
    #expect(suspend(client, node))
    node.move(client, to: 1)
    node.advance(node.limits.idleTimeout + 1000)
    #expect(client.isGone)
  }
}
