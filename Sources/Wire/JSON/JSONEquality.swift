import CXXHash

// Equality of JSON values as the `test` operation of a JSON Patch defines it (RFC 6902 §4.6): numbers by exact decimal
// value, strings by their characters, arrays in order, objects by their members in any order. Of members with the same
// name the last one counts.
//
// Values of similar size are compared as texts, and so are much longer ones until they add up to the document's size.
// After that, such a value is compared through its expansion, which skips white space and duplicates. So repeated tests
// take time in proportion to their expected values.
extension JSONTree {
  /// - Throws: `.missing` or `.testFailed`.
  mutating func test(_ pointer: JSONPointer, equals expected: JSONValue) throws(JSONEditError) {
    let found: Value = try value(at: pointer)
    if !found.isEdited, JSONValue.haveSameText(source.view(found.text), expected) { return }
    let loaded: Span = source.parseValid(source.append(expected.bytes)).text
    guard equal(found, loaded) else { throw JSONEditError(.testFailed) }
  }

  /// It recurses as deeply as the values nest.
  private mutating func equal(_ value: Value, _ expected: Span) -> Bool {
    let kind: JSONValue.Kind = source.view(expected).kind
    guard kind == source.view(Span(start: value.text.start, count: 1)).kind else { return false }
    if value.text.count <= max(4 * expected.count, Self.shortText) { return textsAreEqual(value, expected) }
    if value.text.count <= textAllowance {
      textAllowance -= value.text.count
      return textsAreEqual(value, expected)
    }
    if value.depth > 0 { expand(value) }
    switch kind {
    case .array: return elementsAreEqual(value.container, expected)
    case .object: return membersAreEqual(value.container, expected)
    case .number: return number(value.text) == JSONNumber(source.view(expected))
    default: return JSONValue.compareStrings(source.view(value.text), source.view(expected)) == 0
    }
  }

  private mutating func textsAreEqual(_ value: Value, _ expected: Span) -> Bool {
    readBytes += Int(value.text.count)
    var (a, b): (Int32, Int32) = (value.text.start, expected.start)
    guard value.isEdited else { return source.equal(&a, &b) }
    let text: Span = Span(start: source.bytes.count, count: value.text.count)
    defer { source.truncate(to: text.start) }
    write(value)
    if JSONValue.haveSameText(source.view(text), source.view(expected)) { return true }
    a = source.parseValid(text).text.start
    return source.equal(&a, &b)
  }

  private mutating func number(_ text: Span) -> JSONNumber {
    if let known: JSONNumber = numbers[text.start] { return known.moved(to: source.bytes.base) }
    readBytes += Int(text.count)
    let number: JSONNumber = JSONNumber(source.view(text))
    numbers[text.start] = number
    return number
  }

  private mutating func elementsAreEqual(_ array: Int32, _ expected: Span) -> Bool {
    var (cursor, offset): (ItemCursor, Int32) = (ItemCursor(), source.skipSpace(expected.start + 1))
    while let slot: Int32 = next(&cursor, in: array) {
      guard source.bytes[offset] != 0x5D else { return false }
      let element: Span = source.value(at: offset).text
      guard equal(peek(slot, isMember: false).value, element) else { return false }
      offset = source.skipComma(element.end)
    }
    return source.bytes[offset] == 0x5D
  }

  private mutating func membersAreEqual(_ object: Int32, _ expected: Span) -> Bool {
    let names: JSONSource.Names = source.indexObject(at: expected.start)
    guard names.distinct == containers[object].names.distinct else { return false }
    for position in 0..<names.count where source.lastDuplicate(position, of: names) == position {
      let name: JSONSource.Name = source.name(position, of: names)
      guard let match: Int32 = member(name, of: object) else { return false }
      let wanted: Span = source.value(position, of: names)
      guard equal(peek(slot(match, in: object), isMember: true).value, wanted) else { return false }
    }
    return true
  }
}

extension JSONSource {
  /// Compares the values at two offsets, and moves past them if they are equal. It recurses as deeply as they nest.
  fileprivate mutating func equal(_ a: inout Int32, _ b: inout Int32) -> Bool {
    let kind: JSONValue.Kind = view(Span(start: a, count: 1)).kind
    guard kind == view(Span(start: b, count: 1)).kind else { return false }
    if kind == .array {
      repeat {
        (a, b) = (skipSpace(a + 1), skipSpace(b + 1))
        if bytes[a] != 0x5D, bytes[b] != 0x5D, !equal(&a, &b) { return false }
        (a, b) = (skipSpace(a), skipSpace(b))
        guard bytes[a] == bytes[b] else { return false }
      } while bytes[a] == 0x2C
      (a, b) = (a + 1, b + 1)
      return true
    }
    let (left, right): (Span, Span) = (value(at: a).text, value(at: b).text)
    let (x, y): (JSONValue, JSONValue) = (view(left), view(right))
    (a, b) = (left.end, right.end)
    if JSONValue.haveSameText(x, y) { return true }
    switch kind {
    case .number: return JSONNumber(x) == JSONNumber(y)
    case .string: return JSONValue.compareStrings(x, y) == 0
    case .object: return objectsAreEqual(left.start, right.start)
    default: return false
    }
  }

  private mutating func objectsAreEqual(_ x: Int32, _ y: Int32) -> Bool {
    let (left, right): (Names, Names) = (indexObject(at: x), indexObject(at: y))
    defer { words.count = left.start }
    guard left.distinct == right.distinct else { return false }
    for index in 0..<right.count where lastDuplicate(index, of: right) == index {
      let name: Name = name(index, of: right)
      guard let match: Int32 = position(of: name, in: left) else { return false }
      var (a, b): (Int32, Int32) = (skipLabel(start(match, of: left)), skipLabel(start(index, of: right)))
      guard equal(&a, &b) else { return false }
    }
    return true
  }
}

extension JSONValue {
  static func haveSameText(_ a: JSONValue, _ b: JSONValue) -> Bool {
    a.count == b.count && kvd_equal(a.text + a.start, b.text + b.start, a.count) != 0
  }
}
