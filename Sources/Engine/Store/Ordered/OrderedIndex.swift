import Topology
import Wire

/// The positions of one map's records in one order, for all partitions of a store. It is derived from the tables.
final class OrderedIndex {
  let map: [UInt8]
  let order: KeyOrder
  /// It has only the keys with this prefix. A numeric order needs that, since such keys are not adjacent in it.
  let prefix: [UInt8]
  /// Nil once its memory was needed for data. The index then stays for a while, to prevent another attempt.
  var tree: KeyTree? = KeyTree()
  var pages: Int = 0
  /// The partitions whose tables have yet to be read, and how far one of them has been. Changes are applied meanwhile.
  var unread: PartitionSet
  var buildCursor: ListCursor?
  /// The partitions that were emptied, whose old entries a sweep has yet to remove. Their changes are ignored.
  var stale: PartitionSet = PartitionSet()
  var sweepCursor: [UInt8] = []
  /// In milliseconds since 1970.
  var lastUse: UInt64 = 0

  init(map: [UInt8], order: KeyOrder, prefix: [UInt8], unread: PartitionSet) {
    (self.map, self.order, self.prefix, self.unread) = (map, order, prefix, unread)
  }

  /// Nil if the record does not belong in this index.
  func position(of record: RecordView) -> [UInt8]? {
    record.key.starts(with: prefix) ? order.position(of: record) : nil
  }

  var hasWork: Bool { tree != nil && !(unread.isEmpty && stale.isEmpty) }

  /// When it is removed.
  var expiry: UInt64 { lastUse + (tree == nil ? 30_000 : 3_600_000) }

  /// Whether the tree has exactly the records of these partitions.
  func covers(_ partitions: PartitionSet) -> Bool {
    unread.first(sharedWith: partitions) == nil && stale.first(sharedWith: partitions) == nil
  }
}

/// The ordered indexes of a store.
struct OrderedIndexes {
  /// In the order of their creation.
  private(set) var all: [OrderedIndex] = []
  private var byMap: [UInt64: [OrderedIndex]] = [:]
  /// Counts the indexes by some bits of their map's hash, so that other maps need no lookup.
  private var filter: [UInt16] = []
  /// Checked for each new or removed key, and for each overwrite.
  private(set) var count: Int = 0
  private(set) var numericCount: Int = 0
  /// The nodes of dropped trees, which are freed in slices.
  var garbage: [KeyTree] = []
  /// The pages of all trees, and those of them that take no memory from data.
  var pages: Int = 0
  var allowedPages: Int = 0
  /// When `Store.maintainIndexes` is due, in milliseconds since 1970.
  var deadline: UInt64 = .max

  private static var filterSize: Int { 1024 }

  /// About what the indexes take on the heap.
  var footprint: Int { count * 768 + pages * 64 }

  private static func hash(_ map: UnsafeRawBufferPointer) -> UInt64 {
    map.isEmpty ? 0 : xxh3(map.baseAddress, count: map.count, seed: 0)
  }

  subscript(map: UnsafeRawBufferPointer) -> [OrderedIndex] {
    let hash: UInt64 = Self.hash(map)
    guard count > 0, filter[Int(hash % UInt64(Self.filterSize))] > 0, let found: [OrderedIndex] = byMap[hash] else {
      return []
    }
    return found.allSatisfy { $0.map.elementsEqual(map) } ? found : found.filter { $0.map.elementsEqual(map) }
  }

  mutating func insert(_ index: OrderedIndex) {
    if filter.isEmpty { filter = [UInt16](repeating: 0, count: Self.filterSize) }
    let hash: UInt64 = index.map.withUnsafeBytes(Self.hash)
    all.append(index)
    byMap[hash, default: []].append(index)
    filter[Int(hash % UInt64(Self.filterSize))] += 1
    (count, numericCount, deadline) = (count + 1, numericCount + (index.order.isNumeric ? 1 : 0), 0)
  }

  mutating func remove(_ index: OrderedIndex) {
    dropTree(of: index)
    let hash: UInt64 = index.map.withUnsafeBytes(Self.hash)
    let others: [OrderedIndex] = byMap[hash]!.filter { $0 !== index }
    byMap[hash] = others.isEmpty ? nil : others
    all.remove(at: all.lastIndex { $0 === index }!)
    filter[Int(hash % UInt64(Self.filterSize))] -= 1
    (count, numericCount) = (count - 1, numericCount - (index.order.isNumeric ? 1 : 0))
  }

  mutating func dropTree(of index: OrderedIndex) {
    if let tree: KeyTree = index.tree.take() { garbage.append(tree) }
    (index.pages, deadline) = (0, 0)
  }

  /// Records that a partition has lost all its records.
  mutating func clear(partition: Int) {
    for index in all where index.tree?.count(of: partition) ?? 0 > 0 {
      index.stale.insert(partition)
      index.unread.remove(partition)
      (index.buildCursor, deadline) = (nil, 0)
    }
  }
}

extension KeyTree {
  /// The ranks of the names that have a prefix and lie strictly between two bounds.
  func ranks(prefix: [UInt8], above: [UInt8]? = nil, below: [UInt8]? = nil) -> Range<Int> {
    var (first, end): ([UInt8], [UInt8]?) = (prefix, below)
    if let above, !above.lexicographicallyPrecedes(prefix) { first = above + [0] }
    if let last: Int = prefix.lastIndex(where: { $0 < .max }) {
      let successor: [UInt8] = Array(prefix[..<last]) + [prefix[last] + 1]
      if below.map(successor.lexicographicallyPrecedes) != false { end = successor }
    }
    let lower: Int = first.isEmpty ? 0 : first.withUnsafeBytes(rank(of:))
    return lower..<max(lower, end?.withUnsafeBytes(rank(of:)) ?? count)
  }
}
