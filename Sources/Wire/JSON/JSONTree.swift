/// A document under a series of edits. A container is expanded when a pointer first enters it, and is then edited in
/// place. Copies share only text, which never changes. Discard the tree after an error.
struct JSONTree: ~Copyable {
  var source: JSONSource
  /// The first entry is the root.
  var entries: JSONArena<Entry>
  var containers: JSONArena<Container>
  var chunks: JSONArena<Chunk>
  var slots: JSONArena<Int32>
  var decodedName: JSONArena<UInt8> = JSONArena(capacity: 64)
  /// Random for each process, so that a client can't choose names that collide.
  let hashSeed: UInt64 = UInt64(truncatingIfNeeded: Hasher().finalize())
  /// The entries of the containers that the latest pointer entered.
  private var path: JSONArena<Int32> = JSONArena(capacity: JSONScanner.maximumDepth)
  private let limits: JSONLimits
  /// The bytes that the operations so far would have scanned and moved in a plain text.
  var plainWork: Int = 0

  /// - Throws: `.document`.
  init(validating document: UnsafeRawBufferPointer, patchSize: Int = 0, _ limits: JSONLimits) throws(JSONEditError) {
    source = JSONSource(capacity: 2 * (document.count + patchSize) + 256)
    entries = JSONArena(capacity: patchSize / 8 + 8)
    containers = JSONArena(capacity: patchSize / 8 + 8)
    chunks = JSONArena(capacity: patchSize / 8 + 8)
    slots = JSONArena(capacity: document.count / 2 + 16)
    self.limits = limits
    let root: Value
    do { root = try source.parse(source.append(document), maximumDepth: limits.depth) } catch {
      throw JSONEditError(.document(error))
    }
    let rest: Span = Span(start: root.text.end, count: Int32(document.count) - root.text.end)
    entries.append(Entry(leadingSpace: Span(count: root.text.start), trailingSpace: rest, value: root))
  }

  private var size: Int {
    Int(entries[0].leadingSpace.count + entries[0].value.text.count + entries[0].trailingSpace.count)
  }

  /// Appends the edited document.
  mutating func write(to output: inout [UInt8]) {
    let start: Int = Int(source.bytes.count)
    source.write(entries[0].leadingSpace)
    write(entries[0].value)
    source.write(entries[0].trailingSpace)
    precondition(Int(source.bytes.count) == start + size)
    output.append(contentsOf: UnsafeBufferPointer(start: source.bytes.base + start, count: size))
  }

  /// Counts the cost of a step in a plain text, and refuses the step if both budgets of `JSONLimits` are spent.
  private mutating func charge(_ plainBytes: Int) throws(JSONEditError) {
    plainWork += plainBytes
    if plainWork > limits.work, isExhausted { throw JSONEditError(.limit(.work)) }
  }

  /// Whether `JSONLimits.treeWork` is spent.
  var isExhausted: Bool {
    let memory: Int = source.byteCount + entries.byteCount + containers.byteCount + chunks.byteCount + slots.byteCount
    return max(memory, source.scannedBytes) > limits.treeWork
  }

  // MARK: Values

  /// Copies a value of the patch into the source.
  mutating func load(_ value: JSONValue) throws(JSONEditError) -> Value { try parse(source.append(value.bytes)) }

  /// An independent copy of a value, with its exact depth. It takes constant time unless the value is edited.
  mutating func snapshot(_ value: Value) throws(JSONEditError) -> Value {
    guard value.isEdited else { return Value(text: value.text, depth: value.depth) }
    let start: Int32 = source.bytes.count
    write(value)
    source.scannedBytes += 3 * Int(value.text.count)
    return try parse(Span(start: start, count: value.text.count))
  }

  private mutating func parse(_ text: Span) throws(JSONEditError) -> Value {
    do { return try source.parse(text, maximumDepth: limits.depth) } catch { throw JSONEditError(.request(error)) }
  }

  // MARK: Operations

  /// - Throws: `.missing` or `.limit(.work)`.
  mutating func value(at pointer: JSONPointer) throws(JSONEditError) -> Value {
    try charge(size)
    let index: Int32 = entry(try resolveExisting(pointer))
    return entries[index].value
  }

