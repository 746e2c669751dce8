import Basics
import Wire

// Reads while the cluster time may lag (`ClockLag`). A value that may have expired is neither shown nor reported as
// absent: the read waits for the lease, or gets 503. The fast paths look keys up at `latestWall`, so they leave such a
// value to `Core.execute`.
extension Shard {
  @inline(__always) var mayLag: Bool { turn.clockLag.milliseconds != 0 }

  /// The latest that the cluster time can be.
  @inline(__always) var latestWall: UInt64 { wall &+ turn.clockLag.milliseconds }

  /// Whether the answer to a read depends on how far the cluster time lags.
  @inline(never)
  func dependsOnLag(_ operation: UnsafePointer<Operation>) -> Bool {
    guard operation.pointee.kind.readsOneKey, let record: RecordView = store.peek(operation.pointee.key) else {
      return false
    }
    return store.hasExpired(record, at: latestWall) && !record.isExpired(at: wall)
  }

  /// Whether a listing of the partition may depend on it.
  func listingDependsOnLag(_ partition: Int) -> Bool {
    mayLag && store.mayHaveExpiry(in: PartitionID(UInt16(partition)), until: latestWall)
  }
}

extension Problem {
  package static var expiryUnknown: Problem {
    Problem(
      .unavailable,
      "This node was paused or its clock jumped, so it can't tell whether a value has expired. Use another node.",
      isTransient: true)
  }
}
