import Basics
import Engine
import Topology
import Wire

/// What a node knows about itself and its cluster at one moment. The status pages are rendered from it.
///
/// The information may be out of date on a node that is cut off; `hasQuorum` is false then.
package struct NodeReport {
  var nodeName: String
  var node: NodeID
  var version: String
  var coreCount = 1
  /// Seconds since the first turn.
  var uptime: UInt64 = 0
  /// Nil for a core that runs without a control plane.
  var view: ClusterView?
  /// The members that requests are routed to, by slot.
  var members: [Member?] = []
  var hasLease = true
  /// The state of this core's link to each other node.
  var linkStates: [NodeID: Link.State] = [:]
  /// The names of the nodes that are out of memory.
  var fullNodes: [String] = []
  var stalledCopies = StalledCopies()
  var stalledCores: [Int] = []
}

extension NodeReport {
  init(_ context: borrowing some TaskHost) {
    self.init(
      nodeName: context.configuration.name, node: context.cluster.node, version: context.configuration.version,
      coreCount: context.shard.coreCount,
      uptime: (context.monotonic - (context.turn.startedAt ?? context.monotonic)) / 1_000_000_000,
      view: context.cluster.view, members: context.cluster.routes.members, hasLease: context.cluster.hasLease,
      stalledCopies: context.state.stalledCopies, stalledCores: context.health.stalledCores)
    let peers = context.peers
    for link in peers where linkStates[link.node] == nil { linkStates[link.node] = link.state }
    fullNodes = context.health.fullNodes
  }

  var status: NodeStatus { NodeStatus(view, hasLease: hasLease, hasStalledCore: !stalledCores.isEmpty) }

  /// Whether this node is the leader (the "goose"). A majority has exactly one.
  var isLeader: Bool { view.map { $0.role == .leader && hasLease } ?? true }

  /// Whether the node reaches a majority, and so may act as an owner.
  var hasQuorum: Bool { view.map { !$0.isForming && hasLease } ?? true }

  /// The node's membership state, as one word.
  var state: String { view?.state ?? "active" }

  /// The leader's name; nil if no leader is known.
  var leaderName: String? { view == nil ? nodeName : view?.leaderName }
}
