import Wire

// Queries on the records that uncommitted ones have replaced. See `Store+Replication`.
extension Store {
  /// Whether a record that may be taken back replaced this one.
  func isVictim(_ p: UnsafeMutablePointer<Partition>, _ record: RecordView) -> Bool {
    guard p.pointee.committed < p.pointee.nextOffset &- 1 else { return false }
    let id = segmentOfPage[Int(position(record)) >> (PageAllocator.pageShift - 3)]
    return segments[Int(id)].victims > 0 && replacement(p, of: record) != nil
  }

  /// The offset of the record that replaced this one and may be taken back; nil if there is none.
  func replacement(_ p: UnsafeMutablePointer<Partition>, of record: RecordView) -> UInt64? {
    guard p.pointee.committed != .max else { return nil }
    var offset = p.pointee.committed &+ 1
    while offset < p.pointee.nextOffset {
      if p.pointee.victims[offset].position == position(record) { return offset }
      offset += 1
    }
    return nil
  }

  /// Whether a record that may be taken back has replaced or removed a value of this key.
  func hasUncommittedChange(of key: KeyRef) -> Bool {
    var isFound: Bool = false
    visitVictims(of: key.partition) {
      isFound = isFound || $0.matches(map: key.map, mapCount: key.mapCount, key: key.key, keyCount: key.keyCount)
    }
    return isFound
  }

  /// Visits the records that a rollback may bring back.
  func visitVictims(of id: PartitionID, _ body: (RecordView) -> Void) {
    let p: UnsafeMutablePointer<Partition> = partition(id)
    for offset in p.pointee.nextOffset - UInt64(uncommitted(id))..<p.pointee.nextOffset {
      if case let position = p.pointee.victims[offset].position, position != 0 { body(record(position)) }
    }
  }

  /// How many victims lie in a segment, counted.
  func victims(_ p: UnsafeMutablePointer<Partition>, in id: Segment.ID) -> UInt32 {
    guard p.pointee.committed != .max else { return 0 }
    var sum: UInt32 = 0
    var offset = p.pointee.committed + 1
    while offset < p.pointee.nextOffset {
      let victim = p.pointee.victims[offset].position
      if victim != 0, segmentOfPage[Int(victim) >> (PageAllocator.pageShift - 3)] == id { sum += 1 }
      offset += 1
    }
    return sum
  }
}
