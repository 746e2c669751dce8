import Basics
import Topology
import Wire

/// Operations that wait for a later turn, because they may be expensive and the `TurnBudget` is spent.
///
/// Each client has a queue, and the queues take turns. All later operations of a client join its queue, which keeps
/// their order; other clients are served at once.
struct Backlog: ~Copyable {
  enum Source: Hashable {
    case client(core: Int, ConnectionID?)
    /// A link carries many clients, whose order matters only within a partition.
    case relayed(PartitionID)
    /// Slices of listings and watches. Nothing is ordered behind them.
    case scans
    /// Reads that `pace` has paused: pages of logs, and pages of changes with a large value.
    case messageReads, changeReads

    /// Whether it serves many clients. Their tasks and readers are bounded and accounted for already.
    fileprivate var isShared: Bool {
      switch self {
      case .client, .relayed: false
      case .scans, .messageReads, .changeReads: true
      }
    }

    /// Nanoseconds of work that it may give to other cores in advance, so that small pages can share a turn.
    fileprivate var burst: UInt64 { self == .messageReads ? 250_000 : 0 }
  }

  struct Request {
    /// A `MailRequest` with its bytes.
    let bytes: UnsafeMutableRawBufferPointer
    /// Keeps the deadline of an explicit timeout.
    let timer: WaitToken?

    var mail: UnsafeMutablePointer<MailRequest> { bytes.baseAddress!.assumingMemoryBound(to: MailRequest.self) }
  }

  private struct Queue {
    var requests: ArraySlice<Request> = []
    var partitions: PartitionSet = PartitionSet()
  }

  private var queues: [Source: Queue] = [:]
  private var rotation: ArraySlice<Source> = []
  /// When the other cores will have handled the results of a source; see `pace` (monotonic nanoseconds).
  private var busyUntil: [Source: UInt64] = [:]
  private(set) var bytes: Int = 0
  /// Whether it has waited since an earlier turn.
  private var isOverdue: Bool = false
  /// Whether it has no memory for sources that already have a queue.
  private var isFull: Bool = false

  /// The bytes that it may hold whatever else is in transit.
  private static var allowance: Int { 1 << 20 }

  deinit { for queue in queues.values { for request in queue.requests { request.bytes.deallocate() } } }

  /// The fast paths are open only while this holds.
  @inline(__always) var isEmpty: Bool { bytes == 0 }
  @inline(__always) func mayDefer(_ budget: TurnBudget) -> Bool { bytes > 0 || budget.isSpent }

  /// Follows the transit account. Large bodies already wait at its limit, so the margin keeps them from being refused.
  @inline(__always)
  mutating func updateCapacity(_ connections: borrowing Connections) {
    isFull = bytes > Self.allowance && !connections.isBelow(percent: 125)
  }

  /// A binary client can pipeline any number of reads, so its requests are refused in a shared queue too.
  fileprivate func refuses(_ source: Source, isFromBinaryClient: Bool) -> Bool {
    isFull && (!source.isShared || isFromBinaryClient) && queues[source] != nil
  }

  /// Charges a source for work that its result causes on another core, whose turns this one does not see.
  mutating func pace(_ source: Source, nanoseconds: Int, now: UInt64) {
    busyUntil[source] = max(now, busyUntil[source] ?? 0) + UInt64(nanoseconds)
  }

  /// Whether the operations of a source have to wait because of `pace`.
  func isPaused(_ source: Source, now: UInt64) -> Bool { resumeTime(of: source) > now }

  private func resumeTime(of source: Source) -> UInt64 { busyUntil[source].map { $0 - min($0, source.burst) } ?? 0 }

  /// When the next request is due (monotonic nanoseconds).
  @inline(never)
  func deadline() -> UInt64 {
    var earliest: UInt64 = .max
    for source in rotation.prefix(busyUntil.count + 1) { earliest = min(earliest, resumeTime(of: source)) }
    return earliest
  }

