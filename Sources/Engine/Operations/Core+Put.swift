import Basics
import Wire

// The fast path of a put without conditions, shared by HTTP, frames and mail. The callers only encode the response.
extension Core {
  /// Stores the value. Returns nil, and changes nothing, if the put needs `submit`: its map has a mode or a number of
  /// replicas, or it has to be synced, relayed, held or refused.
  ///
  /// - Parameter connection: the client's, if it belongs to this core.
  @inline(always)
  mutating func tryPut(
    _ operation: UnsafePointer<Operation>, over connection: UnsafeMutablePointer<Connection>?,
    hint: UnsafeMutablePointer<Slot>?, valueHash: UInt64? = nil
  ) -> PutResult? {
    guard operations.queue.backlog.isEmpty, shard.cluster.mayWrite(operation.pointee.key.partition),
      !shard.isReplicated || admitsReplicatedPut(operation, over: connection)
    else { return nil }
    return try? keyspace.putPlain(operation, hint: hint, valueHash: valueHash, &shard)
  }

  /// Like `tryPut`, and saves the result under the put's idempotency key. Returns nil if that key is not new.
  @inline(__always)
  mutating func tryRepeatablePut(
    _ operation: UnsafePointer<Operation>, keyHash: UInt64, over connection: UnsafeMutablePointer<Connection>?,
    hint: UnsafeMutablePointer<Slot>?
  ) -> PutResult? {
    let (partition, body): (PartitionID, UnsafeRawBufferPointer) = (
      operation.pointee.key.partition, operation.pointee.body
    )
    guard shard.cluster.hasExactFingerprints, keyspace.admitsResult(of: operation, shard),
      !keyspace.results.has(operation.pointee.options.idempotencyKey, keyHash, partition)
    else { return nil }
    let bodyHash: UInt64 = xxh3(body.baseAddress, count: body.count, seed: 0)
    guard let stored: PutResult = tryPut(operation, over: connection, hint: hint, valueHash: bodyHash) else {
      return nil
    }
    keyspace.results.remember(
      operation.pointee.options.idempotencyKey, keyHash,
      Fingerprint(told: Fingerprint.value(ofPlainPut: operation, bodyHash: bodyHash)), stored: stored.status,
      stored.revision(in: partition), now: wall, limits: shard.configuration.limits)
    if shard.isReplicated { replicator.replicateResult(in: partition, &shard) }
    return stored
  }

  /// Gives the fast path to a replicated put that came through `submit`, as those of batches do.
  @inline(never)
  mutating func trySubmittedPut(_ operation: UnsafePointer<Operation>) -> OperationResult? {
    guard Operation.isUnconditionalPut(operation), !shard.logsRequests, mayPut(operation) else { return nil }
    let stored: PutResult? =
      operation.pointee.hasOptions && !operation.pointee.options.idempotencyKey.isEmpty
      ? tryRepeatablePut(
        operation, keyHash: keyspace.results.hash(operation.pointee.options.idempotencyKey), over: nil, hint: nil)
      : tryPut(operation, over: nil, hint: nil)
    guard let stored else { return nil }
    replicator.expectRecord(of: operation, &shard)
    return OperationResult(stored: stored.status, stored.revision(in: operation.pointee.key.partition))
  }

  @inline(never)
  private mutating func admitsReplicatedPut(
    _ operation: UnsafePointer<Operation>, over connection: UnsafeMutablePointer<Connection>?
  ) -> Bool {
    if let connection {
      if hasItsShare(connection) { return false }
      connection.noteWrite(operation, shard)
    }
    guard keyspace.maps.replicatesByDefault(operation.pointee.key), !operation.pointee.key.isCached,
      operations.postponed.count < limits.waitingAnswers
    else { return false }
    return mayPut(operation) || problem(of: operation) == nil
  }

  /// Whether a plain put may be applied now. If not, `problem(of:)` says why, or finds that it may.
  @inline(__always)
  private func mayPut(_ operation: UnsafePointer<Operation>) -> Bool {
    let gate = shard.cluster.gate
    guard shard.cluster.hasLease, operations.queue.isOpen, !shard.store.isEvicting,
      gate == .open || !(shard.cluster.isClosing || gate == .holdsWrites && operation.pointee.isRelayed)
    else { return false }
    return replicator.takesPuts(in: operation.pointee.key.partition, shard)
  }

  /// Whether a put that was just stored can be confirmed at once.
  @inline(__always)
  mutating func isOnMajority(_ revision: Revision) -> Bool {
    !shard.isReplicated || replicator.isDurable(revision, .majority, &shard)
  }

  /// Postpones the response to a put over HTTP until a majority has it.
  mutating func awaitMajority(_ status: Status, _ revision: Revision, for requester: Requester) {
    shard.metrics.count(.parked)
    let token = operations.postponed.add(
      requester, .concern, .put, revision.partition, deadline: monotonicMilliseconds + UInt64(limits.writeTimeout),
      now: monotonicMilliseconds, result: OperationResult(stored: status, revision), isPlain: true)
    notify(token, revision, .majority)
  }
}