  /// Sets a member or inserts an element (RFC 6902 §4.1), or replaces a value that must exist (§4.3).
  ///
  /// - Throws: `.missing`, `.conflict` or `.limit`.
  mutating func put(_ value: Value, at pointer: JSONPointer, replacing: Bool = false) throws(JSONEditError) {
    let oldSize: Int = size
    try charge(2 * oldSize + Int(value.text.count))
    var value: Value = value
    if (try? limits.checkDepth(Int(value.depth), at: pointer)) == nil { value.depth = try snapshot(value).depth }
    try limits.checkDepth(Int(value.depth), at: pointer)
    let step: Step? = try replacing ? resolveExisting(pointer) : resolve(pointer)
    let growth: Int32
    if let step, !replacing, !containers[step.container].isObject {
      growth = insert(Entry(value: value), at: step.position, in: step.container)
    } else if let step, !step.exists {
      growth = appendMember(step.token, value, to: step.container)
    } else {
      let index: Int32 = entry(step)
      growth = value.text.count - entries[index].value.text.count
      entries[index].value = value
    }
    try updatePath(growth: growth, depth: value.depth, oldSize: oldSize)
  }

  /// Removes an element, or all members of a name.
  ///
  /// - Throws: `.missing`, `.conflict(.wholeDocument)` or `.limit(.work)`.
  mutating func remove(_ pointer: JSONPointer) throws(JSONEditError) {
    try charge(2 * size)
    guard let step: Step = try resolveExisting(pointer) else { throw JSONEditError(.conflict(.wholeDocument)) }
    let removed: Int32 =
      containers[step.container].isObject
      ? removeMembers(name(step.token), of: step.container) : removeEntry(at: step.position, in: step.container)
    try updatePath(growth: -removed, depth: 0, oldSize: size)
  }

  // MARK: Paths

  /// One resolved token of a pointer.
  private struct Step {
    let container: Int32
    let token: JSONPointerToken
    /// The position of the child; the number of slots if it would have to be appended.
    let position: Int32
    let exists: Bool
  }

  @inline(always)
  private mutating func entry(_ step: Step?) -> Int32 {
    guard let step else { return 0 }
    return entry(step.position, of: step.container)
  }

  /// Fills `path`, and returns the last step, or nil for the root. Only that step may lead to a missing child.
  private mutating func resolve(_ pointer: JSONPointer) throws(JSONEditError) -> Step? {
    path.count = 0
    var (parent, offset): (Int32, Int) = (0, 0)
    while offset < pointer.count {
      guard entries[parent].value.depth > 0 else { throw JSONEditError(.conflict(.scalar)) }
      if entries[parent].value.container < 0 {
        entries[parent].value.container = expand(entries[parent].value.text.start)
      }
      path.append(parent)
      let container: Int32 = entries[parent].value.container
      let token: JSONPointerToken = pointer.token(at: offset)
      let count: Int32 = containers[container].count
      var position: Int32 = count
      if containers[container].isObject {
        let name: UnsafeRawBufferPointer = name(token)
        position = member(name, of: container) ?? count
      } else if !token.isPastEnd {
        guard let index: Int = token.index else { throw JSONEditError(.conflict(.notAnIndex)) }
        guard index <= Int(count) else { throw JSONEditError(.conflict(.beyondEnd)) }
        position = Int32(index)
      }
      if token.end == pointer.count {
        return Step(container: container, token: token, position: position, exists: position < count)
      }
      guard position < count else { throw JSONEditError(.missing) }
      (parent, offset) = (entry(position, of: container), token.end)
    }
    return nil
  }

  private mutating func resolveExisting(_ pointer: JSONPointer) throws(JSONEditError) -> Step? {
    let step: Step?
    do { step = try resolve(pointer) } catch { throw JSONEditError(.missing) }
    guard step?.exists != false else { throw JSONEditError(.missing) }
    return step
  }

  /// Records a change at the end of `path` in all containers around it.
  private mutating func updatePath(growth: Int32, depth: Int32, oldSize: Int) throws(JSONEditError) {
    for level in 0..<path.count {
      var value: Value = entries[path[level]].value
      value.text.count += growth
      value.depth = max(value.depth, depth + path.count - level)
      value.isEdited = true
      entries[path[level]].value = value
    }
    try limits.checkSize(size, oldSize: oldSize)
  }
}
