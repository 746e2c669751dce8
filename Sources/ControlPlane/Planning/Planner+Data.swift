import Topology
import Wire

// Plans for partitions whose data other nodes hold: the leader decides fences and candidates; owners and candidates ask
// for the rest (`PartitionChange`), since only they know whose logs are in step.
extension ControlPlane {
  /// How long the leader waits for promises that it doesn't need, so that the wanted owner isn't passed over.
  private static let promiseGrace: UInt64 = 100_000_000
  /// How long a candidate may take to bring a majority in step before another is looked for.
  private static let candidateTimeout: UInt64 = 10_000_000_000

  /// How long an owner may take to remove one of several members that are gone.
  private static let shrinkPatience: UInt64 = 2_000_000_000

  func planData(_ topology: Topology, _ view: View, _ now: UInt64, _ plan: inout PartitionPlan) {
    var stalled = PartitionSet()
    defer { plan.recovery = stalled.isEmpty ? planRecovery(topology, view, now) : .begin(stalled) }
    for partition in topology.partitions.indices {
      let entry = topology.partitions[partition]
      if isCutOff(entry) {
        plan.fences.append(PartitionID(UInt16(partition)))
      } else if entry.isActive {
        serve(partition, entry, view, &plan)
        relieve(partition, entry, view, now, &plan)
      } else if topology.recovery.partitions.contains(partition) {
        plan.isWaiting = true
      } else if needsJournals(entry, topology, view) {
        stalled.insert(partition)
      } else if entry.epoch == Epoch(0) || entry.synced.isEmpty {
        assignFirstOwner(partition, entry, view, &plan)
      } else {
        reconcile(partition, topology, view, now, &plan)
      }
    }
  }

  /// Whether a partition's owner or candidate cannot reach a majority of its copies, while other members can.
  private func isCutOff(_ entry: PartitionEntry) -> Bool {
    guard let leader = entry.isActive ? entry.owner : entry.candidate else { return false }
    return planner.bridgedCut?.connectedCopies(of: entry)?.contains(leader) == false
  }

  /// What an active partition's owner asks for.
  private func serve(_ partition: Int, _ entry: PartitionEntry, _ view: View, _ plan: inout PartitionPlan) {
    let id = PartitionID(UInt16(partition))
    switch planner.partitionRequests.change(partition, entry.epoch, of: entry.owner!) {
    case .resize(let version, let factor, let synced) where version == entry.version:
      plan.resizes.append(
        .init(partition: id, epoch: entry.epoch, version: version, replicationFactor: factor, synced: synced))
    case .handOver(let version, let successor) where version == entry.version && entry.synced.contains(successor):
      guard view.isActive[Int(successor)] else { return }
      plan.handOvers.append(.init(partition: id, epoch: entry.epoch, version: version, successor: successor))
    default: break
    }
  }

  /// An owner can't remove one of two members that are gone if the other lacks something that was acknowledged ★
  /// (Slot.tla: `AskShrink`), and if each lacks something, neither; the same if one is gone and the other is there, but
  /// of no use before it has left the set. A fence can: one of those that promise has everything, and the new set holds
  /// only those that are in step. It may also where too few are left to promise, since the others are gone for good.
  private func relieve(
    _ partition: Int, _ entry: PartitionEntry, _ view: View, _ now: UInt64, _ plan: inout PartitionPlan
  ) {
    let gone = entry.synced.count { view.isDown[Int($0)] }
    let dead = entry.synced.count { view.isDead[Int($0)] }
    guard gone > 0, entry.synced.count - gone >= entry.promisesNeeded || dead == gone else {
      if !planner.stuck.isEmpty { planner.stuck[partition] = nil }
      return
    }
    plan.isWaiting = true
    let since = planner.stuck[partition].flatMap { $0.version == entry.version ? $0.since : nil } ?? now
    planner.stuck[partition] = (entry.version, since)
    var patience = gone > 1 ? ControlPlane.shrinkPatience : 3 * ControlPlane.shrinkPatience
    // A zone may have half the copies of a partition that moves. Without them nothing is written until the set shrinks.
    let lacksMajority = entry.synced.count - gone <= Int(entry.replicationFactor) / 2
    if gone > 1, lacksMajority, parts.topology.hasZones { patience = ControlPlane.promiseGrace }
    if now >= since + patience { plan.fences.append(PartitionID(UInt16(partition))) }
  }

  /// Who begins anew with a partition that is lost: one that should hold it, else anyone; those that should may be gone
  /// too, and stay members as long as it names them.
  private func successor(of partition: Int, _ entry: PartitionEntry, _ view: View) -> MemberSlot? {
    func isThere(_ slot: MemberSlot) -> Bool { view.isActive[Int(slot)] && view.isHeard[Int(slot)] }
    if let wanted = entry.replicas.first(where: isThere) { return wanted }
    let others = view.isActive.indices.map { MemberSlot($0) }.filter(isThere)
    return others.isEmpty ? nil : others[partition % others.count]
  }

