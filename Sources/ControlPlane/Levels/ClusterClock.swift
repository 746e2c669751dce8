import Basics
import ServerWire
import Topology
import Wire

/// The time by which values and idempotency keys expire. It runs with the monotonic clock, so setting the machine's
/// clock does not affect it.
///
/// A node's time is the latest that any node of its cluster has reported (Lamport 1978, "Physical Clocks"). Delayed
/// messages and stopped clocks both make a report too early, never too late. Before the first report, and so in a
/// cluster of feature level 0, the node uses the machine's time.
package struct ClusterClock: Equatable, Sendable {
  /// Another clock that gains more nanoseconds than this in one step suggests that the monotonic clock was stopped.
  private static let pauseThreshold: Int64 = ClockLag.pauseThreshold * 1_000_000

  /// The cluster time and the machine's time, each minus the monotonic time, in nanoseconds.
  package private(set) var offset: Int64
  private var wallOffset: Int64
  /// The cluster whose time this is; nil while it is the machine's.
  private(set) var cluster: ClusterID?

  /// - Parameter wall: the machine's time, in milliseconds since 1970.
  init(wall: UInt64, now: UInt64) {
    wallOffset = Int64(bitPattern: wall &* ClusterSettings.millisecond &- now)
    offset = wallOffset
  }

  /// The cluster time at `now`, in milliseconds since 1970.
  package func time(_ now: UInt64) -> UInt64 { nanoseconds(now) / ClusterSettings.millisecond }

  func nanoseconds(_ now: UInt64) -> UInt64 { now &+ UInt64(bitPattern: offset) }

  /// How far the machine's time is ahead of the cluster time, in milliseconds.
  package var error: Int64 { (wallOffset &- offset) / 1_000_000 }

  /// The most nanoseconds by which the machine's time may be ahead of the monotonic time without suggesting a pause.
  package var wallOffsetLimit: Int64 { wallOffset &+ Self.pauseThreshold }

  /// Takes the machine's time, in milliseconds since 1970. Returns whether it suggests a pause.
  mutating func observe(wall: UInt64, now: UInt64) -> Bool {
    let limit = wallOffsetLimit
    wallOffset = ClusterClock(wall: wall, now: now).wallOffset
    if cluster == nil { offset = wallOffset }
    return wallOffset > limit
  }

  /// Takes the time that a node of `source` has reported, in nanoseconds. Returns whether it suggests a pause.
  @discardableResult
  mutating func observe(_ time: UInt64, of source: ClusterID, now: UInt64) -> Bool {
    guard time <= UInt64(Int64.max) else { return false }
    let gain = Int64(bitPattern: time &- nanoseconds(now))
    let isFirst = exchange(&cluster, with: source) != source
    if isFirst || gain > 0 { offset &+= gain }
    return !isFirst && gain > Self.pauseThreshold
  }

  /// Starts the time of a new cluster, which its proposer decides. Both arguments are in milliseconds.
  ///
  /// - Parameter proposersError: how far this machine's clock is ahead of that time; nil unless it is the proposer.
  mutating func found(_ cluster: ClusterID, at time: UInt64, proposersError: Int64?, now: UInt64) {
    let own: UInt64? = proposersError.map { now &+ UInt64(bitPattern: wallOffset &- $0 &* 1_000_000) }
    observe(own ?? time &* 1_000_000, of: cluster, now: now)
  }

  /// Makes the leader's time that of a cluster that was founded without one.
  mutating func lead(_ cluster: ClusterID) { self.cluster = cluster }

  /// Returns to the machine's time if the reports came from another cluster than the one that the node has joined.
  fileprivate mutating func join(_ cluster: ClusterID) { if self.cluster != cluster { self.cluster = nil } }
}

extension ControlPlane {
  /// Takes the machine's time at `now`, in milliseconds since 1970. It may jump in either direction.
  package func setWall(_ wall: UInt64, now: UInt64) {
    if parts.hasRaft { clock.join(cluster) }
    if clock.observe(wall: wall, now: now), parts.hasRaft { parts.raft.dropLeases(now) }
  }

  /// Takes the time in a datagram, if it has one.
  func observeTime(of beacon: Beacon, _ now: UInt64) {
    var time = beacon.time
    if beacon.body.kind == .hello, case .hello(let hello) = beacon.body {
      // Older versions may round up. Following that would make two nodes push each other forward.
      time = hello.notes.time.map { ($0 &- 1) &* ClusterSettings.millisecond }
    }
    if let time, clock.observe(time, of: beacon.cluster, now: now), parts.hasRaft { parts.raft.dropLeases(now) }
  }

  /// The time to send with a message. Every message that can renew a lease carries it.
  func timestamp(for message: ElectionMessage, _ now: UInt64) -> UInt64? {
    guard clock.cluster == cluster, parts.hasTopology, parts.topology.permits(.heartbeatTime) else { return nil }
    switch message {
    case .append, .appendReply: return clock.nanoseconds(now)
    default: return nil
    }
  }
}
