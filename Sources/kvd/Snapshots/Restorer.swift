import Glibc
import KVClientCore
import Wire

/// Writes a snapshot into a cluster: short snapshots of its own, one request each, and long values by themselves. Every
/// request may be repeated.
struct Restorer {
  /// A node, as `host:port`.
  let address: String
  let replaces: Bool
  /// Records that were written, that were left out because there is something else, and that have expired.
  private(set) var written = 0
  private(set) var kept = 0
  private(set) var expired = 0
  /// Records that go with the next request, and how many.
  private var pending: [UInt8] = []
  private var pendingCount = 0
  /// The log that came last, and whether the cluster has another one of that name.
  private var log: [UInt8] = []
  private var isLogKept = false
  /// Maps whose values get a time to live if they are put without one.
  private var mortalMaps: Swift.Set<[UInt8]> = []
  private var wasReached = false

  /// Bytes and records of a request: few enough that nobody else waits long for a node that writes them.
  private static var mostBytes: Int { 256 << 10 }
  private static var mostRecords: Int { 2_000 }
  /// Bytes from which on a record goes by itself, and the most that a node surely takes as a snapshot: its names and
  /// heads beside them.
  private static var longValue: Int { 64 << 10 }
  private static var longestValue: Int { (1 << 20) - (1 << 10) }
  /// The longest time to live, in milliseconds.
  private static var longestLife: Int64 { 1_000_000_000_000_000 }

  init(address: String, replaces: Bool) {
    self.address = address
    self.replaces = replaces
  }

  /// What became of it.
  var summary: String {
    "\(written) written" + (kept > 0 ? ", \(kept) kept as they were" : "") + (expired > 0 ? ", \(expired) expired" : "")
  }

  mutating func restore(_ snapshot: borrowing SnapshotFile) throws(ClientFailure) {
    var restorer = self
    try snapshot.forEachBlock { (block) throws(ClientFailure) in try restorer.write(block) }
    try restorer.flush()
    self = restorer
  }

  private mutating func write(_ block: SnapshotBlock) throws(ClientFailure) {
    switch block {
    case .map(let name, let settings):
      if Restorer.hasTimeToLive(settings) { mortalMaps.insert([UInt8](name)) }
      try send { $0.append(map: [UInt8](name), settings: [UInt8](settings), to: &$1) }
    case .records(var records):
      while let record = records.next() { try write(record) }
    case .log(let piece): try write(piece)
    }
  }

  private mutating func write(_ record: RecordView) throws(ClientFailure) {
    if record.room > Restorer.longestValue { return try put(record) }
    if record.room >= Restorer.longValue { try flush() }
    pending += UnsafeRawBufferPointer(start: record.base, count: record.room)
    pendingCount += 1
    if pending.count >= Restorer.mostBytes || pendingCount == Restorer.mostRecords { try flush() }
  }

  private mutating func flush() throws(ClientFailure) {
    guard pendingCount > 0 else { return }
    let (records, count) = (pending, pendingCount)
    (pending, pendingCount) = ([], 0)
    try send { writer, text in
      records.withUnsafeBytes { writer.append(records: $0, count: count, to: &text) }
    }
  }

  /// A piece of a log. The log may give way to the first one only; if it stays as it is, the others are left out.
  private mutating func write(_ piece: LogPiece) throws(ClientFailure) {
    let isFirst = piece.name != log
    if isFirst { (log, isLogKept) = (piece.name, false) }
    guard !isLogKept else {
      kept += piece.count
      return
    }
    let before = kept
    try send(replaces: replaces && isFirst) { $0.append(log: piece, to: &$1) }
    isLogKept = kept > before
  }

  // MARK: Requests

  /// Sends a snapshot that has only this.
  private mutating func send(
    replaces: Bool? = nil, _ fill: (inout SnapshotWriter, inout [UInt8]) -> Void
  ) throws(ClientFailure) {
    var text: [UInt8] = []
    var writer = SnapshotWriter(time: 0, to: &text)
    fill(&writer, &text)
    writer.end(to: &text)
    let query = replaces ?? self.replaces ? "?replace=true" : ""
    let answer = try request("POST", "/v1/snapshot\(query)", text, [])
    guard answer.status == 200, let counts = Restorer.counts(answer.body) else { throw refusal(answer) }
    written += counts.written
    kept += counts.kept
    expired += counts.expired
  }

  /// Puts a long value.
  private mutating func put(_ record: RecordView) throws(ClientFailure) {
    var now = timespec()
    clock_gettime(CLOCK_REALTIME, &now)
    let left = Int64(clamping: record.expiry) - Int64(now.tv_sec) * 1_000 - Int64(now.tv_nsec) / 1_000_000
    guard !record.hasExpiry || left > 0 else {
      expired += 1
      return
    }
    var name = String(decoding: record.map, as: UTF8.self)
    if let first = name.utf8.first, first < 32 { name.removeFirst() }
    let key = Target.encode(String(decoding: record.key, as: UTF8.self))
    let path = "/v1/maps/\(name.isEmpty ? "default" : name)/\(key)"
    var fields = replaces ? [] : ["If-None-Match: *"]
    if let type = record.contentTypeText { fields.append("Content-Type: \(type)") }
    // What was kept for ever outlives everybody, whatever its map says.
    let isMortal = record.hasExpiry || mortalMaps.contains(Array(name.utf8))
    let life = record.hasExpiry ? min(left, Restorer.longestLife) : Restorer.longestLife
    let answer = try request("PUT", path + (isMortal ? "?ttl=\(life)ms" : ""), [UInt8](record.value), fields)
    switch answer.status {
    case 200, 201: written += 1
    case 412: kept += 1
    default: throw refusal(answer)
    }
  }

  /// Asks until a node answers that has the answer.
  private mutating func request(
    _ method: String, _ path: String, _ body: [UInt8], _ fields: [String]
  ) throws(ClientFailure) -> HTTPResponse {
    do {
      let target = try Target("http://\(address)\(path)")
      let answer = try Retry.untilAnswered(wasReached: wasReached) {
        try target.request(method, body: body, fields: fields)
      }
      wasReached = true
      return answer
    } catch {
      throw ClientFailure(description: "\(error)")
    }
  }

  private func refusal(_ answer: HTTPResponse) -> ClientFailure {
    ClientFailure(
      description: "\(address): \(String(decoding: answer.body, as: UTF8.self))\n\(summary) before that. "
        + "Run this again to write the rest.")
  }

  private static func hasTimeToLive(_ settings: UnsafeRawBufferPointer) -> Bool {
    guard let document = try? JSONValue(validating: settings), document.kind == .object else { return false }
    var members = document.members()
    while let member = members.next() {
      var text: [UInt8] = []
      guard member.name.isString("ttl"), member.value.string(into: &text) else { continue }
      return text.withUnsafeBufferPointer { text in
        text.baseAddress.map { Text.parseDuration($0, text.count) != 0 } ?? false
      }
    }
    return false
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
  /// The content type as a header field says it; nil if there is none.
  fileprivate var contentTypeText: String? {
    if let text = contentTypeLiteral { return String(decoding: text, as: UTF8.self) }
    guard contentTypeCode != 0 else { return nil }
    return "\(ContentType.spelling(of: contentTypeCode))"
  }
}
