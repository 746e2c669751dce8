import Engine

/// Frequent comments for the watchers that send `Kvd-Keepalive: true`, so that they notice a silent connection.
/// Each follows all events that were due and tells the time, so a client can also measure how far it lags.
///
/// A node without a lease sends none, since it cannot know whether its watchers are up to date.
struct Keepalives {
  private var members: Roster<WatchTask> = Roster()
  /// When the next members are visited (monotonic nanoseconds).
  private(set) var deadline: UInt64 = .max

  /// Nanoseconds in which all members are visited once, and the shortest interval between two steps.
  private static var period: UInt64 { 1_000_000_000 }
  private static var shortestStep: UInt64 { 2_000_000 }

  mutating func insert(_ task: WatchTask, now: UInt64) {
    members.insert(task)
    deadline = min(deadline, now + Self.shortestStep)
  }

  mutating func remove(_ task: WatchTask) { members.remove(task) }

  /// Visits the next members, once `deadline` has come.
  static func send(_ context: inout some TaskHost) {
    let (state, now): (EndpointState, UInt64) = (context.state, context.monotonic)
    let count: UInt64 = UInt64(state.watches.keepalives.members.count)
    state.watches.keepalives.deadline = count == 0 ? .max : now + max(shortestStep, period / count)
    guard context.cluster.hasLease else { return }
    for _ in 0...count / (period / shortestStep) {
      guard let member: WatchTask = state.watches.keepalives.members.cycle(), now >= member.keepaliveAt + period / 2
      else { continue }
      member.sendKeepalive(&context)
    }
  }
}
