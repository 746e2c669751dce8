import Wire

extension RawSpan {
  /// Calls a parser that takes an address and a count. Returns nil for an empty span.
  @inline(__always)
  package func withText<Value>(_ parse: (UnsafePointer<UInt8>, Int) -> Value?) -> Value? {
    withUnsafeBytes { bytes in
      guard let base = bytes.baseAddress, !bytes.isEmpty else { return nil }
      return parse(base.assumingMemoryBound(to: UInt8.self), bytes.count)
    }
  }

  /// Whether the bytes are valid UTF-8.
  package var isUTF8: Bool { withText { Text.isUTF8($0, $1) } ?? true }
}
