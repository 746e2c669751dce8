import Basics

/// Ends the waits of a core that shuts down, so that every request gets a response before its connection is closed.
///
/// It only brings deadlines forward and sets results. The operations then expire as on any timeout.
struct ShutdownWaits {
  /// When the shutdown began, and when the pending operations are next examined (monotonic milliseconds).
  private var start: UInt64?
  private var nextScan: UInt64 = 0

  /// Milliseconds between two scans. Operations can still become pending during a shutdown.
  private static var interval: UInt64 { 8 }
  /// Milliseconds that replicas and workers have to complete an operation: many times what a healthy one needs.
  private static var completionTimeout: UInt64 { 1_000 }

  /// Called in every turn of a shutdown.
  mutating func expedite(_ operations: inout OperationState, _ shard: inout Shard) {
    let now = shard.monotonicMilliseconds
    let start = self.start ?? now
    self.start = start
    guard now >= nextScan, operations.postponed.count > 0 else { return }
    nextScan = now + Self.interval
    // The other node sends these polls to the partition's next owner, so that its clients keep waiting.
    for reader in operations.readers.all where reader.isRelayed {
      guard operations.postponed.find(reader.token)?.pointee.reason == .message else { continue }
      operations.postponed.change(reader.token, .owner, shard.wrongOwner(reader.partition))
      operations.postponed.postpone(reader.token, to: now)
    }
    for token in operations.postponed.tokens {
      let pending = operations.postponed.find(token)!.pointee
      let deadline = Self.deadline(of: pending, start: start, shard.limits)
      guard deadline < pending.deadline else { continue }
      if Self.isLongPoll(pending) {
        guard deadline <= now else { continue }
        // An empty page has a cursor to continue from. A 304 or 404 would claim that the whole wait had passed.
        if pending.reason == .relay || pending.result.status != .ok {
          operations.postponed.change(token, .owner, OperationResult(.goingDown))
        }
      }
      operations.postponed.postpone(token, to: deadline)
    }
  }

  private static func isLongPoll(_ pending: PostponedOperation) -> Bool {
    pending.reason == .message || pending.reason == .relay && pending.isRelayedPoll && !pending.kind.isWrite
  }

  /// When an operation ends at the latest (monotonic milliseconds).
  private static func deadline(of pending: PostponedOperation, start: UInt64, _ limits: Limits) -> UInt64 {
    let latest = start + UInt64(limits.shutdownTimeout / 2)
    switch pending.reason {
    case .message, .revision, .worker: return start
    // A poll that was just relayed may find data, and return at once.
    case .relay where isLongPoll(pending): return min(latest, pending.since + UInt64(limits.linkGrace))
    case .relay where !pending.isRelayedPoll, .granted: return latest
    default: return min(latest, max(start, pending.since) + completionTimeout)
    }
  }
}
