import ServerWire
import Topology
import Wire

/// The time by which values and idempotency keys expire, in milliseconds since 1970. It passes as the monotonic clock
/// does, so that nothing happens to it when somebody sets the machine's clock; and all nodes of a cluster agree on it,
/// whatever their clocks say: those that found it take the proposer's, newcomers that of the members that they hear,
/// and members follow their leader's.
///
/// In a cluster with nodes that don't know of it (feature level 0) it is the machine's own time, as it is theirs.
package struct ClusterClock: Equatable, Sendable {
  /// How far another time may be away to count as the same one: more than a message takes.
  static let tolerance: Int64 = 1000
  /// Milliseconds in which a member's time moves by one towards its leader's: hardly faster than quartz runs apart.
  static let slowness: UInt64 = 2000
  /// Nanoseconds after a leader's first HELLO in which later ones can show that it was delayed: ten of them.
  static let probation: UInt64 = 10_000_000_000

  /// What the monotonic clock, in milliseconds, lacks to the cluster's time, and to the machine's own.
  package private(set) var offset: Int64
  private(set) var wallOffset: Int64
  /// When it was moved last, in monotonic milliseconds.
  private var movedAt: UInt64 = 0
  /// Whether another node told it.
  private(set) var wasTold = false

  init(wall: UInt64, now: UInt64) {
    wallOffset = ClusterClock.difference(wall, now)
    offset = wallOffset
  }

  private static func difference(_ time: UInt64, _ now: UInt64) -> Int64 {
    Int64(truncatingIfNeeded: time &- now / ClusterSettings.millisecond)
  }

  /// The cluster's time at `now`.
  package func time(_ now: UInt64) -> UInt64 {
    now / ClusterSettings.millisecond &+ UInt64(truncatingIfNeeded: offset)
  }

  /// How far the machine's own time is ahead of the cluster's, in milliseconds.
  package var error: Int64 { wallOffset &- offset }

  /// Takes what the machine's clock says; whether that is the cluster's time, too.
  mutating func note(wall: UInt64, now: UInt64, isOwn: Bool) {
    wallOffset = ClusterClock.difference(wall, now)
    if isOwn { offset = wallOffset }
  }

  /// Takes the time of another node: at once if nothing depends on this node's, and else slowly.
  ///
  /// A delay makes a message's time too early, never too late. So the clock leaps forward by any amount, but backward
  /// only beyond the tolerance. If a delay within the tolerance explains the difference to the machine's own clock,
  /// that clock is the better estimate.
  mutating func follow(_ time: UInt64, now: UInt64, atOnce: Bool) {
    wasTold = true
    let other = ClusterClock.difference(time, now)
    let away = other.subtractingReportingOverflow(offset)
    guard !away.overflow, away.partialValue != 0 else { return }
    if atOnce, away.partialValue > 0 || away.partialValue < -ClusterClock.tolerance {
      offset = (0...ClusterClock.tolerance).contains(wallOffset &- other) ? wallOffset : other
    } else {
      let milliseconds = now / ClusterSettings.millisecond
      guard milliseconds >= movedAt + ClusterClock.slowness else { return }
      movedAt = milliseconds
      offset &+= away.partialValue.signum()
    }
  }
}

extension ControlPlane {
  /// Tells what the machine's clock says, in milliseconds since 1970, which may be anything at any time.
  package func setWall(_ wall: UInt64, now: UInt64) {
    // Who seeks a cluster may have heard its time already.
    clock.note(wall: wall, now: now, isOwn: parts.hasTopology ? parts.topology.level == 0 : !clock.wasTold)
  }

  /// Takes the time that a HELLO tells, from whoever this node should believe.
  func follow(_ hello: Hello, from node: NodeID, _ now: UInt64) {
    guard let time = hello.notes.time, !parts.hasRaft || parts.raft.role != .leader else { return }
    let isMember = parts.hasTopology && parts.topology.member(id).map { $0.state != .joining } ?? false
    guard !isMember || node == leader else { return }
    // Once a member has the time of a leader, it doesn't leap any more, whoever leads. But that HELLO may have waited
    // for seconds, as in the socket of a paused process. Then the time is behind, and the next ones put it right.
    let mayLeap = leadersTimeSince.map { now < $0 + ClusterClock.probation && time > clock.time(now) } ?? true
    clock.follow(time, now: now, atOnce: !isMember || mayLeap)
    if node == leader, leadersTimeSince == nil { leadersTimeSince = now }
  }
}
