import Topology

/// What a node without a cluster is waiting for, and when that is reported.
struct WaitStatus: Sendable {
  /// Nil while the node finds its cluster in the usual time.
  var reason: Waiting? { didSet { if reason != oldValue { since = nil } } }
  private var since: UInt64?
  private var logged: Waiting?

  /// Every node with a snapshot verifies it, so that is only worth reporting if it takes long.
  var reported: Waiting? { reason == .verifyingSnapshot && logged != reason ? nil : reason }

  /// Returns the reason if it has lasted for a while and is not the one that was logged last.
  mutating func takeNews(_ now: UInt64) -> Waiting? {
    guard let reason, reason != logged else { return nil }
    guard let since else {
      self.since = now
      return nil
    }
    guard now >= since + ClusterLimits.waitingNews else { return nil }
    logged = reason
    return reason
  }
}
