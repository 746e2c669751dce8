import Wire

/// Provides the memory of a `KeyTree`, in pages of `PageAllocator.pageSize`.
protocol IndexMemory: ~Copyable {
  mutating func allocateIndexPages(_ count: Int) throws(StoreError) -> UnsafeMutableRawPointer
  /// Takes back any part of an allocation.
  mutating func freeIndexPages(_ start: UnsafeMutableRawPointer, count: Int)
}

/// Sorted names with front coding, in as few pages as they need. A trivial handle; `KeyTree` owns the pages.
///
/// An entry has the length that it shares with its predecessor and the length of the rest, both as LEB128, then its
/// partition in two bytes, and then the rest.
struct KeyLeaf {
  private struct Entry {
    let shared: Int
    let partition: Int
    let suffix: UnsafeRawBufferPointer
    /// The offset of the next entry.
    let end: Int
  }

  /// The first entry that is not below some name.
  private struct Match {
    var offset: Int = 0
    var rank: Int = 0
    /// The bytes that the name shares with the entry before, and with this one.
    var sharedBefore: Int = 0
    var shared: Int = 0
    var isEqual: Bool = false
  }

  private var start: UnsafeMutableRawPointer?
  private(set) var bytes: Int = 0
  private(set) var count: Int = 0

  // MARK: Reading

  @inline(__always)
  private func entry(at offset: Int) -> Entry {
    var next: UnsafeRawPointer = UnsafeRawPointer(start! + offset)
    let (shared, length): (Int, Int) = (Self.readLength(&next), Self.readLength(&next))
    return Entry(
      shared: shared, partition: Int(next.loadUnaligned(as: UInt16.self)),
      suffix: UnsafeRawBufferPointer(start: next + 2, count: length), end: next + 2 + length - UnsafeRawPointer(start!))
  }

  /// An entry that shares more with its predecessor than the name does is below the name, and needs no comparison.
  private func search(_ name: UnsafeRawBufferPointer) -> Match {
    var match: Match = Match()
    while match.offset < bytes {
      let entry: Entry = entry(at: match.offset)
      match.shared = entry.shared
      if entry.shared < match.sharedBefore { break }
      if entry.shared == match.sharedBefore {
        let length: Int = entry.shared + entry.suffix.count
        while match.shared < min(length, name.count), entry.suffix[match.shared - entry.shared] == name[match.shared] {
          match.shared += 1
        }
        match.isEqual = match.shared == name.count && length == name.count
        if match.shared == name.count { break }
        if match.shared < length, entry.suffix[match.shared - entry.shared] > name[match.shared] { break }
        match.sharedBefore = match.shared
      }
      (match.offset, match.rank) = (entry.end, match.rank + 1)
    }
    return match
  }

  /// The number of entries below a name.
  func rank(of name: UnsafeRawBufferPointer) -> Int { search(name).rank }

  /// Visits the partitions of the first entries.
  func forEachPartition(first limit: Int, _ body: (Int) -> Void) {
    var offset: Int = 0
    for _ in 0..<limit {
      let entry: Entry = entry(at: offset)
      body(entry.partition)
      offset = entry.end
    }
  }

  /// Visits names and their partitions for as long as `body` returns true. Returns whether it always has.
  func forEach(in ranks: Range<Int>, isReversed: Bool, _ body: (UnsafeRawBufferPointer, Int) -> Bool) -> Bool {
    var entries: [Entry] = []
    entries.reserveCapacity(ranks.upperBound)
    for _ in 0..<ranks.upperBound { entries.append(entry(at: entries.last?.end ?? 0)) }
    return withUnsafeTemporaryAllocation(byteCount: bytes, alignment: 1) { name in
      for step in 0..<ranks.count {
        let rank: Int = isReversed ? ranks.upperBound - 1 - step : ranks.lowerBound + step
        let length: Int = entries[rank].shared + entries[rank].suffix.count
        // The start of the previous name is still valid. The rest comes from this entry and those before it.
        let valid: Int = step == 0 ? 0 : entries[isReversed ? rank + 1 : rank].shared
        var (end, source): (Int, Int) = (length, rank)
        while end > valid {
          if case let entry = entries[source], entry.shared < end {
            copyBytes(name.baseAddress! + entry.shared, entry.suffix.baseAddress!, end - entry.shared)
            end = entry.shared
          }
          source -= 1
        }
        guard body(UnsafeRawBufferPointer(rebasing: name[..<length]), entries[rank].partition) else { return false }
      }
      return true
    }
  }

  // MARK: Writing

  /// Returns false if the name is there already.
  mutating func insert(_ name: UnsafeRawBufferPointer, partition: Int, _ memory: inout some IndexMemory & ~Copyable)
    throws(StoreError) -> Bool
  {
    let match: Match = search(name)
    guard !match.isEqual else { return false }
    var new: [UInt8] = []
    new.reserveCapacity(name.count + 16)
    Self.appendHeader(shared: match.sharedBefore, of: name.count, partition, to: &new)
    new += name[match.sharedBefore...]
    var end: Int = match.offset
    if end < bytes {
      let next: Entry = entry(at: end)
      Self.appendHeader(shared: match.shared, of: next.shared + next.suffix.count, next.partition, to: &new)
      end = next.end - next.suffix.count + match.shared - next.shared
    }
    try replace(match.offset..<end, with: new, &memory)
    count += 1
    return true
  }

