import CommandSupport
import KVClientCore
import ServerWire
import Wire

/// Stores entries in batches. Every request can be retried, and of two entries for one key the later one wins.
///
/// A batch is sent as a small snapshot, which carries any content type and needs no parsing. That requires version
/// 0.3.0 and a token for all maps, and would bypass `sync` and the workers of checked maps. In those cases entries go
/// through `POST /v1/batch`, or one by one if that cannot express them.
final class EntryWriter {
  private(set) var written = 0
  /// Entries that were not written because their keys exist.
  private(set) var skipped = 0
  /// The first line that was added but is not confirmed.
  private(set) var firstPendingLine: Int?
  /// Receives the entries that the node rejects.
  var onRejection: (_ line: Int, _ reason: String) -> Void = { _, _ in }

  private struct MapState {
    /// Milliseconds; 0 for none.
    var defaultTTL: UInt64 = 0
    var needsBatch = false
    /// Why the map cannot be written.
    var refusal: String?
  }

  private struct Pending {
    /// The record's expiry is its time to live.
    let record: RecordView
    let hash: UInt64
    let line: Int
    let hasDefaultTTL: Bool
    let needsBatch: Bool

    var entry: Entry { Entry(record, ttl: record.hasExpiry || hasDefaultTTL ? record.expiry : nil) }
  }

  private let node: NodeAddress
  private let replaces: Bool
  private let syncs: Bool
  private var acceptsSnapshots = false
  /// By the hash of the name.
  private var maps: [UInt64: MapState] = [:]
  private var pending: [Pending] = []
  private let storage = UnsafeMutableRawPointer.allocate(byteCount: EntryWriter.batchSize.bytes, alignment: 8)
  private var storedBytes = 0

  /// Large enough to amortize a request, and small enough not to delay a node's other clients much.
  private static var batchSize: (entries: Int, bytes: Int) { (4096, 640 << 10) }
  /// Larger entries get a request of their own.
  private static var maximumRecord: Int { 60 << 10 }
  private static var maximumCachedMaps: Int { 100_000 }
  /// Milliseconds. A PUT cannot opt out of its map's default time to live, but it can ask for 31,000 years.
  private static var longestTTL: UInt64 { 1_000_000_000_000_000 }
  /// Statuses that may be caused by a single entry.
  private static var entryErrors: [Int] { [400, 403, 409, 413, 414, 415, 422, 431] }

  /// Connects to the node to find out what it supports.
  init(node: NodeAddress, replaces: Bool, syncs: Bool) throws {
    self.node = node
    self.replaces = replaces
    self.syncs = syncs
    let response = try postSnapshot([], wasReached: false)
    if response.status == 401 { throw response.failure(from: node.authority) }
    acceptsSnapshots = response.status == 200 && !syncs
  }

  deinit { storage.deallocate() }

  func add(_ entry: Entry, line: Int) throws {
    var entry = entry
    firstPendingLine = firstPendingLine ?? line
    let map = try state(of: entry.map)
    if let refusal = map.refusal { return onRejection(line, refusal) }
    if entry.ttl == nil || entry.ttl == 0 { entry.ttl = map.defaultTTL == 0 ? nil : entry.ttl ?? map.defaultTTL }
    let size = RecordLayout.headerCount + RecordLayout.maximumExtras + entry.map.count + entry.key.count
    let maximumSize = RecordLayout.padded(size + entry.value.count)
    let isLarge = maximumSize > Self.maximumRecord
    if isLarge || pending.count == Self.batchSize.entries || storedBytes + maximumSize > Self.batchSize.bytes {
      try flush()
      firstPendingLine = line
    }
    guard !isLarge else { return try put(entry, line: line) }
    let record = store(entry)
    pending.append(
      Pending(
        record: record, hash: record.hash, line: line, hasDefaultTTL: map.defaultTTL > 0, needsBatch: map.needsBatch))
  }

  /// Sends all pending entries.
  func flush() throws {
    let entries = distinctEntries()
    if acceptsSnapshots { try sendSnapshot(entries.filter { !$0.needsBatch }[...]) }
    try sendBatches(entries.filter { $0.needsBatch || !acceptsSnapshots })
    let duplicates = pending.count - entries.count
    if replaces { written += duplicates } else { skipped += duplicates }
    pending.removeAll(keepingCapacity: true)
    (storedBytes, firstPendingLine) = (0, nil)
  }

  private func state(of map: UnsafeRawBufferPointer) throws -> MapState {
    let hash = xxh3(map.baseAddress, count: map.count, seed: 0)
    if let state = maps[hash] { return state }
    let response = try MapSettingsReport.request(map.string, at: node, wasReached: true)
    var state = MapState()
    if Self.entryErrors.contains(response.status) {
      state.refusal = response.failure(from: node.authority).description
    } else {
      let settings = try response.readJSON(from: node.authority) { MapSettingsReport($0["settings"]) }
      (state.defaultTTL, state.needsBatch) = (settings.timeToLive, settings.mode == "checked" || settings.syncs)
    }
    if maps.count == Self.maximumCachedMaps { maps = [:] }
    maps[hash] = state
    return state
  }

