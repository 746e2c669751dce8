import Wire

// Which writes that are sent again mustn't be answered as they were, since that would claim a key that others may have
// by now: a lock, say. Those have a condition and a time to live. Their claim is over with that time; and if they made
// the key, as soon as it is changed.
extension Keyspace {
  /// - Parameters:
  ///   - result: of the first attempt.
  ///   - written: when that was, in milliseconds since 1970.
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

  /// Of an atomic batch, one claim that is over is enough. What a later operation removes was never claimed.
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

  /// Whether a key that was written then still has the value of that moment.
  private mutating func isUnchanged(_ key: KeyRef, since revision: Revision, _ shard: inout Shard) -> Bool {
    // A batch writes its records in one run, of which this is the last.
    guard let tag = lookUp(key, shard)?.tag(in: revision.partition), tag.offset <= revision.offset else { return false }
    // Epoch 0 is one so old that it was forgotten.
    return tag.epoch == revision.epoch || revision.epoch == Epoch(0)
  }
}

extension OperationLayout {
  /// The conditions on what a key has.
  fileprivate static var claims: UInt16 { revisionCondition | matchCondition | noneMatchCondition }
}
