import Basics
import Topology
import Wire

/// Executes operations on a core's keys, maps and logs, independently of connections, links and protocols.
///
/// It does not decide where or when an operation runs, and never waits. Follow-up work is reported in `events`.
package struct Keyspace: ~Copyable {
  enum Event: Equatable {
    /// The partition has a new result to replicate.
    case savedResult(PartitionID)
    /// A log in the partition changed, so its readers should be woken.
    case changedLog(PartitionID)
    /// This many bytes of messages were read.
    case readMessages(Int)
  }

  private let anchor = Anchor()
  var maps = MapTable()
  /// The results of writes with an idempotency key.
  var results = Dedup()
  /// Local copies of cached values that other nodes own.
  var cachedCopies = CopyTable()
  var events = EventQueue<Event>()
  /// When `releaseRemovals` is due (monotonic nanoseconds).
  var nextHoldReview = UInt64.max
  /// When `balanceResults` next forgets old results.
  var nextResultTrim = UInt64.max
  /// When a lack of memory for results may be logged again.
  var nextResultWarning: UInt64 = 0

  @inline(__always) var deadline: UInt64 { min(nextHoldReview, nextResultTrim) }

  func checkInvariants() -> String? {
    events.isEmpty ? results.checkInvariants() : "events of the keyspace were not handled"
  }

  /// The key's current record.
  @inline(__always)
  func lookUp(_ key: KeyRef, _ shard: borrowing Shard) -> RecordView? {
    let record = shard.store.find(key, now: shard.wall)
    return key.isCached ? cached(record, key, shard) : record
  }

  /// A cached record is valid only at its owner and in the epoch in which it was written. Other nodes may have a copy.
  @inline(never)
  private func cached(_ record: RecordView?, _ key: KeyRef, _ shard: borrowing Shard) -> RecordView? {
    guard shard.cluster.routes.owns(key.partition) else {
      return cachedCopies.find(key, monotonic: shard.monotonic, wall: shard.wall)
    }
    guard let record, record.epoch == shard.store.epoch(of: key.partition) else { return nil }
    return record
  }

  /// Whether a record belongs in listings and snapshots.
  func isListed(_ record: RecordView, in partition: PartitionID, _ shard: borrowing Shard) -> Bool {
    guard KeyRef.isCache(record.map) else { return true }
    return shard.cluster.routes.owns(partition) && record.epoch == shard.store.epoch(of: partition)
  }

  /// When the value that an operation writes expires; 0 for never.
  ///
  /// The operation's options take precedence. Otherwise edits keep the expiry and other writes get the map's default.
  ///
  /// - Parameter current: the expiry of the key's value; nil if it has none.
  @inline(__always)
  func expiry(of operation: UnsafePointer<Operation>, replacing current: UInt64?, _ shard: borrowing Shard) -> UInt64 {
    if operation.pointee.hasOptions {
      let (bounds, timeToLive) = (operation.pointee.options.bounds, operation.pointee.options.timeToLive)
      if let current, bounds?.keepsExpiry == true {
        return shard.store.inheritedExpiry(current, of: operation.pointee.key, now: shard.wall)
      }
      if timeToLive > 0 {
        #if DEBUG
          if shard.configuration.mutation == .neverExpires { return shard.wall &+ 10 * timeToLive }
          if shard.configuration.mutation == .expiresEarly { return shard.wall &+ max(timeToLive / 10, 1) }
        #endif
        return shard.wall &+ timeToLive
      }
      if bounds?.isLasting == true { return 0 }
    }
    if let current, operation.pointee.kind != .put {
      return shard.store.inheritedExpiry(current, of: operation.pointee.key, now: shard.wall)
    }
    return defaultExpiry(of: operation.pointee.key, shard)
  }

  /// The expiry that the map's settings give a new value; 0 for never.
  @inline(__always)
  func defaultExpiry(of key: KeyRef, _ shard: borrowing Shard) -> UInt64 {
    maps.isEmpty ? 0 : maps.expiry(of: key, now: shard.wall)
  }
}

extension Shard {
  /// The record that the result of a write depends on: its own, or the log's last if it wrote none.
  func basis(of result: OperationResult, in partition: PartitionID) -> Revision {
    result.hasRevision ? result.revision : lastRevision(in: partition)
  }

  /// The result of an operation relayed to the wrong node. Its revision carries the partition's epoch and the topology
  /// version known to this node.
  mutating func wrongOwner(_ partition: PartitionID) -> OperationResult {
    metrics.count(.wrongOwner)
    var result = OperationResult(.wrongOwner)
    result.hasRevision = true
    let epoch = cluster.routes.entries.isEmpty ? Epoch(0) : cluster.routes.entries[Int(partition.rawValue)].epoch
    result.revision = Revision(partition: partition, epoch: epoch, offset: Offset(cluster.routes.version))
    return result
  }

  /// The same from an owner that has waited in vain for its lease. It names no version, since it may still be the
  /// owner.
  mutating func possiblyDeposed(_ partition: PartitionID) -> OperationResult {
    var result: OperationResult = wrongOwner(partition)
    guard cluster.routes.owns(partition) else { return result }
    result.revision = Revision(partition: partition, epoch: result.revision.epoch, offset: .none)
    return result
  }

  /// An injected bug for mutation testing: `min-revision` is ignored.
  @inline(__always) var forgetsRevision: Bool {
    #if DEBUG
      configuration.mutation == .forgetsRevision
    #else
      false
    #endif
  }
}

extension KeyRef {
  /// The key of an operation on a whole partition. Its bytes are a mark and a prefix, and its hash is the partition's.
  package static func listing(_ map: UnsafeRawBufferPointer, _ key: UnsafeRawBufferPointer, _ partition: PartitionID)
    -> KeyRef
  {
    let start = key.baseAddress!
    let isDefault = map.isEmpty || map.equals("default")
    return KeyRef(
      map: map.baseAddress ?? start, mapCount: isDefault ? 0 : map.count, key: start, keyCount: key.count,
      hash: UInt64(partition.rawValue) << 54)
  }
}
