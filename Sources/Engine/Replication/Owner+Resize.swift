import Topology
import Wire

/// What an owner needs to know of a partition's surroundings.
package struct Surroundings: Sendable {
  /// Who should hold the partition, the wanted owner first.
  package var replicas: SlotList
  /// The factor that is wanted: as many copies as configured, or as there are active members.
  package var replicationFactor: UInt8
  /// The same of partitions whose copies all members have memory for.
  private let mostCopies: UInt8
  /// See `Topology.writeFloor`.
  package var writeFloor: UInt8 = 1
  /// See `PartitionEntry.eligible`.
  package var eligible: SlotList = []
  /// Whether the member of a slot is there and not down.
  package var isUp: [Bool]
  /// Whether it is active: neither newcomer nor about to leave.
  package var isActive: [Bool]
  /// Whether one more partition may be handed over now: see `HandOvers`.
  package var mayHandOver = true
  /// The members' zones, by slot.
  package var zones = ZoneMap()
  /// The partition's disk set; nil unless the cluster uses them.
  package var disks: DiskSet?
  /// Those of `replicas` that have refused records for lack of memory.
  package var full: SlotList = []

  package init(replicas: SlotList, replicationFactor: UInt8, isUp: [Bool], isActive: [Bool]) {
    self.replicas = replicas
    self.replicationFactor = replicationFactor
    mostCopies = replicationFactor
    self.isUp = isUp
    self.isActive = isActive
  }

  /// Turns to a partition that these should hold. They are fewer than configured where others have no memory for it
  /// (`Placing`): then writes wait for no more.
  mutating func turn(to entry: PartitionEntry) {
    replicas = entry.replicas
    eligible = entry.eligible
    let floor = min(writeFloor, entry.replicationFactor)
    replicationFactor = max(min(mostCopies, UInt8(max(1, replicas.count))), floor)
  }

  func isUp(_ slot: MemberSlot) -> Bool { Int(slot) < isUp.count && isUp[Int(slot)] }
  func isActive(_ slot: MemberSlot) -> Bool { Int(slot) < isActive.count && isActive[Int(slot)] }
}

extension Owner {
  /// How long a member of S may have something to take and take nothing, before it is removed (nanoseconds). It stays
  /// where the others are too few for a majority: the owner may be the one that is cut off.
  static let stuckAfter: UInt64 = 3_000_000_000
  /// How long a hand-over, or the preparation of a resize, may keep writes waiting before it is given up.
  static let handOverPatience: UInt64 = 500_000_000
  /// How long a candidate waits for members that aren't needed.
  static let candidatePatience: UInt64 = 200_000_000

  /// What to ask the control plane for; nil for nothing. What was asked for stays asked for until the entry changes.
  package mutating func change(_ around: Surroundings, last: Offset, now: UInt64) -> PartitionChange? {
    guard isActive else { return activation(around, last: last, now: now) }
    awaitsHandOver = false
    if pending == nil, successor == nil { plan(around, last: last, now: now) }
    if preparation != nil, !finishPreparation(last: last, now: now) { return nil }
    if let pending {
      var set = synced.filter { $0 != pending.removed }
      if let added = pending.added { set.append(added) }
      return .resize(version: version, replicationFactor: pending.replicationFactor, synced: set)
    }
    guard let successor else { return nil }
    let isThere = around.isActive(successor)
    let isLate: Bool = now >= successorSince + Owner.handOverPatience
    if isThere, held(by: successor, last: last) == last, hasAskedForSuccessor || isLate || isDrained(last: last) {
      hasAskedForSuccessor = true
      return .handOver(version: version, to: successor)
    }
    guard !isThere || isLate else { return nil }
    // It is about to leave, and gets nothing more, or has fallen behind: it began its log anew, for instance. Who has
    // asked must not go on before it knows that the question is void: it asks for the same entry in a new version ★
    // (Slot.tla: `AskCancel`).
    if hasAskedForSuccessor, !forgetsQuestion {
      pending = PendingResize(removed: nil, added: nil, replicationFactor: replicationFactor)
      return .resize(version: version, replicationFactor: replicationFactor, synced: synced)
    }
    self.successor = nil
    return nil
  }

  /// Whether no request waits for the followers. Stepping down would fail it.
  private func isDrained(last: Offset) -> Bool {
    #if DEBUG
      if mutation == .handsOverEarly { return true }
    #endif
    return committed >= last && waiters.isEmpty && readers.isEmpty
  }

  /// Returns whether the new set now has the records that were confirmed before the resize began ★ (Slot.tla:
  /// `SendResize`). If a copy fails or is too slow, the old set applies again (`DropResize`), and that copy must catch
  /// up before the next attempt.
  private mutating func finishPreparation(last: Offset, now: UInt64) -> Bool {
    let (end, since): (Offset, UInt64) = preparation!
    let copies: SlotList = pending!.added.map { [$0] } ?? synced.filter { $0 != pending!.removed }
    let lagging: SlotList = copies.filter { held(by: $0, last: last) < end }
    if lagging.isEmpty {
      preparation = nil
    } else if now >= since + Owner.handOverPatience || !lagging.allSatisfy(keepsUp) {
      for index in followers.indices where lagging.contains(followers[index].slot) {
        followers[index].catchUpEnd = last
      }
      (preparation, pending) = (nil, nil)
    }
    return lagging.isEmpty
  }

