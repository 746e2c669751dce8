import ServerWire
import Topology
import Wire

/// The nodes that are known to be on another branch of this node's cluster. A node never changes its branch, so this
/// knowledge outlasts the leaders of both sides.
struct Branches: Sendable {
  private var nodes: Set<NodeID> = []

  var count: Int { nodes.count }

  func contains(_ node: NodeID) -> Bool { nodes.contains(node) }

  /// Takes the beacon of a node with this cluster's id. Returns whether the sender's branch is the senior one; nil if
  /// the sender may be on this node's branch.
  ///
  /// - Parameter hasLease: whether this node has a lease, which proves that it has applied every fork of its side.
  mutating func note(_ hello: Hello, from sender: NodeID, _ topology: Topology, leader: NodeID?, hasLease: Bool)
    -> Bool?
  {
    let own: DataHistory = topology.history
    guard let theirs: DataHistory.Run = hello.notes.history.runs.first, theirs != own.runs[0] else {
      nodes.remove(sender)
      return nil
    }
    let isKnown: Bool = nodes.contains(sender) || nodes.contains(hello.leader)
    let hasOtherLeader: Bool =
      leader != nil && hello.leader != .none && hello.leader != leader
      && topology.member(hello.leader)?.state ?? .down == .down
    guard isKnown || hasOtherLeader else { return nil }
    let leftFirst: Bool? = own.forkedFirst(from: hello.notes.history)
    if isKnown || hasLease && leftFirst != nil, nodes.count < Topology.maximumMembers { nodes.insert(sender) }
    return leftFirst ?? ((theirs.generation, theirs.id) < (own.runs[0].generation, own.runs[0].id))
  }
}

extension ClusterID {
  /// The id under which another branch of this cluster counts as a rival.
  func branch(isSenior: Bool) -> ClusterID { ClusterID(high: high ^ 1 << (isSenior ? 63 : 62), low: low) }
}
