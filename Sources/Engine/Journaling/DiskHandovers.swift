import Topology
import Wire

/// Moves the disk sets of a shard's partitions to their synced sets, while the shard owns them (Disks.tla).
struct DiskHandovers {
  /// The change of one partition's disk set. It is void once the partition's entry has another version.
  private struct Handover {
    enum Phase {
      /// The wanted disks save the log. That may take long, so synced writes do not wait for them.
      case copying
      /// Synced writes need a majority of the new set too, while it saves those that were confirmed without it ★.
      case catchingUp(SlotList)
      case requested(SlotList)
    }

    let version: UInt32
    let wanted: SlotList
    var phase: Phase = .copying
    /// The position that the phase waits for, and the members that have saved it.
    var end: LogEnd
    var saved: SlotList = []
  }

  private var handovers: [Int: Handover] = [:]
  /// The parts that wait for disks, and those of them that have to ask.
  private(set) var waiting: PartitionSet = PartitionSet()
  var unasked: PartitionSet = PartitionSet()
  private var hasNewRequests: Bool = false
  private var floor: Int = 1

  /// Starts and ends handovers as a new topology requires.
  mutating func adopt(_ topology: Topology, as own: MemberSlot?, _ shard: borrowing Shard) {
    let isUp: [Bool] = topology.members.map { $0?.state != .down }
    let isEnabled: Bool = topology.maintainsDiskSets
    floor = Int(topology.writeFloor)
    for (part, partition) in shard.partitions.enumerated() {
      let version: UInt32 = topology.partitions[partition].version
      if let handover: Handover = handovers[part] {
        guard handover.version != version || !isEnabled else { continue }
        if case .requested = handover.phase { hasNewRequests = true }
        handovers[part] = nil
        waiting.remove(part)
      }
      guard isEnabled, topology.partitions[partition].owner == own, topology.partitions[partition].isActive else {
        continue
      }
      let (set, synced): (DiskSet, SlotList) = (topology.disks[partition], topology.partitions[partition].synced)
      guard !set.isChanging, synced.count >= floor, !synced.hasSameSlots(as: set.members),
        synced.allSatisfy({ isUp[Int($0)] })
      else { continue }
      handovers[part] = Handover(version: version, wanted: synced, end: shard.logEnd(of: shard.partition(part)))
      waiting.insert(part)
      unasked.insert(part)
    }
  }

  /// The position that a member has to be asked to sync; nil if there is none.
  func wanted(_ part: Int, from member: MemberSlot) -> LogEnd? {
    guard waiting.contains(part), let handover: Handover = handovers[part] else { return nil }
    return handover.saved.contains(member) ? nil : handover.end
  }

  /// The set of which a synced write needs a majority, in addition to those in the topology.
  func nextSet(of part: Int) -> SlotList? {
    switch handovers[part]?.phase {
    case .catchingUp(let set), .requested(let set): set
    case .copying, nil: nil
    }
  }

  /// Takes a member's report of how far it has synced a partition.
  mutating func noteSynced(_ end: LogEnd, by member: MemberSlot, _ part: Int, _ shard: borrowing Shard) {
    guard let wanted: LogEnd = wanted(part, from: member), end >= wanted, handovers[part]!.wanted.contains(member)
    else { return }
    handovers[part]!.saved.append(member)
    // Otherwise the remaining disks have until `retry`, so that one change adds them all.
    if handovers[part]!.saved.count == handovers[part]!.wanted.count || nextSet(of: part) != nil {
      advance(part, shard)
    }
  }

  /// Continues with the disks that are ready, and has the others asked again.
  mutating func retry(_ shard: borrowing Shard) {
    for part in waiting.elements {
      // A disk of the new set may have failed. Nothing was requested yet, so the others can form another set.
      if let handover: Handover = handovers[part], successor(part, handover, shard) != nil {
        handovers[part]!.phase = .copying
      }
      advance(part, shard)
    }
    unasked = waiting
  }

  private func successor(_ part: Int, _ handover: Handover, _ shard: borrowing Shard) -> SlotList? {
    shard.journalState.disks![part + shard.partitions.lowerBound].successor(
      wanted: handover.wanted, saved: handover.saved, floor: floor)
  }

  private mutating func advance(_ part: Int, _ shard: borrowing Shard) {
    var handover: Handover = handovers[part]!
    if case .copying = handover.phase, let next: SlotList = successor(part, handover, shard) {
      handover.phase = .catchingUp(next)
      if exchange(&handover.end, with: shard.logEnd(of: shard.partition(part))) != handover.end {
        handover.saved = []
        unasked.insert(part)
      }
    }
    if case .catchingUp(let next) = handover.phase, next.hasMajority(handover.saved.contains) {
      (handover.phase, hasNewRequests) = (.requested(next), true)
      waiting.remove(part)
    }
    handovers[part] = handover
  }

  /// All changes to request from the leader; nil if they are the same as at the last call.
  mutating func takeRequests(_ shard: borrowing Shard) -> [DiskSet.Change]? {
    guard exchange(&hasNewRequests, with: false) else { return nil }
    var changes: [DiskSet.Change] = []
    for part in 0..<shard.partitions.count {
      guard let handover: Handover = handovers[part], case .requested(let set) = handover.phase else { continue }
      changes.append(DiskSet.Change(partition: shard.partition(part), version: handover.version, members: set))
    }
    return changes
  }
}
