import Wire

// Query parameters and the members of JSON bodies, in the forms that serializers write: many languages have only
// floating-point numbers, capitalize booleans, or write null for a field that is not set.

extension UnsafeRawBufferPointer {
  /// `true` or `false`, in any case.
  package var asBoolean: Bool? {
    if elementsEqual("true".utf8, by: { $0 | 0x20 == $1 }) { return true }
    return elementsEqual("false".utf8, by: { $0 | 0x20 == $1 }) ? false : nil
  }

  /// An integer, also if it is written like `1.0` or `1e3`.
  package var asInteger: Int64? { bytes.withText { Text.parseWhole($0, $1) } }

  /// Milliseconds: a duration with a unit, or a number of seconds with at most three decimals.
  package var asDuration: UInt64? {
    bytes.withText { text, count in
      if let duration = Text.parseDuration(text, count) { return duration }
      guard text[0] >= UInt8(ascii: "0"), let milliseconds = Text.parseWhole(text, count, scale: 3) else { return nil }
      return milliseconds <= Text.maximumDuration ? UInt64(milliseconds) : nil
    }
  }

  /// Bytes: a size with a unit, or an integer.
  package var asSize: UInt64? {
    bytes.withText { text, count in
      if let size = Text.parseSize(text, count) { return size }
      guard text[0] >= UInt8(ascii: "0"), let size = Text.parseWhole(text, count) else { return nil }
      return size <= Text.maximumSize ? UInt64(size) : nil
    }
  }
}

extension JSONValue {
  /// The number if it is an integer, also if it is written like `1.0` or `1e3`.
  package var wholeNumber: Int64? { kind == .number ? bytes.asInteger : nil }

  /// Whether it is null or `[]`, which is how PHP writes an empty object.
  package var isUnsetObject: Bool {
    var elements = elements()
    return kind == .null || kind == .array && elements.next() == nil
  }

  /// Parses the decoded text of a string, or the literal text of any other value.
  package func parse<Value>(_ parser: (UnsafeRawBufferPointer) -> Value?) -> Value? {
    var text: [UInt8] = []
    return string(into: &text) ? text.withUnsafeBytes(parser) : parser(bytes)
  }
}
