import CXXHash

// Hash tables of member names, with linear probing. A table describes an object's text, so it never changes. From its
// highest bits down, a cell holds the position of the last member of a name and an 8-bit tag from the hash. The order
// of the cells never affects a result.
extension JSONSource {
  /// A range of `words`: the offset of each member, followed by the cells.
  struct Names {
    var start: Int32 = 0
    /// The number of members, including duplicates.
    var count: Int32 = 0
    /// The number of different names.
    var distinct: Int32 = 0

    fileprivate var capacity: Int32 { count &+ count &>> 1 &+ 2 }
  }

  /// An unescaped name. It is valid until the next name is decoded or the text grows.
  struct Name {
    let bytes: UnsafeRawBufferPointer
    let hash: UInt64
  }

  /// Builds the table of the object at `start`.
  mutating func indexObject(at start: Int32) -> Names {
    let first: Int32 = words.count
    var offset: Int32 = skipSpace(start + 1)
    while bytes[offset] != 0x7D {
      words.append(offset)
      offset = skipComma(value(at: skipLabel(offset)).text.end)
    }
    return indexNames(from: first)
  }

  /// Builds the table of the members whose offsets are the newest words.
  mutating func indexNames(from first: Int32) -> Names {
    var names: Names = Names(start: first, count: words.count - first)
    _ = words.append(repeating: -1, count: names.capacity)
    for position in 0..<names.count {
      let name: Name = name(position, of: names)
      let cell: Int32 = search(name, in: names)
      if words[cell] < 0 { names.distinct += 1 }
      words[cell] = 256 * position + Int32(name.hash & 0xFF)
    }
    return names
  }

  /// The offset of the member at a position.
  @inline(always)
  func start(_ position: Int32, of names: Names) -> Int32 { words[names.start + position] }

  /// The value of the member at a position.
  @inline(always)
  mutating func value(_ position: Int32, of names: Names) -> Span {
    value(at: skipLabel(start(position, of: names))).text
  }

  /// The position of the last member called `name`.
  @inline(always)
  func position(of name: Name, in names: Names) -> Int32? {
    let content: Int32 = words[search(name, in: names)]
    return content < 0 ? nil : content >> 8
  }

  /// The same for a string of another text. In a small table, the first byte rejects most strings without a hash.
  @inline(always)
  mutating func position(of string: JSONValue, in names: Names) -> Int32? {
    let first: UInt8 = string.text[string.start &+ 1]
    if names.count <= 4, first != 0x5C {
      var isPossible: Bool = false
      for position in 0..<names.count {
        let other: UInt8 = bytes[start(position, of: names) &+ 1]
        isPossible = isPossible || other == first || other == 0x5C
      }
      guard isPossible else { return nil }
    }
    let name: Name = name(string)
    return position(of: name, in: names)
  }

  /// The position of the last member that has the same name as the one at `position`.
  @inline(always)
  mutating func lastDuplicate(_ position: Int32, of names: Names) -> Int32 {
    if names.distinct == names.count { return position }
    let name: Name = name(position, of: names)
    return self.position(of: name, in: names)!
  }

  @inline(always)
  mutating func name(_ position: Int32, of names: Names) -> Name { name(scalar(at: start(position, of: names))) }

  @inline(always)
  mutating func name(_ string: JSONValue) -> Name {
    var hash: UInt64 = hashSeed
    for offset in string.start &+ 1..<string.end &- 1 {
      if string.text[offset] == 0x5C { return escapedName(string) }
      hash = Self.mix(hash, string.text[offset])
    }
    let bytes: UnsafeRawBufferPointer = .init(start: string.text + string.start + 1, count: string.count &- 2)
    return Name(bytes: bytes, hash: kvd_avalanche(hash))
  }

  @inline(always)
  mutating func name(_ token: JSONPointerToken) -> Name {
    var offset: Int = token.start
    decoded.count = 0
    while offset < token.end { decoded.append(token.nextByte(&offset)) }
    return decodedName
  }

  private mutating func escapedName(_ string: JSONValue) -> Name {
    var decoder: JSONStringBytes = JSONStringBytes(string.text, string.start + 1, string.end - 1)
    decoded.count = 0
    while case let byte = decoder.next(), byte >= 0 { decoded.append(UInt8(byte)) }
    return decodedName
  }

  private var decodedName: Name {
    let bytes: UnsafeRawBufferPointer = UnsafeRawBufferPointer(start: decoded.base, count: Int(decoded.count))
    return Name(bytes: bytes, hash: kvd_avalanche(bytes.reduce(hashSeed, Self.mix)))
  }

  @inline(always)
  private static func mix(_ hash: UInt64, _ byte: UInt8) -> UInt64 {
    kvd_fold(hash ^ UInt64(byte), 0x9E37_79B9_7F4A_7C15)
  }

  /// The cell that has `name`, or else the free cell for it.
  @inline(always)
  private func search(_ name: Name, in names: Names) -> Int32 {
    let (first, tag): (Int32, Int32) = (names.start &+ names.count, Int32(name.hash & 0xFF))
    var cell: Int32 = first &+ Int32(truncatingIfNeeded: ((name.hash >> 32) &* UInt64(names.capacity)) >> 32)
    while case let content = words[cell], content >= 0 {
      if content & 0xFF == tag, isString(at: start(content >> 8, of: names), name.bytes) { break }
      cell = cell &+ 1 == first &+ names.capacity ? first : cell &+ 1
    }
    return cell
  }
}
