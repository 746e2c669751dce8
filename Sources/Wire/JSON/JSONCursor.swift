/// Steps through a JSON text and validates it on the way, so that its user needs no separate pass for validation.
///
/// It accepts the same texts as `JSONScanner`, and throws the same errors.
struct JSONCursor {
  let text: UnsafePointer<UInt8>
  /// The offset of the next byte to read.
  private(set) var offset: Int
  private let end: Int
  /// How many more containers may be entered.
  private var remainingDepth: Int

  /// A cursor at the value of a whole text. Call `finish` after reading that value.
  init(_ bytes: UnsafeRawBufferPointer, maximumDepth: Int) throws(JSONSyntaxError) {
    offset = try JSONScanner.valueStart(bytes)
    text = bytes.baseAddress!.assumingMemoryBound(to: UInt8.self)  // an empty text was refused
    end = bytes.count
    remainingDepth = min(maximumDepth, JSONScanner.maximumDepth)
  }

  var isAtObject: Bool { offset < end && text[offset] == 0x7B }
  var isAtArray: Bool { offset < end && text[offset] == 0x5B }

  /// Moves past the value at the cursor.
  @inline(always)
  mutating func skipValue() throws(JSONSyntaxError) {
    guard offset < end else { throw JSONSyntaxError(end, .truncated) }
    switch text[offset] {
    case 0x22: offset = try JSONScanner.scanString(text, offset, end)
    case 0x7B, 0x5B:
      var depth: Int = 0
      offset = try JSONScanner.scanValue(text, offset, end, remainingDepth, &depth)
    default: offset = try JSONScanner.scanScalar(text, offset, end)
    }
  }

  /// Moves to the first entry of the container at the cursor. If it is empty, moves past it and returns false.
  @inline(always)
  mutating func enter() throws(JSONSyntaxError) -> Bool {
    guard remainingDepth > 0 else { throw JSONSyntaxError(offset, .tooDeep) }
    let closer: UInt8 = isAtObject ? 0x7D : 0x5D
    offset &+= 1
    if try peek() == closer {
      offset &+= 1
      return false
    }
    remainingDepth &-= 1
    return true
  }

  /// Reads a member's name, and moves to its value.
  @inline(always)
  mutating func readName() throws(JSONSyntaxError) -> JSONValue {
    guard try peek() == 0x22 else { throw JSONSyntaxError(offset, .expectedName) }
    let name: JSONValue = JSONValue(text, offset, try JSONScanner.scanString(text, offset, end))
    offset = name.end
    guard try peek() == 0x3A else { throw JSONSyntaxError(offset, .expectedColon) }
    offset = JSONText.skipSpace(text, offset &+ 1, end)
    return name
  }

  /// Moves from the end of an entry to the next entry, and returns the offset of the comma between them. After the last
  /// entry, moves past the container and returns nil.
  @inline(always)
  mutating func nextEntry(inObject: Bool) throws(JSONSyntaxError) -> Int? {
    let byte: UInt8 = try peek()
    if byte == 0x2C {
      let comma: Int = offset
      offset = JSONText.skipSpace(text, offset &+ 1, end)
      return comma
    }
    guard byte == (inObject ? 0x7D : 0x5D) else {
      throw JSONSyntaxError(offset, inObject ? .expectedCommaOrBrace : .expectedCommaOrBracket)
    }
    offset &+= 1
    remainingDepth &+= 1
    return nil
  }

  /// Checks that only white space is left.
  func finish() throws(JSONSyntaxError) {
    let rest: Int = JSONText.skipSpace(text, offset, end)
    guard rest == end else { throw JSONSyntaxError(rest, .trailingBytes) }
  }

  /// Skips white space and returns the byte after it.
  @inline(always)
  private mutating func peek() throws(JSONSyntaxError) -> UInt8 {
    offset = JSONText.skipSpace(text, offset, end)
    guard offset < end else { throw JSONSyntaxError(end, .truncated) }
    return text[offset]
  }
}
