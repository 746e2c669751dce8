import Basics
import ControlPlane
import ServerWire
import Topology
import Wire

/// The time from a node's first signal until it stops.
struct Shutdown {
  enum Action {
    case wait
    /// No more clients are sent to the node, so it asks its cluster to remove it.
    case leaveCluster
    case stop
    /// `leaveTimeout` has passed.
    case giveUp
  }

  private var watch: LeaveWatch
  private let timeout: UInt64?
  private var giveUpAt = UInt64.max
  private var leaderlessSince: UInt64?
  private var nextLogLine: UInt64
  /// When `advance` is due.
  private(set) var deadline: UInt64

  /// Nanoseconds between two checks, until the first log line about what the node waits for, and between two such.
  private static var checkInterval: UInt64 { 50_000_000 }
  private static var logDelay: UInt64 { 2_000_000_000 }
  private static var logInterval: UInt64 { 10_000_000_000 }

  init(_ settings: NodeSettings, now: UInt64) {
    watch = LeaveWatch(now: now, delay: settings.leaveDelay)
    timeout = settings.leaveTimeout
    (deadline, nextLogLine) = (now, now + Self.logDelay)
  }

  /// What is at stake; nil until all cores have reported it.
  var departure: Departure? { watch.departure }

  mutating func note(_ departure: Departure, now: UInt64) { watch.note(departure, now: now) }

  /// Whether the node has known no leader for longer than an election takes.
  mutating func isLeaderless(_ control: ControlPlane, now: UInt64) -> Bool {
    leaderlessSince = control.leader == nil ? leaderlessSince ?? now : nil
    return leaderlessSince.map { now >= $0 + 4_000_000_000 } ?? false
  }

  mutating func advance(_ control: ControlPlane, awaitsSnapshot: Bool, _ output: inout NodeOutput, now: UInt64)
    -> Action
  {
    deadline = now + Self.checkInterval
    if watch.begins(now: now) {
      giveUpAt = timeout.map { now + $0 } ?? .max
      return .leaveCluster
    }
    if !awaitsSnapshot, watch.isOver(control, now: now) { return .stop }
    if now >= giveUpAt, departure != nil || now >= giveUpAt + Self.logDelay { return .giveUp }
    if now >= nextLogLine, let departure, !departure.isEmpty, !awaitsSnapshot {
      nextLogLine = now + Self.logInterval
      let hasLeader = control.leader != nil
      output.log(
        hasLeader ? .notice : .warning, departure.sentence(hasLeader: hasLeader), type: "LEAVING",
        departure.logFields + [("rate", "\(departure.rate)")])
    } else if now >= nextLogLine, control.leader != nil, let text = control.topology?.departureObstacle(of: control.id)
    {
      nextLogLine = now + Self.logInterval
      output.log(.warning, text, type: "LEAVING")
    }
    return .wait
  }
}

extension Departure {
  var logFields: [(String, String)] { [("partitions", "\(partitions)"), ("keys", "\(keys)"), ("bytes", "\(bytes)")] }
}
