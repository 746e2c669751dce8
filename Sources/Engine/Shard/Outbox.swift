/// The kinds of messages between cores.
enum MailKind: UInt32 {
  /// Execute this operation: `MailRequest`, then its bytes.
  case request = 1
  /// The operation's result: `MailReply`, then the value's bytes unless it is pinned.
  case reply
  /// The request and reply of a plain GET or PUT: `PlainRequest` and `PlainReply`.
  case plainRequest, plainReply
  /// A send has finished with a pinned segment: its number.
  case unpin
  /// Pages lent for a staged value are free again: their range.
  case release
  /// A `CoreQuery`. Its result comes as `reply`.
  case query
  /// Replication data for one of the receiver's partitions: the source node's slot in 8 bytes, then a section.
  case replicate
  /// A long record whose value was staged: `MailRecord`, then its section.
  case replicateLong
  /// A response at the sender is waiting for the receiver's copy to reach a revision: `CopyRequest`.
  case awaitCopy
  /// The copy has reached the revision: the `WaitToken`.
  case copied
  /// The sender is shutting down and has no clients left: its index.
  case drained
  /// Requests that a core without partitions has served: `UsageRelay.Counts`.
  case usage
  /// A node's memory is full: its `NodeID`.
  case full
  /// Clients of the sender have hung up: see `HangUps`.
  case hungUp
  /// The sender's stalled copies changed: `StallCounts`.
  case stalledCopies
  /// A record for one of the receiver's partitions could not be stored: `CopyFailure`.
  case copyFailed
  /// The sender needs removed segments back: see `ReclaimedSegments`.
  case reclaim
}

/// The header of every message: its total length in bytes (a multiple of eight) and its kind.
struct MailHeader {
  var length: UInt32
  var kind: UInt32

  static var count: Int { 8 }
}

/// A range of the process-wide reservation in bytes from its start.
struct MailRange {
  var offset: Int
  var count: Int
}

/// A growable buffer of messages from one core to another. The caller that drives the turn moves them into the mailbox
/// between the two cores. Messages that do not fit stay here, up to the limit in `Shard.isOverloaded`.
package struct Outbox {
  private var base: UnsafeMutableRawPointer
  private(set) var capacity: Int
  private var start = 0
  private var end = 0
  /// The largest capacity that is kept after a burst.
  private let retained: Int

  init(retaining bytes: Int = 4 << 20) {
    retained = bytes
    capacity = min(bytes, 1 << 10)
    base = .allocate(byteCount: capacity, alignment: 16)
  }

  /// Whether no messages are queued.
  package var isEmpty: Bool { start == end }

  /// As many whole messages as fit in `limit` bytes, but at least one; nil if the outbox is empty.
  func first(atMost limit: Int) -> UnsafeRawBufferPointer? {
    guard start < end else { return nil }
    if end - start <= limit { return UnsafeRawBufferPointer(start: base + start, count: end - start) }
    var count = Int(base.load(fromByteOffset: start, as: MailHeader.self).length)
    while start + count < end {
      let next = Int(base.load(fromByteOffset: start + count, as: MailHeader.self).length)
      if count + next > limit { break }
      count += next
    }
    return UnsafeRawBufferPointer(start: base + start, count: count)
  }

  /// Removes the first `count` bytes, which must be whole messages.
  mutating func removeFirst(_ count: Int) {
    precondition(count <= end - start, "removing more mail than there is")
    start += count
    if start == end {
      start = 0
      end = 0
      if capacity > retained { shrink() }
    }
  }

  /// Frees the memory allocated during a burst.
  @inline(never)
  private mutating func shrink() {
    deallocate()
    self = Outbox(retaining: retained)
  }

  /// The number of queued bytes.
  var count: Int { end - start }

  /// Appends a message with `count` bytes of payload and returns a pointer to the payload.
  @inline(__always)
  mutating func begin(_ kind: MailKind, _ count: Int) -> UnsafeMutableRawPointer {
    let length = (MailHeader.count + count + 7) & ~7
    if end + length > capacity { grow(length) }
    let message = base + end
    message.storeBytes(of: MailHeader(length: UInt32(length), kind: kind.rawValue), as: MailHeader.self)
    end += length
    return message + MailHeader.count
  }

  /// Posts one trivial value.
  mutating func post<Payload: BitwiseCopyable>(_ kind: MailKind, _ payload: Payload) {
    begin(kind, MemoryLayout<Payload>.size).storeBytes(of: payload, as: Payload.self)
  }

  @inline(never)
  private mutating func grow(_ length: Int) {
    let larger = max(capacity, (end - start + length) * 2)
    let fresh = UnsafeMutableRawPointer.allocate(byteCount: larger, alignment: 16)
    fresh.copyMemory(from: base + start, byteCount: end - start)
    base.deallocate()
    base = fresh
    capacity = larger
    end -= start
    start = 0
  }

  func deallocate() { base.deallocate() }
}
