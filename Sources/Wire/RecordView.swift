import CXXHash

/// Why bytes from outside are not a record.
public enum RecordError: Error, Equatable, Sendable {
  /// Fewer bytes than the record's own length says, or than any record has.
  case truncated
  /// A length or kind that no record has.
  case malformed
  /// The bytes changed since they were written.
  case checksum
}

/// A record in memory: a pointer whose fields are read in place.
///
/// The bytes must not move while the view is used. A view into a store is valid until the store's next mutating call,
/// unless the record's segment is pinned.
@frozen public struct RecordView {
  /// Where the record starts.
  public let base: UnsafeRawPointer

  /// A view of bytes that are known to be a whole record.
  @inlinable @inline(__always)
  package init(_ base: UnsafeRawPointer) { self.base = base }

  @inlinable @inline(__always)
  func u64(_ offset: Int) -> UInt64 {
    UInt64(littleEndian: base.loadUnaligned(fromByteOffset: offset, as: UInt64.self))
  }
  @inlinable @inline(__always)
  func u32(_ offset: Int) -> UInt32 {
    UInt32(littleEndian: base.loadUnaligned(fromByteOffset: offset, as: UInt32.self))
  }
  @inlinable @inline(__always)
  func u8(_ offset: Int) -> UInt8 { base.load(fromByteOffset: offset, as: UInt8.self) }

  /// Bytes of the whole record without padding.
  @inlinable @inline(__always) public var length: Int { Int(u32(0)) }
  /// Bytes the record takes in a log segment.
  @inlinable @inline(__always) package var room: Int { RecordLayout.padded(length) }
  @inlinable public var checksum: UInt32 { u32(4) }
  @inlinable @inline(__always) public var epoch: Epoch { Epoch(u32(8)) }
  @inlinable @inline(__always) public var offset: Offset { Offset(u64(12) & 0xFFFF_FFFF_FFFF) }
  /// Milliseconds since 1970 when the owner took the write.
  @inlinable public var time: UInt64 { u64(18) & 0xFFFF_FFFF_FFFF }
  @inlinable @inline(__always) public var keyCount: Int {
    Int(UInt16(littleEndian: base.loadUnaligned(fromByteOffset: 24, as: UInt16.self)))
  }
  /// 0 for the map "default".
  @inlinable @inline(__always) public var mapCount: Int { Int(u8(26)) }
  @inlinable @inline(__always) package var kindAndFlags: UInt8 { u8(27) }
  /// Precondition: `RecordView(checking:)` has accepted the record, or this process has written it.
  @inlinable public var kind: RecordKind {
    switch kindAndFlags & RecordLayout.kindMask {
    case 1: .put
    case 2: .remove
    case 3: .expire
    case 4: .evict
    default: .message
    }
  }
  /// Whether it gives its key a value.
  @inlinable @inline(__always) package var isPut: Bool { kindAndFlags & RecordLayout.kindMask == 1 }
  /// Whether it is a message of an ordered log.
  @inlinable @inline(__always) package var isMessage: Bool { kindAndFlags & RecordLayout.kindMask == 5 }
  /// Whether the record of the next offset belongs to it; see `RecordLayout.isContinued`.
  @inlinable @inline(__always) package var isContinued: Bool { kindAndFlags & RecordLayout.isContinued != 0 }
  /// Whether it has a value, be that empty.
  @inlinable package var hasValue: Bool { isPut || isMessage }
  /// The three flag bits that the writer may use.
  @inlinable package var flags: UInt8 { kindAndFlags & RecordLayout.flagMask }
  @inlinable @inline(__always) package var hasExpiry: Bool { kindAndFlags & RecordLayout.hasExpiry != 0 }

  /// Milliseconds since 1970 from which on the record counts as absent; 0 for never.
  @inlinable @inline(__always) public var expiry: UInt64 { hasExpiry ? u64(RecordLayout.headerCount) : 0 }
  /// Whether the record's time to live has run out at `now`.
  @inlinable @inline(__always)
  package func isExpired(at now: UInt64) -> Bool { hasExpiry && u64(RecordLayout.headerCount) <= now }

