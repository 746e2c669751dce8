import Reactor

// The wait for the last replies of a run. It times out on silence, not on a slow network.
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
