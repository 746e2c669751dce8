import Basics

/// Bounds the operations that deep pipelines and batches have in flight.
///
/// Input from other nodes is never deferred, so all their acknowledgements may have to be handled in one turn.
/// Operations that take long, as during a failover, stop counting after a moment.
package struct BurstLimit {
  /// The pending operations that do not count.
  private var baseline: Int = 0
  /// When the current ones stop counting (monotonic nanoseconds); `.max` below the limit. Pending operations cause a
  /// turn every few milliseconds, so it needs no timer.
  private var deadline: UInt64 = .max
  /// The tasks that continue once it is below the limit.
  package var waitingTasks: [UInt32] = []

  private static var operations: Int { 576 }
  private static var longestPause: UInt64 { 10_000_000 }

  /// Whether clients that add many pending operations must wait.
  package var isReached: Bool { deadline != .max }

  /// Returns whether waiting clients may continue now.
  @inline(__always)
  mutating func update(pending: Int, now: UInt64) -> Bool {
    if pending < baseline || now >= deadline { baseline = pending }
    guard pending &- baseline >= Self.operations else { return exchange(&deadline, with: .max) != .max }
    deadline = min(deadline, now + Self.longestPause)
    return false
  }
}
