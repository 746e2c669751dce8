import CommandSupport

/// Reads CSV (RFC 4180), and the dialects that spreadsheets write.
struct CSVParser: RowParser {
  private(set) var line = 1
  /// Nil until the header is found.
  private var layout: TableLayout?
  private let keyColumn: String?
  /// Whether the delimiter and the columns are known.
  private var hasLayout = false
  /// The delimiters that the file may use.
  private var delimiters = Array(",;\t|".utf8)
  private var scanner = CSVScanner()
  private var removesApostrophes: Bool?
  /// The decoded cells of the current row.
  private var texts: [UnsafeRawBufferPointer?] = []
  /// Whether the format was guessed, so that the file may be in the format of `CopyParser` instead.
  var mayBeCopy = false
  /// Whether the header's blanks may be accidental, because some delimiter has none after it.
  private var hasStrayBlank = false
  /// A file with both kinds of empty cell probably tells NULL from an empty string.
  private var hasQuotedEmptyCell = false
  private var hasBareEmptyCell = false
  /// Lines with text before the header.
  private var skippedLines = 0
  private let buffer = RowBuffer()

  /// Lines of titles or comments that may precede the header.
  private static var maximumSkippedLines: Int { 20 }
  /// How far beyond its first line a quoted name may continue.
  private static var maximumHeaderSize: Int { 64 << 10 }

  /// - Parameters:
  ///   - layout: of a file without a header.
  ///   - delimiter: nil to detect it.
  ///   - removesApostrophes: whether to undo `SpreadsheetText`; nil to do so only for an export.
  init(layout: TableLayout?, keyColumn: String?, delimiter: UInt8?, removesApostrophes: Bool?) {
    if let delimiter { delimiters = [delimiter] }
    self.layout = layout
    self.keyColumn = keyColumn
    self.removesApostrophes = removesApostrophes
  }

  mutating func parse(_ input: UnsafeRawBufferPointer, isLast: Bool, into importer: Importer) throws -> Int {
    var position = 0
    while !hasLayout, position < input.count {
      guard let (end, next, lines) = headerEnd(input, from: position, isLast: isLast) else { return position }
      if try readLayout(input.part(position..<end), lines: lines, importer) { (position, line) = (next, line + lines) }
    }
    if isLast, !hasLayout, skippedLines > 0 { throw TableLayout.missingHeader(keyColumn: keyColumn) }
    guard let layout else { return position }
    if removesApostrophes == nil, layout.isExport { removesApostrophes = true }
    while position < input.count, let next = scanner.scan(input, from: position, isLast: isLast) {
      do {
        try addRow(input, size: next - position, layout, importer)
      } catch let error as RowError {
        importer.reject(line: line, through: line + scanner.innerLineBreaks, error.reason)
      }
      (position, line) = (next, line + 1 + scanner.innerLineBreaks)
    }
    return position
  }

  /// Finds the end of a possible header, whose quoted names may contain line breaks. Nil if more input is needed.
  private mutating func headerEnd(
    _ input: UnsafeRawBufferPointer, from start: Int, isLast: Bool
  ) -> (end: Int, next: Int, lines: Int)? {
    guard let (end, next) = input.lineEnd(from: start, isLast: isLast) else { return nil }
    let text = input.part(0..<min(input.count, next + Self.maximumHeaderSize))
    for delimiter in delimiters {
      scanner.delimiter = delimiter
      guard let rowEnd = scanner.scan(text, from: start, isLast: isLast || text.count < input.count) else { return nil }
      if scanner.innerLineBreaks > 0, scanner.error == nil { return (rowEnd, rowEnd, 1 + scanner.innerLineBreaks) }
    }
    return (end, next, 1)
  }

  /// Examines a title, the header or the first row. Returns false if it is that row.
  private mutating func readLayout(_ text: UnsafeRawBufferPointer, lines: Int, _ importer: Importer) throws -> Bool {
    guard !text.allSatisfy({ $0.isBlank || delimiters.contains($0) }) else { return true }
    if text.count == 5, text.string.lowercased().hasPrefix("sep=") {
      delimiters = [text[4]]
      return true
    }
    if let columns = layout?.fields {
      let counts = [UInt8](delimiters).map { scanHeader(text, delimiter: $0).count }
      scanner.delimiter = delimiters[counts.firstIndex(of: columns.count) ?? counts.firstIndex { $0 > 1 } ?? 0]
      if counts.count(where: { $0 == columns.count }) > 1, columns.count > 1 {
        importer.warn("several delimiters fit the first row; using \(delimiterName). Choose one with --delimiter.")
      }
      hasLayout = true
      return false
    }
    for delimiter in delimiters where text.count <= TableLayout.maximumHeaderSize {
      guard let header = TableLayout(names: names(text, delimiter: delimiter), keyColumn: keyColumn),
        // With the wrong delimiter, the first quoted name looks like the only column.
        keyColumn == nil || scanner.error == nil
      else { continue }
      if skippedLines > 0 { importer.warn("ignoring \(counted(skippedLines, "line")) before the header.") }
      try header.check(header: text, line: line, importer)
      (layout, hasLayout) = (header, true)
      // A file whose header is padded was aligned by hand, and so are its rows.
      scanner.trimsCells = scanner.cells.contains { $0.isPadded }
      hasStrayBlank =
        scanner.cells.count == 1 || zip(text, text.dropFirst()).contains { $0 == delimiter && !$1.isBlank }
      return true
    }
    skippedLines += lines
    guard skippedLines <= Self.maximumSkippedLines else { throw TableLayout.missingHeader(keyColumn: keyColumn) }
    return true
  }

