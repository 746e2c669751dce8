import CXXHash

// The hash table of an object's names, with linear probing. From its highest bits down, a cell holds the position of
// the last member of a name, a 7-bit tag from the hash, and whether the name has duplicates. The order of the cells
// never affects a result.
extension JSONTree {
  private static var emptyCell: Int32 { -1 }
  private static var deletedCell: Int32 { -2 }

  /// Builds a new table.
  mutating func indexNames(_ object: Int32) {
    let count: Int32 = containers[object].count
    let capacity: Int32 = count + count / 2 + 2
    containers[object].names = Chunk(start: slots.allocate(capacity), capacity: capacity)
    for cell in slots.count - capacity..<slots.count { slots[cell] = Self.emptyCell }
    for position in 0..<count where nameStart(position, of: object) < Self.removed { indexName(position, of: object) }
  }

  /// The position of the last member called `name`.
  @inline(always)
  func member(_ name: UnsafeRawBufferPointer, of object: Int32) -> Int32? {
    let content: Int32 = slots[search(name, in: object).cell]
    return content < 0 ? nil : content >> 8
  }

  /// Appends a member whose name the object doesn't have. Returns the added bytes.
  mutating func appendMember(_ token: JSONPointerToken, _ value: Value, to object: Int32) -> Int32 {
    var text: [UInt8] = []
    token.appendName(to: &text)
    text.append(0x3A)
    let label: Span = text.withUnsafeBytes { source.append($0) }
    let old: Container = containers[object]
    let added: Int32 = insert(Entry(label: label, value: value), at: old.count, in: object)
    if old.names.count < old.names.capacity * 7 / 8 { indexName(old.count, of: object) } else { indexNames(object) }
    return added
  }

  /// Removes all members of a name that the object has. Returns the removed bytes.
  mutating func removeMembers(_ name: UnsafeRawBufferPointer, of object: Int32) -> Int32 {
    let cell: Int32 = search(name, in: object).cell
    let last: Int32 = slots[cell] >> 8
    let first: Int32 = slots[cell] & 1 == 0 ? last : 0
    slots[cell] = Self.deletedCell
    source.scannedBytes += Int(last - first) * (name.count + 2)
    var size: Int32 = 0
    for position in (first...last).reversed() where position < containers[object].count {
      let start: Int32 = nameStart(position, of: object)
      if start < Self.removed, source.isString(at: start, name) { size += removeEntry(at: position, in: object) }
    }
    return size
  }

  @inline(always)
  func nameStart(_ position: Int32, of object: Int32) -> Int32 {
    let slot: Int32 = slots[chunks[containers[object].firstChunk].start + position]
    return slot < 0 ? entries[~slot].label.start : slot
  }

  /// The unescaped name at an offset. It is valid until the next name is decoded or the source grows.
  mutating func name(at start: Int32) -> UnsafeRawBufferPointer {
    let string: JSONValue = source.scalar(at: start)
    if let bytes: UnsafeRawBufferPointer = string.unescapedString { return bytes }
    var decoder: JSONStringBytes = JSONStringBytes(string.text, string.start + 1, string.end - 1)
    decodedName.count = 0
    while case let byte = decoder.next(), byte >= 0 { decodedName.append(UInt8(byte)) }
    return UnsafeRawBufferPointer(start: decodedName.base, count: Int(decodedName.count))
  }

  /// The unescaped token. It is valid until the next name is decoded.
  @inline(always)
  mutating func name(_ token: JSONPointerToken) -> UnsafeRawBufferPointer {
    var offset: Int = token.start
    decodedName.count = 0
    while offset < token.end { decodedName.append(token.nextByte(&offset)) }
    return UnsafeRawBufferPointer(start: decodedName.base, count: Int(decodedName.count))
  }

  private mutating func indexName(_ position: Int32, of object: Int32) {
    let name: UnsafeRawBufferPointer = name(at: nameStart(position, of: object))
    let (cell, tag): (Int32, Int32) = search(name, in: object)
    source.scannedBytes += 8
    // Reused cells count too, so that the time of a rebuild doesn't depend on the seed of the hash.
    if slots[cell] < 0 { containers[object].names.count += 1 }
    slots[cell] = 256 * position + tag + (slots[cell] < 0 ? 0 : 1)
  }

  /// The cell that has `name`, or else the free cell for it.
  @inline(always)
  private func search(_ name: UnsafeRawBufferPointer, in object: Int32) -> (cell: Int32, tag: Int32) {
    let table: Chunk = containers[object].names
    var hash: UInt64 = hashSeed
    for byte in name { hash = kvd_fold(hash ^ UInt64(byte), 0x9E37_79B9_7F4A_7C15) }
    hash = kvd_avalanche(hash)
    let tag: Int32 = Int32(hash & 0xFE)
    var cell: Int32 = table.start + Int32(((hash >> 32) * UInt64(table.capacity)) >> 32)
    var free: Int32?
    while case let content = slots[cell], content != Self.emptyCell {
      if content == Self.deletedCell {
        free = free ?? cell
      } else if content & 0xFE == tag, source.isString(at: nameStart(content >> 8, of: object), name) {
        return (cell, tag)
      }
      cell = cell &+ 1 == table.start &+ table.capacity ? table.start : cell &+ 1
    }
    return (free ?? cell, tag)
  }
}
