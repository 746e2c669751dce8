import ServerWire
import Topology
import Wire

/// Detects that all reachable members are stopping, so that no member will take over a leaver's data or vote.
///
/// Every member must learn of the stop before the first one exits, or the rest would wait without a majority. So the
/// leader exits once the others have applied the entry that shows it, and they exit once the leader has fallen silent.
struct ClusterStop: Sendable {
  /// Since when no member stays, and the first entry at which this node is leaving as well.
  private var detected: (since: UInt64, index: LogIndex?)?
  /// Since when this leaver has seen that a member answers no pings.
  private var unreachableSince: [NodeID: UInt64] = [:]
  /// Since when all its attempts to connect to a member have been refused.
  private var refusedSince: [NodeID: UInt64] = [:]

  mutating func mayExit(_ control: ControlPlane, _ topology: Topology, isJournaled: Bool, now: UInt64) -> Bool {
    let settings: ClusterSettings = control.settings
    // With the data in a file, the wait for a member that is down ends even if it answers pings.
    let isSaved: Bool = topology.isClosing && topology.hasFinalSnapshot
    let members: [Member] = topology.members.compactMap(\.self)
    let others: [Member] = members.filter { $0.id != control.id }
    for member in others {
      let isUnreachable: Bool = control.health(of: member.id) == .unhealthy || isSaved
      unreachableSince[member.id] = isUnreachable ? unreachableSince[member.id] ?? now : nil
      let isRefused: Bool = control.failover.reporter.observed.links.contains { $0.node == member.id && $0.isRefused }
      refusedSince[member.id] = isRefused ? refusedSince[member.id] ?? now : nil
    }
    let isDispensable: Bool = isJournaled || topology.canRemove(control.id)
    guard !others.contains(where: { mayStay($0, control, isDispensable: isDispensable, now) }) else {
      detected = nil
      return false
    }
    let since: UInt64 = detected?.since ?? now
    let index: LogIndex? =
      detected?.index ?? (topology.member(control.id)?.hasAskedToLeave == true ? topology.index : nil)
    detected = (since, index)
    let isLate: Bool = now >= since + settings.joinTimeout
    // A node that is about to join will stay. Members that the log shows as staying learn of the stop from beacons.
    if !isLate, control.hasNewcomers(now) || others.contains(where: { $0.state == .active || $0.state == .joining }) {
      return false
    }
    // A yielder may have been waiting to restart. It exits first, so that its successor can take over the data.
    if topology.lacksVotersForFloor, topology.isWritten, !isJournaled {
      return topology.voters != [control.id] || now >= since + 2 * settings.joinTimeout
    }
    guard !others.isEmpty else { return true }
    if !isLate, control.mayBeRestartingInTurn(topology) { return false }
    guard control.parts.raft.role == .leader else {
      let heard: UInt64 = control.parts.raft.heardLeader ?? 0
      return now >= max(since, heard) + 3 * settings.heartbeat || now >= since + 2 * settings.joinTimeout
    }
    guard let index, !isLate else { return isLate }
    return members.allSatisfy {
      control.parts.raft.hasApplied($0.id, index) || $0.state == .down && !control.isHeard($0.id, now)
    }
  }

  /// Whether a member may remain after this node.
  ///
  /// - Parameter isDispensable: whether no data ends with this node.
  private func mayStay(_ member: Member, _ control: ControlPlane, isDispensable: Bool, _ now: UInt64) -> Bool {
    if member.hasAskedToLeave || member.state == .down && control.settings.has(.abandonsRunningMembers) { return false }
    // A leader will record it if the member stops or fails.
    if member.state != .down, control.leader != nil { return true }
    if control.stopping.contains(member.id) || member.state == .down && control.successors.prove(member.id) {
      return false
    }
    let settings: ClusterSettings = control.settings
    guard let since: UInt64 = unreachableSince[member.id], !settings.has(.waitsForDownMembers) else { return true }
    guard member.state == .down else {
      // Without a leader, this node may be the one that is cut off, so silence says nothing.
      return refusedSince[member.id] == nil || !isDispensable
    }
    // A single refusal may come from a firewall that is being reloaded.
    let hasExited: Bool =
      refusedSince[member.id].map { control.hasRun(for: settings.joinTimeout, since: $0, now) } ?? false
    let timeout: UInt64 = hasExited ? settings.joinTimeout : settings.evictAfter
    return control.timers.silence(of: member.id) < timeout && !control.hasRun(for: timeout, since: since, now)
  }
}
