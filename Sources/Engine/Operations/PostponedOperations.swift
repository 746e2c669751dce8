import Basics
import Topology
import Wire

/// Whom an operation's result goes to: a gap, a task or a frame's operation, on this core or on the
/// one that mailed the operation here.
package struct Requester {
  /// Where the result goes on its core.
  package var reply: ReplyTarget
  var core: Int
  /// It is a plain put of another core, which takes a success as a `PlainReply`.
  var isPlainPut = false
}

/// What an answer waits for.
enum WaitReason: UInt8 {
  /// The write was executed here; its concern isn't met yet.
  case concern
  /// The operation was sent to the node that owns its partition.
  case relay
  /// The owner has executed the write; this node's own copy doesn't have it yet.
  case copy
  /// The owner has executed the write; it is held by enough nodes as soon as this node's own copy has it, or when the
  /// owner says so.
  case granted
  /// The operation isn't executed: its partition has no owner who takes it now.
  case owner
  /// The value was read here; it isn't certain yet that no newer one was acknowledged elsewhere, or that a majority has
  /// it.
  case read
  /// The read isn't executed yet: this node's copy doesn't have the revision that it asks for.
  case revision
  /// The read was executed, and found no message yet.
  case message
  /// The write of a cached value was executed here; other nodes may have copies of the one before.
  case copies
  /// A worker is to serve the request, or waits for one: see `Core+Jobs`.
  case worker
}

/// An answer that can't be given yet.
package struct PostponedOperation {
  /// Who gets the result.
  package var target: Requester
  var reason: WaitReason
  var kind: OperationKind
  var partition: PartitionID
  /// Monotonic milliseconds when whoever asked is told that the result is unknown.
  var deadline: UInt64
  /// When it began to wait, in monotonic milliseconds.
  var since: UInt64
  /// Its position in the order in which operations began to wait on this core.
  fileprivate(set) var serial: UInt64 = 0
  /// What is answered once the concern is met; its value is a copy of its own, freed with it.
  package var result: OperationResult
  /// What keeps the result's value, if that isn't a copy.
  var pin = Pin.none
  /// A read from this node's own client in the form of a REQUEST, for `Core.repeatRead`. Freed with the entry.
  fileprivate(set) var request: UnsafeMutableRawPointer?
  /// The member that may have given the answer by itself; `.max` for none. See `Core.grantAnswer`.
  fileprivate(set) var grantee = MemberSlot.max
  /// Of a plain put over HTTP: its result is a status and a revision, nothing else, and so is all of its answer.
  fileprivate(set) var isPlain = false
  /// It was relayed, and waits at the owner for a change or a worker.
  fileprivate(set) var isRelayedPoll = false
  /// It is a linearizable poll, whose result a majority has yet to confirm.
  fileprivate(set) var needsConfirmation: Bool = false
  /// Its client has given a `timeout`, which is never extended.
  fileprivate var hasFixedDeadline: Bool = false
  fileprivate var generation: UInt32
  /// Neighbours in the wheel's bucket, or the next free one; -1 for none.
  fileprivate var next: Int32
  fileprivate var previous: Int32
  fileprivate var isUsed: Bool

  /// Removes the kept request, which the caller then has to free.
  mutating func takeRequest() -> UnsafeMutableRawBufferPointer? {
    request.take().map { UnsafeMutableRawBufferPointer(start: $0, count: FrameLayout.padded(OperationView($0).length)) }
  }
}

/// All answers of a core that wait, and a hashed timing wheel (Varghese and Lauck, 1987, scheme 6) over their
/// deadlines: adding and removing take constant time, since nearly all are removed long before.
struct PostponedOperations: ~Copyable {
  private var entries: UnsafeMutablePointer<PostponedOperation>
  private var capacity = 64
  private var used = 0
  private var free: Int32 = -1
  /// How many wait.
  private(set) var count = 0
  /// The bytes of their results' large copies.
  private(set) var copiedBytes: Int = 0
  private let buckets: UnsafeMutableBufferPointer<Int32>
  /// The last tick of the wheel that was looked at.
  private var tick: UInt64 = 0
  private var lastSerial: UInt64 = 0

