import ArgumentParser
import CommandSupport
import Glibc
import Reactor

/// `kvd import`: stores the rows of a file.
struct ImportCommand: ClientCommand {
  static let configuration = CommandConfiguration(
    commandName: "import", abstract: "Import JSON Lines, CSV, or a dump of PostgreSQL, Consul or etcd.",
    discussion: """
      Each row needs the fields key and value, and may have map, ttl, type and base64, as `kvd export` writes them. \
      Invalid rows are reported with their line numbers. The other rows are still imported, and the exit code is 1.
      """)
  @Argument(help: "File to read; - for standard input.", completion: .file()) var file = "-"
  @Option(help: "File format; copy is PostgreSQL's text format. (default: detected, except copy)")
  var format: ImportFormat?
  @Option(help: ArgumentHelp("Store each row as a JSON object, with this column as its key.", valueName: "column"))
  var key: String?
  @Option(help: "Import into this map instead of the one that the file names.") var map: String?
  @Option(help: ArgumentHelp("Time to live of rows that have none, such as 1h.", valueName: "duration"))
  var ttl: String?
  @Flag(help: "Keep the values of keys that already exist.") var skipExisting = false
  @Flag(help: "Check the file without connecting to a node.") var dryRun = false
  @Option(
    help: ArgumentHelp("Columns of a file without a header, such as key,value; - skips one.", valueName: "list"))
  var columns: String?
  @Option(
    help: ArgumentHelp(
      "CSV and COPY: the character between cells, or tab. (default: detected; tab for COPY)", valueName: "character"))
  var delimiter: String?
  @Flag(help: "CSV: keep the apostrophes that mark cells as text in spreadsheets.") var raw = false
  @Flag(help: "CSV: remove those apostrophes even if the file lacks columns of an export.") var spreadsheet = false
  @Flag(help: "Print the summary as a JSON object.") var json = false
  @OptionGroup var sync: SyncOption
  @OptionGroup var connection: NodeOptions

  /// Bytes that are read at once.
  private static var chunkSize: Int { 256 << 10 }
  /// Enough for the largest value with every byte escaped, if memory permits: a row is copied several times. Whatever
  /// can grow beyond the size of its row needs a bound of its own.
  static let maximumRowSize: Int = [RLIMIT_DATA, RLIMIT_AS].reduce(
    min(400 << 20, MemoryBound.current().bytes / 8)
  ) { size, resource in
    var limit: rlimit = rlimit()
    return getrlimit(__rlimit_resource_t(resource.rawValue), &limit) == 0 ? min(size, Int(limit.rlim_cur / 8)) : size
  }

  func validate() throws {
    _ = try (map.map(mapPath), ttl.map(parseTimeToLive), layout(), delimiterByte())
    guard columns == nil || [nil, .csv, .copy].contains(format) else {
      throw ValidationError("--columns applies only to CSV and COPY.")
    }
    guard key == nil || format != .consul && format != .etcd else {
      throw ValidationError("--key does not apply to dumps of Consul and etcd.")
    }
    guard !raw || !spreadsheet else { throw ValidationError("Use either --raw or --spreadsheet.") }
  }

  private func delimiterByte() throws -> UInt8? {
    guard let delimiter else { return nil }
    guard [nil, .csv, .copy].contains(format) else {
      throw ValidationError("--delimiter applies only to CSV and COPY.")
    }
    if ["tab", "\\t"].contains(delimiter) { return UInt8(ascii: "\t") }
    guard delimiter.utf8.count == 1, !"\"\r\n".utf8.contains(delimiter.utf8.first!) else {
      throw ValidationError("--delimiter expects one ASCII character other than a quote, or the word tab.")
    }
    return delimiter.utf8.first
  }

  /// The layout that `--columns` specifies.
  private func layout() throws -> TableLayout? {
    guard let columns else { return nil }
    let names = columns.split(separator: ",", omittingEmptySubsequences: false).map(String.init)
    guard let layout = TableLayout(names: names, keyColumn: key), layout.duplicate == nil,
      key != nil || names.allSatisfy({ $0 == "-" || RowField(name: $0) != nil })
    else {
      let expected = key.map { "\($0) and any other names" } ?? "key, value and optionally map, ttl, type and base64"
      throw ValidationError("--columns expects \(expected), each only once.")
    }
    return layout
  }

  func execute() throws {
    let size = try openInput()
    let writer = dryRun ? nil : try EntryWriter(node: connection.address(), replaces: !skipExisting, syncs: sync.isOn)
    let name = file == "-" ? "standard input" : file
    let importer = Importer(name: name, writer: writer, map: map, ttl: try ttl.map(parseTimeToLive))
    defer { importer.progress.clear() }
    do {
      try read(size: size, into: importer)
    } catch {
      let hasStarted = importer.imported + importer.skipped > 0 || writer?.firstPendingLine != nil
      let rest = writer?.firstPendingLine.map { " Rows from line \($0) on may be missing." } ?? ""
      let state = hasStarted ? "\nStopped: \(importer.summary).\(rest)" : ""
      throw ClientFailure(description: "\(name): \(error)\(state)")
    }
    importer.progress.clear()
    try StandardOutput.write(json ? importer.jsonSummary : importer.summary + "\n")
    guard importer.failed == 0 else { throw ExitCode.failure }
  }

