import Basics
import Topology
import Wire

// Write concerns (`w`, `timeout`), on the core that owns the partition:
//
// 1. Before a write, `Replicator.refusal` says why it can't be applied, if so.
// 2. After it, `Replicator.isDurable` says whether enough nodes have the revision already.
// 3. If not, the response is postponed, and `notify` gives its token to the replicator.
// 4. The replicator's events lead to `concernMet` or `concernFailed`. A timeout cancels the token.
//
// A token becomes invalid with its response, so a late event does nothing.
extension Core {
  /// The write's concern is met: its answer is given. Returns false if it was already answered.
  @discardableResult
  mutating func concernMet(_ token: WaitToken) -> Bool {
    if operations.postponed.isPlain(token) {
      respondReplicated(token)
      return true
    }
    guard let result = operations.postponed.find(token)?.pointee.result else { return false }
    complete(token, result)
    return true
  }

  /// The write's concern will not be met: the answer is this problem, 504 with "unknown" unless it is certain that the
  /// write is gone. Returns false if it was already answered.
  @discardableResult
  mutating func concernFailed(_ token: WaitToken, _ problem: Problem) -> Bool {
    guard let answer = operations.postponed.remove(token) else { return false }
    give(answer, OperationResult(answer.reason == .read ? .ownerMovedRead : problem))
    return true
  }

  /// Refuses a write that can't be applied, executes it otherwise. Then, if `mustPark`, its answer is parked.
  mutating func executeReplicated(_ operation: UnsafePointer<Operation>) -> OperationResult {
    var operation: UnsafePointer<Operation> = operation
    if shard.isReplicated, replicator.takesOnlyReplacements(operation, shard) {
      operation = Operation.replacementOnly(operation, &shard.turn.scratch)
    }
    if let problem = problem(of: operation) { return refuse(operation, problem) }
    if !operation.pointee.kind.isWrite { return executeRead(operation) }
    replicator.expectRecord(of: operation, &shard)
    if !operation.pointee.key.isCached,
      replicator.isUnsafe(concern(of: operation), operation.pointee.key.partition, shard)
    {
      return executeUnsafely(operation)
    }
    return execute(operation)
  }

  /// A write that may be answered before a majority holds it: its record says so.
  @inline(never)
  private mutating func executeUnsafely(_ operation: UnsafePointer<Operation>) -> OperationResult {
    shard.store.writeFlags = Replicator.unsafelyAnswered
    defer { shard.store.writeFlags = 0 }
    return execute(operation)
  }

  @inline(never)
  private mutating func refuse(_ operation: UnsafePointer<Operation>, _ problem: Problem) -> OperationResult {
    let result = OperationResult(problem)
    if let staged = operation.pointee.staged, !mayHold(result, operation) { shard.discard(staged) }
    return result
  }

  /// How many nodes must hold a write: as many as the request says, where `majority` and `all` count no more nodes
  /// than the map's settings say. A cached value is on its owner alone.
  func concern(of operation: UnsafePointer<Operation>) -> WriteConcern {
    let asked = operation.pointee.concern
    guard !keyspace.maps.isEmpty else { return asked }
    let key = operation.pointee.key
    if key.isCached { return .one }
    let wanted = Int(keyspace.maps.settings(of: UnsafeRawBufferPointer(start: key.map, count: key.mapCount)).replicas)
    guard wanted > 0, asked == .majority || asked == .all, let owner = shard.owner(of: key.partition),
      wanted < Int(owner.replicationFactor)
    else { return asked }
    return WriteConcern(rawValue: UInt16(asked.nodes(copies: wanted)))
  }

