import Wire

// The queries on ordered logs that need no shard.
extension Store {
  /// The settings of a log, which need not exist.
  func logSettings(_ key: KeyRef) -> LogSettings {
    if let record: RecordView = peek(key) { return LogSettings(record.value) }
    return LogSettings(startingAt: messageLog(key.name, in: key.partition)?.pointee.removals.last?.end ?? 1)
  }

  /// The first position retained under the log's limits.
  func firstKept(
    _ log: UnsafeMutablePointer<MessageLog>, _ settings: LogSettings, end: UInt64, now: UInt64
  ) -> UInt64 {
    var first = max(settings.first, log.pointee.first)
    // Only `Keyspace.trim` knows what the groups have finished.
    guard settings.groups == .absent else { return min(first, end) }
    if settings.messages > 0, end > settings.messages { first = max(first, end - settings.messages) }
    if settings.age > 0, now > settings.age {
      let oldest = now - settings.age
      first = max(first, firstPosition(of: log) { $0.time >= oldest })
    }
    return min(first, end)
  }

  /// The name of the partition's first log that sorts after `last`.
  mutating func nextLog(in id: PartitionID, behind last: UnsafeRawBufferPointer, now: UInt64) -> [UInt8]? {
    var next: UnsafeRawBufferPointer?
    func look(at name: UnsafeRawBufferPointer) {
      guard last.lexicographicallyPrecedes(name), next.map(name.lexicographicallyPrecedes) ?? true else { return }
      next = name
    }
    visitLogs(in: id) { look(at: UnsafeRawBufferPointer($0.pointee.name)) }
    // A log without messages may still have settings.
    var records = RecordList()
    _ = list(
      map: UnsafeRawBufferPointer(start: KeyRef.logMark.utf8Start, count: 1),
      prefix: UnsafeRawBufferPointer(start: nil, count: 0), from: ListCursor(partition: id, tag: 0), maximumKeys: .max,
      maximumSlots: .max, before: id.rawValue + 1, now: now, into: &records)
    for index in 0..<records.count { look(at: records[index].key) }
    return next.map { [UInt8]($0) }
  }
}
