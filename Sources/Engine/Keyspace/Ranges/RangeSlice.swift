import Basics
import Topology
import Wire

/// Executes a `RangeQuery` on one shard, as far as the budget of a turn permits.
struct RangeSlice {
  private let query: RangeQuery
  private let map: UnsafeRawBufferPointer
  private var page: RangePage = RangePage()
  private var dependsOnLag: Bool = false
  /// In the units of `TurnBudget`.
  private var work: Int = 0
  private let maximumWork: Int
  private let maximumBytes: Int

  /// The cost of passing a name in a tree or a slot in a table, of reading a record, and of sorting one.
  private static var nameCost: Int { 32 }
  private static var slotCost: Int { 96 }
  private static var recordCost: Int { 512 }
  private static var sortCost: Int { 2048 }
  /// A prefix with more keys on a shard gets a numeric index of its own.
  private static var maximumSorted: Int { 256 }

  /// The partitions of the query must be the shard's. Returns nil if a record may have expired during a pause.
  static func read(_ query: RangeQuery, _ keyspace: borrowing Keyspace, _ shard: inout Shard) -> RangePage? {
    // A spent turn still answers small queries.
    var slice: RangeSlice = RangeSlice(
      query: query, map: shard.turn.scratch.copy(query.map),
      maximumWork: max(32 * recordCost, shard.turn.budget.remaining),
      maximumBytes: min(64 << 10, shard.limits.listedBytes))
    slice.checkPartitions(shard)
    if slice.page.missing.isEmpty, shard.store.mayHaveKeys(of: slice.map) { slice.execute(keyspace, &shard) }
    shard.turn.budget.charge(slice.work)
    return slice.dependsOnLag ? nil : slice.page
  }

  private init(query: RangeQuery, map: UnsafeRawBufferPointer, maximumWork: Int, maximumBytes: Int) {
    (self.query, self.map, self.maximumWork, self.maximumBytes) = (query, map, maximumWork, maximumBytes)
  }

  private mutating func checkPartitions(_ shard: borrowing Shard) {
    guard query.readLevel == .local else {
      work += query.partitions.count * Self.slotCost
      return query.partitions.visit { if !shard.isSettledOwner(of: $0) { page.missing.insert($0) } }
    }
    let foreign: PartitionSet = query.partitions.subtracting(shard.cluster.routes.owned)
    page.missing = query.needsOwners ? foreign : query.partitions.subtracting(shard.cluster.routes.readable)
    if shard.isReplicated { page.staleness = !shard.cluster.hasLease ? .cutOff : foreign.isEmpty ? .none : .replica }
  }

  private mutating func execute(_ keyspace: borrowing Keyspace, _ shard: inout Shard) {
    if query.scanCursor?.first == KeyOrder.hash.rawValue { return readTables(keyspace, &shard) }
    if query.isCount, countFromTallies(shard.store) { return }
    if query.order == .hash, !shard.store.isOutnumbered(map, in: query.partitions) {
      return readTables(keyspace, &shard)
    }
    // The keys with a prefix are adjacent only in their own order.
    let order: KeyOrder = query.order.isNumeric && !query.prefix.isEmpty ? .key : query.order
    let mayBuild: Bool = !shard.turn.budget.isSpent
    switch shard.store.orderedIndex(of: map, order, covering: query.partitions, mayBuild: mayBuild, now: shard.wall) {
    case .ready(let tree):
      if order != query.order, query.scanCursor == nil, tree.ranks(prefix: query.prefix).count > Self.maximumSorted {
        return readLargePrefix(keyspace, &shard)
      }
      readTree(tree, in: order, keyspace, &shard)
    case _ where query.order == .hash, .unavailable where !query.allowsHashOrder && query.scanCursor == nil:
      readTables(keyspace, &shard)
    case .building, .unavailable:
      page.kind = .unindexed
      shard.turn.budget.exhaust()
    }
  }

  private mutating func countFromTallies(_ store: borrowing Store) -> Bool {
    guard query.order == .key, query.prefix.isEmpty, query.after == nil, query.before == nil else { return false }
    var (total, isExact): (Int, Bool) = (0, true)
    store.forEachKeyCount(of: map, in: query.partitions) {
      (total, isExact) = (total + ($1 ?? 0), isExact && $1 != nil)
    }
    if isExact { page.count = total }
    return isExact
  }

  private var isSpent: Bool { work > maximumWork || page.records.count >= maximumBytes }
  private var isFull: Bool { page.kind == .sorted && (page.count >= query.limit || page.records.count >= query.bytes) }

  /// Where a scan continues, in the order of what it reads.
  private var scanPosition: [UInt8]? { query.scanCursor.map { Array($0.dropFirst()) } }

  private mutating func stop(at position: [UInt8], in order: KeyOrder) {
    page.next = page.kind == .sorted ? position : [order.rawValue] + position
  }