  private var delimiterName: String { String(Unicode.Scalar(scanner.delimiter)).debugDescription }

  private mutating func scanHeader(_ text: UnsafeRawBufferPointer, delimiter: UInt8) -> [CSVScanner.Cell] {
    (scanner.delimiter, scanner.trimsCells) = (delimiter, true)
    defer { scanner.trimsCells = false }
    _ = scanner.scan(text, from: 0, isLast: true)
    return scanner.cells
  }

  private mutating func names(_ text: UnsafeRawBufferPointer, delimiter: UInt8) -> [String] {
    var free = buffer.reserve(text.count)
    return scanHeader(text, delimiter: delimiter).map { cell in
      (cell.hasEscapes ? Self.unescape(text.part(cell.range), to: &free) : text.part(cell.range)).string
    }
  }

  /// Imports the row that was just scanned, unless it is empty or a comment.
  private mutating func addRow(
    _ input: UnsafeRawBufferPointer, size: Int, _ layout: TableLayout, _ importer: Importer
  ) throws {
    if let error = scanner.error { throw error }
    let (cells, columns) = (scanner.cells, layout.fields.count)
    guard let last = cells.lastIndex(where: { !input.part($0.range).trimmed.isEmpty }) else { return }
    if cells.count == 1, columns > 1, input[cells[0].range.lowerBound] == UInt8(ascii: "#") {
      // Unlike `# note`, `#fff` may be the key of an incomplete row.
      if input.part(cells[0].range).first(where: { $0 != UInt8(ascii: "#") })?.isBlank == false {
        importer.warnOnce(line: line, "ignoring lines that start with # and have no delimiter.")
      }
      return
    }
    guard last < columns else {
      throw RowError("expected \(columns) cells, found \(last + 1). Quote cells that contain \(delimiterName).")
    }
    var free = buffer.reserve(size)
    texts.removeAll(keepingCapacity: true)
    for cell in cells.prefix(columns) {
      var text = input.part(cell.range)
      if cell.hasEscapes { text = Self.unescape(text, to: &free) }
      if text.first == SpreadsheetText.marker, SpreadsheetText.needsMarker(text) {
        if removesApostrophes == true { text = text.part(1..<text.count) }
        if removesApostrophes == nil {
          importer.warnOnce(line: line, "keeping leading apostrophes. If `kvd export` added them, use --spreadsheet.")
        }
      }
      let isQuoted = cell.range.lowerBound > 0 && input[cell.range.lowerBound - 1] == CSVScanner.quote
      warnOfGuesses(cell, text, isQuoted: isQuoted, importer)
      texts.append(text)
    }
    try layout.add(texts, line: line, to: importer)
  }

  /// Mentions each way in which a cell may not be read as its author meant it.
  private mutating func warnOfGuesses(
    _ cell: CSVScanner.Cell, _ text: UnsafeRawBufferPointer, isQuoted: Bool, _ importer: Importer
  ) {
    // Spreadsheets quote a cell only for a quote or a line break in it. With a tab as well, it may be several rows.
    let isOdd = isQuoted && (scanner.innerLineBreaks == 0 ? !cell.hasEscapes : text.offset(of: 9) != nil)
    let isTabbed = scanner.delimiter == 9
    // With commas and semicolons, a backslash is usually part of a Windows path.
    let mayHaveEscapes = isTabbed || scanner.delimiter == UInt8(ascii: "|") || text.isEqual(to: "\\N")
    if mayBeCopy, isTabbed && isOdd || mayHaveEscapes && text.offset(of: UInt8(ascii: "\\")) != nil {
      importer.warnOnce(
        line: line, "reading quotes and backslashes as in CSV. For PostgreSQL's text format, use --format copy.")
    }
    if hasStrayBlank, cell.isPadded, !isQuoted {
      importer.warnOnce(
        line: line, "ignoring blanks around cells, since the header has some. Quote cells to keep them.")
    }
    guard text.isEmpty, keyColumn != nil else { return }
    if isQuoted { hasQuotedEmptyCell = true } else { hasBareEmptyCell = true }
    if hasQuotedEmptyCell, hasBareEmptyCell {
      importer.warnOnce(line: line, "storing all empty cells as \"\". To keep PostgreSQL's NULL, use --format copy.")
    }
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
