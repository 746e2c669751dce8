import Wire

/// What a snapshot says anew of keys that changed while it was made: what is further ahead in it of these keys doesn't
/// count. It points into the snapshot, which must stay where it is.
package struct SnapshotChanges: @unchecked Sendable {
  /// A key, where some record has it.
  private struct Key: Hashable {
    let record: RecordView

    static func == (one: Key, other: Key) -> Bool {
      let (map, key) = (other.record.map, other.record.key)
      return one.record.matches(
        map: map.baseAddress!, mapCount: map.count, key: key.baseAddress!, keyCount: key.count)
    }
    func hash(into hasher: inout Hasher) { hasher.combine(record.hash) }
  }

  /// The last record that was noted of each key.
  private var newest: [Key: UnsafeRawPointer] = [:]
  /// Addresses between which no record counts, in their order.
  private var voids: [Range<UInt>] = []

  /// Logs that were trimmed or removed while they were read, and the offset of the block behind their last gap.
  var logStarts: [[UInt8]: Int] = [:]

  /// Nothing has changed.
  package init() {}

  /// Whether all records count.
  package var isEmpty: Bool { newest.isEmpty && voids.isEmpty && logStarts.isEmpty }

  /// Notes a record, which comes behind those that were noted before: earlier ones of its key don't count.
  mutating func note(_ record: RecordView) {
    newest.removeValue(forKey: Key(record: record))
    newest[Key(record: record)] = record.base
  }

  /// Notes that nothing counts that lies between two places, of which the second is behind all that was noted before.
  mutating func noteVoid(from start: UnsafeRawPointer, to end: UnsafeRawPointer) {
    var start = UInt(bitPattern: start)
    while let last = voids.last, last.upperBound >= start { start = min(start, voids.removeLast().lowerBound) }
    voids.append(start..<UInt(bitPattern: end))
  }

  /// Whether what a record of the snapshot says of its key still holds at the end of the snapshot.
  package func counts(_ record: RecordView) -> Bool {
    let place = UInt(bitPattern: record.base)
    var (low, high) = (0, voids.count)
    while low < high {
      let middle = (low + high) / 2
      if voids[middle].upperBound <= place { low = middle + 1 } else { high = middle }
    }
    if low < voids.count, voids[low].contains(place) { return false }
    return newest.isEmpty || newest[Key(record: record)].map { $0 <= record.base } ?? true
  }
}

/// The values of keys in a block, without those that don't count if the changes are known.
package struct SnapshotRecords {
  private var records: RecordCursor
  private let changes: SnapshotChanges?
  private let modes: SnapshotModes

  init(_ records: RecordCursor, _ changes: SnapshotChanges?, _ modes: SnapshotModes) {
    self.modes = modes
    self.records = records
    self.changes = changes
  }

  /// The next record that gives its key a value.
  package mutating func next() -> RecordView? {
    while let record = records.next() {
      if record.isPut, changes?.counts(record) != false, modes.shows(record) { return record }
    }
    return nil
  }
}