  /// Buckets, and milliseconds each stands for: a turn of the wheel takes two seconds.
  private static var bucketCount: Int { 256 }
  private static var tickMilliseconds: UInt64 { 8 }

  init() {
    entries = .allocate(capacity: capacity)
    buckets = .allocate(capacity: Self.bucketCount)
    buckets.initialize(repeating: -1)
  }

  deinit {
    for index in 0..<used where entries[index].isUsed {
      if entries[index].pin.kind == .none { entries[index].result.value.deallocate() }
      entries[index].request?.deallocate()
    }
    entries.deallocate()
    buckets.deallocate()
  }

  /// Adds an answer; `result`'s value is copied, unless it is pinned.
  @inline(__always)
  mutating func add(
    _ target: Requester, _ reason: WaitReason, _ operation: OperationKind, _ partition: PartitionID,
    deadline: UInt64, now: UInt64, result: OperationResult, pin: Pin = .none, isPlain: Bool = false
  ) -> WaitToken {
    if count == 0 { tick = now / Self.tickMilliseconds }
    let index = freeIndex()
    let generation = entries[index].generation &+ 1
    lastSerial &+= 1
    entries[index] = PostponedOperation(
      target: target, reason: reason, kind: operation, partition: partition, deadline: max(deadline, now + 1),
      since: now, serial: lastSerial, result: pin.kind == .none ? Self.copy(result) : result, pin: pin,
      isPlain: isPlain,
      generation: generation, next: -1,
      previous: -1, isUsed: true)
    link(index)
    count += 1
    if pin.kind == .none { copiedBytes &+= Self.counted(result) }
    return WaitToken(index: index, generation: generation)
  }

  /// Whether the answer to a plain put still waits: then it is for `removePlain`.
  @inline(__always)
  func isPlain(_ token: WaitToken) -> Bool { find(token)?.pointee.isPlain == true }

  /// Ends its waiting: whom it is for, its status and its revision.
  @inline(__always)
  mutating func removePlain(_ token: WaitToken) -> (Requester, Status, Revision) {
    let answer = entries + token.index
    let result = (answer.pointee.target, answer.pointee.result.status, answer.pointee.result.revision)
    end(token.index)
    return result
  }

  /// The answer, while it waits: there until the next one is added or this one removed.
  @inline(__always)
  func find(_ token: WaitToken) -> UnsafePointer<PostponedOperation>? {
    guard token.index >= 0, token.index < used else { return nil }
    let answer = UnsafePointer(entries + token.index)
    return answer.pointee.isUsed && answer.pointee.generation == token.generation ? answer : nil
  }

  /// Prefetches the entry of a token, which need not be valid.
  @inline(__always)
  func prefetch(_ token: WaitToken) { prefetchEntry(token.index) }

  @inline(__always)
  private func prefetchEntry(_ index: Int) {
    for line in 0..<MemoryLayout<PostponedOperation>.size / 64 + 1 {
      Wire.prefetch(UnsafeRawPointer(entries + index) + line &* 64)
    }
  }

  /// Prefetches the entry of an operation some way behind the one at `index`. Results mostly arrive in order.
  @inline(__always)
  func prefetch(after index: Int, in frame: UnsafeMutablePointer<LinkFrame>) {
    if index &+ 6 < frame.pointee.count { prefetch(frame.pointee.entries[index &+ 6].token) }
  }

  /// Makes it wait for something else.
  mutating func change(_ token: WaitToken, _ reason: WaitReason, _ result: OperationResult) {
    guard find(token) != nil else { return }
    copiedBytes += Self.counted(result) - Self.counted(entries[token.index].result)
    entries[token.index].result.value.deallocate()
    entries[token.index].result = Self.copy(result)
    entries[token.index].reason = reason
  }

  /// Gives it another deadline.
  mutating func postpone(_ token: WaitToken, to deadline: UInt64) {
    guard find(token) != nil else { return }
    unlink(token.index)
    entries[token.index].deadline = deadline
    link(token.index)
  }

