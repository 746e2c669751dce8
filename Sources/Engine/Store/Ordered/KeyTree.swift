import Topology
import Wire

/// A node of a B+tree of names, each of which belongs to a partition.
///
/// Inner nodes count their names by partition. So a range can be counted in logarithmic time for any set of partitions,
/// and the tree does not depend on where their other copies are.
final class KeyTree {
  /// Empty in an inner node.
  private var leaf: KeyLeaf = KeyLeaf()
  private var inner: Inner?

  private final class Inner {
    /// Each child has the names from its bound on. The first bound is not used in searches.
    var bounds: [[UInt8]] = []
    var children: [KeyTree] = []
    var sizes: [Int] = []
    /// By partition.
    let counts: UnsafeMutablePointer<UInt32>

    static var pages: Int { PageAllocator.pages(partitionCount * MemoryLayout<UInt32>.stride) }

    init(_ memory: inout some IndexMemory & ~Copyable) throws(StoreError) {
      counts = try memory.allocateIndexPages(Self.pages).initializeMemory(
        as: UInt32.self, repeating: 0, count: partitionCount)
    }

    func index(of name: UnsafeRawBufferPointer) -> Int {
      var (low, high): (Int, Int) = (0, bounds.count)
      while high - low > 1 {
        let middle: Int = (low + high) / 2
        if name.lexicographicallyPrecedes(bounds[middle]) { high = middle } else { low = middle }
      }
      return low
    }

    func insert(_ child: KeyTree, bound: [UInt8], at index: Int) {
      bounds.insert(bound, at: index)
      children.insert(child, at: index)
      sizes.insert(child.count, at: index)
    }

    /// Adds a child whose names are not counted here yet.
    func adopt(_ child: KeyTree, bound: [UInt8]) {
      insert(child, bound: bound, at: children.count)
      child.leaf.forEachPartition(first: child.leaf.count) { counts[$0] += 1 }
      guard let below: Inner = child.inner else { return }
      for partition in 0..<partitionCount { counts[partition] &+= below.counts[partition] }
    }

    func remove(_ range: Range<Int>) {
      bounds.removeSubrange(range)
      children.removeSubrange(range)
      sizes.removeSubrange(range)
    }
  }

  /// A node is split beyond this `weight`, and two are merged at half of it.
  private static var capacity: Int { 128 }

  /// A full node has 32 children, 128 names, or 4 KiB. Long names may exceed that, since each leaf stores one in full.
  private var weight: Int {
    inner.map { 4 * $0.children.count } ?? max(leaf.count, min(leaf.bytes / 32, 8 * leaf.count))
  }

  // MARK: Reading

  var count: Int { inner?.sizes.reduce(0, +) ?? leaf.count }

  /// The number of names below this one.
  func rank(of name: UnsafeRawBufferPointer) -> Int {
    guard let inner else { return leaf.rank(of: name) }
    let index: Int = inner.index(of: name)
    return inner.sizes[..<index].reduce(0, +) + inner.children[index].rank(of: name)
  }

  /// How many of the names with these ranks belong to the partitions.
  func count(_ ranks: Range<Int>, in partitions: PartitionSet) -> Int {
    let (total, others): (Int, PartitionSet) = (count, PartitionSet.all.subtracting(partitions))
    if count(first: total, of: total, in: others) == 0 { return ranks.count }
    return count(first: ranks.upperBound, of: total, in: partitions)
      - count(first: ranks.lowerBound, of: total, in: partitions)
  }

  private func count(first limit: Int, of total: Int, in partitions: PartitionSet) -> Int {
    var sum: Int = 0
    guard let inner else {
      leaf.forEachPartition(first: limit) { sum &+= partitions.contains($0) ? 1 : 0 }
      return sum
    }
    guard limit < total else {
      partitions.visit { sum &+= Int(inner.counts[$0]) }
      return sum
    }
    var left: Int = limit
    for (child, size) in zip(inner.children, inner.sizes) where left > 0 {
      sum += child.count(first: min(left, size), of: size, in: partitions)
      left -= size
    }
    return sum
  }

  /// The number of a partition's names.
  func count(of partition: Int) -> Int {
    inner.map { Int($0.counts[partition]) } ?? count(first: leaf.count, of: leaf.count, in: PartitionSet([partition]))
  }

  /// Visits names and their partitions for as long as `body` returns true. Returns whether it always has.
  @discardableResult
  func forEach(in ranks: Range<Int>, isReversed: Bool = false, _ body: (UnsafeRawBufferPointer, Int) -> Bool) -> Bool {
    guard let inner else { return ranks.isEmpty || leaf.forEach(in: ranks, isReversed: isReversed, body) }
    var edge: Int = isReversed ? count : 0
    for step in inner.sizes.indices {
      let index: Int = isReversed ? inner.sizes.count - 1 - step : step
      let first: Int = isReversed ? edge - inner.sizes[index] : edge
      edge = isReversed ? first : first + inner.sizes[index]
      let own: Range<Int> = (ranks.lowerBound - first..<ranks.upperBound - first).clamped(to: 0..<inner.sizes[index])
      guard own.isEmpty || inner.children[index].forEach(in: own, isReversed: isReversed, body) else { return false }
    }
    return true
  }

