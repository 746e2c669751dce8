import Wire

// What the journal needs from the store.
extension Store {
  /// Appends those records of a journal entry that the log does not have yet. They count as committed.
  ///
  /// - Throws: `.full`, after which it can be called again, or `.tooLarge` if the records are malformed.
  mutating func load(_ records: UnsafeRawBufferPointer, upTo end: Offset, into id: PartitionID, time: UInt64)
    throws(StoreError)
  {
    guard end.rawValue < 1 << 48 else { throw .tooLarge }
    commit(id, upTo: end)
    // The first pass prefetches the slots that the second one needs.
    var start = 0
    while start < records.count {
      guard let record = try? RecordView(checkingLayout: UnsafeRawBufferPointer(rebasing: records[start...])),
        record.offset <= end
      else { throw .tooLarge }
      prefetch(partition(id).pointee.table.home(of: TableLayout.tag(record.hash)))
      start += record.room
    }
    start = 0
    while start < records.count {
      let record = RecordView(records.baseAddress! + start)
      start += record.room
      guard record.offset >= nextOffset(of: id) else { continue }
      if record.room > largestShared, record.isPut {
        try load(large: record, into: id, time: time)
      } else {
        try append(record, to: id, time: time)
      }
    }
    cover(id, upTo: end)
  }

  private mutating func load(large record: RecordView, into id: PartitionID, time: UInt64) throws(StoreError) {
    var staged = try stage(
      KeyRef(record, hash: record.hash), valueCapacity: record.value.count, contentType: record.storedContentType,
      for: .copy, time: time)
    staged.append(record.value)
    do { try append(record, value: staged, to: id, time: time) } catch {
      abandon(staged)
      throw error
    }
  }

  /// Keeps a partition from expiring and evicting keys, or lets it again, whether or not it is replicated.
  mutating func setPassive(_ isPassive: Bool, _ id: PartitionID) {
    let p = partition(id)
    guard p.pointee.isPassive != isPassive else { return }
    p.pointee.isPassive = isPassive
    (policies.areLimitsStale, hand.barrenAt) = (true, nil)
    updateDue(p)
  }

  /// About how many bytes a new image of the partition takes in the journal, with its headers.
  func imageBytes(of id: PartitionID) -> Int { liveBytes(of: id) + partition(id).pointee.tombstones + 128 }
}
