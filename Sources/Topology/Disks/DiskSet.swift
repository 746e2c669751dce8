import ServerWire
import Wire

/// The members whose disks confirm a partition's synced writes. A restart needs copies that intersect its majorities.
package struct DiskSet: Equatable, Sendable {
  /// A request of a partition's owner, valid for one version of the partition's entry.
  package struct Change: Equatable, Sendable {
    /// The partition and the version of its entry.
    package let partition: PartitionID
    package let version: UInt32
    /// The new set. A majority of it has saved the whole log.
    package let members: SlotList

    package init(partition: PartitionID, version: UInt32, members: SlotList) {
      (self.partition, self.version, self.members) = (partition, version, members)
    }

    /// Its size in an entry of the log, in bytes.
    package var encodedSize: Int { 7 + 2 * members.count }
  }

  /// Empty until the partition has been saved for the first time in this cluster.
  package internal(set) var members: SlotList = []
  /// The previous set, and the index of the change, until that index is durable.
  var former: SlotList = []
  var changedAt: LogIndex = LogIndex(0)

  package init() {}

  /// Whether a restart could still use the previous set.
  package var isChanging: Bool { changedAt > LogIndex(0) }
  /// Whether every restart uses `members`.
  package var isDurable: Bool { !members.isEmpty && !isChanging }
  /// How many members include one that has every synced write, whichever they are.
  var witnessesNeeded: Int { (members.count + 1) / 2 }

  /// Whether a restart may need a member's copy.
  package func names(_ slot: MemberSlot) -> Bool { members.contains(slot) || former.contains(slot) }

  /// Whether a write on these members' disks survives every restart ★ (Disks.tla).
  package func isQuorum(_ hasWrite: (MemberSlot) -> Bool) -> Bool {
    members.hasMajority(hasWrite) && (!isChanging || former.hasMajority(hasWrite))
  }

  /// Whether synced writes can continue if only these members receive the log.
  package func canContinue(with rest: SlotList) -> Bool {
    members.isEmpty || isQuorum(rest.contains) || rest.allSatisfy(members.contains)
  }

  /// The set that should replace this one; nil if too few disks are ready for a change.
  ///
  /// A disk is added once it has the whole log. No disk is dropped while its replacement lacks the log.
  ///
  /// - Parameters:
  ///   - wanted: the synced set.
  ///   - saved: those that have saved the whole log.
  package func successor(wanted: SlotList, saved: SlotList, floor: Int) -> SlotList? {
    let next: SlotList = wanted.filter { members.contains($0) || saved.contains($0) }
    let minimum: Int = max(floor, min(members.count, wanted.count), (wanted.count + 1) / 2)
    return next.count >= minimum && next.hasMajority(saved.contains) && !next.hasSameSlots(as: members) ? next : nil
  }
}

extension SlotList {
  /// Whether more than half of the slots meet a condition.
  package func hasMajority(_ isMet: (MemberSlot) -> Bool) -> Bool { 2 * count(where: isMet) > count }

  /// Whether two lists are equal apart from their order.
  package func hasSameSlots(as other: SlotList) -> Bool { count == other.count && allSatisfy(other.contains) }
}
