extension Text {
  /// Parses a decimal number with an optional fraction and exponent, such as `1.0` or `1e3`, without rounding.
  ///
  /// - Parameter scale: the power of ten to multiply it by; 3 converts seconds to milliseconds.
  /// - Returns: nil unless the result is an integer that fits.
  package static func parseWhole(_ bytes: UnsafePointer<UInt8>, _ count: Int, scale: Int = 0) -> Int64? {
    if scale == 0, let plain = parseSigned(bytes, count) { return plain }
    var end = count
    var exponent = scale
    if let mark = (0..<count).first(where: { bytes[$0] | 0x20 == UInt8(ascii: "e") }) {
      guard let written = parseSigned(bytes + mark + 1, count - mark - 1), written.magnitude < 1 << 31 else {
        return nil
      }
      (end, exponent) = (mark, scale + Int(written))
    }
    guard end > 0 else { return nil }
    let isNegative = bytes[0] == UInt8(ascii: "-")
    let start = isNegative || bytes[0] == UInt8(ascii: "+") ? 1 : 0
    let point = (start..<end).first { bytes[$0] == UInt8(ascii: ".") } ?? end
    guard point > start, point != end - 1 else { return nil }
    var magnitude: UInt64 = 0
    for index in start..<end where index != point {
      let digit = UInt64(bytes[index] &- UInt8(ascii: "0"))
      guard digit > 0 else { continue }
      let power = exponent + (index < point ? point - index - 1 : point - index)
      guard digit <= 9, 0...18 ~= power else { return nil }
      // At most 19 digits get here, so the sum is below 10^19 < 2^64.
      magnitude += (0..<power).reduce(digit) { product, _ in product * 10 }
    }
    if isNegative { return magnitude <= 1 << 63 ? Int64(truncatingIfNeeded: 0 &- magnitude) : nil }
    return Int64(exactly: magnitude)
  }
}
