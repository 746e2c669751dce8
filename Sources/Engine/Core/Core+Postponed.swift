import Basics
import Wire

// The one place in a turn where postponed operations go on.
extension Core {
  /// What postponed operations need once per turn: an end where their time is over, another attempt, or the answer that
  /// can be given by now.
  mutating func turnOperations() {
    if !operations.queue.backlog.isEmpty {
      while let request: UnsafeMutableRawBufferPointer = operations.takeFromBacklog(&shard) {
        receiveRequest(request.baseAddress!, mayDefer: false)
        request.deallocate()
      }
    }
    if operations.feed.isUsed { turnFeed() }
    if !operations.jobs.isEmpty { turnJobs() }
    if tasks.areInUse { endpoints.serveWorkers(&self) }
    if monotonic >= operations.readers.leaseDeadline {
      operations.readers.leaseDeadline = .max
      operations.readers.wakeAll { _ in true }
    }
    // Whoever waits still has nothing to hear of: its time may be over.
    if operations.readers.hasWoken { retryWoken() }
    if monotonic >= operations.lines.deadline {
      for token in operations.lines.advance(&operations.postponed, keyspace, shard) {
        complete(token, OperationResult(status: .accepted))
      }
    }
    if operations.postponed.count > 0 { expirePostponed() }
    if !operations.queue.isOpen { retryHeld() }
    if !operations.readers.awaitingRevision.isEmpty {
      for read in operations.readers.takeAwaitingRevision(now: monotonic) where !retry(read) { read.deallocate() }
    }
    if !operations.copyRequests.isEmpty { settleCopies() }
    if !operations.lastWords.isEmpty { giveLastWords() }
    guard connections.bursts.update(pending: operations.postponed.count, now: monotonic) else { return }
    for id in exchange(&connections.bursts.waitingTasks, with: []) { tasks.wake(id) }
    if connections.parked.isDue(connections.bursts) { connections.hasTurnsDue = true }
  }

  @inline(never)
  private mutating func giveLastWords() {
    // They leave early with a frame that goes their way anyway, which saves a wake-up and a packet.
    let grantee = operations.postponed.find(operations.lastWords[0])?.pointee.grantee
    let early = grantee.map { replicator.isFrameAwaited(by: $0) } == true ? Replicator.deferral * 3 / 4 : 0
    for token in operations.takeLastWords(now: isShuttingDown ? .max : monotonic + early) { concernMet(token) }
  }

  @inline(never)
  private mutating func retryWoken() {
    // They have waited already, so they have a budget of their own.
    let budget: TurnBudget = exchange(&shard.turn.budget, with: TurnBudget(size: shard.configuration.turnBudget))
    defer { shard.turn.budget = budget }
    for _ in 0..<Turn.responses {
      guard !shard.turn.budget.isSpent, let reader: HeldOperation = operations.readers.takeWoken() else { return }
      if !retry(reader) { reader.deallocate() }
    }
  }

  /// Tries the operations of the queue if they are due; at the end of a turn, when the batch is empty.
  @inline(never)
  private mutating func retryHeld() {
    // They are older than all others, so they have a budget of their own.
    let budget: TurnBudget = exchange(&shard.turn.budget, with: TurnBudget(size: shard.configuration.turnBudget))
    defer { shard.turn.budget = budget }
    for operation in operations.queue.takeDue(operations.postponed, now: monotonic) where !retry(operation) {
      operation.deallocate()
    }
  }