  /// A planted bug.
  private var forgetsQuestion: Bool {
    #if DEBUG
      return mutation == .forgetsQuestion
    #else
      return false
    #endif
  }

  /// A candidate asks to be activated once all members of S that are up have its whole log ★, or, after a while, with
  /// those that have.
  private func activation(_ around: Surroundings, last: Offset, now: UInt64) -> PartitionChange? {
    var inStep = synced.filter { held(by: $0, last: last) == last && isInStep($0) }
    let factor = around.replicationFactor
    #if DEBUG
      if mutation == .activatesEarly { inStep = synced.filter { around.isUp($0) } }
    #endif
    if !inStep.contains(slot) { inStep.append(slot) }
    let missing = synced.contains { around.isUp($0) && !inStep.contains($0) }
    let isEnough = inStep.count >= WriteConcern.majority.nodes(copies: Int(factor))
    // If nobody answers, the candidate's own links may be at fault. Once it is the only member of the set, the leader
    // could not replace it, so it waits for longer than a failover takes.
    let isHeard = followers.contains { synced.contains($0.slot) && ![.idle, .opening, .asked].contains($0.phase) }
    let isLate = now >= since + Owner.candidatePatience * (isEnough ? 1 : isHeard ? 5 : 25)
    guard !missing || isLate else { return nil }
    // A factor below the number of members would keep the set from ever growing: see `expand`.
    return .activate(replicationFactor: max(factor, UInt8(inStep.count)), synced: inStep)
  }

  /// Whether a follower's acknowledgement is of this epoch: it answered this owner.
  private func isInStep(_ slot: MemberSlot) -> Bool {
    guard slot != self.slot else { return true }
    guard let index = index(of: slot) else { return false }
    return followers[index].stream > 0 && (followers[index].phase == .streaming || followers[index].phase == .starting)
  }

  /// Whether `change` would return nil and change nothing.
  @inline(__always)
  mutating func needsNoChange(_ around: borrowing Surroundings, now: UInt64) -> Bool {
    isActive && pending == nil && successor == nil && !awaitsHandOver && isInPlace(around, now: now)
  }

  /// The usual case, in which `plan` finds nothing to do: the right members have the partition and make progress.
  @inline(__always)
  private mutating func isInPlace(_ around: borrowing Surroundings, now: UInt64) -> Bool {
    guard around.replicas.count == synced.count, replicationFactor == around.replicationFactor,
      synced.count == Int(replicationFactor), synced.count > 0, around.replicas[0] == slot
    else { return false }
    for index in 0..<synced.count {
      let member = around.replicas[index]
      guard synced.contains(member), around.isActive(member), around.isUp(member) else { return false }
    }
    return followers.allSatisfy { $0.phase != .stuck && now < $0.progressAt + Owner.stuckAfter }
  }

  private mutating func plan(_ around: Surroundings, last: Offset, now: UInt64) {
    if isInPlace(around, now: now) { return }
    let wanted = around.replicas.filter { around.isActive($0) }
    // Of several that are gone or don't get on one may have to stay until another one, which has less, is removed.
    let gone = synced.filter { $0 != slot && !around.isUp($0) }
    for member in gone where pending == nil { shrink(member, around, last: last, now: now) }
    if !gone.isEmpty { return }
    let late = synced.filter { isStuck($0, last: last, now: now) }
    for member in late where pending == nil { shrink(member, around, last: last, now: now, keepsFactor: true) }
    if !late.isEmpty { return }
    // Any copy may restore the write quorum, even a leaver's. An eligible one does so soonest.
    func mayJoin(_ copy: MemberSlot) -> Bool {
      around.isUp(copy) && !synced.contains(copy) && isReady(copy, last: last)
    }
    let leavers: SlotList = synced.count == 1 ? around.replicas.filter { !around.isActive($0) } : []
    if let ready = around.eligible.first(where: mayJoin) ?? leavers.first(where: mayJoin) {
      return expand(ready, around, last: last, now: now)
    }
    let steps = MoveSteps(self, wanted: wanted, around)
    if let ready = steps.addition(among: wanted.filter { !synced.contains($0) && isReady($0, last: last) }) {
      // The factor must not be less than the members of S.
      if synced.count > Int(replicationFactor), let surplus = steps.surplus {
        return release(surplus, around, last: last, now: now)
      }
      if steps.isSafe(adding: ready) { return expand(ready, around, last: last, now: now) }
      if let surplus = steps.surplus(makingRoomFor: ready) { return release(surplus, around, last: last, now: now) }
      if !steps.hasSafeAddition { expand(ready, around, last: last, now: now) }
      return
    }
    let isComplete = wanted.allSatisfy { synced.contains($0) } && !wanted.isEmpty
    // Some that should hold it may be down: until others should, those that no longer should are the copies it has.
    // An owner that is itself the copy to remove hands over first.
    if isComplete, synced.count > Int(around.replicationFactor), let surplus = steps.surplus,
      steps.isSafe(removing: surplus) || wanted.contains(slot)
    {
      return release(surplus, around, last: last, now: now)
    }
    if replicationFactor > around.replicationFactor, synced.count < Int(replicationFactor) {
      // With the same S a lower factor asks for no more holders, and a fence for no fewer promises.
      pending = PendingResize(removed: nil, added: nil, replicationFactor: replicationFactor - 1)
      return
    }
    var next: MemberSlot? = isComplete ? wanted.first : nil
    if !isComplete, let leaver: MemberSlot = dispensableLeaver(wanted: wanted, around) {
      guard leaver == slot else { return release(leaver, around, last: last, now: now) }
      next = synced.first(where: around.isActive)
    }
    if let next, next != slot, let index = index(of: next),
      followers[index].phase == .streaming
    {
      awaitsHandOver = !around.mayHandOver
      guard around.mayHandOver else { return }
      successor = next
      successorSince = now
    }
  }

