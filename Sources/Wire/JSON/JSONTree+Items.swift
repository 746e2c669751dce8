// The entries of a container, as a counted B-tree with copy-on-write nodes. Nodes are split when they are full, and
// dropped when they are empty. They are never merged, since a patch has few operations.
extension JSONTree {
  /// An entry in a leaf, or a child of an inner node.
  struct Item {
    /// In a leaf, the offset of an entry's text, or the complement of its index in `entries`. Otherwise a node.
    var reference: Int32
    private var bits: UInt32

    @inline(always)
    init(_ reference: Int32, width: Int32 = 1, depth: UInt8) {
      precondition(width < 1 << 24)
      self.reference = reference
      bits = UInt32(truncatingIfNeeded: width) << 8 | UInt32(depth)
    }

    /// The number of positions. A member also covers the removed and shadowed members directly before it.
    var width: Int32 { Int32(bits >> 8) }
    /// The greatest nesting depth of the values.
    var depth: UInt8 { UInt8(truncatingIfNeeded: bits) }

    @inline(always)
    mutating func widen(by added: Int32) { bits = UInt32(truncatingIfNeeded: width &+ added) << 8 | bits & 0xFF }
  }

  /// A range of `items`.
  struct Node {
    var start: Int32
    var generation: Int32 = 0
    var count: UInt8
    var capacity: UInt8
    var isLeaf: Bool

    var end: Int32 { start &+ Int32(count) }
  }

  enum Change {
    case insert(entry: Int32)
    case remove
    /// Takes the depth from the entry, which must be in `entries`.
    case update
  }

  /// The state of an iteration over a container's items.
  struct ItemCursor {
    /// The position after the latest item.
    fileprivate(set) var position: Int32 = 0
    fileprivate var slot: Int32 = 0
    fileprivate var end: Int32 = 0
  }

  /// The most items in a node. The first edit after a `copy` copies one node of each level.
  private static var fanOut: Int32 { 16 }

  /// Builds a tree over the newest items, and returns its root.
  mutating func buildTree(from first: Int32) -> Item {
    var (start, isLeaf): (Int32, Bool) = (first, true)
    while true {
      let end: Int32 = items.count
      let isRoot: Bool = end - start <= Self.fanOut
      repeat {
        let count: UInt8 = UInt8(min(end - start, Self.fanOut))
        let item: Item = summary(nodes.append(Node(start: start, count: count, capacity: count, isLeaf: isLeaf)))
        if isRoot { return item }
        items.append(item)
        start += Int32(count)
      } while start < end
      isLeaf = false
    }
  }

  /// The index in `items` of the entry that covers a position.
  @inline(always)
  func slot(_ position: Int32, in container: Int32) -> Int32 { leaf(position, in: container).slot }

  /// The same, after copying the shared nodes that lead to it. The container must be unshared.
  @inline(always)
  mutating func unsharedSlot(_ position: Int32, in container: Int32, addedWidth: Int32) -> Int32 {
    var (parent, rest): (Item, Int32) = (containers[container].root, position)
    parent.reference = unshare(node: parent.reference)
    containers[container].root = parent
    containers[container].root.widen(by: addedWidth)
    while true {
      let slot: Int32 = find(&rest, below: parent)
      let isLeaf: Bool = nodes[parent.reference].isLeaf
      parent = items[slot]
      items[slot].widen(by: addedWidth)
      if isLeaf { return slot }
      parent.reference = unshare(node: parent.reference)
      items[slot].reference = parent.reference
    }
  }

  /// Moves past the following items that are offsets, and returns the last offset.
  @inline(always)
  func skipOffsets(_ cursor: inout ItemCursor, after first: Int32, in container: Int32) -> Int32 {
    var last: Int32 = first
    while cursor.position < containers[container].count {
      if cursor.slot == cursor.end { (cursor.slot, cursor.end) = leaf(cursor.position, in: container) }
      let (start, end): (Int, Int) = (Int(cursor.slot), Int(cursor.end))
      var slot: Int = start
      while slot < end, items.base[slot].reference >= 0 { slot &+= 1 }
      if slot > start { last = items.base[slot &- 1].reference }
      (cursor.position, cursor.slot) = (cursor.position + Int32(slot - start), Int32(slot))
      if slot < end { break }
    }
    return last
  }

  /// The next index in `items`, or nil after the last entry.
  @inline(always)
  func next(_ cursor: inout ItemCursor, in container: Int32) -> Int32? {
    if cursor.slot == cursor.end {
      guard cursor.position < containers[container].count else { return nil }
      (cursor.slot, cursor.end) = leaf(cursor.position, in: container)
    }
    cursor.position &+= items[cursor.slot].width
    cursor.slot &+= 1
    return cursor.slot &- 1
  }

