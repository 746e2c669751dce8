import Testing

@testable import Engine
@testable import EngineTestSupport
@testable import Topology
@testable import Wire

@Suite("The record that a synced refusal appends")
struct EpochMarkerTests {
  @Test("a new owner appends it once, and reports if it cannot")
  func afterFailover() throws {
    let cluster = TestCluster(3, factor: 3)
    cluster.govern()
    let key = cluster.key(of: 0)
    cluster.nodes[0].connect().send(request("PUT", "/\(key)", body: "v"))
    cluster.advance(100)
    cluster.kill(0)
    cluster.apply(.setState(NodeID(high: 1, low: 7), .down))
    cluster.publish()
    for _ in 0..<8 {
      cluster.govern()
      cluster.advance(50)
    }
    let partition = cluster.nodes[0].partition(of: key)
    let id = PartitionID(UInt16(partition))
    let owner = try #require(cluster.nodes[1...].first { $0.cores[0].shard.isSettledOwner(of: partition) })

    for (hasLease, records) in [(false, 1), (true, 2), (true, 2)] {
      var isMarked = false
      owner.turn(0) { core in
        core.shard.cluster.hasLease = hasLease
        isMarked = core.shard.appendEpochMarker(to: id)
      }
      let end = owner.cores[0].shard.logEnd(of: id).offset
      #expect(isMarked == hasLease)
      #expect(end == Offset(UInt64(records)))
    }
  }
}
