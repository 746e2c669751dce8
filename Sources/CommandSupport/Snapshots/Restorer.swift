import Glibc
import KVClientCore
import Reactor
import ServerWire
import Wire

/// Writes a snapshot into a cluster: short snapshots of its own, one request each, and long values by themselves. Every
/// request may be repeated. An item that the cluster refuses is reported, and doesn't stop the rest.
package final class Restorer {
  private let snapshot: SnapshotFile
  /// A node, as `host:port`.
  private let address: String
  private let replaces: Bool
  /// Header fields of every request.
  package var fields: [String] = []
  /// Whether the cluster was founded with the snapshot. Then it waits for as long as it takes when the cluster is
  /// unavailable or full, and restores the results of idempotency keys too.
  package var isFounding = false
  /// Called now and then with the share of the file that is done; may end the restore.
  package var onProgress: (_ percent: Int) throws(ClientFailure) -> Void = { _ in }
  package var onWarning: (String) -> Void = { _ in }

  /// Records that were written, that were left out because there is something else, and that have expired.
  private var written = 0
  private var kept = 0
  private var expired = 0
  /// Records that the cluster rejected.
  package private(set) var failed = 0
  /// Records that go with the next request, and their bytes.
  private var pending: [RecordView] = []
  private var pendingBytes = 0
  /// The same of the results of idempotency keys.
  private var results: [(partition: PartitionID, bytes: UnsafeRawBufferPointer)] = []
  private var resultBytes = 0
  /// The body of the last request; its memory is reused.
  private var body: [UInt8] = []
  /// The log that came last, and whether the rest of it is left out.
  private var log: [UInt8] = []
  private var logOutcome = LogOutcome.written
  /// Maps whose values get a time to live if they are put without one.
  private var mortalMaps: Swift.Set<[UInt8]> = []
  private var percent = 0
  private var warnings = 0
  private var wasReached = false

  private enum LogOutcome { case written, kept, failed }

  /// Bytes and records of a request: few enough that nobody else waits long for a node that writes them.
  private static var mostBytes: Int { 256 << 10 }
  private static var mostRecords: Int { 2_000 }
  /// Bytes from which on a record goes by itself, and the most that a node surely takes as a snapshot: its names and
  /// heads beside them.
  private static var longValue: Int { 64 << 10 }
  private static var longestValue: Int { (1 << 20) - (1 << 10) }
  /// The longest time to live, in milliseconds.
  private static var longestLife: UInt64 { 1_000_000_000_000_000 }
  /// Refused items that are named; the others are only counted.
  private static var mostWarnings: Int { 100 }
  /// Statuses that concern an item, and not the cluster or the token.
  private static var itemRefusals: [Int] { [400, 413, 414, 415, 422] }

  package init(_ snapshot: SnapshotFile, address: String, replaces: Bool) {
    self.snapshot = snapshot
    self.address = address
    self.replaces = replaces
  }

  /// What became of it.
  package var summary: String {
    "\(written) written" + (kept > 0 ? ", \(kept) kept" : "") + (expired > 0 ? ", \(expired) expired" : "")
      + (failed > 0 ? ", \(failed) failed" : "")
  }

  /// - Parameter epoch: new revisions are to be higher than those of this epoch.
  package func restore(above epoch: Epoch) throws(ClientFailure) {
    try raiseRevisions(above: epoch)
    // A long value is an ordinary PUT, which workers would have to check once its map has its settings.
    if snapshot.modes.values.contains("checked") {
      try snapshot.forEachBlock { (block, _) throws(ClientFailure) in
        guard case .records(var records) = block else { return }
        while let record = records.next() { if goesFirst(record) { try put(record) } }
      }
    }
    try snapshot.forEachBlock { (block, percent) throws(ClientFailure) in
      try write(block)
      self.percent = percent
      try onProgress(percent)
    }
    try flush()
    try flushResults()
  }

  private func raiseRevisions(above epoch: Epoch) throws(ClientFailure) {
    var answer = try post("?epoch=\(epoch.rawValue)") { _, _ in }
    if answer.status == 400 || answer.status == 409 {
      // Nodes of 0.2.0 can't raise them.
      answer = try post("") { _, _ in }
      if answer.status == 200 { onWarning("the cluster's revisions may be lower than those of the snapshot.") }
    }
    guard answer.status == 200 else { throw refusal(answer) }
  }

  private func goesFirst(_ record: RecordView) -> Bool {
    record.room > Restorer.longestValue && snapshot.modes[[UInt8](record.map)] == "checked"
  }

  private func write(_ block: SnapshotBlock) throws(ClientFailure) {
    switch block {
    case .map(let name, let settings):
      let timeToLive = Array((JSONValue.string("ttl", in: settings) ?? "0").utf8)
      if timeToLive.contains(where: { $0 > UInt8(ascii: "0") && $0 <= UInt8(ascii: "9") }) {
        mortalMaps.insert([UInt8](name))
      }
      let reason = try send { $0.append(map: [UInt8](name), settings: [UInt8](settings), to: &$1) }
      if let reason { report("settings of map \(Restorer.quoted(name))", count: 1, reason) }
    case .records(var records):
      while let record = records.next() { try write(record) }
    case .log(var piece):
      if !isFounding { piece.base = 0 }
      try write(piece)
    case .results(let partition, let bytes):
      guard isFounding else { return }
      results.append((partition, bytes))
      resultBytes += bytes.count
      if resultBytes >= Restorer.mostBytes / 2 { try flushResults() }
    }
  }

  private func write(_ record: RecordView) throws(ClientFailure) {
    if record.room > Restorer.longestValue { return goesFirst(record) ? () : try put(record) }
    if record.room >= Restorer.longValue { try flush() }
    pending.append(record)
    pendingBytes += record.room
    if pendingBytes >= Restorer.mostBytes || pending.count == Restorer.mostRecords { try flush() }
  }

  private func flush() throws(ClientFailure) {
    try write(pending[...])
    pending.removeAll(keepingCapacity: true)
    pendingBytes = 0
  }

  private func flushResults() throws(ClientFailure) {
    guard !results.isEmpty else { return }
    let reason = try send(hasResults: true) { writer, text in
      for (partition, bytes) in results { writer.append(results: bytes, of: partition, to: &text) }
    }
    if let reason { report("results of idempotency keys", count: 0, reason) }
    (results, resultBytes) = ([], 0)
  }

  /// Finds the records that are refused by bisection.
  private func write(_ records: ArraySlice<RecordView>) throws(ClientFailure) {
    guard let first = records.first else { return }
    guard let reason = try send({ $0.append(records: records, to: &$1) }) else { return }
    guard records.count > 1 else { return report(Restorer.describe(first), count: 1, reason) }
    try write(records.prefix(records.count / 2))
    try write(records.dropFirst(records.count / 2))
  }

  /// A piece of a log. The log may give way to the first one only; if one isn't written, the others are left out.
  private func write(_ piece: LogPiece) throws(ClientFailure) {
    let isFirst = piece.name != log
    if isFirst { (log, logOutcome) = (piece.name, .written) }
    switch logOutcome {
    case .kept: kept += piece.count
    case .failed: failed += piece.count
    case .written:
      let before = kept
      if let reason = try send(
        replaces: replaces && isFirst, hasResults: piece.base > 0, { $0.append(log: piece, to: &$1) })
      {
        report("log \(Restorer.quoted(log)) from position \(piece.position)", count: max(1, piece.count), reason)
        logOutcome = .failed
      } else if kept > before {
        logOutcome = .kept
      }
    }
  }

  private func report(_ item: String, count: Int, _ reason: String) {
    failed += count
    warnings += 1
    if warnings <= Restorer.mostWarnings { onWarning("not restored: \(item): \(reason)") }
  }

  private static func describe(_ record: RecordView) -> String {
    "key \(quoted(record.key)) in map \(quoted(record.mapName.utf8))"
  }

  private static func quoted(_ name: some Collection<UInt8>) -> String {
    String(decoding: name.prefix(200), as: UTF8.self).debugDescription
  }

  // MARK: Requests

  /// Sends a snapshot that has only this. Returns the reason if the cluster refuses its contents.
  private func send(
    replaces: Bool? = nil, hasResults: Bool = false, _ fill: (inout SnapshotWriter, inout [UInt8]) -> Void
  ) throws(ClientFailure) -> String? {
    let answer = try post(replaces ?? self.replaces ? "?replace=true" : "", hasResults: hasResults, fill)
    if Restorer.itemRefusals.contains(Int(answer.status)) { return problemDetail(answer.body) }
    guard answer.status == 200, let counts = Restorer.counts(answer.body) else { throw refusal(answer) }
    written += counts.written
    kept += counts.kept
    expired += counts.expired
    return nil
  }

  private func post(
    _ query: String, hasResults: Bool = false, _ fill: (inout SnapshotWriter, inout [UInt8]) -> Void
  ) throws(ClientFailure) -> HTTPResponse {
    var text = exchange(&body, with: [])
    defer { body = text }
    text.removeAll(keepingCapacity: true)
    let origin = SnapshotOrigin(
      time: snapshot.origin.time, machineTime: snapshot.origin.machineTime, hasResults: hasResults)
    var writer = SnapshotWriter(origin, to: &text)
    fill(&writer, &text)
    writer.end(to: &text)
    return try request("POST", "/v1/snapshot\(query)", text, [])
  }

  /// Puts a long value.
  private func put(_ record: RecordView) throws(ClientFailure) {
    let now = snapshot.origin.clusterTime(atMachineTime: Clock.realtime() / 1_000_000)
    guard !record.isExpired(at: now) else {
      expired += 1
      return
    }
    let path = "/v1/maps/\(Target.encode(record.mapName))/\(Target.encode(String(decoding: record.key, as: UTF8.self)))"
    var fields = replaces ? [] : ["If-None-Match: *"]
    if let type = record.contentTypeText { fields.append("Content-Type: \(type)") }
    // What was kept for ever outlives everybody, whatever its map says.
    let isMortal = record.hasExpiry || mortalMaps.contains(Array(record.mapName.utf8))
    let life = record.hasExpiry ? min(record.expiry - now, Restorer.longestLife) : Restorer.longestLife
    let answer = try request("PUT", path + (isMortal ? "?ttl=\(life)ms" : ""), [UInt8](record.value), fields)
    switch Int(answer.status) {
    case 200, 201: written += 1
    case 412: kept += 1
    case let status where Restorer.itemRefusals.contains(status):
      // An earlier run may have written it, before its map got the mode `checked`.
      if !replaces, try request("GET", path, [], ["If-None-Match: *"]).status == 304 {
        kept += 1
      } else {
        report(Restorer.describe(record), count: 1, problemDetail(answer.body))
      }
    default: throw refusal(answer)
    }
  }

  /// Asks until a node answers that has the answer.
  private func request(
    _ method: String, _ path: String, _ body: [UInt8], _ fields: [String]
  ) throws(ClientFailure) -> HTTPResponse {
    var hasWarned = false
    while true {
      let answer: HTTPResponse
      do {
        let target = try NodeAddress(address).target(path)
        answer = try Retry.untilAnswered(wasReached: wasReached) {
          try target.request(method, body: body, fields: self.fields + fields)
        }
      } catch {
        throw ClientFailure(description: "\(error)")
      }
      wasReached = true
      guard isFounding, answer.status >= 500 else { return answer }
      let noMemory =
        "a node's memory is full. Add nodes, or restart with a larger --memory."
      if !hasWarned {
        onWarning("the restore is waiting: \(answer.status == 507 ? noMemory : problemDetail(answer.body))")
      }
      hasWarned = true
      usleep(1_000_000)
      try onProgress(percent)
    }
  }

  private func refusal(_ answer: HTTPResponse) -> ClientFailure {
    let remedy =
      [401, 403].contains(answer.status) ? " with a token that permits this (KVD_TOKEN or --token-file)" : ""
    return ClientFailure(
      description: "\(address): \(problemDetail(answer.body))\n\(summary) before the error. "
        + "Run the command again\(remedy) to restore the rest.")
  }

  private static func counts(_ body: [UInt8]) -> (written: Int, kept: Int, expired: Int)? {
    body.withUnsafeBytes { text in
      guard let document = try? JSONValue(validating: text), document.kind == .object else { return nil }
      var counts = (written: 0, kept: 0, expired: 0)
      var members = document.members()
      while let member = members.next() {
        let count = Int(member.value.integer ?? 0)
        if member.name.isString("written") { counts.written = count }
        if member.name.isString("kept") { counts.kept = count }
        if member.name.isString("expired") { counts.expired = count }
      }
      return counts
    }
  }
}

extension RecordView {
  /// The name of its map as clients write it, without the mark of a mode.
  fileprivate var mapName: String { map.isEmpty ? "default" : String(decoding: map.drop { $0 < 32 }, as: UTF8.self) }

  /// The content type as a header field says it; nil if there is none.
  fileprivate var contentTypeText: String? {
    if let text = contentTypeLiteral { return String(decoding: text, as: UTF8.self) }
    guard contentTypeCode != 0 else { return nil }
    return "\(ContentType.spelling(of: contentTypeCode))"
  }
}
