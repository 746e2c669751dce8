/// The offsets of all values in a JSON text, collected while the text is validated. It takes 28 bytes per value.
///
/// The text must be shorter than 2 GiB, and must not move or change while the index is used.
final class JSONIndex {
  /// The offsets of one entry: an element, a member or the root.
  struct Span {
    /// The start of the member's name, or else of the value.
    let start: Int32
    let nameEnd: Int32
    let valueStart: Int32
    let valueEnd: Int32
    /// The comma after the entry; `valueEnd` for a last entry.
    let end: Int32
    /// Where the value's children end in the next level. They start where those of the previous span end.
    let childrenEnd: Int32
    /// The nesting depth of the value; 0 for a scalar.
    let depth: Int32
  }

  let text: UnsafePointer<UInt8>
  /// The entries of each nesting level in text order, so the children of a container are adjacent.
  let levels: [[Span]]
  /// The name tables of the wide objects that were searched, by the object's offset.
  var nameTables: [Int32: JSONNameTable] = [:]

  init(validating bytes: UnsafeRawBufferPointer, maximumDepth: Int) throws(JSONSyntaxError) {
    var cursor: JSONCursor = try JSONCursor(bytes, maximumDepth: maximumDepth)
    var levels: [[Span]] = [[]]
    _ = try Self.readEntries(&cursor, level: 0, inObject: false, into: &levels)
    try cursor.finish()
    text = cursor.text
    self.levels = levels
  }

  var root: JSONIndexedValue { JSONIndexedValue(index: self, level: 0, position: 0) }

  /// Reads the entries of a container, or the root at level 0. Returns the depth of the deepest one.
  private static func readEntries(
    _ cursor: inout JSONCursor, level: Int, inObject: Bool, into levels: inout [[Span]]
  ) throws(JSONSyntaxError) -> Int32 {
    if levels.count == level + 1 { levels.append([]) }
    var deepest: Int32 = 0
    while true {
      let start: Int = cursor.offset
      let nameEnd: Int = inObject ? try cursor.readName().end : start
      let valueStart: Int = cursor.offset
      let isObject: Bool = cursor.isAtObject
      var depth: Int32 = 0
      if isObject || cursor.isAtArray {
        depth = 1
        if try cursor.enter() { depth += try readEntries(&cursor, level: level + 1, inObject: isObject, into: &levels) }
      } else {
        try cursor.skipValue()
      }
      let valueEnd: Int = cursor.offset
      let comma: Int? = level == 0 ? nil : try cursor.nextEntry(inObject: inObject)
      let span: Span = Span(
        start: Int32(start), nameEnd: Int32(nameEnd), valueStart: Int32(valueStart), valueEnd: Int32(valueEnd),
        end: Int32(comma ?? valueEnd), childrenEnd: Int32(levels[level + 1].count), depth: depth)
      levels[level].append(span)
      deepest = max(deepest, depth)
      if comma == nil { return deepest }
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
  /// The number of elements or members, including duplicates.
  var childCount: Int { Int(span.childrenEnd - firstChild) }

  private var firstChild: Int32 { position == 0 ? 0 : index.levels[Int(level)][Int(position) - 1].childrenEnd }

  subscript(child: Int) -> JSONIndexedValue {
    JSONIndexedValue(index: index, level: level + 1, position: firstChild + Int32(child))
  }

  /// The offset after the bracket or comma that precedes a child.
  func offset(before child: Int) -> Int32 { (child == 0 ? span.valueStart : self[child - 1].span.end) + 1 }

  /// The text between two offsets.
  func bytes(_ start: Int32, _ end: Int32) -> UnsafeRawBufferPointer {
    UnsafeRawBufferPointer(start: index.text + Int(start), count: Int(end - start))
  }
}
