import Wire

/// Marks the pages that the store has freed, in checked builds, so that a stale pointer into them is noticed.
///
/// AddressSanitizer sees only the system's allocator, so it is told about these pages. Without it, they are filled with
/// a pattern that the store asserts against whenever it follows a slot to a record, and that no checksum or test
/// accepts as data. Release builds do nothing.
enum Poison {
  /// As a slot it has the lowest tag, so that a search reads it, and a position that no record has.
  static var word: UInt64 { 0x0000_001F_FFFF_FFDB }

  @inline(__always)
  static func poison(_ start: UnsafeMutableRawPointer, count: Int) {
    #if DEBUG
      sanitizerUnpoison(start, count: count)
      start.initializeMemory(as: UInt64.self, repeating: word, count: count / 8)
      sanitizerPoison(start, count: count)
    #endif
  }

  @inline(__always)
  static func unpoison(_ start: UnsafeMutableRawPointer, count: Int) {
    #if DEBUG
      sanitizerUnpoison(start, count: count)
    #endif
  }

  /// Traps, in checked builds, if this word is in a freed page.
  @inline(__always)
  static func check(_ address: UnsafeRawPointer) {
    assert(address.loadUnaligned(as: UInt64.self) != word, "a freed page of the store was read")
  }
}
