import CommandSupport

/// Reads the text format of PostgreSQL's COPY: delimited cells with backslash escapes and without quoting.
struct CopyParser: RowParser {
  private(set) var line = 1
  /// Nil until the header is read.
  private var layout: TableLayout?
  private let keyColumn: String?
  private let delimiter: UInt8
  private let buffer = RowBuffer()

  /// The most columns that a PostgreSQL query can return.
  private static var maximumCells: Int { 1664 }

  /// - Parameters:
  ///   - layout: of a file without a header.
  ///   - delimiter: nil for a tab.
  init(layout: TableLayout?, keyColumn: String?, delimiter: UInt8?) {
    self.delimiter = delimiter ?? UInt8(ascii: "\t")
    self.layout = layout
    self.keyColumn = keyColumn
  }

  mutating func parse(_ input: UnsafeRawBufferPointer, isLast: Bool, into importer: Importer) throws -> Int {
    var position = 0
    while position < input.count, let (end, next) = input.lineEnd(from: position, isLast: isLast) {
      let text = input.part(position..<end)
      do {
        // A backslash and a period mark the end of the data.
        if !text.isEmpty, !text.isEqual(to: "\\.") { try read(text, importer) }
      } catch let error as RowError {
        importer.reject(line: line, error.reason)
      }
      (position, line) = (next, line + 1)
    }
    return position
  }

  private mutating func read(_ text: UnsafeRawBufferPointer, _ importer: Importer) throws {
    let cells = try cells(text)
    guard let layout else {
      guard text.count <= TableLayout.maximumHeaderSize,
        let header = TableLayout(names: cells.map { $0?.string ?? "" }, keyColumn: keyColumn)
      else { throw TableLayout.missingHeader(keyColumn: keyColumn) }
      try header.check(header: text, line: line, importer)
      self.layout = header
      return
    }
    guard cells.count == layout.fields.count else {
      throw RowError("expected \(layout.fields.count) cells, found \(cells.count).")
    }
    try layout.add(cells, line: line, to: importer)
  }

  /// The decoded cells of a line, with nil for NULL.
  private func cells(_ text: UnsafeRawBufferPointer) throws(RowError) -> [UnsafeRawBufferPointer?] {
    var cells: [UnsafeRawBufferPointer?] = []
    var free = buffer.reserve(text.count)
    var position = 0
    while position <= text.count {
      guard cells.count < Self.maximumCells else { throw RowError("too many cells.") }
      let (start, decoded) = (position, free)
      while position < text.count, text[position] != delimiter {
        let byte = text[position]
        position += 1
        free.pointee = byte == UInt8(ascii: "\\") ? try Self.unescape(text, &position) : byte
        free += 1
      }
      let isNull = text.part(start..<position).isEqual(to: "\\N")
      cells.append(isNull ? nil : UnsafeRawBufferPointer(start: decoded, count: free - decoded))
      position += 1
    }
    return cells
  }

  /// Decodes the escape sequence that follows a backslash, and advances past it.
  private static func unescape(_ text: UnsafeRawBufferPointer, _ position: inout Int) throws(RowError) -> UInt8 {
    guard position < text.count else { throw RowError("the line ends with a backslash.") }
    if let byte = number(text, &position, radix: 8, digits: 3) { return byte }
    let letter = text[position]
    position += 1
    switch Unicode.Scalar(letter) {
    case "b": return 8
    case "t": return 9
    case "n": return 10
    case "v": return 11
    case "f": return 12
    case "r": return 13
    case "x": return number(text, &position, radix: 16, digits: 2) ?? letter
    default: return letter
    }
  }

  private static func number(_ text: UnsafeRawBufferPointer, _ position: inout Int, radix: Int, digits: Int) -> UInt8? {
    var value: Int?
    for byte in text[position...].prefix(digits) {
      guard let digit = Character(Unicode.Scalar(byte)).hexDigitValue, digit < radix else { break }
      value = (value ?? 0) * radix + digit
      position += 1
    }
    return value.map { UInt8(truncatingIfNeeded: $0) }
  }
}
