import Basics
import ServerWire
import Topology
import Wire

/// When a node that was told to stop may end: once its cluster has removed it, which the control plane says by itself;
/// when nobody would take anything over; or when nothing is at stake and the cluster doesn't get on with it.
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
  package private(set) var isStaying = true
  /// Since when no member stays but this node, and the entry of the log that says so of this node, too.
  private var deserted: (since: UInt64, index: LogIndex?)?
  /// Since when nothing is at stake.
  private var idleSince: UInt64?
  /// Who leads, if anybody, and since when this node sees it so.
  private var leader: (id: NodeID?, since: UInt64)?
  /// What was at stake when the rate was reckoned last.
  private var measured: (bytes: Int, time: UInt64)?
  /// What is at stake; nil until all cores have said it.
  package private(set) var departure: Departure?

  /// How long a node without anything at stake waits to be removed in good order: several times what 1024 partitions
  /// take to change their owners.
  static var patience: UInt64 { 10_000 * ClusterSettings.millisecond }
  /// The same where no leader is known, who could remove it: an election takes less.
  static var leaderlessPatience: UInt64 { 2_000 * ClusterSettings.millisecond }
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
  package mutating func begins(now: UInt64) -> Bool {
    let quiet = max(since, departure?.askedAt ?? 0) + delay
    guard isStaying, now >= min(quiet, since + LeaveWatch.mostDelays * delay) else { return false }
    isStaying = false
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
    idleSince = news.isEmpty && !isStaying ? idleSince ?? now : nil
  }

  /// Whether the node may end although its cluster has not removed it.
  package mutating func isOver(_ control: ControlPlane, now: UInt64) -> Bool {
    if isStaying { return control.isAlone(now) }
    if isDeserted(control, now) { return true }
    let changed = leader.flatMap { $0.id == control.leader ? $0.since : nil } ?? now
    leader = (control.leader, changed)
    // A leader that was lost may have had the other copies: what is at stake shows only when it is missed.
    guard let idleSince, now >= changed + LeaveWatch.leaderlessPatience else { return false }
    if control.leader != nil, control.parts.topology.departureObstacle(of: control.id) != nil { return false }
    return now >= idleSince + (control.leader == nil ? LeaveWatch.leaderlessPatience : LeaveWatch.patience)
  }

  /// Whether no member stays behind: all leave, or there is no other.
  ///
  /// All must learn that before the first one ends, or those that are left would wait for ever, without a majority, for
  /// somebody to take what they have. So the leader ends once all others have applied what it knows it by, and they
  /// follow when they hear it no longer.
  private mutating func isDeserted(_ control: ControlPlane, _ now: UInt64) -> Bool {
    guard control.parts.hasTopology else { return true }
    // With the data in a file, a member that has crashed is not worth waiting for.
    let isSaved = control.parts.topology.isClosing && control.parts.topology.hasFinalSnapshot
    let others = control.parts.topology.members.compactMap { $0 }.filter {
      $0.id != control.id && !(isSaved && $0.state == .down)
    }
    // Once all were leaving, one that is down has ended by that.
    let wasDeserted = deserted != nil
    guard others.allSatisfy({ $0.state == .leaving || $0.state == .down && (wasDeserted || isLost($0, control, now)) })
    else {
      deserted = nil
      return false
    }
    let isKnown = control.parts.topology.member(control.id)?.state == .leaving
    let since = deserted?.since ?? now
    let index = deserted?.index ?? (isKnown ? control.parts.topology.index : nil)
    deserted = (since, index)
    let isLate = now >= since + control.settings.joinTimeout
    // Whoever seeks a cluster just now will stay.
    if control.hasNewcomers(now), !isLate { return false }
    guard !others.isEmpty else { return true }
    if control.parts.raft.role == .leader {
      guard let index, !isLate else { return isLate }
      return control.parts.topology.members.compactMap { $0 }.allSatisfy {
        control.parts.raft.hasApplied($0.id, index) || $0.state == .down && !control.isHeard($0.id, now)
      }
    }
    let heard = control.parts.raft.heardLeader ?? 0
    return now >= max(since, heard) + 3 * control.settings.heartbeat || now >= since + 2 * control.settings.joinTimeout
  }

  /// Whether a member that is down will not come back to take over. One that answers pings may. Others are given up
  /// if nothing has listened at their address for a while, or they have been down for `evictAfter`.
  private func isLost(_ member: Member, _ control: ControlPlane, _ now: UInt64) -> Bool {
    let isRunning = control.health(of: member.id) != .unhealthy && !control.settings.has(.abandonsRunningMembers)
    guard !isRunning, !control.settings.has(.waitsForDownMembers) else { return false }
    let downSince = control.failover.history.downSince(member.id) ?? since
    return now >= downSince
      + (control.hasExited(member.id) ? control.settings.joinTimeout : control.settings.evictAfter)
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
