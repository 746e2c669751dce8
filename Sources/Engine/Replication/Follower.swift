import Topology
import Wire

/// What an owner knows of one node that takes its records: a member of the synced set, or a learner.
package struct Follower: Equatable, Sendable {
  /// Where a stream of records to a follower stands.
  package enum Phase: UInt8, Sendable {
    /// There is no connection.
    case idle
    /// It is to be asked where its log ends.
    case opening
    /// It was asked.
    case asked
    /// It has what the owner has not, and is to drop it.
    case truncating
    /// It is to be told that records follow.
    case starting
    /// Records follow.
    case streaming
    /// Its log is of no use, but it may not be dropped while it is in the synced set.
    case stuck
  }

  // What every acknowledgement and every send needs comes first.

  /// Which member.
  package let slot: MemberSlot
  package internal(set) var phase = Phase.idle
  /// Whether it has finished catching up since the stream began: from then on it is kept up with like a member of the
  /// synced set. Before, it gets its records as `limits.catchUpRate` permits.
  package internal(set) var isKeptUp = false
  /// Numbers the stream; answers to an earlier one are ignored.
  package internal(set) var stream: UInt32 = 0
  /// The next record to send.
  package internal(set) var next = Offset.none.next
  /// It holds the owner's log up to here.
  package internal(set) var acked = Offset.none
  /// When it last got on, or began to owe something, by the owner's clock in nanoseconds.
  package internal(set) var progressAt: UInt64 = 0
  /// Whether it may lack results of writes with an idempotency key: those from `nextResult` on precede further records.
  package internal(set) var lacksResults = false
  /// Whether it says that it is short of memory: what makes a log longer for good is refused meanwhile.
  package internal(set) var isShort = false
  /// Whether it has no memory even for writes that add no data.
  var isExhausted = false
  /// Whether it is to begin with an empty log.
  package internal(set) var resets = false
  /// When it was last asked where its log ends, or said it; and whether it was asked again since it last got on. What
  /// is sent once more is still owed since it was sent first.
  package internal(set) var askedAt: UInt64 = 0
  package internal(set) var wasAskedAgain = false
  /// Whether the previous stream timed out with unacknowledged records.
  var hadUnacknowledged = false
  /// Whether to reset its log when it next reports its position.
  var discardsCopy = false
  /// What it must drop.
  package internal(set) var bound = LogEnd.empty
  /// The last round of reads that it was asked about, and that it has answered.
  package internal(set) var asked: UInt64 = 0
  package internal(set) var confirmed: UInt64 = 0
  /// The number of the first result that it may lack.
  var nextResult: SavedCursor = SavedCursor()
  /// The end of the owner's log when the follower last started with an empty one on this connection.
  var copyEnd = Offset.none
  /// The end of the current pass (`finishesCatchUp`). Once it is kept up, it must have acknowledged this record before
  /// a resize waits for it.
  var catchUpEnd: Offset = .none
  var passLength: UInt64 = .max
  /// The most live data, in KiB, that the partition has had while this follower lacked memory for it.
  var refusedSize: UInt32 = 0

  init(_ slot: MemberSlot, now: UInt64) {
    self.slot = slot
    progressAt = now
  }

  mutating func noteProgress(_ now: UInt64) { (progressAt, wasAskedAgain) = (now, false) }

  /// Call after sending records. Returns true if the follower is kept up from now on.
  ///
  /// It catches up in passes, each to the end that the log had when the pass began. That ends when nothing is left, or
  /// when a pass has not halved the lag: a paced stream might never reach the end of a busy log.
  mutating func finishesCatchUp(last: Offset) -> Bool {
    guard !isKeptUp, next > catchUpEnd else { return false }
    let lag: UInt64 = last.next.rawValue - next.rawValue
    isKeptUp = lag == 0 || lag > passLength / 2
    (catchUpEnd, passLength) = (last, lag)
    return isKeptUp
  }

  @inline(__always)
  mutating func didSend(upTo offset: Offset, now: UInt64) {
    // The timeout starts when a follower that had everything is sent more.
    if acked.next == next, !wasAskedAgain { progressAt = now }
    next = offset.next
  }

  /// Returns whether the follower holds more of the log, which ends at `last`, than was known.
  @inline(__always)
  mutating func acknowledge(upTo offset: Offset, last: Offset, now: UInt64) -> Bool {
    guard offset <= last, offset > acked else { return false }
    acked = offset
    noteProgress(now)
    return true
  }

  /// The same for an ACKNOWLEDGE of the current stream.
  @inline(__always)
  mutating func receive(acknowledgement offset: Offset, isShort: Bool, isExhausted: Bool, last: Offset, now: UInt64)
    -> Bool
  {
    (self.isShort, self.isExhausted) = (isShort, isExhausted)
    return phase == .streaming && acknowledge(upTo: offset, last: last, now: now)
  }
}

/// What an owner has to say to a follower now.
package enum Instruction: Equatable, Sendable {
  case nothing
  /// Where does your log end?
  case open(stream: UInt32)
  /// Drop what is beyond.
  case truncate(stream: UInt32, LogEnd)
  /// Records from `next` on follow, behind an empty log if it resets.
  case start(stream: UInt32, resets: Bool, next: Offset)
  /// Records from here to the log's end, or fewer: call `Owner.didSend`.
  case append(stream: UInt32, from: Offset)
}
