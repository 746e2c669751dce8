import Testing

@testable import Engine
@testable import EngineTestSupport
@testable import Topology
@testable import Wire

@Suite struct RetryFenceTests {
  private let cluster = TestCluster(3, factor: 3, owner: 0)
  private let change = request("PUT", "/v1/maps/m", "Idempotency-Key: once", body: #"{"ttl":"1h"}"#)

  private func answers(of client: TestClient) -> [Answer] {
    cluster.settle()
    cluster.advance(10)
    return client.takeAnswers()
  }

  private func ask(_ node: Int, _ bytes: [UInt8]) -> Answer? {
    let client = cluster.nodes[node].connect()
    client.send(bytes)
    return answers(of: client).first
  }

  /// Has the owner answer a request and fail. The replicas hear nothing, unless the response waits for them.
  private func failOwner(after bytes: [UInt8]) {
    cluster.settle()
    for replica in 1...2 { cluster.hold(0, replica) }
    let client = cluster.nodes[0].connect()
    client.send(bytes)
    var responses = answers(of: client)
    if responses.isEmpty {
      for replica in 1...2 { cluster.hold(0, replica, false) }
      responses = answers(of: client)
    }
    #expect(responses.map(\.status) == [200])

    cluster.kill(0)
    cluster.apply(.setState(NodeID(high: 1, low: 7), .down))
    cluster.publish()
    for _ in 0..<4 {
      cluster.advance(100)
      cluster.govern()
    }
  }

  @Test("a late duplicate of a deletion spares new keys, although the owner failed right after its response")
  func deletion() {
    let deletion = request("DELETE", "/v1/maps/m?prefix=k", "Idempotency-Key: once")
    failOwner(after: deletion)
    let requests = [request("PUT", "/v1/maps/m/k", body: "new"), deletion, request("GET", "/v1/maps/m/k")]
    #expect(requests.map { ask(1, $0)?.status } == [201, 200, 200])
  }

  @Test("a late duplicate of a change of settings spares a newer change, too")
  func settings() {
    cluster.settle()
    #expect(ask(0, request("PUT", "/k", body: "v"))?.status == 201)
    failOwner(after: change)
    let newer = ask(1, request("PUT", "/v1/maps/m", body: #"{"ttl":"2h"}"#))
    #expect(newer?.status == 200 && ask(1, change)?.text == newer?.text)
  }

  @Test("a change of settings leaves a new cluster without records")
  func newCluster() {
    cluster.settle()
    #expect(ask(0, change)?.status == 200)
    #expect((0..<partitionCount).allSatisfy { cluster.nodes[0].cores[0].inspect($0).last == .none })
  }
}