  /// Why an operation isn't executed now; nil if it is.
  mutating func problem(of operation: UnsafePointer<Operation>) -> Problem? {
    let partition = operation.pointee.key.partition
    var hasShortCopy = false
    if operation.pointee.kind.isWrite {
      if shard.cluster.isClosing { return .closing }
      // Behind one of its partition that waits, since it came later.
      if operations.queue.blocks(operation.pointee.key) { return .fenced }
      // The node that sent it on knows already that the cluster takes writes.
      if operation.pointee.isRelayed, shard.cluster.gate == .holdsWrites, shard.cluster.routes.owns(partition) {
        return .notYetWritable(isTransient: true)
      }
      // A copy that had no memory for it would hold up all behind it, removals too.
      if !operation.pointee.key.isCached, operation.pointee.mayAddData, shard.isReplicated,
        replicator.hasShortCopy(shard.part(partition)), operation.pointee.storesValues
      {
        guard shard.store.isEvicting else { return .copyFull }
        hasShortCopy = true
      }
      let concern = concern(of: operation)
      if let problem = replicator.refusal(of: concern, in: partition, &shard) { return problem }
      if concern != operation.pointee.concern, let problem = shard.check(concern, in: operation) { return problem }
    }
    guard operations.postponed.count < limits.waitingAnswers else {
      shard.metrics.count(.overloaded)
      return .overloaded
    }
    // Only for a write that happens: one that is refused needs no room.
    if hasShortCopy {
      shard.store.evictForCopy(time: wall)
      return .makingRoom
    }
    if operation.pointee.kind.isWrite, shard.store.isEvicting, operation.pointee.storesValues,
      !shard.store.hasRoom(for: shard.body(operation), time: wall)
    {
      return .makingRoom
    }
    if shard.store.victimBytes > Limits.largeValue, operation.pointee.kind.isWrite, operation.pointee.storesValues,
      shard.store.awaitsCommits(toWrite: shard.body(operation))
    {
      return .awaitingCommits
    }
    return nil
  }

  /// Whether a client has as many operations under way as there is room left for all: then its next one is refused, and
  /// not somebody else's. So one alone can take half of what may wait, two a third each, and something is always left
  /// (Choudhury and Hahne 1998, "Dynamic queue length thresholds"). Another node's connection carries the operations of
  /// many clients.
  func hasItsShare(_ connection: UnsafeMutablePointer<Connection>) -> Bool {
    let free = limits.waitingAnswers - operations.postponed.count
    guard free < operations.postponed.count, connection.pointee.peer?.pointee.isNode != true else { return false }
    return Int(connection.pointee.output.gaps) + Int(connection.pointee.elements) > free
  }

  /// Whether the answer has to wait: for other nodes to hold the write, or for an owner who executes the operation.
  mutating func mustPark(_ result: OperationResult, _ operation: UnsafePointer<Operation>) -> Bool {
    if result.isTransientFailure { return mayHold(result, operation) }
    guard operation.pointee.kind.isWrite else { return mustWait(result, operation) }
    if operation.pointee.key.isCached {
      return replicator.mustInvalidate(result, operation.pointee.key.partition, shard)
    }
    if !result.status.isError {
      return result.hasRevision && !replicator.isDurable(result.revision, concern(of: operation), &shard)
    }
    guard let found = revisionFound(result, operation) else { return false }
    return !replicator.isDurable(found, .majority, &shard)
  }

  /// The newest revision that a write may have been refused for: what it found must not be taken back once that was
  /// told. Nil if it wasn't refused for anything it found.
  private func revisionFound(_ result: OperationResult, _ operation: UnsafePointer<Operation>) -> Revision? {
    guard result.dependsOnData, shard.isReplicated,
      concern(of: operation) != .one
    else {
      return nil
    }
    let partition = operation.pointee.key.partition
    guard let owner = shard.owner(of: partition) else { return nil }
    return Revision(partition: partition, epoch: owner.epoch, offset: shard.store.nextOffset(of: partition).previous)
  }

  /// Keeps the answer to a write until its concern is met or its time is over; or the write itself, if it couldn't be
  /// executed yet.
  mutating func park(_ result: OperationResult, _ operation: UnsafePointer<Operation>, _ target: Requester) {
    if result.isTransientFailure { return hold(result, operation, target) }
    guard operation.pointee.kind.isWrite else { return wait(result, operation, target) }
    if operation.pointee.key.isCached { return waitForCopies(result, operation, target) }
    shard.metrics.count(.parked)
    let token = operations.postponed.add(
      target, .concern, operation.pointee.kind, operation.pointee.key.partition,
      deadline: shard.deadline(of: operation),
      now: monotonicMilliseconds, result: result)
    if let found = revisionFound(result, operation) { return notify(token, found, .majority) }
    let isGranted = operation.pointee.isRelayed && grantAnswer(result, operation, target)
    if isGranted { operations.postponed.grant(token, to: operation.pointee.source) }
    notify(token, result.revision, concern(of: operation), isAwaited: !isGranted)
  }

