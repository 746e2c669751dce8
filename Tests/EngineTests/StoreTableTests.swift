import Testing
import Wire

@testable import ClusterTestSupport
@testable import Engine
@testable import EngineTestSupport

/// Tables, indexes and heaps of partitions that are large, or whose keys arrive in an unlucky order.
@Suite struct StoreTableTests {
  /// An atomic map: all its keys are in one partition.
  static let map = String(UnicodeScalar(KeyRef.atomicMark)) + "accounts"

  enum Order: CaseIterable {
    case ascending, descending, fourStreams, twoPasses, afterRandomHalf, afterRandomMost, lowTagsOnly
  }

  /// Keys of the atomic map in listing order.
  static func sortedKeys(_ count: Int, _ harness: inout StoreHarness) -> [String] {
    var tagged: [(tag: UInt64, key: String)] = []
    for index in 0..<count {
      let key = "user\(index)"
      tagged.append((harness.withKey(key, map) { _, key in TableLayout.tag(key.hash) }, key))
    }
    return tagged.sorted { $0.tag < $1.tag }.map(\.key)
  }

  static func arrange(_ keys: [String], _ order: Order) -> [String] {
    func every(_ step: Int, _ isWanted: (Int) -> Bool) -> [String] {
      keys.indices.filter { isWanted($0 % step) }.map { keys[$0] }
    }
    switch order {
    case .ascending: return keys
    case .descending: return keys.reversed()
    case .fourStreams: return keys.indices.map { keys[$0 % 4 * (keys.count / 4) + $0 / 4] }
    case .twoPasses: return every(2) { $0 == 0 } + every(2) { $0 == 1 }
    case .afterRandomHalf: return shuffled(every(2) { $0 == 0 }) + every(2) { $0 == 1 }
    case .afterRandomMost: return shuffled(every(5) { $0 > 0 }) + every(5) { $0 == 0 }
    case .lowTagsOnly: return shuffled(Array(keys[..<(keys.count / 3)]))
    }
  }

  static func shuffled(_ keys: [String]) -> [String] {
    var (keys, random) = (keys, TestRandom(seed: 7))
    for index in keys.indices { keys.swapAt(index, index + random.below(keys.count - index)) }
    return keys
  }

  /// Puts the keys, with maintenance in between. Returns the most keys that one put made the table copy.
  @discardableResult
  static func load(_ keys: [String], _ harness: inout StoreHarness) throws -> Int {
    var most = 0
    for (index, key) in keys.enumerated() {
      let before = harness.store.rebuiltKeys
      _ = try harness.put(key, [1], map: map)
      most = max(most, harness.store.rebuiltKeys - before)
      if index % 100 == 0 { _ = harness.store.maintain(now: 1000, budget: 256 << 10) }
    }
    harness.settle()
    return most
  }

  static func partition(_ harness: inout StoreHarness) -> UnsafeMutablePointer<Partition> {
    harness.withKey("any", map) { store, key in store.partition(key.hash) }
  }

