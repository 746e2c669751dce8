/// A partition's table: which record each key has. A trivial handle; the store owns the pages.
///
/// Nearly always it is one `TableChunk`, whose fields are stored here so that a look-up needs no other load. It is
/// split into several, listed in a `TableDirectory`, when one would take too long to rebuild, or when its keys are
/// spread unevenly over the tags, as while they arrive in listing order.
///
/// A pointer to a slot is valid until the next insertion or maintenance step. Code that keeps one longer checks it
/// with `contains` before it reads through it.
struct KeyTable {
  /// The slots of the only chunk, or the directory.
  private var storage = UnsafeMutableRawPointer(TableChunk.noSlots)
  /// Homes of the only chunk; 0 if it is split.
  private var capacity: UInt32 = 0
  private var count32: Int32 = 0
  /// Keys at which the only chunk is full; negative if it is split.
  private var maximumCount: Int32 = 0

  /// Where a key's slot is or goes.
  struct Probe {
    var slot: UnsafeMutablePointer<Slot>
    /// The first empty slot from there on; nil if the key is there.
    var gap: UnsafeMutablePointer<Slot>?
  }

  /// Keys, including expired ones that were not removed yet.
  @inline(__always) var count: Int { Int(count32) }
  @inline(__always) var isSplit: Bool { maximumCount < 0 }
  /// False if any new key fits without growing.
  @inline(__always) var mayBeFull: Bool { count32 >= maximumCount }

  @inline(__always) var directory: UnsafeMutablePointer<TableDirectory>? {
    isSplit ? storage.assumingMemoryBound(to: TableDirectory.self) : nil
  }

  // MARK: Chunks

  var chunkCount: Int { directory?.pointee.chunks.count ?? 1 }
  var pages: Int { (0..<chunkCount).reduce(0) { $0 + self[$1].pages } }

  /// The chunks, in order of their tags.
  @inline(__always)
  subscript(index: Int) -> TableChunk {
    if let directory { return directory.pointee.chunks[index] }
    return TableChunk(
      slots: storage.assumingMemoryBound(to: Slot.self), capacity: capacity,
      count: UInt32(truncatingIfNeeded: count32), range: .all)
  }

  @inline(__always) func chunkIndex(of tag: UInt64) -> Int { directory?.pointee.index(of: tag) ?? 0 }
  @inline(__always) func chunk(of tag: UInt64) -> TableChunk { self[chunkIndex(of: tag)] }

  /// Replaces chunks with others that have the same tags and keys. The caller frees the pages of the old ones.
  mutating func replace(_ old: Range<Int>, with new: [TableChunk], geometry: StoreGeometry) {
    if old.count == chunkCount && new.count == 1 {
      deallocate()
      storage = UnsafeMutableRawPointer(new[0].slots)
      capacity = new[0].capacity
      maximumCount = Int32(new[0].maximumCount)
    } else if let directory {
      directory.pointee.chunks.replaceSubrange(old, with: new)
    } else {
      let directory = UnsafeMutablePointer<TableDirectory>.allocate(capacity: 1)
      directory.initialize(to: TableDirectory(new, geometry: geometry))
      storage = UnsafeMutableRawPointer(directory)
      capacity = 0
      maximumCount = -1
    }
  }

  /// Frees the directory, if there is one.
  func deallocate() {
    directory?.deinitialize(count: 1)
    directory?.deallocate()
  }

  // MARK: Slots

  /// The slot where the search for a tag starts. The search ends at an empty slot of the same chunk at the latest.
  @inline(__always)
  func home(of tag: UInt64) -> UnsafeMutablePointer<Slot> {
    if _slowPath(isSplit) { return homeInDirectory(tag) }
    return storage.assumingMemoryBound(to: Slot.self) + TableLayout.home(tag: tag, capacity: UInt64(capacity))
  }

  @inline(never)
  private func homeInDirectory(_ tag: UInt64) -> UnsafeMutablePointer<Slot> {
    let chunk = chunk(of: tag)
    return chunk.slots + chunk.home(of: tag)
  }

