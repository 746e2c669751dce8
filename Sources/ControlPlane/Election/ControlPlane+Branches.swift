import ServerWire
import Topology
import Wire

// Survivors keep their cluster's id. If the members that they took for dead have continued too, the cluster has two
// branches, whose logs must never mix. They treat each other as rivals.
extension ControlPlane {
  /// Whether survivors have elected a leader without this member. Raft's messages must then pass in neither direction.
  /// That leader does not wait for the entry to be committed.
  func isExcluded(_ node: NodeID) -> Bool {
    guard parts.hasTopology else { return false }
    if parts.topology.excluded.contains(node) { return true }
    guard parts.raft.role == .leader, !parts.raft.isSettled else { return false }
    return pendingCommands.contains { if case .exclude(let ids) = $0.command { ids.contains(node) } else { false } }
  }

  /// Drops a datagram of an excluded member, and answers its pings with the notice that makes it restart unless it has
  /// a leader.
  func refuse(excluded beacon: Beacon, _ address: PeerAddress, _ now: UInt64) {
    if case .ping = beacon.body { sendEviction(to: beacon.source, at: address) }
    ignore(.stranger, address, now)
  }

  /// Whether a datagram that could change this node's log or remove the node must be dropped.
  ///
  /// A node needs no orders from strangers while it has a leader. One that was removed, or that lags behind a new
  /// leader's admission, soon has none.
  func distrusts(_ beacon: Beacon, isMember: Bool) -> Bool {
    guard beacon.source != leader, parts.hasTopology else { return false }
    switch beacon.body {
    case .evicted(let notice) where notice.supersededGeneration != nil: return false
    case .evicted where leader != nil: return true
    case .evicted, .election:
      guard !isMember, parts.topology.slot(of: beacon.source) == nil, parts.topology.slot(of: id) != nil else {
        return false
      }
      return leader != nil
        || rivals.all.contains {
          $0.isLed && [cluster.branch(isOlder: true), cluster.branch(isOlder: false)].contains($0.cluster)
        }
    default: return false
    }
  }

  /// The id under which the sender's side counts as a rival; nil if the sender is on this node's side.
  func branch(of hello: Hello) -> ClusterID? {
    guard let leader, hello.leader != .none, hello.leader != leader, parts.hasTopology,
      let theirs: DataHistory.Run = hello.notes.history.runs.first,
      parts.topology.member(hello.leader)?.state ?? .down == .down
    else { return nil }
    let own: DataHistory.Run = parts.topology.history.runs[0]
    return theirs == own ? nil : cluster.branch(isOlder: (theirs.generation, theirs.id) < (own.generation, own.id))
  }
}

extension ClusterID {
  /// An id with a founding time that ranks the other branch before or after this one.
  fileprivate func branch(isOlder: Bool) -> ClusterID {
    let offset: UInt64 = 60_000 << 16
    return ClusterID(high: high ^ 1 << 63, low: isOlder ? low &- offset : low &+ offset)
  }
}
