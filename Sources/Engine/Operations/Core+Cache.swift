import Basics
import Wire

// Maps in mode `cache`: a value is in the log of its owner alone, and nodes that read it keep copies for a while.
//
// Coherence is by leases (Gray and Cheriton 1989). A copy is good for seven eighths of `limits.cacheLease`, counted by
// the reader's clock from when it asked; the owner counts a whole one from when it answered, so the clocks' rates may
// differ by an eighth. A write is answered when every node that may have a good copy in the key's partition has dropped
// that of the key, or its lease is over: from then on nobody answers with an older value. A new owner doesn't know the
// leases of the one before, and waits for as long as they can last.
//
// A cached record is good in the epoch in which it was written, at the owner of that epoch: when the partition gets
// another owner, its cached values are gone. Followers never get them; the streams leave gaps there.
extension Core {
  // MARK: At a reader

  /// Where a cached key is read: where the copy is, which only the partition's core of this node knows.
  func cachedPlace(_ operation: UnsafePointer<Operation>, owner: Int16) -> Int {
    let partition = operation.pointee.key.partition
    // Another node asks the owner, not a copy: what it is told it may keep, by the owner's leave.
    if operation.pointee.isRelayed { return Destination(owner: owner).rawValue }
    if operation.pointee.hasOptions && operation.pointee.options.redirects { return Destination(owner: owner).rawValue }
    let isLocal = !operation.pointee.hasOptions || operation.pointee.options.readLevel == .local
    guard isLocal else { return Destination(owner: owner).rawValue }
    let home = shard.core(of: partition)
    if home != index { return home }
    if keyspace.cachedCopies.find(operation.pointee.key, monotonic: monotonic, wall: wall) != nil {
      return index
    }
    return Destination(owner: owner).rawValue
  }

  /// Keeps a copy of a record that its owner has sent.
  mutating func keepCopy(
    _ prefix: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer, _ answer: UnsafePointer<PostponedOperation>
  ) {
    let record = RecordView(prefix.baseAddress!)
    let (partition, since) = (answer.pointee.partition, answer.pointee.since)
    guard answer.pointee.kind == .get, KeyRef.isCache(record.map), PartitionID(hash: record.hash) == partition,
      shard.core(of: partition) == index, shard.cluster.hasLease
    else { return }
    let lease = UInt64(limits.cacheLease) * 1_000_000
    let share = connections.memory.limits[.cachedCopies]
    keyspace.cachedCopies.keep(
      prefix, value, record.hash, asked: since, until: since * 1_000_000 + lease - lease / 8,
      limit: min(limits.cacheBytes, share),
      monotonic: monotonic)
  }

  // MARK: At the owner

  /// Has copies of the key dropped, and the answer given then.
  mutating func waitForCopies(
    _ result: OperationResult, _ operation: UnsafePointer<Operation>, _ target: Requester
  ) {
    shard.metrics.count(.parked)
    let key = operation.pointee.key
    let readers = replicator.readers(of: shard.part(key.partition), shard)
    let token = operations.postponed.add(
      target, .copies, operation.pointee.kind, key.partition,
      deadline: max(shard.deadline(of: operation), readers.until / 1_000_000 + 1), now: monotonicMilliseconds,
      result: result)
    replicator.notifyInvalidated(token, key, &shard)
    drainReplicator()
  }
}

extension Shard {
  /// Why a cached key can't be read here now: whoever is cut off, or gives the partition away, may be out of date.
  func cacheRefusal(_ partition: PartitionID) -> Problem? {
    guard cluster.routes.owns(partition) else { return nil }
    guard cluster.hasLease else { return .readOnlyRead }
    guard let owner = owner(of: partition) else { return nil }
    return owner.isActive && owner.successor == nil ? nil : .notConfirmable
  }
}