  /// The queue that an operation has to join while `mayDefer` holds; nil if it may be executed now.
  @inline(never)
  func queue(for operation: UnsafePointer<Operation>, from connection: ConnectionID?, on core: Int) -> Source? {
    let partition: PartitionID = operation.pointee.key.partition
    let source: Source = operation.pointee.isRelayed ? .relayed(partition) : .client(core: core, connection)
    if queues[source] != nil || Operation.readsWholeValue(operation) || operation.pointee.kind.concernsGroup {
      return source
    }
    // An append of many lines.
    if operation.pointee.kind == .appendMessage, operation.pointee.hasOptions, operation.pointee.options.range != nil {
      return source
    }
    if operation.pointee.kind == .readMessages { return source }
    if [.list, .listValues, .readChanges].contains(operation.pointee.kind) { return .scans }
    // A job without an answer does not name its client.
    guard connection == nil, operation.pointee.kind.isOrdered else { return nil }
    return rotation.first { queues[$0]!.partitions.contains(Int(partition.rawValue)) }
  }

  fileprivate mutating func append(
    _ operation: UnsafePointer<Operation>, for target: Requester, to source: Source, timer: WaitToken?
  ) {
    var request = MailRequest(
      target: target.reply, sender: UInt32(target.core), isBoxed: false, operation: operation.pointee)
    if queues[source] == nil { rotation.append(source) }
    queues[source, default: Queue()].partitions.insert(Int(operation.pointee.key.partition.rawValue))
    request.write { size in
      let buffer: UnsafeMutableRawBufferPointer = .allocate(byteCount: size, alignment: 16)
      queues[source]!.requests.append(Request(bytes: buffer, timer: timer))
      bytes += size
      return buffer.baseAddress!
    }
  }

  /// Limits how long the requests of these connections of a core may wait once they are executed.
  mutating func limitWaits(of connections: Set<ConnectionID>, on core: Int, to milliseconds: UInt64) {
    for queue in queues.values {
      for request in queue.requests where Int(request.mail.pointee.sender) == core {
        guard request.mail.pointee.target.connection.map(connections.contains) == true else { continue }
        request.mail.pointee.operation.limitWait(to: milliseconds)
      }
    }
  }

  /// Removes the next request, which the caller executes and frees. Nil once the budget is spent.
  fileprivate mutating func next(_ shard: inout Shard) -> Request? {
    let mayRun: Bool = shard.turn.budget.allowsStep(isFirst: isOverdue) || shard.isShuttingDown
    isOverdue = !mayRun && !isEmpty
    let now: UInt64 = shard.isShuttingDown ? .max : shard.monotonic
    guard mayRun, let index: Int = rotation.firstIndex(where: { !isPaused($0, now: now) }) else { return nil }
    rotation.swapAt(rotation.startIndex, index)
    let source: Source = rotation.removeFirst()
    let request: Request = queues[source]!.requests.removeFirst()
    if queues[source]!.requests.isEmpty { queues[source] = nil } else { rotation.append(source) }
    bytes -= request.bytes.count
    shard.turn.budget.charge(request.bytes.count)
    return request
  }
}

extension OperationState {
  /// Queues an operation of another core if it has to wait, and returns whether it did.
  @inline(__always)
  mutating func defers(_ operation: UnsafePointer<Operation>, for target: Requester, _ shard: borrowing Shard) -> Bool {
    guard queue.backlog.mayDefer(shard.turn.budget),
      let source: Backlog.Source = queue.backlog.queue(for: operation, from: target.reply.connection, on: target.core)
    else { return false }
    addToBacklog(operation, for: target, source, shard)
    return true
  }

  @inline(never)
  mutating func addToBacklog(
    _ operation: UnsafePointer<Operation>, for target: Requester, _ source: Backlog.Source, _ shard: borrowing Shard
  ) {
    let now: UInt64 = shard.monotonicMilliseconds
    func fail(with problem: Problem, after delay: UInt32) -> WaitToken {
      postponed.add(
        target, .owner, operation.pointee.kind, operation.pointee.key.partition, deadline: now + UInt64(delay),
        now: now, result: OperationResult(problem))
    }
    let isFromBinaryClient: Bool = if case .frame = target.reply { !operation.pointee.isRelayed } else { false }
    // A staged value is in the store already.
    if queue.backlog.refuses(source, isFromBinaryClient: isFromBinaryClient), operation.pointee.staged == nil {
      _ = fail(with: .backlogFull, after: 0)
      return
    }
    let timer: WaitToken? =
      operation.pointee.hasExplicitTimeout ? fail(with: .queuedTooLong, after: operation.pointee.options.timeout) : nil
    queue.backlog.append(operation, for: target, to: source, timer: timer)
  }

