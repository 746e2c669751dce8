import ServerWire
import Wire

// The write floor, and the conditions under which a member may be removed.

extension Topology {
  /// The fewest copies that may confirm a majority write: two once three members have voted, unless only one copy is
  /// configured. Older feature levels cannot store it, so there it lasts as long as several members vote.
  package var writeFloor: UInt8 {
    #if DEBUG
      if mutation == .lowersFactorToOne { return 1 }
    #endif
    return min(copies, permits(.writeFloor) ? recordedFloor : voters.count > 1 ? 2 : 1)
  }

  mutating func raiseFloorForVoters() {
    if permits(.writeFloor), voters.count >= 3 { recordedFloor = 2 }
  }

  /// Returns whether the floor has changed. It falls only under a sole voter.
  mutating func setFloor(_ floor: UInt8) -> Bool {
    guard permits(.writeFloor), floor == 2 || floor == 1 && voters.count == 1 else { return false }
    return exchange(&recordedFloor, with: floor) != floor
  }

  /// Raises the feature level, and carries the floor over to the first level that stores it.
  mutating func setLevel(_ new: UInt8) -> Bool {
    guard new > level else { return false }
    if !permits(.writeFloor), new >= Feature.writeFloor.level, voters.count > 1 { recordedFloor = 2 }
    level = new
    return true
  }

  /// Records that a member that is down has asked to leave.
  mutating func requestLeave(_ id: NodeID) -> Bool {
    guard permits(.writeFloor), let slot = slot(of: id), members[Int(slot)]!.state == .down else { return false }
    return !exchange(&members[Int(slot)]!.isLeavingWhileDown, with: true)
  }

  /// Whether the cluster has enough copies, disks and voters without a member.
  package func canRemove(_ id: NodeID) -> Bool {
    guard let slot = slot(of: id), !voters.contains(id), !holdsPartitions(slot), !needsDisk(of: slot) else {
      return false
    }
    return !members[Int(slot)]!.hasAskedToLeave || !lacksVotersForFloor
  }

  /// Whether a sole voter remains under a floor of two, as after a yield.
  package var lacksVotersForFloor: Bool { voters.count < writeFloor }

  /// Whether that voter is also the only member in service, so that no majority write can be confirmed.
  var isBelowFloor: Bool {
    lacksVotersForFloor && members.count { $0?.state == .active || $0?.state == .leaving } < writeFloor
  }

  /// Whether only two members are active because others are down, so that neither can be removed.
  package var needsBothActiveMembers: Bool {
    members.count { $0?.state == .active } == 2 && absentMember != nil
  }

  /// A member that is down and has not asked to leave.
  var absentMember: Member? { members.lazy.compactMap(\.self).first { $0.state == .down && !$0.hasAskedToLeave } }

  /// The number of a leaver's partitions of which the active members have fewer copies than the floor.
  func partitionsBelowFloor(without id: NodeID) -> Int {
    guard let slot: MemberSlot = slot(of: id) else { return 0 }
    return partitions.count { entry in
      entry.synced.contains(slot) && entry.synced.count { members[Int($0)]?.state == .active } < writeFloor
    }
  }

  /// Whether other members have a leaver's data in memory, so that it only waits for their disks.
  package func awaitsOnlyDisks(_ id: NodeID) -> Bool {
    guard let slot: MemberSlot = slot(of: id), needsDisk(of: slot), !voters.contains(id), !isStopped else {
      return false
    }
    return partitions.allSatisfy { entry in
      !entry.isHeld(by: slot) || !entry.replicas.contains(slot) && entry.replicas.allSatisfy(entry.synced.contains)
    } && partitionsBelowFloor(without: id) == 0
  }

  /// Whether a partition has an owner, but too few members are up to give it a write quorum.
  package func awaitsCopies(_ entry: PartitionEntry) -> Bool {
    entry.isActive && !entry.hasWriteQuorum && members.count { $0?.state == .active } < writeFloor
  }
}

extension ClusterView {
  /// Tells the operator how to let this leaving node go; nil if the cluster will remove it without help.
  package var departureAdvice: String? {
    guard let topology, topology.isWritten, !topology.isClosing else { return nil }
    guard leader != nil else {
      return "This node cannot leave while the cluster has no leader: bring the missing nodes back, or start new nodes "
        + "and then run kvd recover. A second signal stops it at once."
    }
    guard !topology.canRemove(identity.id) else { return nil }
    if topology.awaitsOnlyDisks(identity.id) {
      return "This node stays until the other nodes have saved its data. If their disks make no progress for 30 s, it "
        + "exits: keep its --data-dir in that case."
    }
    let active: Int = topology.members.count { $0?.state == .active }
    if active > 1, case let count = topology.partitionsBelowFloor(without: identity.id), count > 0 {
      return "This node stays until \(count) partitions have a second copy on the other nodes. If those are out of "
        + "memory, add a node."
    }
    guard active == 1, let name: String = topology.absentMember?.label else { return nil }
    return "This node is needed for a majority while \(name) is down: bring that node back, add one, or run "
      + "kvd recover --lost \(name)."
  }
}
