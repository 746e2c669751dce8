import ArgumentParser
import CommandSupport
import Glibc
import KVClientCore
import ServerWire
import Wire

/// `kvd export`: writes keys as JSON Lines or CSV.
struct ExportCommand: ClientCommand {
  static let configuration = CommandConfiguration(
    commandName: "export", abstract: "Write keys and values as JSON Lines or CSV.",
    discussion: """
      Each row has a key's map, value, remaining time to live and content type. Binary values are written in base64. \
      Logs and map settings are not exported; `kvd snapshot` saves those too.
      """)
  @Argument(help: "File to write; - for standard output.", completion: .file()) var file = "-"
  @Option(help: "File format. (default: csv for a file named *.csv, otherwise jsonl)") var format: TransferFormat?
  @Option(help: "Export only this map. (default: all maps)") var map: String?
  @Option(help: "Export only keys that start with this prefix.") var prefix: String?
  @Flag(help: "CSV: omit the byte order mark, and the apostrophes that keep cells as text in spreadsheets.")
  var raw = false
  @Flag(help: "Replace the file even if no keys are found.") var force = false
  @OptionGroup var connection: NodeOptions

  /// Bytes that are written at once.
  private static var chunkSize: Int { 256 << 10 }

  func validate() throws { _ = try map.map(mapPath) }

  func execute() throws {
    let source = ExportSource(node: try connection.address(), map: map, prefix: prefix ?? "")
    if try file == "-" || StandardOutput.redirect(toSpecialFile: file) {
      var status = stat()
      let isFile = fstat(1, &status) == 0 && status.st_mode & S_IFMT == S_IFREG
      _ = try export(source, isFile: isFile, showsProgress: isatty(1) == 0) { try StandardOutput.show($0) }
      if isFile, close(1) != 0, errno != EINTR { throw DraftFile.failure("standard output") }
      return
    }
    let draft = try DraftFile(file)
    var size = 0
    let count = try export(source, isFile: true, showsProgress: true) { bytes in
      size += bytes.count
      try draft.write(bytes)
    }
    // A misspelt map or a cluster that has lost its data must not destroy an earlier export.
    var old = stat()
    guard count > 0 || force || stat(file, &old) != 0 || old.st_size <= size else {
      throw ClientFailure(description: "no keys were found, so \(file) was not replaced. Use --force to empty it.")
    }
    try draft.finish()
    try StandardOutput.write("\(counted(count, "key")) exported to \(file)\n")
  }

  /// Returns the number of keys.
  private func export(
    _ source: ExportSource, isFile: Bool, showsProgress: Bool, write: ([UInt8]) throws -> Void
  ) throws -> Int {
    let isCSV = (format ?? TransferFormat(fileName: file)) == .csv
    var csv = CSVWriter(marksText: !raw, hasByteOrderMark: isFile && !raw)
    var lines = JSONObjectWriter()
    var progress = ProgressBar(isEnabled: showsProgress)
    defer { progress.clear() }
    var count = 0
    func flush(_ bytes: inout [UInt8], from size: Int) throws {
      guard bytes.count >= size else { return }
      try write(bytes)
      bytes.removeAll(keepingCapacity: true)
    }
    try source.read { fraction in
      progress.show(fraction: fraction, keys: count)
    } emit: { entry in
      count += 1
      if isCSV {
        csv.add(entry)
        try flush(&csv.bytes, from: Self.chunkSize)
      } else {
        lines.add(entry)
        lines.endLine()
        try flush(&lines.bytes, from: Self.chunkSize)
      }
    }
    try write(isCSV ? csv.bytes : lines.bytes)
    return count
  }
}

/// Reads the entries to export.
///
/// Only a snapshot has times to live and content types in bulk, but it covers the whole cluster and needs a token for
/// all maps. So small selections, and maps of a restricted token, are read key by key.
private struct ExportSource {
  let node: NodeAddress
  let map: String?
  let prefix: String

  /// The most keys that are read one by one although a snapshot is available.
  private static var smallSelection: Int { 500 }

  func read(onProgress: (_ fraction: Double?) -> Void, emit: (Entry) throws -> Void) throws {
    guard let map else {
      guard let refusal = try readSnapshot(onProgress, emit) else { return }
      guard refusal.status != 404 else {
        throw ClientFailure(description: "\(node) is too old to export all maps. Select one map with --map.")
      }
      let advice = refusal.status == 403 ? " Select one map with --map." : ""
      throw ClientFailure(description: "\(refusal.failure(from: node.authority))\(advice)")
    }
    var listing = try KeyListing(node, map: map, prefix: prefix, pageSize: Self.smallSelection + 1)
    var keys: [[UInt8]] = []
    while keys.count <= Self.smallSelection, let page = try listing.nextPage() { keys += page }
    if keys.count > Self.smallSelection {
      guard let refusal = try readSnapshot(onProgress, emit) else { return }
      guard refusal.status == 403 || refusal.status == 404 else { throw refusal.failure(from: node.authority) }
    }
    let hasDefaultTTL = try MapSettingsReport.request(map, at: node).readJSON(from: node.authority) {
      MapSettingsReport($0["settings"]).timeToLive > 0
    }
    var page: [[UInt8]]? = keys.sorted { $0.lexicographicallyPrecedes($1) }
    while let keys = page {
      for key in keys {
        try read(key, in: map, hasDefaultTTL: hasDefaultTTL, emit)
        onProgress(nil)
      }
      page = try listing.nextPage()
    }
  }

  /// Returns the response if the node refuses to send a snapshot.
  private func readSnapshot(_ onProgress: (Double?) -> Void, _ emit: (Entry) throws -> Void) throws -> HTTPResponse? {
    var stream = SnapshotEntryStream(map: map, prefix: prefix)
    let response = try withoutActuallyEscaping(emit) { emit in
      try withoutActuallyEscaping(onProgress) { onProgress in
        // The timeout is longer than a node waits for the owner of a partition.
        try node.target("/v1/snapshot").request("GET", patience: ClientTimeout.configured() ?? 90) { bytes in
          try stream.consume(bytes, emit: emit)
          onProgress(Double(stream.partition) / Double(partitionCount))
        }
      }
    }
    guard response.status == 200 else { return response }
    guard stream.isComplete else { throw ClientFailure(description: "the response from \(node) is incomplete.") }
    return nil
  }

  private func read(_ key: [UInt8], in map: String, hasDefaultTTL: Bool, _ emit: (Entry) throws -> Void) throws {
    let name = URLText.encode(String(decoding: key, as: UTF8.self))
    // A node that was just cut off does not know it yet, and would serve committed but outdated values.
    let target = try node.target("\(mapPath(map))/\(name)?read=linearizable")
    let response = try Retry.untilAnswered(wasReached: true) { try target.request("GET") }
    // The key was deleted or has expired since it was listed.
    if response.status == 404 { return }
    guard response.status == 200 else { throw response.failure(from: node.authority) }
    try response.withEntry(map: map, key: key) { entry in
      var entry = entry
      if hasDefaultTTL { entry.ttl = entry.ttl ?? 0 }
      try emit(entry)
    }
  }
}
