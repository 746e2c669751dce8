import Basics
import Wire

// The one way in for operations, whoever asks: an HTTP request, an element of a batch, a frame, another core or node,
// or an operation that waited. It decides whether to execute here, to hand over to another core or node, to postpone,
// or to refuse.
extension Core {
  /// Sees to it that an operation is executed.
  ///
  /// - Parameters:
  ///   - place: where; see `destination(of:)`.
  ///   - connection: what it came over; nil if the node asks by itself.
  ///   - mayQueue: whether another core takes it however much waits there.
  ///   - target: makes the place of an answer that comes later.
  /// - Returns: the result; nil if it comes later.
  @inline(__always)
  package mutating func submit(
    _ operation: UnsafePointer<Operation>, at place: Destination, over connection: UnsafeMutablePointer<Connection>?,
    mayQueue: Bool = false, _ target: (inout Core) -> ReplyTarget
  ) -> OperationResult? {
    var (operation, place): (UnsafePointer<Operation>, Destination) = (operation, place)
    if let connection, connection.order(operation, shard) {
      operation = Operation.followingWrites(operation, &shard.turn.scratch)
      place = Destination(rawValue: destination(of: operation))
    }
    var core = place.rawValue
    if operations.postponed.count > 0, let connection, core < 0 || shard.mayWait(operation), hasItsShare(connection) {
      return refuse(operation, .tooManyWaiting)
    }
    if operations.queue.backlog.mayDefer(shard.turn.budget),
      core == index || core < 0 && shard.keepsOrder(of: operation),
      let queue: Backlog.Source = operations.queue.backlog.queue(
        for: operation, from: connection?.pointee.id, on: index)
    {
      let requester: Requester = Requester(reply: target(&self), core: index)
      operations.addToBacklog(operation, for: requester, queue, shard)
      return nil
    }
    if core == index {
      return perform(operation) { core in Requester(reply: target(&core), core: core.index) }
    }
    if core < 0 {
      core = shard.relayingCore(of: operation)
      if core == index { return pass(operation, to: place) { Requester(reply: target(&$0), core: $0.index) } }
    }
    guard mayQueue || !shard.isOverloaded(core) else {
      shard.metrics.count(.overloaded)
      return refuse(operation, .overloaded)
    }
    shard.forward(operation, to: core, target(&self))
    return nil
  }

  /// Executes an operation of this core's; nil if its result has to wait, for other nodes to hold the write or for an
  /// owner who takes the operation.
  @inline(__always)
  mutating func perform(
    _ operation: UnsafePointer<Operation>, _ target: (inout Core) -> Requester
  ) -> OperationResult? {
    if operation.pointee.hasOptions, Operation.copiesValue(operation), !connections.admitsCopy(for: operation, shard) {
      shard.metrics.count(.overloaded)
      return refuse(operation, .overloaded)
    }
    if operation.pointee.mayLongPoll { return readPatiently(operation, target) }
    if keyspace.maps.requiresSync(operation) { return performSynced(operation, target) }
    guard shard.isReplicated && shard.mayWait(operation) else { return execute(operation) }
    let fast: OperationResult? = operation.pointee.kind == .put ? trySubmittedPut(operation) : nil
    let result: OperationResult = fast ?? executeReplicated(operation)
    guard mustPark(result, operation) else { return result }
    park(result, operation, target(&self))
    return nil
  }

  /// Executes an operation now. The result's value is valid until the next operation or maintenance of this core.
  mutating func execute(_ operation: UnsafePointer<Operation>) -> OperationResult {
    let key = operation.pointee.key
    if operation.pointee.kind.isWrite {
      return shard.cluster.mayWrite(key.partition) ? executeHere(operation) : refuseWrite(operation)
    }
    guard shard.isReplicated else { return executeHere(operation) }
    if key.isCached, let problem = shard.cacheRefusal(key.partition) { return OperationResult(problem) }
    if shard.mayLag, shard.dependsOnLag(operation) { return OperationResult(.expiryUnknown) }
    var result = executeHere(operation)
    result.staleness = shard.staleness(of: key.partition)
    guard key.isCached else { return result }
    // A copy isn't in a log.
    if !shard.cluster.routes.owns(key.partition) { result.isInLog = false }
    if operation.pointee.isRelayed && operation.pointee.kind == .get && result.status == .ok {
      replicator.lease(key.partition, to: operation.pointee.source, &shard)
    }
    return result
  }

