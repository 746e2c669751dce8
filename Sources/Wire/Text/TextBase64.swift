/// Base64 (RFC 4648 section 4), strict: the alphabet with + and /, padded, no white space, no stray bits.
package enum Base64 {
  private static var digits: StaticString { "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/" }

  private static func value(_ digit: UInt8) -> UInt32? {
    switch digit {
    case UInt8(ascii: "A")...UInt8(ascii: "Z"): UInt32(digit - UInt8(ascii: "A"))
    case UInt8(ascii: "a")...UInt8(ascii: "z"): UInt32(digit - UInt8(ascii: "a")) + 26
    case UInt8(ascii: "0")...UInt8(ascii: "9"): UInt32(digit - UInt8(ascii: "0")) + 52
    case UInt8(ascii: "+"): 62
    case UInt8(ascii: "/"): 63
    default: nil
    }
  }

  /// Appends the encoding of the bytes: four digits for each three bytes, the last group padded.
  package static func append(_ bytes: UnsafeRawBufferPointer, to output: inout [UInt8]) {
    guard let source = bytes.baseAddress?.assumingMemoryBound(to: UInt8.self), bytes.count > 0 else { return }
    let (start, count, digits) = (output.count, bytes.count, Self.digits.utf8Start)
    output.append(contentsOf: repeatElement(UInt8(ascii: "="), count: (count + 2) / 3 * 4))
    output.withUnsafeMutableBufferPointer { buffer in
      var target = buffer.baseAddress! + start
      var index = 0
      while index < count {
        let left = count &- index
        var group = Int(source[index]) &<< 16
        if left > 1 { group |= Int(source[index &+ 1]) &<< 8 }
        if left > 2 { group |= Int(source[index &+ 2]) }
        target[0] = digits[group &>> 18]
        target[1] = digits[group &>> 12 & 63]
        if left > 1 { target[2] = digits[group &>> 6 & 63] }
        if left > 2 { target[3] = digits[group & 63] }
        target += 4
        index &+= 3
      }
    }
  }

  /// Decodes in place.
  ///
  /// - Returns: the count of decoded bytes, or nil if the text isn't exactly what `append` writes for some bytes.
  package static func decode(_ text: UnsafeMutablePointer<UInt8>, _ count: Int) -> Int? {
    guard count % 4 == 0 else { return nil }
    var written = 0
    var index = 0
    while index < count {
      let isLast = index + 4 == count
      let padding = !isLast || text[index + 3] != UInt8(ascii: "=") ? 0 : text[index + 2] == UInt8(ascii: "=") ? 2 : 1
      var group = UInt32(0)
      for position in 0..<4 {
        guard position < 4 - padding else {
          group <<= 6
          continue
        }
        guard let six = value(text[index + position]) else { return nil }
        group = group << 6 | six
      }
      guard group & (padding == 2 ? 0xFFFF : padding == 1 ? 0xFF : 0) == 0 else { return nil }
      text[written] = UInt8(truncatingIfNeeded: group >> 16)
      if padding < 2 { text[written + 1] = UInt8(truncatingIfNeeded: group >> 8) }
      if padding < 1 { text[written + 2] = UInt8(truncatingIfNeeded: group) }
      written += 3 - padding
      index += 4
    }
    return written
  }
}
