import Testing

@testable import Engine
@testable import EngineTestSupport
@testable import Topology
@testable import Wire

@Suite("Copies that make no progress")
struct StalledCopyTests {
  /// Three nodes of two cores; n0 owns everything, and n1 has a copy.
  private func cluster() -> TestCluster {
    let cluster = TestCluster(3, cores: 2, factor: 2, owner: 0)
    cluster.settle()
    return cluster
  }

  private func put(_ key: String, _ count: Int, _ cluster: TestCluster) {
    let client = cluster.nodes[0].connect()
    client.send(request("PUT", "/\(key)", [], bytes(count, 1)))
    cluster.advance(5)
    #expect(client.takeAnswers().map(\.status) == [201])
  }

  /// Takes all memory of a core that a copy may use.
  private func fill(_ core: UnsafeMutablePointer<Core>) -> [StagedValue] {
    var values: [StagedValue] = []
    [UInt8(ascii: "b")].withUnsafeBytes { key in
      for size in [1 << 20, 64 << 10, 1] {
        while let value = try? core.pointee.shard.store.stage(KeyRef(key), valueCapacity: size, for: .copy, time: 0) {
          values.append(value)
        }
      }
    }
    return values
  }

  /// Makes n2 a learner of a key's partition, as far as the given nodes know.
  private func assign(_ key: String, _ cluster: TestCluster, knownTo nodes: [Int]? = nil) {
    let id = PartitionID(UInt16(cluster.nodes[0].partition(of: key)))
    cluster.apply(.place([.init(partition: id, replicas: [0, 1, 2])]))
    cluster.publish(to: nodes)
  }

  /// The reasons for which each core of n2 reports stalled copies in its metrics.
  private func reasons(_ cluster: TestCluster) -> [[StallReason]] {
    (0..<2).map { core in
      let text = cluster.nodes[2].ask("GET", "/metrics", core: core).text
      return StallReason.allCases.filter { !text.contains("\nkvd_stalled_copies{reason=\"\($0)\"} 0\n") }
    }
  }

  @Test("a learner without memory is reported after 10 s, until it catches up", arguments: [1_000, 200_000], [0, 1])
  func memory(size: Int, core: Int) {
    let cluster = cluster()
    let node = cluster.nodes[2]
    let key = node.key(on: core)
    put(key, size, cluster)
    let ballast = (0..<2).map { fill(node.cores + $0) }
    assign(key, cluster)
    cluster.advance(9_000)
    #expect(reasons(cluster) == [[], []])
    cluster.advance(2_500)
    #expect(reasons(cluster) == [[.memory], [.memory]])
    for core in 0..<2 {
      #expect(node.ask("GET", "/readyz?verbose", core: core).text.contains("[!]replication: 1 copy on n1 has made no"))
      #expect(node.ask("GET", "/v1/cluster", core: core).text.contains("\"stalled_copies\":1"))
    }
    #expect(node.logs.count { $0.contains("\"type\":\"COPY\"") && $0.contains("\"reason\":\"memory\"") } == 1)

    for core in 0..<2 { for value in ballast[core] { node.cores[core].shard.discard(value) } }
    cluster.advance(2_500)
    #expect(node.keys == 1)
    #expect(reasons(cluster) == [[], []])
    // Core 0 logs at its next review.
    cluster.advance(600)
    #expect(node.logs.count { $0.contains("no copies are stalled") } == 1)
  }

  @Test("a learner that cannot reach the owner says so")
  func link() {
    let cluster = cluster()
    cluster.refused = [[0, 2], [2, 0]]
    cluster.cut(0, 2)
    assign("k", cluster)
    cluster.advance(11_500)
    #expect(reasons(cluster) == [[.link], [.link]])
    #expect(cluster.nodes[2].ask("GET", "/readyz?verbose").text.contains("no link to the owner n0"))
  }

  @Test("a learner to which the owner sends nothing says so")
  func silent() {
    let cluster = cluster()
    assign("k", cluster, knownTo: [2])
    cluster.advance(11_500)
    #expect(reasons(cluster) == [[.silent], [.silent]])
  }

  @Test("a learner that is out of memory does not blame the owner for the copies that it has not been sent")
  func heldUp() {
    let cluster = cluster()
    let node = cluster.nodes[2]
    let staged = fill(node.cores)
    defer { for value in staged { node.cores[0].shard.store.abandon(value) } }
    assign(node.key(on: 1), cluster, knownTo: [2])
    cluster.advance(11_500)
    #expect(reasons(cluster) == [[.memory], [.memory]])
  }

  @Test("a learner of a partition without an owner says so")
  func ownerless() {
    let cluster = cluster()
    cluster.apply(.fence([PartitionID(UInt16(cluster.nodes[0].partition(of: "k")))]))
    assign("k", cluster)
    cluster.advance(11_500)
    #expect(reasons(cluster) == [[.ownerless], [.ownerless]])
  }

  @Test("a member of the synced set that refuses a record is reported, and copies at rest are not")
  func refused() {
    let cluster = cluster()
    let parts = UnsafeBufferPointer(start: cluster.nodes[1].cores[0].replicator.state.parts, count: partitionCount / 2)
    var progress = CopyProgress()
    var counts = StallCounts()
    func review(_ seconds: Range<UInt64>, isFailing: Bool) {
      for second in seconds {
        if isFailing { progress.noteFailure(StallReason(.collision), 7, last: .none) }
        counts = progress.review(parts, own: 1, core: 0, isFull: false, now: second * 1_000_000_000) { _ in true }
      }
    }
    review(0..<12, isFailing: true)
    #expect(StallReason.allCases.map { counts[$0] } == [0, 1, 0, 0, 0])
    review(12..<24, isFailing: false)
    #expect(counts == StallCounts())
  }
}
