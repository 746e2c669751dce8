import Basics
import ServerWire
import Topology
import Wire

extension ControlPlane {
  /// Treats a member as dead, so that whatever waits for it can continue. That ends if it is heard again before an
  /// election of survivors excludes it.
  package func giveUp(_ node: NodeID, now: UInt64) {
    guard node != id, parts.hasTopology, parts.topology.slot(of: node) != nil else { return }
    successors.giveUp(node)
    mayServeAlone = true
    // Operators can name only the members of the topology.
    strangers.giveUp()
    if leader == nil { for member in pendingMembers { successors.giveUp(member.id) } }
    mayWantRequest = true
    nextRequest = min(nextRequest, now)
  }
}

// A node that was cut off or paused while the others restarted from their journals. Its cluster is over.
extension ControlPlane {
  /// Whether an eviction applies. Survivors that have served since the superseded generation, as after `kvd recover`,
  /// have writes of their own and ignore it.
  func accepts(_ eviction: EvictionNotice) -> Bool {
    guard let superseded = eviction.supersededGeneration else { return true }
    let generation: UInt32 = parts.topology.generation
    if generation <= superseded { return leader == nil }
    return generation - 1 == superseded && parts.topology.recovery.partitions == .all
  }

  /// Tells the sender of a beacon to restart if this cluster has replaced its own. Returns whether that is all: it is
  /// a rival only if it keeps a leader.
  func evictsPredecessor(_ hello: Hello, _ beacon: Beacon, _ address: PeerAddress, _ now: UInt64) -> Bool {
    guard parts.hasTopology, !parts.topology.recovery.isColdStart,
      let predecessor = parts.topology.recovery.superseded.first(where: { $0.cluster == beacon.cluster })
    else { return hello.leader == .none && discovery.snapshots.superseded == beacon.cluster }
    let isLed: Bool = hello.leader != .none
    let isRival: Bool = rivals.notePredecessor(beacon.cluster, isLed: isLed, now, timeout: settings.joinTimeout)
    if let notice: EvictionNotice = predecessor.notice(answering: hello, isRival: isRival) {
      send(.evicted(notice), cluster: beacon.cluster, to: beacon.source, at: address)
    }
    return !isRival
  }
}

extension Recovery.Predecessor {
  /// The notice for a node of this cluster; nil if it could end a cluster that has writes of its own.
  func notice(answering hello: Hello, isRival: Bool) -> EvictionNotice? {
    if let lastIndex { return hello.index < lastIndex ? EvictionNotice(index: lastIndex) : nil }
    // A node without a leader obeys, and one of 0.4.0 always does.
    let isSafe: Bool = hello.leader == .none ? !isRival : hello.notes.level >= Feature.diskSets.level
    return isSafe ? EvictionNotice(index: LogIndex(~UInt64(generation))) : nil
  }
}

extension EvictionNotice {
  /// A notice from a later cluster has this as the complement of its index; nil for any other.
  var supersededGeneration: UInt32? { UInt32(exactly: ~index.rawValue) }
}
