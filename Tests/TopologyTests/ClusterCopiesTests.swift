import Testing
import Wire

@testable import ServerWire
@testable import Topology

/// How many copies of each partition there are, when operators change their minds.
@Suite struct ClusterCopiesTests {
  /// Members of a cluster in which all understand `level`, each with what its operator asked for; 0 for nothing.
  private func topology(level: UInt8 = 1, _ asked: [UInt8], memory: [UInt32] = []) -> Topology {
    let cluster =
      level == 0 ? ClusterID(high: 1, low: 2) : ClusterID(level: level, wall: 1000, random: (high: 3, low: 4))
    let members = asked.indices.map { number in
      var member = Member(id: NodeID(high: 1, low: UInt64(number + 1)), name: "n\(number + 1)", peer: .none)
      member.replicas = asked[number]
      member.memory = number < memory.count ? memory[number] : 0
      member.version = "0.2.0"
      return member
    }
    return Topology(founding: cluster, copies: 3, members: members, voters: members.map(\.id), index: LogIndex(1))
  }

  @Test("the number counts that all say who say one")
  func agreement() {
    #expect(topology([2, 2, 2]).agreedCopies == 2)
    #expect(topology([0, 5, 0]).agreedCopies == 5)
    #expect(topology([255, 16, 200]).agreedCopies == 16, "all of them is 16 at most")
    #expect(topology([0, 0, 0]).agreedCopies == nil && topology([0, 0, 0]).copyDispute == nil)
    let torn = topology([3, 2, 3])
    #expect(torn.agreedCopies == nil && torn.copyDispute == "2 (n2), 3 (n1, n3)")
  }

  @Test("who is gone has no say, and nothing changes before all have said something of themselves")
  func speakers() {
    var topology = topology([3, 2, 2])
    topology.members[0]!.state = .down
    #expect(topology.agreedCopies == 2 && topology.copyDispute == nil)
    topology.members[1]!.version = ""
    #expect(topology.agreedCopies == nil)
  }

  @Test("the number changes by an entry of the log, where all understand it")
  func command() throws {
    #expect(try TopologyCommand(decoding: TopologyCommand.setCopies(5).encoded()) == .setCopies(5))
    for (level, copies, isTaken) in [(1, 5, true), (1, 3, false), (1, 0, false), (1, 17, false), (0, 5, false)] {
      var topology = topology(level: UInt8(level), [5, 5, 5])
      let hasChanged = topology.apply(.setCopies(UInt8(copies)), at: LogIndex(2))
      #expect(hasChanged == isTaken && topology.copies == (isTaken ? 5 : 3))
      let restored = try Topology(decoding: topology.encoded())
      #expect(restored.copies == topology.copies)
    }
  }

  @Test("partitions that lack copies for want of memory are counted, with those who have too little")
  func reduced() {
    var topology = topology([0, 0, 0], memory: [600, 32, 600])
    for partition in 0..<partitionCount {
      topology.partitions[partition].replicas = partition < 24 ? [0, 1, 2] : [0, 2]
    }
    #expect(topology.reducedCount == 1000 && topology.smallMembers.map(\.name) == ["n2"])
    topology.members[1]!.memory = 500
    #expect(topology.reducedCount == 0 && topology.smallMembers.isEmpty)
  }
}
