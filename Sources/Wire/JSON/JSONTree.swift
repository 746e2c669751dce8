/// A document under a series of edits. An edit rebuilds only the containers on its path, and moves no text.
///
/// The texts of the document and of all values put into it must stay valid. Discard the tree after an error.
struct JSONTree {
  private let document: UnsafeRawBufferPointer
  /// The original root value, without the white space around it.
  private let rootRange: Range<Int>
  private var root: JSONNode
  private let limits: JSONLimits
  private let arena: JSONArena = JSONArena()
  /// The initial state of each wide container that was edited, by address, so that its copies share split runs.
  private var opened: [UnsafeRawPointer?: JSONContainer] = [:]
  private var rebuiltContainers: Int = 0
  /// What is left of `JSONLimits.work`.
  private(set) var remainingWork: Int

  /// - Throws: `.document`.
  init(validating document: UnsafeRawBufferPointer, _ limits: JSONLimits) throws(JSONEditError) {
    let index: JSONIndex
    do { index = try JSONIndex(validating: document, maximumDepth: limits.depth) } catch {
      throw JSONEditError(.document(error))
    }
    self.document = document
    self.limits = limits
    rootRange = index.root.value.range
    root = .text(index.root)
    remainingWork = limits.work
  }

  /// Whether the tree should be written and parsed again to free its nodes. The threshold grows with the document, so
  /// that compaction adds only a constant cost to each rebuilt container.
  var needsCompaction: Bool { rebuiltContainers > max(size, 1 << 20) / 32 }

  private var size: Int { document.count - rootRange.count + root.size }

  /// Appends the edited document.
  func write(to output: inout [UInt8]) {
    output.reserveCapacity(output.count + size)
    output.append(contentsOf: UnsafeRawBufferPointer(rebasing: document[..<rootRange.lowerBound]))
    root.write(to: &output, arena)
    output.append(contentsOf: UnsafeRawBufferPointer(rebasing: document[rootRange.upperBound...]))
  }

  // MARK: Operations

  /// - Throws: `.missing`.
  func value(at pointer: JSONPointer) throws(JSONEditError) -> JSONNode {
    try existingPath(pointer).last.map { $0.parent[$0.position] } ?? root
  }

  /// Sets a member or inserts an element (RFC 6902 §4.1).
  ///
  /// - Throws: `.missing`, `.conflict`, `.limit(.depth)` or `.limit(.result)`.
  mutating func add(_ value: JSONNode, at pointer: JSONPointer) throws(JSONEditError) {
    try limits.checkDepth(Int(value.depth), at: pointer)
    var path: [Step] = try path(pointer)
    guard let step: Step = path.popLast() else { return try store(value, at: path) }
    var container: JSONContainer = open(step.parent)
    if step.parent.kind == .array {
      container.insertElement(value, at: step.position)
    } else if step.exists {
      container[step.position].value = value
    } else {
      container.appendMember(step.token, value, arena)
    }
    try store(.edited(container), at: path)
  }

  /// - Throws: `.missing`, `.limit(.depth)` or `.limit(.result)`.
  mutating func replace(_ pointer: JSONPointer, with value: JSONNode) throws(JSONEditError) {
    try limits.checkDepth(Int(value.depth), at: pointer)
    try store(value, at: existingPath(pointer))
  }

  /// Removes an element, or all members of a name.
  ///
  /// - Throws: `.missing`, `.conflict(.wholeDocument)` or `.limit(.work)`.
  mutating func remove(_ pointer: JSONPointer) throws(JSONEditError) {
    var path: [Step] = try existingPath(pointer)
    guard let step: Step = path.popLast() else { throw JSONEditError(.conflict(.wholeDocument)) }
    var container: JSONContainer = open(step.parent)
    if step.parent.kind == .array {
      container.removeEntry(at: step.position, arena)
    } else {
      try container.removeMember(at: step.position, arena) { (object) throws(JSONEditError) in
        remainingWork -= min(2 * JSONNode.edited(object).size, 1024)
        if remainingWork < 0 { throw JSONEditError(.limit(.work)) }
      }
    }
    try store(.edited(container), at: path)
  }

  // MARK: Paths

  /// One resolved token of a pointer.
  private struct Step {
    let parent: JSONNode
    let token: JSONPointerToken
    /// The position of the child; the number of children if it would have to be appended.
    let position: Int

    var exists: Bool { position < parent.childCount }
  }

  /// Resolves a pointer. Only its last step may lead to a child that doesn't exist.
  private func path(_ pointer: JSONPointer) throws(JSONEditError) -> [Step] {
    var path: [Step] = []
    var node: JSONNode = root
    var offset: Int = 0
    while offset < pointer.count {
      if let step: Step = path.last {
        guard step.exists else { throw JSONEditError(.missing) }
        node = node[step.position]
      }
      let token: JSONPointerToken = pointer.token(at: offset)
      path.append(Step(parent: node, token: token, position: try Self.position(of: token, in: node)))
      offset = token.end
    }
    return path
  }

  private func existingPath(_ pointer: JSONPointer) throws(JSONEditError) -> [Step] {
    guard let path: [Step] = try? path(pointer), path.last?.exists != false else { throw JSONEditError(.missing) }
    return path
  }

  private static func position(of token: JSONPointerToken, in node: JSONNode) throws(JSONEditError) -> Int {
    switch node.kind {
    case .object:
      var name: [UInt8] = []
      token.appendName(to: &name)
      return name.withUnsafeBytes { node.lastMember(named: JSONValue(valid: $0)) } ?? node.childCount
    case .array:
      if token.isPastEnd { return node.childCount }
      guard let index: Int = token.index else { throw JSONEditError(.conflict(.notAnIndex)) }
      guard index <= node.childCount else { throw JSONEditError(.conflict(.beyondEnd)) }
      return index
    default: throw JSONEditError(.conflict(.scalar))
    }
  }

  /// Replaces the value at the end of `path`, and rebuilds its ancestors.
  private mutating func store(_ value: JSONNode, at path: [Step]) throws(JSONEditError) {
    var node: JSONNode = value
    for step in path.reversed() {
      var container: JSONContainer = open(step.parent)
      container[step.position].value = node
      node = .edited(container)
    }
    let oldSize: Int = size
    root = node
    try limits.checkSize(size, oldSize: oldSize)
  }

  /// An editable copy of an array or object.
  private mutating func open(_ node: JSONNode) -> JSONContainer {
    rebuiltContainers += 1
    switch node {
    case .edited(let container): return container
    case .text(let text):
      guard text.childCount > 32 else { return JSONContainer(text) }
      let container: JSONContainer = opened[text.value.bytes.baseAddress] ?? JSONContainer(text)
      opened[text.value.bytes.baseAddress] = container
      return container
    }
  }
}
