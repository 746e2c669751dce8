import Wire

// Insertions into a partition's table and removals from it, and the memory for its rebuilds.
extension Store {
  // MARK: Inserting and removing

  /// Finds the key's slot, or where it goes; for a new key, grows or splits its chunk if necessary. It never cleans, so
  /// records stay where they are.
  ///
  /// - Parameter isAccepted: the key was accepted before, by the owner or by this store. It is refused only if no slot
  ///   can be had even from the reserve.
  @inline(never)
  mutating func locate(
    _ p: UnsafeMutablePointer<Partition>, _ key: KeyRef, isAccepted: Bool = false
  ) throws(StoreError) -> KeyTable.Probe {
    let tag = TableLayout.tag(key.hash)
    while true {
      let index = p.pointee.table.chunkIndex(of: tag)
      let chunk = p.pointee.table[index]
      var slot = chunk.slots + chunk.home(of: tag)
      while slot.pointee != 0 && TableLayout.tag(of: slot.pointee) < tag { slot += 1 }
      let first = slot
      while slot.pointee != 0 && TableLayout.tag(of: slot.pointee) == tag {
        let record = self.record(of: slot.pointee)
        if record.matches(map: key.map, mapCount: key.mapCount, key: key.key, keyCount: key.keyCount) {
          return KeyTable.Probe(slot: slot, gap: nil)
        }
        slot += 1
      }
      if slot - first >= (isAccepted ? TableLayout.maximumReplicatedRun : TableLayout.maximumRun) { throw .collision }
      var gap = slot
      while gap.pointee != 0 { gap += 1 }
      let hasGap = chunk.canFill(gap)
      if hasGap && !chunk.isFull && !chunk.isCrowded(inserting: tag, at: slot, gap: gap) {
        return KeyTable.Probe(slot: slot, gap: gap)
      }
      let goal: TableBuilder.Goal = chunk.isFull ? .resize(adding: 1) : .split
      if rebuild(p, index..<index + 1, goal, for: isAccepted ? .removal : .copy) { continue }
      guard isAccepted && hasGap else { throw .full }
      return KeyTable.Probe(slot: slot, gap: gap)
    }
  }

  /// Gives a new key the slot that `locate` found.
  @inline(__always)
  mutating func insertSlot(
    _ p: UnsafeMutablePointer<Partition>, _ key: KeyRef, _ record: RecordView, at slot: UnsafeMutablePointer<Slot>,
    gap: UnsafeMutablePointer<Slot>
  ) {
    let word = TableLayout.tag(key.hash) &<< TableLayout.tagShift | position(record)
    if p.pointee.table.insert(word, at: slot, gap: gap) { scheduleCompaction(p) }
    addToCount(1)
    if key.mapCount > 0 { noteKey(p, key) }
    countBytes(record.room, of: record.map, p)
    if ordered.count > 0 { updateIndexes(from: nil, to: record, p) }
  }

  /// Empties a slot. Those after it in its chunk may move back by one.
  mutating func deleteSlot(_ p: UnsafeMutablePointer<Partition>, _ slot: UnsafeMutablePointer<Slot>) {
    let record = record(of: slot.pointee)
    countBytes(-record.room, of: record.map, p)
    if record.mapCount > 0 { noteRemoval(p, of: record) }
    if ordered.count > 0 { updateIndexes(from: record, to: nil, p) }
    if p.pointee.table.remove(slot) { scheduleCompaction(p) }
    addToCount(-1)
    // The end of a sweep shrinks it.
    if !p.pointee.table.isSplit && p.pointee.table[0].isOversized { enqueue(p) }
  }

  // MARK: Rebuilding

  /// Pages that the chunk of this hash needs to take one more key; 0 if it isn't full.
  func pagesToGrow(_ p: UnsafeMutablePointer<Partition>, for hash: UInt64) -> Int {
    let chunk = p.pointee.table.chunk(of: TableLayout.tag(hash))
    return chunk.isFull ? tablePages(count: Int(chunk.count) + 1) : 0
  }

