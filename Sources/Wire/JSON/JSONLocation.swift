/// What a pointer finds in a document: a value, or where and why the path ends.
struct JSONLocation {
  /// How the walk along the pointer ended.
  enum Outcome: UInt8 {
    /// The pointer names a value.
    case found
    /// An object on the way has no member of that name.
    case noMember
    /// An array on the way has no element there yet, and it is the next one: `-`, or the array's length.
    case pastEnd
    /// An array on the way is shorter than the index before this one.
    case beyondEnd
    /// A token isn't an array index, but leads into an array.
    case notAnIndex
    /// The way leads into a scalar.
    case scalar
  }

  var outcome = Outcome.found

  // When found:

  /// The value.
  var value = 0..<0
  /// Where the member's name or the element begins; the value itself at the root.
  var entry = 0
  /// The commas before and after the entry, or -1 where there is none.
  var commaBefore = -1
  var commaAfter = -1
  /// Members of that name in the object.
  var matches = 1
  /// The opening bracket of the container around the entry.
  var container: Int = 0
  /// The comma after the last entry that doesn't match and precedes this one, or -1.
  var lastOtherComma: Int = -1

  // When an entry is missing (noMember or pastEnd):

  /// Where a new last entry belongs: after the last value, or after the opening bracket of an empty container.
  var insertion = 0
  /// Whether there are entries before the insertion.
  var needsComma = false
  /// The position of the missing token in the pointer, or of the last token when found.
  var token = 0
}

/// A validated document, and what a pointer finds in it. Reading that value and then setting it takes one scan.
///
/// It is valid while the texts of the document and the pointer don't move or change.
package struct JSONSelection {
  let pointer: JSONPointer
  let document: UnsafeRawBufferPointer
  let location: JSONLocation

  /// Validates `document` and follows `pointer`, in one pass that allocates nothing.
  ///
  /// - Throws: `.document`.
  package init(
    _ pointer: JSONPointer, in document: UnsafeRawBufferPointer, limits: JSONLimits = JSONLimits()
  ) throws(JSONEditError) {
    self.pointer = pointer
    self.document = document
    do throws(JSONSyntaxError) {
      var cursor: JSONCursor = try JSONCursor(document, maximumDepth: limits.depth)
      location = try cursor.locate(pointer, from: 0)
      try cursor.finish()
    } catch {
      throw JSONEditError(.document(error))
    }
  }

  /// The value that the pointer names, or nil.
  package var value: JSONValue? {
    guard location.outcome == .found else { return nil }
    let text: UnsafePointer<UInt8> = document.baseAddress!.assumingMemoryBound(to: UInt8.self)
    return JSONValue(text, location.value.lowerBound, location.value.upperBound)
  }
}

extension JSONCursor {
  /// Reads the value at the cursor, and follows the rest of the pointer from `position` into it. It recurses once for
  /// each token that matches, so never deeper than the document is nested.
  fileprivate mutating func locate(_ pointer: JSONPointer, from position: Int) throws(JSONSyntaxError) -> JSONLocation {
    if position < pointer.count, isAtObject || isAtArray { return try locateEntry(pointer, from: position) }
    let start: Int = offset
    try skipValue()
    return JSONLocation(outcome: position < pointer.count ? .scalar : .found, value: start..<offset, entry: start)
  }

  /// Reads the container at the cursor. Of several members with the same name, the last one counts.
  private mutating func locateEntry(_ pointer: JSONPointer, from position: Int) throws(JSONSyntaxError) -> JSONLocation
  {
    let token: JSONPointerToken = pointer.token(at: position)
    let isObject: Bool = isAtObject
    let index: Int? = token.index
    var location: JSONLocation = JSONLocation()
    var matches: Int = 0
    var count: Int = 0
    var commaBefore: Int = -1
    var lastOtherComma: Int = -1
    let container: Int = offset
    var lastEnd: Int = offset &+ 1
    var hasNext: Bool = try enter()
    while hasNext {
      let start: Int = offset
      let isMatch: Bool = isObject ? token.names(try readName()) : count == index
      if isMatch { location = try locate(pointer, from: token.end) } else { try skipValue() }
      lastEnd = offset
      let comma: Int = try nextEntry(inObject: isObject) ?? -1
      if isMatch { matches &+= 1 } else { lastOtherComma = comma }
      if isMatch, token.end == pointer.count {
        location = JSONLocation(
          value: location.value, entry: start, commaBefore: commaBefore, commaAfter: comma, matches: matches,
          container: container, lastOtherComma: lastOtherComma, token: position)
      }
      commaBefore = comma
      count &+= 1
      hasNext = comma >= 0
    }
    if matches > 0 { return location }
    guard isObject || token.isPastEnd || index == count else {
      return JSONLocation(outcome: index == nil ? .notAnIndex : .beyondEnd)
    }
    return JSONLocation(
      outcome: isObject ? .noMember : .pastEnd, insertion: lastEnd, needsComma: count > 0, token: position)
  }
}