  /// Tries one; whether it is kept.
  private mutating func retry(_ waiter: HeldOperation) -> Bool {
    // Its time was over, or its client is gone.
    guard let reason = operations.postponed.find(waiter.token)?.pointee.result else { return shard.drop(waiter) }
    guard shard.isDue(waiter.wait) else {
      if case .revision = waiter.wait {
        operations.readers.awaitingRevision.append(waiter)
        return true
      }
      return settle(reason, waiter)
    }
    let operation = operations.retried
    defer { shard.turn.scratch.reset() }
    do {
      try read(waiter.bytes, value: waiter.value, into: operation)
    } catch {
      complete(waiter.token, OperationResult(error))
      return shard.drop(waiter)
    }
    operation.pointee.isRelayed = waiter.isRelayed
    operation.pointee.endWaitEarly()
    if operation.pointee.kind.readsOneKey, operation.pointee.mayLongPoll, keyspace.maps.hides(operation.pointee.key) {
      complete(waiter.token, OperationResult(.pollOfChangedMap))
      return false
    }
    let place = Destination(rawValue: destination(of: operation))
    if place.rawValue < 0 {
      // A long poll that was woken came before all that is held.
      let keepsOrder = if case .message = waiter.wait { false } else { true }
      guard let refusal = refusal(place, operation, keepsOrder: keepsOrder) else {
        relay(held: operation, waiter.token, over: place.link!)
        return false
      }
      return settle(refusal, waiter)
    }
    // A reader of a log that has started again is told so, as soon as that can't be taken back.
    if operation.pointee.kind == .readMessages, case .message = waiter.wait, reason.status == .ok,
      let known = MessagePage(reason.value), known.last > 0, let record = shard.store.peek(operation.pointee.key),
      LogSettings(record.value).base != known.base
    {
      guard shard.store.isCommitted(record, in: waiter.partition) || !shard.cluster.hasLease else {
        operations.addReader(waiter, key: nil, shard.store)
        return true
      }
      guard shard.cluster.hasLease else { return settle(OperationResult(.readOnlyRead), waiter) }
      complete(waiter.token, LogSettings(record.value).startPage(&shard.turn.scratch))
      return false
    }
    if shard.turn.budget.isSpent, !isShuttingDown, operation.pointee.kind.isWrite, Operation.readsWholeValue(operation),
      reason.isTransientFailure
    {
      defer { if !operations.queue.isOpen { operations.queue.nextTry = 0 } }
      return settle(reason, waiter)
    }
    let isPaced = operation.pointee.kind == .readMessages && operations.isPaused(.messageReads, shard)
    if place.rawValue == index, shard.isReplicated, shard.mayWait(operation), !isPaced {
      // A read changes nothing: whether it can be answered is seen by trying.
      let refusal: OperationResult? =
        operation.pointee.kind.isWrite
        ? problem(of: operation).map { OperationResult($0) } : executeReplicated(operation)
      if let refusal, refusal.isTransientFailure { return settle(refusal, waiter) }
    }
    runHere(operation, waiter.token, core: place.rawValue)
    return false
  }

  /// Keeps an operation that still can't be executed, unless it never can.
  private mutating func settle(_ refusal: OperationResult, _ waiter: HeldOperation) -> Bool {
    var waiter = waiter
    var hasCapacity = true
    if case .message = waiter.wait {
      #if DEBUG
        if shard.configuration.mutation == .forgetsWakeUp { return shard.drop(waiter) }
      #endif
      // A reader that was woken now waits for an owner: no commit may come to wake it again, and its timeout must not
      // say that nothing has changed. Readers leave half of the capacity to writes.
      waiter.wait = .owner
      operations.postponed.change(waiter.token, .owner, refusal)
      hasCapacity = operations.queue.count < limits.heldOperations / 2
    }
    guard hasCapacity, refusal.problem.isTransient, !isShuttingDown,
      shard.cluster.hasLease || shard.awaitsLease(isRelayed: waiter.isRelayed)
    else {
      let isDeposed = waiter.isRelayed && !shard.cluster.hasLease && !isShuttingDown
      complete(waiter.token, isDeposed ? shard.possiblyDeposed(waiter.partition) : refusal)
      return shard.drop(waiter)
    }
    if case .revision = waiter.wait {
      operations.readers.awaitingRevision.append(waiter)
    } else {
      waiter.isCongested = links.reachesOwner(of: waiter.partition, shard)
      operations.enqueue(waiter, shard)
    }
    return true
  }
}

extension Shard {
  /// Whether what an operation waits for may have come. If the topology that was announced doesn't come, it goes
  /// without.
  fileprivate func isDue(_ wait: HeldOperation.Wait) -> Bool {
    switch wait {
    case .owner, .message: return true
    case .revision(let revision): return hasReached(revision)
    case .news(let version, let known, let since):
      let age = monotonicMilliseconds - since
      if cluster.routes.version < version { return age >= UInt64(limits.linkRefresh) }
      return cluster.routes.version > known || age >= UInt64(limits.linkRetry)
    }
  }

  /// Lets go of the value of one that isn't executed.
  fileprivate mutating func drop(_ waiter: HeldOperation) -> Bool {
    if case .staged(let staged) = waiter.value { discard(staged) }
    return false
  }
}
