import Testing
import Wire

@testable import ClusterTestSupport
@testable import ControlPlane
@testable import ServerWire
@testable import Topology

@Suite("A survey of copies")
struct SurveyTests {
  private var view: ControlPlane.View
  private var entry: PartitionEntry

  /// Three members, of which the topology lists only the first as a holder, since epoch 5.
  init() throws {
    let street = try Street.written(3)
    let topology = try #require(street.nodes[0].topology)
    view = ControlPlane.View(topology, street.nodes[0], street.now)
    entry = topology.partitions[0]
    (entry.synced, entry.surveyEpoch) = ([0], Epoch(5))
  }

  private func survey(_ ends: (epoch: UInt32, offset: UInt64)...) -> Survey {
    let promises = ends.enumerated().map {
      Promise(slot: MemberSlot($0), end: LogEnd(epoch: Epoch($1.epoch), offset: Offset($1.offset)))
    }
    return Survey(entry, promises, view)
  }

  @Test("awaits every serving member, and a reachable one before a partition starts empty")
  mutating func awaitsReplies() {
    #expect(!survey((5, 1), (0, 0)).isComplete(hasCandidate: true))
    (view.isActive[2], view.isDown[2], view.isHeard[2]) = (false, true, true)
    #expect(survey((5, 1), (0, 0)).isComplete(hasCandidate: true))
    #expect(!survey((0, 0), (0, 0)).isComplete(hasCandidate: false))
    view.isHeard[2] = false
    #expect(survey((0, 0), (0, 0)).isComplete(hasCandidate: false))
  }

  @Test("chooses the furthest log, unless a quorum may have rolled it back")
  func furthestLog() {
    #expect(survey((3, 4), (3, 5), (6, 5)).copy(betterThan: 0, hasQuorum: true) == 2)
    #expect(survey((3, 4), (3, 5), (4, 9)).copy(betterThan: 0, hasQuorum: true) == 1)
    #expect(survey((3, 4), (3, 5), (4, 9)).copy(betterThan: 0, hasQuorum: false) == 2)
    #expect(survey((3, 4), (3, 4), (2, 9)).copy(betterThan: 0, hasQuorum: false) == nil)
  }
}
