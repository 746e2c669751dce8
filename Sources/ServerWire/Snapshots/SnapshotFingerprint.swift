import Wire

/// Hashes the data of a snapshot that passes in chunks: settings, keys and messages, with their revisions.
///
/// The result does not depend on when the snapshot was taken, or on how its records are divided into blocks.
package struct SnapshotFingerprint {
  /// The sum of the hashes of all items so far.
  package private(set) var value: UInt64 = 0
  /// The start of the current block, and its bytes that have yet to arrive.
  private var block: [UInt8] = []
  private var remaining: Int = SnapshotLayout.headCount
  /// The kind of that block; nil while its head is incomplete.
  private var kind: SnapshotLayout.Kind?
  /// From the head of the snapshot.
  private var time: UInt64?
  private var lastLog: [UInt8] = []

  package init() {}

  /// Takes the next bytes. Checksums are not verified.
  package mutating func consume(_ bytes: UnsafeRawBufferPointer) {
    var offset: Int = 0
    while offset < bytes.count {
      let count: Int = min(remaining, bytes.count - offset)
      let kept: Int = kind == .longRecord ? min(count, RecordLayout.headerCount - block.count) : count
      block += UnsafeRawBufferPointer(rebasing: bytes[offset..<offset + kept])
      (offset, remaining) = (offset + count, remaining - count)
      if remaining == 0 { exchange(&block, with: []).withUnsafeBytes { complete($0) } }
    }
  }

  private mutating func complete(_ bytes: UnsafeRawBufferPointer) {
    remaining = SnapshotLayout.blockHeadCount
    if time == nil {
      time = Self.word(bytes, at: 16)
    } else if let kind = kind.take() {
      add(kind, bytes)
    } else {
      let head: UInt64 = Self.word(bytes, at: 0)
      kind = SnapshotLayout.Kind(rawValue: UInt32(head >> 32)) ?? .end
      remaining = max(0, Int(head & 0xFFFF_FFFF) - bytes.count)
    }
  }

  private mutating func add(_ kind: SnapshotLayout.Kind, _ payload: UnsafeRawBufferPointer) {
    switch kind {
    case .map, .changes: add(payload)
    case .records: add(records: payload)
    // The expiry of a long value is recomputed for each snapshot, so only its revision and time are stable.
    case .longRecord: add(UnsafeRawBufferPointer(rebasing: payload.dropFirst(8)))
    case .log:
      guard var chunk = LogPiece(payload) else { return }
      chunk.records.withUnsafeBytes { add(records: $0) }
      if !chunk.groupChunk.isEmpty { chunk.groupChunk.withUnsafeBytes { add($0) } }
      guard exchange(&lastLog, with: chunk.name) != chunk.name else { return }
      (chunk.records, chunk.count, chunk.base) = ([], 0, 0)
      chunk.bytes.withUnsafeBytes { add($0) }
    // The error of the cluster's clock determines what the expiries mean.
    case .origin: if payload.count >= 8 { value &+= Self.word(payload, at: 0) &- time! }
    case .results, .end: break
    }
  }

  /// A record's header has its revision, and a checksum of the rest.
  private mutating func add(records: UnsafeRawBufferPointer) {
    var cursor = RecordCursor(records)
    while let record = cursor.next() {
      add(UnsafeRawBufferPointer(start: record.base, count: RecordLayout.headerCount))
    }
  }

  private mutating func add(_ bytes: UnsafeRawBufferPointer) {
    value &+= xxh3(bytes.baseAddress, count: bytes.count, seed: 0)
  }

  private static func word(_ bytes: UnsafeRawBufferPointer, at offset: Int) -> UInt64 {
    UInt64(littleEndian: bytes.loadUnaligned(fromByteOffset: offset, as: UInt64.self))
  }
}
