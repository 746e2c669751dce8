import Basics
import Topology
import Wire

// Synced writes. The response waits for a majority of the disks, and then for the write concern as usual.
extension Core {
  /// Whether the shard has stopped, and its journal has been given all that it can get.
  package var isJournalDrained: Bool { !journal.isEnabled || journal.isDrained }

  /// `perform` for a write with `sync`.
  @inline(never)
  mutating func performSynced(
    _ operation: UnsafePointer<Operation>, _ target: (inout Core) -> Requester
  ) -> OperationResult? {
    let isFull: Bool = operations.postponed.count >= limits.waitingAnswers
    if let problem: Problem = journal.admit(operation, keyspace.maps, shard) ?? (isFull ? .overloaded : nil) {
      if let staged = operation.pointee.staged { shard.discard(staged) }
      return OperationResult(problem)
    }
    let result = shard.isReplicated ? executeReplicated(operation) : execute(operation)
    guard !result.status.isError || result.dependsOnData else {
      guard shard.isReplicated, mustPark(result, operation) else { return result }
      park(result, operation, target(&self))
      return nil
    }
    parkUntilSynced(result, operation, target(&self))
    return nil
  }

  /// Ends a waiting write whose turn has not come. Like a refusal, that depends on what earlier writes have stored.
  mutating func deny(_ operation: UnsafePointer<Operation>, _ target: (inout Core) -> Requester) -> OperationResult? {
    let result: OperationResult = OperationResult(status: .accepted)
    guard mustSync(result, operation), journal.admit(operation, keyspace.maps, shard) == nil else { return result }
    parkUntilSynced(result, operation, target(&self))
    return nil
  }

  mutating func parkUntilSynced(_ result: OperationResult, _ operation: UnsafePointer<Operation>, _ target: Requester) {
    shard.metrics.count(.parked)
    let partition = operation.pointee.key.partition
    let token = operations.postponed.add(
      target, .concern, operation.pointee.kind, partition, deadline: shard.deadline(of: operation),
      now: monotonicMilliseconds, result: result)
    awaitSync(token, of: operation)
  }

  func mustSync(_ result: OperationResult, _ operation: UnsafePointer<Operation>) -> Bool {
    journal.isEnabled && keyspace.maps.requiresSync(operation)
      && (result.hasRevision || !result.status.isError || result.dependsOnData)
  }

  mutating func awaitSync(_ token: WaitToken, of operation: UnsafePointer<Operation>) {
    let partition = operation.pointee.key.partition
    guard shard.appendEpochMarker(to: partition) else {
      concernFailed(token, .concernNotMet)
      return
    }
    // With fewer copies than a majority, a failover could still roll the write back.
    let concern = concern(of: operation)
    journal.awaitSync(token, replicator.isUnsafe(concern, partition, shard) ? .majority : concern, in: partition, shard)
  }

  @inline(never)
  mutating func turnSyncs() {
    let synced = journal.settleSyncs(keyspace.results, &replicator, &shard) { operations.postponed.find($0) != nil }
    for (partition, waiter) in synced {
      let revision = Revision(partition: partition, epoch: waiter.end.epoch, offset: waiter.end.offset)
      if !shard.stillHas(revision) {
        concernFailed(waiter.token, .ownerDeposed)
      } else if !shard.isReplicated
        || waiter.concern == .majority && shard.store.isCommitted(revision.offset, in: partition)
      {
        concernMet(waiter.token)
      } else if replicator.isDurable(revision, waiter.concern, &shard) {
        concernMet(waiter.token)
      } else {
        notify(waiter.token, revision, waiter.concern)
      }
    }
  }
}

extension OperationResult {
  /// Whether a write was refused because of what earlier writes have stored.
  var dependsOnData: Bool { status == .notFound || status == .conflict || status == .conditionFailed }
}