  /// Changes the items of an unshared container.
  mutating func apply(_ change: Change, at position: Int32, in container: Int32) {
    var (root, sibling): (Item, Item?) = apply(change, at: position, below: containers[container].root)
    if let sibling {
      let start: Int32 = items.append(root)
      items.append(sibling)
      root = summary(nodes.append(Node(start: start, generation: generation, count: 2, capacity: 2, isLeaf: false)))
    }
    if root.width == 0 { nodes[root.reference].isLeaf = true }
    containers[container].root = root
  }

  /// Returns the changed node, and its second half if it was split.
  private mutating func apply(_ change: Change, at position: Int32, below parent: Item) -> (Item, Item?) {
    let node: Int32 = unshare(node: parent.reference)
    var rest: Int32 = position
    let slot: Int32 = find(&rest, below: Item(node, width: parent.width, depth: parent.depth))
    switch change {
    case _ where !nodes[node].isLeaf:
      let old: Item = items[slot]
      let (child, sibling): (Item, Item?) = apply(change, at: rest, below: old)
      items[slot] = child
      if sibling == nil, child.width > 0, child.depth == old.depth {
        return (Item(node, width: parent.width + child.width - old.width, depth: parent.depth), nil)
      }
      if let sibling { insert(sibling, at: slot + 1, into: node) }
      if child.width == 0 { remove(slot, from: node) }
    case .insert(let entry): insert(Item(~entry, depth: entries[entry].depth), at: slot + min(rest, 1), into: node)
    case .remove: remove(slot, from: node)
    case .update:
      let old: Item = items[slot]
      items[slot] = Item(old.reference, width: old.width, depth: entries[~old.reference].depth)
    }
    guard nodes[node].count > Self.fanOut else { return (summary(node), nil) }
    let kept: UInt8 = nodes[node].count / 2
    var half: Node = nodes[node]
    (half.start, half.count, nodes[node].count) = (half.start + Int32(kept), half.count - kept, kept)
    let sibling: Int32 = nodes.append(relocated(half, capacity: half.capacity))
    return (summary(node), summary(sibling))
  }

  @inline(always)
  private func leaf(_ position: Int32, in container: Int32) -> (slot: Int32, end: Int32) {
    var (parent, rest): (Item, Int32) = (containers[container].root, position)
    while true {
      let slot: Int32 = find(&rest, below: parent)
      if nodes[parent.reference].isLeaf { return (slot, nodes[parent.reference].end) }
      parent = items[slot]
    }
  }

  /// The item that covers a position, or else the last one. It makes the position relative to that item.
  @inline(always)
  private func find(_ position: inout Int32, below parent: Item) -> Int32 {
    let node: Node = nodes[parent.reference]
    if parent.width == Int32(node.count), position < parent.width {
      defer { position = 0 }
      return node.start &+ position
    }
    var (slot, last): (Int, Int) = (Int(node.start), Int(node.end) &- 1)
    while slot < last, position >= items.base[slot].width {
      position &-= items.base[slot].width
      slot &+= 1
    }
    return Int32(truncatingIfNeeded: slot)
  }

  @inline(always)
  private func summary(_ node: Int32) -> Item {
    var (width, depth): (Int32, UInt8) = (0, 0)
    for item in UnsafeBufferPointer(start: items.base + Int(nodes[node].start), count: Int(nodes[node].count)) {
      (width, depth) = (width &+ item.width, max(depth, item.depth))
    }
    return Item(node, width: width, depth: depth)
  }

  private mutating func insert(_ item: Item, at slot: Int32, into index: Int32) {
    var node: Node = nodes[index]
    let offset: Int32 = slot - node.start
    if node.count == node.capacity { node = relocated(node, capacity: min(2 * node.count, UInt8(Self.fanOut)) + 1) }
    items.copy(Int32(node.count) - offset, from: node.start + offset, to: node.start + offset + 1)
    items[node.start + offset] = item
    node.count += 1
    nodes[index] = node
  }

  private mutating func remove(_ slot: Int32, from node: Int32) {
    items.copy(nodes[node].end - slot - 1, from: slot + 1, to: slot)
    nodes[node].count -= 1
  }

  @inline(always)
  private mutating func unshare(node: Int32) -> Int32 {
    if nodes[node].generation == generation { return node }
    return nodes.append(relocated(nodes[node], capacity: nodes[node].count))
  }

  /// An unshared node with a copy of the items.
  private mutating func relocated(_ node: Node, capacity: UInt8) -> Node {
    let start: Int32 = items.allocate(Int32(capacity))
    items.copy(Int32(node.count), from: node.start, to: start)
    return Node(start: start, generation: generation, count: node.count, capacity: capacity, isLeaf: node.isLeaf)
  }
}