  /// Where the owner and the node that sent a write on are all that its concern asks for, that node may answer as soon
  /// as it holds the record, which saves the client the way of its acknowledgement here and of the result back. The
  /// result is sent nevertheless when the owner knows that enough nodes have the record: it may be others. Returns
  /// whether the node may do that.
  private mutating func grantAnswer(
    _ result: OperationResult, _ operation: UnsafePointer<Operation>, _ target: Requester
  ) -> Bool {
    guard target.reply.wantsRecord, operation.pointee.source != .max, result.value.count <= limits.copiedValue,
      !result.isInLog, !result.isReplayed, result.status.isSuccess, shard.isReplicated
    else { return false }
    let concern = concern(of: operation)
    guard replicator.allowGrant(result.revision, concern, to: operation.pointee.source, &shard)
    else { return false }
    if result.value.isEmpty, target.core == index, grant(result, of: operation, target.reply) {
      return true
    }
    var early = result
    early.isGrant = true
    deliver(target, early)
    return true
  }

  /// Has the token answered when enough nodes have the revision. That is not awaited if another node may answer.
  @inline(__always)
  mutating func notify(_ token: WaitToken, _ revision: Revision, _ concern: WriteConcern, isAwaited: Bool = true) {
    replicator.notify(token, revision, concern, isAwaited: isAwaited, &shard)
    drainReplicator()
  }

  /// Tells those who have waited long enough that the result is unknown.
  mutating func expirePostponed() {
    for token in operations.postponed.expired(now: monotonicMilliseconds) {
      guard let answer = operations.postponed.remove(token) else { continue }
      if answer.reason == .copy {
        // The write is done; only this node's copy lags.
        give(answer, answer.result)
        continue
      }
      if answer.reason == .message { operations.readers.noteExpiry(in: answer.partition, operations.postponed) }
      if answer.kind == .readChanges, answer.reason == .message {
        // A reader that was woken has changes yet to see.
        if !operations.readers.hasWoken { renewChanges(answer.result) }
        operations.feed.noteExpiry(operations.postponed)
      }
      // A node that is cut off cannot see the jobs of others. Told that there are none, its workers would stay.
      if answer.kind == .takeJob, !shard.cluster.hasLease, !isWindingDown, case .http = answer.target.reply {
        give(answer, OperationResult(shard.noLease))
        continue
      }
      if answer.needsConfirmation, answer.reason == .message, shard.isReplicated {
        confirmUnchanged(answer)
        continue
      }
      if answer.reason == .owner || answer.reason == .message || answer.reason == .worker {
        give(answer, answer.result)
        continue
      }
      if [.concern, .read, .copies].contains(answer.reason) { replicator.cancel(token, in: answer.partition, &shard) }
      if answer.kind.isWrite { shard.metrics.count(.unknown) }
      give(answer, OperationResult(shard.problem(of: answer)))
    }
  }

  /// Gives an answer that waited, and frees what it kept.
  mutating func give(_ answer: PostponedOperation, _ result: OperationResult, pin: Pin = .none) {
    if answer.since <= shard.latestDelayed {
      deliver(answer.target, result.delayed(by: answer.reason), pin: pin)
    } else {
      deliver(answer.target, result, pin: pin)
    }
    shard.free(answer)
  }

  /// Gives a result to whoever asked: a connection of this core's, or the core that mailed the operation.
  mutating func deliver(_ target: Requester, _ result: OperationResult, pin: Pin = .none) {
    if target.core == index {
      finish(target.reply, result, pin: pin)
    } else if target.isPlainPut, result.isPlainlyStored, result.delay == .none, pin.kind == .none,
      case .http(let id, let gap) = target.reply
    {
      PlainReply.post(stored: result.status, result.revision, for: id, gap, to: &shard.outboxes[target.core])
    } else {
      shard.reply(to: target.core, target.reply, result, isShared: pin.kind == .shared)
      connections.release(pin, of: result.value, &shard)
    }
  }
}

extension Operation {
  /// How many nodes must hold the write.
  package var concern: WriteConcern { hasOptions ? options.concern : .majority }