  @Test("keys are accepted in any order, for at most twice the copying of random order", arguments: Order.allCases)
  func anyOrder(order: Order) throws {
    var harness = StoreHarness(memory: 32 << 20)
    var twin = StoreHarness(memory: 32 << 20)
    let sorted = Self.sortedKeys(12_000, &harness)
    let keys = Self.arrange(sorted, order)
    try Self.load(keys, &harness)
    try Self.load((0..<keys.count).map { "user\($0)" }, &twin)
    harness.expectSound()
    #expect(Set(harness.keys(map: Self.map, page: 1000, slots: 4096)) == Set(keys))
    #expect(harness.store.rebuiltKeys <= 2 * twin.store.rebuiltKeys)
    let (table, twinTable) = (Self.partition(&harness).pointee.table, Self.partition(&twin).pointee.table)
    #expect(table.pages * 2 <= twinTable.pages * 3)
    // Only a table that isn't split has the fastest look-ups.
    if order == .ascending || order == .descending { #expect(!table.isSplit) }
  }

  @Test("no put copies more than one chunk, however large the table is")
  func boundedGrowth() throws {
    var harness = StoreHarness(memory: 32 << 20, geometry: StoreGeometry(tableChunkPages: 8, indexLeafPages: 4))
    let most = try Self.load((0..<12_000).map { "user\($0)" }, &harness)
    harness.expectSound()
    #expect(most > 0 && most <= 8 * TableLayout.slotsPerPage)
    let leaves = harness.store.index(Self.partition(&harness)).pointee.leaves
    #expect(leaves.count > 40 && leaves.allSatisfy { $0.pages <= 4 })
  }

  @Test("a page of a listing sorts only the leaves that it reads")
  func boundedListing() throws {
    var harness = StoreHarness(memory: 32 << 20, geometry: StoreGeometry(indexLeafPages: 4))
    try Self.load((0..<12_000).map { "user\($0)" }, &harness)
    var list = RecordList()
    let none = UnsafeRawBufferPointer(start: nil, count: 0)
    _ = Array(Self.map.utf8).withUnsafeBytes {
      harness.store.list(
        map: $0, prefix: none, from: ListCursor(partition: PartitionID(0), tag: 0), maximumKeys: 10,
        maximumSlots: 4096, now: 1000, into: &list)
    }
    #expect(list.count == 10 && list.sortedSlots <= 2 * 4 * IndexLeaf.entriesPerPage)
  }

  @Test("removing keys in any order returns the memory", arguments: [Order.ascending, .descending, .twoPasses])
  func removal(order: Order) throws {
    var harness = StoreHarness(memory: 32 << 20, geometry: StoreGeometry(tableChunkPages: 32, indexLeafPages: 4))
    let keys = Self.arrange(Self.sortedKeys(6_000, &harness), order)
    try Self.load(Self.shuffled(keys), &harness)
    let full = Self.partition(&harness).pointee.table.pages
    for (index, key) in keys.enumerated() {
      let revision = try harness.remove(key, map: Self.map)
      #expect(revision != nil)
      if index % 100 == 0 { harness.settle() }
      guard index == 5_700 else { continue }
      harness.expectSound()
      #expect(Self.partition(&harness).pointee.table.pages < full / 3)
      #expect(Set(harness.keys(map: Self.map)) == Set(keys[5_701...]))
    }
    harness.settle()
    harness.expectSound()
    let table = Self.partition(&harness).pointee.table
    #expect(!table.isSplit && table.pages == 0 && harness.store.indexPages == 0)
  }

  @Test("a table that splits and merges all the time agrees with a dictionary", arguments: [1, 2, 3] as [UInt64])
  func tinyTables(seed: UInt64) throws {
    var random = TestRandom(seed: seed)
    var harness = StoreHarness(memory: 8 << 20, geometry: .tiny)
    let keys = Self.sortedKeys(1_500, &harness)
    var twin: [String: [UInt8]] = [:]
    for round in 0..<40 {
      let (start, removes) = (random.below(keys.count), random.chance(3))
      let run = Array(keys[start..<min(keys.count, start + random.below(600))])
      for key in random.chance(2) ? run : run.reversed() {
        twin[key] = removes ? nil : bytes(random.below(40), round)
        if let value = twin[key] {
          _ = try harness.put(key, value, map: Self.map, expiry: random.chance(2) ? 0 : 5_000)
        } else {
          _ = try harness.remove(key, map: Self.map)
        }
        if random.chance(50) { _ = harness.store.maintain(now: 1000, budget: 4096) }
      }
      harness.expectSound()
      #expect(harness.keys(map: Self.map, page: 7, slots: 20).sorted() == twin.keys.sorted())
    }
    for key in keys { #expect(harness.get(key, map: Self.map) == twin[key]) }
  }

  @Test("a replica accepts its owner's log, whatever order the keys have in it")
  func replica() throws {
    var owner = StoreHarness(memory: 16 << 20)
    var replica = StoreHarness(memory: 16 << 20)
    let keys = Self.sortedKeys(5_000, &owner)
    try Self.load(Self.shuffled(keys), &owner)
    try Self.load(keys, &owner)
    let id = owner.store.id(Self.partition(&owner))
    var next: Offset? = Offset(UInt64(keys.count) + 1)
    while let from = next {
      var list = RecordList()
      next = owner.store.scan(id, from: from, maximumBytes: 1000, into: &list)
      for index in 0..<list.count { try replica.store.append(list[index], to: id, time: 1000) }
    }
    replica.expectSound()
    #expect(replica.store.count == keys.count)
    var (ours, theirs, all) = (UInt64(0), UInt64(0), Int.max)
    _ = owner.store.addDigest(of: id, from: 0, count: &all, to: &ours)
    var tag: UInt64? = 0
    while let from = tag {
      var slice = 100
      tag = replica.store.addDigest(of: id, from: from, count: &slice, to: &theirs)
    }
    #expect(ours == theirs && all == .max - keys.count)
  }

  @Test("reading a log record by record takes linear time, also beside a reader at its tail")
  func scanning() throws {
    var harness = StoreHarness(memory: 64 << 20)
    let count = 20_000
    try Self.load((0..<count).map { "user\($0)" }, &harness)
    let p = Self.partition(&harness)
    var list = RecordList()
    for offset in 1...UInt64(count / 2) {
      for wanted in [offset, UInt64(count)] {
        list.removeAll()
        _ = harness.store.scan(harness.store.id(p), from: Offset(wanted), maximumBytes: 1, into: &list)
        #expect(list.count == 1 && list[0].offset == Offset(wanted))
      }
    }
    #expect(harness.store.scanCursors[p - harness.store.partitions].steps < count)
  }

  @Test("a reader that follows a growing log does not walk over the records that it has read")
  func sequentialScans() throws {
    var harness = StoreHarness(memory: 64 << 20)
    var list = RecordList()
    var next = Offset(1)
    for round in 0..<50 {
      try Self.load((0..<100).map { "user\(round)-\($0)" }, &harness)
      let id = harness.store.id(Self.partition(&harness))
      list.removeAll()
      _ = harness.store.scan(id, from: next, maximumBytes: .max, into: &list)
      #expect(list.count == 100 && list[0].offset == next)
      next = harness.store.nextOffset(of: id)
    }
    #expect(harness.store.scanCursors[Self.partition(&harness) - harness.store.partitions].steps < 500)
  }

  @Test("bookmarks find records in any order without a search, and never another record after cleaning")
  func bookmarks() throws {
    var harness = StoreHarness(memory: 64 << 20)
    let keys = (0..<20_000).map { "user\($0)" }
    try Self.load(keys, &harness)
    let p = Self.partition(&harness)
    let id = harness.store.id(p)
    var list = RecordList()
    _ = harness.store.scan(id, from: Offset(1), maximumBytes: .max, into: &list)
    var marks: [RecordBookmark] = []
    for index in 0..<list.count { marks.append(harness.store.bookmark(list[index], in: id)) }
    let steps = harness.store.scanCursors[p - harness.store.partitions].steps
    let found = marks.reversed().map { harness.store.record(at: $0)?.offset.rawValue }
    #expect(found == (1...UInt64(keys.count)).reversed().map { $0 })
    #expect(harness.store.scanCursors[p - harness.store.partitions].steps == steps)

    // Replacing the first half frees its segments, and new records take their pages.
    try Self.load(Array(keys[..<10_000]), &harness)
    harness.settle()
    let later = marks.map { harness.store.record(at: $0).map { String(decoding: $0.key, as: UTF8.self) } }
    #expect(later[0] == nil)
    let areRight = keys.indices.allSatisfy { later[$0] == keys[$0] || ($0 < 10_000 && later[$0] == nil) }
    #expect(areRight)
  }

  @Test("the latest removals of a large map are searched for once, not at every acknowledgement")
  func latestRemovals() throws {
    var harness = StoreHarness(memory: 64 << 20)
    try Self.load((0..<1_000).map { "user\($0)" }, &harness)
    let p = Self.partition(&harness)
    let id = harness.store.id(p)
    harness.store.setTombstoneFloor(Offset(1), of: id)
    for index in 0..<500 { _ = try harness.remove("user\(index)", map: Self.map) }
    try Self.load((1_000..<20_000).map { "user\($0)" }, &harness)
    let first = harness.store.latestRemovals(of: id)
    let steps = harness.store.scanCursors[p - harness.store.partitions].steps
    #expect(first <= Offset(1_500) && steps > 0)
    #expect(harness.store.latestRemovals(of: id) == first)
    #expect(harness.store.scanCursors[p - harness.store.partitions].steps == steps)
    for index in 1_000..<5_000 { _ = try harness.remove("user\(index)", map: Self.map) }
    #expect(harness.store.latestRemovals(of: id) > Offset(1_500))
  }

  @Test("keys made to crowd a few tags stay close to their homes")
  func crowding() throws {
    var harness = StoreHarness(memory: 16 << 20)
    for index in 0..<6_000 {
      // Hashes are the caller's word: 50 keys for each of 120 adjacent tags.
      try Array("crowd-\(index)".utf8).withUnsafeBytes {
        let hash = UInt64(1_000_000 + index % 120)
        let key = KeyRef(map: $0.baseAddress!, mapCount: 0, key: $0.baseAddress!, keyCount: $0.count, hash: hash)
        _ = try harness.store.put(key, $0, time: 1)
      }
    }
    let table = harness.store.partitions[0].table
    #expect(table.checkInvariants() == nil && table.count == 6_000)
    for tag in UInt64(999_000)..<1_001_000 {
      #expect(table.firstSlot(tag: tag) - table.home(of: tag) <= TableLayout.maximumDisplacement + 32)
    }
    #expect(table.pages * PageAllocator.pageSize < 32 * 6_000)
  }

  @Test("an expiry heap of several blocks expires every key on time")
  func largeHeap() throws {
    var harness = StoreHarness(memory: 32 << 20)
    let count = 10_000
    for index in 0..<count {
      _ = try harness.put("user\(index)", [1], map: Self.map, expiry: UInt64(2_000 + index * 7 % count))
    }
    harness.expectSound()
    #expect(Self.partition(&harness).pointee.heap.blocks.map { $0.pages } == [128, 128, 128])
    for step in stride(from: 999, to: count, by: 1000) {
      harness.settle(now: UInt64(2_000 + step))
      #expect(harness.store.count == count - step - 1)
    }
    harness.expectSound()
  }

  @Test("an index that was lost is rebuilt in steps, while listings stay complete")
  func lostIndex() throws {
    var harness = StoreHarness(memory: 32 << 20)
    var keys = (0..<10_000).map { "user\($0)" }
    try Self.load(keys, &harness)
    harness.store.loseIndexes(until: .max / 2, for: .write)
    let p = Self.partition(&harness)
    #expect(harness.store.index(p).pointee.state == .lost)
    #expect(harness.store.rebuildIndex(p) < 5_000)
    keys += (0..<100).map { "late\($0)" }
    try Self.load(Array(keys.suffix(100)), &harness)
    #expect(harness.keys(map: Self.map, page: 500, slots: 4096).sorted() == keys.sorted())
    #expect(harness.store.index(p).pointee.state == .complete)
    harness.expectSound()
  }
}
