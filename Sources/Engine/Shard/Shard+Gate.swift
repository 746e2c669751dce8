import Basics

// Decides whether requests wait until the cluster can serve them.
extension Shard {
  /// Whether a frame has to wait. It may contain both reads and writes.
  @inline(never)
  mutating func mustFramesWaitForCluster() -> Bool {
    switch cluster.gate {
    case .open, .refusesAll: false
    case .holdsAll: true
    case .holdsWrites: mustWritesWaitForCluster()
    }
  }

  /// Whether a write has to wait while the gate holds writes. The first one asks the cluster to permit them.
  mutating func mustWritesWaitForCluster() -> Bool {
    // Without a lease, or during a shutdown, that request would get no answer.
    guard cluster.hasLease || awaitsLease(), !isShuttingDown else { return false }
    if !cluster.hasAskedForWrites {
      cluster.hasAskedForWrites = true
      cluster.waitDeadline = monotonic + UInt64(limits.clusterWait) * 1_000_000
      effects.append(.askForWrites)
    }
    return true
  }
}
