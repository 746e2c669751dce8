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
    /// No leader can remove the node, or no other disk takes its data, so it seals its journal and exits as a member.
    case stopWithJournal
    /// `leaveTimeout` has passed, or the members that should take over have stopped.
    case giveUp
  }

  private var watch: LeaveWatch
  private let timeout: UInt64?
  private var giveUpAt = UInt64.max
  private var leaderlessSince: UInt64?
  /// Since when the node has only waited for other disks, and how far those had come.
  private var diskWait: (since: UInt64, durable: LogIndex)?
  private var nextLogLine: UInt64
  /// When `advance` is due.
  private(set) var deadline: UInt64

  /// Nanoseconds between two checks, until the first log line about what the node waits for, and between two such.
  private static var checkInterval: UInt64 { 50_000_000 }
  private static var logDelay: UInt64 { 2_000_000_000 }
  private static var logInterval: UInt64 { 10_000_000_000 }
  /// Nanoseconds for which a node with a journal waits for a leader, or for progress of other disks.
  private static var leaderTimeout: UInt64 { 30_000_000_000 }

  init(_ settings: NodeSettings, now: UInt64) {
    watch = LeaveWatch(now: now, delay: settings.leaveDelay)
    timeout = settings.leaveTimeout
    (deadline, nextLogLine) = (now, now + Self.logDelay)
  }

  /// What is at stake; nil until all cores have reported it.
  var departure: Departure? { watch.departure }

  mutating func note(_ departure: Departure, now: UInt64) { watch.note(departure, now: now) }

  mutating func advance(
    _ control: ControlPlane, _ view: ClusterView, awaitsSnapshot: Bool, isJournaled: Bool, _ output: inout NodeOutput,
    now: UInt64
  ) -> Action {
    deadline = now + Self.checkInterval
    leaderlessSince = control.leader == nil ? leaderlessSince ?? now : nil
    // If all members stop, only the final snapshot is worth an election.
    let leaderTimeout: UInt64 = awaitsSnapshot ? control.settings.joinTimeout : Self.leaderTimeout
    if isJournaled, let leaderlessSince, now >= leaderlessSince + leaderTimeout { return .stopWithJournal }
    if haveDisksStalled(control, now: now) { return isJournaled ? .stopWithJournal : .stop }
    if watch.begins(control.topology, now: now) {
      giveUpAt = timeout.map { now + $0 } ?? .max
      return .leaveCluster
    }
    if !awaitsSnapshot, watch.isOver(control, isJournaled: isJournaled, now: now) {
      // Without a leader, the stop of the other members is not in the log, and no final snapshot was saved.
      let isOrderly: Bool =
        control.topology.map { topology in
          !topology.isWritten || topology.isRestoring
            || !topology.members.contains { $0?.state == .active && $0?.id != control.id }
        } ?? true
      return isOrderly ? .stop : .giveUp
    }
    if now >= giveUpAt, departure != nil || now >= giveUpAt + Self.logDelay { return .giveUp }
    if now >= nextLogLine, let departure, !departure.isEmpty, !awaitsSnapshot {
      nextLogLine = now + Self.logInterval
      let hasLeader = control.leader != nil
      output.log(
        hasLeader ? .notice : .warning, departure.sentence(hasLeader: hasLeader), type: "LEAVING",
        departure.logFields + [("rate", "\(departure.rate)")])
    } else if now >= nextLogLine, let text = view.departureAdvice {
      nextLogLine = now + Self.logInterval
      output.log(.warning, text, type: "LEAVING")
    }
    return .wait
  }

  private mutating func haveDisksStalled(_ control: ControlPlane, now: UInt64) -> Bool {
    guard control.isLeaving, control.leader != nil, let topology: Topology = control.topology,
      topology.awaitsOnlyDisks(control.id)
    else {
      diskWait = nil
      return false
    }
    if diskWait?.durable != topology.disks.durableIndex { diskWait = (now, topology.disks.durableIndex) }
    return now >= diskWait!.since + Self.leaderTimeout
  }
}

extension Departure {
  var logFields: [(String, String)] { [("partitions", "\(partitions)"), ("keys", "\(keys)"), ("bytes", "\(bytes)")] }
}