  /// Makes the deadline final if the operation has an explicit timeout. That of a long poll excludes the transfer.
  @inline(__always)
  mutating func fixDeadline(_ token: WaitToken, of operation: UnsafePointer<Operation>) {
    if operation.pointee.hasExplicitTimeout { entries[token.index].hasFixedDeadline = true }
  }

  /// Allows for a result that is still in transit, unless the deadline is final.
  mutating func extend(_ token: WaitToken, to deadline: UInt64) {
    guard let entry = find(token), !entry.pointee.hasFixedDeadline, entry.pointee.deadline < deadline else { return }
    postpone(token, to: deadline)
  }

  /// Cuts the total wait of the requests of these connections of a core to `timeout` milliseconds, and `linkGrace` more
  /// for those that are relayed. Returns those whose deadline has changed.
  mutating func shorten(
    _ connections: Set<ConnectionID>, on core: Int, to timeout: UInt64, linkGrace: UInt64
  ) -> [WaitToken] {
    var changed: [WaitToken] = []
    for index in 0..<used where entries[index].isUsed && entries[index].target.core == core {
      let entry = entries + index
      let deadline = entry.pointee.since + timeout + (entry.pointee.reason == .relay ? linkGrace : 0)
      // Requests with the default timeout are left alone, whatever they wait for by now.
      guard entry.pointee.since + timeout + linkGrace < entry.pointee.deadline,
        entry.pointee.target.reply.connection.map(connections.contains) == true
      else { continue }
      let token = WaitToken(index: index, generation: entry.pointee.generation)
      postpone(token, to: deadline)
      changed.append(token)
    }
    return changed
  }

  /// Notes that a relayed operation may wait at its owner for a change or a worker.
  mutating func markRelayedPoll(_ token: WaitToken) {
    if find(token) != nil { entries[token.index].isRelayedPoll = true }
  }

  mutating func requireConfirmation(_ token: WaitToken) {
    if find(token) != nil { entries[token.index].needsConfirmation = true }
  }

  /// Gives an entry the position of the removed one that it continues.
  mutating func inheritSerial(_ token: WaitToken, from earlier: PostponedOperation) {
    entries[token.index].serial = earlier.serial
  }

  /// Keeps a copy of the operation with its entry. Returns false if it is too large for that.
  mutating func keepRequest(_ token: WaitToken, _ operation: UnsafePointer<Operation>) -> Bool {
    entries[token.index].request = RequestForm(operation).copy(limit: Limits.repeatableRead).baseAddress
    return entries[token.index].request != nil
  }

  /// The tokens of all entries.
  var tokens: [WaitToken] {
    (0..<used).compactMap { entries[$0].isUsed ? WaitToken(index: $0, generation: entries[$0].generation) : nil }
  }

  /// Notes that a member may answer by itself.
  mutating func grant(_ token: WaitToken, to grantee: MemberSlot) { entries[token.index].grantee = grantee }

  /// Ends the waiting. The caller frees the result's value, or lets go of its pin.
  mutating func remove(_ token: WaitToken) -> PostponedOperation? {
    guard let answer = find(token)?.pointee else { return nil }
    end(token.index)
    return answer
  }

  /// Ends the waiting and returns the requester, if the entry keeps no memory and began after `time` (monotonic
  /// milliseconds). This avoids the copy that `remove` makes.
  @inline(__always)
  mutating func removeIfBare(_ token: WaitToken, newerThan time: UInt64) -> Requester? {
    guard let answer = find(token), answer.pointee.since > time, answer.pointee.pin.kind == .none,
      answer.pointee.result.value.baseAddress == nil, answer.pointee.request == nil
    else { return nil }
    end(token.index)
    return answer.pointee.target
  }

  @inline(__always)
  private mutating func end(_ index: Int) {
    unlink(index)
    entries[index].isUsed = false
    entries[index].next = free
    free = Int32(index)
    count -= 1
    if copiedBytes > 0, entries[index].pin.kind == .none { copiedBytes -= Self.counted(entries[index].result) }
  }

  @inline(__always)
  private static func counted(_ result: OperationResult) -> Int {
    result.value.count > Limits.largeValue ? result.value.count : 0
  }

