import ServerWire
import Wire

/// A map's name, and its settings in JSON.
typealias MapDefinition = (name: [UInt8], json: [UInt8])

/// Receives the data that is read from journals and snapshots.
protocol DataSink {
  /// - Parameter expiryShift: milliseconds to add to the record's expiry, if it has one.
  mutating func add(_ record: RecordView, expiryShift: Int64) throws
  mutating func add(_ chunk: LogPiece) throws
}

/// Writes the data as a snapshot.
struct SnapshotSink: DataSink {
  private var writer: SnapshotWriter
  private let output: ([UInt8]) throws -> Void
  /// Blocks that have not been written yet, and the records of the next one.
  private var blocks: [UInt8]
  private var records: [UInt8] = []
  private var recordCount: Int = 0

  private static var blockBytes: Int { 256 << 10 }

  init(_ origin: SnapshotOrigin, maps: [MapDefinition], output: @escaping ([UInt8]) throws -> Void) {
    var head: [UInt8] = []
    writer = SnapshotWriter(origin, to: &head)
    for map in maps { writer.append(map: map.name, settings: map.json, to: &head) }
    (blocks, self.output) = (head, output)
  }

  mutating func add(_ record: RecordView, expiryShift: Int64) throws {
    let start: Int = records.count
    records += [UInt8](repeating: 0, count: RecordLayout.padded(record.writtenCount(hasValue: true)))
    records.withUnsafeMutableBytes { bytes in
      let target: UnsafeMutableRawPointer = bytes.baseAddress! + start
      record.writeAsWritten(to: target, hasValue: true)
      guard expiryShift != 0, record.hasExpiry else { return }
      let (copy, expiry): (RecordView, UInt64) = (RecordView(target), record.expiry &+ UInt64(bitPattern: expiryShift))
      target.storeBytes(of: expiry.littleEndian, toByteOffset: RecordLayout.headerCount, as: UInt64.self)
      RecordLayout.seal(
        target, valueStart: copy.valueStart, value: copy.value.baseAddress, valueCount: copy.value.count)
    }
    recordCount += 1
    if records.count >= Self.blockBytes { try flush() }
  }

  mutating func add(_ chunk: LogPiece) throws {
    try flush()
    writer.append(log: chunk, to: &blocks)
  }

  mutating func finish() throws {
    try flush()
    writer.end(to: &blocks)
    try flush()
  }

  private mutating func flush() throws {
    if recordCount > 0 { records.withUnsafeBytes { writer.append(records: $0, count: recordCount, to: &blocks) } }
    try output(blocks)
    (blocks, records, recordCount) = ([], [], 0)
  }
}

/// Counts the data.
struct CountingSink: DataSink {
  /// By the name of the map, and of the log.
  private(set) var keys: [String: Int] = [:]
  private(set) var messages: [String: Int] = [:]
  /// The cluster's time of the newest record.
  private(set) var lastWrite: UInt64 = 0
  private var modes = SnapshotModes()

  init(maps: [MapDefinition]) {
    for map in maps {
      keys[String(decoding: map.name, as: UTF8.self)] = 0
      map.name.withUnsafeBytes { name in map.json.withUnsafeBytes { modes.note(map: name, settings: $0) } }
    }
  }

  mutating func add(_ record: RecordView, expiryShift: Int64) {
    if modes.shows(record) { keys[record.mapName, default: 0] += 1 }
    lastWrite = max(lastWrite, record.time &+ UInt64(bitPattern: expiryShift))
  }

  mutating func add(_ chunk: LogPiece) {
    // A deleted log leaves such a chunk.
    guard chunk.count > 0 || chunk.position > 1 || chunk.limits != (0, 0, 0) else { return }
    messages[String(decoding: chunk.name, as: UTF8.self), default: 0] += chunk.count
    chunk.withLastMessage { lastWrite = max(lastWrite, $0.time) }
  }
}
