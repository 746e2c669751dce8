import Basics

/// Tells a busy connection from one that is too slow to serve. Both answer pings late, but in a busy one the congested
/// direction moves its share of `Limits.linkMinimumRate`, or a long value. The receiver measures that, since the sender
/// does not see its kernel's progress. Times are monotonic milliseconds.
struct LinkFlow {
  /// When the connection was last found busy, and the bytes received since.
  private var reportedAt: UInt64 = 0
  private var bytes = 0
  /// The own clock minus the id of the last ping that arrived without congestion. An id is the sender's time.
  private var clockOffset: UInt64 = 0
  /// When a ping last arrived about as quickly.
  private var timelyAt: UInt64?

  /// The id of the PONG that tells the sender.
  static var busyID: UInt64 { 1 }

  /// - Parameter isCongested: whether the own pings are late.
  mutating func pinged(id: UInt64, isCongested: Bool, _ limits: borrowing Limits, now: UInt64) {
    if !isCongested { clockOffset = now &- id }
    if Int(truncatingIfNeeded: now &- id &- clockOffset) < limits.linkPing { timelyAt = now }
  }

  /// Returns whether the connection is busy, at most once per ping.
  ///
  /// - Parameters:
  ///   - isLongValue: such a value delays other frames by a bounded number of bytes, and may cross at any rate.
  ///   - links: how many links share a node's network interface.
  mutating func received(_ count: Int, isLongValue: Bool, links: Int, _ limits: borrowing Limits, now: UInt64) -> Bool {
    // Then this direction is not the congested one, and its rate proves nothing.
    if let timelyAt, now < timelyAt + 2 * UInt64(limits.linkPing) {
      bytes = 0
      return false
    }
    bytes += count
    guard now >= reportedAt + UInt64(limits.linkPing) else { return false }
    let quota = limits.linkMinimumRate * (limits.linkSilence + limits.linkPing) / (1000 * max(1, links))
    guard isLongValue || bytes >= quota else { return false }
    (bytes, reportedAt) = (0, now)
    return true
  }
}
