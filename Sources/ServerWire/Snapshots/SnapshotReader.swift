import Wire

/// A block of a snapshot whose bytes are as they were written. It points into the snapshot.
package enum SnapshotBlock {
  /// A map's settings, as `PUT /v1/maps/{map}` takes them.
  case map(name: UnsafeRawBufferPointer, settings: UnsafeRawBufferPointer)
  /// Values of keys.
  case records(SnapshotRecords)
  /// Messages of a log.
  case log(LogPiece)
  /// Records that hold the results of a partition's writes with an idempotency key.
  case results(PartitionID, UnsafeRawBufferPointer)
}

/// Reads a snapshot that lies in memory as a whole, be that a file's. Everything is checked before it is shown.
package struct SnapshotReader {
  private let bytes: UnsafeRawBufferPointer
  /// How many bytes were read.
  package private(set) var offset = SnapshotLayout.headCount
  /// The checksum that the next one goes on from.
  private var last: UInt64
  /// When the snapshot began, in milliseconds since 1970.
  package var time: UInt64 { origin.time }
  package private(set) var origin: SnapshotOrigin
  private var modes = SnapshotModes()
  /// The log of the last block, and the position at which it should continue.
  private var lastLog: (name: [UInt8], next: UInt64) = ([], 0)
  /// Records of keys and messages so far.
  package private(set) var records: UInt64 = 0
  package private(set) var messages: UInt64 = 0
  /// What blocks so far said anew, unless all that is known.
  package private(set) var changes = SnapshotChanges()
  /// What all of them say, if that is known.
  private let allChanges: SnapshotChanges?

  /// Reads the head.
  ///
  /// - Parameter changes: what another reader of the same bytes found, to leave out all records that don't count.
  package init(_ bytes: UnsafeRawBufferPointer, without changes: SnapshotChanges? = nil) throws(SnapshotError) {
    func word(_ at: Int) -> UInt64 { UInt64(littleEndian: bytes.loadUnaligned(fromByteOffset: at, as: UInt64.self)) }
    guard !bytes.isEmpty else { throw .empty }
    let magic = withUnsafeBytes(of: SnapshotLayout.magic.littleEndian) { [UInt8]($0) }
    guard zip(bytes, magic).allSatisfy({ $0 == $1 }) else {
      // Whoever takes it for a text changes its line ends, or what is no character.
      throw bytes.prefix(12).firstRange(of: "kvd".utf8) == nil ? .foreign : .damaged(0)
    }
    guard bytes.count >= SnapshotLayout.headCount else { throw .truncated }
    last = word(24)
    guard last == xxh3(bytes.baseAddress, count: 24, seed: 0) else { throw .damaged(0) }
    guard 1...UInt64(SnapshotLayout.version) ~= word(8) else { throw .version(UInt32(truncatingIfNeeded: word(8))) }
    origin = SnapshotOrigin(time: word(16))
    self.bytes = bytes
    allChanges = changes
    guard word(8) > 1 else { return }
    let start = offset
    let (kind, payload) = try nextPayload()
    guard kind == .origin, payload.count == 16, word(offset - 8) & 0xFFFF_FFFF < 4 else { throw .damaged(start) }
    (origin.machineTime, origin.flags) = (word(offset - 16), word(offset - 8))
  }

  /// The next block; nil behind the last one, which must end the bytes.
  package mutating func next() throws(SnapshotError) -> SnapshotBlock? {
    while true {
      let start = offset
      let (kind, payload) = try nextPayload()
      if kind == .end {
        guard isEnd(payload, start), offset == bytes.count else { throw .damaged(start) }
        return nil
      }
      guard let block = kind == .changes ? changes(payload, start) : block(kind, payload) else { throw .damaged(start) }
      if case .log(let piece) = block, !counts(piece, at: start) { continue }
      return block
    }
  }

  /// Whether a piece of a log comes after the log's last gap, if the gaps are known. What precedes a gap was gone by
  /// the end of the snapshot.
  private mutating func counts(_ piece: LogPiece, at start: Int) -> Bool {
    if let allChanges { return start >= allChanges.logStarts[piece.name] ?? 0 }
    if piece.name == lastLog.name, piece.position != lastLog.next { changes.logStarts[piece.name] = start }
    lastLog = (piece.name, piece.position + UInt64(piece.count))
    return true
  }

  /// Steps over the next block, and verifies its checksum.
  private mutating func nextPayload() throws(SnapshotError) -> (SnapshotLayout.Kind, UnsafeRawBufferPointer) {
    let start = offset
    let headCount = SnapshotLayout.blockHeadCount
    guard bytes.count - start >= headCount else { throw .truncated }
    let first = UInt64(littleEndian: bytes.loadUnaligned(fromByteOffset: start, as: UInt64.self))
    let length = Int(first & 0xFFFF_FFFF)
    guard let kind = SnapshotLayout.Kind(rawValue: UInt32(first >> 32)), length >= headCount, length % 8 == 0 else {
      throw .damaged(start)
    }
    guard length <= bytes.count - start else { throw .truncated }
    let payload = UnsafeRawBufferPointer(rebasing: bytes[(start + headCount)..<(start + length)])
    var covered = payload.count
    if kind == .longRecord {
      guard let record = try? RecordView(checkingLayout: payload) else { throw .damaged(start) }
      covered = record.valueStart
    }
    let checksum = xxh3(payload.baseAddress, count: covered, seed: first ^ last)
    let written = UInt64(littleEndian: bytes.loadUnaligned(fromByteOffset: start + 8, as: UInt64.self))
    guard checksum == written else { throw .damaged(start) }
    last = checksum
    offset += length
    return (kind, payload)
  }

  /// All blocks of a snapshot that isn't long, with the records that count.
  package static func blocks(_ bytes: UnsafeRawBufferPointer) throws(SnapshotError) -> [SnapshotBlock] {
    var reader = try SnapshotReader(bytes)
    var blocks: [SnapshotBlock] = []
    while let block = try reader.next() { blocks.append(block) }
    guard !reader.changes.isEmpty else { return blocks }
    reader = try SnapshotReader(bytes, without: reader.changes)
    blocks = []
    while let block = try reader.next() { blocks.append(block) }
    return blocks
  }

  /// Whether the last block says what was read.
  private func isEnd(_ payload: UnsafeRawBufferPointer, _ start: Int) -> Bool {
    guard payload.count == 24 else { return false }
    return [records, messages, UInt64(start)].enumerated().allSatisfy { place, number in
      UInt64(littleEndian: payload.loadUnaligned(fromByteOffset: 8 * place, as: UInt64.self)) == number
    }
  }

  private mutating func block(_ kind: SnapshotLayout.Kind, _ payload: UnsafeRawBufferPointer) -> SnapshotBlock? {
    switch kind {
    case .map:
      guard payload.count >= 8 else { return nil }
      let sizes = UInt64(littleEndian: payload.loadUnaligned(as: UInt64.self))
      let (name, text) = (Int(sizes & 0xFFFF_FFFF), Int(sizes >> 32))
      guard RecordLayout.padded(8 + name + text) == payload.count else { return nil }
      let map = UnsafeRawBufferPointer(rebasing: payload[8..<8 + name])
      let settings = UnsafeRawBufferPointer(rebasing: payload[(8 + name)..<(8 + name + text)])
      modes.note(map: map, settings: settings)
      return .map(name: map, settings: settings)
    case .records, .longRecord:
      guard let count = SnapshotReader.count(payload), kind == .records || count == 1 else { return nil }
      records += count
      return .records(SnapshotRecords(RecordCursor(payload), allChanges, modes))
    case .log:
      guard let piece = LogPiece(payload), !piece.replaces, piece.base == 0 || origin.hasResults else { return nil }
      messages += UInt64(piece.count)
      return .log(piece)
    case .results:
      guard origin.hasResults, payload.count >= 8 else { return nil }
      let partition = UInt64(littleEndian: payload.loadUnaligned(as: UInt64.self))
      let results = UnsafeRawBufferPointer(rebasing: payload[8...])
      guard partition < partitionCount, SnapshotReader.count(results) != nil else { return nil }
      return .results(PartitionID(UInt16(partition)), results)
    case .changes, .end, .origin: return nil
    }
  }

  /// Reads and notes what is said anew, in a block that begins at `start`.
  private mutating func changes(_ payload: UnsafeRawBufferPointer, _ start: Int) -> SnapshotBlock? {
    guard payload.count >= 8, let base = bytes.baseAddress else { return nil }
    let first = UInt64(littleEndian: payload.loadUnaligned(as: UInt64.self))
    let payload = UnsafeRawBufferPointer(rebasing: payload[8...])
    guard first <= start, let count = SnapshotReader.count(payload, mayRemove: true) else { return nil }
    if allChanges == nil {
      if first > 0 { changes.noteVoid(from: base + Int(first), to: base + start) }
      var cursor = RecordCursor(payload)
      while let record = cursor.next() { changes.note(record) }
    }
    records += count
    return .records(SnapshotRecords(RecordCursor(payload), allChanges, modes))
  }

  /// How many records there are, if all are intact ones of keys, and of values unless they may be removals.
  private static func count(_ payload: UnsafeRawBufferPointer, mayRemove: Bool = false) -> UInt64? {
    var cursor = RecordCursor(payload)
    var count: UInt64 = 0
    while let record = cursor.next() {
      guard record.isPut || mayRemove && !record.isMessage, record.keyCount > 0, record.isIntact else { return nil }
      count += 1
    }
    return cursor.isAtEnd ? count : nil
  }
}
