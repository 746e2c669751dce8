import CXXHash

/// Equality of JSON values as the `test` operation of a JSON Patch defines it (RFC 6902 §4.6): numbers by exact decimal
/// value, strings by their characters, arrays in order, objects by their members in any order. Of members with the same
/// name the last one counts.
///
/// The amortized cost of a successful comparison depends on the expected value, however long the other one's text is.
struct JSONEquality {
  /// Parsed numbers by address. A number with a million zeros can equal a short one, and be tested many times.
  private var longNumbers: [UnsafeRawPointer?: JSONNumber] = [:]

  /// Whether two values are equal. It recurses as deeply as they are nested, which validation has bounded.
  mutating func equal(_ node: JSONNode, _ expected: JSONIndexedValue) -> Bool {
    let b: JSONValue = expected.value
    guard node.kind == b.kind else { return false }
    if case .text(let text) = node {
      let a: JSONValue = text.value
      if a.count == b.count, kvd_equal(a.text + a.start, b.text + b.start, a.count) != 0 { return true }
      switch a.kind {
      case .null, .boolean: return false
      case .number: return number(a) == JSONNumber(b)
      case .string: return JSONValue.compareStrings(a, b) == 0
      case .array, .object: break
      }
    }
    let children: Range<Int> = 0..<expected.childCount
    if b.kind == .array {
      return node.childCount == children.count && children.allSatisfy { equal(node[$0], expected[$0]) }
    }
    var nameCount: Int = 0
    for child in children where !expected.isOverridden(child) {
      guard let position: Int = node.lastMember(named: expected[child].name), equal(node[position], expected[child])
      else { return false }
      nameCount += 1
    }
    return nameCount == node.childCount || nameCount == node.nameCount
  }

  private mutating func number(_ value: JSONValue) -> JSONNumber {
    guard value.count > 64 else { return JSONNumber(value) }
    let number: JSONNumber = longNumbers[value.bytes.baseAddress] ?? JSONNumber(value)
    longNumbers[value.bytes.baseAddress] = number
    return number
  }
}
