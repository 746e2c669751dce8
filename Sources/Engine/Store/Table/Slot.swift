import Wire

/// A slot of a partition's table, one word: tag (27 bits) | referenced (1 bit) | position (36 bits). 0 is empty.
///
/// The tag is the low bits of the key's hash, of which the high bits chose the partition. The position counts 8-byte
/// units from the process-wide base, so any core's memory has one; it is never 0. Because the tag is on top, slots in
/// the order of their tags are words in order.
typealias Slot = UInt64

/// The parts of a slot, and the sizes and limits of a `TableChunk`.
enum TableLayout {
  static var tagBits: UInt64 { 27 }
  static var tagMask: UInt64 { 1 << tagBits &- 1 }
  static var tagShift: UInt64 { 37 }
  static var referenced: UInt64 { 1 << 36 }
  static var positionMask: UInt64 { 1 << 36 &- 1 }
  static var slotsPerPage: Int { PageAllocator.pageSize / 8 }
  /// Slots beyond the last home, for the keys that are displaced past it; the very last one always stays empty, so that
  /// every search ends.
  static var overflow: Int { 64 }
  /// Keys that may have the same tag; a further one is refused. Chance gives 3 in a partition of a million.
  static var maximumRun: Int { 60 }
  /// The same for replicated records. A replica has its owner's keys, and may have as many old cached ones.
  static var maximumReplicatedRun: Int { 2 * maximumRun }
  /// The distance from a key's home to its slot beyond which a chunk is split. At the highest load, chance gives 100
  /// once in 10^13 keys.
  static var maximumDisplacement: Int { 128 }
  /// The same for a chunk that is being built, so that it takes many more keys before it is split again.
  static var initialDisplacement: Int { 64 }

  @inline(__always) static func tag(_ hash: UInt64) -> UInt64 { hash & tagMask }
  @inline(__always) static func tag(of slot: Slot) -> UInt64 { slot &>> tagShift }
  @inline(__always) static func position(of slot: Slot) -> UInt64 { slot & positionMask }
  @inline(__always) static func home(tag: UInt64, capacity: UInt64) -> Int { Int((tag &* capacity) &>> tagBits) }

  /// Homes of a chunk of this many pages.
  static func capacity(pages: Int) -> Int { max(0, pages * slotsPerPage - overflow) }
  /// The most keys in a chunk with this many homes: a load of 0.85.
  @inline(__always) static func maximumCount(capacity: Int) -> Int { capacity &* 17 / 20 }
  /// The size of a chunk that is built for this many keys: they can grow by a ninth before it is full.
  static func pages(count: Int) -> Int {
    count == 0 ? 0 : PageAllocator.pages((((count + count / 9) * 20 + 16) / 17 + overflow) * 8)
  }
}
