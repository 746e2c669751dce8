import Wire

/// Where a listing goes on: a tag of a partition. Stable whatever is written, grown or cleaned in between.
package struct ListCursor: Equatable, Sendable {
  /// The partition the next page starts in.
  package var partition: PartitionID
  /// The least tag that hasn't been listed of it.
  package var tag: UInt32
}

/// A reusable buffer of views of records.
package struct RecordList: ~Copyable {
  /// The views, valid until the store's next operation.
  package private(set) var records: UnsafeMutablePointer<RecordView>
  /// How many views there are.
  package private(set) var count = 0
  private var capacity: Int

  package init(capacity: Int = 256) {
    self.capacity = max(capacity, 1)
    records = .allocate(capacity: self.capacity)
  }

  deinit { records.deallocate() }

  /// The view at `index`, which must be below `count`.
  package subscript(index: Int) -> RecordView {
    precondition(index >= 0 && index < count)
    return records[index]
  }

  /// Slots a listing has visited since the last `removeAll`: records, and empty slots at a sixteenth each, which is
  /// about what they cost.
  package internal(set) var slots = 0
  /// The same of slots that might have been visited while an index was put in order. That is done once, whoever lists.
  package internal(set) var sortedSlots = 0
  /// Whether `bytes` counts values, too.
  package var showsValues = false
  /// Bytes of the keys of all views, and of the values if they are shown.
  package private(set) var bytes = 0

  /// Forgets all views, keeping the buffer.
  package mutating func removeAll() {
    count = 0
    slots = 0
    sortedSlots = 0
    bytes = 0
  }

  mutating func append(_ record: RecordView) {
    if count == capacity {
      let grown = UnsafeMutablePointer<RecordView>.allocate(capacity: 2 * capacity)
      grown.update(from: records, count: count)
      records.deallocate()
      records = grown
      capacity *= 2
    }
    records[count] = record
    count += 1
    bytes += record.keyCount + (showsValues ? record.value.count : 0)
  }
}

extension Store {
  /// What a page of keys is to have, and what was done for it.
  private struct Page {
    let map: UnsafeRawBufferPointer
    let prefix: UnsafeRawBufferPointer
    let now: UInt64
    let lastCount: Int
    let maximumSlots: Int
    let maximumBytes: Int
    /// Whether the keys of all maps are wanted.
    var isOfAll = false
    /// The tag before which a page of the table ends.
    var endTag = UInt64.max
    var visited = 0
    var empty = 0
    var sorted = 0
    /// Every page gets somewhere, be its bounds ever so small.
    var hasMoved = false
    var previous: UInt64?

    var slots: Int { visited + empty / 16 }

    func isFull(_ list: borrowing RecordList) -> Bool {
      slots + sorted > maximumSlots || list.count >= lastCount || list.bytes >= maximumBytes
    }
  }

  /// One page of the keys of a map whose names start with a prefix, in order of partition and tag.
  ///
  /// A key that exists throughout a listing comes exactly once: it keeps its tag, and all keys of one tag come in the
  /// same page, which may therefore exceed `maximumKeys` and `maximumSlots` by `TableLayout.maximumRun`, and
  /// `maximumBytes` of keys, or of keys and values, by as many. Expired keys don't come. An empty slot counts as a
  /// sixteenth of one, and so does a partition that has nothing of the map. Adds the keys' records to `list`; answers
  /// where the next page starts, nil after the last partition, which is this core's last or the one before `end`.
  package mutating func list(
    map: UnsafeRawBufferPointer, prefix: UnsafeRawBufferPointer, from cursor: ListCursor, maximumKeys: Int,
    maximumSlots: Int, maximumBytes: Int = .max, before end: UInt16 = UInt16(partitionCount), now: UInt64,
    into list: inout RecordList
  ) -> ListCursor? {
    var page = Page(
      map: map, prefix: prefix, now: now, lastCount: list.count + maximumKeys, maximumSlots: maximumSlots,
      maximumBytes: maximumBytes)
    var index = max(Int(cursor.partition.rawValue) - firstPartition, 0)
    var tag = Int(cursor.partition.rawValue) < firstPartition ? 0 : UInt64(cursor.tag)
    let last = min(partitionTotal, Int(end) - firstPartition)
    let number = map.baseAddress.map { MapIndex.number($0, map.count) } ?? 0
    defer {
      list.slots += page.slots
      list.sortedSlots += page.sorted
    }
    while index < last {
      let p = partitions + index
      let keys = self.index(p).pointee.keys
      page.previous = nil
      var next: UInt64?
      if keys == (map.isEmpty ? p.pointee.count : 0) {
        // Nothing of this map.
      } else {
        if !map.isEmpty { page.sorted += rebuildIndex(p) }
        let isIndexed = !map.isEmpty && self.index(p).pointee.state == .complete
        next = isIndexed ? listIndex(p, number, tag, &page, into: &list) : listTable(p, tag, &page, into: &list)
      }
      if let next { return ListCursor(partition: id(p), tag: UInt32(next)) }
      page.empty += 1
      index += 1
      tag = 0
      page.hasMoved = true
      if index < last && page.isFull(list) {
        return ListCursor(partition: id(partitions + index), tag: 0)
      }
    }
    return nil
  }

