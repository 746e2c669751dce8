import Basics
import Wire

// A plain get or put of a batch takes the same fast path as a single request, and its result is written directly.
extension Core {
  /// See `TaskContext.runFastPath`.
  @inline(never)
  package mutating func runFastPath(
    _ items: borrowing BatchItems, _ cursor: inout BatchCursor, upTo end: Int,
    from client: UnsafeMutablePointer<Connection>, addingTo results: inout BatchResults, limit: Int, pauseAfter: Int
  ) {
    while cursor.index < end, results.byteCount <= pauseAfter {
      cursor.load(items)
      let (position, hint): (Int, UnsafeMutablePointer<Slot>?) = (cursor.index, cursor.slot(in: items, shard))
      guard cursor.problem == nil,
        tryFastPath(&cursor.operation, hint: hint, from: client, addingTo: &results, at: position, limit: limit)
      else { return }
      cursor.index &+= 1
    }
  }

  /// Returns false, and changes nothing, if the operation needs `submit`.
  @inline(__always)
  private mutating func tryFastPath(
    _ operation: UnsafePointer<Operation>, hint: UnsafeMutablePointer<Slot>?,
    from client: UnsafeMutablePointer<Connection>, addingTo results: inout BatchResults, at position: Int, limit: Int
  ) -> Bool {
    let key: KeyRef = operation.pointee.key
    guard Operation.isPlain(operation), !key.isCached, destination(of: operation) == index
    else { return false }
    let head: BatchResults.Head
    var value: UnsafeRawBufferPointer?
    if operation.pointee.kind == .put {
      // A replicated put has its result later: see `trySubmittedPut`.
      guard !shard.isReplicated, let stored = tryPut(operation, over: nil, hint: hint) else { return false }
      head = BatchResults.Head(status: stored.status, revision: stored.revision(in: key.partition))
    } else {
      guard operations.queue.admits(read: operation, from: client),
        let record = shard.store.find(key, now: shard.latestWall, hint: hint), !record.isTouched,
        record.value.count &+ BatchResults.Head.maximumCount <= limit &- results.byteCount
      else { return false }
      let staleness: Staleness = shard.isReplicated ? shard.staleness(of: key.partition) : .none
      head = BatchResults.Head(status: .ok, staleness: staleness, revision: record.revision(in: key.partition))
      value = record.value
    }
    return results.add(head, value: value, at: position)
  }
}
