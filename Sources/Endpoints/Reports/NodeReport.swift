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
  var isRestoring = false
  var isShuttingDown = false
  /// Whether the node has been ready before.
  var wasReady = false
  /// Whether it has taken part in a cold start of its cluster.
  var hasSeenRestore = false
  /// The node's progress since it joined. Nil if it is the only member, or if the report doesn't need it.
  var readiness: Readiness?
  /// The state of this core's link to each other node.
  var linkStates: [NodeID: Link.State] = [:]
  /// The names of the nodes that are out of memory.
  var fullNodes: [String] = []
  var stalledCopies = StalledCopies()
  var stalledCores: [Int] = []
}

extension NodeReport {
  /// - Parameter isVerbose: whether the report is for `/readyz?verbose`. Computing `readiness` scans all partitions, so
  ///   other reports include it only while the node is waiting to become ready.
  init(_ context: borrowing some TaskHost, isVerbose: Bool = false) {
    self.init(
      nodeName: context.configuration.name, node: context.cluster.node, version: context.configuration.version,
      coreCount: context.coreCount,
      uptime: (context.monotonic - (context.turn.startedAt ?? context.monotonic)) / 1_000_000_000,
      view: context.cluster.view, members: context.cluster.routes.members, hasLease: context.cluster.hasLease,
      isRestoring: context.cluster.isRestoring, isShuttingDown: context.isShuttingDown,
      wasReady: context.cluster.wasReady, hasSeenRestore: context.cluster.hasSeenRestore,
      stalledCopies: context.state.stalledCopies, stalledCores: context.health.stalledCores)
    let peers = context.peers
    for link in peers where linkStates[link.node] == nil { linkStates[link.node] = link.state }
    fullNodes = context.health.fullNodes
    guard isVerbose || (!wasReady && hasQuorum), let view, let topology = view.topology, topology.memberCount > 1,
      let own = topology.slot(of: view.identity.id)
    else { return }
    readiness = Readiness(
      topology, own: own, readyCopies: context.limits.readyCopies,
      isLinked: { slot in
        let link = slot < context.cluster.routes.linkOfSlot.count ? context.cluster.routes.linkOfSlot[slot] : -1
        return link >= 0 && context.peer(at: link).state == .up
      },
      partitionBytes: { context.liveBytes(of: $0) })
  }

  /// Whether this node is the leader (the "goose"). A majority has exactly one.
  var isLeader: Bool { view.map { $0.role == .leader && hasLease } ?? true }

  /// Whether the node reaches a majority, and so may act as an owner.
  var hasQuorum: Bool { view.map { !$0.isForming && hasLease } ?? true }

  /// The node's membership state, as one word.
  var state: String {
    guard let view else { return "active" }
    guard let topology = view.topology else { return view.cluster == .none ? "seeking" : "joining" }
    guard let own = topology.member(node) else { return "joining" }
    return "\(own.state)"
  }

  /// The leader's name; nil if no leader is known.
  var leaderName: String? {
    guard let view else { return nodeName }
    guard let leader = view.leader else { return nil }
    return leader == node ? nodeName : view.topology?.member(leader)?.label ?? leader.short
  }

  /// Another cluster with the same name that clients should use instead. They must not be balanced across both.
  var preferredRival: Rivals.Rival? {
    guard let view, !view.rivals.isEmpty, let topology = view.topology else { return nil }
    return Rivals.preferred(to: topology, among: view.rivals)
  }
}