  /// One page of all keys of a partition, whatever their maps, from a tag on: each exactly once, as those of `list`.
  /// Answers the tag that the next page starts with, nil behind the last key.
  func listAll(
    _ id: PartitionID, from tag: UInt32, before end: UInt64 = .max, maximumSlots: Int, maximumBytes: Int, now: UInt64,
    into list: inout RecordList
  ) -> UInt32? {
    let none = UnsafeRawBufferPointer(start: nil, count: 0)
    var page = Page(
      map: none, prefix: none, now: now, lastCount: .max, maximumSlots: maximumSlots, maximumBytes: maximumBytes)
    page.isOfAll = true
    page.endTag = end
    let p = partition(id)
    return p.pointee.count == 0 ? nil : listTable(p, UInt64(tag), &page, into: &list).map { UInt32($0) }
  }

  /// Goes through all slots of a partition from a tag on. Answers the tag before which the page ends, if it is full.
  private func listTable(
    _ p: UnsafeMutablePointer<Partition>, _ tag: UInt64, _ page: inout Page, into list: inout RecordList
  ) -> UInt64? {
    var slots = p.pointee.table.slots(from: tag)
    let empty = page.empty
    defer { page.empty = empty + slots.skipped }
    while let word = slots.next() {
      page.empty = empty + slots.skipped
      page.visited += 1
      prefetchRecord(of: slots.lookahead)
      let found = TableLayout.tag(of: word)
      if found >= page.endTag { return page.endTag }
      if found != page.previous && page.hasMoved && page.isFull(list) { return found }
      take(word, found, &page, into: &list)
    }
    return nil
  }

  /// The same for the slots that the index has of the map with this number.
  private func listIndex(
    _ p: UnsafeMutablePointer<Partition>, _ number: UInt64, _ tag: UInt64, _ page: inout Page,
    into list: inout RecordList
  ) -> UInt64? {
    guard tag <= TableLayout.tagMask else { return nil }
    let index = index(p)
    let first = index.pointee.leafIndex(of: number | tag)
    for position in first..<index.pointee.leaves.count {
      if position > first {
        let bound = index.pointee.leaves[position].bound
        guard bound & ~TableLayout.tagMask == number else { break }
        page.hasMoved = true
        if page.isFull(list) { return MapIndex.tag(of: bound) }
      }
      let next = listLeaf(&index.pointee.leaves[position], p.pointee.table, from: number | tag, &page, into: &list)
      if let next { return next }
    }
    return nil
  }

  private func listLeaf(
    _ leaf: inout IndexLeaf, _ table: KeyTable, from first: UInt64, _ page: inout Page, into list: inout RecordList
  ) -> UInt64? {
    let number = first & ~TableLayout.tagMask
    page.sorted += leaf.prepareListing(of: number)
    var stale = 0
    // So that the next listing doesn't pay for them again.
    defer {
      if stale > 16 {
        page.sorted += leaf.count / 4
        leaf.dropStale(table)
      }
    }
    for offset in leaf.firstIndex(from: first)..<leaf.sorted {
      let entry = leaf.entries[offset]
      guard entry & ~TableLayout.tagMask == number else { break }
      if offset + 4 < leaf.sorted {
        prefetchRecord(of: table.firstSlot(tag: MapIndex.tag(of: leaf.entries[offset + 4])).pointee)
      }
      let tag = MapIndex.tag(of: entry)
      if page.hasMoved && page.isFull(list) { return tag }
      var slot = table.firstSlot(tag: tag)
      page.visited += 1
      page.hasMoved = true
      if TableLayout.tag(of: slot.pointee) != tag { stale += 1 }
      while slot.pointee != 0 && TableLayout.tag(of: slot.pointee) == tag {
        take(slot.pointee, tag, &page, into: &list)
        slot += 1
      }
    }
    return nil
  }

  private func take(_ word: Slot, _ tag: UInt64, _ page: inout Page, into list: inout RecordList) {
    page.previous = tag
    page.hasMoved = true
    let record = self.record(of: word)
    let isWanted = page.isOfAll || matches(record, page.map, page.prefix)
    if isWanted, !hasExpired(record, at: page.now) { list.append(record) }
  }

  private func matches(_ record: RecordView, _ map: UnsafeRawBufferPointer, _ prefix: UnsafeRawBufferPointer) -> Bool {
    guard record.mapCount == map.count, record.keyCount >= prefix.count else { return false }
    let name = record.map.baseAddress!
    if let wanted = map.baseAddress, map.count > 0, !bytesEqual(name, wanted, map.count) { return false }
    if let wanted = prefix.baseAddress, prefix.count > 0 {
      return bytesEqual(name + map.count, wanted, prefix.count)
    }
    return true
  }
}
