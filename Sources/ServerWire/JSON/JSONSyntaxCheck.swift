import Wire

/// Checks the syntax of a JSON text that is read in chunks, for texts too large to scan in one turn.
///
/// For valid UTF-8 it accepts exactly what `JSONScanner` accepts. It doesn't check the encoding.
package struct JSONSyntaxCheck {
  /// What the next byte may be.
  private enum State {
    case value, valueOrEnd, name, nameOrEnd, colon, separator
    case string, escape, hexDigit, literal
    case sign, zero, integer, point, fraction, exponent, exponentSign, exponentDigits
    case invalid
  }

  private var state = State.value
  private var depth = 0
  /// One bit for each open container, the innermost lowest: whether it is an object.
  private var objects: UInt128 = 0
  private var isName = false
  private var hexDigitsLeft = 0
  /// The remaining letters of `true`, `false` or `null`, the next one lowest.
  private var letters: UInt32 = 0

  package init() {}

  /// Whether the bytes so far are a complete JSON text.
  package var isValid: Bool {
    switch state {
    case .separator, .zero, .integer, .fraction, .exponentDigits: depth == 0
    default: false
    }
  }

  /// Reads the next chunk, which may end anywhere.
  package mutating func consume(_ bytes: UnsafeRawBufferPointer) {
    guard let text = bytes.baseAddress?.assumingMemoryBound(to: UInt8.self) else { return }
    var i = 0
    while i < bytes.count, state != .invalid {
      if state == .string {
        i = JSONText.plainEnd(text, i, bytes.count)
        if i == bytes.count { return }
      }
      state = next(text[i])
      i &+= 1
    }
  }

  private mutating func next(_ byte: UInt8) -> State {
    switch state {
    case .value, .valueOrEnd, .name, .nameOrEnd, .colon, .separator: return token(byte, in: state)
    case .string:
      if byte == UInt8(ascii: "\"") { return isName ? .colon : .separator }
      return byte == UInt8(ascii: "\\") ? .escape : byte < 0x20 ? .invalid : .string
    case .escape:
      hexDigitsLeft = 4
      switch byte {
      case 0x22, 0x5C, 0x2F, 0x62, 0x66, 0x6E, 0x72, 0x74: return .string
      default: return byte == UInt8(ascii: "u") ? .hexDigit : .invalid
      }
    case .hexDigit:
      hexDigitsLeft -= 1
      return JSONStringBytes.hexDigit(byte) < 0 ? .invalid : hexDigitsLeft == 0 ? .string : .hexDigit
    case .literal:
      guard byte == UInt8(truncatingIfNeeded: letters) else { return .invalid }
      letters >>= 8
      return letters == 0 ? .separator : .literal
    case .invalid: return .invalid
    default: return number(byte)
    }
  }

  /// A byte between two tokens, or the first one of a token.
  private mutating func token(_ byte: UInt8, in state: State) -> State {
    if byte == 0x20 || byte == 0x0A || byte == 0x0D || byte == 0x09 { return state }
    let isObject = objects & 1 == 1
    let mayEnd = state == .valueOrEnd || state == .nameOrEnd || state == .separator
    if mayEnd, depth > 0, byte == (isObject ? UInt8(ascii: "}") : UInt8(ascii: "]")) {
      depth -= 1
      objects >>= 1
      return .separator
    }
    switch state {
    case .colon: return byte == UInt8(ascii: ":") ? .value : .invalid
    case .separator: return byte != UInt8(ascii: ",") || depth == 0 ? .invalid : isObject ? .name : .value
    case .name, .nameOrEnd:
      isName = true
      return byte == UInt8(ascii: "\"") ? .string : .invalid
    default: return beginValue(byte)
    }
  }

  private mutating func beginValue(_ byte: UInt8) -> State {
    isName = false
    switch byte {
    case UInt8(ascii: "\""): return .string
    case UInt8(ascii: "{"), UInt8(ascii: "["):
      guard depth < JSONScanner.maximumDepth else { return .invalid }
      depth += 1
      objects = objects << 1 | (byte == UInt8(ascii: "{") ? 1 : 0)
      return byte == UInt8(ascii: "{") ? .nameOrEnd : .valueOrEnd
    case UInt8(ascii: "-"): return .sign
    case UInt8(ascii: "0"): return .zero
    case UInt8(ascii: "t"): letters = 0x65_7572  // rue
    case UInt8(ascii: "f"): letters = 0x6573_6C61  // alse
    case UInt8(ascii: "n"): letters = 0x6C_6C75  // ull
    default: return JSONScanner.isDigit(byte) ? .integer : .invalid
    }
    return .literal
  }

  /// A byte within a number, or the one after it.
  private mutating func number(_ byte: UInt8) -> State {
    let isDigit = JSONScanner.isDigit(byte)
    switch state {
    case .sign: return byte == UInt8(ascii: "0") ? .zero : isDigit ? .integer : .invalid
    case .point: return isDigit ? .fraction : .invalid
    case .exponent where byte == UInt8(ascii: "+") || byte == UInt8(ascii: "-"): return .exponentSign
    case .exponent, .exponentSign: return isDigit ? .exponentDigits : .invalid
    default: break
    }
    if isDigit { return state == .zero ? .invalid : state }
    if byte == UInt8(ascii: "."), state == .zero || state == .integer { return .point }
    if byte | 0x20 == UInt8(ascii: "e"), state != .exponentDigits { return .exponent }
    return token(byte, in: .separator)
  }
}
