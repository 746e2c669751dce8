import Testing
import Wire

@testable import EngineTestSupport
@testable import Topology

/// Which members of a synced set an owner has removed, and which it keeps.
@Suite struct OwnerResizeTests {
  /// Nodes of which the first owns a key's partition, which the next two hold as well.
  private struct Cluster {
    let nodes: TestCluster
    let key: String
    let partition: Int

    init(_ count: Int) {
      nodes = TestCluster(count, factor: 3)
      nodes.settle()
      key = nodes.key(of: 0)
      partition = nodes.nodes[0].partition(of: key)
    }

    /// All of these are gone at once, and the others learn it at once.
    func lose(_ lost: [Int]) {
      for node in lost {
        nodes.kill(node)
        nodes.apply(.setState(NodeID(high: UInt64(node + 1), low: 7), .down))
      }
    }

    func place(_ replicas: SlotList) {
      nodes.apply(.place([.init(partition: PartitionID(UInt16(partition)), replicas: replicas)]))
      nodes.publish()
      for _ in 0..<10 {
        nodes.govern()
        nodes.advance(60)
      }
    }

    var synced: Set<MemberSlot> { Set(nodes.topology.partitions[partition].synced) }
  }

  @Test("of two members that are gone it removes the one first that lacks something")
  func lacking() {
    let cluster = Cluster(5)
    cluster.nodes.hold(0, 2)
    let client = cluster.nodes.nodes[0].connect()
    client.send(request("PUT", "/\(cluster.key)", body: "v"))
    cluster.nodes.settle()
    #expect(client.takeAnswers().map(\.status) == [201])
    cluster.lose([1, 2])
    cluster.nodes.publish()
    cluster.nodes.govern()
    #expect(cluster.synced == [0])
  }

  @Test("it keeps healthy copies while too few of those are there that should hold the partition")
  func surplus() {
    let cluster = Cluster(6)
    cluster.lose([4, 5])
    cluster.place([0, 4, 5])
    #expect(cluster.synced == [0, 1, 2])
    cluster.place([0, 3, 4])
    #expect(cluster.synced.count == 3 && cluster.synced.isSuperset(of: [0, 3]))
    cluster.place([0, 1, 3])
    #expect(cluster.synced == [0, 1, 3])
  }
}
