/// JSON Merge Patch (RFC 7396). One scan validates the target and finds the members that the patch names. The bytes
/// between those members are then copied.
///
/// Members that the patch doesn't name keep their bytes and their order. A removed member takes one comma with it. New
/// members go to the end of their object, in the order of the patch. New values are copied as they are written, without
/// the nulls that RFC 7396 drops. If several members have the same name, the last one counts, in target and patch.
package struct JSONMergePatch: ~Copyable {
  typealias Span = JSONSource.Span

  /// The patch, followed by the output.
  private var source: JSONSource
  /// The offset at which the output would exceed its limit.
  private var limit: Int = 0
  private var changes: JSONArena<Change> = JSONArena()
  private var objects: JSONArena<Object> = JSONArena()
  /// In the order of the document, so the matches inside a member follow it.
  private var matches: JSONArena<Match> = JSONArena()
  private let document: UnsafeRawBufferPointer

  /// Appends `document` as changed by `patch`.
  ///
  /// - Parameters:
  ///   - patch: a JSON text.
  ///   - document: the text to change; nil where there is none yet, which merges into an empty object.
  ///   - output: gets the changed document appended, or stays as it was when this throws.
  /// - Throws: `.document`, `.request` or `.limit(.result)`.
  package static func apply(
    _ patch: UnsafeRawBufferPointer, to document: UnsafeRawBufferPointer?,
    limits: JSONLimits = JSONLimits(), into output: inout [UInt8]
  ) throws(JSONEditError) {
    var merge: JSONMergePatch = try JSONMergePatch(
      patch, document ?? UnsafeRawBufferPointer(start: nil, count: 0), limits)
    let (start, count): (Int, Int) = (Int(merge.source.bytes.count), merge.document.count)
    // A document that is too large already may be made smaller.
    merge.limit = start + max(limits.result, count)
    if document == nil {
      try merge.appendMerged(nil, 0)
    } else {
      let value: Span = try merge.readDocument(limits)
      try merge.append(document: 0, value.start)
      try merge.appendMerged(0, 0)
      try merge.append(document: value.end, Int32(count))
    }
    let size: Int = Int(merge.source.bytes.count) - start
    try limits.checkSize(size, oldSize: count)
    output.append(contentsOf: UnsafeBufferPointer(start: merge.source.bytes.base + start, count: size))
  }

  private init(
    _ patch: UnsafeRawBufferPointer, _ document: UnsafeRawBufferPointer, _ limits: JSONLimits
  ) throws(JSONEditError) {
    self.document = document
    source = JSONSource(capacity: 2 * patch.count + document.count + 16)
    do { changes.append(Change(value: try source.parse(source.append(patch), maximumDepth: limits.depth).text)) } catch
    {
      throw JSONEditError(.request(error))
    }
  }

  // MARK: The patch

  /// The root of the patch, or one of its members.
  struct Change {
    let value: Span
    /// The index in `objects`, or -1 until the value's members are needed.
    var object: Int32 = -1
    /// The last match of this member in the target that is being written, or -1.
    var lastMatch: Int32 = -1
  }

  /// An object of the patch. Its members are adjacent in `changes`.
  struct Object {
    let names: JSONSource.Names
    let firstChange: Int32
  }

  @inline(always)
  private func kind(_ change: Int32) -> JSONValue.Kind { source.view(changes[change].value).kind }

  /// The members of a change that is an object. They are indexed once.
  private mutating func object(_ change: Int32) -> Object {
    if changes[change].object < 0 {
      let (firstWord, firstChange): (Int32, Int32) = (source.words.count, changes.count)
      var offset: Int32 = source.skipSpace(changes[change].value.start + 1)
      while source.bytes[offset] != 0x7D {
        source.words.append(offset)
        let value: Span = source.value(at: source.skipLabel(offset)).text
        changes.append(Change(value: value))
        offset = source.skipComma(value.end)
      }
      changes[change].object = objects.append(
        Object(names: source.indexNames(from: firstWord), firstChange: firstChange))
    }
    return objects[changes[change].object]
  }

  // MARK: The document

  /// The root of the document, or a member that the patch names. Its members are only examined if both its value and
  /// its change are objects.
  struct Match {
    let change: Int32
    /// The member's bytes, including the comma after it.
    var member: Span = Span()
    var value: Span
    /// The index after the matches inside the value.
    var next: Int32 = 0
    /// The offset after the last member's value, or after the opening brace of an empty object.
    var membersEnd: Int32
    /// The comma after the last member that stays, or the end of its value if no comma follows; -1 if none stays.
    var keptEnd: Int32 = -1
  }

  /// Validates the document, fills `matches`, and returns the document's value.
  private mutating func readDocument(_ limits: JSONLimits) throws(JSONEditError) -> Span {
    do throws(JSONSyntaxError) {
      var cursor: JSONCursor = try JSONCursor(document, maximumDepth: limits.depth)
      let root: Int32 = try read(&cursor, 0)
      try cursor.finish()
      return matches[root].value
    } catch {
      throw JSONEditError(.document(error))
    }
  }

  /// Reads the value at the cursor, and returns the index of its match.
  private mutating func read(_ cursor: inout JSONCursor, _ change: Int32) throws(JSONSyntaxError) -> Int32 {
    let (index, start): (Int32, Int32) = (matches.allocate(1), Int32(cursor.offset))
    var match: Match = Match(change: change, value: Span(start: start), membersEnd: start + 1)
    if !cursor.isAtObject || kind(change) != .object {
      try cursor.skipValue()
    } else if try cursor.enter() {
      try readMembers(&cursor, object(change), &match)
    }
    (match.value.count, match.next) = (Int32(cursor.offset) - start, matches.count)
    matches[index] = match
    return index
  }

  private mutating func readMembers(
    _ cursor: inout JSONCursor, _ patch: Object, _ target: inout Match
  ) throws(JSONSyntaxError) {
    while true {
      let name: JSONValue = try cursor.readName()
      var inner: Int32?
      if let position: Int32 = source.position(of: name, in: patch.names) {
        inner = try read(&cursor, patch.firstChange + position)
      } else {
        try cursor.skipValue()
      }
      target.membersEnd = Int32(cursor.offset)
      let comma: Int32? = try cursor.nextEntry(inObject: true).map { Int32($0) }
      if let inner {
        let end: Int32 = comma.map { $0 + 1 } ?? target.membersEnd
        matches[inner].member = Span(start: Int32(name.start), count: end - Int32(name.start))
      }
      if inner.map({ kind(matches[$0].change) }) != .null { target.keptEnd = comma ?? target.membersEnd }
      if comma == nil { return }
    }
  }

  // MARK: The output

  @inline(always)
  private func reserve(_ count: Int32) throws(JSONEditError) {
    guard Int(source.bytes.count) + Int(count) <= limit else { throw JSONEditError(.limit(.result)) }
  }

  private mutating func append(document start: Int32, _ end: Int32) throws(JSONEditError) {
    try reserve(end - start)
    _ = source.append(UnsafeRawBufferPointer(rebasing: document[Int(start)..<Int(end)]))
  }

  private mutating func append(patch span: Span) throws(JSONEditError) {
    try reserve(span.count)
    source.write(span)
  }

  private mutating func append(byte: UInt8) throws(JSONEditError) {
    try reserve(1)
    source.bytes.append(byte)
  }

  /// Appends `MergePatch(target, patch)` of RFC 7396 §2. It recurses as deeply as the patch is nested, and reaches
  /// each change at most once.
  private mutating func appendMerged(_ target: Int32?, _ change: Int32) throws(JSONEditError) {
    guard kind(change) == .object else { return try append(patch: changes[change].value) }
    let patch: Object = object(change)
    if let target, document[Int(matches[target].value.start)] == 0x7B {
      try appendKept(target)
      try appendNew(patch, needsComma: matches[target].keptEnd >= 0)
      try append(document: matches[target].membersEnd, matches[target].value.end)
    } else {
      try append(byte: 0x7B)
      try appendNew(patch, needsComma: false)
      try append(byte: 0x7D)
    }
  }

  /// Appends the target's opening brace and those of its members that stay, changed or not.
  private mutating func appendKept(_ index: Int32) throws(JSONEditError) {
    let target: Match = matches[index]
    var inner: Int32 = index + 1
    while inner < target.next {
      changes[matches[inner].change].lastMatch = inner
      inner = matches[inner].next
    }
    let end: Int32 = target.keptEnd >= 0 ? target.keptEnd : target.membersEnd
    var copied: Int32 = target.value.start
    inner = index + 1
    while inner < target.next, case let match = matches[inner], match.member.start < end {
      if kind(match.change) == .null {
        try append(document: copied, match.member.start)
        copied = match.member.end
      } else if changes[match.change].lastMatch == inner {
        try append(document: copied, match.value.start)
        try appendMerged(inner, match.change)
        copied = match.value.end
      }
      inner = match.next
    }
    try append(document: copied, end)
  }

  /// Appends the patch's members that the target doesn't have, in the patch's order.
  private mutating func appendNew(_ patch: Object, needsComma: Bool) throws(JSONEditError) {
    var needsComma: Bool = needsComma
    for position in 0..<patch.names.count {
      let change: Int32 = patch.firstChange + position
      if changes[change].lastMatch >= 0 || kind(change) == .null { continue }
      if source.lastDuplicate(position, of: patch.names) != position { continue }
      let start: Int32 = source.start(position, of: patch.names)
      if needsComma { try append(byte: 0x2C) }
      try append(patch: Span(start: start, count: Int32(source.scalar(at: start).count)))
      try append(byte: 0x3A)
      try appendMerged(nil, change)
      needsComma = true
    }
  }
}
