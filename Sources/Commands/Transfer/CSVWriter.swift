import Wire

/// Keeps spreadsheets from interpreting a cell as a formula, number, date or boolean, by prefixing an apostrophe.
///
/// The test ignores leading apostrophes. So a marked cell passes it too, and removing one apostrophe from every cell
/// that passes restores exactly the original text.
enum SpreadsheetText {
  static var marker: UInt8 { UInt8(ascii: "'") }

  /// The longest text that is treated as a possible date, time or amount.
  private static var longestDate: Int { 40 }

  static func needsMarker(_ cell: UnsafeRawBufferPointer) -> Bool {
    guard let start = cell.firstIndex(where: { $0 != marker }) else { return false }
    let text = cell.part(start..<cell.count)
    switch Unicode.Scalar(text[0]) {
    case "=", "+", "-", "@", "\0"..." ": return true
    case "0"..."9", ".", ",", "(", "$", "%", "#":
      return text.count <= longestDate || text.allSatisfy { $0.isDigit || "+-.,eE ".utf8.contains($0) }
    case "\u{80}"...:
      // Currency signs, and the fullwidth forms of the characters above.
      let first = String(decoding: text.prefix(4), as: UTF8.self).unicodeScalars.first!
      return first.properties.generalCategory == .currencySymbol || ("\u{FF01}"..."\u{FF20}").contains(first)
    default:
      guard text.count <= longestDate else { return false }
      return text.trimmed.isWord("true") || text.trimmed.isWord("false") || isDate(text)
    }
  }

  /// Whether the text is like `Jan 5` or `MARCH1`.
  private static func isDate(_ text: UnsafeRawBufferPointer) -> Bool {
    guard text.count > 3, text[text.count - 1].isDigit else { return false }
    let months = UnsafeRawBufferPointer(literal: "janfebmaraprmayjunjulaugsepoctnovdec")
    return stride(from: 0, to: months.count, by: 3).contains { (start: Int) in
      zip(months[start...], text.prefix(3)).allSatisfy { $0 == $1 | 0x20 }
    }
  }
}

/// Writes entries as CSV (RFC 4180, with LF line ends).
struct CSVWriter {
  var bytes: [UInt8]
  private let marksText: Bool
  private var encoded: [UInt8] = []

  /// - Parameters:
  ///   - marksText: whether to apply `SpreadsheetText`.
  ///   - hasByteOrderMark: Excel needs one to recognize UTF-8.
  init(marksText: Bool, hasByteOrderMark: Bool) {
    self.marksText = marksText
    bytes = Array("\(hasByteOrderMark ? "\u{FEFF}" : "")map,key,value,ttl,type,base64\n".utf8)
  }

  mutating func add(_ entry: Entry) {
    add(cell: entry.map)
    add(cell: entry.key)
    let isBinary = !entry.value.isUTF8 || Self.classify(entry.value).hasControls
    if isBinary {
      var text = exchange(&encoded, with: [])
      text.removeAll(keepingCapacity: true)
      Base64.append(entry.value, to: &text)
      text.withUnsafeBytes { add(cell: $0) }
      encoded = text
    } else {
      add(cell: entry.value)
    }
    if let ttl = entry.ttl {
      appendJSONInteger(ttl, to: &bytes)
      appendJSON("ms", to: &bytes)
    }
    bytes.append(UInt8(ascii: ","))
    add(cell: entry.contentType.isEqual(to: isBinary ? Entry.binaryType : Entry.textType) ? .empty : entry.contentType)
    appendJSON(isBinary ? "true\n" : "\n", to: &bytes)
  }

  /// Adds a cell and the comma after it.
  private mutating func add(cell: UnsafeRawBufferPointer) {
    let isQuoted = Self.classify(cell).needsQuotes
    if isQuoted { bytes.append(CSVScanner.quote) }
    if marksText, SpreadsheetText.needsMarker(cell) { bytes.append(SpreadsheetText.marker) }
    var position = 0
    while isQuoted, let quote = cell.offset(of: CSVScanner.quote, from: position) {
      bytes.append(contentsOf: cell.part(position..<quote + 1))
      bytes.append(CSVScanner.quote)
      position = quote + 1
    }
    bytes.append(contentsOf: cell.part(position..<cell.count))
    if isQuoted { bytes.append(CSVScanner.quote) }
    bytes.append(UInt8(ascii: ","))
  }

  /// Spreadsheets may also split at semicolons and tabs, and they drop or convert most control characters.
  private static func classify(_ cell: UnsafeRawBufferPointer) -> (needsQuotes: Bool, hasControls: Bool) {
    guard let text = cell.text else { return (false, false) }
    let count = cell.count
    var (separators, controls, index): (UInt8, UInt8, Int) = (0, 0, 0)
    // Without early exits, so that the compiler can vectorize the loop.
    while index < count {
      let byte = text[index]
      separators |= byte < 32 || byte == 0x22 || byte == 0x2C || byte == 0x3B ? 1 : 0
      controls |= byte < 32 && byte != 9 && byte != 10 ? 1 : 0
      index &+= 1
    }
    return (separators != 0 || text[0] == 32 || text[count - 1] == 32, controls != 0)
  }
}
