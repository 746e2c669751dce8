/// How far the cluster time may lag after a pause that stopped the monotonic clock.
///
/// The machine's time gains on the monotonic time both in such a pause and when it is set forward. Only a new lease,
/// which comes with the cluster time, tells which it was. Until then, nobody knows whether a value that expires within
/// the lag is still alive.
package struct ClockLag: Equatable, Sendable {
  /// A clock that gains more milliseconds than this on the monotonic clock in one step suggests a pause.
  package static var pauseThreshold: Int64 { 100 }

  /// The upper bound of the lag. It is 0 while the node has a lease, or has no evidence of a pause.
  package private(set) var milliseconds: UInt64 = 0
  /// The machine's time and the cluster time in the previous turn, each minus the monotonic time.
  private var machineOffset: Int64 = .max / 2
  private var clusterOffset: Int64 = 0
  /// What `clusterOffset` should be if each gain since the last lease was a pause; nil if there was none.
  private var latestOffset: Int64?

  package init() {}

  /// Takes the clocks at the start of a turn, all in milliseconds.
  @inline(__always)
  package mutating func observe(cluster: UInt64, machine: UInt64, monotonic: UInt64, hasLease: Bool) {
    let gain: Int64 = Int64(bitPattern: machine &- monotonic) &- machineOffset
    if hasLease {
      latestOffset = nil
    } else if gain > Self.pauseThreshold {
      latestOffset = max(latestOffset ?? .min, clusterOffset) &+ gain
    }
    machineOffset &+= gain
    clusterOffset = Int64(bitPattern: cluster &- monotonic)
    milliseconds = UInt64(max(0, (latestOffset ?? clusterOffset) &- clusterOffset))
  }
}
