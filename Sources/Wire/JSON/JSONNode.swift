/// An immutable value of a `JSONTree`. Copies share their storage.
enum JSONNode {
  /// Unchanged text of the document or the patch.
  case text(JSONIndexedValue)
  indirect case edited(JSONContainer)

  var kind: JSONValue.Kind {
    switch self {
    case .text(let text): text.value.kind
    case .edited(let container): container.original.value.kind
    }
  }

  /// Bytes of the value's text.
  var size: Int {
    switch self {
    case .text(let text): text.value.count
    case .edited(let container): (container.entries?.size ?? 0) + container.closingSpace.size + 2
    }
  }

  /// The nesting depth; 0 for a scalar.
  var depth: Int32 {
    switch self {
    case .text(let text): text.span.depth
    case .edited(let container): (container.entries?.depth ?? 0) + 1
    }
  }

  /// The number of elements or members, including duplicates.
  var childCount: Int {
    switch self {
    case .text(let text): text.childCount
    case .edited(let container): container.count
    }
  }

  /// The number of distinct member names of an object.
  var nameCount: Int {
    switch self {
    case .text(let text): text.nameCount
    case .edited(let container): container.nameCount
    }
  }

  subscript(child: Int) -> JSONNode {
    switch self {
    case .text(let text): .text(text[child])
    case .edited(let container): container[child].value
    }
  }

  /// The position of an object's last member called `name`.
  func lastMember(named name: JSONValue) -> Int? {
    switch self {
    case .text(let text): text.lastMember(named: name)
    case .edited(let container): container.lastMember(named: name)
    }
  }

  /// Appends the value's text.
  func write(to output: inout [UInt8], _ arena: JSONArena) {
    switch self {
    case .text(let text): output.append(contentsOf: text.value.bytes)
    case .edited(let container):
      output.append(kind == .object ? 0x7B : 0x5B)
      Self.write(container.entries, to: &output, arena)
      arena.write(container.closingSpace, to: &output)
      output.append(kind == .object ? 0x7D : 0x5D)
    }
  }

  private static func write(_ entries: JSONEntryList?, to output: inout [UInt8], _ arena: JSONArena) {
    var pending: [JSONEntryList] = []
    var next: JSONEntryList? = entries
    while let list: JSONEntryList = next {
      switch list.content {
      case .halves(let left, let right):
        pending.append(right)
        next = left
        continue
      case .run(let container, let range):
        let start: Int32 = container.offset(before: Int(range.lowerBound))
        output.append(contentsOf: container.bytes(start, start + Int32(list.size)))
      case .entry(let entry):
        arena.write(entry.leadingSpace, to: &output)
        output.append(contentsOf: entry.label)
        entry.value.write(to: &output, arena)
        arena.write(entry.trailingSpace, to: &output)
      }
      next = pending.popLast()
      if next != nil { output.append(0x2C) }
    }
  }
}
