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
  /// The size of the patch's text.
  private let size: Int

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
    let parsed: JSONPatch = try JSONPatch(patch, limits)
    var index: Int = 0
    do throws(JSONEditError) {
      try parsed.pointers.withUnsafeBufferPointer { (pointers) throws(JSONEditError) in
        let edited: [UInt8] = try parsed.apply(from: &index, pointers, to: document, limits)
        output = output.isEmpty ? edited : output + edited
      }
    } catch {
      if case .document = error.cause { throw error }
      throw JSONEditError(error.cause, operation: index)
    }
  }

  /// One operation as it is written.
  private struct Operation {
    var kind = Kind.test
    /// Where in `pointers` the unescaped pointers are.
    var path = 0..<0
    var from = 0..<0
    var value: JSONValue?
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

  /// Reads the operations while it validates the text. A syntax error takes precedence over all other errors.
  private init(_ patch: UnsafeRawBufferPointer, _ limits: JSONLimits) throws(JSONEditError) {
    size = patch.count
    var failure: JSONEditError?
    do throws(JSONSyntaxError) {
      var cursor: JSONCursor = try JSONCursor(patch, maximumDepth: limits.depth)
      var hasNext: Bool = false
      if cursor.isAtArray { hasNext = try cursor.enter() } else { failure = JSONEditError(.malformed(.notAnArray)) }
      while hasNext, failure == nil {
        failure = append(cursor.isAtObject ? try Fields(&cursor) : nil, limits)
        if failure == nil { hasNext = try cursor.nextEntry(inObject: false) != nil }
      }
      if failure == nil { try cursor.finish() } else { _ = try JSONScanner.scan(patch, maximumDepth: limits.depth) }
    } catch {
      throw JSONEditError(.request(error))
    }
    if let failure { throw failure }
  }

  /// Adds an operation, or returns why it is refused. The fields are nil for an element that isn't an object.
  private mutating func append(_ fields: Fields?, _ limits: JSONLimits) -> JSONEditError? {
    guard operations.count < limits.operations else { return JSONEditError(.limit(.operations)) }
    do throws(JSONEditError) { operations.append(try operation(fields)) } catch {
      return JSONEditError(error.cause, operation: operations.count)
    }
    return nil
  }

  private mutating func operation(_ fields: Fields?) throws(JSONEditError) -> Operation {
    guard let fields else { throw JSONEditError(.malformed(.notAnObject)) }
    guard !fields.hasDuplicate else { throw JSONEditError(.malformed(.duplicateMember)) }
    guard let name = fields.operation, name.kind == .string else {
      throw JSONEditError(.malformed(.missingOperation))
    }
    guard let kind = Kind(name) else { throw JSONEditError(.malformed(.unknownOperation)) }
    var operation = Operation(kind: kind)
    guard let path = fields.path, path.kind == .string else { throw JSONEditError(.malformed(.missingPath)) }
    operation.path = try appendPointer(path)
    if kind.needsFrom {
      guard let from = fields.from, from.kind == .string else { throw JSONEditError(.malformed(.missingFrom)) }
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
    private(set) var operation: JSONValue?
    private(set) var path: JSONValue?
    private(set) var from: JSONValue?
    private(set) var value: JSONValue?
    private(set) var hasDuplicate: Bool = false

    /// Reads the object at the cursor.
    init(_ cursor: inout JSONCursor) throws(JSONSyntaxError) {
      var hasNext: Bool = try cursor.enter()
      while hasNext {
        let (name, start): (JSONValue, Int) = (try cursor.readName(), cursor.offset)
        try cursor.skipValue()
        var field: JSONValue? = JSONValue(cursor.text, start, cursor.offset)
        if name.isString("op") {
          swap(&operation, &field)
        } else if name.isString("path") {
          swap(&path, &field)
        } else if name.isString("from") {
          swap(&from, &field)
        } else if name.isString("value") {
          swap(&value, &field)
        } else {
          field = nil
        }
        if field != nil { hasDuplicate = true }
        hasNext = try cursor.nextEntry(inObject: true) != nil
      }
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

  /// Returns the edited text. After an error, `index` is the operation that failed.
  private func apply(
    from index: inout Int, _ pointers: UnsafeBufferPointer<UInt8>, to document: UnsafeRawBufferPointer,
    _ limits: JSONLimits
  ) throws(JSONEditError) -> [UInt8] {
    var text: [UInt8] = []
    if operations.count == 1 {
      try Self.splice(operations[0], pointers, document, limits, into: &text)
      return text
    }
    var segments: Int = 0
    text = try applyInTree(from: &index, &segments, pointers, to: document, limits)
    while index < operations.count {
      text = try text.withUnsafeBufferPointer { (text) throws(JSONEditError) in
        try applyInTree(from: &index, &segments, pointers, to: UnsafeRawBufferPointer(text), limits)
      }
    }
    return text
  }

  /// Applies operations until none is left or the tree needs compaction, and returns the text.
  private func applyInTree(
    from index: inout Int, _ segments: inout Int, _ pointers: UnsafeBufferPointer<UInt8>,
    to document: UnsafeRawBufferPointer, _ limits: JSONLimits
  ) throws(JSONEditError) -> [UInt8] {
    var tree: JSONTree = try JSONTree(validating: document, patchSize: size, limits)
    while index < operations.count, !tree.needsCompaction {
      try Self.apply(operations[index], pointers, to: &tree, &segments)
      index += 1
    }
    var text: [UInt8] = []
    tree.write(to: &text)
    return text
  }

  /// - Parameter segments: counts towards `JSONLimits.segments`.
  private static func apply(
    _ operation: Operation, _ pointers: UnsafeBufferPointer<UInt8>, to tree: inout JSONTree, _ segments: inout Int
  ) throws(JSONEditError) {
    let path: JSONPointer = try pointer(pointers, operation.path)
    let from: JSONPointer = try pointer(pointers, operation.from)
    if tree.size > JSONLimits.smallDocument, operation.kind != .test, operation.kind != .move || !(from == path) {
      segments += path.tokenCount + (operation.kind == .move ? from.tokenCount : 0)
      guard segments <= JSONLimits.segments else { throw JSONEditError(.limit(.segments)) }
    }
    switch operation.kind {
    case .add, .replace: try tree.put(tree.load(operation.value!), at: path, replacing: operation.kind == .replace)
    case .test: try tree.test(path, equals: operation.value!)
    case .remove: try tree.remove(path)
    case .copy: try tree.put(tree.copy(tree.value(at: from)), at: path)
    case .move:
      let value: JSONTree.Value = try tree.value(at: from)
      if from == path { return }
      try tree.remove(from)
      try tree.put(value, at: path)
    }
  }

  /// Applies one operation directly to the text.
  private static func splice(
    _ operation: Operation, _ pointers: UnsafeBufferPointer<UInt8>, _ document: UnsafeRawBufferPointer,
    _ limits: JSONLimits, into output: inout [UInt8]
  ) throws(JSONEditError) {
    let path: JSONPointer = try pointer(pointers, operation.path)
    let first: JSONPointer = operation.kind.needsFrom ? try pointer(pointers, operation.from) : path
    let selection: JSONSelection = try JSONSelection(first, in: document, limits: limits)
    func add(_ value: JSONValue, at target: JSONSelection) throws(JSONEditError) {
      try limits.checkDepth(value.depth, at: path)
      try JSONEdit.append(JSONSplice(add: value, at: target), target.document, limits, to: &output)
    }
    switch (operation.kind, selection.value) {
    case (.add, _): try add(operation.value!, at: selection)
    case (_, nil):
      if operation.kind == .replace { try limits.checkDepth(operation.value!.depth, at: path) }
      throw JSONEditError(.missing)
    case (.replace, _): try JSONEdit.set(selection, to: operation.value!, limits: limits, into: &output)
    case (.remove, _): try JSONEdit.remove(selection, limits, into: &output)
    case (.test, let found?):
      if !JSONValue.haveSameText(found, operation.value!) {
        var tree: JSONTree = try JSONTree(validating: found.bytes, limits)
        try tree.test(pointer(pointers, 0..<0), equals: operation.value!)
      }
      output.append(contentsOf: document)
    case (.copy, let found?): try add(found, at: JSONSelection(path, in: document, limits: limits))
    case (.move, let found?):
      if first == path { return output.append(contentsOf: document) }
      var rest: [UInt8] = []
      try JSONEdit.remove(selection, limits, into: &rest)
      try rest.withUnsafeBufferPointer { (rest) throws(JSONEditError) in
        try add(found, at: JSONSelection(path, in: UnsafeRawBufferPointer(rest), limits: limits))
      }
    }
  }
}
