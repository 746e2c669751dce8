import CommandSupport
import Reactor
import ServerWire
import Wire

/// Decodes the keys of a snapshot while it is downloaded.
///
/// A later block may amend or void the records of the current partition, so they are buffered until the next partition
/// begins.
struct SnapshotEntryStream {
  /// The partition that is being received.
  private(set) var partition = 0
  private(set) var isComplete = false

  private let map: [UInt8]?
  private let prefix: [UInt8]
  /// Bytes of an incomplete block, and its offset in the snapshot.
  private var input: [UInt8] = []
  private var offset = 0
  private var checksum: UInt64 = 0
  /// When the snapshot began, by the cluster's clock in milliseconds, and by the monotonic clock in nanoseconds.
  private var clusterTime: UInt64 = 0
  private let startTime = Clock.monotonic()
  /// The maps that have settings, by the hash of their names.
  private var maps: [UInt64: (modeMark: UInt8, hasDefaultTTL: Bool)] = [:]
  /// The selected records of the current partition.
  private var records = PartitionRecords()

  /// Selects keys by map and prefix.
  init(map: String?, prefix: String) {
    self.map = map.map { Array($0.utf8) }
    self.prefix = Array(prefix.utf8)
  }

  private static var damaged: ClientFailure { ClientFailure(description: "the node sent a damaged snapshot.") }

  /// Takes the next bytes of the snapshot.
  mutating func consume(_ bytes: [UInt8], emit: (Entry) throws -> Void) throws {
    var buffer = exchange(&input, with: [])
    buffer += bytes
    let start = offset
    try buffer.withUnsafeBytes { bytes in
      while let count = try read(bytes.part(offset - start..<bytes.count), emit) { offset += count }
    }
    buffer.removeFirst(offset - start)
    input = buffer
  }

  /// Reads the head or a block and returns its size, or nil if it is incomplete.
  private mutating func read(_ bytes: UnsafeRawBufferPointer, _ emit: (Entry) throws -> Void) throws -> Int? {
    guard offset > 0 else {
      guard bytes.count >= SnapshotLayout.headCount else { return nil }
      guard bytes.word(0) == SnapshotLayout.magic else { throw Self.damaged }
      guard bytes.word(8) <= SnapshotLayout.version else {
        throw ClientFailure(description: "the node's snapshot format is too new. Use a newer version of kvd.")
      }
      (clusterTime, checksum) = (bytes.word(16), bytes.word(24))
      return SnapshotLayout.headCount
    }
    guard bytes.count >= SnapshotLayout.blockHeadCount else { return nil }
    let length = Int(bytes.word(0) & 0xFFFF_FFFF)
    guard let kind = SnapshotLayout.Kind(rawValue: UInt32(bytes.word(0) >> 32)), !isComplete,
      length >= SnapshotLayout.blockHeadCount
    else { throw Self.damaged }
    guard length <= bytes.count else { return nil }
    let payload = bytes.part(SnapshotLayout.blockHeadCount..<length)
    var covered = payload.count
    if kind == .longRecord {
      guard let record = try? RecordView(checking: payload) else { throw Self.damaged }
      covered = record.valueStart
    }
    checksum = xxh3(payload.baseAddress, count: covered, seed: bytes.word(0) ^ checksum)
    guard checksum == bytes.word(8) else { throw Self.damaged }
    try read(kind, payload, emit)
    return length
  }

  private mutating func read(
    _ kind: SnapshotLayout.Kind, _ payload: UnsafeRawBufferPointer, _ emit: (Entry) throws -> Void
  ) throws {
    switch kind {
    case .map: try readSettings(payload)
    case .records, .longRecord: try add(payload, isAmendment: false, emit)
    case .changes:
      guard payload.count >= 8 else { throw Self.damaged }
      let voidStart = payload.word(0)
      if voidStart > 0 { records.discard(from: Int(clamping: voidStart)) }
      try add(payload.part(8..<payload.count), isAmendment: true, emit)
    case .end:
      try flush(emit)
      isComplete = true
    case .log, .origin, .results: break
    }
  }

  private mutating func readSettings(_ payload: UnsafeRawBufferPointer) throws {
    guard payload.count >= 8 else { throw Self.damaged }
    let nameEnd = 8 + Int(payload.word(0) & 0xFFFF_FFFF)
    let end = nameEnd + Int(payload.word(0) >> 32)
    guard end <= payload.count else { throw Self.damaged }
    let settings = MapSettingsReport(try? JSONValue(validating: payload.part(nameEnd..<end)))
    let mark =
      settings.mode == "cache" ? RecordLayout.cacheMark : settings.mode == "atomic" ? RecordLayout.atomicMark : 0
    maps[Self.hash(payload.part(8..<nameEnd))] = (mark, settings.timeToLive > 0)
  }

  private static func hash(_ name: UnsafeRawBufferPointer) -> UInt64 {
    xxh3(name.baseAddress, count: name.count, seed: 0)
  }

  /// Buffers the selected records of a block, which all belong to one partition.
  private mutating func add(
    _ payload: UnsafeRawBufferPointer, isAmendment: Bool, _ emit: (Entry) throws -> Void
  ) throws {
    var cursor = RecordCursor(payload)
    if let first = cursor.next(), case let current = Int(PartitionID(hash: first.hash).rawValue), current != partition {
      try flush(emit)
      partition = current
    }
    let isIntact = records.add(payload, at: offset, isAmendment: isAmendment) { [map, prefix] record in
      (map.map { record.plainMap.name.isEqual(to: $0) } ?? true) && prefix.withUnsafeBytes(record.key.hasPrefix)
    }
    guard isIntact else { throw Self.damaged }
  }

  private mutating func flush(_ emit: (Entry) throws -> Void) throws {
    let now = clusterTime + (Clock.monotonic() - startTime) / 1_000_000
    try records.forEachLatest { record in
      guard record.isPut, !record.isExpired(at: now) else { return }
      let settings = maps.isEmpty ? nil : maps[Self.hash(record.plainMap.name)]
      // A map that has changed its mode may still store the hidden keys of the old one.
      guard settings?.modeMark ?? 0 == record.plainMap.modeMark else { return }
      let ttl = record.hasExpiry ? record.expiry - now : settings?.hasDefaultTTL == true ? 0 : nil
      try emit(Entry(record, ttl: ttl))
    }
    records.discard(from: 0)
  }
}

extension Entry {
  init(_ record: RecordView, ttl: UInt64?) {
    let type =
      record.contentTypeLiteral ?? UnsafeRawBufferPointer(literal: ContentType.spelling(of: record.contentTypeCode))
    self.init(map: record.plainMap.name, key: record.key, value: record.value, contentType: type, ttl: ttl)
  }
}

extension RecordView {
  /// The map's name as clients write it, and the byte that marks its mode or 0.
  fileprivate var plainMap: (name: UnsafeRawBufferPointer, modeMark: UInt8) {
    guard let first = map.first else { return (UnsafeRawBufferPointer(literal: "default"), 0) }
    return first < 32 ? (map.part(1..<mapCount), first) : (map, 0)
  }
}

extension UnsafeRawBufferPointer {
  fileprivate func word(_ offset: Int) -> UInt64 {
    UInt64(littleEndian: loadUnaligned(fromByteOffset: offset, as: UInt64.self))
  }
}
