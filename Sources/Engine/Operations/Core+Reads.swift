import Basics
import Topology
import Wire

// How new a read is: `read` and `min-revision`.
//
//   local          what this node's copy has, labelled where that may be stale
//   committed      at the owner, what a majority has: an answer with a newer value waits until a majority has that
//   linearizable   the same, and it waits until a majority has said that it knows of no later owner (`Owner+Reads`)
//   min-revision   waits until the copy at hand has that revision
//
// An answer that waits keeps its value by a pin on the log's segment, so nothing is copied.
extension Core {
  /// Reads, unless the level can't be had here.
  mutating func executeRead(_ operation: UnsafePointer<Operation>) -> OperationResult {
    guard operation.pointee.hasOptions else { return execute(operation) }
    let level: ReadLevel = operation.pointee.options.readLevel
    if shard.mustWaitForRevision(operation) {
      // A replica may lag for long, and the node that relayed the read can ask the owner instead.
      let returns = operation.pointee.isRelayed && !shard.cluster.routes.owns(operation.pointee.key.partition)
      return returns ? shard.wrongOwner(operation.pointee.key.partition) : OperationResult(.revisionNotReached)
    }
    guard level != .local else { return execute(operation) }
    let partition = operation.pointee.key.partition
    // Behind a write that waits, since it came later.
    if operations.queue.blocks(operation.pointee.key) { return OperationResult(.noOwnerRead) }
    let part = shard.part(partition)
    guard let owner: UnsafeMutablePointer<Owner> = replicator.activeOwner(part) else {
      if operation.pointee.isRelayed { return shard.wrongOwner(partition) }
      guard level == .committed else { return OperationResult(.notConfirmable) }
      // The owner can't be asked; what this copy knows that a majority has is as good.
      let result = execute(operation)
      if shard.seen(result, partition) <= shard.replicas![part].replica.committed { return result }
      return OperationResult(.notKnownCommitted(isTransient: !shard.cluster.isStalled(partition)))
    }
    if level == .linearizable {
      guard shard.cluster.hasLease else { return OperationResult(.readOnlyRead) }
      guard owner.pointee.canConfirm else { return OperationResult(.notConfirmable) }
    }
    var result = execute(operation)
    result.staleness = .none
    return result
  }

  /// Whether the result of a read has to wait.
  mutating func mustWait(_ result: OperationResult, _ operation: UnsafePointer<Operation>) -> Bool {
    guard operation.pointee.hasOptions else { return false }
    if shard.mustWaitForRevision(operation) { return result.status == .unavailable }
    return !mayShow(result, operation)
  }

  private mutating func mayShow(_ result: OperationResult, _ operation: UnsafePointer<Operation>) -> Bool {
    let level = operation.pointee.options.readLevel
    // A refusal for its form shows nothing of the key.
    guard level != .local, !result.status.isError || result.status == .notFound else { return true }
    return replicator.mayShow(
      shard.shown(result, operation), in: operation.pointee.key.partition,
      needsRound: replicator.needsRound(operation, shard), &shard)
  }

  /// Keeps the result of a read until it may be shown, or the operation until it can be executed.
  mutating func wait(_ result: OperationResult, _ operation: UnsafePointer<Operation>, _ target: Requester) {
    let partition = operation.pointee.key.partition
    guard !shard.mustWaitForRevision(operation) else { return waitForRevision(operation, target) }
    shard.metrics.count(.readsParked)
    var result = result
    if target.reply.wantsRecord && operation.pointee.kind == .get {
      result.wrapInRecord(operation.pointee.key, &shard.turn.scratch)
    }
    var pin = Pin.none
    if result.isInLog && result.value.baseAddress != nil {
      pin = shard.pin(result.value)
    }
    let needsRound: Bool = replicator.needsRound(operation, shard)
    let token = operations.postponed.add(
      target, .read, operation.pointee.kind, partition, deadline: shard.deadline(of: operation),
      now: monotonicMilliseconds,
      result: result, pin: pin)
    // A snapshot asks again by itself, and writes must not wait behind it.
    let mayRepeat =
      operation.pointee.kind != .readPartition
      && (operation.pointee.isRelayed || operations.postponed.keepRequest(token, operation))
    replicator.notifyReader(
      token, shard.shown(result, operation), in: partition, needsRound: needsRound, mayRepeat: mayRepeat, &shard)
  }

