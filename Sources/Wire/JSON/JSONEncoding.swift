/// The character encoding of a JSON text.
///
/// Systems exchange JSON in UTF-8 without a byte order mark, which a reader may ignore (RFC 8259, section 8.1).
/// `JSONScanner` accepts only that. But some programs save files with such a mark or in UTF-16. Their texts are decoded
/// here first, and an edited text is written in its original encoding.
package struct JSONEncoding: Equatable, Sendable {
  enum Form: UInt8, Sendable { case utf8, utf16Little, utf16Big }

  let form: Form
  /// Whether the text begins with a byte order mark.
  let isMarked: Bool

  /// UTF-8 without a mark.
  package var isPlain: Bool { form == .utf8 && !isMarked }

  /// By the mark, or where there is none by the place of the first zero byte: a JSON text begins with an ASCII
  /// character, and in UTF-8 it has no zeros.
  package init(of text: UnsafeRawBufferPointer) {
    let first = text.count > 1 ? (text[0], text[1]) : (1, 1)
    switch first {
    case (0xFF, 0xFE): (form, isMarked) = (.utf16Little, true)
    case (0xFE, 0xFF): (form, isMarked) = (.utf16Big, true)
    case (0, 1...): (form, isMarked) = (.utf16Big, false)
    case (1..., 0): (form, isMarked) = (.utf16Little, false)
    case (0xEF, 0xBB): (form, isMarked) = (.utf8, text.count > 2 && text[2] == 0xBF)
    default: (form, isMarked) = (.utf8, false)
    }
  }

  /// Bytes of the mark.
  private var markCount: Int { isMarked ? form == .utf8 ? 3 : 2 : 0 }

  /// The text as UTF-8 without a mark, if that is a part of its bytes; nil if they have to be written anew.
  package func part(of text: UnsafeRawBufferPointer) -> UnsafeRawBufferPointer? {
    form == .utf8 ? UnsafeRawBufferPointer(rebasing: text[markCount...]) : nil
  }

  /// The text as UTF-8 without a mark. What isn't Unicode, such as half of a pair of surrogates, stays as the bytes it
  /// was, which the scanner refuses.
  package func decode(_ text: UnsafeRawBufferPointer) -> [UInt8] {
    if let part = part(of: text) { return [UInt8](part) }
    guard text.count % 2 == 0 else { return [UInt8](text) }
    var isValid: Bool = false
    let decoded: [UInt8] = Array(unsafeUninitializedCapacity: text.count / 2 * 3) { output, count in
      isValid = decodeUnits(text, to: output, count: &count)
    }
    return isValid ? decoded : [UInt8](text)
  }

  /// Returns false at an unpaired surrogate. A unit takes at most three bytes of the output.
  private func decodeUnits(
    _ text: UnsafeRawBufferPointer, to output: UnsafeMutableBufferPointer<UInt8>, count: inout Int
  ) -> Bool {
    var (offset, written): (Int, Int) = (markCount, 0)
    func take() -> UInt32 {
      offset &+= 2
      return UInt32(ordered(text.loadUnaligned(fromByteOffset: offset &- 2, as: UInt16.self)))
    }
    func put(_ byte: UInt32) {
      output[written] = UInt8(truncatingIfNeeded: byte)
      written &+= 1
    }
    while offset < text.count {
      var scalar: UInt32 = take()
      if scalar < 0x80 {
        put(scalar)
        continue
      }
      if scalar & 0xF800 == 0xD800 {
        guard scalar < 0xDC00, offset < text.count, case let low = take(), low & 0xFC00 == 0xDC00 else { return false }
        scalar = 0x10000 &+ (scalar & 0x3FF) << 10 &+ low & 0x3FF
        put(0xF0 | scalar >> 18)
        put(0x80 | scalar >> 12 & 0x3F)
      } else if scalar >= 0x800 {
        put(0xE0 | scalar >> 12)
      }
      put(scalar < 0x800 ? 0xC0 | scalar >> 6 : 0x80 | scalar >> 6 & 0x3F)
      put(0x80 | scalar & 0x3F)
    }
    count = written
    return true
  }

  /// A valid text of UTF-8 without a mark, written in this encoding.
  package func encode(_ text: [UInt8]) -> [UInt8] {
    if isPlain { return text }
    if form == .utf8 { return [0xEF, 0xBB, 0xBF] + text }
    return Array(unsafeUninitializedCapacity: 2 * text.count + 2) { output, count in
      count = encodeUnits(text, to: UnsafeMutableRawBufferPointer(output))
    }
  }

  /// Returns the bytes written: at most two for each byte of the text, and the mark.
  private func encodeUnits(_ text: [UInt8], to output: UnsafeMutableRawBufferPointer) -> Int {
    var (offset, written): (Int, Int) = (0, 0)
    func put(_ unit: UInt32) {
      output.storeBytes(of: ordered(UInt16(truncatingIfNeeded: unit)), toByteOffset: written, as: UInt16.self)
      written &+= 2
    }
    if isMarked { put(0xFEFF) }
    while offset < text.count {
      let first: UInt8 = text[offset]
      offset &+= 1
      if first < 0x80 {
        put(UInt32(first))
        continue
      }
      let length: Int = (~first).leadingZeroBitCount
      var scalar: UInt32 = UInt32(first & 0x7F >> length)
      for _ in 1..<length {
        scalar = scalar << 6 | UInt32(text[offset] & 0x3F)
        offset &+= 1
      }
      if scalar >= 0x10000 { put(0xD800 | (scalar &- 0x10000) >> 10) }
      put(scalar >= 0x10000 ? 0xDC00 | scalar & 0x3FF : scalar)
    }
    return written
  }

  /// Converts a unit between the byte order of the text and that of the processor.
  @inline(always)
  private func ordered(_ unit: UInt16) -> UInt16 { form == .utf16Little ? unit.littleEndian : unit.bigEndian }
}
