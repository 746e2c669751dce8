import Wire

/// Which tags the keys of named maps have in one partition, so that a map is listed without reading the others.
///
/// An entry is the number of the map's name (37 bits) above a tag (27 bits), so in order the entries of a map are
/// adjacent, and in listing order. They are divided by value into leaves of bounded size, so that no operation sorts or
/// copies more than one leaf. An entry stays when its key is removed: a listing checks each against the table.
struct MapIndex {
  /// In order of their bounds. The first one also takes entries below its bound.
  var leaves: [IndexLeaf] = []
  /// Keys of named maps in the table.
  var keys = 0
  var state = State.complete
  /// The next leaf to drop stale entries from in the background; nil if none.
  var compactionCursor: Int?

  enum State: Equatable {
    case complete
    /// It was dropped for lack of memory, and has no entries.
    case lost
    /// It is being rebuilt from the table, and has the keys below this tag.
    case rebuilding(nextTag: UInt64)
  }

  var pages: Int { leaves.reduce(0) { $0 + $1.pages } }

  /// The number of a map, above where a tag goes.
  static func number(_ name: UnsafeRawPointer, _ count: Int) -> UInt64 {
    xxh3(name, count: count, seed: 0) & ~TableLayout.tagMask
  }

  /// The tag of an entry.
  static func tag(of entry: UInt64) -> UInt64 { entry & TableLayout.tagMask }

  /// The leaf that an entry belongs to; 0 if there is none yet.
  func leafIndex(of entry: UInt64) -> Int {
    var (low, count) = (0, leaves.count)
    while count > 1 {
      let half = count / 2
      if leaves[low + half].bound <= entry { low += half }
      count -= half
    }
    return low
  }
}

/// The entries of a `MapIndex` from `bound` up to the next leaf's. New ones are appended, and sorted when needed. A
/// trivial handle; the store owns the pages.
struct IndexLeaf {
  let bound: UInt64
  let entries: UnsafeMutablePointer<UInt64>
  let pages: Int
  var count = 0
  /// How many entries from the front are in order.
  var sorted = 0

  static var entriesPerPage: Int { PageAllocator.pageSize / 8 }
  var capacity: Int { pages * IndexLeaf.entriesPerPage }

  /// Adds an entry; there must be capacity.
  mutating func append(_ entry: UInt64) {
    entries[count] = entry
    if sorted == count, count == 0 || entries[count - 1] < entry { sorted += 1 }
    count += 1
  }

  /// Puts the entries in order and removes duplicates.
  mutating func sort() {
    guard sorted < count else { return }
    var all = UnsafeMutableBufferPointer(start: entries, count: count)
    all.sort()
    var last = 0
    for index in 1..<count where entries[index] != entries[last] {
      last += 1
      entries[last] = entries[index]
    }
    count = last + 1
    sorted = count
  }

  /// The cost of `dropStale`, in the units of `TurnBudget`.
  var cleaningWork: Int { 64 + 64 * count }

  /// Sorts, and keeps only the entries whose tag is in the table.
  mutating func dropStale(_ table: KeyTable) {
    sort()
    var kept = 0
    for index in 0..<count where table.contains(tag: MapIndex.tag(of: entries[index])) {
      entries[kept] = entries[index]
      kept += 1
    }
    count = kept
    sorted = kept
  }

  /// Makes sure that the entries of one map are among the sorted ones. Returns the work, in slots of a listing.
  mutating func prepareListing(of number: UInt64) -> Int {
    let unsorted = count - sorted
    guard unsorted > 64 || (sorted..<count).contains(where: { entries[$0] & ~TableLayout.tagMask == number }) else {
      return 0
    }
    sort()
    return unsorted + count / 16
  }

  /// The index of the first sorted entry that isn't below `entry`.
  func firstIndex(from entry: UInt64) -> Int {
    var (low, high) = (0, sorted)
    while low < high {
      let middle = (low + high) / 2
      if entries[middle] < entry { low = middle + 1 } else { high = middle }
    }
    return low
  }
}
