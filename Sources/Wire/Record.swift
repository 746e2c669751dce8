import CXXHash

/// What a record does to its key.
@frozen public enum RecordKind: UInt8, Sendable {
  /// The key now has this value.
  case put = 1
  /// The key is gone: a client deleted it.
  case remove = 2
  /// The key is gone: its time to live ran out.
  case expire = 3
  /// The key is gone: memory was short and it had not been used.
  case evict = 4
  /// A message of an ordered log, whose name stands for the map's. The key is its position: u64, little-endian.
  case message = 5
}

/// The layout of a record. The bytes are the same on the wire, in the log and in a snapshot. Little-endian.
///
/// ```
///  0  u32  length: bytes of the whole record, without the padding that aligns the next one
///  4  u32  checksum: low half of XXH3 over bytes 8 ..< value start, seeded with XXH3 of the value
///  8  u32  epoch
/// 12  u48  offset
/// 18  u48  time: milliseconds since 1970 when the owner took the write
/// 24  u16  key length
/// 26  u8   map name length, 0 for the map "default"
/// 27  u8   kind (low 3 bits) | flags
/// 28  u64  expiry, milliseconds since 1970                      if flag 0x80
///     u8   content type: a code of ContentType, or 255          if flag 0x40
///     u8+n length and bytes of the content type                 if that code is 255
///     map name, key, value
/// ```
///
/// The fixed part has only 28 bytes, and the expiry is optional, because the target for memory is 1.5 times the raw
/// bytes at 16-byte keys and 100-byte values. The checksum is seeded with the value's hash, so a large value can be
/// hashed while it arrives, before its epoch and offset are known. Fields are read when they are asked for, never
/// decoded ahead.
public enum RecordLayout {
  /// Bytes of the fixed header.
  @inlinable public static var headerCount: Int { 28 }
  /// Records start at multiples of this in a log segment.
  @inlinable public static var alignment: Int { 8 }
  @inlinable package static var kindMask: UInt8 { 0x07 }
  /// The bits of byte 27 that the writer may use.
  @inlinable package static var flagMask: UInt8 { 0x38 }
  /// Of a record that repeats a value to give it another expiry: see `RecordView.isTouched`.
  @inlinable package static var isTouched: UInt8 { 0x20 }
  @inlinable package static var hasExpiry: UInt8 { 0x80 }
  @inlinable package static var hasContentType: UInt8 { 0x40 }
  @inlinable package static var literalContentType: UInt8 { 255 }
  /// The map's name of results of appends; see `RecordView.isAppendResult`.
  @inlinable package static var appendMark: UInt8 { 0x03 }
  /// The map's name under which a log is found.
  @inlinable package static var logMark: UInt8 { 0x02 }
  /// The same of the states of consumer groups, and of their other records.
  @inlinable package static var groupMark: UInt8 { 0x05 }
  @inlinable package static var groupPartMark: UInt8 { 0x06 }
  /// In front of the name of a map that is a cache.
  @inlinable package static var cacheMark: UInt8 { 0x01 }
  /// In front of the name of a map whose keys are all in one partition.
  @inlinable package static var atomicMark: UInt8 { 0x04 }
  /// The flag of a record that the next offset's belongs to: a log has both or neither.
  @inlinable package static var isContinued: UInt8 { 0x10 }
  /// The most bytes between the fixed header and the map name.
  @inlinable package static var maximumExtras: Int { 8 + 2 + 255 }

  /// The room a record of `length` bytes takes in a segment.
  @inlinable package static func padded(_ length: Int) -> Int { (length &+ 7) & ~7 }
}

/// The hash of a key: XXH3_64 of map name and key together, seeded with the length of the map name.
///
/// For the map "default" (name length 0) this is the plain XXH3_64 of the key, so a client that knows the ring needs to
/// know nothing of maps. The top ten bits choose the partition, the low bits the place in its table. Where the name
/// begins with `RecordLayout.atomicMark`, the top ten bits are those of the name's own hash.
@inlinable @inline(__always)
package func keyHash(_ mapAndKey: UnsafeRawPointer, count: Int, mapCount: Int) -> UInt64 {
  let hash = kvd_xxh3_key(mapAndKey, count, UInt64(truncatingIfNeeded: mapCount))
  guard mapCount > 0, mapAndKey.load(as: UInt8.self) == RecordLayout.atomicMark else { return hash }
  return hashInMap(hash, mapAndKey, mapCount)
}

/// The hash of a key whose partition is that of its map.
@usableFromInline @inline(never)
func hashInMap(_ hash: UInt64, _ map: UnsafeRawPointer, _ mapCount: Int) -> UInt64 {
  let own: UInt64 = 1 << 54 - 1
  return kvd_xxh3_key(map, mapCount, UInt64(truncatingIfNeeded: mapCount)) & ~own | hash & own
}
