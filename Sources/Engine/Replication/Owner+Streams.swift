import Topology
import Wire

// How an owner brings its followers in step: it asks where a follower's log ends, has it drop what isn't in its own,
// and sends what is missing, then every new record. A candidate does the same with what it has.
extension Owner {
  /// There is a connection to this follower now, or a new one.
  package mutating func connected(_ slot: MemberSlot, now: UInt64) {
    guard let index = index(of: slot) else { return }
    reopen(index, now)
    noteProgress(index, now)
    // A reset may have been lost with the previous connection. A copy that is known not to fit is not sent again.
    if followers[index].acked == .none || followers[index].refusedSize == 0 { followers[index].copyEnd = .none }
  }

  /// The connection is gone; what was acknowledged stays.
  package mutating func disconnected(_ slot: MemberSlot, now: UInt64) {
    guard let index = index(of: slot), followers[index].phase != .idle else { return }
    followers[index].phase = .idle
    followers[index].progressAt = now
  }

  /// Another node has the slot now: nothing is known of it.
  package mutating func forget(_ slot: MemberSlot, now: UInt64) {
    guard let index = index(of: slot) else { return }
    followers[index] = Follower(slot, now: now)
  }

  private mutating func reopen(_ index: Int, _ now: UInt64) {
    followers[index].hadUnacknowledged = followers[index].phase == .streaming
    followers[index].phase = .opening
    followers[index].stream &+= 1
    followers[index].asked = followers[index].confirmed
    followers[index].isShort = false
    followers[index].askedAt = now
  }

  /// The follower got on, or has nothing to get on with.
  mutating func noteProgress(_ index: Int, _ now: UInt64) { followers[index].noteProgress(now) }

  /// Gives a follower more time: its link is busy with earlier data, so its silence says nothing.
  mutating func excuse(_ index: Int, now: UInt64) { followers[index].progressAt = now }

  /// Gives all followers more time, after a pause in which the owner could not have heard from them.
  mutating func excuseAll(now: UInt64) { for index in followers.indices { excuse(index, now: now) } }

  /// Asks followers again that were asked something and said nothing for so long, or that don't get on.
  package mutating func retry(after patience: UInt64, last: Offset, now: UInt64) {
    for index in followers.indices
    where now >= max(followers[index].progressAt, followers[index].askedAt) + patience {
      switch followers[index].phase {
      case .idle, .opening: break
      case .streaming where followers[index].acked.next == followers[index].next: break
      default:
        reopen(index, now)
        followers[index].wasAskedAgain = true
      }
    }
  }

  /// Whether a position shows that a follower outside the synced set has stored none of the records it was sent.
  /// - Parameter lacksMemory: the position's flag. Without it the records were dropped, and only need to be resent.
  func wasRefused(by slot: MemberSlot, stream: UInt32, at end: Offset, lacksMemory: Bool) -> Bool {
    guard lacksMemory, !reliesOn(slot), let index = index(of: slot) else { return false }
    let follower = followers[index]
    return follower.stream == stream && follower.wasAskedAgain && follower.hadUnacknowledged && follower.acked == end
  }

  /// Restarts a follower with an empty log if its copy was complete and is now outdated. Returns whether it did.
  /// An incomplete copy stays until the partition has shrunk, or one that does not fit would be sent again and again.
  mutating func discardOutdatedCopy(of slot: MemberSlot, last: Offset, liveBytes: Int, now: UInt64) -> Bool {
    guard !reliesOn(slot), let index = index(of: slot) else { return false }
    let follower = followers[index]
    let size: UInt32 = UInt32(clamping: liveBytes >> 10)
    followers[index].refusedSize = max(size, follower.refusedSize)
    let hasShrunk: Bool = size < follower.refusedSize - follower.refusedSize / 4
    guard follower.phase != .idle, !follower.discardsCopy, follower.acked > .none,
      follower.acked >= follower.copyEnd || hasShrunk,
      follower.acked < last
    else { return false }
    // An eligible copy may be the only other one that has every committed write.
    guard eligibleCount == 0 || follower.acked < committed else { return false }
    reopen(index, now)
    followers[index].hadUnacknowledged = false
    followers[index].discardsCopy = true
    followers[index].refusedSize = size
    return true
  }

  /// Whether a member's log counts towards a majority, or is about to.
  private func reliesOn(_ slot: MemberSlot) -> Bool { synced.contains(slot) || pending?.added == slot }

  // MARK: Sending

  /// Whether writes may have to wait for the follower at `index`, so that it goes before those that are being brought
  /// in step.
  package func isUrgent(_ index: Int) -> Bool {
    followers[index].isKeptUp || synced.contains(followers[index].slot) || pending?.added == followers[index].slot
  }

