import Wire

/// The elements of a header field's list (RFC 9110, section 5.6.1), or the parameters of one element, without the
/// whitespace around them. Empty elements are skipped, and a quoted string may contain the separator.
package struct FieldList: Sequence, IteratorProtocol {
  private var rest: UnsafeRawBufferPointer
  private let separator: UInt8

  package init(_ text: UnsafeRawBufferPointer, separator: Unicode.Scalar = ",") {
    rest = text
    self.separator = UInt8(ascii: separator)
  }

  /// The next element; nil after the last.
  package mutating func next() -> UnsafeRawBufferPointer? {
    while !rest.isEmpty {
      var (end, isQuoted) = (0, false)
      while end < rest.count, isQuoted || rest[end] != separator {
        if rest[end] == UInt8(ascii: "\"") { isQuoted.toggle() }
        end += isQuoted && rest[end] == UInt8(ascii: "\\") ? 2 : 1
      }
      let element = UnsafeRawBufferPointer(rebasing: rest.prefix(end)).trimmed
      rest = UnsafeRawBufferPointer(rebasing: rest.dropFirst(end + 1))
      if !element.isEmpty { return element }
    }
    return nil
  }
}

/// `name`, `name=token` or `name="text"` (RFC 9110, section 5.6.6; RFC 7240, section 2).
package struct FieldParameter {
  /// What precedes the equals sign.
  package let name: UnsafeRawBufferPointer
  /// What follows it, without quotes; empty if there is none.
  package let value: UnsafeRawBufferPointer

  package init(_ text: UnsafeRawBufferPointer) {
    let equals = text.firstIndex(of: UInt8(ascii: "=")) ?? text.count
    name = UnsafeRawBufferPointer(rebasing: text.prefix(equals)).trimmed
    let rest = UnsafeRawBufferPointer(rebasing: text.dropFirst(equals + 1)).trimmed
    let isQuoted = rest.count >= 2 && rest.first == UInt8(ascii: "\"") && rest.last == UInt8(ascii: "\"")
    value = isQuoted ? UnsafeRawBufferPointer(rebasing: rest.dropFirst().dropLast()) : rest
  }
}

/// The values of all lines of one header field, in their order.
package struct FieldLines: Sequence, IteratorProtocol {
  private let name: StaticString
  private var rest: UnsafeRawBufferPointer

  /// - Parameter name: in lower case.
  init(_ name: StaticString, head: UnsafeRawBufferPointer) {
    self.name = name
    rest = head
  }

  /// The next value, which may be empty; nil after the last.
  package mutating func next() -> UnsafeRawBufferPointer? {
    let count = name.utf8CodeUnitCount
    while let end = rest.firstIndex(of: UInt8(ascii: "\n")) {
      let line = UnsafeRawBufferPointer(rebasing: rest[..<end])
      rest = UnsafeRawBufferPointer(rebasing: rest[(end + 1)...])
      guard line.count > count, line[count] == UInt8(ascii: ":"),
        UnsafeRawBufferPointer(rebasing: line[..<count]).equalsIgnoringCase(name)
      else { continue }
      return UnsafeRawBufferPointer(rebasing: line[(count + 1)...].dropLast()).trimmed  // without the CR
    }
    return nil
  }
}

extension RequestHead {
  /// All lines of a field, searched in the head's bytes. The name is in lower case.
  package func lines(_ name: StaticString, in bytes: UnsafePointer<UInt8>) -> FieldLines {
    FieldLines(name, head: UnsafeRawBufferPointer(start: bytes, count: Int(headCount)))
  }

  /// The first value of a field that isn't empty.
  package func field(_ name: StaticString, in bytes: UnsafePointer<UInt8>) -> UnsafeRawBufferPointer? {
    lines(name, in: bytes).first { !$0.isEmpty }
  }

  /// Whether Accept names this media type, and not with a weight of 0 (RFC 9110, section 12.5.1).
  package func accepts(_ type: StaticString, in bytes: UnsafePointer<UInt8>) -> Bool {
    guard RequestHead.isPresent(accept) else { return false }
    for line in lines("accept", in: bytes) {
      for element in FieldList(line) {
        var parts = FieldList(element, separator: ";")
        guard parts.next()?.equalsIgnoringCase(type) == true else { continue }
        let weight = parts.map { FieldParameter($0) }.first { $0.name.equalsIgnoringCase("q") }?.value
        return weight?.allSatisfy { $0 == UInt8(ascii: "0") || $0 == UInt8(ascii: ".") } != true
      }
    }
    return false
  }
}

extension UnsafeRawBufferPointer {
  /// Whether these bytes equal a literal in lower case, if ASCII letters are folded.
  package func equalsIgnoringCase(_ word: StaticString) -> Bool {
    count == word.utf8CodeUnitCount
      && indices.allSatisfy { (self[$0] &- 65 < 26 ? self[$0] | 0x20 : self[$0]) == word.utf8Start[$0] }
  }

  /// Without spaces and tabs at either end.
  fileprivate var trimmed: UnsafeRawBufferPointer {
    let isText = { (byte: UInt8) in byte != 0x20 && byte != 0x09 }
    guard let first = firstIndex(where: isText), let last = lastIndex(where: isText) else {
      return UnsafeRawBufferPointer(rebasing: self[..<0])
    }
    return UnsafeRawBufferPointer(rebasing: self[first...last])
  }
}
