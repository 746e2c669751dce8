import CommandSupport

/// Converts the text of standard input to UTF-8 as it arrives. PowerShell writes UTF-16 with a byte order mark;
/// anything else passes unchanged.
struct LineDecoder {
  private enum Encoding { case unknown, unchanged, littleEndian, bigEndian }

  private var encoding = Encoding.unknown
  /// The bytes of an incomplete mark or character.
  private var pending: [UInt8] = []

  /// Whether UTF-16 is also recognized without a byte order mark, by a zero byte in the first character.
  private let detectsMissingMark: Bool

  init(detectsMissingMark: Bool = false) { self.detectsMissingMark = detectsMissingMark }

  /// - Parameter bytes: empty at the end of the input.
  /// - Throws: `ClientFailure` if the UTF-16 is malformed.
  mutating func decode(_ bytes: [UInt8]) throws -> [UInt8] {
    pending += bytes
    if encoding == .unknown {
      if pending.count == 1, pending[0] >= 0xFE || detectsMissingMark, !bytes.isEmpty { return [] }
      encoding = pending.starts(with: [0xFF, 0xFE]) ? .littleEndian : .unchanged
      if pending.starts(with: [0xFE, 0xFF]) { encoding = .bigEndian }
      if encoding != .unchanged {
        pending.removeFirst(2)
      } else if detectsMissingMark, pending.count > 1, pending[0] == 0 || pending[1] == 0 {
        encoding = pending[0] == 0 ? .bigEndian : .littleEndian
      }
    }
    guard encoding != .unchanged else { return exchange(&pending, with: []) }
    let high = encoding == .littleEndian ? 1 : 0
    var units = stride(from: 0, to: pending.count - 1, by: 2).map {
      UInt16(pending[$0 + high]) << 8 | UInt16(pending[$0 + 1 - high])
    }
    if let last = units.last, UTF16.isLeadSurrogate(last) { units.removeLast() }
    pending.removeFirst(2 * units.count)
    // UTF-32 has the same mark, and then zeros.
    guard let text = String(validating: units, as: UTF16.self), !units.contains(0), pending.isEmpty || !bytes.isEmpty
    else { throw ClientFailure(description: "the input starts like UTF-16 but is not valid UTF-16. Save it as UTF-8.") }
    return Array(text.utf8)
  }
}