  private mutating func add(_ record: RecordView, _ keyspace: borrowing Keyspace, _ shard: inout Shard) {
    work += Self.recordCost + record.keyCount
    if page.kind == .scanned, query.order.position(of: record).map(query.includes) != true { return }
    page.count += 1
    guard !query.isCount else { return }
    if shard.dependsOnLag(record) { dependsOnLag = true }
    if page.kind == .scanned { work += Self.sortCost }
    keyspace.append(record, withValue: query.showsValues || query.order.isNumeric, to: &page.records, &shard)
  }

  // MARK: With an index

  private func ranks(in tree: KeyTree) -> Range<Int> {
    guard page.kind == .sorted else { return tree.ranks(prefix: query.prefix, above: scanPosition) }
    let (above, below): ([UInt8]?, [UInt8]?) =
      query.isReversed ? (query.before, query.after) : (query.after, query.before)
    return tree.ranks(prefix: query.order == .key ? query.prefix : [], above: above, below: below)
  }

  /// Sorts the keys of the prefix until their numeric index is ready.
  private mutating func readLargePrefix(_ keyspace: borrowing Keyspace, _ shard: inout Shard) {
    // Creating one index may remove the other.
    for (order, prefix) in [(query.order, query.prefix), (KeyOrder.key, [])] {
      if case .ready(let tree) = shard.store.orderedIndex(
        of: map, order, prefix: prefix, covering: query.partitions, mayBuild: false, now: shard.wall)
      {
        return readTree(tree, in: order, keyspace, &shard)
      }
    }
    page.kind = .unindexed
  }

  private mutating func readTree(
    _ tree: KeyTree, in order: KeyOrder, _ keyspace: borrowing Keyspace, _ shard: inout Shard
  ) {
    if order != query.order { page.kind = .scanned }
    guard !query.isCount || page.kind == .scanned else {
      page.count = tree.count(ranks(in: tree), in: query.partitions)
      work += partitionCount * Self.nameCost
      return
    }
    var previous: [UInt8] = []
    tree.forEach(in: ranks(in: tree), isReversed: query.isReversed) { name, partition in
      let key: UnsafeRawBufferPointer = UnsafeRawBufferPointer(rebasing: name[order.prefixCount...])
      var record: RecordView?
      if query.partitions.contains(partition), key.starts(with: query.prefix) {
        record = shard.store.peek(KeyRef(map: map, key: key))
        if shard.store.hasExpired(record!, at: shard.wall)
          || !keyspace.isListed(record!, in: PartitionID(UInt16(partition)), shard)
        {
          (record, work) = (nil, work + Self.recordCost)
        }
      }
      // A full page ends only before another record, so that the last one has no successor. Cursors cannot divide a
      // tag.
      if !previous.isEmpty, isSpent || isFull && record != nil,
        order != .hash || !previous.starts(with: name[..<order.prefixCount])
      {
        stop(at: order == .hash ? Array(name[..<order.prefixCount]) : previous, in: order)
        return false
      }
      if let record { add(record, keyspace, &shard) }
      previous.replaceSubrange(previous.indices, with: name)
      (work, page.slots) = (work + Self.nameCost + name.count, page.slots + 1)
      return true
    }
  }

  // MARK: Without one

  private mutating func readTables(_ keyspace: borrowing Keyspace, _ shard: inout Shard) {
    if query.order != .hash { page.kind = .scanned }
    let start: (partition: UInt16, tag: UInt32) = KeyOrder.cursor(
      at: (page.kind == .sorted ? query.after : scanPosition) ?? [])
    var remaining: PartitionSet = shard.store.partitionsWithKeys(
      of: map, among: query.partitions.subtracting(PartitionSet(range: 0..<Int(start.partition))))
    let prefix: UnsafeRawBufferPointer = shard.turn.scratch.copy(query.prefix)
    var records: RecordList = RecordList(capacity: 64)
    records.showsValues = query.showsValues
    while let partition: UInt16 = remaining.popFirst().map(UInt16.init) {
      var cursor: ListCursor? = ListCursor(
        partition: PartitionID(partition), tag: partition == start.partition ? start.tag : 0)
      while let from: ListCursor = cursor {
        if page.slots > 0, isSpent || isFull || page.slots >= query.slots {
          return stop(at: KeyOrder.position(partition: partition, tag: from.tag), in: .hash)
        }
        records.removeAll()
        cursor = shard.store.list(
          map: map, prefix: prefix, from: from,
          maximumKeys: page.kind == .sorted ? min(64, query.limit - page.count) : 64,
          maximumSlots: 512, maximumBytes: maximumBytes - page.records.count, before: partition + 1, now: shard.wall,
          into: &records)
        page.slots += max(1, records.slots)
        work += (1 + records.slots + records.sortedSlots) * Self.slotCost
        for index in 0..<records.count where keyspace.isListed(records[index], in: from.partition, shard) {
          add(records[index], keyspace, &shard)
        }
      }
    }
  }
}
