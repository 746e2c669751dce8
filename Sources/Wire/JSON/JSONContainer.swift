// The arrays and objects of a tree. They treat white space exactly as `JSONSplice` does.
//
// An element's position is its index. A member keeps its position when earlier members are removed, so that the tables
// of names stay valid.
extension JSONTree {
  typealias Span = JSONSource.Span

  struct Value {
    /// The start of the original text, and the current size.
    var text: Span
    /// The index in `containers`, or -1 for a scalar and for text that is only read.
    var container: Int32 = -1
    /// The nesting depth.
    var depth: UInt8
    var isEdited: Bool = false
  }

  /// An element, a member or the root.
  struct Entry {
    var leadingSpace: Span = Span()
    /// A member's text before its value: the name, the colon and white space.
    var label: Span = Span()
    /// The white space before the next comma. Empty for a last entry.
    var trailingSpace: Span = Span()
    var generation: Int32 = 0
    var value: Value
    /// The greatest depth of the earlier members of this name, or nil if there are none.
    var shadowDepth: UInt8?

    var depth: UInt8 { max(value.depth, shadowDepth ?? 0) }
  }

  struct Container {
    /// The root of the B-tree. Its reference is -1 until the container is expanded.
    var root: Item = Item(-1, width: 0, depth: 0)
    var closingSpace: Span = Span()
    /// The table of the original names. Its number of different names follows the edits.
    var names: JSONSource.Names = JSONSource.Names()
    /// The root in `addedNames`, or -1.
    var addedNames: Int32 = -1
    /// The index in `duplicates`, or -1.
    var duplicates: Int32 = -1
    var generation: Int32 = 0
    var isObject: Bool = false
    var hasRemovals: Bool = false

    /// The number of positions.
    var count: Int32 { root.width }
  }

  /// Entries and values of up to this many bytes are read again instead of being cached.
  static var shortText: Int32 { 32 }

  // MARK: Reading

  /// Finds the entries of a container, unless that was done before. All its copies share the result.
  @inline(always)
  mutating func expand(_ value: Value) {
    guard containers[value.container].root.reference < 0 else { return }
    let before: Int = byteCount
    containers[value.container] = readContainer(at: value.text.start)
    if value.text.count > Self.smallCopy { indexBytes += byteCount - before }
  }

  private mutating func readContainer(at start: Int32) -> Container {
    var container: Container = Container(isObject: source.bytes[start] == 0x7B)
    let (firstItem, firstWord): (Int32, Int32) = (items.count, source.words.count)
    let offset: Int32 = container.isObject ? readItems(start, isObject: true) : readItems(start, isObject: false)
    readBytes += Int(offset - start)
    container.closingSpace = source.space(before: offset)
    if container.isObject { container.names = source.indexNames(from: firstWord) }
    if container.names.distinct < container.names.count {
      container.duplicates = hideDuplicates(container.names, from: firstItem)
    }
    container.root = buildTree(from: firstItem)
    return container
  }

  /// Appends an item for each entry, and a word for each member. Returns the offset of the closing bracket.
  @inline(always)
  private mutating func readItems(_ start: Int32, isObject: Bool) -> Int32 {
    let (text, end): (UnsafePointer<UInt8>, Int) = (UnsafePointer(source.bytes.base), Int(source.bytes.count))
    var offset: Int = JSONText.skipSpace(text, Int(start) + 1, end)
    while text[offset] | 0x20 != 0x7D {
      let entry: Int32 = Int32(truncatingIfNeeded: offset)
      if isObject {
        source.words.append(entry)
        offset = JSONText.skipSpace(text, JSONText.skipString(text, offset, end), end)
        offset = JSONText.skipSpace(text, offset &+ 1, end)
      }
      var depth: UInt8 = 0
      if text[offset] | 0x20 == 0x7B {
        let value: Value = source.value(at: Int32(offset))
        (offset, depth) = (Int(value.text.end), value.depth)
      } else {
        offset = JSONText.skipValue(text, offset, end)
      }
      items.append(Item(entry, depth: depth))
      offset = JSONText.skipSpace(text, offset, end)
      if text[offset] == 0x2C { offset = JSONText.skipSpace(text, offset &+ 1, end) }
    }
    return Int32(offset)
  }

