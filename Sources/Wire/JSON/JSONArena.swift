/// White space between the tokens of an edited container.
enum JSONSpace {
  case text(UnsafeRawBufferPointer)
  /// Two runs that a removal made adjacent, by their index in a `JSONArena`.
  case joined(index: Int, size: Int)

  static var empty: JSONSpace { .text(UnsafeRawBufferPointer(start: nil, count: 0)) }

  var size: Int {
    switch self {
    case .text(let bytes): bytes.count
    case .joined(_, let size): size
    }
  }
}

/// Owns the text of a `JSONTree` that is neither in the document nor in the patch: new names and joined white space.
final class JSONArena {
  private var labels: [UnsafeMutableRawBufferPointer] = []
  private var joins: [(first: JSONSpace, second: JSONSpace)] = []

  deinit { for label in labels { label.deallocate() } }

  /// The token as a JSON string, followed by a colon. It is valid as long as the arena.
  func label(for token: JSONPointerToken) -> UnsafeRawBufferPointer {
    var bytes: [UInt8] = []
    token.appendName(to: &bytes)
    bytes.append(0x3A)
    let label: UnsafeMutableRawBufferPointer = .allocate(byteCount: bytes.count, alignment: 1)
    label.copyBytes(from: bytes)
    labels.append(label)
    return UnsafeRawBufferPointer(label)
  }

  /// The string in a result of `label(for:)`.
  static func name(in label: UnsafeRawBufferPointer) -> JSONValue {
    JSONValue(valid: UnsafeRawBufferPointer(rebasing: label.dropLast()))
  }

  /// Concatenates white space in constant time.
  func join(_ first: JSONSpace, _ second: JSONSpace) -> JSONSpace {
    if first.size == 0 { return second }
    if second.size == 0 { return first }
    joins.append((first, second))
    return .joined(index: joins.count - 1, size: first.size + second.size)
  }

  /// Appends white space. It doesn't recurse, because joins can be nested thousands deep.
  func write(_ space: JSONSpace, to output: inout [UInt8]) {
    var pending: [JSONSpace] = []
    var next: JSONSpace? = space
    while let space: JSONSpace = next {
      switch space {
      case .text(let bytes):
        output.append(contentsOf: bytes)
        next = pending.popLast()
      case .joined(let index, _):
        pending.append(joins[index].second)
        next = joins[index].first
      }
    }
  }
}
