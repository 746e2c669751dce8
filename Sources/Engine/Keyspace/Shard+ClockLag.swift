import Basics
import Wire

// Reads while the cluster time may lag (`ClockLag`). A value that may have expired is neither shown nor reported as
// absent: the read waits for the lease, or gets 503. The fast paths look keys up at `latestWall`, so they leave such a
// value to `Core.execute`.
extension Shard {
  @inline(__always) var mayLag: Bool { turn.clockLag.milliseconds != 0 }

  /// The latest that the cluster time can be.
  @inline(__always) var latestWall: UInt64 { wall &+ turn.clockLag.milliseconds }

  /// Whether a record is alive at `wall`, but may have expired by the other nodes' time.
  @inline(__always)
  func dependsOnLag(_ record: RecordView) -> Bool {
    mayLag && store.hasExpired(record, at: latestWall) && !record.isExpired(at: wall)
  }

  /// Whether the answer to a read depends on how far the cluster time lags. The partition must be this shard's.
  @inline(never)
  func dependsOnLag(_ operation: UnsafePointer<Operation>) -> Bool {
    let key: KeyRef = operation.pointee.key
    if operation.pointee.kind == .readMessages {
      return messagesDependOnLag(of: key, from: (operation.pointee.options.range ?? FrameRange()).from)
    }
    guard operation.pointee.kind.readsOneKey, let record: RecordView = store.peek(key) else { return false }
    return dependsOnLag(record)
  }

  /// Whether the first message of a read may be older than the log's age limit.
  private func messagesDependOnLag(of key: KeyRef, from position: UInt64) -> Bool {
    guard let log = store.messageLog(key.name, in: key.partition) else { return false }
    let settings: LogSettings = store.logSettings(key)
    let end: UInt64 = max(store.committedEnd(of: log, in: key.partition), settings.first)
    let firstCertain: UInt64 = store.firstKept(log, settings, end: end, now: latestWall)
    return firstCertain > store.firstKept(log, settings, end: end, now: wall) && firstCertain - settings.base > position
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