  /// Charges a page of messages. Near the memory bound, the cores that encode such pages must keep up with this one.
  @inline(never)
  mutating func didRead(messageBytes bytes: Int, _ shard: inout Shard) {
    shard.turn.budget.charge(bytes)
    if shard.pressure > .normal { queue.backlog.pace(.messageReads, nanoseconds: 16 * bytes, now: shard.monotonic) }
  }

  /// Whether a read of this source has to join the backlog even if the turn has budget left.
  func isPaused(_ source: Backlog.Source, _ shard: borrowing Shard) -> Bool {
    queue.backlog.isPaused(source, now: shard.monotonic) && !shard.isShuttingDown
  }

  /// The next request of the backlog that has not timed out, with the rest of its timeout.
  mutating func takeFromBacklog(_ shard: inout Shard) -> UnsafeMutableRawBufferPointer? {
    while let request: Backlog.Request = queue.backlog.next(&shard) {
      guard let timer: WaitToken = request.timer else { return request.bytes }
      if let deadline: UInt64 = postponed.remove(timer)?.deadline {
        request.mail.pointee.operation.options.timeout = shard.timeout(until: deadline)
        return request.bytes
      }
      if let staged: StagedValue = request.mail.pointee.operation.staged { shard.discard(staged) }
      request.bytes.deallocate()
    }
    return nil
  }
}

extension Shard {
  /// The milliseconds until a monotonic deadline; at least 1, since 0 selects the default timeout.
  func timeout(until deadline: UInt64) -> UInt32 {
    UInt32(clamping: max(deadline, monotonicMilliseconds + 1) - monotonicMilliseconds)
  }
}

extension Problem {
  fileprivate static var backlogFull: Problem {
    Problem(.unavailable, "Not applied: too many pipelined requests are waiting. Try again shortly.")
  }
  fileprivate static var queuedTooLong: Problem {
    Problem(.unavailable, "Not applied: the timeout passed while earlier requests were being executed. Try again.")
  }
}

extension Operation {
  /// Whether its client has limited how long it may take. The timeout of a long poll is its wait instead.
  @inline(__always) var hasExplicitTimeout: Bool { hasOptions && options.timeout > 0 && !mayLongPoll }

  /// Limits the wait of a long poll or a waiting write. Other operations are unchanged.
  fileprivate mutating func limitWait(to milliseconds: UInt64) {
    guard mayLongPoll else { return }
    options.timeout = min(options.timeout, UInt32(clamping: milliseconds))
    if isWaitingWrite { options.range!.from = min(options.range!.from, milliseconds) }
  }

  /// Whether its cost depends on the size of the stored value, however small the request is.
  @inline(__always)
  static func readsWholeValue(_ operation: UnsafePointer<Operation>) -> Bool {
    switch operation.pointee.kind {
    case .append, .touch, .pointerGet, .pointerSet, .pointerRemove, .mergePatch, .jsonPatch: true
    case .increment: operation.pointee.hasOptions && !operation.pointee.options.pointer.isEmpty
    // A byte range for another node is hashed.
    case .get: operation.pointee.hasOptions && operation.pointee.isRelayed && operation.pointee.options.bounds != nil
    case .put, .delete: operation.pointee.hasOptions && copiesValue(operation)
    default: false
    }
  }

  /// Whether the result of an operation with options is a copy of stored bytes, rather than a reference to the log.
  @inline(__always)
  static func copiesValue(_ operation: UnsafePointer<Operation>) -> Bool {
    switch operation.pointee.kind {
    case .put, .delete, .touch: operation.pointee.options.bounds?.returnsOld == true
    case .pointerGet, .takeMessages: true
    case .readGroups: GroupRequest.listsDeadLetters(operation.pointee.body)
    default: false
    }
  }
}
