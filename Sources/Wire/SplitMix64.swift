/// SplitMix64 (Steele, Lea and Flood 2014): small, fast, and the same sequence for a seed on every platform. It is not
/// cryptographically secure.
@frozen public struct SplitMix64: RandomNumberGenerator, Sendable {
  @usableFromInline var state: UInt64

  /// Any seed is valid.
  @inlinable package init(seed: UInt64) { state = seed }

  /// The next 64 random bits.
  @inlinable @inline(__always)
  public mutating func next() -> UInt64 {
    state &+= 0x9E37_79B9_7F4A_7C15
    var z = state
    z = (z ^ (z >> 30)) &* 0xBF58_476D_1CE4_E5B9
    z = (z ^ (z >> 27)) &* 0x94D0_49BB_1331_11EB
    return z ^ (z >> 31)
  }

  /// A number in `0..<bound`, or 0 if the bound is 0. The bias is below bound / 2^64 (Lemire 2019, without rejection).
  @inlinable @inline(__always)
  package mutating func below(_ bound: UInt64) -> UInt64 { bound == 0 ? 0 : next().multipliedFullWidth(by: bound).high }

  /// A number in `0..<bound`, or 0 if the bound is 0.
  @inlinable package mutating func below(_ bound: Int) -> Int { Int(below(UInt64(bound))) }

  /// A number in `0..<1`.
  @inlinable @inline(__always)
  package mutating func unit() -> Double { Double(next() >> 11) * 0x1p-53 }

  /// True with a probability in thousandths.
  package mutating func permille(_ probability: Int) -> Bool { below(1000) < probability }

  /// A 128-bit identifier that is not zero.
  package mutating func drawID() -> (high: UInt64, low: UInt64) { (next() | 1, next()) }
}
