// Finds members by name. All copies of an object share the hash table of its original text. Names that a patch adds
// are in a copy-on-write digital search tree (Knuth, TAOCP 3, §6.3). Neither structure records removals: a member
// exists if its position still has an entry with the same label.
extension JSONTree {
  struct AddedName {
    /// Indices in `addedNames`, or -1. Each level is selected by two more bits of the hash.
    var children: SIMD4<Int32> = SIMD4(repeating: -1)
    var generation: Int32 = 0
    let hash: UInt32
    var start: Int32
    var position: Int32
  }

  /// The position of the last member called `name`.
  @inline(always)
  func member(_ name: JSONSource.Name, of object: Int32) -> Int32? {
    var (index, bits): (Int32, UInt64) = (containers[object].addedNames, name.hash)
    while index >= 0 {
      let added: AddedName = addedNames[index]
      if matches(added, name) { return exists(added.position, added.start, in: object) ? added.position : nil }
      (index, bits) = (added.children[Int(bits & 3)], bits >> 2)
    }
    let names: JSONSource.Names = containers[object].names
    guard let position: Int32 = source.position(of: name, in: names) else { return nil }
    return exists(position, source.start(position, of: names), in: object) ? position : nil
  }

  /// Appends a member whose name the unshared object doesn't have. Returns the added bytes.
  mutating func appendMember(_ token: JSONPointerToken, _ value: Value, to object: Int32) -> Int32 {
    let label: Span = source.appendLabel(token)
    let name: JSONSource.Name = source.name(token)
    let position: Int32 = containers[object].count
    let added: AddedName = AddedName(hash: UInt32(name.hash >> 32), start: label.start, position: position)
    containers[object].addedNames = record(added, name, bits: name.hash, below: containers[object].addedNames)
    return insert(Entry(label: label, value: value), at: position, in: object)
  }

  /// Returns the unshared root of the changed subtree.
  private mutating func record(_ new: AddedName, _ name: JSONSource.Name, bits: UInt64, below root: Int32) -> Int32 {
    var node: AddedName = root < 0 ? new : addedNames[root]
    if root < 0 || matches(node, name) {
      (node.start, node.position) = (new.start, new.position)
    } else {
      node.children[Int(bits & 3)] = record(new, name, bits: bits >> 2, below: node.children[Int(bits & 3)])
    }
    let index: Int32 = root >= 0 && node.generation == generation ? root : addedNames.allocate(1)
    node.generation = generation
    addedNames[index] = node
    return index
  }

  @inline(always)
  private func matches(_ added: AddedName, _ name: JSONSource.Name) -> Bool {
    added.hash == UInt32(name.hash >> 32) && source.isString(at: added.start, name.bytes)
  }

  @inline(always)
  private func exists(_ position: Int32, _ start: Int32, in object: Int32) -> Bool {
    guard containers[object].hasRemovals else { return true }
    guard position < containers[object].count else { return false }
    let reference: Int32 = items[slot(position, in: object)].reference
    return start == (reference < 0 ? entries[~reference].label.start : reference)
  }
}
