import Wire

// The index of named maps. Only a key of such a map that comes into the table or leaves it concerns the index: a value
// that replaces another doesn't, nor does the map `default`.
extension Store {
  /// Slots that one step of rebuilding a lost index reads.
  private static var rebuildSlice: Int { 4096 }

  @inline(__always)
  func index(_ p: UnsafeMutablePointer<Partition>) -> UnsafeMutablePointer<MapIndex> { indexes + (p - partitions) }

  /// Notes a key of a named map that the table has now.
  @inline(never)
  mutating func noteKey(_ p: UnsafeMutablePointer<Partition>, _ key: KeyRef) {
    index(p).pointee.keys += 1
    let number = MapIndex.number(key.map, key.mapCount)
    let name = UnsafeRawBufferPointer(start: key.map, count: key.mapCount)
    mapCounts.add(name, number: number, partition: p - partitions)
    guard index(p).pointee.state != .lost else { return }
    _ = addEntry(number | TableLayout.tag(key.hash), p)
  }

  /// Notes that a key of a named map leaves the table.
  @inline(never)
  mutating func noteRemoval(_ p: UnsafeMutablePointer<Partition>, of record: RecordView) {
    index(p).pointee.keys -= 1
    mapCounts.remove(record.map, partition: p - partitions)
  }

  /// Returns false, and drops the whole index, if there is no memory for the entry.
  private mutating func addEntry(_ entry: UInt64, _ p: UnsafeMutablePointer<Partition>) -> Bool {
    let index = index(p)
    var leaf = index.pointee.leafIndex(of: entry)
    if index.pointee.leaves.isEmpty || index.pointee.leaves[leaf].count == index.pointee.leaves[leaf].capacity {
      guard makeRoom(inLeaf: leaf, p) else {
        loseIndex(index)
        return false
      }
      leaf = index.pointee.leafIndex(of: entry)
    }
    index.pointee.leaves[leaf].append(entry)
    return true
  }

  /// Drops the stale entries of a full leaf; grows or splits it if they were few. Returns false if it is still full.
  private mutating func makeRoom(inLeaf position: Int, _ p: UnsafeMutablePointer<Partition>) -> Bool {
    let index = index(p)
    guard !index.pointee.leaves.isEmpty else {
      guard let first = newLeaf(bound: 0, pages: 1) else { return false }
      index.pointee.leaves.append(first)
      return true
    }
    growthWork += index.pointee.leaves[position].cleaningWork
    index.pointee.leaves[position].dropStale(p.pointee.table)
    let leaf = index.pointee.leaves[position]
    guard leaf.count >= leaf.capacity / 4 * 3 else { return true }
    let grown = leaf.pages + max(1, leaf.pages / 4)
    let hasGrown = grown > geometry.indexLeafPages ? split(leaf: position, p) : resize(leaf: position, pages: grown, p)
    return hasGrown || leaf.count < leaf.capacity
  }

  /// Moves the upper part of a sorted leaf to a new one. The parts are unequal, so that the leaves of a large map don't
  /// all fill up in the same turn.
  private mutating func split(leaf position: Int, _ p: UnsafeMutablePointer<Partition>) -> Bool {
    let index = index(p)
    let old = index.pointee.leaves[position]
    let (kept, moved) = (old.count * 5 / 8, old.count - old.count * 5 / 8)
    guard var new = newLeaf(bound: old.entries[kept], pages: Store.leafPages(count: moved)) else { return false }
    new.entries.update(from: old.entries + kept, count: moved)
    (new.count, new.sorted) = (moved, moved)
    index.pointee.leaves[position].count = kept
    index.pointee.leaves[position].sorted = kept
    index.pointee.leaves.insert(new, at: position + 1)
    return true
  }

  private mutating func resize(leaf position: Int, pages count: Int, _ p: UnsafeMutablePointer<Partition>) -> Bool {
    let old = index(p).pointee.leaves[position]
    guard var new = newLeaf(bound: old.bound, pages: count) else { return false }
    new.entries.update(from: old.entries, count: old.count)
    (new.count, new.sorted) = (old.count, old.sorted)
    index(p).pointee.leaves[position] = new
    free(old)
    return true
  }

  /// Pages for this many entries and a quarter more.
  private static func leafPages(count: Int) -> Int { PageAllocator.pages(8 * (count + count / 4 + 1)) }

  /// Whether an index may take this many more pages. The last of the memory is for values, unless they are evicted.
  private func indexMayTake(_ count: Int) -> Bool { fits(isEvicting ? count : count + sharePages / 16) }

  private mutating func newLeaf(bound: UInt64, pages count: Int) -> IndexLeaf? {
    guard indexMayTake(count), let run = takePages(atLeast: count, preferring: count, for: .write) else { return nil }
    indexPages += count
    let entries = address(page: run.lowerBound).bindMemory(to: UInt64.self, capacity: count * IndexLeaf.entriesPerPage)
    return IndexLeaf(bound: bound, entries: entries, pages: count)
  }

  private mutating func free(_ leaf: IndexLeaf) {
    pages.free(page(of: leaf.entries), count: leaf.pages)
    indexPages -= leaf.pages
  }

