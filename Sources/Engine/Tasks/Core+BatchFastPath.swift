import Basics
import Wire

// A plain get or put of a batch takes the same fast path as a single request, and its result is written directly.
extension Core {
  /// Executes the operation, and counts its result in `collectedBytes` until the batch is complete. Returns false, and
  /// changes nothing, if it needs `submit`.
  @inline(never)
  package mutating func tryFastPath(
    _ operation: UnsafePointer<Operation>, from client: UnsafeMutablePointer<Connection>,
    addingTo results: inout BatchResults, at position: Int, limit: Int
  ) -> Bool {
    let key: KeyRef = operation.pointee.key
    guard Operation.isPlain(operation), !key.isCached, destination(of: operation) == index
    else { return false }
    let before: Int = results.byteCount
    let head: BatchResults.Head
    var value: UnsafeRawBufferPointer?
    if operation.pointee.kind == .put {
      // A replicated put has its result later: see `trySubmittedPut`.
      guard !shard.isReplicated, let stored = tryPut(operation, over: nil, hint: nil) else { return false }
      head = BatchResults.Head(status: stored.status, revision: stored.revision(in: key.partition))
    } else {
      let capacity: Int = min(limit - before, shard.configuration.limits.collectedBytes - connections.collectedBytes)
      guard operations.queue.admits(read: operation, from: client), let record = shard.store.find(key, now: wall),
        !record.isTouched,
        record.value.count &+ BatchResults.Head.maximumCount <= capacity
      else { return false }
      let staleness: Staleness = shard.isReplicated ? shard.staleness(of: key.partition) : .none
      head = BatchResults.Head(status: .ok, staleness: staleness, revision: record.revision(in: key.partition))
      value = record.value
    }
    guard results.add(head, value: value, at: position) else { return false }
    connections.collectedBytes += (results.isComplete ? 0 : results.byteCount) - before
    return true
  }
}
