import ServerWire
import Topology
import Wire

// The leader's part in recovering partitions of a running cluster from journals. `Restorer` decides for a new cluster.
extension ControlPlane {
  /// How long a recovery waits for restarted nodes that it does not need. Their journals may still be the newest.
  private static let restartGrace: UInt64 = 5_000_000_000

  /// Whether a fenced partition cannot get its promises, and a journal may have what a dead member acknowledged.
  func needsJournals(_ entry: PartitionEntry, _ topology: Topology, _ view: View) -> Bool {
    entry.candidate == nil && topology.isStalled(entry)
      && entry.holders.contains { view.isDead[Int($0)] && topology.members[Int($0)]!.journal != .none }
  }

  /// The step that lets recovering partitions continue, if any can.
  func planRecovery(_ topology: Topology, _ view: View, _ now: UInt64) -> Recovery.Step? {
    let recovery = topology.recovery
    guard !recovery.partitions.isEmpty, !recovery.isColdStart else { return nil }
    if planner.recoverySince?.round != recovery.round { planner.recoverySince = (recovery.round, now) }
    guard let offers = topology.completeOffers else { return nil }
    var holders: [RecoveryTally.Holder] = []
    for (slot, member) in topology.members.enumerated() {
      // One that has died must be marked as down first.
      if let member, member.state == .active || member.state == .leaving, !view.isHeard[slot] { return nil }
      holders.append(member.map { holder($0, isGone: view.isGone[slot], offers, topology) } ?? .lost)
    }
    let isRestarting = holders.indices.contains { holders[$0] == .absent && view.isDead[$0] }
    guard !isRestarting || now >= planner.recoverySince!.time + Self.restartGrace else { return nil }
    let awaited: AwaitedMembers = AwaitedMembers(
      holders, in: topology, isDead: { view.isDead[$0] }, countsLeavers: false,
      countsRepeatedCrashes: settings.has(.countsRepeatedCrashes))
    let tallies: [RecoveryTally] = recovery.partitions.elements.filter { partition in
      topology.partitions[partition].owner.map { view.isDown[Int($0)] && view.mayHoldLease[Int($0)] } != true
    }.map { RecoveryTally($0, in: topology, holders) }.filter { $0.isSettled && !awaited.delays($0) }
    let time: SnapshotRank = SnapshotRank(generation: topology.generation, time: clock.time(now))
    return tallies.isEmpty
      ? nil : .resolve(round: recovery.round, RecoveryPlan(tallies, of: topology, now: time).resolution)
  }

  private func holder(_ member: Member, isGone: Bool, _ offers: [Recovery.Offer], _ topology: Topology)
    -> RecoveryTally.Holder
  {
    guard member.state == .down else { return .running(offers.first { $0.node == member.id }) }
    guard member.journal != .none else { return isGone ? .lost : .absent }
    if successors.givenUp.contains(member.id) { return .lost }
    if let offer = topology.offer(for: member, among: offers) { return .offered(offer) }
    return hasLostDisk(member, topology) ? .lost : .absent
  }

  /// Whether a member that is down was given up by an operator, or has restarted with another directory.
  private func hasLostDisk(_ member: Member, _ topology: Topology) -> Bool {
    // Addresses are reused, so a node with another name or another member's journal says nothing about this one's disk.
    let running = topology.members.compactMap { $0 }.filter { $0.state == .active }
    let isReplaced = running.contains { other in
      other.peer == member.peer && other.name == member.name
        && !topology.members.contains { $0?.state == .down && $0?.journal == other.journal }
    }
    return (isReplaced || successors.givenUp.contains(member.id)) && !running.contains { $0.journal == member.journal }
  }

  /// Starts a new roster if the remaining members are no quorum of this one, because others lost their disks.
  func planRoster(_ topology: Topology, _ now: UInt64) {
    let roster: Roster = topology.disks.roster
    guard !roster.isEmpty, topology.maintainsDiskSets else { return }
    let members: [Member] = topology.members.compactMap(\.self)
    let lost: [NodeID] = members.filter { $0.state == .down && hasLostDisk($0, topology) }.map(\.journal)
    guard lost.contains(where: roster.contains),
      !roster.isQuorum({ seat in !lost.contains(seat.journal) && members.contains { $0.journal == seat.journal } })
    else { return }
    propose(.disks(.resetRoster), now)
  }

  /// Whether a newcomer has the journal of a member that has stopped responding. It takes that one's place in the ring,
  /// and so waits until it is down.
  func awaitsPredecessor(of newcomer: Member, _ topology: Topology, _ now: UInt64) -> Bool {
    guard newcomer.journal != .none else { return false }
    return topology.members.contains {
      guard let other = $0, other.state == .active, other.journal == newcomer.journal else { return false }
      return other.id != id && !isHeard(other.id, now)
    }
  }

  /// Notes the partitions that have resumed and may lack writes. After a cold start, `restored` covers the last second.
  func noteRemnants(_ resolution: Recovery.Resolution) {
    let affected = (parts.topology.isRestoring ? resolution.uncertain : resolution.interrupted).elements
    let lost = affected.filter { parts.topology.partitions[$0].lostBefore == parts.topology.partitions[$0].epoch }
    if !lost.isEmpty { parts.news.effects.append(.event(.lost(lost.count))) }
    let incomplete = PartitionSet(Set(affected).subtracting(lost))
    guard !incomplete.isEmpty else { return }
    remnants.removeAll { incomplete.contains(Int($0.partition.rawValue)) }
    remnants += incomplete.elements.map {
      Remnant(partition: PartitionID(UInt16($0)), before: parts.topology.partitions[$0].epoch)
    }
    parts.news.effects.append(.event(.remnants(affected.count - lost.count)))
  }
}
