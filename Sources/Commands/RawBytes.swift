import Glibc
import Wire

// Text operations on borrowed bytes, for commands that process too many keys to create a String for each.

extension UnsafeRawBufferPointer {
  static var empty: UnsafeRawBufferPointer { UnsafeRawBufferPointer(start: nil, count: 0) }

  init(literal: StaticString) { self.init(start: literal.utf8Start, count: literal.utf8CodeUnitCount) }

  /// The first byte; nil if there is none.
  var text: UnsafePointer<UInt8>? { isEmpty ? nil : baseAddress?.assumingMemoryBound(to: UInt8.self) }
  var string: String { String(decoding: self, as: UTF8.self) }
  var isUTF8: Bool { text.map { Text.isUTF8($0, count) } ?? true }
  /// The milliseconds of a duration such as `30s`.
  var duration: UInt64? { text.flatMap { Text.parseDuration($0, count) } }

  /// Without leading and trailing spaces and tabs.
  var trimmed: UnsafeRawBufferPointer {
    var (start, end) = (0, count)
    while start < end, self[start].isBlank { start += 1 }
    while start < end, self[end - 1].isBlank { end -= 1 }
    return part(start..<end)
  }

  func part(_ range: Range<Int>) -> UnsafeRawBufferPointer {
    precondition(range.lowerBound >= 0 && range.upperBound <= count)
    return UnsafeRawBufferPointer(start: baseAddress.map { $0 + range.lowerBound }, count: range.count)
  }

  func offset(of byte: UInt8, from start: Int = 0) -> Int? {
    guard start < count, let base = baseAddress, let found = memchr(base + start, Int32(byte), count - start) else {
      return nil
    }
    return UnsafeRawPointer(found) - base
  }

  func hasPrefix(_ prefix: UnsafeRawBufferPointer) -> Bool {
    prefix.isEmpty || count >= prefix.count && memcmp(baseAddress!, prefix.baseAddress!, prefix.count) == 0
  }

  func isEqual(to literal: StaticString) -> Bool {
    count == literal.utf8CodeUnitCount && hasPrefix(UnsafeRawBufferPointer(literal: literal))
  }

  func isEqual(to bytes: [UInt8]) -> Bool { count == bytes.count && bytes.withUnsafeBytes { hasPrefix($0) } }

  /// Compares with a lowercase word, ignoring case.
  func isWord(_ word: StaticString) -> Bool { text.map { Text.matches($0, count, folded: word) } ?? false }
}

extension UInt8 {
  var isDigit: Bool { self &- 0x30 < 10 }
  /// A space or a tab.
  var isBlank: Bool { self == 32 || self == 9 }
}
