import Wire

/// When to check the records of a tag in a partition's table: no later than they expire. They may have been removed
/// since, or replaced by records that expire later.
struct ExpiryEntry {
  var expiry: UInt64
  var tag: UInt32
}

/// A binary heap of expiries, earliest first, in pages of the store. Trivial; the store owns the pages.
///
/// A small heap is one array that is copied when it grows. Beyond `blockPages` it gets further blocks of that size, so
/// growing never copies more than one block.
struct ExpiryHeap {
  /// An entry, and in what would be its padding a place of the hash set of `mark`.
  struct Cell {
    fileprivate var expiry: UInt64 = 0
    fileprivate var tag: UInt32 = 0
    /// A tag plus one; 0 for none.
    fileprivate var marked: UInt32 = 0
  }

  typealias Block = UnsafeMutablePointer<Cell>

  private var first: Block?
  /// The blocks after the first; nil while there are none.
  private var rest: UnsafeMutablePointer<[Block]>?
  var count = 0
  private(set) var pages = 0

  static var entriesPerPage: Int { PageAllocator.pageSize / MemoryLayout<Cell>.stride }
  /// Pages of a full block: 4096 entries.
  static var blockPages: Int { 128 }
  private static var blockEntries: Int { blockPages * entriesPerPage }

  @inline(__always)
  subscript(index: Int) -> ExpiryEntry {
    get {
      let cell: Block = address(index)
      return ExpiryEntry(expiry: cell.pointee.expiry, tag: cell.pointee.tag)
    }
    nonmutating set {
      let cell: Block = address(index)
      (cell.pointee.expiry, cell.pointee.tag) = (newValue.expiry, newValue.tag)
    }
  }

  @inline(__always)
  private func address(_ index: Int) -> Block {
    index < Self.blockEntries
      ? first! + index : rest!.pointee[index / Self.blockEntries - 1] + index % Self.blockEntries
  }

  /// Its blocks, and the pages of each.
  var blocks: [(start: Block, pages: Int)] {
    guard let first else { return [] }
    return [(first, min(pages, Self.blockPages))] + (rest?.pointee ?? []).map { ($0, Self.blockPages) }
  }

  /// Pages of the block that `grow` takes to add at least `wanted` pages, or as many as one block can add.
  func nextBlockPages(adding wanted: Int) -> Int { min(pages + wanted, Self.blockPages) }

  /// Takes a block of `nextBlockPages`. Returns the block that it replaces, if any, for the caller to free.
  mutating func grow(into block: Block, pages blockPages: Int) -> (start: Block, pages: Int)? {
    block.initialize(repeating: Cell(), count: blockPages * Self.entriesPerPage)
    guard pages == 0 || pages >= Self.blockPages else {
      defer { (first, pages) = (block, blockPages) }
      block.update(from: first!, count: count)
      return (first!, pages)
    }
    if pages == 0 {
      first = block
    } else if let rest {
      rest.pointee.append(block)
    } else {
      rest = .allocate(capacity: 1)
      rest?.initialize(to: [block])
    }
    pages += blockPages
    return nil
  }

  /// Frees the list of blocks, but not the blocks.
  func deallocate() {
    rest?.deinitialize(count: 1)
    rest?.deallocate()
  }

  var capacity: Int { pages * Self.entriesPerPage }
  var isFull: Bool { count == capacity }
  /// The earliest expiry, `UInt64.max` when there is none.
  var earliest: UInt64 { count == 0 ? .max : self[0].expiry }

  /// Adds an entry, for which there must be room. Returns whether it is the earliest one now.
  @discardableResult
  mutating func push(_ entry: ExpiryEntry) -> Bool {
    var hole = count
    count &+= 1
    while hole > 0 {
      let parent = (hole &- 1) >> 1
      if self[parent].expiry <= entry.expiry { break }
      self[hole] = self[parent]
      hole = parent
    }
    self[hole] = entry
    return hole == 0
  }

  /// Prefetches what `push` usually touches: the next free entry and its parent.
  @inline(__always)
  func prefetchEnd() {
    guard let first, count < Self.blockEntries else { return }
    prefetch(first + count)
    prefetch(first + count &>> 1)
  }

  /// Gives the earliest entry a later expiry, or removes it for nil. There must be one.
  mutating func postponeFirst(to expiry: UInt64?) {
    let tag: UInt32 = self[0].tag
    pop()
    if let expiry { push(ExpiryEntry(expiry: expiry, tag: tag)) }
  }

  private mutating func pop() {
    count &-= 1
    let last = self[count]
    var hole = 0
    while true {
      var child = 2 &* hole &+ 1
      if child >= count { break }
      if child &+ 1 < count && self[child &+ 1].expiry < self[child].expiry { child &+= 1 }
      if self[child].expiry >= last.expiry { break }
      self[hole] = self[child]
      hole = child
    }
    if count > 0 { self[hole] = last }
  }

  /// Removes and answers the last leaf, which leaves a heap a heap.
  mutating func popLeaf() -> ExpiryEntry {
    count &-= 1
    return self[count]
  }

  /// Returns true if the tag was marked before. In a crowded set it may not be remembered. The heap must not grow
  /// afterwards.
  func mark(_ tag: UInt32) -> Bool {
    let home: Int = (Int(tag &* 0x9E37_79B9) * capacity) >> 32
    for index in home..<min(home + 16, capacity) {
      let cell: Block = address(index)
      if cell.pointee.marked == tag + 1 { return true }
      guard cell.pointee.marked == 0 else { continue }
      cell.pointee.marked = tag + 1
      break
    }
    return false
  }

  var isOrdered: Bool {
    (0..<count).allSatisfy { $0 == 0 || self[($0 - 1) / 2].expiry <= self[$0].expiry }
  }
}
