/// A set of loop numbers from 0 to 255, as a bitmap.
@usableFromInline
package struct LoopSet: Equatable, Sendable {
  @usableFromInline var words: SIMD4<UInt64> = .zero

  /// The empty set.
  @inlinable package init() {}

  /// Whether it has no member.
  @inlinable package var isEmpty: Bool { words[0] | words[1] | words[2] | words[3] == 0 }

  /// Whether the number is a member.
  @inlinable package func contains(_ number: Int) -> Bool { words[number >> 6] & (1 &<< UInt64(number)) != 0 }

  /// Adds a number.
  @inlinable package mutating func insert(_ number: Int) { words[number >> 6] |= 1 &<< UInt64(number) }

  /// Removes a number.
  @inlinable package mutating func remove(_ number: Int) { words[number >> 6] &= ~(1 &<< UInt64(number)) }

  /// The lowest member that is at least `start`.
  @inlinable package func first(from start: Int) -> Int? {
    var (word, mask) = (start >> 6, UInt64.max &<< UInt64(start))
    while word < 4 {
      if case let bits = words[word] & mask, bits != 0 { return word &<< 6 &+ bits.trailingZeroBitCount }
      (word, mask) = (word &+ 1, .max)
    }
    return nil
  }

  /// The highest member that is less than `end`.
  @inlinable package func last(before end: Int) -> Int? {
    var (word, mask) = ((end - 1) >> 6, UInt64.max &>> UInt64(truncatingIfNeeded: -end))
    while word >= 0 {
      if case let bits = words[word] & mask, bits != 0 { return word &<< 6 &+ 63 &- bits.leadingZeroBitCount }
      (word, mask) = (word &- 1, .max)
    }
    return nil
  }

  /// Visits the members in ascending order.
  @inlinable package func visit(_ body: (Int) -> Void) {
    var start: Int = 0
    while let number = first(from: start) {
      body(number)
      start = number &+ 1
    }
  }
}