  /// Returns false if the name is not there.
  mutating func remove(_ name: UnsafeRawBufferPointer, _ memory: inout some IndexMemory & ~Copyable) -> Bool {
    let match: Match = search(name)
    guard match.isEqual else { return false }
    let old: Entry = entry(at: match.offset)
    var (new, end): ([UInt8], Int) = ([], old.end)
    if end < bytes, case let next = entry(at: end), next.shared > old.shared {
      Self.appendHeader(shared: old.shared, of: next.shared + next.suffix.count, next.partition, to: &new)
      new += name[old.shared..<next.shared]
      end = next.end - next.suffix.count
    }
    // The leaf shrinks, so nothing is allocated.
    try! replace(match.offset..<end, with: new, &memory)
    count -= 1
    return true
  }

  /// Moves the upper half to a new leaf. Returns that, and the shortest name that separates the two.
  mutating func split(_ memory: inout some IndexMemory & ~Copyable) throws(StoreError) -> (KeyLeaf, [UInt8]) {
    let kept: Int = count / 2
    let offset: Int = (0..<kept).reduce(0) { offset, _ in entry(at: offset).end }
    let first: Entry = entry(at: offset)
    var (new, separator): ([UInt8], [UInt8]) = ([], [])
    _ = forEach(in: kept..<kept + 1, isReversed: false) { name, partition in
      Self.appendHeader(shared: 0, of: name.count, partition, to: &new)
      new += name
      separator = Array(name[...first.shared])
      return true
    }
    var upper: KeyLeaf = KeyLeaf()
    try upper.replace(0..<0, with: new + contents[first.end...], &memory)
    try replace(offset..<bytes, with: [], &memory)
    (upper.count, count) = (count - kept, kept)
    return (upper, separator)
  }

  /// Copies the entries of a leaf whose names are all above these.
  mutating func append(_ other: KeyLeaf, _ memory: inout some IndexMemory & ~Copyable) throws(StoreError) {
    guard other.count > 0 else { return }
    let first: Entry = other.entry(at: 0)
    let shared: Int = search(first.suffix).sharedBefore
    var new: [UInt8] = []
    Self.appendHeader(shared: shared, of: first.suffix.count, first.partition, to: &new)
    try replace(bytes..<bytes, with: new + other.contents[(first.end - first.suffix.count + shared)...], &memory)
    count += other.count
  }

  mutating func removeAll(_ memory: inout some IndexMemory & ~Copyable) {
    if bytes > 0 { memory.freeIndexPages(start!, count: PageAllocator.pages(bytes)) }
    self = KeyLeaf()
  }

  private var contents: UnsafeRawBufferPointer { UnsafeRawBufferPointer(start: start, count: bytes) }

  /// Changes nothing if it throws.
  private mutating func replace(_ range: Range<Int>, with new: [UInt8], _ memory: inout some IndexMemory & ~Copyable)
    throws(StoreError)
  {
    let total: Int = bytes - range.count + new.count
    let (pages, needed): (Int, Int) = (PageAllocator.pages(bytes), PageAllocator.pages(total))
    if needed > pages {
      let larger: UnsafeMutableRawPointer = try memory.allocateIndexPages(needed)
      if pages > 0 {
        larger.copyMemory(from: start!, byteCount: bytes)
        memory.freeIndexPages(start!, count: pages)
      }
      start = larger
    }
    let target: UnsafeMutableRawPointer = start! + range.lowerBound
    (target + new.count).copyMemory(from: target + range.count, byteCount: bytes - range.upperBound)
    target.copyMemory(from: new, byteCount: new.count)
    bytes = total
    if needed < pages { memory.freeIndexPages(start! + needed * PageAllocator.pageSize, count: pages - needed) }
  }

  // MARK: Encoding

  private static func appendHeader(shared: Int, of length: Int, _ partition: Int, to bytes: inout [UInt8]) {
    appendLength(shared, to: &bytes)
    appendLength(length - shared, to: &bytes)
    withUnsafeBytes(of: UInt16(partition)) { bytes += $0 }
  }

  private static func appendLength(_ length: Int, to bytes: inout [UInt8]) {
    bytes.append(UInt8(length & 0x7F) | (length > 0x7F ? 0x80 : 0))
    if length > 0x7F { appendLength(length >> 7, to: &bytes) }
  }

  @inline(__always)
  private static func readLength(_ next: inout UnsafeRawPointer) -> Int {
    var (length, shift): (Int, Int) = (0, 0)
    while true {
      let byte: Int = Int(next.load(as: UInt8.self))
      (next, length, shift) = (next + 1, length | (byte & 0x7F) &<< shift, shift &+ 7)
      if byte < 0x80 { return length }
    }
  }
}
