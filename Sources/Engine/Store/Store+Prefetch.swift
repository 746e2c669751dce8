import Wire

/// What a request of a batch needs of the store and was fetched ahead, as far as that got.
struct Fetch {
  /// The key's partition; nil for a request that this store has nothing to do with.
  var partition: UnsafeMutablePointer<Partition>?
  /// Where the key's search led to. Earlier requests may have freed that memory since: see `Store.slot(_:_:hint:)`.
  var slot: UnsafeMutablePointer<Slot>?
  /// Position of the record that a write seems to replace; 0 for none.
  var position: UInt64
  var tag: UInt32
  var isWrite: Bool

  static var none: Fetch { Fetch(partition: nil, slot: nil, position: 0, tag: 0, isWrite: false) }

  /// Requests between a request's first fetch and its last.
  @inline(always) static var distance: Int { 12 }

  /// Room for the requests of a batch, and for nothing as far before the first and behind the last as `distance` says.
  static func allocate(batch: Int) -> UnsafeMutablePointer<Fetch> {
    let room = batch + 2 * distance
    let fetches = UnsafeMutablePointer<Fetch>.allocate(capacity: room)
    fetches.initialize(repeating: .none, count: room)
    return fetches + distance
  }

  /// Frees what `allocate` made.
  static func deallocate(_ fetches: UnsafeMutablePointer<Fetch>) { (fetches - distance).deallocate() }
}

/// The same for a record from another node.
struct RecordFetch {
  var hash: UInt64
  var fetch: Fetch
}

// Looking up a batch in stages. A key's record is behind three dependent loads: partition, slot, record; and a write
// follows its old record through two more: the page's segment number, the segment. Each stage fetches for the next one,
// some requests ahead, so that the misses of independent requests overlap (Chen, Ailamaki, Gibbons and Mowry 2004,
// group prefetching). Requests are executed between the stages and may rebuild a table, so no stage reads through a
// pointer that an earlier one found: each starts again from the partition.
extension Store {
  /// Whether any keys expire here. Then writes probably need their partition's expiry heap.
  @inline(always) private var hasExpiries: Bool { due[1] != .max }

  /// First stage: fetches the partition of a key that this store has.
  @inline(always)
  func begin(_ fetch: UnsafeMutablePointer<Fetch>, _ hash: UInt64, isWrite: Bool) {
    let p = partition(hash)
    prefetch(p)
    if isWrite, hasExpiries { for line in 1...2 { prefetch(UnsafeRawPointer(p) + line &* 64) } }
    fetch.pointee.partition = p
    fetch.pointee.tag = UInt32(truncatingIfNeeded: TableLayout.tag(hash))
    fetch.pointee.isWrite = isWrite
  }

  /// Moves the requests before a position of a batch one stage on, so that the misses hide behind the parsing.
  ///
  /// It does so for four at a time: a prefetch that misses the TLB holds up the processor, and only the page walks of
  /// neighboring instructions overlap.
  @inline(always)
  func goOn(_ fetches: UnsafeMutablePointer<Fetch>, behind position: Int) {
    if position & 3 == 3 { advanceGroups(behind: fetches + position) }
  }

  @inline(never)
  private func advanceGroups(behind newest: UnsafeMutablePointer<Fetch>) {
    for index in -4..<0 { fetchSlot(newest + index) }
    for index in -8 ..< -4 { fetchRecord(newest + index) }
    for index in -12 ..< -8 { prefetchSegment(newest[index].position) }
  }

  /// Second stage: fetches the slot where the key's search starts and, since it often goes past the end of a cache
  /// line, the next line.
  @inline(always)
  private func fetchSlot(_ fetch: UnsafeMutablePointer<Fetch>) {
    guard let p = fetch.pointee.partition else { return }
    let slot = p.pointee.table.home(of: UInt64(fetch.pointee.tag))
    prefetch(slot)
    prefetch(slot + 8)
  }

