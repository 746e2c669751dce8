/// A document under a series of edits. A container is expanded when a pointer first enters it. Discard the tree after
/// an error.
///
/// Copies share their nodes. Each node records the generation that made it, and a `copy` starts a new generation. An
/// edit changes the nodes of the current generation in place, and copies older ones first. Nodes that are read from
/// the text always belong to generation 0, since all copies may refer to them.
struct JSONTree: ~Copyable {
  var source: JSONSource
  /// The first entry is the root, which is never shared.
  var entries: JSONArena<Entry>
  var containers: JSONArena<Container>
  var nodes: JSONArena<Node>
  var items: JSONArena<Item>
  var addedNames: JSONArena<AddedName> = JSONArena()
  var duplicates: JSONArena<Duplicates> = JSONArena()
  var shadows: JSONArena<Shadow> = JSONArena()
  /// The entries that were read after generation 0, by the offset of their text.
  var sharedEntries: [Int32: Int32] = [:]
  /// The long numbers that were tested, by the offset of their text.
  var numbers: [Int32: JSONNumber] = [:]
  /// The bytes of much longer values that tests may still compare as text, which is faster than expanding them.
  var textAllowance: Int32
  private(set) var generation: Int32 = 0
  /// The memory of the expansions of large containers. It is linear in the text, which is expanded at most once.
  var indexBytes: Int = 0
  /// The bytes of text that were expanded, read as entries or compared. Tests check that it is linear.
  var readBytes: Int = 0
  /// The containers that the latest pointer entered for an edit.
  private var path: JSONArena<Level> = JSONArena(capacity: JSONScanner.maximumDepth)
  private let limits: JSONLimits
  private let patchSize: Int

  /// Unedited containers of up to this many bytes are copied as text, which is cheaper than a new generation.
  static var smallCopy: Int32 { 256 }

  /// - Throws: `.document`.
  init(validating document: UnsafeRawBufferPointer, patchSize: Int = 0, _ limits: JSONLimits) throws(JSONEditError) {
    source = JSONSource(capacity: 2 * (document.count + patchSize) + 256)
    entries = JSONArena(capacity: patchSize / 8 + 8)
    containers = JSONArena(capacity: patchSize / 8 + 8)
    nodes = JSONArena(capacity: patchSize / 8 + document.count / 32 + 8)
    items = JSONArena(capacity: document.count / 4 + 16)
    textAllowance = Int32(document.count)
    self.limits = limits
    self.patchSize = patchSize
    let root: Value
    do { root = try source.parse(source.append(document), maximumDepth: limits.depth) } catch {
      throw JSONEditError(.document(error))
    }
    let rest: Span = Span(start: root.text.end, count: Int32(document.count) - root.text.end)
    let value: Value = expandable(root)
    entries.append(Entry(leadingSpace: Span(count: root.text.start), trailingSpace: rest, value: value))
  }

  var size: Int {
    Int(entries[0].leadingSpace.count + entries[0].value.text.count + entries[0].trailingSpace.count)
  }

  /// The memory in use, apart from the text.
  var byteCount: Int {
    let names: Int = source.words.byteCount + addedNames.byteCount + duplicates.byteCount + shadows.byteCount
    return entries.byteCount + containers.byteCount + nodes.byteCount + items.byteCount + names
      + 16 * sharedEntries.count
  }

  /// Whether the tree should be rebuilt from its text, which frees all nodes. A rebuild takes time in proportion to
  /// the document, so the allocations that lead to it pay for it.
  var needsCompaction: Bool { byteCount - indexBytes > 6 * (size + patchSize) + 1 << 20 }

  /// Appends the edited document.
  mutating func write(to output: inout [UInt8]) {
    let start: Int = Int(source.bytes.count)
    source.write(entries[0].leadingSpace)
    write(entries[0].value)
    source.write(entries[0].trailingSpace)
    precondition(Int(source.bytes.count) == start + size)
    output.append(contentsOf: UnsafeBufferPointer(start: source.bytes.base + start, count: size))
  }

  // MARK: Values

  /// Copies a value of the patch into the source.
  mutating func load(_ value: JSONValue) -> Value { expandable(source.parseValid(source.append(value.bytes))) }

  /// An independent copy of a value, in constant time.
  mutating func copy(_ value: Value) -> Value {
    if value.depth == 0 || !value.isEdited && value.text.count <= Self.smallCopy { return expandable(value) }
    generation += 1
    return value
  }

  // MARK: Operations

  /// - Throws: `.missing`.
  mutating func value(at pointer: JSONPointer) throws(JSONEditError) -> Value {
    let index: Int32 = entry(try resolveExisting(pointer, editing: false), editing: false)
    return entries[index].value
  }

