import Basics
import Wire

// Whoever reads messages that don't exist yet, or a key that hasn't changed, may wait: the operation is kept beside its
// partition, and is tried again when that has new records which are never taken back.
extension Core {
  /// Reads what may be yet to come; nil if the client waits for it.
  @inline(never)
  mutating func readPatiently(
    _ operation: UnsafePointer<Operation>, _ target: (inout Core) -> Requester
  ) -> OperationResult? {
    if operation.pointee.options.isChecked { return checkWrite(operation, target) }
    return switch operation.pointee.kind {
    case .readMessages: readOrWait(operation, target)
    case .readChanges: readChanges(operation, target)
    case .readRing: readRing(operation, target)
    case .put, .takeMessages: writeOrWait(operation, target)
    case .send, .takeJob, .finishJob, .pullJob: serveJob(operation, target)
    default: getOrWait(operation, target)
    }
  }

  /// Executes a waiting write if its turn has come. Otherwise its result is `accepted`, when it should try again.
  private mutating func writeOrWait(_ operation: UnsafePointer<Operation>, _ target: (inout Core) -> Requester)
    -> OperationResult?
  {
    var write: Operation = operation.pointee
    let (key, id, wait): (KeyRef, UInt64, WriteWait) = (
      write.key, write.waiterID, WriteWait(write.options.range.take()!)
    )
    // If it were held, it would later be executed out of turn.
    if shard.isReplicated, let problem: Problem = problem(of: operation) { return OperationResult(problem) }
    let group: [UInt8]
    do { group = write.kind == .put ? [] : try GroupRequest(operation, &shard).group } catch {
      return OperationResult(error)
    }
    let now: UInt64 = monotonicMilliseconds
    let isFree: Bool = keyspace.availableAt(key, group: group, shard) <= wall
    let isNext: Bool = write.kind != .put || operations.lines.isFirst(id, for: key, now: now)
    #if DEBUG
      if shard.configuration.mutation == .grantsHeldLocks, write.kind == .put {
        write.options.ifNoneMatch = UnsafeRawBufferPointer(start: nil, count: 0)
        return withUnsafePointer(to: write) { perform($0, target) }
      }
    #endif
    let proceeds: Bool =
      !wait.isCancelled
      && (isFree && isNext
        || keyspace.wasGranted(operation, group: group, &shard))
    guard !proceeds, wait.milliseconds > 0 else {
      operations.lines.leave(id, key, group: group, now: now, &operations.postponed)
      if proceeds { return withUnsafePointer(to: write) { perform($0, target) } }
      return wait.isCancelled ? OperationResult(status: .accepted) : withUnsafePointer(to: write) { deny($0, target) }
    }
    guard !isShuttingDown, operations.postponed.count < min(limits.waitingAnswers / 2, shard.longPollLimit) else {
      return OperationResult(isShuttingDown ? .goingDown : .overloaded)
    }
    let token: WaitToken = operations.postponed.add(
      target(&self), .message, write.kind, key.partition, deadline: now + wait.milliseconds, now: now,
      result: OperationResult(status: .accepted))
    operations.lines.join(id, key, group: group, token, deadline: now + wait.milliseconds, operations.postponed)
    return nil
  }

  /// Reads a key, and waits while there is nothing new to tell: the client has this revision, or there is none.
  private mutating func getOrWait(
    _ operation: UnsafePointer<Operation>, _ target: (inout Core) -> Requester
  ) -> OperationResult? {
    let result = shard.isReplicated ? executeReplicated(operation) : execute(operation)
    let isUnchanged: Bool =
      result.status == .notModified || result.status == .notFound && operation.pointee.options.ifNoneMatch.isEmpty
    let waits: Bool = isUnchanged && operation.pointee.options.timeout > 0
    // A parked result ends the poll, so uncommitted writes of other keys must not park it. A linearizable poll is
    // confirmed at its end.
    let isCommitted: Bool =
      waits && operation.pointee.options.readLevel != .local
      && (result.status == .notModified || !shard.store.hasUncommittedChange(of: operation.pointee.key))
    if shard.isReplicated, !isCommitted, mustPark(result, operation) {
      park(result, operation, target(&self))
      return nil
    }
    guard waits else { return result }
    if shard.isReplicated, !shard.cluster.hasLease, !shard.awaitsLease() {
      return OperationResult(isShuttingDown ? .goingDown : .pollWithoutMajority)
    }
    // Without other nodes nobody notes which partitions have changed, unless somebody waits for that.
    if !shard.isReplicated, !operations.feed.isUsed { beginFeed() }
    return wait(operation, for: nil, result, target)
  }