  /// Third stage: fetches the record that the key's tag leads to; for a write what it needs of that record, the number
  /// of its segment, and where the new record will go.
  @inline(always)
  private func fetchRecord(_ fetch: UnsafeMutablePointer<Fetch>) {
    guard let p = fetch.pointee.partition else {
      fetch.pointee.slot = nil
      fetch.pointee.position = 0
      return
    }
    let slot = p.pointee.table.firstSlot(tag: UInt64(fetch.pointee.tag))
    fetch.pointee.slot = slot
    let position = TableLayout.position(of: slot.pointee)
    let record = UnsafeRawPointer(base) + Int(position &<< 3)
    prefetch(record)
    if fetch.pointee.isWrite {
      // Header and key of usual length lie in two cache lines as often as not.
      prefetch(record + RecordLayout.headerCount + 15)
      prefetch(segmentOfPage + Int(position &>> (PageAllocator.pageShift &- 3)))
      let cursor = p.pointee.cursor ?? base
      prefetch(cursor)
      prefetch(cursor + 64)
      prefetch(cursor + 128)
      if hasExpiries, TableLayout.tag(of: slot.pointee) != UInt64(fetch.pointee.tag) { p.pointee.heap.prefetchEnd() }
      fetch.pointee.position = position
    } else {
      prefetch(record + 64)
      prefetch(record + 128)
      fetch.pointee.position = 0
    }
  }

  /// The second stage alone, for a key that this store has.
  @inline(always)
  func prefetchHome(of hash: UInt64) { prefetch(partition(hash).pointee.table.home(of: TableLayout.tag(hash))) }

  /// The third stage alone. Returns the slot that the key probably has.
  @inline(always) @discardableResult
  func prefetchValue(of hash: UInt64, isWrite: Bool = false) -> UnsafeMutablePointer<Slot>? {
    var fetch = Fetch.none
    begin(&fetch, hash, isWrite: isWrite)
    fetchRecord(&fetch)
    return fetch.slot
  }

  /// The slot that a hint is right about: the key's one.
  @inline(always)
  func slot(
    _ p: UnsafeMutablePointer<Partition>, _ key: KeyRef, hint: UnsafeMutablePointer<Slot>?
  ) -> UnsafeMutablePointer<Slot>? {
    // The table may have been rebuilt since; any slot of the current one can be read.
    guard let hint, p.pointee.table.contains(hint), TableLayout.tag(of: hint.pointee) == TableLayout.tag(key.hash),
      hint.pointee != 0
    else { return nil }
    let record = self.record(of: hint.pointee)
    return record.matches(map: key.map, mapCount: key.mapCount, key: key.key, keyCount: key.keyCount) ? hint : nil
  }

  /// Returns a partition, and fetches what records from other nodes or their acknowledgements need of it: all but the
  /// line that only records with an expiry need.
  @inline(__always)
  func prefetchReplicated(_ id: PartitionID) -> UnsafeMutablePointer<Partition> {
    let p = partition(id)
    prefetch(p)
    prefetch(UnsafeRawPointer(p) + 64)
    prefetch(UnsafeRawPointer(p) + 192)
    return p
  }

  /// The second stage for a record from another node.
  @inline(__always)
  func beginPrefetch(
    of record: RecordView, in p: UnsafeMutablePointer<Partition>, _ state: UnsafeMutablePointer<RecordFetch>
  ) {
    let hash = record.hash
    var fetch = Fetch(
      partition: p, slot: nil, position: 0, tag: UInt32(truncatingIfNeeded: TableLayout.tag(hash)), isWrite: true)
    fetchSlot(&fetch)
    state.initialize(to: RecordFetch(hash: hash, fetch: fetch))
  }

  /// The third stage.
  @inline(__always)
  func continuePrefetch(_ state: UnsafeMutablePointer<RecordFetch>) { fetchRecord(&state.pointee.fetch) }

  /// Fetches the segment numbers of what a commit up to `offset` frees, for the first `limit` records. Writes their
  /// positions to `positions`, and returns the end of those.
  @inline(__always)
  func prefetchVictims(
    of p: UnsafeMutablePointer<Partition>, upTo offset: Offset, limit: Int, _ positions: UnsafeMutablePointer<UInt64>
  ) -> UnsafeMutablePointer<UInt64> {
    var (end, next) = (positions, p.pointee.committed)
    let last = min(offset.rawValue, p.pointee.nextOffset &- 1)
    while next < last, end < positions + limit {
      next &+= 1
      end.initialize(to: p.pointee.victims[next].position)
      prefetch(segmentOfPage + Int(end.pointee &>> (PageAllocator.pageShift &- 3)))
      end += 1
    }
    return end
  }

  /// Fetches the start of the record that a slot points to. The slot may be empty.
  @inline(__always)
  func prefetchRecord(of word: Slot) { prefetch(record(TableLayout.position(of: word)).base) }

  /// Fourth stage of a write: fetches the segment of the record it replaces.
  @inline(__always)
  func prefetchSegment(_ position: UInt64) {
    guard position != 0 else { return }
    prefetch(segments + Int(segmentOfPage[Int(position &>> (PageAllocator.pageShift &- 3))]))
  }
}
