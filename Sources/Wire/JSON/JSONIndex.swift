/// The offsets of the members of a merge patch, collected while it is validated. Arrays are not entered.
///
/// The text must be shorter than 2 GiB, and must not move or change while the index is used.
final class JSONIndex {
  /// The offsets of one entry: a member or the root.
  struct Span {
    /// The start of the member's name, or else of the value.
    let start: Int32
    let nameEnd: Int32
    let valueStart: Int32
    let valueEnd: Int32
    /// Where the value's children end in the next level. They start where those of the previous span end.
    let childrenEnd: Int32
  }

  let text: UnsafePointer<UInt8>
  /// The entries of each nesting level in text order, so the children of a container are adjacent.
  let levels: [[Span]]
  /// The name tables of the wide objects that were searched, by the object's offset.
  var nameTables: [Int32: JSONNameTable] = [:]

  init(validating bytes: UnsafeRawBufferPointer, maximumDepth: Int) throws(JSONSyntaxError) {
    var cursor: JSONCursor = try JSONCursor(bytes, maximumDepth: maximumDepth)
    var levels: [[Span]] = [[]]
    try Self.readEntries(&cursor, level: 0, into: &levels)
    try cursor.finish()
    text = cursor.text
    self.levels = levels
  }

  var root: JSONIndexedValue { JSONIndexedValue(index: self, level: 0, position: 0) }

  /// Reads the members of an object, or the root at level 0.
  private static func readEntries(
    _ cursor: inout JSONCursor, level: Int, into levels: inout [[Span]]
  ) throws(JSONSyntaxError) {
    if levels.count == level + 1 { levels.append([]) }
    while true {
      let start: Int = cursor.offset
      let nameEnd: Int = level > 0 ? try cursor.readName().end : start
      let valueStart: Int = cursor.offset
      if cursor.isAtObject {
        if try cursor.enter() { try readEntries(&cursor, level: level + 1, into: &levels) }
      } else {
        try cursor.skipValue()
      }
      let valueEnd: Int = cursor.offset
      let comma: Int? = level == 0 ? nil : try cursor.nextEntry(inObject: true)
      let span: Span = Span(
        start: Int32(start), nameEnd: Int32(nameEnd), valueStart: Int32(valueStart), valueEnd: Int32(valueEnd),
        childrenEnd: Int32(levels[level + 1].count))
      levels[level].append(span)
      if comma == nil { return }
    }
  }
}

/// A value in an indexed text. Its children are accessed in constant time.
struct JSONIndexedValue {
  let index: JSONIndex
  fileprivate let level: Int32
  fileprivate let position: Int32

  var span: JSONIndex.Span { index.levels[Int(level)][Int(position)] }
  var value: JSONValue { JSONValue(index.text, Int(span.valueStart), Int(span.valueEnd)) }
  /// The name of the member that has this value.
  var name: JSONValue { JSONValue(index.text, Int(span.start), Int(span.nameEnd)) }
  /// The number of members, including duplicates.
  var childCount: Int { Int(span.childrenEnd - firstChild) }

  private var firstChild: Int32 { position == 0 ? 0 : index.levels[Int(level)][Int(position) - 1].childrenEnd }

  subscript(child: Int) -> JSONIndexedValue {
    JSONIndexedValue(index: index, level: level + 1, position: firstChild + Int32(child))
  }
}
