import Topology
import Wire

/// The one that orders a partition's writes, or is about to: the candidate of a fence, until it is activated.
///
/// Pure: it decides what is sent to whom and what counts as held; records, time and messages are arguments. The owner's
/// own log is its `Replica`'s. Slot.tla: `role` is this, and its `ep`, `ver`, `S`, `rf`, `rem`, `add`, `nrf` are
/// `epoch`, `version`, `synced`, `replicationFactor` and `pending`; `acks` is `Follower.acked`.
package struct Owner: Sendable {
  // What every write and every acknowledgement needs comes first, so that it is in few cache lines.

  /// In which it orders the writes.
  package let epoch: Epoch
  /// The node itself.
  package let slot: MemberSlot
  /// False while the fence isn't over: others are brought in step, and nothing is written.
  package private(set) var isActive: Bool
  package private(set) var replicationFactor: UInt8
  /// The version of the partition's entry that it has learned; a change it asks for is meant for this one.
  package private(set) var version: UInt32
  /// It gives the partition to this one and takes no writes, until it learns that it did or can't.
  package internal(set) var successor: MemberSlot?
  var isRoundOpen = false
  /// Held by a majority, by the rules below; never goes back.
  package private(set) var committed = Offset.none
  /// The last record that anybody was told, or may be told by a member, is held by two or more.
  package internal(set) var acknowledged = Offset.none
  package internal(set) var waiters = Waiters()
  /// The last record whose acknowledgements somebody waits for.
  private(set) var awaited = Offset.none
  /// Reads that wait: see `Owner+Reads`. The last round that was begun, and whether it hasn't gone out yet.
  package internal(set) var readers: [Reader] = []
  var round: UInt64 = 0
  /// The change of S that it prepares, or has asked for without knowing whether it was made.
  package internal(set) var pending: PendingResize?
  #if DEBUG
    /// A planted bug, for tests of the checkers.
    package var mutation: ReplicationMutation?
  #endif
  /// Everyone who takes its records.
  package internal(set) var followers: [Follower] = []
  /// The synced set S, itself in it.
  package private(set) var synced: SlotList
  /// Whether followers have yet to hear of a commit that frees much memory.
  var owesCommit = false

  // MARK: What is needed less often

  /// Set while `pending` applies to writes, but cannot be requested until the new set has the record `end`. The end is
  /// fixed, so a resize also finishes in a partition that is written all the time.
  var preparation: (end: Offset, since: UInt64)?
  var successorSince: UInt64 = 0
  /// That was asked for: it may be granted any time until the entry has another version, whatever is asked for later.
  var hasAskedForSuccessor = false
  /// Another one is to be the owner, once others have been handed over.
  package internal(set) var awaitsHandOver = false
  /// How many should hold the partition.
  private var wanted: UInt8
  /// The number of eligible copies, which can answer a fence without this owner.
  private(set) var eligibleCount: UInt8
  /// The last record when the owner was looked at last, and the one up to which followers were told that a majority has
  /// the log: see `isResting`.
  private var seenLast = Offset.none
  var told = Offset.none
  /// Since when a candidate waits for the others; to be activated in time with what there is.
  let since: UInt64
  var edits: PendingEdits = PendingEdits()

  /// A change of the synced set and the factor that goes with it.
  package struct PendingResize: Equatable, Sendable {
    /// The member that goes, or the one that comes.
    package var removed: MemberSlot?
    package var added: MemberSlot?
    /// The factor from then on.
    package var replicationFactor: UInt8
  }

  /// The candidate of a fence (Slot.tla: `Choose`), or an owner that is active at once.
  /// - Parameters:
  ///   - committed: what it knew, as a replica, to be held by a majority.
  ///   - last: the last record of its log. Whoever is the owner at once got the partition by a hand-over: its
  ///     predecessor may yet answer for all that it handed over, so all of it counts as acknowledged ★ (Slot.tla:
  ///     `LearnHand`).
  package init(
    _ slot: MemberSlot, _ entry: PartitionEntry, committed: Offset, last: Offset = .none, now: UInt64
  ) {
    self.slot = slot
    epoch = entry.epoch
    isActive = entry.isActive
    version = entry.version
    // A candidate synchronizes the eligible copies too.
    synced = entry.isActive ? entry.synced : entry.holders
    eligibleCount = UInt8(entry.eligible.count)
    replicationFactor = entry.replicationFactor
    wanted = UInt8(entry.replicas.count)
    self.committed = committed
    acknowledged = entry.isActive ? max(committed, last) : committed
    since = now
  }

  // MARK: Learning

  /// The fence is over (Slot.tla: `Activate`), or a change was made, maybe the one that was asked for (`Learn`). The
  /// entry is of this epoch and names this node as its owner.
  package mutating func learn(_ entry: PartitionEntry) {
    guard entry.epoch == epoch, entry.isActive, !isActive || entry.version > version else { return }
    isActive = true
    version = entry.version
    synced = entry.synced
    replicationFactor = entry.replicationFactor
    wanted = UInt8(entry.replicas.count)
    eligibleCount = UInt8(entry.eligible.count)
    pending = nil
    preparation = nil
    successor = nil
    hasAskedForSuccessor = false
  }

  /// An entry lists members that are down beside their stand-ins, so its replicas may outnumber the configured copies.
  mutating func limitWanted(to copies: Int) { wanted = min(wanted, UInt8(clamping: copies)) }

  /// Sends records to these nodes and no others.
  package mutating func setFollowers(_ slots: SlotList, now: UInt64) {
    // The edits refer to followers by their indices.
    if followers.contains(where: { !slots.contains($0.slot) }) { edits = PendingEdits() }
    followers.removeAll { !slots.contains($0.slot) }
    for slot in slots where slot != self.slot && !followers.contains(where: { $0.slot == slot }) {
      followers.append(Follower(slot, now: now))
    }
  }

  /// Whether nothing is under way: every follower has everything and knows it, and nobody waits. This and `isCalm` are
  /// mutating only so that no call copies the owner.
  mutating func isSettled(last: Offset) -> Bool {
    isActive && pending == nil && successor == nil && waiters.isEmpty && readers.isEmpty && committed == last
      && told == last
      && followers.allSatisfy { $0.phase == .streaming && $0.acked == last && $0.next == last.next && !$0.lacksResults }
  }

  /// Whether followers are to be told that a majority has the whole log: nothing was written since the last look, so
  /// they won't hear it with further records, and until they do they keep what the last ones replaced.
  mutating func isResting(last: Offset) -> Bool {
    defer { seenLast = last }
    return committed == last && seenLast == last && told < last
  }

  /// Whether only time, or news of another kind than writes and their acknowledgements, gives the owner more to do than
  /// to send them: all of S follow and stream, no read waits, and what is asked for, if anything, stays that. A
  /// learner that has yet to be sent some of the log can't be ready before it was (`Follower.isKeptUp`).
  mutating func isCalm(last: Offset) -> Bool {
    guard isActive, successor == nil, preparation == nil, readers.isEmpty else { return false }
    var members = 1
    for index in followers.indices {
      guard followers[index].phase == .streaming, !followers[index].lacksResults else { return false }
      if synced.contains(followers[index].slot) {
        members += 1
      } else if followers[index].slot != pending?.added {
        guard !followers[index].isKeptUp, followers[index].next <= last else { return false }
      }
    }
    return members == synced.count
  }

  // MARK: What counts

  /// The follower that is this member.
  func index(of slot: MemberSlot) -> Int? { followers.firstIndex { $0.slot == slot } }

  /// How far a member holds this log.
  func held(by slot: MemberSlot, last: Offset) -> Offset {
    slot == self.slot ? last : index(of: slot).map { followers[$0].acked } ?? .none
  }

  /// The members whose word counts: S without the one that goes ★.
  private func counts(_ slot: MemberSlot) -> Bool {
    #if DEBUG
      if mutation == .shrinksEarly { return true }
    #endif
    return pending?.removed != slot
  }

  // What each write and acknowledgement asks is `mutating` though nothing changes: an owner that isn't is copied to the
  // stack for every call.

  /// The last record that `count` of the members that count hold; with `isNew`, of the set that was asked for.
  mutating func held(byAtLeast count: Int, isNew: Bool = false, last: Offset) -> Offset {
    guard count > 1 else { return last }
    if count == 2 && pending == nil { return min(last, furthest) }
    return counted(atLeast: count, isNew: isNew, last: last)
  }

  @inline(never)
  private func counted(atLeast count: Int, isNew: Bool, last: Offset) -> Offset {
    var best = Offset.none
    let added = isNew ? pending?.added : nil
    func holders(of offset: Offset) -> Int {
      var holders = 0
      for slot in synced where counts(slot) && held(by: slot, last: last) >= offset { holders += 1 }
      if let added, !synced.contains(added), held(by: added, last: last) >= offset { holders += 1 }
      return holders
    }
    func consider(_ slot: MemberSlot) {
      let offset = held(by: slot, last: last)
      if offset > best, holders(of: offset) >= count { best = offset }
    }
    for slot in synced where counts(slot) { consider(slot) }
    if let added { consider(added) }
    return best
  }

  /// How far the one of S has got that is closest behind the owner.
  private var furthest: Offset {
    mutating get {
      var best = Offset.none
      for index in followers.indices where followers[index].acked > best && synced.contains(followers[index].slot) {
        best = followers[index].acked
      }
      return best
    }
  }

  /// How many nodes must hold a write where this factor is in force. While a partition moves there is one copy more
  /// than wanted: a number that is a majority of those that are wanted means one of them all then, or a failover could
  /// take back what the same request has kept a moment before.
  @inline(__always)
  func nodes(_ concern: WriteConcern, factor: UInt8) -> Int {
    let nodes = concern.nodes(copies: Int(factor))
    guard concern != .majority, nodes > 1, factor > wanted,
      nodes >= WriteConcern.majority.nodes(copies: Int(wanted))
    else { return nodes }
    return max(nodes, WriteConcern.majority.nodes(copies: Int(factor)))
  }

  /// The last record that may be answered at this concern: held by enough of the old set and of the one that was asked
  /// for ★ (Slot.tla: `AckQ`).
  mutating func held(at concern: WriteConcern, last: Offset) -> Offset {
    let old = held(byAtLeast: nodes(concern, factor: replicationFactor), last: last)
    guard let pending, concern != .one else { return old }
    #if DEBUG
      if mutation == .forgetsNewFactor { return old }
    #endif
    return min(old, held(byAtLeast: nodes(concern, factor: pending.replicationFactor), isNew: true, last: last))
  }

  /// Looks how far a majority holds the log; returns whether that is further than before.
  package mutating func updateCommitted(last: Offset) -> Bool {
    guard isActive else { return false }
    let held = held(at: .majority, last: last)
    guard held > committed else { return false }
    committed = held
    acknowledged = max(acknowledged, held)
    return true
  }

  /// Answers those whose writes are held by enough now. Returns whether the majority's watermark moved.
  mutating func settle(_ replica: inout Replica, _ answer: (UInt64) -> Void) -> Bool {
    let last = replica.last
    let moved = updateCommitted(last: last)
    if moved { replica.commit(upTo: committed) }
    takeAnswered(last: last, answer)
    takeReaders(last: last, answer)
    return moved
  }

  /// Whether nobody is answered and no watermark moves before other nodes acknowledge more: whatever is written until
  /// then, each record needs one of them, and nobody waits for anything else.
  @inline(always) var awaitsOthers: Bool { mutating get { needsOne && readers.isEmpty } }

  /// Whether a put at majority may be done now; if not, `Core.problem` knows why, or that it may be done all the same.
  var takesPuts: Bool {
    mutating get {
      guard isActive, successor == nil, pending == nil else { return false }
      for index in followers.indices where followers[index].isShort { return false }
      return WriteConcern.majority.nodes(copies: Int(replicationFactor)) <= synced.count
    }
  }

  /// Whether a write at this concern could be answered now, if all members are in order. Others are "not applied".
  /// A write to all copies may wait for a change of the set that ends with all of them.
  package func canReach(_ concern: WriteConcern) -> Bool {
    guard isActive, successor == nil else { return false }
    if concern == .all, let pending, Int(pending.replicationFactor) <= newCount(pending) { return true }
    let there = synced.count - (pending?.removed == nil ? 0 : 1)
    return nodes(concern, factor: replicationFactor) <= there
  }

  // MARK: Acknowledgements

  /// A member holds this log up to here. Returns whether something may be answered by that.
  package mutating func acknowledge(_ slot: MemberSlot, upTo offset: Offset, last: Offset, now: UInt64) -> Bool {
    index(of: slot).map { followers[$0].acknowledge(upTo: offset, last: last, now: now) } ?? false
  }

  /// Those who waited for what is held now are to be answered.
  package mutating func takeAnswered(last: Offset, _ answer: (UInt64) -> Void) {
    guard !waiters.isEmpty else { return }
    let majority = committed
    var highest = acknowledged
    waiters.takeMajority(upTo: majority, answer)
    if waiters.hasOthers {
      var waiting = Waiters()
      swap(&waiting, &waiters)
      waiting.takeOthers(
        { held(at: $0, last: last) },
        { offset, token in
          highest = max(highest, offset)
          answer(token)
        })
      swap(&waiting, &waiters)
    }
    acknowledged = highest
  }

  /// Whether the record is held as the concern says; if so, somebody may be told.
  package mutating func isHeld(_ offset: Offset, _ concern: WriteConcern, last: Offset) -> Bool {
    if concern == .one { return true }
    // A new record is held by nobody else yet.
    if offset == last, !followers.contains(where: { $0.acked >= offset }),
      nodes(concern, factor: replicationFactor) > 1
    {
      return false
    }
    guard held(at: concern, last: last) >= offset else { return false }
    acknowledged = max(acknowledged, offset)
    return true
  }

  /// Permits a member of S to answer for a record by itself once it holds it, where it and the owner are as many as the
  /// concern asks for (Slot.tla: `Grant`). Nobody will hear when it does, so from now on the record counts as
  /// acknowledged: a change of S waits until the others have it ★.
  package mutating func grant(_ offset: Offset, _ concern: WriteConcern, to slot: MemberSlot) -> Bool {
    guard isActive, pending == nil, successor == nil, nodes(concern, factor: replicationFactor) == 2,
      slot != self.slot, synced.contains(slot), let index = index(of: slot), followers[index].phase == .streaming,
      !followers[index].isShort  // it may have no room for the record, and never answer
    else { return false }
    #if DEBUG
      if mutation == .forgetsGrants { return true }
    #endif
    acknowledged = max(acknowledged, offset)
    return true
  }

  /// Somebody waits for the acknowledgements of this record.
  mutating func expect(_ offset: Offset) {
    guard offset > awaited else { return }
    awaited = offset
    // Those who got it with the word that nobody does answer a question at once, and say with it what they have.
    for index in followers.indices where followers[index].next > offset {
      _ = beginRound()
      return
    }
  }

  /// Whether somebody waits for the acknowledgements of records from this one on, which are about to be sent. An owner
  /// that is to change S or to hand over waits for all.
  mutating func isAwaited(from first: Offset) -> Bool {
    awaited >= first || pending != nil || successor != nil || !isActive
  }

  /// Whether all who wait for a record are answered when one follower has it.
  var needsOne: Bool {
    mutating get {
      isActive && pending == nil && successor == nil && !waiters.hasOthers
        && WriteConcern.majority.nodes(copies: Int(replicationFactor)) == 2
    }
  }

  /// Whether nothing is known that keeps the follower at `index` from acknowledging the next record at once.
  mutating func isReady(_ index: Int) -> Bool {
    followers[index].phase == .streaming && !followers[index].isShort && synced.contains(followers[index].slot)
  }

  /// Has `token` answered when the record is held as the concern says; true if it is at once.
  package mutating func wait(_ concern: WriteConcern, for offset: Offset, token: UInt64, last: Offset) -> Bool {
    if isHeld(offset, concern, last: last) { return true }
    waiters.add(concern, offset, token)
    return false
  }
}
