/// Chance as an argument: SplitMix64 (Steele, Lea and Flood 2014). The process seeds it from the kernel, a simulator
/// from its seed.
package struct Chance: RandomNumberGenerator, Sendable {
  private var state: UInt64

  package init(seed: UInt64) { state = seed }

  package mutating func next() -> UInt64 {
    state &+= 0x9E37_79B9_7F4A_7C15
    var z = state
    z = (z ^ (z >> 30)) &* 0xBF58_476D_1CE4_E5B9
    z = (z ^ (z >> 27)) &* 0x94D0_49BB_1331_11EB
    return z ^ (z >> 31)
  }

  /// A number from 0 to below `bound`; 0 if that is 0. The bias is below bound / 2^64.
  package mutating func below(_ bound: UInt64) -> UInt64 { bound == 0 ? 0 : next().multipliedFullWidth(by: bound).high }

  /// A number from 0 to below `bound`.
  package mutating func below(_ bound: Int) -> Int { Int(below(UInt64(bound))) }

  /// True with this probability in thousandths.
  package mutating func permille(_ probability: Int) -> Bool { below(1000) < probability }

  /// A fresh 128-bit id.
  package mutating func drawID() -> (high: UInt64, low: UInt64) { (next() | 1, next()) }
}
