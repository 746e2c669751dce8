import CXXHash
import Wire

/// Reads a JSON array of objects in one pass, validating as it goes.
///
/// It checks punctuation and strings of plain ASCII itself. At the first other name or value it validates the whole
/// text, once.
package struct JSONObjectReader {
  /// The text is not an array of objects, or not JSON at all.
  package struct Malformed: Error {}

  /// A name or a value.
  package struct Token {
    /// Its text.
    package let bytes: UnsafeRawBufferPointer
    /// Whether it is known to be a string without escapes.
    package let isPlainString: Bool

    /// The bytes between the quotes.
    package var contents: UnsafeRawBufferPointer {
      UnsafeRawBufferPointer(start: bytes.baseAddress.unsafelyUnwrapped + 1, count: bytes.count &- 2)
    }
    /// The token as a value.
    package var value: JSONValue { JSONValue(valid: bytes) }
  }

  /// The text of an object's members, apart from the contents of one or two strings. Programs write arrays whose
  /// objects differ only in those, and comparing text is much cheaper than parsing it.
  package struct Pattern {
    fileprivate let head: Range<Int>
    /// The text between the strings; nil if there is only one.
    fileprivate let middle: Range<Int>?
    fileprivate let tail: Range<Int>
  }

  private var text: UnsafePointer<UInt8>
  private let end: Int
  private var position = 0
  /// Where the members of the current object begin.
  private var objectStart: Int = 0
  private var isValidated: Bool
  /// Whether nothing has been read of the innermost container.
  private var isFirst = true

  /// Nil unless the text begins with an array.
  package init?(_ bytes: UnsafeRawBufferPointer, isValidated: Bool = false) {
    guard let start = bytes.baseAddress else { return nil }
    (text, end, self.isValidated) = (start.assumingMemoryBound(to: UInt8.self), bytes.count, isValidated)
    guard take("[") else { return nil }
  }

  /// All of its text.
  package var bytes: UnsafeRawBufferPointer { UnsafeRawBufferPointer(start: text, count: end) }

  /// Continues in a copy of `bytes`.
  package mutating func move(to copy: UnsafeRawBufferPointer) {
    precondition(copy.count == end, "the copy has another length")
    text = copy.baseAddress!.assumingMemoryBound(to: UInt8.self)
  }

  /// Enters the next object, after all members of the previous one. Returns false at the end of the text.
  @inline(__always)
  package mutating func nextObject() throws(Malformed) -> Bool {
    guard isFirst ? peek() != UInt8(ascii: "]") : take(",") else {
      guard take("]"), peek() == nil else { throw Malformed() }
      return false
    }
    guard take("{") else { throw Malformed() }
    (isFirst, objectStart) = (true, position)
    return true
  }

  /// The object's next member; nil at its end.
  @inline(__always)
  package mutating func nextMember() throws(Malformed) -> (name: Token, value: Token)? {
    guard exchange(&isFirst, with: false) ? peek() != UInt8(ascii: "}") : take(",") else {
      guard take("}") else { throw Malformed() }
      return nil
    }
    let name = try token()
    guard take(":") else { throw Malformed() }
    return (name, try token())
  }

  /// The pattern of the object that has just ended. Returns nil unless `first` precedes `second`.
  ///
  /// - Parameters:
  ///   - first: the contents of one of its plain strings.
  ///   - second: the same of another, if that may differ too.
  @inline(__always)
  package func pattern(around first: UnsafeRawBufferPointer, _ second: UnsafeRawBufferPointer?) -> Pattern? {
    let start: Int = first.baseAddress! - UnsafeRawPointer(text)
    guard let second else {
      return Pattern(head: objectStart..<start, middle: nil, tail: start + first.count..<position)
    }
    let secondStart: Int = second.baseAddress! - UnsafeRawPointer(text)
    guard start < secondStart else { return nil }
    return Pattern(
      head: objectStart..<start, middle: start + first.count..<secondStart,
      tail: secondStart + second.count..<position)
  }

  /// Reads all members of an object that matches a pattern of this reader, and returns the contents of its strings.
  /// Reads nothing if it does not match.
  @inline(__always)
  package mutating func members(matching pattern: Pattern)
    -> (first: UnsafeRawBufferPointer, second: UnsafeRawBufferPointer?)?
  {
    var offset: Int = position
    guard skip(pattern.head, at: &offset) else { return nil }
    let first: UnsafeRawBufferPointer = plainText(at: &offset)
    var second: UnsafeRawBufferPointer?
    if let middle: Range<Int> = pattern.middle {
      guard skip(middle, at: &offset) else { return nil }
      second = plainText(at: &offset)
    }
    guard skip(pattern.tail, at: &offset) else { return nil }
    (position, isFirst) = (offset, false)
    return (first, second)
  }

  /// Advances past a repetition of an earlier part of the text.
  @inline(__always)
  private func skip(_ earlier: Range<Int>, at offset: inout Int) -> Bool {
    let count: Int = earlier.upperBound &- earlier.lowerBound
    guard count <= end &- offset, bytesEqual(text + offset, text + earlier.lowerBound, count) else { return false }
    offset &+= count
    return true
  }

  /// Advances to the next quote, backslash, control character or byte outside ASCII.
  @inline(__always)
  private func plainText(at offset: inout Int) -> UnsafeRawBufferPointer {
    let start: Int = offset
    offset = kvd_find_json_mark(text, start, end)
    return UnsafeRawBufferPointer(start: text + start, count: offset &- start)
  }

  /// Skips white space, and returns the next byte.
  @inline(__always)
  private mutating func peek() -> UInt8? {
    while position < end {
      let byte = text[position]
      guard byte <= 0x20, byte == 0x20 || byte == 0x0A || byte == 0x0D || byte == 0x09 else { return byte }
      position &+= 1
    }
    return nil
  }

  @inline(__always)
  private mutating func take(_ mark: Unicode.Scalar) -> Bool {
    guard peek() == UInt8(ascii: mark) else { return false }
    position &+= 1
    return true
  }

  @inline(__always)
  private mutating func token() throws(Malformed) -> Token {
    guard peek() == UInt8(ascii: "\"") else { return try otherToken() }
    let mark = kvd_find_json_mark(text, position &+ 1, end)
    guard mark < end, text[mark] == UInt8(ascii: "\"") else { return try otherToken() }
    defer { position = mark &+ 1 }
    return Token(bytes: .init(start: text + position, count: mark &+ 1 &- position), isPlainString: true)
  }

  @inline(never)
  private mutating func otherToken() throws(Malformed) -> Token {
    guard isValidated || (try? JSONValue(validating: .init(start: text, count: end))) != nil else { throw Malformed() }
    isValidated = true
    let value = JSONValue(startOfValid: .init(start: text + position, count: end - position))
    position += value.count
    return Token(bytes: value.bytes, isPlainString: false)
  }
}
