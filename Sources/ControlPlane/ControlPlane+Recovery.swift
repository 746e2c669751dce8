import Basics
import ServerWire
import Topology
import Wire

extension ControlPlane {
  /// Treats a member as dead until it is heard from again, so that whatever waits for it can continue.
  package func giveUp(_ node: NodeID, now: UInt64) {
    guard node != id, parts.hasTopology, parts.topology.slot(of: node) != nil else { return }
    successors.giveUp(node)
    // Operators can name only the members of the topology.
    strangers.giveUp()
    if leader == nil { for member in pendingMembers { successors.giveUp(member.id) } }
    mayWantRequest = true
    nextRequest = min(nextRequest, now)
  }
}

// A node that was cut off or paused while the others restarted from their journals. Its cluster is over.
extension ControlPlane {
  /// The index of an eviction by a later cluster.
  static var supersededIndex: LogIndex { LogIndex(.max) }

  /// Whether this node's cluster cannot serve. One that an operator has recovered may have writes of its own.
  var isRemnant: Bool { leader == nil || parts.topology.stalledCount == partitionCount }

  /// Tells the sender of a beacon to restart if this cluster has replaced its own. Returns whether that is all: it is
  /// a rival only if it keeps a leader.
  func evictsPredecessor(_ hello: Hello, _ beacon: Beacon, _ address: PeerAddress, _ now: UInt64) -> Bool {
    guard parts.hasTopology, !parts.topology.recovery.isColdStart,
      parts.topology.recovery.superseded.contains(beacon.cluster)
    else { return false }
    send(.evicted(EvictionNotice(index: Self.supersededIndex)), cluster: beacon.cluster, to: beacon.source, at: address)
    return hello.leader == .none || !rivals.noteLedPredecessor(now, timeout: settings.joinTimeout)
  }
}
