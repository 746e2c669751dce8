/// An element or member of an edited container, with the white space around it.
struct JSONEntry {
  /// The position in the original container. Added members get higher numbers, so an object's entries are sorted by ID.
  var id: Int
  var leadingSpace: JSONSpace = .empty
  /// A member's text before its value: the name, the colon and white space. Empty for an element.
  var label: UnsafeRawBufferPointer = UnsafeRawBufferPointer(start: nil, count: 0)
  var value: JSONNode
  /// The white space before the next comma. Empty for a last entry.
  var trailingSpace: JSONSpace = .empty
}

extension JSONEntry {
  /// An unchanged entry of `container`.
  init(_ container: JSONIndexedValue, _ position: Int) {
    let span: JSONIndex.Span = container[position].span
    self.init(
      id: position, leadingSpace: .text(container.bytes(container.offset(before: position), span.start)),
      label: container.bytes(span.start, span.valueStart), value: .text(container[position]),
      trailingSpace: .text(container.bytes(span.valueEnd, span.end)))
  }
}

/// A non-empty, immutable list of entries: a persistent AVL tree in which access and replacement take O(log n).
///
/// A run of unchanged entries stands for a balanced subtree, and is split in halves only when an edit descends into it.
final class JSONEntryList {
  enum Content {
    indirect case entry(JSONEntry)
    case run(JSONIndexedValue, Range<Int32>)
    case halves(JSONEntryList, JSONEntryList)
  }

  private(set) var content: Content
  private let height: UInt8
  /// The nesting depth of the deepest value.
  let depth: Int32
  let count: Int
  /// Bytes of the entries and of the commas between them.
  let size: Int
  private let lastID: Int
  /// The label of the last entry; nil if that entry is part of a run.
  private let lastLabel: UnsafeRawBufferPointer?

  init(_ entry: JSONEntry) {
    content = .entry(entry)
    height = 0
    depth = entry.value.depth
    count = 1
    size = entry.leadingSpace.size + entry.label.count + entry.value.size + entry.trailingSpace.size
    lastID = entry.id
    lastLabel = entry.label
  }

  /// The entries of `container` in `range`, which are known to be at most `maximumDepth` deep.
  init(_ container: JSONIndexedValue, _ range: Range<Int>, maximumDepth: Int32) {
    content = .run(container, Int32(range.lowerBound)..<Int32(range.upperBound))
    height = UInt8(Int.bitWidth - (range.count - 1).leadingZeroBitCount)
    var deepest: Int32 = 0
    for position in range {
      if deepest == maximumDepth { break }
      deepest = max(deepest, container[position].span.depth)
    }
    depth = deepest
    count = range.count
    size = Int(container[range.upperBound - 1].span.end - container.offset(before: range.lowerBound))
    lastID = range.upperBound - 1
    lastLabel = nil
  }

  private init(_ left: JSONEntryList, _ right: JSONEntryList) {
    content = .halves(left, right)
    height = max(left.height, right.height) + 1
    depth = max(left.depth, right.depth)
    count = left.count + right.count
    size = left.size + 1 + right.size
    lastID = right.lastID
    lastLabel = right.lastLabel
  }

  subscript(position: Int) -> JSONEntry {
    switch content {
    case .entry(let entry): entry
    case .run(let container, let range): JSONEntry(container, Int(range.lowerBound) + position)
    case .halves(let left, let right): position < left.count ? left[position] : right[position - left.count]
    }
  }

  /// The position of an entry in a list that is sorted by ID.
  func position(ofID id: Int) -> Int? {
    switch content {
    case .entry: id == lastID ? 0 : nil
    case .run(_, let range): range.contains(Int32(id)) ? id - Int(range.lowerBound) : nil
    case .halves(let left, let right):
      id <= left.lastID ? left.position(ofID: id) : right.position(ofID: id).map { left.count + $0 }
    }
  }

  /// Where `name` is or belongs in a list of added members that is sorted by name, and its ID if it is there.
  func search(_ name: JSONValue) -> (position: Int, id: Int?) {
    guard case .halves(let left, let right) = content else {
      let order: Int = compareLastName(to: name)
      return (order < 0 ? 1 : 0, order == 0 ? lastID : nil)
    }
    if left.compareLastName(to: name) >= 0 { return left.search(name) }
    let (position, id): (Int, Int?) = right.search(name)
    return (left.count + position, id)
  }

  private func compareLastName(to name: JSONValue) -> Int {
    JSONValue.compareStrings(JSONArena.name(in: lastLabel!), name)
  }

  /// This list with the entry at `position` replaced, or removed if `entry` is nil. Returns nil for an empty list.
  func replacing(_ position: Int, with entry: JSONEntry?) -> JSONEntryList? {
    guard count > 1 else { return entry.map { JSONEntryList($0) } }
    let (left, right): (JSONEntryList, JSONEntryList) = split()
    if position < left.count { return left.replacing(position, with: entry).map { Self.join($0, right) } ?? right }
    return right.replacing(position - left.count, with: entry).map { Self.join(left, $0) } ?? left
  }

  /// This list with `entry` inserted at `position`, from 0 to `count`.
  func inserting(_ entry: JSONEntry, at position: Int) -> JSONEntryList {
    guard count > 1 else {
      return position == 0 ? JSONEntryList(JSONEntryList(entry), self) : JSONEntryList(self, JSONEntryList(entry))
    }
    let (left, right): (JSONEntryList, JSONEntryList) = split()
    if position < left.count { return Self.join(left.inserting(entry, at: position), right) }
    return Self.join(left, right.inserting(entry, at: position - left.count))
  }

  /// The halves of a list of several entries. A run keeps them, so that all lists that share it split it only once.
  private func split() -> (JSONEntryList, JSONEntryList) {
    switch content {
    case .entry: preconditionFailure("a single entry has no halves")
    case .halves(let left, let right): return (left, right)
    case .run(let container, let range):
      let middle: Int = Int(range.lowerBound) + count / 2
      let left: JSONEntryList = JSONEntryList(container, Int(range.lowerBound)..<middle, maximumDepth: depth)
      let right: JSONEntryList = JSONEntryList(container, middle..<Int(range.upperBound), maximumDepth: depth)
      content = .halves(left, right)
      return (left, right)
    }
  }

  /// Concatenates lists whose heights differ by at most two, with a single or double rotation if needed.
  private static func join(_ left: JSONEntryList, _ right: JSONEntryList) -> JSONEntryList {
    if left.height > right.height + 1 {
      let (outer, inner): (JSONEntryList, JSONEntryList) = left.split()
      if outer.height >= inner.height { return JSONEntryList(outer, JSONEntryList(inner, right)) }
      let (first, second): (JSONEntryList, JSONEntryList) = inner.split()
      return JSONEntryList(JSONEntryList(outer, first), JSONEntryList(second, right))
    }
    if right.height > left.height + 1 {
      let (inner, outer): (JSONEntryList, JSONEntryList) = right.split()
      if outer.height >= inner.height { return JSONEntryList(JSONEntryList(left, inner), outer) }
      let (first, second): (JSONEntryList, JSONEntryList) = inner.split()
      return JSONEntryList(JSONEntryList(left, first), JSONEntryList(second, outer))
    }
    return JSONEntryList(left, right)
  }
}