  /// Pages of a chunk that is built for this many keys. Beyond the smallest it has a size that segments have, since
  /// they are to reuse its pages.
  func tablePages(count: Int) -> Int {
    let pages = TableLayout.pages(count: count)
    return pages < grain ? pages : logPages(pages << PageAllocator.pageShift)
  }

  /// Rebuilds one chunk, or two siblings. Returns false, and changes nothing, if there is no memory or the siblings
  /// don't fit into one chunk.
  @inline(never)
  mutating func rebuild(
    _ p: UnsafeMutablePointer<Partition>, _ old: Range<Int>, _ goal: TableBuilder.Goal, for claim: Claim = .removal
  ) -> Bool {
    tableBuilder.plan(replacing: old, of: p.pointee.table, goal, grain: grain)
    guard old.count == 1 || tableBuilder.chunks.count == 1 else { return false }
    guard fits(tableBuilder.pages, for: claim) else {
      requestedPages = max(requestedPages, tableBuilder.pages)
      return false
    }
    var keys = 0
    for index in tableBuilder.chunks.indices {
      let chunk = tableBuilder.chunks[index]
      guard chunk.pages > 0 else { continue }
      guard let run = pages.allocate(atLeast: chunk.pages, preferring: chunk.pages) else {
        for filled in 0..<index { free(tableBuilder.chunks[filled]) }
        return false
      }
      tableBuilder.fill(
        index, first: keys, into: address(page: run.lowerBound).bindMemory(to: Slot.self, capacity: chunk.slotCount))
      keys += Int(chunk.count)
    }
    for index in old { free(p.pointee.table[index]) }
    p.pointee.table.replace(old, with: tableBuilder.chunks, geometry: geometry)
    rebuiltKeys += keys
    growthWork += Self.allocationWork + 16 * keys
    return true
  }

  private mutating func free(_ chunk: TableChunk) {
    if chunk.pages > 0 { pages.free(page(of: chunk.slots), count: chunk.pages) }
  }

  /// Shrinks a table that isn't split, if most of it is empty.
  mutating func shrinkTable(_ p: UnsafeMutablePointer<Partition>) {
    if !p.pointee.table.isSplit && p.pointee.table[0].isOversized { _ = rebuild(p, 0..<1, .resize(adding: 0)) }
  }

  /// Merges or shrinks the next chunk of a split table that needs it. Returns the work done, in bytes; nil if nothing
  /// is left to do.
  mutating func compactTable(_ p: UnsafeMutablePointer<Partition>) -> Int? {
    guard let directory = p.pointee.table.directory, let pending = directory.pointee.pending else { return nil }
    let index = directory.pointee.index(of: pending.lowerBound)
    let chunk = directory.pointee.chunks[index]
    var work = 64
    if let siblings = directory.pointee.mergeableSiblings(index) {
      work += 8 * directory.pointee.charge(siblings)
      // The merged chunk is examined next: it may merge with its own sibling.
      if rebuild(p, siblings, .resize(adding: 0)) {
        if !p.pointee.table.isSplit { shrinkIndex(p) }
        return work
      }
    }
    directory.pointee.pending = chunk.range.end < pending.upperBound ? chunk.range.end..<pending.upperBound : nil
    if chunk.isOversized, rebuild(p, index..<index + 1, .resize(adding: 0)) { work += 8 * chunk.slotCount }
    return work
  }

  /// Frees the whole table.
  mutating func clearTable(_ p: UnsafeMutablePointer<Partition>) {
    for index in 0..<p.pointee.table.chunkCount { free(p.pointee.table[index]) }
    addToCount(-p.pointee.table.count)
    ordered.clear(partition: Int(id(p).rawValue))
    countBytes(-.max, of: UnsafeRawBufferPointer(start: nil, count: 0), p)
    policies.areLimitsStale = true
    p.pointee.table.deallocate()
    p.pointee.table = KeyTable()
  }
}
