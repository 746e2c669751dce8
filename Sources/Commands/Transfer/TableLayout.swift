import CommandSupport
import Wire

/// The meaning of the columns of a CSV or COPY file.
struct TableLayout {
  /// The field of each column.
  let fields: [RowField?]
  private let names: [String]
  /// Whether the value is the whole row as a JSON object (`--key`).
  let storesWholeRows: Bool

  /// Bytes of a header: 64 for each column that Excel has. As strings, its names can take many times as much.
  static var maximumHeaderSize: Int { 1 << 20 }

  /// Returns nil if the required columns are missing.
  init?(names: [String], keyColumn: String?) {
    self.names = Array(names.prefix((names.lastIndex { !$0.isEmpty } ?? 0) + 1))
    storesWholeRows = keyColumn != nil
    if let keyColumn {
      let key = names.firstIndex(of: keyColumn) ?? names.firstIndex { $0.lowercased() == keyColumn.lowercased() }
      fields = self.names.indices.map { $0 == key ? .key : nil }
    } else {
      fields = self.names.map(RowField.init(name:))
    }
    guard fields.contains(.key), storesWholeRows || fields.contains(.value) else { return nil }
  }

  static func missingHeader(keyColumn: String?) -> ClientFailure {
    let message =
      keyColumn.map { "no header with the column \"\($0)\" was found. Add one, or name the columns with --columns." }
      ?? "no header with the columns \"key\" and \"value\" was found. Add one, name the columns with "
      + "--columns key,value, or store whole rows with --key COLUMN."
    return ClientFailure(description: message)
  }

  /// Whether it has all columns that `kvd export` writes.
  var isExport: Bool { RowField.allCases.allSatisfy(fields.contains) }

  /// The first name that two columns share.
  var duplicate: String? {
    var seen: Swift.Set<String> = []
    let used = storesWholeRows ? names.filter { $0 != "-" } : fields.compactMap { $0?.rawValue }
    return used.first { !seen.insert($0).inserted }
  }

  /// Rejects an ambiguous or undecodable header, and mentions the columns that are not imported.
  func check(header: UnsafeRawBufferPointer, line: Int, _ importer: Importer) throws(ClientFailure) {
    if let duplicate {
      throw ClientFailure(description: "line \(line): the header has two columns named \"\(duplicate)\".")
    }
    guard header.isUTF8 || !storesWholeRows else {
      throw ClientFailure(description: "line \(line): the header is not UTF-8. Save the file as UTF-8.")
    }
    for (name, field) in zip(names, fields) where storesWholeRows ? name == "-" : field == nil && !name.isEmpty {
      importer.warn("ignoring the column \(String(name.prefix(60)).debugDescription).")
    }
  }

  /// Imports a row. A nil cell is SQL's NULL.
  func add(_ cells: [UnsafeRawBufferPointer?], line: Int, to importer: Importer) throws {
    var row = Row()
    for case (let field?, let cell) in zip(fields, cells) { row[field] = cell }
    guard storesWholeRows else { return try importer.add(row, line: line) }
    guard cells.count == names.count else { throw RowError("expected \(names.count) cells, found \(cells.count).") }
    var object: [UInt8] = []
    object.reserveCapacity(try objectSize(cells))
    for (var name, cell) in zip(names, cells) where name != "-" {
      guard cell?.isUTF8 != false else { throw RowError("the text is not UTF-8. Save the file as UTF-8.") }
      appendJSON(object.isEmpty ? "{" : ",", to: &object)
      name.withUTF8 { appendJSONString(UnsafeRawBufferPointer($0), to: &object) }
      appendJSON(":", to: &object)
      // Always a string: as numbers, 007 and long identifiers would change.
      if let cell { appendJSONString(cell, to: &object) } else { appendJSON("null", to: &object) }
    }
    appendJSON("}", to: &object)
    try object.withUnsafeBytes { value in
      (row.value, row.isJSON) = (value, true)
      try importer.add(row, line: line)
    }
  }

  /// An upper bound for the bytes of a row as a JSON object, in which a control character takes up to six.
  private func objectSize(_ cells: [UnsafeRawBufferPointer?]) throws(RowError) -> Int {
    var size = 1
    for (name, cell) in zip(names, cells) where name != "-" {
      size += 8 + Self.escapedSize(name.utf8) + Self.escapedSize(cell ?? .empty)
    }
    guard size < ImportCommand.maximumRowSize else {
      throw RowError("as a JSON object, the row is too long for the available memory.")
    }
    return size
  }

  /// Bytes of UTF-8 text inside a JSON string (RFC 8259, section 7).
  private static func escapedSize(_ text: some Sequence<UInt8>) -> Int {
    text.reduce(0) { size, byte in
      switch byte {
      case 8, 9, 10, 12, 13, UInt8(ascii: "\""), UInt8(ascii: "\\"): size + 2
      case 0..<32: size + 6
      default: size + 1
      }
    }
  }
}
