import Wire

/// Turns a snapshot into the HTTP requests that restore it: small snapshots of its own, and long values one by one.
///
/// The caller sends `request` and passes the response to `handle`, until there is no request left. Every request may be
/// repeated. An item that the cluster refuses is reported, and does not stop the rest.
package struct SnapshotLoader {
  /// A request to any node of the cluster.
  package struct Request {
    /// The HTTP method.
    package let method: String
    /// Path and query, percent-encoded.
    package let target: String
    /// Header lines without their ends.
    package var fields: [String] = []
    /// Empty for a GET.
    package var body: [UInt8] = []
  }

  /// What one request restores.
  private enum Item {
    /// Raises the cluster's revisions above an epoch. Without one it only checks that the node can restore.
    case epoch(Epoch?)
    /// Settings that could refuse the data are sent twice: as provisional ones before it, and again after it.
    case settings(map: [UInt8], json: [UInt8], isProvisional: Bool)
    case records(ArraySlice<RecordView>)
    case results([(partition: PartitionID, bytes: UnsafeRawBufferPointer)])
    case log(LogPiece, isFirst: Bool)
    /// A long value. Nodes before 0.4.0 refuse `ttl=none`, so a second attempt does without.
    case value(RecordView, isLegacy: Bool)
    /// Checks whether a long value that was refused exists already.
    case check(RecordView, refusal: String)
    /// Waits for the disks if the cluster has synced maps.
    case end
  }

  private enum LogResult { case written, kept, failed }

  private let file: SnapshotFile
  private let replaces: Bool
  private let isFounding: Bool
  private let filter: SnapshotFilter
  private var cursor: SnapshotFile.Cursor?
  /// A long value is an ordinary PUT, which workers would have to check once its map has the mode `checked`. So those
  /// of such maps are written in a pass of their own, before all settings.
  private var isFirstPass: Bool
  private var queue: [Item]
  /// What follows the last block.
  private var closing: [Item] = []
  /// Short records and results of idempotency keys that are not in the queue yet, and their bytes.
  private var records: [RecordView] = []
  private var recordBytes = 0
  private var results: [(partition: PartitionID, bytes: UnsafeRawBufferPointer)] = []
  private var resultBytes = 0
  /// The last log in the queue, and what became of the last chunk that was sent.
  private var lastLog: [UInt8] = []
  private var logResult = LogResult.written
  /// Maps with a default time to live.
  private var expiringMaps: Set<[UInt8]> = []

  /// Records that were written, that were skipped because the key exists, and that have expired.
  private var (written, kept, expired) = (0, 0, 0)
  /// Records that the cluster has refused.
  package private(set) var failed = 0
  /// How much of the file has been read.
  package private(set) var percent = 0
  /// Messages for the operator. The caller removes them.
  package var warnings: [String] = []
  private var refusals = 0

  /// Bytes and records of a request: few enough that nobody else waits long for a node that writes them.
  private static var maximumBytes: Int { 256 << 10 }
  private static var maximumRecords: Int { 2_000 }
  /// The size from which a record starts a request, and the largest that a node surely accepts inside a snapshot.
  private static var largeRecord: Int { 64 << 10 }
  private static var largestRecord: Int { (1 << 20) - (1 << 10) }
  /// In milliseconds.
  private static var maximumTimeToLive: UInt64 { 1_000_000_000_000_000 }
  /// Refused items that are named; the others are only counted.
  private static var maximumWarnings: Int { 100 }
  /// Statuses that concern an item, and not the cluster or the token.
  private static var itemRefusals: [Int] { [400, 413, 414, 415, 422] }

  /// - Parameters:
  ///   - epoch: new revisions are to be higher than those of this epoch.
  ///   - isFounding: whether the cluster was founded with the file. Only then are idempotency results restored.
  package init(
    _ file: SnapshotFile, above epoch: Epoch, replaces: Bool, isFounding: Bool,
    filter: SnapshotFilter = SnapshotFilter()
  ) throws(StorageError) {
    self.filter = filter
    self.file = file
    self.replaces = replaces
    self.isFounding = isFounding
    cursor = try file.blocks()
    isFirstPass = file.info.modes.values.contains("checked")
    queue = [.epoch(epoch)]
    if !isFounding { closing = [.end] }
  }

  /// The keys and messages that were selected so far, whatever became of them.
  package var count: Int { written + kept + expired + failed }

  /// The counts so far, in words.
  package var summary: String {
    "\(written) written" + (kept > 0 ? ", \(kept) kept" : "") + (expired > 0 ? ", \(expired) expired" : "")
      + (failed > 0 ? ", \(failed) failed" : "")
  }

  // MARK: Requests

  /// The request to send next; nil when the restore is complete.
  ///
  /// - Parameter now: the machine's time, in milliseconds since 1970.
  package mutating func request(now: UInt64) throws(StorageError) -> Request? {
    while !queue.isEmpty || cursor != nil || !closing.isEmpty {
      guard let item = queue.first else {
        if cursor == nil { swap(&queue, &closing) } else { try readBlock() }
        continue
      }
      if let request = request(for: item, now: file.info.origin.clusterTime(atMachineTime: now)) { return request }
      queue.removeFirst()
    }
    return nil
  }

  /// Nil if the item is skipped.
  private mutating func request(for item: Item, now: UInt64) -> Request? {
    let query = replaces ? "?replace=true" : ""
    switch item {
    case .epoch(let epoch): return post(epoch.map { "?epoch=\($0.rawValue)" } ?? "") { _, _ in }
    case .settings(let map, let json, let isProvisional):
      return post(isProvisional ? "?stage=first&replace=\(replaces)" : query) {
        $0.append(map: map, settings: json, to: &$1)
      }
    case .end: return post("?stage=last") { _, _ in }
    case .records(let records): return post(query) { $0.append(records: records, to: &$1) }
    case .results(let results):
      return post(query, hasResults: true) { writer, body in
        for (partition, bytes) in results { writer.append(results: bytes, of: partition, to: &body) }
      }
    case .log(let chunk, let isFirst):
      // Only its first chunk may replace a log. Once a chunk is not written, the rest is skipped.
      if isFirst { logResult = .written }
      if logResult == .kept { kept += chunk.count }
      if logResult == .failed { failed += chunk.count }
      guard logResult == .written else { return nil }
      return post(isFirst ? query : "", hasResults: chunk.base > 0) { $0.append(log: chunk, to: &$1) }
    case .value(let record, let isLegacy):
      if !record.isExpired(at: now) { return put(record, isLegacy: isLegacy, now: now) }
      expired += 1
      return nil
    case .check(let record, _): return Request(method: "GET", target: record.path, fields: ["If-None-Match: *"])
    }
  }

  /// A snapshot that contains only what `fill` appends.
  private func post(_ query: String, hasResults: Bool = false, _ fill: (inout SnapshotWriter, inout [UInt8]) -> Void)
    -> Request
  {
    var request = Request(method: "POST", target: "/v1/snapshot\(query)")
    let origin = file.info.origin
    var writer = SnapshotWriter(
      SnapshotOrigin(time: origin.time, machineTime: origin.machineTime, hasResults: hasResults), to: &request.body)
    fill(&writer, &request.body)
    writer.end(to: &request.body)
    return request
  }

  private func put(_ record: RecordView, isLegacy: Bool, now: UInt64) -> Request {
    let query =
      if record.hasExpiry {
        "?ttl=\(min(record.expiry - now, Self.maximumTimeToLive))ms"
      } else if !isLegacy {
        "?ttl=none"
      } else {
        expiringMaps.contains(Array(record.mapName.utf8)) ? "?ttl=\(Self.maximumTimeToLive)ms" : ""
      }
    var request = Request(method: "PUT", target: record.path + query, body: [UInt8](record.value))
    if !replaces { request.fields.append("If-None-Match: *") }
    if let type = record.contentTypeText { request.fields.append("Content-Type: \(type)") }
    return request
  }

  // MARK: Responses

  /// Takes the response to the current request. Returns false if it concerns the cluster or the token instead of the
  /// item: then the request stays the current one.
  package mutating func handle(status: Int, body: [UInt8]) -> Bool {
    guard let next = followUps(queue[0], status: status, body: body) else { return false }
    queue.replaceSubrange(0..<1, with: next)
    return true
  }

  private mutating func followUps(_ item: Item, status: Int, body: [UInt8]) -> [Item]? {
    let isRefused: Bool = Self.isRefusal(of: item, status: status, body: body)
    switch item {
    case .settings(let map, let json, isProvisional: true) where status == 400:
      // Nodes before 0.5.0 know no stages.
      return [.settings(map: map, json: json, isProvisional: false)]
    case .end: guard status == 200 || status == 400 else { return nil }
    case .epoch(let epoch):
      // Nodes of 0.2.0 can't raise revisions.
      if epoch != nil, status == 400 || status == 409 { return [.epoch(nil)] }
      guard status == 200 else { return nil }
      if epoch == nil { warnings.append("the cluster's revisions may be lower than those of the snapshot.") }
    case .value(let record, isLegacy: false) where status == 400 && !record.hasExpiry:
      return [.value(record, isLegacy: true)]
    case .value(let record, _) where isRefused && !replaces:
      // An earlier run may have written it, before its map got the mode `checked`.
      return [.check(record, refusal: problemDetail(body))]
    case .value where status == 200 || status == 201: written += 1
    case .value where status == 412, .check where status == 304: kept += 1
    case .check(_, let refusal):
      guard status < 500 else { return nil }
      report(item, refusal)
    case .records(let records) where isRefused && records.count > 1:
      return [.records(records.prefix(records.count / 2)), .records(records.dropFirst(records.count / 2))]
    case _ where isRefused: report(item, problemDetail(body))
    case .value: return nil
    case .settings, .records, .results, .log:
      guard status == 200, let counts = Self.counts(in: body) else { return nil }
      (written, kept, expired) = (written + counts.written, kept + counts.kept, expired + counts.expired)
      if case .log(let chunk, _) = item, counts.kept > 0 { keepLog(chunk.name) }
      if case .settings(let map, _, _) = item, counts.keptModes > 0 {
        warnings.append("map \(quoted(map)) keeps the mode replicated, since the snapshot's mode would hide its keys.")
      }
      if case .settings(let map, let json, isProvisional: true) = item {
        closing.insert(.settings(map: map, json: json, isProvisional: false), at: 0)
      }
    }
    return []
  }

  /// The settings that a map has kept can refuse an item too: `sync` without disks, and a quota.
  private static func isRefusal(of item: Item, status: Int, body: [UInt8]) -> Bool {
    if case .value = item, status == 409 { return true }
    // Only the message tells a full map from a full node.
    return itemRefusals.contains(status) || status == 507 && body.firstRange(of: "its quota".utf8) != nil
  }

  /// Skips the rest of a log that has other messages in the cluster.
  private mutating func keepLog(_ name: [UInt8]) {
    logResult = .kept
    guard warnings.count < Self.maximumWarnings else { return }
    warnings.append("log \(quoted(name)) has other messages, so the saved ones were skipped. --replace restores them.")
  }

  private mutating func report(_ item: Item, _ reason: String) {
    var (name, count) = ("", 1)
    switch item {
    case .epoch, .end: preconditionFailure("the request is not an item of the file")
    case .settings(let map, _, _): name = "settings of map \(quoted(map))"
    case .records(let records): name = records[records.startIndex].label
    case .value(let record, _), .check(let record, _): name = record.label
    case .results: (name, count) = ("results of idempotency keys", 0)
    case .log(let chunk, _):
      (name, count) = ("log \(quoted(chunk.name)) from position \(chunk.position)", max(1, chunk.count))
      logResult = .failed
    }
    failed += count
    refusals += 1
    if refusals <= Self.maximumWarnings { warnings.append("not restored: \(name): \(reason)") }
  }

  private static func counts(in body: [UInt8]) -> (written: Int, kept: Int, expired: Int, keptModes: Int)? {
    body.withUnsafeBytes { text in
      guard let document = try? JSONValue(validating: text), document.kind == .object else { return nil }
      var counts = (written: 0, kept: 0, expired: 0, keptModes: 0)
      var members = document.members()
      while let member = members.next() {
        let count = Int(member.value.integer ?? 0)
        if member.name.isString("written") { counts.written = count }
        if member.name.isString("kept") { counts.kept = count }
        if member.name.isString("expired") { counts.expired = count }
        if member.name.isString("kept_modes") { counts.keptModes = count }
      }
      return counts
    }
  }

  // MARK: Reading

  private mutating func readBlock() throws(StorageError) {
    guard let block = try cursor?.next() else {
      cursor = isFirstPass ? try file.blocks() : nil
      isFirstPass = false
      flushRecords()
      return flushResults()
    }
    if !isFirstPass { percent = cursor!.percent }
    guard filter.selects(block) else { return }
    switch block {
    case .records(var records):
      while let record = records.next() { if filter.selects(record) { add(record) } }
    case _ where isFirstPass: break
    case .map(let name, let settings):
      let timeToLive = JSONValue.string("ttl", in: settings) ?? "0"
      if timeToLive.contains(where: { $0.isNumber && $0 != "0" }) { expiringMaps.insert([UInt8](name)) }
      let mayRefuse: Bool = [#""quota""#, #""sync""#].contains { settings.firstRange(of: $0.utf8) != nil }
      queue.append(.settings(map: [UInt8](name), json: [UInt8](settings), isProvisional: mayRefuse))
    case .log(var chunk):
      if !isFounding { chunk.base = 0 }
      queue.append(.log(chunk, isFirst: chunk.name != lastLog))
      lastLog = chunk.name
    case .results(let partition, let bytes):
      guard isFounding else { return }
      results.append((partition, bytes))
      resultBytes += bytes.count
      if resultBytes >= Self.maximumBytes / 2 { flushResults() }
    }
  }

  private mutating func add(_ record: RecordView) {
    guard record.room <= Self.largestRecord else {
      let isChecked = file.info.modes[[UInt8](record.map)] == "checked"
      if isChecked == isFirstPass { queue.append(.value(record, isLegacy: false)) }
      return
    }
    guard !isFirstPass else { return }
    if record.room >= Self.largeRecord { flushRecords() }
    records.append(record)
    recordBytes += record.room
    if recordBytes >= Self.maximumBytes || records.count == Self.maximumRecords { flushRecords() }
  }

  private mutating func flushRecords() {
    if !records.isEmpty { queue.append(.records(records[...])) }
    (records, recordBytes) = ([], 0)
  }

  private mutating func flushResults() {
    if !results.isEmpty { queue.append(.results(results)) }
    (results, resultBytes) = ([], 0)
  }
}

private func quoted(_ name: some Collection<UInt8>) -> String {
  String(decoding: name.prefix(200), as: UTF8.self).debugDescription
}

extension RecordView {
  /// The name of its map as clients write it, without the mark of a mode.
  package var mapName: String { map.isEmpty ? "default" : String(decoding: map.drop { $0 < 32 }, as: UTF8.self) }

  fileprivate var label: String { "key \(quoted(key)) in map \(quoted(mapName.utf8))" }

  fileprivate var path: String {
    "/v1/maps/\(URLText.encode(mapName))/\(URLText.encode(String(decoding: key, as: UTF8.self)))"
  }

  /// The content type as in a header field; nil if there is none.
  fileprivate var contentTypeText: String? {
    if let text = contentTypeLiteral { return String(decoding: text, as: UTF8.self) }
    return contentTypeCode == 0 ? nil : "\(ContentType.spelling(of: contentTypeCode))"
  }
}