  /// What is wrong with the table; nil if nothing is.
  func checkInvariants() -> String? {
    var inWheel = 0
    for bucket in buckets {
      var index = bucket
      while index >= 0 {
        guard entries[Int(index)].isUsed else { return "answer \(index) waits in the wheel and is free" }
        inWheel += 1
        if inWheel > count { return "the wheel has more answers than \(count)" }
        index = entries[Int(index)].next
      }
    }
    return inWheel == count ? nil : "the wheel has \(inWheel) answers of \(count)"
  }

  /// When the wheel must be turned next, in monotonic milliseconds; nil while nothing waits.
  @inline(__always) var deadline: UInt64? { count == 0 ? nil : (tick + 1) * Self.tickMilliseconds }

  /// Turns the wheel, and returns up to `Turn.responses` operations that have waited too long.
  mutating func expired(now: UInt64) -> [WaitToken] {
    guard count > 0 else { return [] }
    let last = now / Self.tickMilliseconds
    guard last > tick else { return [] }
    var late: [WaitToken] = []
    var left = min(last - tick, UInt64(Self.bucketCount))
    tick = last - left
    while left > 0 {
      tick += 1
      left -= 1
      var index = buckets[Int(tick % UInt64(Self.bucketCount))]
      while index >= 0 {
        let answer = entries + Int(index)
        if answer.pointee.deadline <= now {
          guard late.count < Turn.responses else {
            tick -= 1
            return late
          }
          late.append(WaitToken(index: Int(index), generation: answer.pointee.generation))
        }
        index = answer.pointee.next
      }
    }
    return late
  }

  @inline(always)
  private static func copy(_ result: OperationResult) -> OperationResult {
    var kept = result
    kept.isInLog = false
    if kept.contentType.literalCount > 0 { kept.contentType = RecordContentType() }
    guard result.value.count > 0 else {
      kept.value = UnsafeRawBufferPointer(start: nil, count: 0)
      return kept
    }
    let block = UnsafeMutableRawBufferPointer.allocate(byteCount: result.value.count, alignment: 8)
    block.copyMemory(from: result.value)
    kept.value = UnsafeRawBufferPointer(block)
    return kept
  }

  @inline(__always)
  private mutating func freeIndex() -> Int {
    guard free >= 0 else { return newIndex() }
    let index = Int(free)
    free = entries[index].next
    if free >= 0 { prefetchEntry(Int(free)) }
    return index
  }

  @inline(never)
  private mutating func newIndex() -> Int {
    if used == capacity {
      let larger = UnsafeMutablePointer<PostponedOperation>.allocate(capacity: capacity * 2)
      larger.moveInitialize(from: entries, count: used)
      entries.deallocate()
      entries = larger
      capacity *= 2
    }
    used += 1
    (entries + used - 1).initialize(
      to: PostponedOperation(
        target: Requester(reply: .nobody, core: 0), reason: .concern, kind: .get, partition: PartitionID(0),
        deadline: 0, since: 0, result: OperationResult(status: .internalError), generation: 0, next: -1, previous: -1,
        isUsed: false))
    return used - 1
  }

  // MARK: The wheel

  private func bucket(_ index: Int) -> Int {
    // The tick at whose end the deadline has passed.
    let due = (entries[index].deadline + Self.tickMilliseconds - 1) / Self.tickMilliseconds
    return Int(max(due, tick + 1) % UInt64(Self.bucketCount))
  }

  private mutating func link(_ index: Int) {
    let bucket = bucket(index)
    entries[index].next = buckets[bucket]
    entries[index].previous = -1 - Int32(bucket) - 1  // the bucket itself, below -1
    if buckets[bucket] >= 0 { entries[Int(buckets[bucket])].previous = Int32(index) }
    buckets[bucket] = Int32(index)
  }

  private mutating func unlink(_ index: Int) {
    let (next, previous) = (entries[index].next, entries[index].previous)
    if next >= 0 { entries[Int(next)].previous = previous }
    if previous >= 0 {
      entries[Int(previous)].next = next
    } else {
      buckets[Int(-2 - previous)] = next
    }
  }
}
