import Basics
import Wire

/// Operations that are postponed, for whatever reason.
struct OperationState: ~Copyable {
  /// All that are postponed: whom each is for, what it waits for, and until when. What else some of them need is below,
  /// beside their tokens.
  var postponed = PostponedOperations()
  /// Operations that aren't executed yet.
  var queue: OperationQueue = OperationQueue()
  var readers: WaitingReaders = WaitingReaders()
  var lines: WaitLines = WaitLines()
  /// Answers, of any core, that wait for this core's copies; and memory of that list for the next turn, empty.
  var copyRequests: [CopyRequest] = []
  var spareCopyRequests: [CopyRequest] = []
  /// Results that nobody waits for any more, and when the first of them has waited enough (monotonic nanoseconds).
  private(set) var lastWords: [WaitToken] = []
  private var lastWordsDue = UInt64.max
  /// Changes of maps that are watched, and when it is looked at whether they still are (monotonic nanoseconds).
  var feed = ChangeFeed()
  var nextForget: UInt64 = 0
  /// Those who wait for another ring.
  var ringReaders: [WaitToken] = []
  /// Requests that workers are to serve.
  var jobs = JobTable()
  var zoneReads = ZoneReads()
  /// Where an operation that waited is decoded.
  let retried = UnsafeMutablePointer<Operation>.allocate(capacity: 1)

  /// What is wrong with them; nil if nothing is.
  func checkInvariants() -> String? {
    postponed.checkInvariants() ?? queue.checkInvariants() ?? jobs.checkInvariants()
  }

  /// When a turn is wanted for any of them (monotonic nanoseconds). Inlined, as a call would get a copy of them all.
  @inline(__always) func deadline(now: UInt64) -> UInt64 {
    var next = min(queue.nextTry, lastWordsDue)
    if let wheel = postponed.deadline { next = min(next, wheel * 1_000_000) }
    if readers.hasWoken || jobs.hasWoken { return 0 }
    next = min(next, min(jobs.deadline, lines.deadline, readers.leaseDeadline))
    if !queue.backlog.isEmpty { next = min(next, queue.backlog.deadline()) }
    if !copyRequests.isEmpty || !readers.awaitingRevision.isEmpty { next = min(next, now + 5_000_000) }
    return next
  }

  /// Cuts the timeouts of the pending requests of a core's connections whose clients have hung up.
  mutating func shortenWaits(of connections: Set<ConnectionID>, on core: Int, _ limits: Limits) {
    // A closed connection is reported only once, so this must also reach requests that have not begun to wait.
    queue.backlog.limitWaits(of: connections, on: core, to: limits.waitAfterHangUp)
    let tokens = postponed.shorten(
      connections, on: core, to: limits.waitAfterHangUp, linkGrace: UInt64(limits.linkGrace))
    guard jobs.count > 0, !tokens.isEmpty else { return }
    var deadlines: [WaitToken: UInt64] = [:]
    for token in tokens { deadlines[token] = postponed.find(token)?.pointee.deadline }
    jobs.shorten(senders: deadlines)
  }

  /// Keeps an operation in the queue of its partition, or again.
  mutating func enqueue(_ operation: HeldOperation, _ shard: borrowing Shard) {
    queue.append(numbered(operation), shard)
  }

  /// See `WaitingReaders.add`.
  mutating func addReader(_ reader: HeldOperation, key: UInt64?, _ store: borrowing Store) {
    readers.add(numbered(reader), key: key, store)
  }

  private func numbered(_ operation: HeldOperation) -> HeldOperation {
    var operation: HeldOperation = operation
    operation.serial = postponed.find(operation.token)?.pointee.serial ?? 0
    return operation
  }

  /// An owner may have become reachable. Tries all operations again, and the readers that wait at this node's copy
  /// because they could not be sent to their owner: a copy does not wake them.
  mutating func retryOwners(_ routes: borrowing Routes) {
    if !queue.isOpen { queue.nextTry = 0 }
    readers.wakeAll { !routes.owns($0) }
  }

  /// Removes the readers of the ring that have timed out, whenever their number has doubled.
  mutating func dropRingReaders() {
    if OperationState.hasDoubled(ringReaders.count) { ringReaders.removeAll { postponed.find($0) == nil } }
  }

  private static func hasDoubled(_ count: Int) -> Bool { count >= 64 && count & (count - 1) == 0 }

  /// A result may leave with others until `due`.
  mutating func giveLater(_ token: WaitToken, due: UInt64) {
    lastWords.append(token)
    lastWordsDue = min(lastWordsDue, due)
  }

  /// The results that have waited enough: all, as soon as the first has.
  mutating func takeLastWords(now: UInt64) -> [WaitToken] {
    guard now >= lastWordsDue else { return [] }
    defer { lastWords.removeAll(keepingCapacity: true) }
    lastWordsDue = .max
    return lastWords
  }

  deinit {
    retried.deallocate()
    for operation in feed.all { operation.deallocate() }
  }

  /// Bytes of the pending operations that are not in the transit account.
  var footprint: Int {
    postponed.count * MemoryLayout<PostponedOperation>.stride + readers.bytes + feed.footprint
  }

  /// Bytes of those that are.
  @inline(__always) var transitBytes: Int {
    jobs.bytes &+ queue.bytes &+ queue.valueBytes &+ queue.backlog.bytes &+ postponed.copiedBytes
  }
}
