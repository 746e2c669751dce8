import CommandSupport

/// Reads CSV (RFC 4180), and the dialects that spreadsheets write.
struct CSVParser: RowParser {
  private(set) var line = 1
  /// The field of each column; empty until the header is found.
  private var columns: [RowField?]
  /// Whether the delimiter and the columns are known.
  private var hasLayout = false
  /// The delimiters that the file may use.
  private var delimiters = Array(",;\t|".utf8)
  private var scanner = CSVScanner()
  private let removesApostrophes: Bool
  /// Lines with text before the header.
  private var skippedLines = 0
  private let buffer = RowBuffer()

  /// Lines of titles or comments that may precede the header.
  private static var maximumSkippedLines: Int { 20 }

  /// - Parameters:
  ///   - columns: of a file without a header; otherwise empty.
  ///   - removesApostrophes: whether to undo `SpreadsheetText`.
  init(columns: [RowField?], removesApostrophes: Bool) {
    self.columns = columns
    self.removesApostrophes = removesApostrophes
  }

  mutating func parse(_ input: UnsafeRawBufferPointer, isLast: Bool, into importer: Importer) throws -> Int {
    var position = 0
    while !hasLayout, position < input.count {
      guard let (end, next) = input.lineEnd(from: position, isLast: isLast) else { return position }
      if try readLayout(input.part(position..<end), importer) { (position, line) = (next, line + 1) }
    }
    if isLast, !hasLayout, skippedLines > 0 { throw Self.missingHeader }
    while position < input.count, let next = scanner.scan(input, from: position, isLast: isLast) {
      do {
        if let row = try row(input, size: next - position) { try importer.add(row, line: line) }
      } catch let error as RowError {
        importer.reject(line: line, through: line + scanner.innerLineBreaks, error.reason)
      }
      (position, line) = (next, line + 1 + scanner.innerLineBreaks)
    }
    return position
  }

  private static var missingHeader: ClientFailure {
    ClientFailure(
      description: "no header with the columns \"key\" and \"value\" was found. "
        + "Add one, or name the columns with --columns key,value.")
  }

  /// Examines a line before the first row. Returns false if it is that row.
  private mutating func readLayout(_ text: UnsafeRawBufferPointer, _ importer: Importer) throws -> Bool {
    guard !text.allSatisfy({ $0.isBlank || delimiters.contains($0) }) else { return true }
    if text.count == 5, text.string.lowercased().hasPrefix("sep=") {
      delimiters = [text[4]]
      return true
    }
    guard columns.isEmpty else {
      let counts = [UInt8](delimiters).map { names(text, delimiter: $0).count }
      scanner.delimiter = delimiters[counts.firstIndex(of: columns.count) ?? counts.firstIndex { $0 > 1 } ?? 0]
      hasLayout = true
      return false
    }
    for delimiter in delimiters {
      let names = names(text, delimiter: delimiter)
      let fields = names.map(RowField.init(name:))
      guard fields.contains(.key), fields.contains(.value) else { continue }
      try useHeader(names, fields, importer)
      // A file whose header is padded was aligned by hand, and so are its rows.
      scanner.trimsCells = scanner.cells.contains { $0.isPadded }
      return true
    }
    skippedLines += 1
    guard skippedLines <= Self.maximumSkippedLines else { throw Self.missingHeader }
    return true
  }

  private mutating func names(_ text: UnsafeRawBufferPointer, delimiter: UInt8) -> [String] {
    (scanner.delimiter, scanner.trimsCells) = (delimiter, true)
    defer { scanner.trimsCells = false }
    _ = scanner.scan(text, from: 0, isLast: true)
    return scanner.cells.map { text.part($0.range).string }
  }

  private mutating func useHeader(_ names: [String], _ fields: [RowField?], _ importer: Importer) throws {
    for field in RowField.allCases where fields.count(where: { $0 == field }) > 1 {
      throw ClientFailure(description: "line \(line): the header has two columns named \"\(field)\".")
    }
    if skippedLines > 0 { importer.warn("ignoring \(counted(skippedLines, "line")) before the header.") }
    for (name, field) in zip(names, fields) where field == nil && !name.isEmpty {
      importer.warn("ignoring the column \(String(name.prefix(60)).debugDescription).")
    }
    columns = Array(fields[...(names.lastIndex { !$0.isEmpty } ?? 0)])
    hasLayout = true
  }