  /// What is to be said to the follower at `index` now; saying it is expected. `append` doesn't change anything until
  /// `didSend`.
  @inline(__always)
  package mutating func instruction(_ index: Int, last: Offset) -> Instruction {
    guard followers[index].phase == .streaming else { return beginning(index) }
    let next = followers[index].next
    return next <= last ? .append(stream: followers[index].stream, from: next) : .nothing
  }

  /// The same to one that no records are sent yet.
  @inline(never)
  private mutating func beginning(_ index: Int) -> Instruction {
    let follower = followers[index]
    switch follower.phase {
    case .idle, .asked, .stuck, .streaming: return .nothing
    case .opening:
      followers[index].phase = .asked
      return .open(stream: follower.stream)
    case .truncating:
      followers[index].phase = .asked
      return .truncate(stream: follower.stream, follower.bound)
    case .starting:
      followers[index].phase = .streaming
      followers[index].lacksResults = true
      followers[index].nextResult = SavedCursor()
      (followers[index].isKeptUp, followers[index].catchUpEnd, followers[index].passLength) = (false, .none, .max)
      edits.restart(index, at: follower.next)
      told = .none
      return .start(stream: follower.stream, resets: follower.resets, next: follower.next)
    }
  }

  /// The next offset of all followers, if they are the synced set and need nothing but the records from there on.
  @inline(__always) var steadyOffset: Offset? {
    mutating get {
      guard followers.count > 0, followers.count &+ 1 == synced.count else { return nil }
      assert(followers.allSatisfy { synced.contains($0.slot) }, "a member of the synced set is no follower")
      let (next, mayAsk) = (followers[0].next, !readers.isEmpty || awaited > committed)
      for index in followers.indices {
        guard followers[index].phase == .streaming, followers[index].next == next, followers[index].isKeptUp,
          !followers[index].lacksResults, !followers[index].isShort,
          round == 0 || !mayAsk || followers[index].asked >= round
        else { return nil }
      }
      return next
    }
  }

  /// Records up to here were sent to the follower at `index`.
  @inline(__always)
  package mutating func didSend(_ index: Int, upTo offset: Offset, now: UInt64) {
    followers[index].didSend(upTo: offset, now: now)
  }

  // MARK: Answers

  /// Whether a member of S is short of memory.
  var hasShortCopy: Bool {
    mutating get {
      for index in followers.indices where followers[index].isShort && synced.contains(followers[index].slot) {
        return true
      }
      return false
    }
  }

  /// A follower told where its log ends. Returns whether something may be answered by that.
  /// - Parameters:
  ///   - history: that of the owner's own log, which ends at `last`.
  ///   - keepsFrom: the store has every removal from this offset on: a follower that ends before it can't be told what
  ///     was removed since, and begins with an empty log.
  package mutating func receive(
    position end: LogEnd, from slot: MemberSlot, stream: UInt32, history: EpochHistory, last: Offset,
    keepsFrom: Offset, now: UInt64
  ) -> Bool {
    guard let index = index(of: slot), followers[index].stream == stream else { return false }
    // One that streams and tells its position has lost something on the way.
    guard followers[index].phase == .asked || followers[index].phase == .streaming else { return false }
    followers[index].askedAt = now
    if end.offset == last { noteProgress(index, now) }
    var relation = history.relation(to: end, last: last)
    #if DEBUG
      if mutation == .comparesOffsets, end.offset <= last { relation = .beginning }
    #endif
    let discards = followers[index].discardsCopy && !reliesOn(slot) && end.offset < last
    followers[index].discardsCopy = false
    switch relation {
    case .beginning where end.offset == .none || end.offset.next >= keepsFrom && !discards:
      if end.offset == .none { followers[index].copyEnd = last }
      followers[index].phase = .starting
      followers[index].resets = false
      followers[index].next = end.offset.next
      return acknowledge(slot, upTo: end.offset, last: last, now: now)
    case .diverges(let bound):
      followers[index].phase = .truncating
      followers[index].bound = bound
    case .beginning, .unknown:
      // Dropping a log that counts would lose what it holds. It has to leave the synced set first.
      if reliesOn(slot) {
        followers[index].phase = .stuck
      } else {
        followers[index].phase = .starting
        followers[index].resets = true
        followers[index].next = Offset.none.next
        followers[index].acked = .none
        followers[index].copyEnd = last
      }
    }
    return false
  }

  /// A follower holds records up to here, and says whether it is short of memory. Returns whether something may be
  /// answered by that.
  @inline(__always)
  package mutating func receive(
    acknowledgement offset: Offset, from slot: MemberSlot, stream: UInt32, isShort: Bool = false,
    isExhausted: Bool = false, last: Offset, now: UInt64
  ) -> Bool {
    guard let index = index(of: slot), followers[index].stream == stream else { return false }
    return followers[index].receive(
      acknowledgement: offset, isShort: isShort, isExhausted: isExhausted, last: last, now: now)
  }
}
