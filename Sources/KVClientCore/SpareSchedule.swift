/// When to open a spare connection: one that the client can do without, since others are open.
///
/// A load balancer chooses the node, so the client may need several attempts to reach the one that it wants.
struct SpareSchedule: Sendable {
  /// The longest delay in milliseconds, and the same while all connected nodes are cut off.
  static func maximumDelay(isUrgent: Bool) -> UInt64 { isUrgent ? 500 : 15_000 }

  /// Whether an operation's owner could not be reached directly.
  var lacksOwner: Bool = false
  /// Attempts since one last reached another node.
  var misses: Int = 0
  var notBefore: UInt64 = 0
  /// Counts all attempts, to take turns among the load balancers.
  var attempts: Int = 0

  /// Allows an attempt at once, because it has a new chance of success.
  mutating func reset() { (misses, notBefore) = (0, 0) }
}
