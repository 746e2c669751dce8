/// Changes of a map, as a node that watches it asks for them and gets them: the value of a `readChanges`, and what its
/// result begins with. Little-endian.
///
/// ```
///  0  u32  feed: which sequence of changes the number belongs to; 0 for none
///  4  u32  flags: 1 all there is was told; of a request, 2 to be told the offsets, and not to wait;
///          4 stubs; 8 one record: see `hasStubs` and `wantsRecord`; 16 and 32: see `keyspace`
///  8  u64  number of the change that comes next in the feed
/// 16  u32  how many offsets follow
/// 20  u32  how many records follow them, each padded
/// 24       offsets: u64 each: offset u48, partition u14, two flags
/// ```
package struct ChangePage {
  /// Which partition's log is known how far.
  package struct Place {
    /// As it is written.
    package let rawValue: UInt64

    package init(_ partition: Int, _ offset: UInt64, resets: Bool = false, isAsOf: Bool = false) {
      rawValue = offset & Place.end | UInt64(partition) << 48 | (resets ? 1 << 63 : 0) | (isAsOf ? 1 << 62 : 0)
    }
    init(rawValue: UInt64) { self.rawValue = rawValue }

    /// The offset that stands for the end of a log, wherever that is.
    package static var end: UInt64 { 0xFFFF_FFFF_FFFF }
    /// Its number, below `partitionCount` where a node wrote it.
    package var partition: Int { Int(rawValue >> 48 & 0x3FFF) }
    /// The last record that is known, or was looked at.
    package var offset: UInt64 { rawValue & Place.end }
    /// Of a second one for a partition that is being read from its beginning: removals up to here needn't be told.
    package var isAsOf: Bool { rawValue >> 62 & 1 == 1 }
    /// Whether what follows is all that the partition has.
    package var resets: Bool { rawValue >> 63 == 1 }
  }

  /// Which sequence the number belongs to.
  package var feed: UInt32 = 0
  /// Whether nothing more is known.
  package var isWhole = false
  /// Of a request: whether to answer at once, with offsets.
  package var wantsPlaces = false
  /// Of a request: a large value may be left out. Of a result: it was, and the last record ends where its value begins.
  /// Nodes up to 0.2.0 ignore the flag and send whole records.
  package var hasStubs = false
  /// Of a request: the result is to be the whole record at the only place, instead of a page.
  package var wantsRecord = false
  /// Of a result: where the map's mode keeps its keys, from 1 to 3. When this changes, all keys of before are hidden.
  /// Nodes up to 0.2.0 send 0.
  package var keyspace: UInt8 = 0
  /// The change that comes next.
  package var next: UInt64 = 0
  /// How far logs are known.
  package var places: [Place] = []
  /// Records that follow.
  package var count = 0

  /// Bytes before the offsets.
  package static var headCount: Int { 24 }
  /// Bytes before the records.
  package var recordsStart: Int { ChangePage.headCount + 8 * places.count }

  package init() {}

  /// Reads what `bytes` makes; nil if it isn't whole, or names a partition that there isn't.
  package init?(_ bytes: UnsafeRawBufferPointer) {
    guard bytes.count >= ChangePage.headCount, let base = bytes.baseAddress else { return nil }
    func word(_ offset: Int) -> UInt32 {
      UInt32(littleEndian: base.loadUnaligned(fromByteOffset: offset, as: UInt32.self))
    }
    feed = word(0)
    isWhole = word(4) & 1 != 0
    wantsPlaces = word(4) & 2 != 0
    hasStubs = word(4) & 4 != 0
    wantsRecord = word(4) & 8 != 0
    keyspace = UInt8(word(4) >> 4 & 3)
    next = UInt64(littleEndian: base.loadUnaligned(fromByteOffset: 8, as: UInt64.self))
    let number = Int(word(16))
    count = Int(word(20))
    guard number <= 2 * partitionCount, bytes.count >= ChangePage.headCount + 8 * number else { return nil }
    places = (0..<number).map {
      let at = ChangePage.headCount + 8 * $0
      return Place(rawValue: UInt64(littleEndian: base.loadUnaligned(fromByteOffset: at, as: UInt64.self)))
    }
    guard places.allSatisfy({ $0.partition < partitionCount }) else { return nil }
  }

  /// Writes an offset for each partition, as marks and cursors have them: seven bits a byte, the lowest first, and the
  /// eighth bit in all but the last one (LEB128).
  package static func append(_ offsets: [UInt64], to bytes: inout [UInt8]) {
    for offset in offsets {
      var rest = offset
      while rest >= 0x80 {
        bytes.append(UInt8(truncatingIfNeeded: rest) | 0x80)
        rest >>= 7
      }
      bytes.append(UInt8(rest))
    }
  }

  /// Reads what `append` has written, but no offset beyond `most`; nil for anything else.
  package static func offsets(_ bytes: ArraySlice<UInt8>, most: UInt64 = Place.end) -> [UInt64]? {
    var offsets: [UInt64] = []
    var (offset, shift) = (UInt64(0), UInt64(0))
    for byte in bytes {
      offset |= UInt64(byte & 0x7F) << shift
      shift += 7
      guard byte < 0x80 else { continue }
      offsets.append(min(offset, most))
      (offset, shift) = (0, 0)
    }
    return offsets.count == partitionCount && shift == 0 ? offsets : nil
  }

  /// Changes the number of the change that comes next, in memory that has a page.
  package static func setNext(_ next: UInt64, in bytes: UnsafeRawBufferPointer) {
    guard bytes.count >= headCount, let base = bytes.baseAddress else { return }
    UnsafeMutableRawPointer(mutating: base).storeBytes(of: next.littleEndian, toByteOffset: 8, as: UInt64.self)
  }

  /// All but the records.
  package var bytes: [UInt8] {
    var bytes = [UInt8](repeating: 0, count: recordsStart)
    bytes.withUnsafeMutableBytes {
      let base = $0.baseAddress!
      let flags: UInt32 = (isWhole ? 1 : 0) | (wantsPlaces ? 2 : 0) | (hasStubs ? 4 : 0) | (wantsRecord ? 8 : 0)
      base.storeBytes(of: feed.littleEndian, as: UInt32.self)
      base.storeBytes(of: (flags | UInt32(keyspace) << 4).littleEndian, toByteOffset: 4, as: UInt32.self)
      base.storeBytes(of: next.littleEndian, toByteOffset: 8, as: UInt64.self)
      base.storeBytes(of: UInt32(places.count).littleEndian, toByteOffset: 16, as: UInt32.self)
      base.storeBytes(of: UInt32(count).littleEndian, toByteOffset: 20, as: UInt32.self)
      for (index, place) in places.enumerated() {
        let offset = ChangePage.headCount + 8 * index
        base.storeBytes(of: place.rawValue.littleEndian, toByteOffset: offset, as: UInt64.self)
      }
    }
    return bytes
  }
}
