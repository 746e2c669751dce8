import Wire

// When a node that joins is ready: a balancer that sends it requests, and an orchestrator that then restarts the next
// node, must lose nothing by it.
extension Core {
  /// How far this node has come since it joined; nil where it is alone.
  var readiness: Readiness? {
    guard let view = shard.cluster.view, let topology = view.topology, topology.memberCount > 1,
      let own = topology.slot(of: view.identity.id)
    else { return nil }
    return Readiness(
      topology, own: own, readyCopies: limits.readyCopies,
      isLinked: { slot in
        let link = slot < shard.cluster.routes.linkOfSlot.count ? shard.cluster.routes.linkOfSlot[slot] : -1
        return link >= 0 && links[link].pointee.state == .up
      },
      partitionBytes: { shard.partitions.contains($0) ? shard.store.liveBytes(of: PartitionID(UInt16($0))) : nil })
  }

  /// Another cluster of the same name that clients should use rather than this node's: they mustn't be balanced across
  /// both.
  var preferredRival: Rivals.Rival? {
    guard let view = shard.cluster.view, !view.rivals.isEmpty, let topology = view.topology else { return nil }
    return Rivals.preferred(
      to: view.cluster, size: topology.memberCount, isWritten: topology.isWritten, among: view.rivals)
  }

  /// What keeps a node that has joined from being ready; nil if nothing does. Asked only until it was ready once: a
  /// node that serves doesn't stop being ready because another one fails, or all would at the same time.
  mutating func immaturity() -> Problem? {
    guard !shard.cluster.wasReady else { return nil }
    let problem = readiness?.problem
    shard.cluster.wasReady = problem == nil
    return problem
  }

  /// The warnings that only this node can detect.
  var nodeWarnings: [NodeWarning] {
    let unready = shard.cluster.wasReady || !hasQuorum ? nil : readiness?.warning(node: shard.configuration.name)
    return resources.stalledCopies.warnings(node: shard.configuration.name, members: shard.cluster.routes.members)
      + (unready.map { [$0] } ?? [])
  }
}
