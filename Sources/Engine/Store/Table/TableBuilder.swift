/// Lays the keys of some chunks out in new ones. It sizes and fills them; the store provides the pages.
///
/// Every change of a table's shape is such a rebuild: growing, splitting, merging and shrinking. It copies no more keys
/// than one chunk holds, which bounds the pause.
struct TableBuilder: ~Copyable {
  /// The occupied slots that were loaded, in order.
  private let words: UnsafeMutablePointer<Slot>
  private let capacity: Int
  private var count = 0
  private let maximumPages: Int
  /// The result of `plan`. Until they are filled, they have their capacity but no pages.
  private(set) var chunks: [TableChunk] = []

  /// What a rebuild is for.
  enum Goal {
    /// Capacity for this many more keys; 0 to shrink or merge.
    case resize(adding: Int)
    /// At least two chunks, because one is crowded.
    case split
  }

  init(geometry: StoreGeometry) {
    maximumPages = geometry.tableChunkPages
    // The keys of a single tag can't be split, and may need a few pages whatever the geometry.
    capacity = max(maximumPages, 8) * TableLayout.slotsPerPage
    words = .allocate(capacity: capacity + 1)
  }

  deinit { words.deallocate() }

  /// Pages of all planned chunks.
  var pages: Int { chunks.reduce(0) { $0 + $1.pages } }

  /// Plans the chunks that replace one chunk, or two siblings.
  ///
  /// - Parameter grain: chunks larger than this many pages get a multiple of it.
  mutating func plan(replacing old: Range<Int>, of table: KeyTable, _ goal: Goal, grain: Int) {
    count = 0
    for index in old { load(table[index]) }
    chunks.removeAll(keepingCapacity: true)
    let first = table[old.lowerBound].range
    let range = old.count == 1 ? first : first.parent
    switch goal {
    case .resize(let extra): plan(0..<count, in: range, adding: extra, grain: grain)
    case .split: split(0..<count, in: range, adding: 0, grain: grain)
    }
  }

  /// Gives a planned chunk that has capacity its memory, and writes its slots.
  ///
  /// - Parameter first: the number of keys in the chunks before it.
  mutating func fill(_ index: Int, first: Int, into slots: UnsafeMutablePointer<Slot>) {
    chunks[index].slots = slots
    let chunk = chunks[index]
    slots.initialize(repeating: 0, count: chunk.slotCount)
    var next = 0
    for word in UnsafeBufferPointer(start: words + first, count: Int(chunk.count)) {
      next = max(next, chunk.home(of: TableLayout.tag(of: word)))
      slots[next] = word
      next &+= 1
    }
  }

  private mutating func load(_ chunk: TableChunk) {
    precondition(count + Int(chunk.count) <= capacity, "more keys than one chunk holds")
    var next = words + count
    // Without a branch: whether a slot is empty can't be predicted.
    for word in UnsafeBufferPointer(start: chunk.slots, count: chunk.slotCount) {
      next.initialize(to: word)
      next += word == 0 ? 0 : 1
    }
    count = next - words
  }

  private mutating func plan(_ keys: Range<Int>, in range: TagRange, adding extra: Int, grain: Int) {
    let needed = TableLayout.pages(count: keys.count + extra)
    let pages = needed < grain ? needed : max(needed, min((needed + grain - 1) / grain * grain, maximumPages))
    let chunk = TableChunk(
      slots: TableChunk.noSlots, capacity: UInt32(TableLayout.capacity(pages: pages)), count: UInt32(keys.count),
      range: range)
    if range.isSingleTag || (pages <= maximumPages && fits(keys, chunk)) {
      chunks.append(chunk)
    } else {
      split(keys, in: range, adding: extra / 2, grain: grain)
    }
  }

  private mutating func split(_ keys: Range<Int>, in range: TagRange, adding extra: Int, grain: Int) {
    let bound = range.upperHalf.first
    var (low, high) = (keys.lowerBound, keys.upperBound)
    while low < high {
      let middle = (low + high) / 2
      if TableLayout.tag(of: words[middle]) < bound { low = middle + 1 } else { high = middle }
    }
    plan(keys.lowerBound..<low, in: range.lowerHalf, adding: extra, grain: grain)
    plan(low..<keys.upperBound, in: range.upperHalf, adding: extra, grain: grain)
  }

  /// Whether every key would be close to its home, and so the last slot would stay empty.
  private func fits(_ keys: Range<Int>, _ chunk: TableChunk) -> Bool {
    var next = 0
    for word in UnsafeBufferPointer(start: words + keys.lowerBound, count: keys.count) {
      let home = chunk.home(of: TableLayout.tag(of: word))
      if next &- home >= TableLayout.initialDisplacement { return false }
      next = max(next, home) &+ 1
    }
    return true
  }
}