  /// Sets a member or inserts an element (RFC 6902 §4.1), or replaces a value that must exist (§4.3).
  ///
  /// - Throws: `.missing`, `.conflict` or `.limit`.
  mutating func put(_ value: Value, at pointer: JSONPointer, replacing: Bool = false) throws(JSONEditError) {
    let oldSize: Int = size
    try limits.checkDepth(Int(value.depth), at: pointer)
    let step: Step? = try replacing ? resolveExisting(pointer, editing: true) : resolve(pointer, editing: true)
    let growth: Int32
    if let step, !replacing, !containers[step.container].isObject {
      growth = insert(Entry(value: value), at: step.position, in: step.container)
    } else if let step, !step.exists {
      growth = appendMember(step.token, value, to: step.container)
    } else {
      let index: Int32 = entry(step, editing: true)
      let old: Value = entries[index].value
      growth = value.text.count - old.text.count
      entries[index].value = value
      if let step, value.depth != old.depth { apply(.update, at: step.position, in: step.container) }
    }
    try updatePath(growth: growth, oldSize: oldSize)
  }

  /// Removes an element, or all members of a name.
  ///
  /// - Throws: `.missing` or `.conflict(.wholeDocument)`.
  mutating func remove(_ pointer: JSONPointer) throws(JSONEditError) {
    guard let step: Step = try resolveExisting(pointer, editing: true) else {
      throw JSONEditError(.conflict(.wholeDocument))
    }
    let removed: Int32 = removeEntry(at: step.position, in: step.container)
    try updatePath(growth: -removed, oldSize: size)
  }

  // MARK: Paths

  /// One resolved token of a pointer.
  private struct Step {
    let container: Int32
    let token: JSONPointerToken
    /// The position of the child; the number of positions if it would have to be appended.
    let position: Int32
    let exists: Bool
  }

  /// The entry of a container, and its position in the container around it.
  ///
  /// It is not private, for the same reason as `JSONSource.Extent`.
  struct Level {
    let entry: Int32
    let position: Int32
  }

  @inline(always)
  private mutating func entry(_ step: Step?, editing: Bool) -> Int32 {
    guard let step else { return 0 }
    if editing { return unsharedEntry(step.position, in: step.container) }
    return entry(slot(step.position, in: step.container), isMember: containers[step.container].isObject)
  }

  /// Returns the last step, or nil for the root. Only that step may lead to a missing child. For an edit, it also
  /// unshares the containers on the way and fills `path`.
  private mutating func resolve(_ pointer: JSONPointer, editing: Bool) throws(JSONEditError) -> Step? {
    path.count = 0
    var (level, offset): (Level, Int) = (Level(entry: 0, position: 0), 0)
    while offset < pointer.count {
      guard entries[level.entry].value.depth > 0 else { throw JSONEditError(.conflict(.scalar)) }
      expand(entries[level.entry].value)
      var container: Int32 = entries[level.entry].value.container
      if editing, containers[container].generation != generation {
        container = containers.append(containers[container])
        containers[container].generation = generation
        entries[level.entry].value.container = container
      }
      if editing { path.append(level) }
      let step: Step = try step(pointer.token(at: offset), in: container)
      if step.token.end == pointer.count { return step }
      guard step.exists else { throw JSONEditError(.missing) }
      (level, offset) = (Level(entry: entry(step, editing: editing), position: step.position), step.token.end)
    }
    return nil
  }

  @inline(always)
  private mutating func step(_ token: JSONPointerToken, in container: Int32) throws(JSONEditError) -> Step {
    let count: Int32 = containers[container].count
    var position: Int32 = count
    if containers[container].isObject {
      let name: JSONSource.Name = source.name(token)
      position = member(name, of: container) ?? count
    } else if !token.isPastEnd {
      guard let index: Int = token.index else { throw JSONEditError(.conflict(.notAnIndex)) }
      guard index <= Int(count) else { throw JSONEditError(.conflict(.beyondEnd)) }
      position = Int32(index)
    }
    return Step(container: container, token: token, position: position, exists: position < count)
  }

  private mutating func resolveExisting(_ pointer: JSONPointer, editing: Bool) throws(JSONEditError) -> Step? {
    let step: Step?
    do { step = try resolve(pointer, editing: editing) } catch { throw JSONEditError(.missing) }
    guard step?.exists != false else { throw JSONEditError(.missing) }
    return step
  }

  /// Records a change at the end of `path` in all containers around it.
  private mutating func updatePath(growth: Int32, oldSize: Int) throws(JSONEditError) {
    for index in (0..<path.count).reversed() {
      let level: Level = path[index]
      let old: Value = entries[level.entry].value
      let depth: UInt8 = containers[old.container].root.depth + 1
      let text: Span = Span(start: old.text.start, count: old.text.count + growth)
      entries[level.entry].value = Value(text: text, container: old.container, depth: depth, isEdited: true)
      if index > 0, depth != old.depth {
        apply(.update, at: level.position, in: entries[path[index - 1].entry].value.container)
      }
    }
    try limits.checkSize(size, oldSize: oldSize)
  }
}
