import CommandSupport
import Wire

/// Reads the elements of a JSON array one at a time, so that the document need not fit into memory. The array is the
/// document itself, or the member `kvs` of an etcd response.
struct JSONArrayParser: RowParser {
  private(set) var line = 1
  /// Nil until the first element shows what they are.
  private var rows: JSONRows?
  private var isInResponse = false
  private var isInArray = false
  /// The name of the response's member whose value comes next.
  private var memberName: String?
  private var elements = 0

  /// How the output of etcdctl starts, without white space.
  static let etcdStart = Array("{\"header\":{\"cluster_id\"".utf8)

  init(rows: JSONRows?) { self.rows = rows }

  mutating func parse(_ input: UnsafeRawBufferPointer, isLast: Bool, into importer: Importer) throws -> Int {
    var position = 0
    while position < input.count {
      if try readPunctuation(input[position]) {
        position += 1
        continue
      }
      guard let (end, lineBreaks) = Self.valueEnd(input, from: position) else { break }
      let text = input.part(position..<end)
      if isInArray { try readElement(text, importer) } else { readMember(text, importer) }
      (position, line) = (end, line + lineBreaks)
    }
    guard !isLast || !isInArray && !isInResponse else {
      throw ClientFailure(description: "line \(line): the JSON document is truncated.")
    }
    return position
  }

  /// Returns false if the byte starts an element, or a name or value in the response.
  private mutating func readPunctuation(_ byte: UInt8) throws(ClientFailure) -> Bool {
    switch Unicode.Scalar(byte) {
    case "\n": line += 1
    case " ", "\t", "\r", ",", ":": break
    case "[" where !isInArray && (!isInResponse || memberName == "\"kvs\""): (isInArray, memberName) = (true, nil)
    case "]" where isInArray: isInArray = false
    case "{" where !isInArray && !isInResponse && rows == .etcd: isInResponse = true
    case "}" where !isInArray && isInResponse: isInResponse = false
    case let other:
      guard isInArray || isInResponse, other != "]", other != "}" else {
        throw ClientFailure(description: "line \(line): invalid JSON: unexpected \(String(other).debugDescription).")
      }
      return false
    }
    return true
  }

  private mutating func readMember(_ text: UnsafeRawBufferPointer, _ importer: Importer) {
    if memberName == "\"more\"", text.isEqual(to: "true") {
      importer.warnOnce(line: line, "etcd has more keys than this file. Run etcdctl without --limit.")
    }
    memberName = memberName == nil ? text.string : nil
  }

  private mutating func readElement(_ text: UnsafeRawBufferPointer, _ importer: Importer) throws {
    elements += 1
    rows = rows ?? (try? JSONRows.object(text)).flatMap(JSONRows.init(detecting:))
    guard let rows else { throw JSONLinesParser.notJSONLines(line: line) }
    do {
      try rows.add(JSONRows.object(text), line: line, to: importer)
    } catch let error as RowError {
      importer.reject(line: line, "element \(elements): \(error.reason)")
    }
  }

  /// Finds the end of a value without validating it. Returns nil if more input is needed.
  private static func valueEnd(_ input: UnsafeRawBufferPointer, from start: Int) -> (end: Int, lineBreaks: Int)? {
    var (position, depth, lineBreaks) = (start, 0, 0)
    while position < input.count {
      if depth == 0, " \t\r\n,:]}".utf8.contains(input[position]) { return (position, lineBreaks) }
      switch Unicode.Scalar(input[position]) {
      case "\"": position = stringEnd(input, from: position)
      case "[", "{": depth += 1
      case "]", "}": depth -= 1
      case "\n": lineBreaks += 1
      default: break
      }
      position += 1
    }
    return nil
  }

  /// The offset of the quote that closes the one at `start`, or else the end of the input.
  private static func stringEnd(_ input: UnsafeRawBufferPointer, from start: Int) -> Int {
    var position = start
    while let quote = input.offset(of: UInt8(ascii: "\""), from: position + 1) {
      var backslashes = 0
      while input[quote - backslashes - 1] == UInt8(ascii: "\\") { backslashes += 1 }
      if backslashes.isMultiple(of: 2) { return quote }
      position = quote
    }
    return input.count
  }
}