  /// Whether a fenced partition begins with an empty log: all that held it are dead, or count as that. As long as one
  /// of them may come back with what was acknowledged, the partition waits for it. One that was never written waits
  /// for nobody.
  private func mayBeginAnew(_ entry: PartitionEntry, _ topology: Topology, _ view: View) -> Bool {
    let isUntouched = topology.isUntouched(entry)
    return entry.holders.allSatisfy { view.isGone[Int($0)] || isUntouched && view.isDown[Int($0)] }
  }

  /// Where too few of a synced set are left to answer a fence, and all others are gone for good: of those that are left
  /// the one whose log goes furthest, once all have promised ★ (Slot.tla: `ChooseRest`).
  private func successorOfRest(_ entry: PartitionEntry, _ promises: [Promise], _ view: View) -> MemberSlot? {
    let left = entry.holders.count { !view.isDead[Int($0)] }
    return left > 0 ? entry.candidate(of: promises, needed: left) : nil
  }

  /// After a recovery, a fence may need the promises of all holders, since any of them may have the furthest log. Once
  /// all have promised, those that are down can leave the synced set, unless one of them is ahead of the rest.
  private func holdersWithoutDown(_ entry: PartitionEntry, _ promises: [Promise], _ topology: Topology, _ view: View)
    -> SlotList?
  {
    guard entry.replicationFactor == 1, topology.permits(.journals), !settings.has(.waitsForCoveredHolders) else {
      return nil
    }
    let valid = promises.filter { entry.synced.contains($0.slot) }
    let rest = entry.synced.filter { !view.isDown[Int($0)] }
    guard valid.count == entry.synced.count, rest.count < valid.count,
      valid.filter({ rest.contains($0.slot) }).map(\.end).max() == valid.map(\.end).max()
    else { return nil }
    return rest
  }

  /// A fenced partition: enough of its synced set promise, one of them is chosen, and when it has brought others in
  /// step it is activated.
  private func reconcile(
    _ partition: Int, _ topology: Topology, _ view: View, _ now: UInt64, _ plan: inout PartitionPlan
  ) {
    let entry = topology.partitions[partition]
    plan.isWaiting = true
    let id = PartitionID(UInt16(partition))
    let since = planner.partitionRequests.fencedSince(partition, entry.epoch, now: now)
    if let candidate = entry.candidate {
      guard view.isServing(candidate) else {
        // What it asked for is of the past.
        plan.fences.append(id)
        return
      }
      if case .activate(let factor, let synced) = planner.partitionRequests.change(
        partition, entry.epoch, of: candidate),
        synced.allSatisfy(entry.isHeld)
      {
        plan.activations.append(
          .init(
            partition: id, epoch: entry.epoch, owner: candidate, replicationFactor: max(factor, 1), isLoss: false,
            synced: synced))
      } else if now >= since + ControlPlane.candidateTimeout {
        plan.fences.append(id)
      }
      return
    }
    // One that is down may have promised before; it can't bring others in step.
    let all = planner.partitionRequests.promises(partition, entry.epoch)
    var promises = all.filter { view.isServing($0.slot) }
    func hasPromised(_ slot: MemberSlot) -> Bool { promises.contains { $0.slot == slot } }
    if let last = entry.owner, view.mayHoldLease[Int(last)], !all.contains(where: { $0.slot == last }) { return }
    let mayCome = entry.holders.contains { view.isServing($0) && view.isHeard[Int($0)] && !hasPromised($0) }
    if mayCome, now < since + ControlPlane.promiseGrace { return }
    if let connected = planner.bridgedCut?.connectedCopies(of: entry) {
      promises.removeAll { !connected.contains($0.slot) }
    }
    let safe: MemberSlot? = entry.candidate(of: promises, needed: settings.has(.choosesEarly) ? 1 : nil)
    var candidate: MemberSlot? = safe ?? successorOfRest(entry, promises, view)
    if candidate == nil, let rest = holdersWithoutDown(entry, all, topology, view) {
      return plan.resizes.append(
        .init(partition: id, epoch: entry.epoch, version: entry.version, replicationFactor: 1, synced: rest))
    }
    guard candidate != nil || mayBeginAnew(entry, topology, view) else { return }
    if entry.isSurveyed {
      let survey: Survey = Survey(entry, all, view)
      guard survey.isComplete(hasCandidate: candidate != nil) else { return }
      candidate = survey.copy(betterThan: candidate, hasQuorum: safe != nil) ?? candidate
    } else if safe == nil, topology.permits(.eligibleCopies), !topology.isUntouched(entry) {
      return plan.surveys.append(id)
    }
    if let candidate {
      plan.choices.append(.init(partition: id, epoch: entry.epoch, candidate: candidate))
    } else if let owner = successor(of: partition, entry, view) {
      plan.activations.append(
        .init(
          partition: id, epoch: entry.epoch, owner: owner, replicationFactor: view.factor,
          isLoss: !topology.isUntouched(entry), synced: [owner]))
    }
  }
}
