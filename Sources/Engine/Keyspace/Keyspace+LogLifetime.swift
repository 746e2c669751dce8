import Basics
import Topology
import Wire

// Creates and deletes logs.
//
// Cursors tell the lives of a log apart by `LogSettings.base`, so a deleted log keeps a settings record at first. That
// record expires if its partition has a *witness*: another log's permanent record with a base. In such a partition, new
// logs take their base from the partition's offset, which is above all positions that were forgotten.
extension Keyspace {
  /// Milliseconds for which the settings of a deleted log stay, so that its waiting readers find them.
  private static var deletedLogLifetime: UInt64 { 2000 }

  /// Prepares a write to a log that may be new or deleted, and returns its settings.
  @inline(never)
  mutating func createLog(_ key: KeyRef, _ shard: inout Shard) throws(StoreError) -> LogSettings {
    var settings: LogSettings = logSettings(key, shard)
    if let record: RecordView = shard.store.peek(key) {
      guard record.hasExpiry else { return settings }
    } else if settings.base == 0 {
      guard end(of: key, settings, shard) == 1, !shard.cluster.isRestoring,
        hasWitness(beside: key, within: 16, &shard) != false
      else { return settings }
      settings = LogSettings(startingAt: shard.store.nextOffset(of: key.partition).rawValue + 1)
    }
    try put(settings, key, &shard)
    return settings
  }

  /// Deletes the messages before a position, and the log's limits.
  mutating func deleteLog(_ key: KeyRef, end: UInt64, _ shard: inout Shard) throws(StoreError) -> PutResult {
    // The positions of a restored log may exceed the offsets.
    let mayForget: Bool =
      shard.cluster.permits(.reclaimedNames) && end <= shard.store.nextOffset(of: key.partition).rawValue
      && (end == 1 || hasWitness(beside: key, within: 256, &shard) == true)
    return try put(
      LogSettings(startingAt: end), key, expiry: mayForget ? shard.wall + Self.deletedLogLifetime : 0, &shard)
  }

  /// Nil if there is none among the first settings records of the partition, and more follow.
  private func hasWitness(beside key: KeyRef, within limit: Int, _ shard: inout Shard) -> Bool? {
    let map: UnsafeRawBufferPointer = UnsafeRawBufferPointer(start: key.map, count: key.mapCount)
    if shard.store.partitionsWithKeys(of: map, among: PartitionSet([Int(key.partition.rawValue)])).isEmpty {
      return false
    }
    var cursor: ListCursor? = ListCursor(partition: key.partition, tag: 0)
    var records: RecordList = RecordList(capacity: 16)
    while let from: ListCursor = cursor, records.count < limit, records.slots < 16 * limit {
      let start: Int = records.count
      cursor = shard.store.list(
        map: map, prefix: UnsafeRawBufferPointer(start: nil, count: 0), from: from, maximumKeys: 8, maximumSlots: 256,
        before: key.partition.rawValue + 1, now: 0, into: &records)
      for index in start..<records.count where !records[index].hasExpiry && !records[index].key.elementsEqual(key.name)
      {
        if LogSettings(records[index].value).base > 0 { return true }
      }
    }
    return cursor == nil ? false : nil
  }
}
