/// The chunks of a split `KeyTable`, and the policy for merging them again.
///
/// The chunks are the leaves of a binary trie over the tags, as in extendible hashing (Fagin et al. 1979), but each is
/// sized for its own keys. Siblings are merged in the background once they have about as many keys. So a table that
/// is loaded in listing order splits ahead of the keys and merges behind them, like a binary counter.
struct TableDirectory {
  /// In order of their tags, without gaps.
  var chunks: [TableChunk]
  /// Tags among which a chunk may be worth merging or shrinking; nil if none is.
  var pending: Range<UInt64>?
  /// Keys that merges may still copy. Each insertion or removal earns some, so a table that splits and merges over and
  /// over still costs a constant per change.
  private var credit = 0
  /// The most keys in a merged chunk; it can grow for a while before it is split again.
  private let mergeLimit: Int

  /// What an insertion or removal earns: more than the levels of merges that one key of a sorted load goes through.
  private static var creditPerChange: Int { 12 }
  /// Siblings with so few keys in all fit into one chunk however the keys are spread.
  private static var fewKeys: Int { TableLayout.initialDisplacement / 2 }

  init(_ chunks: [TableChunk], geometry: StoreGeometry) {
    self.chunks = chunks
    mergeLimit = TableLayout.maximumCount(capacity: TableLayout.capacity(pages: geometry.tableChunkPages)) * 3 / 4
  }

  /// The chunk that has a tag.
  func index(of tag: UInt64) -> Int {
    chunks.withUnsafeBufferPointer { chunks in
      var (low, count) = (0, chunks.count)
      while count > 1 {
        let half = count &>> 1
        low = chunks[low &+ half].range.first <= tag ? low &+ half : low
        count &-= half
      }
      return low
    }
  }

  /// Counts a key that a chunk gained or lost. Returns true if compaction is needed now and wasn't before.
  mutating func didChange(_ index: Int, by change: Int) -> Bool {
    chunks[index].count = UInt32(Int(chunks[index].count) + change)
    credit = min(credit + Self.creditPerChange, 8 * mergeLimit)
    guard chunks[index].isOversized || mergeableSiblings(index) != nil else { return false }
    let range = chunks[index].range
    let wasIdle = pending == nil
    pending = min(pending?.lowerBound ?? .max, range.first)..<max(pending?.upperBound ?? 0, range.end)
    return wasIdle
  }

  /// A chunk and its sibling, if their counts suggest that one chunk can hold both.
  func mergeableSiblings(_ index: Int) -> Range<Int>? {
    let range = chunks[index].range
    let first = range.isLowerHalf ? index : index - 1
    guard chunks[first].range.depth == chunks[first + 1].range.depth else { return nil }
    let (a, b) = (Int(chunks[first].count), Int(chunks[first + 1].count))
    let isBalanced = abs(a - b) <= (a + b) / 8 + Self.fewKeys
    return isBalanced && a + b <= mergeLimit && (a + b <= credit || a + b <= Self.fewKeys) ? first..<first + 2 : nil
  }

  /// Pays for an attempt to merge. Returns the number of keys involved.
  mutating func charge(_ siblings: Range<Int>) -> Int {
    let keys = siblings.reduce(0) { $0 + Int(chunks[$1].count) }
    if keys > Self.fewKeys { credit -= keys }
    return keys
  }
}
