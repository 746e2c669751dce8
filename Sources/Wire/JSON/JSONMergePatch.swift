/// JSON Merge Patch (RFC 7396). One scan validates the target and finds the members that the patch names. The bytes
/// between those members are then copied.
///
/// Members that the patch doesn't name keep their bytes and their order. A removed member takes one comma with it. New
/// members go to the end of their object, in the order of the patch. New values are copied as they are written, without
/// the nulls that RFC 7396 drops. If several members have the same name, the last one counts, in target and patch.
package struct JSONMergePatch {
  private var output: [UInt8]
  private let limit: Int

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
    let change = try JSONEdit.patchValue(patch, limits)
    guard let document else {
      var merge = JSONMergePatch(limit: limits.result)
      try merge.appendMerged(nil, change)
      return output.append(contentsOf: merge.output)
    }
    let target: Target
    do throws(JSONSyntaxError) {
      var cursor: JSONCursor = try JSONCursor(document, maximumDepth: limits.depth)
      target = try Target(&cursor, change)
      try cursor.finish()
    } catch {
      throw JSONEditError(.document(error))
    }
    // A document that is too large already may be made smaller.
    var merge = JSONMergePatch(limit: max(limits.result, document.count))
    merge.output.reserveCapacity(document.count + patch.count)
    try merge.append(target.value, 0, target.value.start)
    try merge.appendMerged(target, change)
    try merge.append(target.value, target.value.end, document.count)
    try limits.checkSize(merge.output.count, oldSize: document.count)
    output = output.isEmpty ? merge.output : output + merge.output
  }

  private init(limit: Int) {
    output = []
    self.limit = limit
  }

  /// Appends the bytes of `value`'s text from `start` to `end`.
  private mutating func append(_ value: JSONValue, _ start: Int, _ end: Int) throws(JSONEditError) {
    guard output.count &+ end &- start <= limit else { throw JSONEditError(.limit(.result)) }
    output.append(contentsOf: UnsafeBufferPointer(start: value.text + start, count: end &- start))
  }

  private mutating func append(byte: UInt8) throws(JSONEditError) {
    guard output.count < limit else { throw JSONEditError(.limit(.result)) }
    output.append(byte)
  }

  /// Appends `MergePatch(target, patch)` of RFC 7396 §2. It recurses as deeply as the patch is nested.
  private mutating func appendMerged(_ target: Target?, _ patch: JSONIndexedValue) throws(JSONEditError) {
    guard patch.value.kind == .object else { return try append(patch.value, patch.value.start, patch.value.end) }
    // For each member of the patch, the offset of the target's last member of that name.
    var lastMatches: [Int?] = Array(repeating: nil, count: patch.childCount)
    if let target, target.value.kind == .object {
      for match in target.matches { lastMatches[match.change] = match.range.lowerBound }
      try appendKept(target, patch, lastMatches)
      try appendNew(patch, lastMatches, needsComma: target.keptEnd != nil)
      try append(target.value, target.membersEnd, target.value.end)
    } else {
      try append(byte: 0x7B)
      try appendNew(patch, lastMatches, needsComma: false)
      try append(byte: 0x7D)
    }
  }

  /// Appends the target's opening brace and those of its members that stay, changed or not.
  private mutating func appendKept(
    _ target: Target, _ patch: JSONIndexedValue, _ lastMatches: [Int?]
  ) throws(JSONEditError) {
    let end: Int = target.keptEnd ?? target.membersEnd
    var copied: Int = target.value.start
    for match in target.matches where match.range.lowerBound < end {
      if patch[match.change].value.kind == .null {
        try append(target.value, copied, match.range.lowerBound)
        copied = match.range.upperBound
      } else if lastMatches[match.change] == match.range.lowerBound {
        try append(target.value, copied, match.target.value.start)
        try appendMerged(match.target, patch[match.change])
        copied = match.target.value.end
      }
    }
    try append(target.value, copied, end)
  }

  /// Appends the patch's members that the target doesn't have, in the patch's order.
  private mutating func appendNew(
    _ patch: JSONIndexedValue, _ lastMatches: [Int?], needsComma: Bool
  ) throws(JSONEditError) {
    var needsComma: Bool = needsComma
    for change in lastMatches.indices where lastMatches[change] == nil {
      let member: JSONIndexedValue = patch[change]
      if member.value.kind == .null || patch.isOverridden(change) { continue }
      if needsComma { try append(byte: 0x2C) }
      try append(member.name, member.name.start, member.name.end)
      try append(byte: 0x3A)
      try appendMerged(nil, member)
      needsComma = true
    }
  }

  /// A member of the document that the patch names.
  private struct Match {
    /// The position of the patch's member.
    let change: Int
    /// The member's bytes, including the comma after it.
    let range: Range<Int>
    let target: Target
  }

  /// A value of the document that is patched. Its members are only examined if both it and its patch are objects.
  private struct Target {
    let value: JSONValue
    var matches: [Match] = []
    /// The offset after the last member's value, or after the opening brace of an empty object.
    var membersEnd: Int
    /// The comma after the last member that stays, or the end of its value if no comma follows. Nil if none stays.
    var keptEnd: Int?

    /// Reads the value at the cursor.
    init(_ cursor: inout JSONCursor, _ patch: JSONIndexedValue) throws(JSONSyntaxError) {
      let start: Int = cursor.offset
      membersEnd = start + 1
      var hasNext: Bool = false
      if cursor.isAtObject, patch.value.kind == .object { hasNext = try cursor.enter() } else { try cursor.skipValue() }
      while hasNext {
        let name: JSONValue = try cursor.readName()
        let change: Int? = patch.lastMember(named: name)
        var target: Target?
        if let change { target = try Target(&cursor, patch[change]) } else { try cursor.skipValue() }
        membersEnd = cursor.offset
        let comma: Int? = try cursor.nextEntry(inObject: true)
        hasNext = comma != nil
        if let change, let target {
          let end: Int = comma.map { $0 + 1 } ?? membersEnd
          matches.append(Match(change: change, range: name.start..<end, target: target))
          if patch[change].value.kind == .null { continue }
        }
        keptEnd = comma ?? membersEnd
      }
      value = JSONValue(cursor.text, start, cursor.offset)
    }
  }
}
