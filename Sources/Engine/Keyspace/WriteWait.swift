import Basics
import ServerWire
import Topology
import Wire

/// How long a put waits for its key to be absent, or a take for a message. Frames carry it as a `FrameRange`.
package struct WriteWait {
  /// 0 for a last attempt, which gives up the waiter's place.
  package let milliseconds: UInt64
  /// The client has gone, so nothing is attempted.
  package let isCancelled: Bool

  package init(milliseconds: UInt64, isCancelled: Bool = false) {
    (self.milliseconds, self.isCancelled) = (milliseconds, isCancelled)
  }

  package init(_ range: FrameRange) {
    self.init(milliseconds: min(range.from, 3_600_000), isCancelled: range.count == 1)
  }

  /// Its encoding.
  package var range: FrameRange { FrameRange(from: milliseconds, count: isCancelled ? 1 : 0) }
}

extension Operation {
  /// Whether it has a `WriteWait`.
  @inline(__always) package var isWaitingWrite: Bool {
    (kind == .put || kind == .takeMessages) && hasOptions && options.range != nil
  }

  /// Makes a waiting write that was held return at once. Its task knows how much of the wait is left.
  mutating func endWaitEarly() {
    guard isWaitingWrite, WriteWait(options.range!).milliseconds > 0 else { return }
    options.range = WriteWait(milliseconds: 1).range
  }

  /// Identifies a request across its attempts. Tickets show it as a positive decimal number.
  var waiterID: UInt64 { xxh3(options.idempotencyKey.baseAddress, count: options.idempotencyKey.count, seed: 0) >> 1 }
}

extension Keyspace {
  /// From when a key is absent, or a group of the log with this key has a message, by the cluster's time.
  func availableAt(_ key: KeyRef, group: [UInt8], _ shard: borrowing Shard) -> UInt64 {
    guard group.isEmpty else { return ConsumerGroup(GroupKeys(log: key, group: group), shard.store)?.availableAt ?? 0 }
    guard let record: RecordView = lookUp(key, shard) else { return 0 }
    // In a map with `lease`, a key can outlive its expiry.
    return !record.hasExpiry ? .max : record.expiry > shard.wall ? record.expiry : shard.wall + 50
  }

  /// Whether an earlier attempt of a waiting write has succeeded.
  mutating func wasGranted(_ operation: UnsafePointer<Operation>, group: [UInt8], _ shard: inout Shard) -> Bool {
    guard !group.isEmpty else { return firstResult(of: operation, &shard) != nil }
    var found: ConsumerGroup? = ConsumerGroup(GroupKeys(log: operation.pointee.key, group: group), shard.store)
    return found?.deliveries.held(by: operation.pointee.waiterID, at: shard.wall, shard.store).isEmpty == false
  }
}

extension Shard {
  /// See `ReplicationMutation`.
  enum QueueBug { case deliversHeldMessages, forgetsDeliveries }

  /// Whether a bug of the groups is planted.
  @inline(__always) func has(_ bug: QueueBug) -> Bool {
    #if DEBUG
      configuration.mutation == (bug == .forgetsDeliveries ? .forgetsDeliveries : .deliversHeldMessages)
    #else
      false
    #endif
  }
}
