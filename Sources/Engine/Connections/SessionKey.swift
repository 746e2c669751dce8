import Wire

/// An idempotency key that names a client's session, and acknowledges the results of its earlier writes.
///
/// It consists of `kvd~`, 12 bytes that identify the session, and 8 bytes each of sequence and floor. Any suffix
/// distinguishes writes with the same sequence, such as those of a batch.
package struct SessionKey {
  /// The first 16 bytes.
  let session: SIMD2<UInt64>
  /// 0 in a marker, which only carries the floor.
  let sequence: UInt64
  /// All writes with a lower sequence are acknowledged.
  let floor: UInt64

  static var count: Int { 32 }

  /// Returns nil for an ordinary key.
  @inline(__always)
  package init?(_ key: UnsafeRawBufferPointer) {
    guard key.count >= Self.count, let bytes: UnsafeRawPointer = key.baseAddress,
      Text.equals(bytes.assumingMemoryBound(to: UInt8.self), 4, "kvd~")
    else { return nil }
    session = bytes.loadUnaligned(as: SIMD2<UInt64>.self)
    sequence = Self.sequence(of: key)
    floor = UInt64(bigEndian: bytes.loadUnaligned(fromByteOffset: 24, as: UInt64.self))
    if floor == 0 { return nil }
  }

  /// Whether the sequence is 1, in binary or as text.
  @inline(__always) var opensSession: Bool { sequence == 1 || sequence == 0x3030_3030_3030_3031 }

  /// - Precondition: the key is a session key.
  @inline(__always)
  static func sequence(of key: UnsafeRawBufferPointer) -> UInt64 {
    UInt64(bigEndian: key.baseAddress.unsafelyUnwrapped.loadUnaligned(fromByteOffset: 16, as: UInt64.self))
  }

  /// A hash of the bytes that differ among the keys of one session, which has a table of its own. Returns nil for an
  /// ordinary key, and if the suffix is longer than a word.
  @inline(always)
  static func hash(_ key: UnsafeRawBufferPointer, seed: UInt64) -> UInt64? {
    guard key.count <= count + 8, let fields: SessionKey = SessionKey(key) else { return nil }
    func mix(_ state: UInt64, _ word: UInt64) -> UInt64 {
      let (high, low): (UInt64, UInt64) = (state ^ word).multipliedFullWidth(by: 0x9E37_79B9_7F4A_7C15)
      return high ^ low
    }
    let tail: UInt64 = key.baseAddress.unsafelyUnwrapped.loadUnaligned(fromByteOffset: key.count &- 8, as: UInt64.self)
    return mix(mix(mix(seed, fields.sequence), fields.floor), tail)
  }

  /// The bytes of a marker.
  static func marker(of session: SIMD2<UInt64>, floor: UInt64) -> SIMD4<UInt64> {
    SIMD4(lowHalf: session, highHalf: SIMD2(0, floor.bigEndian))
  }
}
