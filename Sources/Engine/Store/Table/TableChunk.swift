/// The slots of one range of tags: an ordered hash table (Amble and Knuth 1974) without wrap-around. A trivial handle;
/// the store owns the pages.
///
/// A tag's home grows linearly with the tag, and slots are kept in order of tags, each at or after its home. So a
/// search for an absent tag ends at the first larger one, a chunk is rebuilt by one sequential pass that reads no
/// record, and a tag is a listing cursor that no rebuild disturbs.
struct TableChunk {
  /// The slots; one shared empty slot while it has no pages.
  var slots: UnsafeMutablePointer<Slot>
  /// The number of homes.
  var capacity: UInt32 = 0
  var count: UInt32 = 0
  let range: TagRange

  /// What a chunk without pages points to. Never written.
  nonisolated(unsafe) static let noSlots: UnsafeMutablePointer<Slot> = {
    let slot = UnsafeMutablePointer<Slot>.allocate(capacity: 1)
    slot.initialize(to: 0)
    return slot
  }()

  /// The number of slots, including the overflow area.
  @inline(__always) var slotCount: Int { capacity == 0 ? 0 : Int(capacity) &+ TableLayout.overflow }
  var pages: Int { slotCount / TableLayout.slotsPerPage }
  @inline(__always) var maximumCount: Int { TableLayout.maximumCount(capacity: Int(capacity)) }
  @inline(__always) var isFull: Bool { Int(count) >= maximumCount }
  /// Whether a rebuild would return most of its memory.
  @inline(__always) var isOversized: Bool {
    Int(count) &* 4 < maximumCount && TableLayout.pages(count: Int(count)) * 2 <= pages
  }

  /// The index of the slot where the search for a tag of its range starts.
  @inline(__always)
  func home(of tag: UInt64) -> Int {
    TableLayout.home(tag: tag &<< UInt64(range.depth) & TableLayout.tagMask, capacity: UInt64(capacity))
  }

  /// Whether an insertion at `slot`, which shifts everything up to `gap`, leaves a key too far from its home.
  @inline(__always)
  func isCrowded(inserting tag: UInt64, at slot: UnsafeMutablePointer<Slot>, gap: UnsafeMutablePointer<Slot>) -> Bool {
    if slot - slots &- home(of: tag) > TableLayout.maximumDisplacement { return true }
    // Displacement grows by at most one from a slot to the next, so samples bound it.
    var sample = slot + 32
    while sample < gap {
      if sample - slots &- home(of: TableLayout.tag(of: sample.pointee)) > TableLayout.maximumDisplacement {
        return true
      }
      sample += 32
    }
    return false
  }

  /// Whether a key can be shifted into this empty slot: the last one stays empty.
  @inline(__always)
  func canFill(_ gap: UnsafeMutablePointer<Slot>) -> Bool { gap - slots < slotCount &- 1 }

  /// Empties a slot and moves the displaced ones after it back by one.
  @inline(__always)
  func remove(_ slot: UnsafeMutablePointer<Slot>) {
    var hole = slot
    while true {
      let next = (hole + 1).pointee
      if next == 0 || slots + home(of: TableLayout.tag(of: next)) > hole { break }
      hole.pointee = next
      hole += 1
    }
    hole.pointee = 0
  }

  /// The first thing that is wrong, or nil.
  func checkInvariants() -> String? {
    var (found, lastTag) = (0, UInt64(0))
    for index in 0..<slotCount where slots[index] != 0 {
      let tag = TableLayout.tag(of: slots[index])
      let home = home(of: tag)
      if tag < lastTag { return "slot \(index) is out of order" }
      if tag < range.first || tag >= range.end { return "slot \(index) belongs to another chunk" }
      if index < home { return "slot \(index) is before its home \(home)" }
      if index > home && slots[index - 1] == 0 { return "slot \(index) is after a gap" }
      lastTag = tag
      found += 1
    }
    if slotCount > 0 && slots[slotCount - 1] != 0 { return "the last slot is taken" }
    return found == count ? nil : "\(found) slots, counted \(count)"
  }
}

/// The tags that share their first `depth` bits: a node of the binary trie over all tags.
struct TagRange: Equatable {
  private let firstTag: UInt32
  let depth: UInt8

  @inline(__always) static var all: TagRange { TagRange(firstTag: 0, depth: 0) }

  @inline(__always) var first: UInt64 { UInt64(firstTag) }
  var end: UInt64 { first + UInt64(width) }
  private var width: UInt32 { 1 << (UInt32(TableLayout.tagBits) - UInt32(depth)) }
  var isSingleTag: Bool { width == 1 }

  var lowerHalf: TagRange { TagRange(firstTag: firstTag, depth: depth + 1) }
  var upperHalf: TagRange { TagRange(firstTag: firstTag + width / 2, depth: depth + 1) }
  /// Whether it is the lower half of its parent.
  var isLowerHalf: Bool { firstTag & width == 0 }
  var parent: TagRange { TagRange(firstTag: firstTag & ~width, depth: depth - 1) }
}
