import ServerWire
import Topology
import Wire

// Survivors keep their cluster's id. If the members that they took for dead have continued too, the cluster has two
// branches, whose logs must never mix. They treat each other as rivals.
extension ControlPlane {
  /// Whether survivors have elected a leader without this member, or it is on another branch. Raft's messages must then
  /// pass in neither direction. That leader does not wait for the entry to be committed.
  func isExcluded(_ node: NodeID) -> Bool {
    guard parts.hasTopology else { return false }
    if parts.topology.excluded.contains(node) || isOnOtherBranch(node) { return true }
    guard parts.raft.role == .leader, !parts.raft.isSettled else { return false }
    return pendingCommands.contains { if case .exclude(let ids) = $0.command { ids.contains(node) } else { false } }
  }

  /// Whether a node is known to be on another branch. A member that is not down merely lags behind.
  func isOnOtherBranch(_ node: NodeID) -> Bool {
    branches.contains(node) && parts.topology.member(node)?.state ?? .down == .down
  }

  /// Drops a datagram of an excluded member, and answers its pings with the notice that makes it restart unless its
  /// side has continued.
  func refuse(excluded beacon: Beacon, _ address: PeerAddress, _ now: UInt64) {
    if case .ping = beacon.body { sendEviction(to: beacon.source, at: address) }
    ignore(.stranger, address, now)
  }

  /// Whether a datagram that could change this node's log or remove the node must be dropped.
  ///
  /// A node needs no orders from strangers while it has a leader. One that was removed, or that lags behind a new
  /// leader's admission, soon has none. A member may be on a branch that is not known yet, so its notice does not count
  /// during what may be an ordinary election: if that member is down, or this node has just had a lease.
  func distrusts(_ beacon: Beacon, isMember: Bool, _ now: UInt64) -> Bool {
    guard beacon.source != leader, parts.hasTopology else { return false }
    switch beacon.body {
    case .evicted(let notice) where notice.supersededGeneration != nil: return false
    case .evicted where leader != nil: return true
    case .evicted where parts.topology.member(beacon.source)?.state == .down:
      return now < (leaderlessSince ?? now) + 2 * settings.memberHello
    case .evicted where !isLeaving && now < leaseHeld + 2 * settings.memberHello: return true
    case .evicted, .election:
      guard !isMember, parts.topology.slot(of: beacon.source) == nil, parts.topology.slot(of: id) != nil else {
        return false
      }
      return leader != nil
        || rivals.all.contains {
          $0.isLed && [cluster.branch(isSenior: true), cluster.branch(isSenior: false)].contains($0.cluster)
        }
    default: return false
    }
  }

  /// Whether the branch that a beacon comes from is senior to this node's; nil unless it is another branch.
  func isSeniorBranch(_ hello: Hello, _ beacon: Beacon, _ now: UInt64) -> Bool? {
    guard beacon.cluster == cluster, hello.isMember, parts.hasTopology else { return nil }
    // A node whose machine was paused must not rely on the rest of its lease.
    if !branches.contains(beacon.source) { observeTime(of: beacon, now) }
    let hasLease: Bool = parts.raft.holdsLease(now) && !settings.has(.forgetsBranches)
    return branches.note(hello, from: beacon.source, parts.topology, leader: leader, hasLease: hasLease)
  }
}
