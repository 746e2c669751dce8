import Basics
import Wire

// Detects retries whose saved result must not be replayed, because it would claim a key (such as a lock) that another
// client may now hold. This applies to conditional writes with a time to live. The claim lapses when that time expires
// or, if the write created the key, as soon as the key changes.
extension Keyspace {
  /// - Parameters:
  ///   - result: the result of the first attempt.
  ///   - written: the time of the first attempt, in milliseconds since 1970.
  mutating func hasLapsed(
    _ result: OperationResult, _ operation: UnsafePointer<Operation>, written: UInt64, _ shard: inout Shard
  ) -> Bool {
    guard !result.status.isError else { return false }
    if operation.pointee.kind == .batch {
      return hasLapsed(batch: operation, result.revision, written: written, &shard)
    }
    let options = operation.pointee.options
    guard options.timeToLive > 0, options.ifMatch.count + options.ifNoneMatch.count > 0 else { return false }
    if shard.wall >= written &+ options.timeToLive { return true }
    return options.ifNoneMatch.count > 0 && !isUnchanged(operation.pointee.key, since: result.revision, &shard)
  }

  /// An atomic batch lapses if any of its claims has. A key deleted later in the batch is not claimed.
  private mutating func hasLapsed(
    batch: UnsafePointer<Operation>, _ revision: Revision, written: UInt64, _ shard: inout Shard
  ) -> Bool {
    let map = UnsafeRawBufferPointer(start: batch.pointee.key.map, count: batch.pointee.key.mapCount)
    var claims: [[UInt8]: (end: UInt64, isNew: Bool)] = [:]
    var rest = batch.pointee.body
    while rest.count > 0 {
      let view = OperationView(rest.baseAddress!)
      let record = view.record
      if view.operation == .delete {
        claims[[UInt8](record.key)] = nil
      } else if record.hasExpiry, view.conditions & OperationLayout.claims != 0 {
        let isNew = view.noneMatch != nil || view.revision == FrameRevision.absent
        claims[[UInt8](record.key)] = (written &+ record.expiry, isNew)
      }
      rest = UnsafeRawBufferPointer(rebasing: rest[FrameLayout.padded(view.length)...])
    }
    return claims.contains { key, claim in
      shard.wall >= claim.end
        || claim.isNew && key.withUnsafeBytes { !isUnchanged(KeyRef(map: map, key: $0), since: revision, &shard) }
    }
  }

  /// Whether the key still has the value that was written at `revision`.
  private mutating func isUnchanged(_ key: KeyRef, since revision: Revision, _ shard: inout Shard) -> Bool {
    // A batch writes its records in one run, and `revision` is that of the last.
    guard let tag = lookUp(key, shard)?.tag(in: revision.partition), tag.offset <= revision.offset else { return false }
    // Epoch 0 stands for an epoch too old to be in the history.
    return tag.epoch == revision.epoch || revision.epoch == Epoch(0)
  }
}

extension OperationLayout {
  /// The conditions on a key's current value.
  fileprivate static var claims: UInt16 { revisionCondition | matchCondition | noneMatchCondition }
}
