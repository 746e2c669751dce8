// The arrays and objects that a pointer has entered. They treat white space exactly as `JSONSplice` does.
//
// A container has one 32-bit slot for each entry: the offset of its text, or the complement of its index in `entries`
// once a pointer has reached it. A removed member keeps its slot and leading space, so that positions stay valid.
extension JSONTree {
  typealias Span = JSONSource.Span

  struct Value {
    /// The start of the original text, and the current size.
    var text: Span
    /// The nesting depth; an upper bound if the value is edited.
    var depth: Int32
    /// The index in `containers`, or -1 if the value isn't expanded.
    var container: Int32 = -1
    var isEdited: Bool = false
  }

  /// An element, a member or the root.
  struct Entry {
    var leadingSpace: Span = Span()
    /// A member's text before its value: the name, the colon and white space.
    var label: Span = Span()
    /// The white space before the next comma. Empty for a last entry.
    var trailingSpace: Span = Span()
    var value: Value
  }

  /// Adjacent slots. A long array has several chunks, which bounds what an insertion moves. An object has one.
  struct Chunk {
    var start: Int32
    var count: Int32 = 0
    var capacity: Int32 = 0
  }

  struct Container {
    let firstChunk: Int32
    /// The number of slots. The last one is never a removed member.
    var count: Int32 = 0
    var closingSpace: Span = Span()
    /// An object's hash table, stored in `slots`. Its count includes deleted cells.
    var names: Chunk = Chunk(start: 0)

    var isObject: Bool { names.capacity > 0 }
  }

  /// Added to the offset in the slot of a removed member.
  static var removed: Int32 { 1 << 30 }

  /// Finds the entries of the container whose text is at `start`, and returns its index.
  mutating func expand(_ start: Int32) -> Int32 {
    let isObject: Bool = source.bytes[start] == 0x7B
    var container: Container = Container(firstChunk: chunks.count)
    var offset: Int32 = source.skipSpace(start + 1)
    repeat {
      var chunk: Chunk = Chunk(start: slots.count)
      while source.bytes[offset] | 0x20 != 0x7D, isObject || chunk.count < 4096 {
        slots.append(offset)
        chunk.count += 1
        offset = source.skipSpace(source.value(at: isObject ? source.skipLabel(offset) : offset).text.end)
        if source.bytes[offset] == 0x2C { offset = source.skipSpace(offset + 1) }
      }
      _ = slots.allocate(chunk.count / 16)
      chunk.capacity = slots.count - chunk.start
      chunks.append(chunk)
      container.count += chunk.count
    } while source.bytes[offset] | 0x20 != 0x7D
    source.scannedBytes += 4 * Int(container.count)
    container.closingSpace = source.space(before: offset)
    let index: Int32 = containers.append(container)
    if isObject { indexNames(index) }
    return index
  }

  /// The index of the entry at a position.
  @inline(always)
  mutating func entry(_ position: Int32, of container: Int32) -> Int32 {
    let slot: Int32 = locate(position, in: container).slot
    if slots[slot] >= 0 { slots[slot] = ~entries.append(readEntry(slots[slot], containers[container].isObject)) }
    return ~slots[slot]
  }

  @inline(always)
  private mutating func readEntry(_ slot: Int32, _ isMember: Bool) -> Entry {
    if slot < 0 { return entries[~slot] }
    let value: Value = source.value(at: isMember ? source.skipLabel(slot) : slot)
    let end: Int32 = source.skipSpace(value.text.end)
    return Entry(
      leadingSpace: source.space(before: slot), label: Span(start: slot, count: value.text.start - slot),
      trailingSpace: Span(start: value.text.end, count: source.bytes[end] == 0x2C ? end - value.text.end : 0),
      value: value)
  }

  /// The slot at a position, or if `inserting`, the one after that of the previous position.
  @inline(always)
  private func locate(_ position: Int32, in container: Int32, inserting: Bool = false) -> (chunk: Int32, slot: Int32) {
    var (chunk, rest): (Int32, Int32) = (containers[container].firstChunk, position)
    while inserting ? rest > chunks[chunk].count : rest >= chunks[chunk].count {
      rest &-= chunks[chunk].count
      chunk &+= 1
    }
    return (chunk, chunks[chunk].start + rest)
  }