  /// Where the content type would start.
  @inlinable @inline(__always) var contentTypeStart: Int { RecordLayout.headerCount &+ (hasExpiry ? 8 : 0) }

  /// The code of the content type; 0 when none is stored, 255 when `contentTypeLiteral` has it.
  @inlinable @inline(__always) public var contentTypeCode: UInt8 {
    kindAndFlags & RecordLayout.hasContentType == 0 ? 0 : u8(contentTypeStart)
  }
  /// The content type as stored, if it has no code.
  @inlinable public var contentTypeLiteral: UnsafeRawBufferPointer? {
    guard contentTypeCode == RecordLayout.literalContentType else { return nil }
    let start = contentTypeStart
    return UnsafeRawBufferPointer(start: base + start + 2, count: Int(u8(start + 1)))
  }

  /// Bytes before the map name.
  @inlinable @inline(__always)
  package var prefixCount: Int {
    let bits = kindAndFlags
    if bits & (RecordLayout.hasExpiry | RecordLayout.hasContentType) == 0 { return RecordLayout.headerCount }
    let start = contentTypeStart
    if bits & RecordLayout.hasContentType == 0 { return start }
    return u8(start) == RecordLayout.literalContentType ? start &+ 2 &+ Int(u8(start &+ 1)) : start &+ 1
  }

  /// The map name; the key's bytes follow it immediately.
  @inlinable @inline(__always) public var map: UnsafeRawBufferPointer {
    UnsafeRawBufferPointer(start: base + prefixCount, count: mapCount)
  }
  /// The key's bytes, without the map's name.
  @inlinable @inline(__always) public var key: UnsafeRawBufferPointer {
    UnsafeRawBufferPointer(start: base + prefixCount + mapCount, count: keyCount)
  }
  /// Bytes of the record before its value.
  @inlinable @inline(__always) package var valueStart: Int { prefixCount &+ mapCount &+ keyCount }
  /// The value's bytes; empty for a tombstone.
  @inlinable @inline(__always) public var value: UnsafeRawBufferPointer {
    let start = valueStart
    return UnsafeRawBufferPointer(start: base + start, count: length &- start)
  }
  /// The whole record, as it is sent to a replica.
  @inlinable public var bytes: UnsafeRawBufferPointer { UnsafeRawBufferPointer(start: base, count: length) }
  /// The hash of the record's map and key.
  @inlinable @inline(__always) package var hash: UInt64 {
    keyHash(base + prefixCount, count: mapCount &+ keyCount, mapCount: mapCount)
  }

  /// The result of an append to an ordered log: under a map's name that no client writes, one byte.
  @inlinable package var isAppendResult: Bool { mapCount == 1 && map[0] == RecordLayout.appendMark }
  /// Whether it is in the partition of a log, whatever its own hash: such a result, or a record of a consumer group.
  @inlinable package var isBesideLog: Bool {
    mapCount == 1
      && (map[0] == RecordLayout.appendMark || map[0] == RecordLayout.groupMark || map[0] == RecordLayout.groupPartMark)
  }
  /// Whether it may be in a partition's log. Messages and what is kept beside them are where their log's name belongs.
  @inlinable @inline(__always) package func mayBelong(to partition: PartitionID) -> Bool {
    isMessage || isBesideLog || PartitionID(hash: hash) == partition
  }

  /// The token of this write, given the partition whose log holds it.
  @inlinable @inline(__always) package func revision(in partition: PartitionID) -> Revision {
    Revision(partition: partition, epoch: epoch, offset: offset)
  }

  /// Whether this record is of this map and key.
  @inlinable @inline(__always)
  package func matches(
    map: UnsafeRawPointer, mapCount wantedMap: Int, key: UnsafeRawPointer, keyCount wantedKey: Int
  ) -> Bool {
    guard keyCount == wantedKey && mapCount == wantedMap else { return false }
    let start = base + prefixCount
    return bytesEqual(start + wantedMap, key, wantedKey) && (wantedMap == 0 || bytesEqual(start, map, wantedMap))
  }
}