  /// The first slot of this tag, or where it would be.
  @inline(__always)
  func firstSlot(tag: UInt64) -> UnsafeMutablePointer<Slot> {
    var slot = home(of: tag)
    while slot.pointee != 0 && TableLayout.tag(of: slot.pointee) < tag { slot += 1 }
    return slot
  }

  /// Whether any key has this tag.
  func contains(tag: UInt64) -> Bool {
    let word = firstSlot(tag: tag).pointee
    return word != 0 && TableLayout.tag(of: word) == tag
  }

  /// Whether a pointer of any age is certain to be one of the table's slots now. Always false if it is split.
  @inline(__always)
  func contains(_ slot: UnsafeMutablePointer<Slot>) -> Bool {
    UInt(bitPattern: slot) &- UInt(bitPattern: storage) < UInt(capacity) &* 8
  }

  /// Inserts a slot, shifting those up to the gap. Returns true if the table now needs `Store.compactTable`.
  @inline(__always)
  mutating func insert(_ word: Slot, at slot: UnsafeMutablePointer<Slot>, gap: UnsafeMutablePointer<Slot>) -> Bool {
    if gap > slot { (slot + 1).update(from: slot, count: gap - slot) }
    slot.pointee = word
    count32 &+= 1
    guard let directory else { return false }
    return directory.pointee.didChange(chunkIndex(of: TableLayout.tag(of: word)), by: 1)
  }

  /// Removes a slot. Returns true if the table now needs `Store.compactTable`.
  mutating func remove(_ slot: UnsafeMutablePointer<Slot>) -> Bool {
    let index = chunkIndex(of: TableLayout.tag(of: slot.pointee))
    self[index].remove(slot)
    count32 &-= 1
    return directory?.pointee.didChange(index, by: -1) ?? false
  }

  /// The occupied slots from a tag on, in order. The table must not change meanwhile.
  func slots(from tag: UInt64 = 0) -> SlotIterator { SlotIterator(self, from: tag) }

  /// The first thing that is wrong, or nil.
  func checkInvariants() -> String? {
    var (keys, end) = (0, UInt64(0))
    for index in 0..<chunkCount {
      let chunk = self[index]
      if chunk.range.first != end { return "chunk \(index) doesn't start where its predecessor ends" }
      if let wrong = chunk.checkInvariants() { return "chunk \(index): \(wrong)" }
      end = chunk.range.end
      keys += Int(chunk.count)
    }
    if end != TagRange.all.end { return "the chunks end at tag \(end)" }
    return keys == count ? nil : "\(keys) keys, counted \(count)"
  }
}

/// Iterates over the occupied slots of a table, across its chunks.
struct SlotIterator: IteratorProtocol, Sequence {
  private let table: KeyTable
  private var chunk: Int
  private var slot: UnsafeMutablePointer<Slot>
  private var end: UnsafeMutablePointer<Slot>
  /// Empty slots that were skipped.
  private(set) var skipped = 0

  fileprivate init(_ table: KeyTable, from tag: UInt64) {
    self.table = table
    // A cursor comes from a client, and may lie beyond the last tag.
    let start = Swift.min(tag, TableLayout.tagMask)
    chunk = table.chunkIndex(of: start)
    end = table[chunk].slots + table[chunk].slotCount
    slot = tag > start ? end : table.firstSlot(tag: start)
  }

  /// The slot that `next` returned last.
  var current: UnsafeMutablePointer<Slot> { slot - 1 }

  /// A slot a little further on, whose record is worth prefetching; may be empty.
  @inline(__always) var lookahead: Slot { slot + 8 < end ? slot[8] : 0 }

  @inline(__always)
  mutating func next() -> Slot? {
    repeat {
      while slot < end {
        let word = slot.pointee
        slot += 1
        if word != 0 { return word }
        skipped &+= 1
      }
    } while nextChunk()
    return nil
  }

  private mutating func nextChunk() -> Bool {
    guard chunk + 1 < table.chunkCount else { return false }
    chunk += 1
    slot = table[chunk].slots
    end = slot + table[chunk].slotCount
    return true
  }
}