  // MARK: Returning memory

  /// Frees all entries. The partition does without until a listing finds memory to rebuild them.
  private mutating func loseIndex(_ index: UnsafeMutablePointer<MapIndex>) {
    for leaf in index.pointee.leaves { free(leaf) }
    index.pointee = MapIndex(keys: index.pointee.keys, state: index.pointee.keys == 0 ? .complete : .lost)
  }

  /// Gives indexes up until so many pages fit.
  mutating func loseIndexes(until count: Int, for claim: Claim) {
    guard indexPages > 0, !fits(count, for: claim) else { return }
    for part in 0..<partitionTotal where !indexes[part].leaves.isEmpty {
      loseIndex(indexes + part)
      if fits(count, for: claim) { return }
    }
  }

  /// Starts to return the memory that the index no longer needs.
  mutating func shrinkIndex(_ p: UnsafeMutablePointer<Partition>) {
    let index = index(p)
    guard index.pointee.keys > 0 else { return loseIndex(index) }
    let pages = index.pointee.pages
    guard index.pointee.compactionCursor == nil, pages > index.pointee.leaves.count,
      index.pointee.keys * 4 < pages * IndexLeaf.entriesPerPage
    else { return }
    index.pointee.compactionCursor = 0
    scheduleCompaction(p)
  }

  /// Shrinks or removes the next leaf. Returns the work done, in bytes; nil if nothing is left to do.
  mutating func compactIndex(_ p: UnsafeMutablePointer<Partition>) -> Int? {
    let index = index(p)
    guard let position = index.pointee.compactionCursor, position < index.pointee.leaves.count else {
      index.pointee.compactionCursor = nil
      return nil
    }
    let work = index.pointee.leaves[position].cleaningWork
    index.pointee.leaves[position].dropStale(p.pointee.table)
    let leaf = index.pointee.leaves[position]
    guard leaf.count > 0 else {
      free(index.pointee.leaves.remove(at: position))
      return work
    }
    let wanted = Store.leafPages(count: leaf.count)
    if wanted < leaf.pages { _ = resize(leaf: position, pages: wanted, p) }
    index.pointee.compactionCursor = position + 1
    return work
  }

  /// Forgets all keys: the partition is emptied.
  mutating func clearIndex(_ p: UnsafeMutablePointer<Partition>) {
    if index(p).pointee.keys > 0 { mapCounts.clear(partition: p - partitions) }
    index(p).pointee.keys = 0
    loseIndex(index(p))
  }

  // MARK: Rebuilding

  /// Does one step of rebuilding an index that was lost, if there is memory for all of it. Returns the slots read.
  mutating func rebuildIndex(_ p: UnsafeMutablePointer<Partition>) -> Int {
    let index = index(p)
    if index.pointee.state == .lost, indexMayTake(2 * Store.leafPages(count: index.pointee.keys)) {
      index.pointee.state = .rebuilding(nextTag: 0)
    }
    guard case .rebuilding(var tag) = index.pointee.state else { return 0 }
    var slots = p.pointee.table.slots(from: tag)
    var visited = 0
    while let word = slots.next() {
      if visited >= Store.rebuildSlice && TableLayout.tag(of: word) != tag {
        index.pointee.state = .rebuilding(nextTag: TableLayout.tag(of: word))
        return visited
      }
      tag = TableLayout.tag(of: word)
      visited += 1
      prefetchRecord(of: slots.lookahead)
      let record = self.record(of: word)
      guard record.mapCount > 0 else { continue }
      guard addEntry(MapIndex.number(record.map.baseAddress!, record.mapCount) | tag, p) else { return visited }
    }
    index.pointee.state = .complete
    return visited
  }

  /// What is wrong with a partition's index; nil if nothing is.
  func checkIndex(_ p: UnsafeMutablePointer<Partition>) -> String? {
    let index = index(p).pointee
    var known = Set<UInt64>()
    for (position, leaf) in index.leaves.enumerated() {
      for offset in 0..<leaf.count {
        let entry = leaf.entries[offset]
        if offset > 0, offset < leaf.sorted, entry <= leaf.entries[offset - 1] { return "the index is out of order" }
        if index.leafIndex(of: entry) != position { return "an entry of the index is in another leaf" }
        known.insert(entry)
      }
    }
    var keys = 0
    var maps: [UInt64: UnsafeRawBufferPointer] = [:]
    for word in p.pointee.table.slots() {
      let record = self.record(of: word)
      guard record.mapCount > 0 else { continue }
      keys += 1
      let entry = MapIndex.number(record.map.baseAddress!, record.mapCount) | TableLayout.tag(of: word)
      maps[entry & ~TableLayout.tagMask] = record.map
      if index.state == .complete, !known.contains(entry) { return "entry \(entry) is missing in the index" }
    }
    var counted = mapCounts.untrackedKeys(partition: p - partitions)
    for map in maps.values { counted += mapCounts.keys(of: map, partition: p - partitions) }
    if counted != keys { return "\(keys) keys of named maps, but their maps count \(counted)" }
    return keys == index.keys ? nil : "\(keys) keys of named maps, counted \(index.keys)"
  }
}