  @inline(never)
  private mutating func executeHere(_ operation: UnsafePointer<Operation>) -> OperationResult {
    if operation.pointee.kind == .lost { return replicator.lost(operation, &shard) }
    if Operation.readsWholeValue(operation) {
      shard.turn.budget.charge(
        operation.pointee.body.count + (shard.store.peek(operation.pointee.key)?.value.count ?? 0))
    }
    let result = keyspace.execute(operation, &shard)
    operations.lines.noteChange(of: operation.pointee.key.hash)
    if operation.pointee.kind.isEdit, shard.isReplicated, result.hasRevision {
      replicator.noteEdit(of: operation.pointee.key, result.revision, shard)
    }
    if shard.logsRequests { operation.pointee.logIfRelayed(result, &shard) }
    drainKeyspace()
    return result
  }

  /// Handles the keyspace's events.
  @inline(__always)
  mutating func drainKeyspace() {
    while let event = keyspace.events.pop() {
      switch event {
      case .savedResult(let partition): replicator.replicateResult(in: partition, &shard)
      case .changedLog(let partition): wakeReaders(partition)
      case .readMessages(let bytes): operations.didRead(messageBytes: bytes, &shard)
      }
    }
  }

  /// Sends an operation to the node that owns its partition, or keeps it until that can be reached.
  @inline(never)
  private mutating func pass(
    _ operation: UnsafePointer<Operation>, to place: Destination, _ target: (inout Core) -> Requester
  ) -> OperationResult? {
    guard let refusal = refusal(place, operation) else {
      relay(operation, over: place.link!, for: target(&self))
      return nil
    }
    guard mayHold(refusal, operation) else {
      if let staged = operation.pointee.staged { shard.discard(staged) }
      return refusal
    }
    hold(refusal, operation, target(&self))
    return nil
  }

  /// The result of an operation that isn't executed.
  @inline(never)
  private mutating func refuse(_ operation: UnsafePointer<Operation>, _ problem: Problem) -> OperationResult {
    if let staged = operation.pointee.staged { shard.discard(staged) }
    return OperationResult(problem)
  }

  /// Executes an operation of another core, or one that waited, and gives its result to whoever asked.
  mutating func execute(_ operation: UnsafePointer<Operation>, for target: Requester) {
    if shard.cluster.routes.isRouted, mayBeRemote(operation) {
      let place = Destination(rawValue: destination(of: operation))
      if place.rawValue < 0 {
        if let refusal = pass(operation, to: place, { _ in target }) { deliver(target, refusal) }
        return
      }
    }
    guard var result = perform(operation, { _ in target }) else { return }
    if target.reply.wantsRecord && operation.pointee.kind == .get {
      result.wrapInRecord(operation.pointee.key, &shard.turn.scratch)
    }
    deliver(target, result)
  }

  /// Whether an operation that was sent to this core may have to go on to another node. Besides ordered operations,
  /// that is a read of a copy that has been emptied, which other cores and nodes may not know.
  private func mayBeRemote(_ operation: UnsafePointer<Operation>) -> Bool {
    let (kind, partition) = (operation.pointee.kind, operation.pointee.key.partition)
    if !operation.pointee.isRelayed, kind.isOrdered || operation.pointee.key.isCached && !kind.isWrite { return true }
    return (kind == .get || kind == .pointerGet || kind == .list || kind == .listValues)
      && shard.cluster.routes.emptied.contains(Int(partition.rawValue))
  }
}

extension Shard {
  /// Whether an operation for another node leaves through this core, behind the earlier ones on its key.
  fileprivate func keepsOrder(of operation: UnsafePointer<Operation>) -> Bool {
    operation.pointee.kind.isOrdered && !operation.pointee.isRelayed && isHere(operation.pointee.key.hash)
  }

  /// The core that sends an operation to another node.
  @inline(__always)
  func relayingCore(of operation: UnsafePointer<Operation>) -> Int {
    let isOrdered = operation.pointee.kind.isOrdered && !operation.pointee.isRelayed
    return isOrdered ? core(of: operation.pointee.key.partition) : index
  }
}