  /// The index in `entries` of an item's entry, which may be shared.
  @inline(always)
  mutating func entry(_ slot: Int32, isMember: Bool) -> Int32 {
    let reference: Int32 = items[slot].reference
    if reference < 0 { return ~reference }
    // Copies of a leaf have the same offsets, and must find the same entry.
    if generation > 0, let shared: Int32 = sharedEntries[reference] {
      items[slot].reference = ~shared
      return shared
    }
    let index: Int32 = store(readEntry(reference, isMember), in: slot)
    if generation > 0 { sharedEntries[reference] = index }
    return index
  }

  /// The index in `entries` of a member of the object that is being expanded.
  mutating func unlistedEntry(_ slot: Int32) -> Int32 {
    items[slot].reference < 0 ? ~items[slot].reference : store(readEntry(items[slot].reference, true), in: slot)
  }

  /// An item's entry. It is cached only if its text is long.
  mutating func peek(_ slot: Int32, isMember: Bool) -> Entry {
    let reference: Int32 = items[slot].reference
    if reference >= 0, generation == 0 || sharedEntries[reference] == nil {
      let entry: Entry = readEntry(reference, isMember)
      if entry.trailingSpace.end - entry.leadingSpace.start <= Self.shortText { return entry }
    }
    let index: Int32 = entry(slot, isMember: isMember)
    return entries[index]
  }

  @inline(always)
  private mutating func store(_ entry: Entry, in slot: Int32) -> Int32 {
    var entry: Entry = entry
    entry.value = expandable(entry.value)
    items[slot].reference = ~entries.append(entry)
    return ~items[slot].reference
  }

  /// The value of a text, with a new container if it needs one.
  @inline(always)
  mutating func expandable(_ value: Value) -> Value {
    Value(text: value.text, container: value.depth > 0 ? containers.append(Container()) : -1, depth: value.depth)
  }

  @inline(always)
  private mutating func readEntry(_ reference: Int32, _ isMember: Bool) -> Entry {
    if reference < 0 { return entries[~reference] }
    let value: Value = source.value(at: isMember ? source.skipLabel(reference) : reference)
    let (space, end): (Span, Int32) = (source.space(before: reference), source.skipSpace(value.text.end))
    readBytes &+= Int(end - space.start - (value.depth > 0 ? value.text.count : 0))
    // The space after a last entry belongs to the container, but its length decides whether the entry is cached.
    let trailingSpace: Span =
      source.bytes[end] == 0x2C ? Span(start: value.text.end, count: end - value.text.end) : Span(start: end)
    return Entry(
      leadingSpace: space, label: Span(start: reference, count: value.text.start - reference),
      trailingSpace: trailingSpace, value: value)
  }

  // MARK: Editing

  /// The index of an entry that may be changed. The container must be unshared.
  @inline(always)
  mutating func unsharedEntry(_ position: Int32, in container: Int32, addedWidth: Int32 = 0) -> Int32 {
    let slot: Int32 = unsharedSlot(position, in: container, addedWidth: addedWidth)
    var index: Int32 = entry(slot, isMember: containers[container].isObject)
    if entries[index].generation != generation {
      index = entries.append(entries[index])
      entries[index].generation = generation
      items[slot].reference = ~index
    }
    return index
  }

  /// Inserts an entry directly before the one at `position`, or directly after the last one. Returns the added bytes.
  mutating func insert(_ new: Entry, at position: Int32, in container: Int32) -> Int32 {
    var new: Entry = new
    new.generation = generation
    let count: Int32 = containers[container].count
    if position < count {
      let next: Int32 = unsharedEntry(position, in: container)
      swap(&new.leadingSpace, &entries[next].leadingSpace)
    }
    apply(.insert(entry: entries.append(new)), at: position, in: container)
    if containers[container].isObject { containers[container].names.distinct += 1 }
    return new.label.count + new.value.text.count + (count > 0 ? 1 : 0)
  }

