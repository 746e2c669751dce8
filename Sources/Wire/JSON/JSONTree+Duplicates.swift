// A member is shadowed if a later one has the same name. No pointer can name it, and it is removed together with that
// later member, its owner. So it has no item: it exists as long as its owner does, and removing all duplicates of a
// name takes logarithmic time.
extension JSONTree {
  /// A shadowed member. Those of an object are sorted by owner and position, and end with a sentinel.
  struct Shadow {
    let owner: Int32
    let position: Int32
    /// The total size of the earlier shadows, each up to and including its comma.
    var offset: Int32 = 0
    /// The start of a copy of the white space before its comma. The copies are adjacent, in the order of the shadows.
    var trailingSpace: Int32 = 0

    var key: Int { Int(owner) << 32 | Int(position) }
  }

  /// What all copies of an object with duplicate names share.
  struct Duplicates {
    /// The index in `words` of the starts of adjacent copies of each member's leading space, and of their end.
    let leadingSpaces: Int32
    let firstShadow: Int32
    let sentinel: Int32
  }

  /// Drops the shadowed members from the newest items, and returns the index in `duplicates`.
  mutating func hideDuplicates(_ names: JSONSource.Names, from first: Int32) -> Int32 {
    let (leadingSpaces, firstShadow): (Int32, Int32) = (source.words.count, shadows.count)
    for position in 0..<names.count {
      source.words.append(source.bytes.count)
      source.write(source.space(before: source.start(position, of: names)))
      let owner: Int32 = source.lastDuplicate(position, of: names)
      if owner == position { continue }
      shadows.append(Shadow(owner: owner, position: position))
      let entry: Int32 = unlistedEntry(first + owner)
      entries[entry].shadowDepth = max(entries[entry].shadowDepth ?? 0, items[first + position].depth)
      items[first + position] = Item(0, width: 0, depth: 0)
    }
    source.words.append(source.bytes.count)
    let table: Duplicates = Duplicates(leadingSpaces: leadingSpaces, firstShadow: firstShadow, sentinel: shadows.count)
    measureShadows(table, names)
    var (kept, covered): (Int32, Int32) = (first, 0)
    for position in 0..<names.count where items[first + position].width > 0 {
      var item: Item = items[first + position]
      if covered < position || item.reference < 0 {
        let entry: Int32 = unlistedEntry(first + position)
        entries[entry].leadingSpace = leadingSpace(covered...position, table)
        item = Item(~entry, width: position + 1 - covered, depth: entries[entry].depth)
      }
      items[kept] = item
      (kept, covered) = (kept + 1, position + 1)
    }
    items.count = kept
    return duplicates.append(table)
  }

  private mutating func measureShadows(_ table: Duplicates, _ names: JSONSource.Names) {
    var sorted: UnsafeMutableBufferPointer<Shadow> = UnsafeMutableBufferPointer(
      start: shadows.base + Int(table.firstShadow), count: Int(table.sentinel - table.firstShadow))
    sorted.sort { $0.key < $1.key }
    var offset: Int32 = 0
    for index in table.firstShadow..<table.sentinel {
      (shadows[index].offset, shadows[index].trailingSpace) = (offset, source.bytes.count)
      let position: Int32 = shadows[index].position
      let comma: Int32 = source.space(before: source.start(position + 1, of: names)).start - 1
      source.write(source.space(before: comma))
      offset += comma + 1 - source.start(position, of: names)
    }
    shadows.append(Shadow(owner: .max, position: 0, offset: offset, trailingSpace: source.bytes.count))
  }

  /// The leading spaces of a range of the original members, concatenated.
  func leadingSpace(_ positions: ClosedRange<Int32>, _ table: Duplicates) -> Span {
    let start: Int32 = source.words[table.leadingSpaces + positions.lowerBound]
    return Span(start: start, count: source.words[table.leadingSpaces + positions.upperBound + 1] - start)
  }

  /// The indices in `shadows` of an owner's shadows, from a position on.
  func shadows(of owner: Int32, from position: Int32 = 0, _ table: Duplicates) -> Range<Int32> {
    func search(_ wanted: Shadow) -> Int32 {
      var (low, high): (Int32, Int32) = (table.firstShadow, table.sentinel)
      while low < high {
        let middle: Int32 = (low + high) / 2
        if shadows[middle].key < wanted.key { low = middle + 1 } else { high = middle }
      }
      return low
    }
    return search(Shadow(owner: owner, position: position))..<search(Shadow(owner: owner + 1, position: 0))
  }

  /// The indices in `shadows` of an object's remaining shadows, from the last position to the first.
  func remainingShadows(of object: Int32) -> [Int32] {
    var (cursor, found): (ItemCursor, [Int32]) = (ItemCursor(), [])
    let table: Duplicates = duplicates[containers[object].duplicates]
    var index: Int32 = table.firstShadow
    while let slot: Int32 = next(&cursor, in: object) {
      guard items[slot].reference < 0, entries[~items[slot].reference].shadowDepth != nil else { continue }
      let owner: Int32 = cursor.position - 1
      if shadows[index].owner != owner { index = shadows(of: owner, table).lowerBound }
      while shadows[index].owner == owner {
        found.append(index)
        index += 1
      }
    }
    found.sort { shadows[$0].position > shadows[$1].position }
    return found
  }

  /// Writes what precedes the member at the last of `positions`: white space, and the shadows that it covers.
  mutating func writeShadows(_ remaining: inout [Int32], _ positions: ClosedRange<Int32>, of object: Int32) {
    let table: Duplicates = duplicates[containers[object].duplicates]
    var first: Int32 = positions.lowerBound
    while let index: Int32 = remaining.last, shadows[index].position < positions.upperBound {
      let shadow: Shadow = shadows[remaining.removeLast()]
      let start: Int32 = source.start(shadow.position, of: containers[object].names)
      source.write(leadingSpace(first...shadow.position, table))
      source.write(Span(start: start, count: shadows[index + 1].offset - shadow.offset))
      first = shadow.position + 1
    }
    source.write(leadingSpace(first...positions.upperBound, table))
  }
}
