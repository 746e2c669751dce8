/// JSON Patch (RFC 6902): applies operations one after the other to a `JSONTree`, all or none.
///
/// All operations are checked before the first one is applied. So a malformed patch can be distinguished from one that
/// doesn't fit the document. Members that RFC 6902 doesn't define are ignored; one that it defines must not come twice.
/// Bytes that no operation names stay as they are. New members go to the end of their object, and values are copied as
/// the patch has them. Moving a value to its own place changes nothing.
package struct JSONPatch {
  private var operations: [Operation] = []
  /// The unescaped pointers of all operations, one after the other.
  private var pointers: [UInt8] = []

  /// Appends `document` as changed by `patch`.
  ///
  /// - Parameters:
  ///   - patch: a JSON text: an array of operations.
  ///   - document: the text to change.
  ///   - output: gets the changed document appended, or stays as it was when this throws.
  /// - Throws: any `JSONEditError`; its `operation` is the index of the operation that failed.
  package static func apply(
    _ patch: UnsafeRawBufferPointer, to document: UnsafeRawBufferPointer,
    limits: JSONLimits = JSONLimits(), into output: inout [UInt8]
  ) throws(JSONEditError) {
    let patch: JSONPatch = try JSONPatch(JSONEdit.patchValue(patch, limits), limits)
    var pending: Range<Int> = patch.operations.indices
    var limits: JSONLimits = limits
    var edited: [UInt8] = try patch.apply(&pending, to: document, &limits)
    while !pending.isEmpty {
      edited = try edited.withUnsafeBufferPointer { (text) throws(JSONEditError) in
        try patch.apply(&pending, to: UnsafeRawBufferPointer(text), &limits)
      }
    }
    output = output.isEmpty ? edited : output + edited
  }

  /// One operation as it is written.
  private struct Operation {
    var kind = Kind.test
    /// Where in `pointers` the unescaped pointers are.
    var path = 0..<0
    var from = 0..<0
    var value: JSONIndexedValue?
  }

  private enum Kind {
    case add, remove, replace, move, copy, test

    init?(_ name: JSONValue) {
      if name.isString("add") {
        self = .add
      } else if name.isString("remove") {
        self = .remove
      } else if name.isString("replace") {
        self = .replace
      } else if name.isString("move") {
        self = .move
      } else if name.isString("copy") {
        self = .copy
      } else if name.isString("test") {
        self = .test
      } else {
        return nil
      }
    }

    var needsFrom: Bool { self == .move || self == .copy }
    var needsValue: Bool { self == .add || self == .replace || self == .test }
  }

  // MARK: Form

  /// The operations of a patch.
  private init(_ patch: JSONIndexedValue, _ limits: JSONLimits) throws(JSONEditError) {
    guard patch.value.kind == .array else { throw JSONEditError(.malformed(.notAnArray)) }
    for position in 0..<patch.childCount {
      guard operations.count < limits.operations else { throw JSONEditError(.limit(.operations)) }
      do throws(JSONEditError) { operations.append(try operation(patch[position])) } catch {
        throw JSONEditError(error.cause, operation: operations.count)
      }
    }
  }

  private mutating func operation(_ element: JSONIndexedValue) throws(JSONEditError) -> Operation {
    guard element.value.kind == .object else { throw JSONEditError(.malformed(.notAnObject)) }
    let fields = try Fields(element)
    guard let name = fields.operation?.value, name.kind == .string else {
      throw JSONEditError(.malformed(.missingOperation))
    }
    guard let kind = Kind(name) else { throw JSONEditError(.malformed(.unknownOperation)) }
    var operation = Operation(kind: kind)
    guard let path = fields.path?.value, path.kind == .string else { throw JSONEditError(.malformed(.missingPath)) }
    operation.path = try appendPointer(path)
    if kind.needsFrom {
      guard let from = fields.from?.value, from.kind == .string else { throw JSONEditError(.malformed(.missingFrom)) }
      operation.from = try appendPointer(from)
      if kind == .move, try isInside(operation.path, operation.from) {
        throw JSONEditError(.malformed(.moveIntoItself))
      }
    }
    if kind.needsValue {
      guard let value = fields.value else { throw JSONEditError(.malformed(.missingValue)) }
      operation.value = value
    }
    return operation
  }

  /// The members of an operation that RFC 6902 defines.
  private struct Fields {
    private(set) var operation: JSONIndexedValue?
    private(set) var path: JSONIndexedValue?
    private(set) var from: JSONIndexedValue?
    private(set) var value: JSONIndexedValue?

    init(_ element: JSONIndexedValue) throws(JSONEditError) {
      for position in 0..<element.childCount {
        let member: JSONIndexedValue = element[position]
        if member.name.isString("op") {
          try Self.fill(&operation, member)
        } else if member.name.isString("path") {
          try Self.fill(&path, member)
        } else if member.name.isString("from") {
          try Self.fill(&from, member)
        } else if member.name.isString("value") {
          try Self.fill(&value, member)
        }
      }
    }

    private static func fill(_ field: inout JSONIndexedValue?, _ member: JSONIndexedValue) throws(JSONEditError) {
      guard field == nil else { throw JSONEditError(.malformed(.duplicateMember)) }
      field = member
    }
  }

  /// Unescapes a pointer into `pointers`, after checking its form.
  private mutating func appendPointer(_ string: JSONValue) throws(JSONEditError) -> Range<Int> {
    let start = pointers.count
    guard string.string(into: &pointers) else { throw JSONEditError(.malformed(.pointer)) }
    let range = start..<pointers.count
    try pointers.withUnsafeBufferPointer { (buffer) throws(JSONEditError) in _ = try Self.pointer(buffer, range) }
    return range
  }

  /// Whether the pointer `path` leads through what the pointer `from` names.
  private func isInside(_ path: Range<Int>, _ from: Range<Int>) throws(JSONEditError) -> Bool {
    try pointers.withUnsafeBufferPointer { (buffer) throws(JSONEditError) in
      try Self.pointer(buffer, from).isProperPrefix(of: Self.pointer(buffer, path))
    }
  }

  private static func pointer(
    _ pointers: UnsafeBufferPointer<UInt8>, _ range: Range<Int>
  ) throws(JSONEditError) -> JSONPointer {
    try JSONPointer(UnsafeRawBufferPointer(UnsafeBufferPointer(rebasing: pointers[range])))
  }

  // MARK: Application

  /// Applies pending operations until none is left or the tree needs compaction, and returns the edited text. The work
  /// that was spent is deducted from `limits`.
  private func apply(
    _ pending: inout Range<Int>, to document: UnsafeRawBufferPointer, _ limits: inout JSONLimits
  ) throws(JSONEditError) -> [UInt8] {
    var tree: JSONTree = try JSONTree(validating: document, limits)
    var equality: JSONEquality = JSONEquality()
    try pointers.withUnsafeBufferPointer { (pointers) throws(JSONEditError) in
      while !tree.needsCompaction, let index: Int = pending.popFirst() {
        do throws(JSONEditError) { try Self.apply(operations[index], pointers, to: &tree, &equality) } catch {
          throw JSONEditError(error.cause, operation: index)
        }
      }
    }
    limits.work = tree.remainingWork
    var edited: [UInt8] = []
    tree.write(to: &edited)
    return edited
  }

  private static func apply(
    _ operation: Operation, _ pointers: UnsafeBufferPointer<UInt8>, to tree: inout JSONTree,
    _ equality: inout JSONEquality
  ) throws(JSONEditError) {
    let path: JSONPointer = try pointer(pointers, operation.path)
    switch (operation.kind, operation.value) {
    case (.add, let value?): try tree.add(.text(value), at: path)
    case (.replace, let value?): try tree.replace(path, with: .text(value))
    case (.test, let value?):
      guard equality.equal(try tree.value(at: path), value) else { throw JSONEditError(.testFailed) }
    case (.remove, _): try tree.remove(path)
    case (.copy, _): try tree.add(tree.value(at: pointer(pointers, operation.from)), at: path)
    case (.move, _):
      let from: JSONPointer = try pointer(pointers, operation.from)
      let value: JSONNode = try tree.value(at: from)
      if from == path { return }
      try tree.remove(from)
      try tree.add(value, at: path)
    default: preconditionFailure("JSONPatch: an operation that needs a value was taken without one")
    }
  }
}