  /// Removes an entry up to the comma after it, or a last entry from the comma before it. The duplicates of a member
  /// are removed in the same way, from last to first. Returns the removed bytes.
  mutating func removeEntry(at position: Int32, in container: Int32) -> Int32 {
    let (slot, isObject): (Int32, Bool) = (slot(position, in: container), containers[container].isObject)
    let first: Int32 = position + 1 - items[slot].width
    let old: Entry = generation == 0 ? readEntry(items[slot].reference, isObject) : peek(slot, isMember: isObject)
    var size: Int32 = old.label.count + old.value.text.count + old.trailingSpace.count
    if old.shadowDepth != nil {
      let all: Range<Int32> = shadows(of: position, duplicates[containers[container].duplicates])
      size += shadows[all.upperBound].offset - shadows[all.lowerBound].offset
    }
    apply(.remove, at: position, in: container)
    containers[container].hasRemovals = true
    if isObject { containers[container].names.distinct -= 1 }
    guard first < containers[container].count else {
      return size + old.leadingSpace.count + close(container, after: old, first...position)
    }
    let next: Int32 = unsharedEntry(first, in: container, addedWidth: isObject ? position + 1 - first : 0)
    entries[next].leadingSpace = source.join(old.leadingSpace, entries[next].leadingSpace)
    return size + 1
  }

  /// Extends the closing space after the last entry was removed. Returns the size of the comma before that entry, if
  /// there was one, less the size of its white space that stays.
  private mutating func close(_ container: Int32, after old: Entry, _ positions: ClosedRange<Int32>) -> Int32 {
    var (leading, trailing): (Span, Span) = (old.leadingSpace, Span())
    if old.shadowDepth != nil {
      let table: Duplicates = duplicates[containers[container].duplicates]
      let covered: Range<Int32> = shadows(of: positions.upperBound, from: positions.lowerBound, table)
      let first: Shadow = shadows[covered.lowerBound]
      trailing = Span(
        start: first.trailingSpace, count: shadows[covered.upperBound].trailingSpace - first.trailingSpace)
      if positions.lowerBound == 0 { leading = leadingSpace(0...first.position, table) }
    }
    let closingSpace: Span = source.join(trailing, containers[container].closingSpace)
    if positions.lowerBound == 0 {
      containers[container].closingSpace = source.join(leading, closingSpace)
      return -leading.count - trailing.count
    }
    let last: Int32 = unsharedEntry(positions.lowerBound - 1, in: container)
    containers[container].closingSpace = source.join(entries[last].trailingSpace, closingSpace)
    entries[last].trailingSpace = Span()
    return 1 - trailing.count
  }

  // MARK: Writing

  /// Appends the current text of a value to the source.
  mutating func write(_ value: Value) {
    guard value.isEdited else { return source.write(value.text) }
    let container: Container = containers[value.container]
    var remaining: [Int32] = container.duplicates < 0 ? [] : remainingShadows(of: value.container)
    var cursor: ItemCursor = ItemCursor()
    source.bytes.append(container.isObject ? 0x7B : 0x5B)
    while let slot: Int32 = next(&cursor, in: value.container) {
      let item: Item = items[slot]
      if item.reference >= 0 {
        writeRun(from: item.reference, &cursor, in: value.container)
      } else {
        let entry: Entry = entries[~item.reference]
        if let shadow: Int32 = remaining.last, shadows[shadow].position < cursor.position {
          writeShadows(&remaining, cursor.position - item.width...cursor.position - 1, of: value.container)
        } else {
          source.write(entry.leadingSpace)
        }
        source.write(entry.label)
        if entry.value.isEdited { write(entry.value) } else { source.write(entry.value.text) }
        source.write(entry.trailingSpace)
      }
      if cursor.position < container.count { source.bytes.append(0x2C) }
    }
    source.write(container.closingSpace)
    source.bytes.append(container.isObject ? 0x7D : 0x5D)
  }

  /// Writes consecutive items that are offsets. Their texts are adjacent, because a removal reads the next entry.
  @inline(always)
  private mutating func writeRun(from first: Int32, _ cursor: inout ItemCursor, in container: Int32) {
    let last: Int32 = skipOffsets(&cursor, after: first, in: container)
    let entry: Entry = readEntry(last, containers[container].isObject)
    let start: Int32 = source.space(before: first).start
    source.write(Span(start: start, count: entry.value.text.end + entry.trailingSpace.count - start))
  }
}