  // MARK: Writing

  /// Adds a name to the tree of which this is the root, unless it is there. After an error, the tree can only be
  /// released.
  func insert(_ name: UnsafeRawBufferPointer, partition: Int, _ memory: inout some IndexMemory & ~Copyable)
    throws(StoreError)
  {
    guard try add(name, partition, &memory), weight > Self.capacity else { return }
    let (top, child): (Inner, KeyTree) = (try Inner(&memory), KeyTree())
    (child.leaf, child.inner, leaf, inner) = (leaf, inner, KeyLeaf(), top)
    top.adopt(child, bound: [])
    try Self.split(0, of: top, &memory)
  }

  private func add(_ name: UnsafeRawBufferPointer, _ partition: Int, _ memory: inout some IndexMemory & ~Copyable)
    throws(StoreError) -> Bool
  {
    guard let inner else { return try leaf.insert(name, partition: partition, &memory) }
    let index: Int = inner.index(of: name)
    let child: KeyTree = inner.children[index]
    guard try child.add(name, partition, &memory) else { return false }
    inner.sizes[index] += 1
    inner.counts[partition] += 1
    if child.weight > Self.capacity { try Self.split(index, of: inner, &memory) }
    return true
  }

  private static func split(_ index: Int, of parent: Inner, _ memory: inout some IndexMemory & ~Copyable)
    throws(StoreError)
  {
    let (lower, upper): (KeyTree, KeyTree) = (parent.children[index], KeyTree())
    let bound: [UInt8]
    if let old: Inner = lower.inner {
      let (new, moved): (Inner, Range<Int>) = (try Inner(&memory), old.children.count / 2..<old.children.count)
      for position in moved { new.adopt(old.children[position], bound: old.bounds[position]) }
      old.remove(moved)
      for partition in 0..<partitionCount { old.counts[partition] &-= new.counts[partition] }
      (upper.inner, bound) = (new, new.bounds[0])
    } else {
      (upper.leaf, bound) = try lower.leaf.split(&memory)
    }
    parent.sizes[index] = lower.count
    parent.insert(upper, bound: bound, at: index + 1)
  }

  /// Removes a name from the tree of which this is the root, if it is there.
  func remove(_ name: UnsafeRawBufferPointer, partition: Int, _ memory: inout some IndexMemory & ~Copyable) {
    _ = delete(name, partition, &memory)
    while inner?.children.count == 1, let child: KeyTree = release(&memory).first {
      (leaf, inner) = (child.leaf, child.inner)
    }
  }

  private func delete(_ name: UnsafeRawBufferPointer, _ partition: Int, _ memory: inout some IndexMemory & ~Copyable)
    -> Bool
  {
    guard let inner else { return leaf.remove(name, &memory) }
    let index: Int = inner.index(of: name)
    guard inner.children[index].delete(name, partition, &memory) else { return false }
    inner.sizes[index] -= 1
    inner.counts[partition] -= 1
    if inner.sizes[index] == 0 {
      _ = inner.children[index].release(&memory)
      inner.remove(index..<index + 1)
    } else if inner.children.count > 1, inner.children[index].weight < Self.capacity / 2 {
      Self.mergeIfSparse(max(1, index), of: inner, &memory)
    }
    return true
  }

  /// Moves the names of a child into its predecessor, if both are small and there is memory.
  private static func mergeIfSparse(_ index: Int, of parent: Inner, _ memory: inout some IndexMemory & ~Copyable) {
    let (lower, upper): (KeyTree, KeyTree) = (parent.children[index - 1], parent.children[index])
    guard lower.weight + upper.weight <= capacity / 2, (try? lower.leaf.append(upper.leaf, &memory)) != nil else {
      return
    }
    if let old: Inner = upper.inner {
      old.bounds[0] = parent.bounds[index]
      for (child, bound) in zip(old.children, old.bounds) { lower.inner!.adopt(child, bound: bound) }
    }
    _ = upper.release(&memory)
    parent.sizes[index - 1] += parent.sizes[index]
    parent.remove(index..<index + 1)
  }

  /// Frees the pages of this node, and returns its children.
  func release(_ memory: inout some IndexMemory & ~Copyable) -> [KeyTree] {
    leaf.removeAll(&memory)
    guard let old: Inner = inner.take() else { return [] }
    memory.freeIndexPages(old.counts, count: Inner.pages)
    return old.children
  }
}
