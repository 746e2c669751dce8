import Wire

/// Messages of an ordered log that follow each other, and what that keeps: in a snapshot, and in the operation that
/// writes them into a cluster. Little-endian.
///
/// ```
///  0  u64  position of the first message; where the log goes on if there is none
///  8  u64  messages that the log keeps at most; 0 for no limit
/// 16  u64  their age at most, in milliseconds
/// 24  u64  their bytes at most
/// 32  u16  bytes of the log's name
/// 34  u16  flags: 1 to remove what the log has now, never in a snapshot; 2 if there is a base; 4 if the log
///          has groups; 8 if a chunk of them replaces the records
/// 36  u32  messages
/// 40       the name, padded; a u64 base, if any; then the records of the messages, each padded
/// ```
package struct LogPiece: Sendable {
  /// The position of the first message, from 1 and below 2^48.
  package var position: UInt64 = 1
  /// What is kept at most: messages, their age in milliseconds, and their bytes; 0 for no limit.
  package var limits: (messages: UInt64, age: UInt64, bytes: UInt64) = (0, 0, 0)
  /// Whether the log is to have nothing else.
  package var replaces = false
  /// What the log adds to positions internally, which is part of its readers' cursors. Only final snapshots keep it.
  package var base: UInt64 = 0
  /// The log's name.
  package var name: [UInt8]
  /// How many messages there are.
  package var count = 0
  /// Their records, each padded. The keys in them have no meaning.
  package var records: [UInt8] = []
  /// Whether the log has consumer groups. Its last pieces then have a chunk of those instead of messages.
  package var hasGroups: Bool = false
  package var groupChunk: [UInt8] = []

  /// Bytes before the name.
  private static var headCount: Int { 40 }
  /// The most bytes that a piece of one message has more than that message: its head, the record's, and names.
  package static var maximumExtra: Int { 1_024 }

  /// The partition that holds the log.
  package var partition: PartitionID {
    ([RecordLayout.logMark] + name).withUnsafeBytes {
      PartitionID(hash: keyHash($0.baseAddress!, count: $0.count, mapCount: 1))
    }
  }

  package init(name: [UInt8]) { self.name = name }

  /// Reads what `bytes` makes; nil if it isn't that, or has anything but sound messages. Their checksums aren't looked
  /// at.
  package init?(_ bytes: UnsafeRawBufferPointer) {
    guard bytes.count >= LogPiece.headCount else { return nil }
    func word(_ at: Int) -> UInt64 { UInt64(littleEndian: bytes.loadUnaligned(fromByteOffset: at, as: UInt64.self)) }
    let sizes = word(32)
    let nameCount = Int(sizes & 0xFFFF)
    let hasBase = sizes >> 16 & 2 != 0
    let start = RecordLayout.padded(LogPiece.headCount + nameCount) + (hasBase ? 8 : 0)
    guard word(0) > 0, word(0) >> 48 == 0, sizes >> 16 & 0xFFFF < 16, start <= bytes.count else { return nil }
    base = hasBase ? word(start - 8) : 0
    guard base >> 48 == 0, (base > 0) == hasBase else { return nil }
    position = word(0)
    limits = (word(8), word(16), word(24))
    replaces = sizes >> 16 & 1 == 1
    name = [UInt8](bytes[LogPiece.headCount..<LogPiece.headCount + nameCount])
    count = Int(sizes >> 32)
    hasGroups = sizes >> 16 & 4 != 0
    if sizes >> 16 & 8 != 0 {
      guard count == 0, start < bytes.count else { return nil }
      groupChunk = [UInt8](bytes[start...])
      return
    }
    var cursor = RecordCursor(UnsafeRawBufferPointer(rebasing: bytes[start...]))
    var found = 0
    while let record = cursor.next() {
      guard record.isMessage else { return nil }
      found += 1
    }
    guard cursor.isAtEnd, found == count else { return nil }
    records = [UInt8](bytes[start...])
  }

  /// Makes it the empty piece that follows.
  package mutating func removeMessages() { (position, count, records) = (position + UInt64(count), 0, []) }

  /// Calls `body` if there are messages.
  package func withLastMessage(_ body: (RecordView) -> Void) {
    records.withUnsafeBytes { bytes in
      var (cursor, last): (RecordCursor, RecordView?) = (RecordCursor(bytes), nil)
      while let message = cursor.next() { last = message }
      if let last { body(last) }
    }
  }

  /// As it is written.
  package var bytes: [UInt8] {
    var bytes: [UInt8] = []
    let flags: UInt64 = [groupChunk.count > 0, hasGroups, base > 0, replaces].reduce(0) { $0 << 1 | ($1 ? 1 : 0) }
    let sizes = UInt64(name.count) | flags << 16 | UInt64(count) << 32
    for word in [position, limits.messages, limits.age, limits.bytes, sizes] {
      withUnsafeBytes(of: word.littleEndian) { bytes += $0 }
    }
    bytes += name
    while bytes.count % RecordLayout.alignment != 0 { bytes.append(0) }
    if base > 0 { withUnsafeBytes(of: base.littleEndian) { bytes += $0 } }
    return bytes + records + groupChunk
  }
}

/// Reads records that lie one behind the other, each padded with zeros.
package struct RecordCursor {
  private var rest: UnsafeRawBufferPointer

  package init(_ bytes: UnsafeRawBufferPointer) { rest = bytes }

  /// Whether all bytes were read.
  package var isAtEnd: Bool { rest.isEmpty }

  /// The next record, if there is one whose layout is sound. Its checksum isn't looked at.
  package mutating func next() -> RecordView? {
    guard let record = try? RecordView(checkingLayout: rest), record.room <= rest.count, record.hasSoundType else {
      return nil
    }
    for at in record.length..<record.room where rest[at] != 0 { return nil }
    rest = UnsafeRawBufferPointer(rebasing: rest[record.room...])
    return record
  }
}

extension RecordView {
  /// Whether its content type may stand in a header field. A record that was touched is written as if it weren't.
  fileprivate var hasSoundType: Bool {
    if isTouched { return false }
    if let text = contentTypeLiteral { return !text.isEmpty && text.allSatisfy { $0 >= 0x20 && $0 <= 0x7E } }
    return contentTypeCode <= ContentType.last
  }
}
