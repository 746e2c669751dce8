import CommandSupport
import Wire

/// Reads one JSON object per line.
struct JSONLinesParser: RowParser {
  private(set) var line = 1
  private var isFirstRow = true
  /// Nil for the fields of `kvd export`.
  private let rows: JSONRows?
  private let buffer = RowBuffer()
  /// The meaning of unusual member names, by the hash of their text.
  private var names: [UInt64: RowField?] = [:]

  private static var maximumNames: Int { 1024 }
  /// Bytes of a name that may have a meaning. Normalizing a name copies it several times.
  private static var maximumNameSize: Int { 1024 }

  init(rows: JSONRows?) { self.rows = rows }

  static func notJSONLines(line: Int) -> ClientFailure {
    ClientFailure(
      description: "line \(line): expected one JSON object per line. "
        + "Convert an array with `jq -c '.[]'`, or indented objects with `jq -c .`.")
  }

  mutating func parse(_ input: UnsafeRawBufferPointer, isLast: Bool, into importer: Importer) throws -> Int {
    var position = 0
    while position < input.count, let (end, next) = input.lineEnd(from: position, isLast: isLast) {
      // Concatenated files have a byte order mark in the middle.
      let text = input.part(position..<end).withoutByteOrderMark
      if !text.trimmed.isEmpty {
        if isFirstRow, text.trimmed[0] == UInt8(ascii: "[") || text.trimmed.isEqual(to: "{") {
          throw Self.notJSONLines(line: line)
        }
        isFirstRow = false
        do {
          let object = try JSONRows.object(text)
          try rows?.add(object, line: line, to: importer) ?? importer.add(row(object, importer), line: line)
        } catch let error as RowError {
          importer.reject(line: line, error.reason)
        }
      }
      (position, line) = (next, line + 1)
    }
    return position
  }

  private mutating func row(_ object: JSONValue, _ importer: Importer) throws(RowError) -> Row {
    var row = Row()
    var free = buffer.reserve(object.count)
    var members = object.members()
    while let member = members.next() {
      guard let field = field(member.name, importer) else { continue }
      guard row[field] == nil else { throw RowError("the field \"\(field)\" occurs twice.") }
      let value = member.value
      if value.kind == .string {
        row[field] = value.bytes.part(1..<value.count - 1)
        guard value.bytes.offset(of: UInt8(ascii: "\\")) != nil else { continue }
        guard let count = value.string(to: free) else { throw RowError("the \(field) has an unpaired surrogate.") }
        row[field] = UnsafeRawBufferPointer(start: free, count: count)
        free += count
      } else if field == .value {
        (row.value, row.isJSON) = (value.bytes, true)
      } else if value.kind == .number || value.kind == .boolean && field == .base64 {
        row[field] = value.bytes
      } else if value.kind != .null {
        throw RowError("the field \"\(field)\" must be a string.")
      }
    }
    return row
  }

  private mutating func field(_ name: JSONValue, _ importer: Importer) -> RowField? {
    let text = name.bytes
    if text.isEqual(to: "\"key\"") { return .key }
    if text.isEqual(to: "\"value\"") { return .value }
    let hash = xxh3(text.baseAddress, count: text.count, seed: 0)
    if let known = names[hash] { return known }
    let word = text.count <= Self.maximumNameSize ? name.plainText ?? "" : ""
    let field = RowField(name: word)
    // `kvd get --json` prints the revision, which cannot be set.
    if field == nil, !name.isString("revision") {
      importer.warn("ignoring the field \(text.part(1..<text.count - 1).quoted).")
    }
    if ["flags", "mod_revision"].contains(word.lowercased()) {
      importer.warnOnce(line: line, "not decoding base64. For a dump of Consul or etcd, use --format consul or etcd.")
    }
    if names.count < Self.maximumNames { names[hash] = .some(field) }
    return field
  }
}
