import Topology
import Wire

// Builds ordered indexes on demand, keeps them equal to the tables, and gives their memory up for data.
extension Store {
  /// Whether an index can answer a query.
  enum IndexState {
    case ready(KeyTree)
    case building
    /// There is no memory for it.
    case unavailable
  }

  /// The work of one slice and of one change of a tree, in slots of a table.
  private static var indexSlice: Int { 4096 }
  private static var entryCost: Int { 40 }
  /// Every write to a map visits its indexes, so no more are made for prefixes beyond this.
  private static var indexesPerMap: Int { 64 }

  // MARK: Queries

  /// Returns an index for these partitions, and starts to build it if there is none.
  ///
  /// - Parameter mayBuild: whether the turn has time for a slice of that.
  mutating func orderedIndex(
    of map: UnsafeRawBufferPointer, _ order: KeyOrder, prefix: [UInt8] = [], covering wanted: PartitionSet,
    mayBuild: Bool, now: UInt64
  ) -> IndexState {
    var index: OrderedIndex! = ordered[map].first { $0.order == order && $0.prefix == prefix }
    if index == nil {
      guard prefix.isEmpty || ordered[map].count < Self.indexesPerMap else { return .unavailable }
      if ordered.count >= min(4096, 16 + sharePages / 256) { ordered.remove(ordered.all.min { $0.worth < $1.worth }!) }
      let own: PartitionSet = PartitionSet(range: firstPartition..<firstPartition + partitionTotal)
      index = OrderedIndex(
        map: Array(map), order: order, prefix: prefix, unread: partitionsWithKeys(of: map, among: own))
      ordered.insert(index)
    }
    if index.tree != nil { index.lastUse = now }
    if mayBuild, index.hasWork, !index.covers(wanted) { advance(index) }
    return index.tree.map { index.covers(wanted) ? .ready($0) : .building } ?? .unavailable
  }

  /// False if the map is known to have no keys.
  func mayHaveKeys(of map: UnsafeRawBufferPointer) -> Bool {
    mapCounts.usage(of: map)?.pointee.bytes ?? 0 > 0 || !map.isEmpty && mapCounts.hasOverflowed
  }

  /// Visits the number of a map's keys in each partition; nil where they are not counted.
  func forEachKeyCount(of map: UnsafeRawBufferPointer, in wanted: PartitionSet, _ body: (Int, Int?) -> Void) {
    let tallies: PartitionTallies? = mapCounts.usage(of: map)?.pointee.tallies
    wanted.visit { partition in
      let part: Int = partition - firstPartition
      guard !map.isEmpty else { return body(partition, partitions[part].count - indexes[part].keys) }
      body(partition, mapCounts.untrackedKeys(partition: part) > 0 ? nil : Int(tallies?[part].keys ?? 0))
    }
  }

  func partitionsWithKeys(of map: UnsafeRawBufferPointer, among wanted: PartitionSet) -> PartitionSet {
    var found: PartitionSet = PartitionSet()
    forEachKeyCount(of: map, in: wanted) { if $1 != 0 { found.insert($0) } }
    return found
  }

  /// Whether `list` would mostly read the keys of other maps, because no `MapIndex` has those of this one.
  func isOutnumbered(_ map: UnsafeRawBufferPointer, in wanted: PartitionSet) -> Bool {
    var (own, read): (Int, Int) = (0, 0)
    forEachKeyCount(of: map, in: wanted) { partition, keys in
      let part: Int = partition - firstPartition
      own += keys ?? 0
      if keys != 0, map.isEmpty || indexes[part].state != .complete { read += partitions[part].count }
    }
    return read > 8 * own + Self.indexSlice
  }

  /// About how many keys `list` reads for a map in a partition.
  func listingCost(of map: UnsafeRawBufferPointer, in id: PartitionID) -> Int {
    let part: Int = Int(id.rawValue) - firstPartition
    guard !map.isEmpty, indexes[part].state == .complete else { return partitions[part].count }
    return mapCounts.keys(of: map, partition: part) + mapCounts.untrackedKeys(partition: part)
  }

  /// The memory of a map's ordered indexes.
  func indexBytes(of map: UnsafeRawBufferPointer) -> Int {
    ordered[map].reduce(0) { $0 + $1.pages } << PageAllocator.pageShift
  }

  // MARK: Changes

  /// Applies the change of a key's slot from one record to another.
  @inline(never)
  mutating func updateIndexes(from old: RecordView?, to new: RecordView?, _ p: UnsafeMutablePointer<Partition>) {
    let (map, partition): (UnsafeRawBufferPointer, Int) = ((old ?? new)!.map, Int(id(p).rawValue))
    for index in ordered[map] where index.tree != nil && !index.stale.contains(partition) {
      guard old == nil || new == nil || index.order.isNumeric else { continue }
      let (removed, added): ([UInt8]?, [UInt8]?) = (
        old.flatMap(index.position), new.flatMap(index.position)
      )
      if removed != added { change(index, removing: removed, adding: added, partition) }
      if new == nil, !mayHaveKeys(of: map) { ordered.remove(index) }
    }
  }

  private mutating func change(_ index: OrderedIndex, removing: [UInt8]?, adding: [UInt8]?, _ partition: Int) {
    guard let tree: KeyTree = index.tree else { return }
    let before: Int = ordered.pages
    removing?.withUnsafeBytes { tree.remove($0, partition: partition, &self) }
    do {
      try adding?.withUnsafeBytes { try tree.insert($0, partition: partition, &self) }
      index.pages += ordered.pages - before
    } catch {
      ordered.dropTree(of: index)
    }
  }

