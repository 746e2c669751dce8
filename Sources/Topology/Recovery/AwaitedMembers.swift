import Wire

/// The silent members for which a recovery waits, in a running cluster and in a new one.
///
/// One failed node must lose no confirmed write. So until a second node has crashed, a journal cannot stand in for a
/// silent member, which may be running with writes that were not synced. Members with one journal are one node.
package struct AwaitedMembers {
  private let slots: [MemberSlot]
  private let partitions: [PartitionEntry]

  /// - Parameters:
  ///   - holders: by slot.
  ///   - isDead: whether the process of an absent member is known to have ended.
  ///   - countsLeavers: whether a member that asked to leave has crashed if its journal is not sealed. In a running
  ///     cluster it may have exited before the first manifest was written, with nothing to seal.
  ///   - countsRepeatedCrashes: a planted bug.
  package init(
    _ holders: [RecoveryTally.Holder], in topology: Topology, isDead: (Int) -> Bool = { _ in false },
    countsLeavers: Bool = true, countsRepeatedCrashes: Bool = false
  ) {
    var (silent, crashed): ([MemberSlot], Set<NodeID>) = ([], [])
    for slot in holders.indices where topology.holdsPartitions(MemberSlot(slot)) {
      switch holders[slot] {
      case .running: break
      case .offered(let offer) where [.sealed, .closed].contains(offer.condition): break
      case .absent where !isDead(slot): silent.append(MemberSlot(slot))
      case .offered, .absent, .lost:
        guard let member: Member = topology.members[slot], countsLeavers || !member.hasAskedToLeave else { continue }
        crashed.insert(member.journal == .none || countsRepeatedCrashes ? member.id : member.journal)
      }
    }
    (slots, partitions) = (crashed.count > 1 ? [] : silent, topology.partitions)
  }

  /// Whether one of them may have a confirmed write that all present copies of a partition lack.
  package func delays(_ tally: RecoveryTally) -> Bool {
    !tally.hasConfirmedWrites && slots.contains(where: partitions[tally.partition].isHeld(by:))
  }
}
