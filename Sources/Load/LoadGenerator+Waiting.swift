import Reactor

/// Ends a run without a time limit when the server has stopped responding. A timed run measures the pause instead.
struct LoadWatchdog {
  /// When to look for progress next (monotonic nanoseconds).
  private(set) var deadline: UInt64
  private var completed: UInt64 = 0

  /// Nanoseconds. Runs that end after a number of requests have at least this duration.
  private static var unlimited: UInt64 { 365 * 86_400 * 1_000_000_000 }

  init(start: UInt64, duration: UInt64) { deadline = duration < Self.unlimited ? .max : start + LoadGenerator.patience }

  /// Whether no request was completed since the last call. Sets the next deadline.
  mutating func isStalled(completed count: UInt64, at now: UInt64) -> Bool {
    defer { (completed, deadline) = (count, now + LoadGenerator.patience) }
    return count == completed
  }
}

// The wait for replies. It times out on silence, not on a slow network.
extension LoadGenerator {
  /// Waits until all replies have arrived, or no data has moved for the timeout.
  mutating func awaitReplies() throws {
    var deadline = now + LoadGenerator.patience
    while outstanding > 0 && now < deadline {
      turn(deadline: deadline)
      if let failure { throw failure }
      if now >= deadline { deadline = progressDeadline() }
    }
  }

  /// Throws if no request was completed and no data has moved for the timeout.
  func check(_ watchdog: inout LoadWatchdog) throws {
    guard watchdog.isStalled(completed: tally.completed, at: now), progressDeadline() <= now else { return }
    throw LoadFailure(description: "\(plan.target.name) has stopped responding")
  }

  /// When the timeout ends if it is counted from the last data on any connection (monotonic nanoseconds).
  func progressDeadline() -> UInt64 {
    var idle = LoadGenerator.patience
    for index in 0..<plan.connections where clients[index].isConnected {
      if let progress = loop.pointee.progress(of: clients[index].socket) {
        idle = min(idle, progress.idleTime * 1_000_000)
      }
    }
    return now + LoadGenerator.patience - idle
  }
}
