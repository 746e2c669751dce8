import Wire

/// Spreads large reads over turns. One write can wake thousands of readers, and each page costs time in proportion to
/// its size: copying and encoding for messages, a checksum for a page of changes with a large value.
struct ReadPacer: ~Copyable {
  /// A read that is yet to be executed.
  struct Read {
    /// The operation as in a REQUEST.
    let bytes: UnsafeMutableRawBufferPointer
    let target: Requester
    let isRelayed: Bool
    let staysHere: Bool
  }

  /// Oldest first. Together bounded by `Limits.waitingAnswers`.
  private var messageReads: ArraySlice<Read> = []
  private var changeReads: ArraySlice<Read> = []
  /// Bytes of messages that were read in this turn.
  private var messageBytes = 0
  /// When the next large page of changes may be made (monotonic nanoseconds). These are paced by the clock, because
  /// the checksum is computed on the client's core, whose turns this one doesn't see.
  private var nextChangeRead: UInt64 = 0
  private var isDraining = false
  /// Near the memory bound, queued reads of messages are paced by the clock too, so that the other cores keep up.
  private var isThrottled = false
  private var nextMessageRead: UInt64 = 0

  /// Bytes of messages for new reads in one turn, and as many again for queued ones: about a millisecond each.
  private static var turnBytes: Int { 1 << 20 }
  /// Large pages of changes are made at 1 GB/s, several times slower than they are hashed.
  private static var nanosecondsPerByte: UInt64 { 1 }
  /// Throttled reads of messages take this many times as long, and a turn has that much less of them.
  private static var slowdown: Int { 16 }

  deinit {
    for read in messageReads + changeReads { read.bytes.deallocate() }
  }

  var count: Int { messageReads.count + changeReads.count }
  /// Whether there is anything to do at the end of this turn.
  @inline(__always) var isActive: Bool { messageBytes > 0 || !messageReads.isEmpty || !changeReads.isEmpty }
  /// When a turn is wanted (monotonic nanoseconds).
  @inline(__always) var deadline: UInt64 {
    min(messageReads.isEmpty ? .max : nextMessageRead, changeReads.isEmpty ? .max : nextChangeRead)
  }

  /// Whether a read of messages may be executed now.
  var admitsMessages: Bool { messageBytes < (isThrottled ? Self.turnBytes / Self.slowdown : Self.turnBytes) }

  mutating func charge(messages bytes: Int) { messageBytes += bytes }

  /// Sends the further reads of this turn to the queue if that is in use or throttled, so that they cannot bypass it.
  mutating func prepareForWokenReads(isThrottled: Bool) {
    if isThrottled || !messageReads.isEmpty { messageBytes = max(messageBytes, Self.turnBytes) }
  }

  /// Whether a page of changes with a value of this size may be made now. If so, it is charged.
  mutating func admitChanges(_ bytes: Int, now: UInt64) -> Bool {
    guard now >= nextChangeRead, changeReads.isEmpty || isDraining else { return false }
    nextChangeRead = now + UInt64(bytes) * Self.nanosecondsPerByte
    return true
  }

  /// Queues a read that wasn't admitted.
  mutating func append(_ operation: UnsafePointer<Operation>, for target: Requester) {
    let read = Read(
      bytes: RequestForm(operation).copy(), target: target, isRelayed: operation.pointee.isRelayed,
      staysHere: operation.pointee.options.staysHere)
    if operation.pointee.kind == .readChanges { changeReads.append(read) } else { messageReads.append(read) }
  }

  /// Begins the execution of queued reads at the end of a turn, which have a budget of their own.
  mutating func beginDraining(isThrottled: Bool) {
    (isDraining, self.isThrottled, messageBytes) = (true, isThrottled, 0)
  }

  mutating func endDraining(now: UInt64) {
    if isThrottled, messageBytes > 0 { nextMessageRead = now + UInt64(messageBytes * Self.slowdown) }
    (isDraining, isThrottled, messageBytes) = (false, false, 0)
  }

  /// The next queued read that fits into this turn. The caller frees its bytes.
  mutating func next(now: UInt64) -> Read? {
    if admitsMessages, now >= nextMessageRead, let read = Self.popFirst(&messageReads) { return read }
    return now >= nextChangeRead ? Self.popFirst(&changeReads) : nil
  }

  private static func popFirst(_ reads: inout ArraySlice<Read>) -> Read? {
    let read = reads.popFirst()
    // A slice keeps the storage of what was removed.
    if reads.startIndex > reads.count { reads = Array(reads)[...] }
    return read
  }
}
