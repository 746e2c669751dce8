import ServerWire

/// The cluster time according to one starting node, which derives it from its journal and its machine's clock.
struct TimeEstimate: Equatable, Sendable {
  /// The estimate minus this node's monotonic time, in milliseconds.
  private var offset: Int64
  /// The journal's rank, and the cluster time up to which it has all changes.
  let rank: TimeRank
  let savedUntil: UInt64

  /// - Parameter time: the estimate at `now`, in milliseconds since 1970.
  init(time: UInt64, rank: TimeRank, savedUntil: UInt64, now: UInt64) {
    (offset, self.rank, self.savedUntil) = (Int64(bitPattern: time &- Self.milliseconds(now)), rank, savedUntil)
  }

  /// The estimate in a seeker's beacon, if it has one.
  init?(_ notes: HelloNotes, now: UInt64) {
    guard let time: UInt64 = notes.time else { return nil }
    self.init(time: time, rank: notes.timeRank, savedUntil: notes.savedUntil, now: now)
  }

  /// The estimate at `now`, in milliseconds since 1970.
  func time(_ now: UInt64) -> UInt64 { Self.milliseconds(now) &+ UInt64(bitPattern: offset) }

  /// Follows the machine's clock, which was set back by `step` milliseconds.
  mutating func stepBack(by step: UInt64, now: UInt64) {
    let earlier: UInt64 = time(now) - min(step, time(now))
    self = TimeEstimate(time: max(earlier, savedUntil), rank: rank, savedUntil: savedUntil, now: now)
  }

  /// The estimate with which the starting nodes resume their cluster; nil if none of them has a journal.
  ///
  /// A median decides, so that one wrong clock has no effect. Older journals may have missed a pause, which makes their
  /// estimates too late (see `ClusterClock`). So they count only if they make the median earlier.
  static func combine(_ estimates: [TimeEstimate], now: UInt64) -> TimeEstimate? {
    guard let rank: TimeRank = estimates.map(\.rank).max() else { return nil }
    let newest: [TimeEstimate] = estimates.filter { $0.rank == rank }
    let current: [TimeEstimate] = estimates.filter { $0.rank.sharesTimeline(with: rank) }
    let time: UInt64 = min(median(of: newest, now), median(of: current, now), median(of: estimates, now))
    let savedUntil: UInt64 = newest.reduce(0) { max($0, $1.savedUntil) }
    return TimeEstimate(time: max(time, savedUntil), rank: rank, savedUntil: savedUntil, now: now)
  }

  /// Of two middle estimates this is the earlier one, since a time that is too late would expire locks early.
  private static func median(of estimates: [TimeEstimate], _ now: UInt64) -> UInt64 {
    estimates.map { $0.time(now) }.sorted()[(estimates.count - 1) / 2]
  }

  private static func milliseconds(_ now: UInt64) -> UInt64 { now / ClusterSettings.millisecond }
}