  /// Copies an entry into the storage, as a record.
  private func store(_ entry: Entry) -> RecordView {
    let map = entry.map.isEqual(to: "default") ? .empty : entry.map
    let head = RecordHead(
      kind: .put, epoch: Epoch(0), offset: Offset(0), time: 0, expiry: entry.ttl ?? 0,
      contentType: Self.recordType(entry.contentType))
    let valueStart = head.prefixCount + map.count + entry.key.count
    let length = valueStart + entry.value.count
    let base = storage + storedBytes
    base.storeBytes(of: 0, toByteOffset: RecordLayout.padded(length) - 8, as: UInt64.self)
    head.write(to: base, length: length, mapCount: map.count, keyCount: entry.key.count)
    func copy(_ bytes: UnsafeRawBufferPointer, to offset: Int) {
      if let source = bytes.baseAddress { (base + offset).copyMemory(from: source, byteCount: bytes.count) }
    }
    copy(map, to: head.prefixCount)
    copy(entry.key, to: head.prefixCount + map.count)
    copy(entry.value, to: valueStart)
    RecordLayout.seal(base, valueStart: valueStart, value: base + valueStart, valueCount: entry.value.count)
    storedBytes += RecordLayout.padded(length)
    return RecordView(base)
  }

  private static func recordType(_ text: UnsafeRawBufferPointer) -> RecordContentType {
    guard let start = text.text, !text.isEqual(to: Entry.binaryType) else { return RecordContentType() }
    let code = ContentType.code(start, text.count)
    return code == ContentType.literal ? RecordContentType(literal: text) : RecordContentType(code: code)
  }

  /// The entry that takes effect for each key. Sorting by hash also groups them by partition, which nodes write faster.
  private func distinctEntries() -> [Pending] {
    let prefersLater = replaces
    // Records are stored in the order of the input, whereas one line may hold several.
    let sorted = pending.sorted {
      $0.hash != $1.hash ? $0.hash < $1.hash : ($0.record.base > $1.record.base) == prefersLater
    }
    var entries: [Pending] = []
    entries.reserveCapacity(sorted.count)
    for next in sorted {
      if let last = entries.last, last.hash == next.hash, last.record.map.elementsEqual(next.record.map),
        last.record.key.elementsEqual(next.record.key)
      {
        continue
      }
      entries.append(next)
    }
    return entries
  }

  // MARK: Requests

  private func postSnapshot(_ records: [RecordView], wasReached: Bool = true) throws -> HTTPResponse {
    var body: [UInt8] = []
    body.reserveCapacity(records.reduce(256) { $0 + $1.room })
    // A snapshot from the far future has not aged, so its expiries are times to live whatever the clocks say. This
    // origin needs format 2, which nodes before 0.3.0 reject.
    var writer = SnapshotWriter(SnapshotOrigin(time: 0, machineTime: UInt64(Int64.max)), to: &body)
    if !records.isEmpty { writer.append(records: records[...], to: &body) }
    writer.end(to: &body)
    let target = try node.target("/v1/snapshot?replace=\(replaces)")
    return try Retry.untilAnswered(wasReached: wasReached) { try target.request("POST", body: body) }
  }

  /// Finds rejected entries by bisection.
  private func sendSnapshot(_ entries: ArraySlice<Pending>) throws {
    guard let first = entries.first else { return }
    let response = try postSnapshot(entries.map(\.record))
    guard Self.entryErrors.contains(response.status), response.status != 403 else {
      return try response.readJSON(from: node.authority) { counts in
        written += Int(counts["written"]?.integer ?? 0)
        skipped += Int(counts["kept"]?.integer ?? 0)
      }
    }
    guard entries.count > 1 else { return onRejection(first.line, problemDetail(response.body)) }
    try sendSnapshot(entries.prefix(entries.count / 2))
    try sendSnapshot(entries.dropFirst(entries.count / 2))
  }

  private func sendBatches(_ entries: [Pending]) throws {
    var (operations, lines): ([[UInt8]], [Int]) = ([], [])
    for item in entries {
      let entry = item.entry
      var operation = JSONObjectWriter()
      operation.bytes.reserveCapacity(item.record.length + 64)
      operation.add("op", "put")
      operation.add("map", utf8: entry.map)
      operation.add("key", utf8: entry.key)
      operation.add(ttl: entry.ttl)
      operation.add(sync: syncs)
      if !replaces { operation.add("if-none-match", "*") }
      guard operation.addBatchValue(of: entry) else {
        try put(entry, line: item.line)
        continue
      }
      operations.append(operation.line())
      lines.append(item.line)
    }
    try BatchSender(node: node).send(operations) { index, status, detail in count(status, detail, line: lines[index]) }
  }

  private func put(_ entry: Entry, line: Int) throws {
    let query = (entry.ttl.map { "?ttl=\($0 == 0 ? Self.longestTTL : $0)ms" } ?? "").addingSync(syncs)
    let target = try node.target("\(mapPath(entry.map.string))/\(URLText.encode(entry.key.string))\(query)")
    let fields = ["Content-Type: \(entry.contentType.string)"] + (replaces ? [] : ["If-None-Match: *"])
    let body = [UInt8](entry.value)
    let response = try Retry.untilAnswered(wasReached: true) { try target.request("PUT", body: body, fields: fields) }
    guard response.status < 500, response.status != 401 else { throw response.failure(from: node.authority) }
    count(response.status, response.failure(from: node.authority).description, line: line)
  }

  private func count(_ status: Int, _ detail: String, line: Int) {
    switch status {
    case 200..<300: written += 1
    case 412 where !replaces: skipped += 1
    default: onRejection(line, detail)
    }
  }
}