  /// A leaver whose replacements have no memory for the partition, if a write quorum of at least two copies stays.
  private func dispensableLeaver(wanted: SlotList, _ around: Surroundings) -> MemberSlot? {
    guard synced.count(where: around.isActive) > max(1, Int(replicationFactor) / 2) else { return nil }
    let areFull: Bool = wanted.allSatisfy { synced.contains($0) || around.full.contains($0) }
    return areFull ? synced.first { !around.isActive($0) } : nil
  }

  /// Removes a healthy member, unless synced writes still need its disk.
  private mutating func release(_ surplus: MemberSlot, _ around: Surroundings, last: Offset, now: UInt64) {
    guard around.disks?.canContinue(with: synced.filter { $0 != surplus }) != false else { return }
    shrink(surplus, around, last: last, now: now)
  }

  /// Whether a follower lacks at most the records that were written after it had finished catching up.
  private func keepsUp(_ slot: MemberSlot) -> Bool {
    guard let index = index(of: slot), followers[index].phase == .streaming else { return false }
    return followers[index].isKeptUp && followers[index].acked >= followers[index].catchUpEnd
  }

  /// Whether a learner has everything, or keeps up with the writes.
  private func isReady(_ slot: MemberSlot, last: Offset) -> Bool {
    guard let index = index(of: slot) else { return false }
    return followers[index].phase == .streaming && followers[index].acked == last || keepsUp(slot)
  }

  private func isStuck(_ slot: MemberSlot, last: Offset, now: UInt64) -> Bool {
    guard let index = index(of: slot), synced.count > 1 else { return false }
    let follower = followers[index]
    if follower.phase == .stuck { return true }
    let isOwing = follower.phase != .streaming || follower.next > follower.acked.next
    guard follower.acked < last, isOwing, now >= follower.progressAt + Owner.stuckAfter else { return false }
    return synced.count > WriteConcern.majority.nodes(copies: Int(replicationFactor))
  }

  /// Starts to remove `gone` from S. Its acknowledgements no longer count ★ (Slot.tla: `AskShrink`), so the others
  /// only have to reach what is acknowledged now.
  private mutating func shrink(
    _ gone: MemberSlot, _ around: Surroundings, last: Offset, now: UInt64, keepsFactor: Bool = false
  ) {
    var end: Offset = acknowledged
    #if DEBUG
      if mutation == .shrinksEarly { end = .none }
    #endif
    guard synced.allSatisfy({ $0 == gone || held(by: $0, last: last) >= end || around.isUp($0) && keepsUp($0) })
    else { return }
    preparation = (end, now)
    pending = PendingResize(
      removed: gone, added: nil, replicationFactor: keepsFactor ? replicationFactor : shrunkFactor(around))
  }

  /// The factor after a member was removed.
  func shrunkFactor(_ around: Surroundings) -> UInt8 {
    replicationFactor > max(around.replicationFactor, 1) ? replicationFactor - 1 : replicationFactor
  }

  /// The factor after a member was added.
  func expandedFactor(_ around: Surroundings) -> UInt8 {
    let grows = Int(replicationFactor) <= synced.count || replicationFactor < around.replicationFactor
    return grows && replicationFactor < 255 ? replicationFactor + 1 : replicationFactor
  }

  /// Starts to add a learner. Until that is committed, a write must satisfy the old pair of set and factor and the new
  /// one ★ (Slot.tla: `AskExpand`). So the learner only has to reach the present end of the log.
  private mutating func expand(_ ready: MemberSlot, _ around: Surroundings, last: Offset, now: UInt64) {
    let factor = expandedFactor(around)
    guard Int(factor) > synced.count, !synced.isFull else { return }
    pending = PendingResize(removed: nil, added: ready, replicationFactor: factor)
    preparation = (last, now)
  }
}
