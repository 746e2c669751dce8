import Testing

@testable import Basics
@testable import Engine
@testable import EngineTestSupport

@Suite("Links of a paused node")
struct LinkPauseTests {
  @Test("nothing is sent on a connection that was still being dialed when a long pause began")
  func pauseWhileDialing() throws {
    let cluster = TestCluster(2, adopts: false)
    cluster.silent = [0, 1]
    cluster.publish()
    let node = cluster.nodes[0]
    // An idle client makes the node sweep its connections.
    _ = node.connect()
    cluster.settle()
    let dialed = try #require(node.clients.first { $0.isOutbound })
    node.tick(nanoseconds: UInt64(node.limits.idleTimeout + 1000) * 1_000_000)
    node.turn(0)
    #expect(dialed.receivedCount == 0)
    cluster.silent = []
    cluster.advance(5_000)
    #expect(node.cores[0].links.all[0].pointee.state == .up)
  }
}
