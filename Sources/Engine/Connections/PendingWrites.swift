/// The keys of a connection's unanswered writes, as a Bloom filter.
///
/// Writes always pass through the queue of their partition. A read may bypass it and use this node's copy, unless its
/// key is in here. A false positive only sends a read to the partition's owner.
struct PendingWrites {
  /// Insertions since the filter was last empty.
  private var count: Int = 0
  /// Two generations, so that a connection that always has pending writes does not saturate the filter.
  private var newer: InlineArray<8, UInt64> = InlineArray(repeating: 0)
  private var older: InlineArray<8, UInt64> = InlineArray(repeating: 0)
  /// The last request of the older generation.
  private var boundary: UInt64 = 0

  @inline(__always) var isEmpty: Bool { count == 0 }
  /// Reads expire the filter too.
  @inline(__always) var isExpiryDue: Bool { count & 31 == 31 }

  @inline(__always)
  mutating func insert(_ hash: UInt64) {
    newer[Self.word(hash)] |= Self.bits(hash)
    count &+= 1
  }

  @inline(__always)
  func contains(_ hash: UInt64) -> Bool {
    (newer[Self.word(hash)] | older[Self.word(hash)]) & Self.bits(hash) == Self.bits(hash)
  }

  /// Forgets answered writes.
  ///
  /// - Parameter pending: the numbers of the requests that may have unanswered writes; nil if there are none.
  mutating func expire(pending: ClosedRange<UInt64>?) {
    guard let pending else {
      self = PendingWrites()
      return
    }
    guard pending.lowerBound > boundary else { return }
    (older, newer, boundary) = (newer, InlineArray(repeating: 0), pending.upperBound)
  }

  @inline(__always) private static func word(_ hash: UInt64) -> Int { Int(hash &>> 28 & 7) }
  @inline(__always) private static func bits(_ hash: UInt64) -> UInt64 { 1 &<< (hash &>> 16) | 1 &<< (hash &>> 22) }
}