  // MARK: Background work

  /// Does a slice of freeing, sweeping or building, and removes unused indexes. Returns whether it had work.
  @inline(never)
  mutating func maintainIndexes(now: UInt64) -> Bool {
    if !ordered.garbage.isEmpty {
      for _ in 0..<Self.indexSlice / Self.entryCost { freeGarbage() }
    } else if let index: OrderedIndex = ordered.all.last(where: \.hasWork) {
      advance(index)
    } else if let index: OrderedIndex = ordered.all.first(where: { $0.expiry <= now }) {
      ordered.remove(index)
    } else {
      ordered.deadline = ordered.all.reduce(.max) { min($0, $1.expiry) }
      return false
    }
    return true
  }

  private mutating func advance(_ index: OrderedIndex) {
    guard !index.unread.isEmpty else { return sweepStale(index) }
    var work: Int = 0
    var records: RecordList = RecordList()
    while work < Self.indexSlice, index.tree != nil, let partition: Int = index.unread.first(sharedWith: .all) {
      let id: PartitionID = PartitionID(UInt16(partition))
      records.removeAll()
      index.buildCursor = index.map.withUnsafeBytes {
        list(
          map: $0, prefix: UnsafeRawBufferPointer(start: nil, count: 0),
          from: index.buildCursor ?? ListCursor(partition: id, tag: 0), maximumKeys: 32, maximumSlots: 512,
          maximumBytes: 16 << 10, before: id.rawValue + 1, now: 0, into: &records)
      }
      if index.buildCursor == nil { index.unread.remove(partition) }
      for number in 0..<records.count {
        change(index, removing: nil, adding: index.position(of: records[number]), partition)
      }
      work += 1 + records.slots + records.sortedSlots + records.count * Self.entryCost + records.bytes / 16
    }
  }

  private mutating func sweepStale(_ index: OrderedIndex) {
    let tree: KeyTree = index.tree!
    var (work, found): (Int, [(name: [UInt8], partition: Int)]) = (0, [])
    let isFinished: Bool = tree.forEach(in: tree.ranks(prefix: [], above: index.sweepCursor)) { name, partition in
      if index.stale.contains(partition) { found.append((Array(name), partition)) }
      work += 1 + name.count / 64
      guard work + found.count * Self.entryCost >= Self.indexSlice else { return true }
      index.sweepCursor = Array(name)
      return false
    }
    for (name, partition) in found { change(index, removing: name, adding: nil, partition) }
    guard isFinished else { return }
    index.sweepCursor = []
    index.unread = PartitionSet(index.stale.elements.filter { tree.count(of: $0) == 0 })
    index.stale = index.stale.subtracting(index.unread)
  }

  /// What is wrong with the indexes; nil if nothing is.
  func checkOrderedIndexes() -> String? {
    for index in ordered.all {
      guard let tree: KeyTree = index.tree else { continue }
      let complete: PartitionSet = PartitionSet.all.subtracting(index.unread).subtracting(index.stale)
      var (expected, found): ([[UInt8]], [[UInt8]]) = ([], [])
      for part in 0..<partitionTotal where complete.contains(firstPartition + part) {
        for word in partitions[part].table.slots() where record(of: word).map.elementsEqual(index.map) {
          if let position: [UInt8] = index.position(of: record(of: word)) { expected.append(position) }
        }
      }
      tree.forEach(in: 0..<tree.count) { name, partition in
        if complete.contains(partition) { found.append(Array(name)) }
        return true
      }
      expected.sort { $0.lexicographicallyPrecedes($1) }
      if found != expected { return "an index in \(index.order) order differs from the tables" }
      if tree.count(0..<tree.count, in: complete) != found.count { return "an ordered index miscounts its partitions" }
    }
    return nil
  }
}

extension Store: IndexMemory {
  /// So many pages come from the reserve, which lets a full node list its small maps.
  private var indexAllowance: Int { sharePages / 256 }

  mutating func allocateIndexPages(_ count: Int) throws(StoreError) -> UnsafeMutableRawPointer {
    // A cache is always full, and evicts for its indexes.
    let claim: Claim = ordered.pages + count <= (isEvicting ? sharePages / 3 : indexAllowance) ? .adjustment : .write
    if !fits(count) { extendQuota(by: count, for: .write) }
    guard let run: Range<Int> = takePages(atLeast: count, preferring: count, for: claim) else { throw .full }
    countIndexPages(count)
    return address(page: run.lowerBound)
  }

  mutating func freeIndexPages(_ start: UnsafeMutableRawPointer, count: Int) {
    pages.free(page(of: start), count: count)
    countIndexPages(-count)
  }

  private mutating func countIndexPages(_ change: Int) {
    ordered.pages += change
    ordered.allowedPages = isEvicting ? 0 : min(ordered.pages, indexAllowance)
  }

  /// Drops the largest indexes until so many pages fit.
  mutating func yieldIndexes(until count: Int, for claim: Claim) {
    while !isEvicting, ordered.pages > indexAllowance, !fits(count, for: claim) {
      if ordered.garbage.isEmpty { ordered.dropTree(of: ordered.all.max { $0.pages < $1.pages }!) }
      freeGarbage()
    }
  }

  private mutating func freeGarbage() {
    let children: [KeyTree] = ordered.garbage.popLast()?.release(&self) ?? []
    ordered.garbage += children
  }
}

extension OrderedIndex {
  /// If there are too many, the one that is cheapest to build again goes first.
  fileprivate var worth: (Int, UInt64) { (hasWork ? .max : pages, lastUse) }
}
