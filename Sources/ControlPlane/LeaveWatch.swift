import Basics
import ServerWire
import Topology
import Wire

/// Decides when a node that was told to stop asks to leave, and whether it may exit before its removal is committed.
/// It may only if the cluster has no data of its own, or if all members stop (`ClusterStop`).
///
/// A value beside the control plane, because a cluster goes on for as long as one member lives: only whoever runs the
/// node knows that it is to end.
///
/// Before it leaves at all it stays a member for a while, whom nothing distinguishes but what it tells its clients and
/// probes: those who send it clients learn of its end while it handles the signal, and until then it has to serve.
package struct LeaveWatch: Sendable {
  /// When it was told to stop, and how long it must not be asked for data before it leaves.
  private let since: UInt64
  private let delay: UInt64
  /// Whether it still has to ask its cluster to let it go.
  package var isStaying: Bool { askedAt == nil }
  private var askedAt: UInt64?
  private var clusterStop: ClusterStop = ClusterStop()
  /// What was at stake when the rate was reckoned last.
  private var measured: (bytes: Int, time: UInt64)?
  /// What is at stake; nil until all cores have said it.
  package private(set) var departure: Departure?

  /// Between two looks at how much became less.
  private static var interval: UInt64 { 1_000 * ClusterSettings.millisecond }
  /// How many times its delay a node stays at most: some clients know no other node.
  static var mostDelays: UInt64 { 6 }

  /// - Parameter delay: `limits.leaveDelay`, in milliseconds.
  package init(now: UInt64, delay: Int) {
    since = now
    self.delay = UInt64(delay) * ClusterSettings.millisecond
  }

  /// Whether it is time to ask the cluster to let the node go; true once.
  ///
  /// Clients do not postpone this if the node cannot exit anyway: it must yield its vote before it is killed.
  package mutating func begins(_ topology: Topology? = nil, now: UInt64) -> Bool {
    let lastRequest: UInt64 = topology?.needsBothActiveMembers == true ? 0 : departure?.askedAt ?? 0
    let quiet = max(since, lastRequest) + delay
    guard isStaying, now >= min(quiet, since + LeaveWatch.mostDelays * delay) else { return false }
    askedAt = now
    return true
  }

  /// Notes what all cores have at stake.
  package mutating func note(_ news: Departure, now: UInt64) {
    var news = news
    news.rate = departure?.rate ?? 0
    if let (bytes, time) = measured {
      if now >= time + LeaveWatch.interval {
        news.rate = max(0, bytes - news.bytes) * 1000 / Int((now - time) / ClusterSettings.millisecond)
        measured = (news.bytes, now)
      }
    } else {
      measured = (news.bytes, now)
    }
    departure = news
  }

  /// Whether the node may end although its cluster has not removed it.
  ///
  /// - Parameter isJournaled: whether the node's data outlasts its process.
  package mutating func isOver(_ control: ControlPlane, isJournaled: Bool = false, now: UInt64) -> Bool {
    guard let askedAt else { return control.isAlone(now) }
    guard let topology: Topology = control.topology else { return true }
    // Even without data, the node leaves in order if the cluster is able to remove it.
    let hasData: Bool = (topology.isWritten || control.heardOfWrite) && !topology.isRestoring
    let isImpaired: Bool = control.leader == nil || topology.members.contains { $0?.state == .down }
    if !hasData, isImpaired, now >= askedAt + control.settings.joinTimeout { return true }
    return clusterStop.mayExit(control, topology, isJournaled: isJournaled, now: now)
  }
}

extension ControlPlane {
  /// Whether nodes are about to become members: they asked for it, or seek a cluster and hear this one.
  package func hasNewcomers(_ now: UInt64) -> Bool {
    !planner.newcomers.isEmpty || seekerHeard.map { now < $0 + settings.seekerSilence } ?? false
  }

  /// Whether this node is the only member of its cluster, or has none: nobody could take over what it has.
  package func isAlone(_ now: UInt64) -> Bool {
    (!parts.hasTopology || parts.topology.memberCount < 2) && !hasNewcomers(now)
  }
}