  /// A copy of a write that is refused if it adds data.
  @inline(never)
  fileprivate static func replacementOnly(_ write: UnsafePointer<Operation>, _ scratch: inout Scratch)
    -> UnsafePointer<Operation>
  {
    let copy: UnsafeMutablePointer<Operation> = scratch.take(MemoryLayout<Operation>.stride)
      .initializeMemory(as: Operation.self, from: write, count: 1)
    if !write.pointee.hasOptions {
      copy.pointee.options = OperationOptions()
      if write.pointee.kind == .increment { copy.pointee.options.delta = write.pointee.options.delta }
    }
    (copy.pointee.hasOptions, copy.pointee.options.isReplacementOnly) = (true, true)
    return UnsafePointer(copy)
  }
}

extension Shard {
  /// Bytes that an operation will write: an edit writes the old value, too.
  fileprivate func body(_ operation: UnsafePointer<Operation>) -> Int {
    if let staged = operation.pointee.staged { return store.bytesToAwait(for: staged) }
    let old = operation.pointee.kind == .put ? nil : store.find(operation.pointee.key, now: wall)
    return operation.pointee.body.count + (old?.room ?? 0)
  }

  /// An answer that has waited since this time or longer is reported as delayed (monotonic milliseconds).
  @inline(__always) var latestDelayed: UInt64 {
    (monotonic &- min(monotonic, activity.threshold / 2)) / 1_000_000
  }

  /// Why a write isn't applied whose concern its map's settings have changed.
  fileprivate func check(_ concern: WriteConcern, in operation: UnsafePointer<Operation>) -> Problem? {
    let asked = operation.pointee.concern
    if operation.pointee.key.isCached { return asked == .majority || asked == .one ? nil : .cacheConcern }
    guard let owner = owner(of: operation.pointee.key.partition) else { return nil }
    return owner.canReach(concern) ? nil : .notInSync
  }

  /// What is said of an answer whose time is over.
  fileprivate func problem(of answer: PostponedOperation) -> Problem {
    switch answer.reason {
    case .concern, .copies: return .concernNotMet
    case .read: return .readNotConfirmed
    case .revision: return .revisionNotReached
    case .message, .worker: preconditionFailure("its answer is that there is none")
    case .relay where answer.kind.isWrite, .granted: return .noWord
    // A node that is cut off knows why.
    case .relay, .copy, .owner: return cluster.hasLease ? .noWordRead : .ownerUnreachableRead
    }
  }

  /// Until when an operation may wait, in monotonic milliseconds.
  func deadline(of operation: UnsafePointer<Operation>) -> UInt64 {
    // A long value takes time to transfer: to the owner, and from there to each copy. This suffices at 8 Mbit/s.
    let size = operation.pointee.body.count + (operation.pointee.staged?.filled ?? 0)
    var patience = UInt64(limits.writeTimeout) + UInt64(size >> 20) * 3000
    if operation.pointee.hasOptions && operation.pointee.options.timeout > 0 {
      patience = UInt64(operation.pointee.options.timeout)
    }
    return monotonicMilliseconds + patience
  }

  /// Frees what an answer kept that doesn't wait any more.
  mutating func free(_ answer: PostponedOperation) {
    answer.pin.kind == .none ? answer.result.value.deallocate() : unpin(answer.pin)
    answer.request?.deallocate()
  }
}

extension Problem {
  static var cacheConcern: Problem {
    Problem(.invalid, "A cache stores each value on one node, so w must be 1 or omitted.")
  }
  static var tooManyWaiting: Problem {
    Problem(
      .tooManyRequests,
      """
      Not applied: this connection has too many pending operations (limits.waitingAnswers). Read their responses \
      first.
      """
    )
  }
  static var copyFull: Problem {
    Problem(
      .outOfMemory,
      "Not applied: the memory of a node that holds a copy of this key is full. Delete keys, or raise its --memory.")
  }
  static var makingRoom: Problem {
    Problem(
      .unavailable, "Not applied: memory is full, and eviction has not freed enough yet. Try again shortly.",
      isTransient: true)
  }
  static var awaitingCommits: Problem {
    Problem(
      .unavailable, "Not applied: unconfirmed writes are using the remaining memory. Try again shortly.",
      isTransient: true)
  }
  static var concernNotMet: Problem {
    Problem(
      .unknownResult,
      """
      Unknown: the write was applied by its owner, but not enough nodes confirmed it in time. Read the key, or retry \
      with an Idempotency-Key.
      """
    )
  }
  static var noWord: Problem {
    Problem(
      .unknownResult,
      "Unknown: the node that owns the key did not answer in time. Read the key, or retry with an Idempotency-Key.")
  }
}
