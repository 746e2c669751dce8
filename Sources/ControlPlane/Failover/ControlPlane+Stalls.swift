import Basics

// Time in which this node did not run is no evidence that others were silent; see `StallHistory`.
extension ControlPlane {
  /// Begins a step. If the node is late, this postpones its running timers.
  func resume(_ now: UInt64) {
    guard parts.hasRaft, let stall = parts.raft.stalls.resume(now: now) else { return }
    parts.raft.electionDeadline += stall
    leaderlessSince = leaderlessSince.map { min($0 + stall, now) }
    timers.discount(stall: stall)
  }

  /// The recent periods in which this member did not run.
  package var stalls: StallHistory { parts.hasRaft ? parts.raft.stalls : StallHistory() }

  /// Whether this member has run for `timeout` since `start`.
  func hasRun(for timeout: UInt64, since start: UInt64, _ now: UInt64) -> Bool {
    now >= parts.raft.stalls.deadline(timeout, after: start)
  }
}
