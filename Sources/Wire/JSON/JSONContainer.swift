/// An editable array or object that is copied in constant time. It treats white space exactly as `JSONSplice` does.
struct JSONContainer {
  let original: JSONIndexedValue
  private(set) var entries: JSONEntryList?
  /// The white space before the closing bracket.
  private(set) var closingSpace: JSONSpace
  /// The label and latest ID of each name that was ever added, sorted by name. The values are unused.
  private var addedNames: JSONEntryList?
  private var addedMembers: Int = 0
  private var removedNames: Int = 0

  init(_ original: JSONIndexedValue) {
    self.original = original
    let span: JSONIndex.Span = original.span
    let count: Int = original.childCount
    entries = count == 0 ? nil : JSONEntryList(original, 0..<count, maximumDepth: span.depth - 1)
    closingSpace = .text(original.bytes(span.valueStart + 1 + Int32(entries?.size ?? 0), span.valueEnd - 1))
  }

  var count: Int { entries?.count ?? 0 }

  /// The entry at a position below `count`.
  subscript(position: Int) -> JSONEntry {
    get { entries![position] }
    set { entries = entries!.replacing(position, with: newValue) }
  }

  /// Inserts an element directly before the one at `position`, or directly after the last one.
  mutating func insertElement(_ value: JSONNode, at position: Int) {
    var entry: JSONEntry = JSONEntry(id: 0, value: value)
    if position < count { entry.leadingSpace = self[position].leadingSpace }
    if entry.leadingSpace.size > 0 { self[position].leadingSpace = .empty }
    entries = entries?.inserting(entry, at: position) ?? JSONEntryList(entry)
  }

  /// Removes an entry up to the comma after it, or a last entry from the comma before it.
  mutating func removeEntry(at position: Int, _ arena: JSONArena) {
    let space: JSONSpace = self[position].leadingSpace
    entries = entries!.replacing(position, with: nil)
    if position < count {
      if space.size > 0 { self[position].leadingSpace = arena.join(space, self[position].leadingSpace) }
    } else if position == 0 {
      closingSpace = arena.join(space, closingSpace)
    } else if self[position - 1].trailingSpace.size > 0 {
      closingSpace = arena.join(self[position - 1].trailingSpace, closingSpace)
      self[position - 1].trailingSpace = .empty
    }
  }

  // MARK: Objects

  /// The number of distinct member names.
  var nameCount: Int { original.nameCount + addedMembers - removedNames }

  /// The position of the last member called `name`.
  func lastMember(named name: JSONValue) -> Int? {
    guard let id: Int = addedNames?.search(name).id ?? original.lastMember(named: name) else { return nil }
    return entries?.position(ofID: id)
  }

  /// Appends a member whose name the object doesn't have.
  mutating func appendMember(_ name: JSONPointerToken, _ value: JSONNode, _ arena: JSONArena) {
    var entry: JSONEntry = JSONEntry(
      id: original.childCount + addedMembers, label: arena.label(for: name), value: value)
    addedMembers += 1
    entries = entries?.inserting(entry, at: count) ?? JSONEntryList(entry)
    entry.value = .text(original)  // the list of names must not keep a replaced value alive
    let (position, oldID): (Int, Int?) = addedNames?.search(JSONArena.name(in: entry.label)) ?? (0, nil)
    if oldID == nil {
      addedNames = addedNames?.inserting(entry, at: position) ?? JSONEntryList(entry)
    } else {
      addedNames = addedNames?.replacing(position, with: entry)
    }
  }

  /// Removes the member at `position` and all earlier members of its name. Calls `willRemoveDuplicate` for the latter.
  mutating func removeMember(
    at position: Int, _ arena: JSONArena, willRemoveDuplicate: (JSONContainer) throws(JSONEditError) -> Void
  ) throws(JSONEditError) {
    var id: Int = self[position].id
    removeEntry(at: position, arena)
    removedNames += 1
    while id < original.childCount, let duplicate: Int = original.duplicate(before: id) {
      try willRemoveDuplicate(self)
      // Members of one name are only ever removed together, so the duplicate still exists.
      removeEntry(at: entries!.position(ofID: duplicate)!, arena)
      id = duplicate
    }
  }
}
