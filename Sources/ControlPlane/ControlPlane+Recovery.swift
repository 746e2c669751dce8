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
