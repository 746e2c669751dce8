import Wire

extension Store {
  /// Visits about `count` records of a partition's table, starting at a tag, and subtracts their number. Returns the
  /// tag to continue from, or nil at the end of the table.
  @inline(__always)
  func visitRecords(of id: PartitionID, from start: UInt64, count: inout Int, _ visit: (RecordView) -> Void) -> UInt64?
  {
    var slots = partition(id).pointee.table.slots(from: start)
    var tag = start
    while let word = slots.next() {
      if count <= 0 && TableLayout.tag(of: word) != tag { return TableLayout.tag(of: word) }
      tag = TableLayout.tag(of: word)
      count -= 1
      prefetchRecord(of: slots.lookahead)
      visit(record(of: word))
    }
    return nil
  }

  /// Visits the records that have a segment of their own, including some that were replaced. `visit` returns a size in
  /// bytes; smaller records are skipped from then on without being read.
  func visitLargeRecords(_ visit: (RecordView) -> Int) {
    var least = 0
    for id in 1..<Int(segmentCount) {
      let segment = segments[id]
      guard segment.flags.contains([.exists, .large]), !segment.flags.contains(.zombie) else { continue }
      let (partition, first) = (partitions + Int(segment.partition), record(segment.start))
      let isOpen = partition.pointee.open == id
      let used = isOpen ? partition.pointee.cursor.map { UnsafeRawPointer($0) - first.base } ?? 0 : Int(segment.used)
      if used > max(least, Int(segment.dead)) { least = visit(first) }
    }
  }
}