  /// Inserts an entry directly before the one at `position`, or directly after the last one. Returns the added bytes.
  mutating func insert(_ new: Entry, at position: Int32, in container: Int32) -> Int32 {
    var new: Entry = new
    if position < containers[container].count {
      let next: Int32 = entry(position, of: container)
      swap(&new.leadingSpace, &entries[next].leadingSpace)
    }
    let (index, slot): (Int32, Int32) = locate(position, in: container, inserting: true)
    var chunk: Chunk = chunks[index]
    let offset: Int32 = slot - chunk.start
    if chunk.count == chunk.capacity {
      chunk.capacity += chunk.count / 4 + 1
      chunk.start = slots.allocate(chunk.capacity)
      slots.copy(chunk.count, from: chunks[index].start, to: chunk.start)
    }
    slots.copy(chunk.count - offset, from: chunk.start + offset, to: chunk.start + offset + 1)
    slots[chunk.start + offset] = ~entries.append(new)
    chunk.count += 1
    chunks[index] = chunk
    containers[container].count += 1
    return new.label.count + new.value.text.count + (containers[container].count > 1 ? 1 : 0)
  }

  /// Removes an entry up to the comma after it, or a last entry from the comma before it. Returns the removed bytes.
  mutating func removeEntry(at position: Int32, in container: Int32) -> Int32 {
    let (chunk, slot): (Int32, Int32) = locate(position, in: container)
    let isObject: Bool = containers[container].isObject
    let isLast: Bool = position == containers[container].count - 1
    let old: Entry = readEntry(slots[slot], isObject)
    let size: Int32 = old.label.count + old.value.text.count + old.trailingSpace.count
    source.scannedBytes += 8
    if isObject && !isLast {
      slots[slot] = Self.removed + old.label.start
      return size + 1
    }
    var space: Span = old.leadingSpace
    var dropped: Int32 = 1
    while isObject, dropped <= position, slots[slot - dropped] >= Self.removed {
      space = source.join(source.space(before: slots[slot - dropped] - Self.removed), space)
      dropped += 1
    }
    slots.copy(chunks[chunk].start + chunks[chunk].count - slot - 1, from: slot + 1, to: slot)
    chunks[chunk].count -= dropped
    containers[container].count -= dropped
    if !isLast {
      let next: Int32 = entry(position, of: container)
      entries[next].leadingSpace = source.join(space, entries[next].leadingSpace)
      return size + 1
    }
    let closingSpace: Span = containers[container].closingSpace
    if dropped > position {
      containers[container].closingSpace = source.join(space, closingSpace)
      return size
    }
    // The new last entry reuses the storage of the removed one, since one operation can remove many duplicates.
    if slots[slot] == ~(entries.count - 1) { entries.count -= 1 }
    let last: Int32 = entry(position - dropped, of: container)
    containers[container].closingSpace = source.join(entries[last].trailingSpace, closingSpace)
    entries[last].trailingSpace = Span()
    return size + space.count + 1
  }

  /// Appends the current text of a value to the source.
  mutating func write(_ value: Value) {
    guard value.isEdited else { return source.write(value.text) }
    let container: Container = containers[value.container]
    source.bytes.append(container.isObject ? 0x7B : 0x5B)
    var (chunk, remaining): (Int32, Int32) = (container.firstChunk, container.count)
    while remaining > 0 {
      var slot: Int32 = chunks[chunk].start
      let end: Int32 = slot + chunks[chunk].count
      while slot < end {
        defer { slot += 1 }
        remaining -= 1
        if slots[slot] >= Self.removed {
          source.write(source.space(before: slots[slot] - Self.removed))
          continue
        }
        // Adjacent offsets are adjacent in the text, because a removal leaves a marker or reads the next entry.
        let first: Int32 = slot
        while slots[first] >= 0, slot + 1 < end, (0..<Self.removed).contains(slots[slot + 1]) { slot += 1 }
        remaining -= slot - first
        let entry: Entry = readEntry(slots[slot], container.isObject)
        if slot > first {
          let start: Int32 = source.space(before: slots[first]).start
          source.write(Span(start: start, count: entry.leadingSpace.start - start))
        }
        source.write(entry.leadingSpace)
        source.write(entry.label)
        if entry.value.isEdited { write(entry.value) } else { source.write(entry.value.text) }
        source.write(entry.trailingSpace)
        if remaining > 0 { source.bytes.append(0x2C) }
      }
      chunk += 1
    }
    source.write(container.closingSpace)
    source.bytes.append(container.isObject ? 0x7D : 0x5D)
  }
}
