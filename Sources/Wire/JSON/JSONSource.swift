/// Valid text that a patch reads in any order. For a `JSONTree`, it is the document, followed by new values and names.
/// Text that is in use never changes.
struct JSONSource: ~Copyable {
  /// A range of the text. A negative start is the complement of an index in `joins`.
  struct Span {
    var start: Int32 = 0
    var count: Int32 = 0

    var end: Int32 { start + count }
  }

  /// A container of less than 128 MiB in the first 512 MiB of the text. The limits of an edit are far below both.
  ///
  /// It is not private, because Swift 6.3 then crashes in debug builds of other files that copy a `JSONSource`.
  struct Extent {
    private let bits: Int

    init(start: Int, count: Int, depth: Int32) {
      precondition(start < 1 << 29 && count < 1 << 27)
      bits = start << 34 | count << 7 | Int(depth - 1)
    }

    var start: Int32 { Int32(bits >> 34) }
    var value: JSONTree.Value {
      JSONTree.Value(text: Span(start: start, count: Int32(bits >> 7 & 0x7FF_FFFF)), depth: UInt8(bits & 0x7F) + 1)
    }
  }

  var bytes: JSONArena<UInt8>
  /// The containers of more than 32 bytes, in text order. They are skipped without a scan.
  private var extents: JSONArena<Extent>
  /// Offsets at which no extent starts. They save a search for each small container.
  private var gap: Range<Int32> = 0..<0
  /// The index in `extents` at which the latest search ended.
  private var latest: Int32 = 0
  private var joins: [(first: Span, second: Span)] = []
  /// The tables of names, and other lists of offsets.
  var words: JSONArena<Int32> = JSONArena()
  /// The latest name that had to be unescaped.
  var decoded: JSONArena<UInt8> = JSONArena()
  /// Random for each process, so that a client can't choose names that collide.
  let hashSeed: UInt64 = UInt64(truncatingIfNeeded: Hasher().finalize())
  /// A buffer that `appendLabel` reuses.
  private var label: [UInt8] = []

  init(capacity: Int) {
    bytes = JSONArena(capacity: capacity)
    extents = JSONArena(capacity: capacity / 16)
  }

  mutating func append(_ text: UnsafeRawBufferPointer) -> Span {
    let start: Int32 = bytes.allocate(Int32(text.count))
    UnsafeMutableRawBufferPointer(start: bytes.base + Int(start), count: text.count).copyMemory(from: text)
    return Span(start: start, count: Int32(text.count))
  }

  /// Appends a token as a member's name, and a colon.
  mutating func appendLabel(_ token: JSONPointerToken) -> Span {
    var text: [UInt8] = []
    swap(&text, &label)
    appendJSONString(name(token).bytes, to: &text)
    text.append(0x3A)
    let span: Span = text.withUnsafeBytes { append($0) }
    text.removeAll(keepingCapacity: true)
    label = text
    return span
  }

  /// Validates the newest text, and records its large containers.
  mutating func parse(_ span: Span, maximumDepth: Int) throws(JSONSyntaxError) -> JSONTree.Value {
    bytes.append(0x2C)  // separates a number or white space from the next text
    gap = 0..<0
    var cursor: JSONCursor = try JSONCursor(
      UnsafeRawBufferPointer(start: bytes.base + Int(span.start), count: Int(span.count)), maximumDepth: maximumDepth)
    let start: Int32 = Int32(cursor.offset)
    var depth: Int32 = 0
    if cursor.isAtObject || cursor.isAtArray { depth = try parse(&cursor, span.start) } else { try cursor.skipValue() }
    try cursor.finish()
    let text: Span = Span(start: span.start + start, count: Int32(cursor.offset) - start)
    return JSONTree.Value(text: text, depth: UInt8(depth))
  }

  /// The same for a text that is known to be one value.
  mutating func parseValid(_ span: Span) -> JSONTree.Value {
    if bytes[span.start] | 0x20 != 0x7B {
      bytes.append(0x2C)
      return JSONTree.Value(text: span, depth: 0)
    }
    do { return try parse(span, maximumDepth: JSONScanner.maximumDepth) } catch { preconditionFailure("invalid JSON") }
  }

  /// Discards the newest text.
  mutating func truncate(to count: Int32) {
    bytes.count = count
    while extents.count > 0, extents[extents.count - 1].start >= count { extents.count -= 1 }
  }

  /// Reads a container, and returns its depth.
  private mutating func parse(_ cursor: inout JSONCursor, _ origin: Int32) throws(JSONSyntaxError) -> Int32 {
    let (start, index): (Int, Int32) = (cursor.offset, extents.allocate(1))
    var inner: JSONCursor = cursor  // a local copy stays in registers
    let isObject: Bool = inner.isAtObject
    var depth: Int32 = 1
    var hasNext: Bool = try inner.enter()
    while hasNext {
      if isObject { _ = try inner.readName() }
      if inner.isAtObject || inner.isAtArray {
        cursor = inner
        depth = max(depth, try parse(&cursor, origin) + 1)
        inner = cursor
      } else {
        try inner.skipValue()
      }
      hasNext = try inner.nextEntry(inObject: isObject) != nil
    }
    cursor = inner
    let count: Int = cursor.offset - start
    if count > 32 {
      extents[index] = Extent(start: Int(origin) + start, count: count, depth: depth)
    } else {
      extents.count = index
    }
    return depth
  }

