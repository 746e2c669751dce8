import Wire

/// What a node knows about itself and its cluster at one moment. The status pages are rendered from it.
///
/// The information may be out of date on a node that is cut off; `hasQuorum` is false then.
struct NodeReport {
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
  init(_ shard: borrowing Shard, _ links: borrowing LinkTable, _ state: borrowing ReportState, isVerbose: Bool = false)
  {
    self.init(
      nodeName: shard.configuration.name, node: shard.cluster.node, version: shard.configuration.version,
      coreCount: shard.coreCount, uptime: (shard.monotonic - (shard.turn.startedAt ?? shard.monotonic)) / 1_000_000_000,
      view: shard.cluster.view, members: shard.cluster.routes.members, hasLease: shard.cluster.hasLease,
      isRestoring: shard.cluster.isRestoring, isShuttingDown: shard.isShuttingDown, wasReady: shard.cluster.wasReady,
      stalledCopies: state.stalledCopies, stalledCores: state.stalledCores)
    for link in links.all where link.pointee.isWanted && linkStates[link.pointee.node] == nil {
      linkStates[link.pointee.node] = link.pointee.state
    }
    for node in shard.fullNodes.current(now: shard.monotonicMilliseconds) { fullNodes.append(shard.label(of: node)) }
    guard isVerbose || (!wasReady && hasQuorum), let view, let topology = view.topology, topology.memberCount > 1,
      let own = topology.slot(of: view.identity.id)
    else { return }
    readiness = Readiness(
      topology, own: own, readyCopies: shard.limits.readyCopies,
      isLinked: { slot in
        let link = slot < shard.cluster.routes.linkOfSlot.count ? shard.cluster.routes.linkOfSlot[slot] : -1
        return link >= 0 && links[link].pointee.state == .up
      },
      partitionBytes: { shard.partitions.contains($0) ? shard.store.liveBytes(of: PartitionID(UInt16($0))) : nil })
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
    return Rivals.preferred(
      to: view.cluster, size: topology.memberCount, isWritten: topology.isWritten, among: view.rivals)
  }
}