extension RecordView {
  /// The record at the start of `buffer`, whose bytes come from outside (another node, a snapshot). All lengths are
  /// checked against the buffer, and the checksum is verified.
  public init(checking buffer: UnsafeRawBufferPointer) throws(RecordError) {
    try self.init(checkingLayout: buffer)
    guard isIntact else { throw .checksum }
  }

  /// The same without a look at the checksum, for records that are read and not kept.
  @usableFromInline package init(checkingLayout buffer: UnsafeRawBufferPointer) throws(RecordError) {
    guard let base = buffer.baseAddress, buffer.count >= RecordLayout.headerCount else { throw .truncated }
    self.init(base)
    let length = self.length
    guard length >= RecordLayout.headerCount, length <= buffer.count else { throw .truncated }
    let start = try checkedValueStart(length)
    guard hasValue ? start <= length : start == length else { throw .malformed }
  }

  /// As `init(checkingLayout:)`, for a record that is followed by its padding. Most records are puts without a
  /// content type, which are checked inline.
  @inlinable @inline(__always)
  package init?(checkingPadded buffer: UnsafeRawBufferPointer) {
    guard let base = buffer.baseAddress, buffer.count >= RecordLayout.headerCount else { return nil }
    self.init(base)
    guard room <= buffer.count else { return nil }
    if isPut, kindAndFlags & RecordLayout.hasContentType == 0 {
      guard valueStart <= length else { return nil }
    } else if (try? RecordView(checkingLayout: buffer)) == nil {
      return nil
    }
  }

  /// The message at the start of `buffer`, with its padding, or nil if there is no whole one; no look at the checksum.
  @inlinable @inline(__always)
  package init?(checkingMessage buffer: UnsafeRawBufferPointer) {
    guard let base = buffer.baseAddress, buffer.count >= RecordLayout.headerCount else { return nil }
    self.init(base)
    guard room <= buffer.count, isMessage else { return nil }
    // Nearly all have neither a content type nor a time to live.
    let start = RecordLayout.headerCount &+ mapCount &+ keyCount
    let isPlain = kindAndFlags & (RecordLayout.hasContentType | RecordLayout.hasExpiry) == 0
    if isPlain && keyCount == 8 && mapCount > 0 && start <= length { return }
    guard (try? RecordView(checkingLayout: buffer)) != nil else { return nil }
  }

  /// The start of a record whose bytes come from outside: all that it has before its value. The checksum isn't
  /// verified.
  package init(checkingStart buffer: UnsafeRawBufferPointer) throws(RecordError) {
    guard let base = buffer.baseAddress, buffer.count >= RecordLayout.headerCount else { throw .truncated }
    self.init(base)
    let start = try checkedValueStart(buffer.count)
    guard start == buffer.count, hasValue ? length >= start : length == start else { throw .malformed }
  }

  /// Where the value starts, if the kind is known and the content type is sound and within the first `limit` bytes.
  private func checkedValueStart(_ limit: Int) throws(RecordError) -> Int {
    guard RecordKind(rawValue: kindAndFlags & RecordLayout.kindMask) != nil else { throw .malformed }
    var start = contentTypeStart
    if kindAndFlags & RecordLayout.hasContentType != 0 {
      guard start < limit else { throw .malformed }
      if u8(start) == RecordLayout.literalContentType {
        guard start + 1 < limit else { throw .malformed }
        start += 1 + Int(u8(start + 1))
      } else if u8(start) == 0 {
        throw .malformed
      }
      start += 1
    }
    guard !isMessage || keyCount == 8 && mapCount > 0 else { throw .malformed }
    return start + mapCount + keyCount
  }

  /// Whether the checksum is right. The lengths must have been checked before.
  @inlinable @inline(__always) public var isIntact: Bool {
    let start = valueStart
    return checksum == UInt32(truncatingIfNeeded: kvd_xxh3_pair(base + 8, start &- 8, base + start, length &- start))
  }
}
