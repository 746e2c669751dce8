import Wire

// The alphabet that URLs and header fields can carry, without padding (RFC 4648, section 5).
extension Base64 {
  static func encodeForURL(_ bytes: [UInt8]) -> [UInt8] {
    var text: [UInt8] = []
    bytes.withUnsafeBytes { append($0, to: &text) }
    return text.filter { $0 != UInt8(ascii: "=") }.map {
      $0 == UInt8(ascii: "+") ? UInt8(ascii: "-") : $0 == UInt8(ascii: "/") ? UInt8(ascii: "_") : $0
    }
  }

  /// Nil if the text is empty or invalid.
  static func decodeFromURL(_ text: some Sequence<UInt8>) -> [UInt8]? {
    var bytes: [UInt8] = text.map {
      $0 == UInt8(ascii: "-") ? UInt8(ascii: "+") : $0 == UInt8(ascii: "_") ? UInt8(ascii: "/") : $0
    }
    guard !bytes.isEmpty else { return nil }
    while bytes.count % 4 != 0 { bytes.append(UInt8(ascii: "=")) }
    let count: Int? = bytes.withUnsafeMutableBufferPointer { decode($0.baseAddress!, $0.count) }
    return count.map { Array(bytes[..<$0]) }
  }
}