  // MARK: Reading

  @inline(always)
  mutating func value(at start: Int32) -> JSONTree.Value {
    if bytes[start] | 0x20 == 0x7B { return container(at: start) }
    return JSONTree.Value(text: Span(start: start, count: Int32(scalar(at: start).count)), depth: 0)
  }

  private mutating func container(at start: Int32) -> JSONTree.Value {
    if !gap.contains(start) {
      var (low, high): (Int32, Int32) = (0, extents.count)
      // Most searches end just after the previous one.
      if latest + 8 < high, extents[latest].start <= start, start <= extents[latest + 8].start {
        (low, high) = (latest, latest + 8)
      }
      while low < high {
        let middle: Int32 = (low + high) / 2
        if extents[middle].start < start { low = middle + 1 } else { high = middle }
      }
      latest = low
      if low < extents.count, extents[low].start == start { return extents[low].value }
      gap = (low > 0 ? extents[low - 1].start + 1 : 0)..<(low < extents.count ? extents[low].start : bytes.count)
    }
    let (end, depth): (Int, Int) = JSONText.skipContainer(bytes.base, Int(start), Int(bytes.count))
    return JSONTree.Value(text: Span(start: start, count: Int32(end) - start), depth: UInt8(depth))
  }

  /// The value in a span. It is valid until the text grows.
  @inline(always)
  func view(_ span: Span) -> JSONValue { JSONValue(bytes.base, Int(span.start), Int(span.end)) }

  /// The scalar or name at `start`. It is valid until the text grows.
  @inline(always)
  func scalar(at start: Int32) -> JSONValue {
    JSONValue(bytes.base, Int(start), JSONText.skipValue(bytes.base, Int(start), Int(bytes.count)))
  }

  @inline(always)
  func skipSpace(_ start: Int32) -> Int32 {
    Int32(truncatingIfNeeded: JSONText.skipSpace(bytes.base, Int(start), Int(bytes.count)))
  }

  /// The start of the value of the member at `start`.
  @inline(always)
  func skipLabel(_ start: Int32) -> Int32 { skipSpace(skipSpace(Int32(scalar(at: start).end)) + 1) }

  /// The start of the entry after the one that ends at `end`, or else the closing bracket.
  @inline(always)
  func skipComma(_ end: Int32) -> Int32 {
    let offset: Int32 = skipSpace(end)
    return bytes[offset] == 0x2C ? skipSpace(offset + 1) : offset
  }

  @inline(always)
  func space(before end: Int32) -> Span {
    var start: Int32 = end
    while bytes[start - 1] <= 0x20 { start -= 1 }
    return Span(start: start, count: end - start)
  }

  /// Whether the string at `start` means `name`. The cost doesn't depend on the length of that string.
  @inline(always)
  func isString(at start: Int32, _ name: UnsafeRawBufferPointer) -> Bool {
    var offset: Int32 = start + 1
    for wanted in name {
      let byte: UInt8 = bytes[offset]
      if byte == 0x5C { return isEscapedString(at: Int(start), name) }
      if byte != wanted || byte == 0x22 { return false }
      offset &+= 1
    }
    return bytes[offset] == 0x22
  }

  private func isEscapedString(at start: Int, _ name: UnsafeRawBufferPointer) -> Bool {
    var decoder: JSONStringBytes = JSONStringBytes(bytes.base, start + 1, Int(bytes.count))
    for wanted in name where decoder.isAtQuote || decoder.next() != Int(wanted) { return false }
    return decoder.isAtQuote
  }

  // MARK: Writing

  /// Concatenates white space in constant time.
  mutating func join(_ first: Span, _ second: Span) -> Span {
    if first.count == 0 || second.count == 0 { return first.count == 0 ? second : first }
    joins.append((first, second))
    return Span(start: ~Int32(joins.count - 1), count: first.count + second.count)
  }

  /// Appends a copy of a span to the text.
  @inline(always)
  mutating func write(_ span: Span) {
    if span.start < 0 { return writeJoined(span) }
    if span.count > 0 { bytes.copy(span.count, from: span.start, to: bytes.allocate(span.count)) }
  }

  /// It doesn't recurse, because joins can be nested thousands deep.
  @inline(never)
  private mutating func writeJoined(_ span: Span) {
    var pending: [Span] = [span]
    while var next: Span = pending.popLast() {
      while next.start < 0 {
        pending.append(joins[Int(~next.start)].second)
        next = joins[Int(~next.start)].first
      }
      write(next)
    }
  }
}