  /// Makes the file the standard input, and returns its size if that is known.
  private func openInput() throws -> Int? {
    if file == "-" {
      guard isatty(0) == 0 else { throw ValidationError("Specify a file, or pipe the rows to standard input.") }
    } else {
      let descriptor = open(file, O_RDONLY)
      guard descriptor >= 0, dup2(descriptor, 0) == 0 else {
        throw ClientFailure(description: "cannot read \(file): \(String(cString: strerror(errno))).")
      }
      if descriptor != 0 { close(descriptor) }
    }
    var status = stat()
    guard fstat(0, &status) == 0 else { return nil }
    guard status.st_mode & S_IFMT != S_IFDIR else { throw ClientFailure(description: "\(file) is a directory.") }
    return status.st_mode & S_IFMT == S_IFREG && status.st_size > 0 ? Int(status.st_size) : nil
  }

  private func read(size: Int?, into importer: Importer) throws {
    var decoder = LineDecoder(detectsMissingMark: true)
    var parser: (any RowParser)?
    var buffer: [UInt8] = []
    var (bytesRead, incompleteSize) = (0, 0)
    while true {
      let chunk = try StandardInput.readSome(atMost: Self.chunkSize)
      if bytesRead == 0 { try Self.rejectOtherFormats(chunk) }
      bytesRead += chunk.count
      buffer += try decoder.decode(chunk)
      let isIdle = size == nil && !chunk.isEmpty && Self.isInputIdle
      // Parsing a long row again after each chunk would take quadratic time.
      guard chunk.isEmpty || isIdle || buffer.count >= min(2 * incompleteSize, Self.maximumRowSize) else { continue }
      if parser == nil { parser = try makeParser(&buffer, isLast: chunk.isEmpty) }
      let consumed = try buffer.withUnsafeBytes { try parser?.parse($0, isLast: chunk.isEmpty, into: importer) }
      buffer.removeFirst(consumed ?? 0)
      incompleteSize = buffer.count
      guard incompleteSize < Self.maximumRowSize else {
        throw ClientFailure(
          description:
            "line \(parser?.line ?? 1): the row is too long for the available memory, or a quote is never closed.")
      }
      if chunk.isEmpty || isIdle { try importer.flush() }
      if chunk.isEmpty { return }
      importer.progress.show(fraction: size.map { Double(bytesRead) / Double($0) }, keys: importer.imported)
    }
  }

  /// Whether the writer of a pipe is pausing. Rows are then sent without waiting for a full batch.
  private static var isInputIdle: Bool {
    var input = pollfd(fd: 0, events: Int16(POLLIN), revents: 0)
    return poll(&input, 1, 50) == 0
  }

  private static func rejectOtherFormats(_ start: [UInt8]) throws(ClientFailure) {
    let formats: [(magic: [UInt8], advice: String)] = [
      ([0x89, 0x6B, 0x76, 0x64], "this is a snapshot. Use `kvd restore`."),
      ([0x1F, 0x8B], "this is a gzip file. Use `zcat FILE | kvd import`."),
      ([0x50, 0x4B, 0x03, 0x04], "this is a workbook or a ZIP archive. Save the sheet as CSV (UTF-8)."),
    ]
    for format in formats where start.starts(with: format.magic) { throw ClientFailure(description: format.advice) }
  }

  /// Removes a byte order mark and detects the format. Returns nil if that needs more input.
  private func makeParser(_ buffer: inout [UInt8], isLast: Bool) throws -> (any RowParser)? {
    guard buffer.count >= 3 || isLast else { return nil }
    if buffer.starts(with: "\u{FEFF}".utf8) { buffer.removeFirst(3) }
    let start = Array(buffer.lazy.filter { $0 > 32 }.prefix(JSONArrayParser.etcdStart.count))
    let isEtcd = start == JSONArrayParser.etcdStart
    guard let first = start.first, isLast || isEtcd || !JSONArrayParser.etcdStart.starts(with: start) else {
      return nil
    }
    let detected = TransferFormat(fileName: file) ?? ("{[".utf8.contains(first) ? .jsonl : .csv)
    let rows: JSONRows?
    switch format ?? (columns == nil && delimiter == nil && detected == .jsonl ? .jsonl : .csv) {
    case .csv:
      var parser = CSVParser(
        layout: try layout(), keyColumn: key, delimiter: try delimiterByte(),
        removesApostrophes: raw || spreadsheet ? spreadsheet : nil)
      parser.mayBeCopy = format == nil
      return parser
    case .copy: return CopyParser(layout: try layout(), keyColumn: key, delimiter: try delimiterByte())
    case .jsonl: rows = key.map(JSONRows.table) ?? (isEtcd && format == nil ? .etcd : nil)
    case .consul: rows = .consul
    case .etcd: rows = .etcd
    }
    let isArray = first == UInt8(ascii: "[") || rows == .etcd && start.starts(with: "{\"header\"".utf8)
    return isArray ? JSONArrayParser(rows: rows) : JSONLinesParser(rows: rows)
  }
}
