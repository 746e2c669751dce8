import Testing

@testable import Engine
@testable import EngineTestSupport
@testable import Topology
@testable import Wire

@Suite struct RetryFenceTests {
  @Test("a late duplicate of a deletion spares new keys, although the owner failed right after its response")
  func failover() {
    let cluster = TestCluster(3, factor: 3, owner: 0)
    cluster.settle()
    let deletion = request("DELETE", "/v1/maps/m?prefix=k", "Idempotency-Key: once")
    func statuses(_ client: TestClient) -> [Int] {
      cluster.settle()
      cluster.advance(10)
      return client.takeAnswers().map(\.status)
    }

    // The replicas hear nothing, unless the response waits for them.
    for replica in 1...2 { cluster.hold(0, replica) }
    let first = cluster.nodes[0].connect()
    first.send(deletion)
    var responses = statuses(first)
    if responses.isEmpty {
      for replica in 1...2 { cluster.hold(0, replica, false) }
      responses = statuses(first)
    }
    #expect(responses == [200])

    cluster.kill(0)
    cluster.apply(.setState(NodeID(high: 1, low: 7), .down))
    cluster.publish()
    for _ in 0..<4 {
      cluster.advance(100)
      cluster.govern()
    }
    let client = cluster.nodes[1].connect()
    for (bytes, status) in [
      (request("PUT", "/v1/maps/m/k", body: "new"), 201), (deletion, 200), (request("GET", "/v1/maps/m/k"), 200),
    ] {
      client.send(bytes)
      #expect(statuses(client) == [status])
    }
  }
}