  /// The row that was just scanned; nil if it is empty or a comment.
  private func row(_ input: UnsafeRawBufferPointer, size: Int) throws(RowError) -> Row? {
    if let error = scanner.error { throw error }
    let cells = scanner.cells
    guard let last = cells.lastIndex(where: { !input.part($0.range).trimmed.isEmpty }) else { return nil }
    if cells.count == 1, input[cells[0].range.lowerBound] == UInt8(ascii: "#") { return nil }
    guard last < columns.count else {
      let delimiter = String(Unicode.Scalar(scanner.delimiter)).debugDescription
      throw RowError("expected \(columns.count) cells, found \(last + 1). Quote cells that contain \(delimiter).")
    }
    var row = Row()
    var free = buffer.reserve(size)
    for index in 0..<min(cells.count, columns.count) {
      guard let field = columns[index] else { continue }
      var text = input.part(cells[index].range)
      if cells[index].hasEscapes { text = Self.unescape(text, to: &free) }
      if removesApostrophes, text.first == SpreadsheetText.marker, SpreadsheetText.needsMarker(text) {
        text = text.part(1..<text.count)
      }
      row[field] = text
    }
    return row
  }

  /// Copies a quoted cell's text, with one quote for each pair.
  private static func unescape(
    _ text: UnsafeRawBufferPointer, to free: inout UnsafeMutablePointer<UInt8>
  ) -> UnsafeRawBufferPointer {
    var (read, written) = (0, 0)
    while read < text.count {
      free[written] = text[read]
      read += text[read] == CSVScanner.quote ? 2 : 1
      written += 1
    }
    defer { free += written }
    return UnsafeRawBufferPointer(start: free, count: written)
  }
}

/// Finds the cells of one CSV row.
struct CSVScanner {
  struct Cell {
    /// The text, without enclosing quotes.
    var range: Range<Int>
    /// Whether it contains doubled quotes.
    var hasEscapes = false
    /// Whether blanks around it were removed.
    var isPadded = false
  }

  static var quote: UInt8 { UInt8(ascii: "\"") }
  /// The number of columns in Excel.
  private static var maximumCells: Int { 16_384 }

  var delimiter = UInt8(ascii: ",")
  /// Whether blanks outside quotes are insignificant.
  var trimsCells = false
  /// The results of the last scan.
  private(set) var cells: [Cell] = []
  private(set) var innerLineBreaks = 0
  private(set) var error: RowError?

  /// Scans a row, and returns the start of the next one. Returns nil if more input is needed.
  mutating func scan(_ input: UnsafeRawBufferPointer, from start: Int, isLast: Bool) -> Int? {
    cells.removeAll(keepingCapacity: true)
    (innerLineBreaks, error) = (0, nil)
    var position = start
    while true {
      guard let cell = scanCell(input, &position, isLast: isLast) else { return nil }
      if cells.count < Self.maximumCells { cells.append(cell) } else { error = RowError("too many cells.") }
      guard position < input.count else { return isLast ? position : nil }
      let byte = input[position]
      position += 1
      if byte == 10 { return position }
      guard byte == 13 else { continue }
      guard position < input.count else { return isLast ? position : nil }
      return input[position] == 10 ? position + 1 : position
    }
  }

  /// Advances to the delimiter or line end after a cell, or to the end of the input.
  private mutating func scanCell(_ input: UnsafeRawBufferPointer, _ position: inout Int, isLast: Bool) -> Cell? {
    let start = position
    while trimsCells, position < input.count, input[position].isBlank, input[position] != delimiter { position += 1 }
    let first = position
    guard first < input.count, input[first] == Self.quote else {
      position = cellEnd(input, from: first)
      var end = position
      while trimsCells, end > first, input[end - 1].isBlank { end -= 1 }
      return Cell(range: first..<end, isPadded: first > start || end < position)
    }
    var cell = Cell(range: first..<first, isPadded: first > start)
    guard let close = closingQuote(input, from: first + 1, hasEscapes: &cell.hasEscapes) else {
      guard isLast else { return nil }
      countLineBreaks(input.part(first..<input.count - 1))
      (error, position) = (RowError("a quote is never closed."), input.count)
      return cell
    }
    cell.range = first + 1..<close
    countLineBreaks(input.part(cell.range))
    position = cellEnd(input, from: close + 1)
    if !input.part(close + 1..<position).trimmed.isEmpty {
      error = RowError("unexpected text after a closing quote. Inside a quoted cell, write a quote twice.")
    }
    return cell
  }

  private func cellEnd(_ input: UnsafeRawBufferPointer, from start: Int) -> Int {
    guard let text = input.text else { return start }
    let count = input.count
    var end = start
    while end < count, text[end] != delimiter, text[end] != 10, text[end] != 13 { end &+= 1 }
    return end
  }

  private func closingQuote(_ input: UnsafeRawBufferPointer, from start: Int, hasEscapes: inout Bool) -> Int? {
    var position = start
    while let quote = input.offset(of: Self.quote, from: position) {
      guard quote + 1 < input.count, input[quote + 1] == Self.quote else { return quote }
      (hasEscapes, position) = (true, quote + 2)
    }
    return nil
  }

  private mutating func countLineBreaks(_ text: UnsafeRawBufferPointer) {
    var position = 0
    while let feed = text.offset(of: 10, from: position) {
      (innerLineBreaks, position) = (innerLineBreaks + 1, feed + 1)
    }
  }
}