  /// Discards the unconfirmed result of a read whose owner has stepped down, and routes the read again.
  @inline(never)
  mutating func repeatRead(_ token: WaitToken) {
    guard var read = operations.postponed.remove(token) else { return }
    // The node that relayed it does that.
    guard let request = read.takeRequest() else { return give(read, shard.wrongOwner(read.partition)) }
    let moved = OperationResult(.ownerMovedRead)
    guard operations.queue.count < limits.heldOperations else {
      request.deallocate()
      return give(read, moved)
    }
    shard.free(read)
    shard.metrics.count(.held)
    let token = operations.postponed.add(
      read.target, .owner, read.kind, read.partition, deadline: read.deadline, now: monotonicMilliseconds, result: moved
    )
    operations.postponed.inheritSerial(token, from: read)
    // It is due at once, and goes ahead of the operations that were held after it arrived.
    let wait = HeldOperation.Wait.news(after: 0, known: 0, since: monotonicMilliseconds)
    operations.enqueue(HeldOperation(token: token, partition: read.partition, bytes: request, wait: wait), shard)
    operations.queue.nextTry = 0
  }

  // MARK: min-revision

  private mutating func waitForRevision(_ operation: UnsafePointer<Operation>, _ target: Requester) {
    shard.metrics.count(.readsParked)
    let token = operations.postponed.add(
      target, .revision, operation.pointee.kind, operation.pointee.key.partition,
      deadline: shard.deadline(of: operation),
      now: monotonicMilliseconds, result: OperationResult(.revisionNotReached))
    operations.readers.awaitingRevision.append(
      HeldOperation(
        token: token, partition: operation.pointee.key.partition, isRelayed: operation.pointee.isRelayed,
        bytes: RequestForm(operation).copy(), wait: .revision(operation.pointee.options.minRevision)))
  }
}

extension Shard {
  /// Whether the answer to an operation may have to wait for other nodes; `isReplicated` holds. Any core may ask,
  /// so this must not look at the store.
  @inline(__always)
  func mayWait(_ operation: UnsafePointer<Operation>) -> Bool {
    operation.pointee.kind.isWrite || (operation.pointee.hasOptions && isDemanding(operation))
      || (!cluster.hasLease && (operation.pointee.key.isCached || mayLag))
  }

  @inline(never)
  fileprivate func isDemanding(_ operation: UnsafePointer<Operation>) -> Bool {
    operation.pointee.options.readLevel != .local || operation.pointee.options.hasMinRevision
  }

  /// What a majority must have before an answer may be given: the record that it shows, or if it shows that there is
  /// none, all that the log has.
  fileprivate func seen(_ result: OperationResult, _ partition: PartitionID) -> Offset {
    result.hasRevision ? result.revision.offset : store.nextOffset(of: partition).previous
  }

  /// The same at an owner; nothing of a cached value, which no other node is to hold.
  fileprivate func shown(_ result: OperationResult, _ operation: UnsafePointer<Operation>) -> Offset {
    operation.pointee.key.isCached ? Offset(0) : seen(result, operation.pointee.key.partition)
  }

  fileprivate func mustWaitForRevision(_ operation: UnsafePointer<Operation>) -> Bool {
    guard operation.pointee.options.hasMinRevision else { return false }
    let revision: Revision = operation.pointee.options.minRevision
    return revision.partition == operation.pointee.key.partition && !forgetsRevision && !hasReached(revision)
  }
}

extension Problem {
  static var readNotConfirmed: Problem {
    Problem(
      .unknownResult,
      "The read could not be confirmed by a majority in time. Nothing was changed: try again, or use read=local.")
  }
  static var notConfirmable: Problem {
    Problem(
      .unavailable,
      """
      The read can't be confirmed now: too few copies of the key's partition are reachable, or its owner is changing. \
      Try again shortly, or use read=local.
      """,
      isTransient: true)
  }
  static func notKnownCommitted(isTransient: Bool) -> Problem {
    Problem(
      .unavailable,
      """
      This copy doesn't know whether a majority has the key's newest value, and its owner can't be reached. Try again \
      shortly, or use read=local.
      """,
      isTransient: isTransient)
  }
  package static var readOnlyRead: Problem {
    Problem(
      .unavailable, "This node can't reach a majority of its cluster. Use another node, or read=local.",
      isTransient: true)
  }
  static var noOwnerRead: Problem {
    Problem(
      .unavailable,
      "The key's partition has no reachable owner. Try again shortly, or use read=local.",
      isTransient: true)
  }
  package static var ownerUnreachableRead: Problem {
    Problem(
      .unavailable, "No node that holds the key is reachable. Use another node, or try again shortly.",
      isTransient: true)
  }
  static var noWordRead: Problem {
    Problem(.unknownResult, "The node that owns the key did not answer in time. Nothing was changed: try again.")
  }
}