  /// Reads messages at the owner of their partition, or from this node's copy if the read level is `local`. Returns nil
  /// if the client waits for the first one.
  private mutating func readOrWait(
    _ operation: UnsafePointer<Operation>, _ target: (inout Core) -> Requester
  ) -> OperationResult? {
    // A read from the end of the log must find that position before later appends.
    if operations.isPaused(.messageReads, shard), operation.pointee.options.range?.from != .max {
      let target: Requester = target(&self)
      operations.addToBacklog(operation, for: target, .messageReads, shard)
      return nil
    }
    let partition = operation.pointee.key.partition
    if operation.pointee.options.readLevel == .local, shard.cluster.routes.table[Int(partition.rawValue)].isReadable {
      let result: OperationResult = execute(operation)
      guard mayHold(result, operation) else { return result }
      hold(result, operation, target(&self))
      return nil
    }
    if let problem = shard.refusalOfReading(partition) {
      let refusal = operation.pointee.isRelayed ? shard.wrongOwner(partition) : OperationResult(problem)
      guard mayHold(refusal, operation) else { return refusal }
      hold(refusal, operation, target(&self))
      return nil
    }
    if operation.pointee.options.range?.from == .max {
      return withUnsafePointer(to: keyspace.readingOn(operation, shard)) { readOrWait($0, target) }
    }
    guard let awaited = shard.messagesUnderWay(operation) else {
      let result = execute(operation)
      guard result.status == .ok, operation.pointee.options.timeout > 0, MessagePage(result.value)?.count == 0 else {
        return result
      }
      return wait(operation, for: nil, result, target)
    }
    return wait(operation, for: awaited, OperationResult(.readNotConfirmed), target)
  }

  /// Keeps a reader until a majority has a revision, or there are messages.
  private mutating func wait(
    _ operation: UnsafePointer<Operation>, for revision: Revision?, _ result: OperationResult,
    _ target: (inout Core) -> Requester
  ) -> OperationResult? {
    guard !isShuttingDown, operations.postponed.count < limits.waitingAnswers else {
      return result.status == .ok ? result : OperationResult(isShuttingDown ? .goingDown : .overloaded)
    }
    guard revision != nil || operations.postponed.count < shard.longPollLimit else {
      return OperationResult(.overloaded)
    }
    shard.metrics.count(.readsParked)
    let partition = operation.pointee.key.partition
    var kept = operation.pointee
    if let revision {
      kept.options.hasMinRevision = true
      kept.options.minRevision = revision
    }
    let time = revision == nil ? UInt64(kept.options.timeout) : UInt64(limits.writeTimeout)
    let token = operations.postponed.add(
      target(&self), .message, operation.pointee.kind, partition, deadline: monotonicMilliseconds + time,
      now: monotonicMilliseconds, result: result)
    if kept.kind.readsOneKey, kept.options.readLevel == .linearizable {
      operations.postponed.requireConfirmation(token)
    }
    let bytes = withUnsafePointer(to: kept) { RequestForm($0).copy() }
    let reader = HeldOperation(
      token: token, partition: partition, isRelayed: operation.pointee.isRelayed, bytes: bytes, wait: .message)
    operations.addReader(reader, key: revision == nil ? operation.pointee.key.hash : nil, shard.store)
    if revision != nil { replicator.touch(shard.part(partition)) }
    return nil
  }

  /// Reports that a linearizable poll has seen no change, once a majority has confirmed that this node is the owner.
  mutating func confirmUnchanged(_ poll: PostponedOperation) {
    guard replicator.activeOwner(shard.part(poll.partition)) != nil else {
      return give(poll, OperationResult(.ownerMovedRead))
    }
    guard !replicator.mayShow(.none, in: poll.partition, needsRound: true, &shard) else {
      return give(poll, poll.result)
    }
    let token: WaitToken = operations.postponed.add(
      poll.target, .read, poll.kind, poll.partition, deadline: monotonicMilliseconds + UInt64(limits.writeTimeout),
      now: monotonicMilliseconds, result: poll.result)
    shard.free(poll)
    replicator.notifyReader(token, .none, in: poll.partition, needsRound: true, mayRepeat: false, &shard)
  }

  /// A partition has messages that nobody can take back any more: those who wait for some look again.
  @inline(__always)
  mutating func wakeReaders(_ partition: PartitionID) {
    if operations.readers.isWaiting { operations.readers.wakeChanged(in: partition, shard.store) }
    noteChange(of: partition)
  }
}

extension Problem {
  static var pollWithoutMajority: Problem {
    Problem(.unavailable, "This node can't reach a majority of its cluster, so it sees no changes. Use another node.")
  }

  static var pollOfChangedMap: Problem {
    Problem(.unavailable, "The map's mode was changed while the request was waiting. Send it again.")
  }
}

extension Shard {
  /// Whoever was told that a message is there finds it: a reader waits until a majority has all that were appended when
  /// it asked. The last of these, if a majority may not have it.
  fileprivate func messagesUnderWay(_ operation: UnsafePointer<Operation>) -> Revision? {
    let partition = operation.pointee.key.partition
    #if DEBUG
      if configuration.mutation == .showsUncommitted { return nil }
    #endif
    guard isReplicated, store.uncommitted(partition) > 0 else { return nil }
    if operation.pointee.options.hasMinRevision {
      let awaited = operation.pointee.options.minRevision
      return store.isCommitted(awaited.offset, in: partition) ? nil : awaited
    }
    // The log's settings count too: they say whether it was removed.
    var last = store.lastMessage(of: operation.pointee.key.name, in: partition)
    if let settings = store.peek(operation.pointee.key), settings.offset > last?.offset ?? Offset(0) {
      last = settings
    }
    guard let last, !store.isCommitted(last.offset, in: partition) else { return nil }
    return last.revision(in: partition)
  }

  fileprivate func refusalOfReading(_ partition: PartitionID) -> Problem? {
    guard isReplicated else { return nil }
    guard cluster.hasLease else { return .readOnlyRead }
    guard let owner = owner(of: partition), owner.isActive, owner.successor == nil else {
      return cluster.isStalled(partition) ? .stalledRead : .noOwnerRead
    }
    return nil
  }
}
