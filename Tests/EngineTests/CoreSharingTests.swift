import Testing

@testable import Basics
@testable import Engine
@testable import EngineTestSupport
@testable import Wire

@Suite("Two nodes and the connection between them")
struct CoreSharingTests {
  private func put(_ cluster: TestCluster, _ from: Int, _ to: Int, _ n: Int = 0) -> TestClient {
    let client = cluster.nodes[from].connect()
    client.send(request("PUT", "/" + cluster.key(of: to, n), body: "v\(n)"))
    return client
  }

  /// Who opened one to whom.
  private func connections(_ cluster: TestCluster) -> [[Int]] {
    cluster.pipes.map { [$0.from, $0.to] }.sorted { ($0[0], $0[1]) < ($1[0], $1[1]) }
  }

  /// Writes of each node to each other one, at the same time.
  private func exchange(_ cluster: TestCluster, _ n: Int) {
    let pairs = cluster.nodes.indices.flatMap { from in cluster.nodes.indices.map { (from, $0) } }
    let clients = pairs.map { put(cluster, $0.0, $0.1, n * 9 + $0.0) }
    cluster.advance(5)
    for client in clients { #expect(client.takeAnswers().map(\.status) == [201]) }
  }

  @Test("it serves both, whoever asks or has records for the other", arguments: [nil, 1, 2, 3])
  func shared(seed: UInt64?) {
    let cluster = TestCluster(3, seed: seed, factor: 3)
    cluster.settle()
    #expect(connections(cluster) == [[0, 1], [0, 2], [1, 2]])
    exchange(cluster, 0)
    for pair in [[0, 1], [0, 2], [1, 2]] { cluster.cut(pair[0], pair[1]) }
    cluster.advance(cluster.nodes[0].limits.linkRetryMost)
    exchange(cluster, 1)
    #expect(connections(cluster).count == 3)
    cluster.checkAtRest()
  }

  @Test("where one can't connect, the other one's connection serves both", arguments: [[0, 1], [1, 0]])
  func oneWay(refused: [Int]) {
    let cluster = TestCluster(2, factor: 2)
    cluster.refused = [refused]
    cluster.settle()
    cluster.cut(0, 1)
    cluster.advance(100)
    #expect(connections(cluster) == [Array(refused.reversed())])
    exchange(cluster, 0)
    cluster.checkAtRest()
  }

  @Test("two that greet each other at the same moment keep both connections")
  func crossed() {
    let cluster = TestCluster(2, factor: 2)
    cluster.settle()
    cluster.refused = [[0, 1]]
    cluster.holdsNew = true
    cluster.cut(0, 1)
    cluster.advance(2 * cluster.nodes[0].limits.linkRetry)
    #expect(connections(cluster) == [[1, 0]])
    cluster.refused = []
    cluster.holdsNew = false
    cluster.advance(4 * cluster.nodes[0].limits.linkRetry)
    cluster.hold(0, 1, false)
    cluster.settle()
    #expect(connections(cluster) == [[0, 1], [1, 0]])
    exchange(cluster, 0)
    cluster.checkAtRest()
  }

  @Test("one that takes no frame worth sending isn't used for requests", arguments: [1, 4095, 4096] as [UInt32])
  func leastFrame(limit: UInt32) {
    let cluster = TestCluster(2)
    cluster.settle()
    cluster.refused = [[0, 1], [1, 0]]
    cluster.cut(0, 1)
    cluster.settle()
    let stranger = FrameClient(cluster.nodes[1], greets: false)
    stranger.greet {
      $0.role = .peer
      $0.cluster = UniqueID(high: 5, low: 6)
      $0.sender = UniqueID(high: 1, low: 7)
      $0.receiver = UniqueID(high: 2, low: 7)
      $0.frameLimit = limit
    }
    cluster.advance(100)
    #expect(cluster.nodes[1].cores[0].links.count(isUp: true) == (limit < 4096 ? 0 : 1))
    stranger.client.end()
    cluster.checkAtRest()
  }

  @Test("a node that has left is answered what it asks, although nothing is asked of it any more")
  func released() {
    let cluster = TestCluster(3)
    cluster.settle()
    for partition in 0..<partitionCount where partition % 3 == 0 { cluster.own(partition, 2) }
    cluster.remove(0)
    cluster.publish(to: [1, 2])
    cluster.settle()
    let client = put(cluster, 0, 1)
    cluster.settle()
    #expect(client.takeAnswers().map(\.status) == [201])
    #expect(connections(cluster).count == 3)
    cluster.checkAtRest()
  }
}
