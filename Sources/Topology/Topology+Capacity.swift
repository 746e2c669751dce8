import Basics
import ServerWire
import Wire

// What one more loss would stop, where members are enough to prevent that; and where memory is too little for all
// copies.
extension Topology {
  /// Members that have much less memory than the largest one, so that they hold no more than fits.
  package var smallMembers: [Member] {
    let present = members.compactMap { $0 }.filter { $0.state == .active }
    let largest = present.map { UInt64($0.memory) }.max() ?? 0
    return present.filter { $0.memory > 0 && 4 * UInt64($0.memory) < 3 * largest }
  }

  /// How many partitions have fewer copies than configured, since members have no memory for more.
  package var reducedCount: Int {
    guard !smallMembers.isEmpty else { return 0 }
    let wanted = possibleCopies
    return partitions.count { !$0.replicas.isEmpty && $0.replicas.count < wanted }
  }

  private var activeCount: Int { members.count { $0?.state == .active } }

  /// Whether the voters would lose their majority with one more of them, although there are three members to vote.
  package var hasBrittleMajority: Bool {
    guard activeCount >= 3 else { return false }
    return voters.count { member($0)?.state == .active } < voters.count / 2 + 2
  }

  /// How many partitions have fewer copies on members that are there than they should have.
  package var thinCount: Int {
    let wanted = possibleCopies
    return partitionCount { entry, present in present < min(wanted, entry.replicas.count) }
  }

  /// How many partitions have fewer copies than `--replicas` asks for, even if there are too few members for more.
  package var shortCount: Int { partitionCount { _, present in present < Int(copies) } }

  /// How many partitions fulfil a condition, which gets the number of their copies on members that are there.
  private func partitionCount(where condition: (PartitionEntry, Int) -> Bool) -> Int {
    let isActive = members.map { $0?.state == .active }
    return partitions.count { entry in
      var present = 0
      for slot in entry.synced where isActive[Int(slot)] { present += 1 }
      return condition(entry, present)
    }
  }
}

extension Topology {
  /// Members whose word on copies counts: those that are there to stay.
  private var speakers: [Member] { members.compactMap { $0 }.filter { $0.state == .active || $0.state == .joining } }

  /// What all members say that were told a number of copies; nil while they differ, nobody was told one, or one of them
  /// hasn't said anything of itself yet.
  package var agreedCopies: UInt8? {
    guard speakers.allSatisfy({ !$0.version.isEmpty }) else { return nil }
    let told = Set(speakers.filter { $0.replicas > 0 }.map { min($0.replicas, UInt8(Topology.maximumCopies)) })
    return told.count == 1 ? told.first : nil
  }

  /// Who was told which number of copies, if not all were told the same: "2 (n1), 3 (n2, n3)".
  package var copyDispute: String? {
    var told: [UInt8: [String]] = [:]
    for member in speakers where member.replicas > 0 {
      told[min(member.replicas, UInt8(Topology.maximumCopies)), default: []].append(member.label)
    }
    guard told.count > 1 else { return nil }
    return told.sorted { $0.key < $1.key }.map { "\($0.key) (\($0.value.sorted().joined(separator: ", ")))" }
      .joined(separator: ", ")
  }
}

extension Topology {
  /// Whether no member is active, and no snapshot will preserve the data either.
  package var needsHeir: Bool { !members.contains { $0?.state == .active } && !isClosing }

  /// Whether a member is a holder of any partition.
  package func holdsPartitions(_ slot: MemberSlot) -> Bool { partitions.contains { $0.isHeld(by: slot) } }

  /// Whether each partition that a member holds could get a new owner without it.
  ///
  /// - Parameter present: by slot, the members that can answer a fence.
  package func canSpare(_ slot: MemberSlot, present: [Bool]) -> Bool {
    partitions.allSatisfy { entry in
      !entry.isHeld(by: slot) || entry.hasFenceQuorum { $0 != slot && present[Int($0)] }
    }
  }
}
