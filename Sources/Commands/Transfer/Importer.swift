import CommandSupport
import KVClientCore
import Wire

/// Validates rows, passes them to a writer, and reports those that fail.
final class Importer {
  /// Whether an entry of a dump has had a value so far.
  var hasSeenValue = false
  var progress = ProgressBar()
  private(set) var failed = 0

  /// The input's name in messages.
  private let name: String
  /// Nil in a dry run.
  private let writer: EntryWriter?
  private let targetMap: [UInt8]?
  private let defaultTTL: UInt64?
  /// The last valid map name that a row had.
  private var sourceMap: [UInt8] = []
  private var validRows = 0
  private var warnings = 0
  private var notices: [String] = []
  private let decoded = RowBuffer()

  /// Further failures are only counted, and further warnings dropped.
  private static var maximumReports: (failures: Int, warnings: Int) { (100, 10) }

  init(name: String, writer: EntryWriter?, map: String?, ttl: UInt64?) {
    self.name = name
    self.writer = writer
    targetMap = map.map { Array($0.utf8) }
    defaultTTL = ttl
    writer?.onRejection = { [unowned self] line, reason in reject(line: line, reason) }
  }

  var imported: Int { writer?.written ?? validRows }
  var skipped: Int { writer?.skipped ?? 0 }

  var summary: String {
    "\(counted(imported, "key")) \(writer == nil ? "would be imported" : "imported")"
      + (skipped > 0 ? ", \(skipped) skipped" : "") + (failed > 0 ? ", \(counted(failed, "row")) failed" : "")
  }

  var jsonSummary: String { "{\"imported\":\(imported),\"skipped\":\(skipped),\"failed\":\(failed)}\n" }

  /// - Throws: `RowError` if the row is invalid; any other error ends the import.
  func add(_ row: Row, line: Int) throws {
    var entry = try entry(row)
    validRows += 1
    if warnings < Self.maximumReports.warnings, entry.key.trimmed.count < entry.key.count {
      warn("line \(line): the key \(entry.key.quoted) starts or ends with white space.")
    }
    if warnings < Self.maximumReports.warnings, !entry.contentType.contains(UInt8(ascii: "/")) {
      warn("line \(line): the type \(entry.contentType.quoted) is not a media type such as text/plain.")
    }
    guard let targetMap else { return try writer?.add(entry, line: line) ?? () }
    try targetMap.withUnsafeBytes { map in
      entry.map = map
      try writer?.add(entry, line: line)
    }
  }

  func flush() throws { try writer?.flush() }

  func reject(line: Int, through last: Int = 0, _ reason: String) {
    failed += 1
    guard failed <= Self.maximumReports.failures + 1 else { return }
    progress.clear()
    guard failed <= Self.maximumReports.failures else { return printNotice("\(name): further errors are not shown.") }
    printNotice("\(name): \(last > line ? "lines \(line) to \(last)" : "line \(line)"): \(reason)")
  }

  func warn(_ message: String) {
    warnings += 1
    guard warnings <= Self.maximumReports.warnings else { return }
    progress.clear()
    printNotice("\(name): warning: \(message)")
  }

  /// Warns that data may not be stored as intended. Each message is shown once, however many warnings precede it.
  func warnOnce(line: Int, _ message: StaticString, example: String? = nil) {
    guard !notices.contains(message.description) else { return }
    notices.append(message.description)
    progress.clear()
    printNotice("\(name): warning: line \(line): \(message)" + (example.map { " \($0)." } ?? ""))
  }

  private func entry(_ row: Row) throws(RowError) -> Entry {
    guard let key = row.key, !key.isEmpty else { throw RowError("the key is missing.") }
    // No node accepts such a key, and its URL would take many times its size.
    guard key.count <= ClientOperation.maximumKey else { throw RowError("the key is too long.") }
    guard var value = row.value else { throw RowError("the value is missing.") }
    guard key.isUTF8, value.isUTF8 else { throw RowError("the text is not UTF-8. Save the file as UTF-8.") }
    var type = UnsafeRawBufferPointer(literal: row.isJSON ? Entry.jsonType : Entry.textType)
    if try Self.isBase64(row) {
      guard !row.isJSON else { throw RowError("a base64 value must be a string.") }
      (value, type) = (try decode(value.trimmed), UnsafeRawBufferPointer(literal: Entry.binaryType))
    }
    if let given = row.type?.trimmed, !given.isEmpty {
      guard Entry.isContentType(given) else {
        throw RowError("invalid type \(given.quoted): expected a content type such as text/plain.")
      }
      type = given
    }
    return Entry(map: try map(row), key: key, value: value, contentType: type, ttl: try Self.ttl(row) ?? defaultTTL)
  }

  private func map(_ row: Row) throws(RowError) -> UnsafeRawBufferPointer {
    var map = row.map?.trimmed ?? .empty
    if map.isEmpty { map = UnsafeRawBufferPointer(literal: "default") }
    if map.isEqual(to: sourceMap) { return map }
    guard Entry.isMapName(map) else { throw RowError("invalid map name \(map.quoted): \(Entry.mapNameRule).") }
    // Keys of different maps could overwrite each other.
    guard targetMap == nil || sourceMap.isEmpty else {
      let first = String(decoding: sourceMap, as: UTF8.self)
      throw RowError("--map cannot merge the maps \"\(first)\" and \(map.quoted). Import them separately.")
    }
    sourceMap.removeAll(keepingCapacity: true)
    sourceMap.append(contentsOf: map)
    return map
  }

  private static func ttl(_ row: Row) throws(RowError) -> UInt64? {
    guard var text = row.ttl?.trimmed, !text.isEmpty else { return nil }
    // Data frames write whole numbers as 60.0 in a column that has empty cells.
    if text.count > 2, text.part(text.count - 2..<text.count).isEqual(to: ".0") { text = text.part(0..<text.count - 2) }
    guard let milliseconds = text.duration else {
      throw RowError("invalid ttl \(text.quoted): expected seconds, or a duration such as 500ms, 30s, 5m, 1h or 2d.")
    }
    return milliseconds
  }

  private static func isBase64(_ row: Row) throws(RowError) -> Bool {
    guard let text = row.base64?.trimmed, !text.isEmpty else { return false }
    if text.isWord("true") || text.isWord("yes") || text.isEqual(to: "1") { return true }
    if text.isWord("false") || text.isWord("no") || text.isEqual(to: "0") { return false }
    throw RowError("invalid base64 flag \(text.quoted): expected true or false.")
  }

  private func decode(_ text: UnsafeRawBufferPointer) throws(RowError) -> UnsafeRawBufferPointer {
    guard let start = text.text else { return .empty }
    let bytes = decoded.reserve(text.count)
    bytes.update(from: start, count: text.count)
    guard let count = Base64.decode(bytes, text.count) else { throw RowError("the value is not valid base64.") }
    return UnsafeRawBufferPointer(start: bytes, count: count)
  }
}
