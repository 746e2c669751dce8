import CXXHash

// Equality of JSON values as the `test` operation of a JSON Patch defines it (RFC 6902 §4.6): numbers by exact decimal
// value, strings by their characters, arrays in order, objects by their members in any order. Of members with the same
// name the last one counts.
extension JSONTree {
  /// - Throws: `.missing`, `.testFailed` or `.limit(.work)`.
  mutating func test(_ pointer: JSONPointer, equals expected: JSONValue) throws(JSONEditError) {
    let found: Span = try snapshot(value(at: pointer)).text
    if JSONValue.haveSameText(JSONValue(source.bytes.base, Int(found.start), Int(found.end)), expected) { return }
    var (a, b): (Int32, Int32) = (found.start, try load(expected).text.start)
    guard equal(&a, &b) else { throw JSONEditError(.testFailed) }
  }

  /// Compares the values at two offsets, and moves past them if they are equal. It recurses as deeply as they nest.
  private mutating func equal(_ a: inout Int32, _ b: inout Int32) -> Bool {
    let kind: JSONValue.Kind = JSONValue(source.bytes.base, Int(a), Int(a) + 1).kind
    guard kind == JSONValue(source.bytes.base, Int(b), Int(b) + 1).kind else { return false }
    if kind == .array {
      repeat {
        (a, b) = (source.skipSpace(a + 1), source.skipSpace(b + 1))
        if source.bytes[a] != 0x5D, source.bytes[b] != 0x5D, !equal(&a, &b) { return false }
        (a, b) = (source.skipSpace(a), source.skipSpace(b))
        guard source.bytes[a] == source.bytes[b] else { return false }
      } while source.bytes[a] == 0x2C
      (a, b) = (a + 1, b + 1)
      return true
    }
    let x: JSONValue = JSONValue(source.bytes.base, Int(a), Int(source.value(at: a).text.end))
    let y: JSONValue = JSONValue(source.bytes.base, Int(b), Int(source.value(at: b).text.end))
    (a, b) = (Int32(x.end), Int32(y.end))
    if JSONValue.haveSameText(x, y) { return true }
    switch kind {
    case .number: return JSONNumber(x) == JSONNumber(y)
    case .string: return JSONValue.compareStrings(x, y) == 0
    case .object: return objectsAreEqual(x, y)
    default: return false
    }
  }

  private mutating func objectsAreEqual(_ x: JSONValue, _ y: JSONValue) -> Bool {
    let counts: (Int32, Int32, Int32) = (slots.count, chunks.count, containers.count)
    defer { (slots.count, chunks.count, containers.count) = counts }
    let (left, right): (Int32, Int32) = (expand(Int32(x.start)), expand(Int32(y.start)))
    let members: Int32 = containers[left].count + containers[right].count
    source.scannedBytes += 32
    plainWork += x.count + y.count + min(x.count, y.count) + 18 * Int(members)
    guard containers[left].names.count == containers[right].names.count else { return false }
    let hasDuplicates: Bool = containers[right].names.count < containers[right].count
    for position in 0..<containers[right].count {
      let name: UnsafeRawBufferPointer = name(at: nameStart(position, of: right))
      if hasDuplicates, member(name, of: right) != position { continue }
      guard let match: Int32 = member(name, of: left) else { return false }
      var a: Int32 = source.skipLabel(nameStart(match, of: left))
      var b: Int32 = source.skipLabel(nameStart(position, of: right))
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
