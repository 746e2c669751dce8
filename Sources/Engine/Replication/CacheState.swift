import Basics
import Topology

/// What an owner knows of the copies of its cached values.
struct CacheState {
  /// By partition of this core, by node: until when it may have good copies (monotonic nanoseconds).
  var leases: [Int: [MemberSlot: UInt64]] = [:]
  /// By partition: until when copies that an earlier owner gave may be good.
  var quietUntil: [Int: UInt64] = [:]
  /// Partitions that had another owner: their cached values are to be forgotten.
  var leftovers: [Int] = []
  /// Writes whose answers wait. Bounded by `limits.waitingAnswers`.
  var pending: [Invalidation] = []
  var number: UInt64 = 0
}

/// A write of a cached key whose answer waits for copies.
struct Invalidation {
  let part: Int
  let number: UInt64
  let hash: UInt64
  let token: WaitToken
  /// Nodes that haven't answered.
  var slots: [MemberSlot]
  /// When all of their leases are over.
  let until: UInt64
}
