import Topology

/// What a node without a cluster knows about the time. All times are in milliseconds since 1970.
struct StartingTime: Sendable {
  /// The machine's time when the monotonic clock began.
  private var epoch: UInt64
  /// The estimate from this node's journal, and the combined one at its latest proposal.
  var own: TimeEstimate?
  var proposed: TimeEstimate?

  init(wall: UInt64, now: UInt64) { epoch = wall &- now / ClusterSettings.millisecond }

  func machineTime(_ now: UInt64) -> UInt64 { epoch &+ now / ClusterSettings.millisecond }

  /// Follows the machine's clock only if it is set back. Either reading may be the wrong one, and the earlier is safe.
  mutating func observe(wall: UInt64, now: UInt64) {
    let step: Int64 = Int64(bitPattern: machineTime(now) &- wall)
    guard step > JournalTime.precision else { return }
    epoch &-= UInt64(step)
    own?.stepBack(by: UInt64(step), now: now)
  }
}
