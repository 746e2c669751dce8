import Topology
import Wire

extension Core {
  /// Where an operation is executed, as `Destination.rawValue`.
  @inline(__always)
  package func destination(of operation: UnsafePointer<Operation>) -> Int {
    shard.cluster.routes.isRouted || operation.pointee.kind == .takeJob
      ? routedPlace(operation) : shard.core(of: operation.pointee.key.partition)
  }

  @inline(never)
  private func routedPlace(_ operation: UnsafePointer<Operation>) -> Int {
    let partition = operation.pointee.key.partition
    // A node's ledgers and workers are its own, whoever owns the partitions, and it knows the ring by itself.
    switch operation.pointee.kind {
    case .takeJob: return index
    case .lost, .readRing, .summarize, .readMapSettings, .setMapSettings, .deleteKeys: return shard.core(of: partition)
    default: break
    }
    let route = shard.cluster.routes.table[Int(partition.rawValue)]
    if route.owner == Routes.own { return shard.core(of: partition) }
    if operation.pointee.kind.isWrite {
      // A node without a majority refuses writes at once instead of waiting for an owner that it can't reach either.
      // One that has left its cluster has no lease either, but still relays for its last clients.
      // A write from another node is returned like a read. If it waited here, it could overtake a returned read.
      let relays =
        shard.cluster.hasLease || operation.pointee.isRelayed || shard.isShuttingDown && shard.cluster.isLeaving
      return relays ? Destination(owner: route.owner).rawValue : shard.core(of: partition)
    }
    if operation.pointee.key.isCached && operation.pointee.kind != .list {
      return cachedPlace(operation, owner: route.owner)
    }
    let isLocal = !operation.pointee.hasOptions || operation.pointee.options.readLevel == .local
    let isPatient = operation.pointee.hasOptions && operation.pointee.options.hasMinRevision
    // The owner has every revision there is; a copy may not have it yet.
    let ownerAnswers = route.owner >= 0 && canAsk(Int(route.owner))
    if isLocal && route.isReadable && !(isPatient && ownerAnswers) { return shard.core(of: partition) }
    // Another node has chosen this copy, which serves the read if it has the revision.
    if isLocal, route.isReadable, operation.pointee.isRelayed, operation.pointee.kind.readsOneKey {
      return shard.core(of: partition)
    }
    if ownerAnswers { return Destination(owner: route.owner).rawValue }
    if isLocal { return anyCopy(partition) }
    // A copy may know enough of what a majority has. The read must not overtake writes that the owner may yet confirm.
    let mayUseCopy: Bool =
      operation.pointee.options.readLevel == .committed && route.isReadable
      && (route.owner < 0 || links[Int(route.owner)].pointee.operations == 0)
    return mayUseCopy ? shard.core(of: partition) : Destination(owner: route.owner).rawValue
  }

  /// Another node that has all of the partition, for a read while its owner can't be asked.
  private func anyCopy(_ partition: PartitionID) -> Int {
    for slot in shard.cluster.routes.entries[Int(partition.rawValue)].synced
    where Int(slot) < shard.cluster.routes.linkOfSlot.count {
      let link = shard.cluster.routes.linkOfSlot[Int(slot)]
      if link >= 0 && canAsk(link) { return Destination.link(link).rawValue }
    }
    return Destination.nowhere.rawValue
  }

  // MARK: Topology

  /// Takes the cluster's newest topology: opens links to members it names, closes those to nodes it doesn't, and sends
  /// operations by it from now on. Within a turn, or before the first.
  package mutating func adopt(topology: Topology, me: NodeID) {
    let id = topology.cluster
    let isSameNode = id == shard.cluster.id && shard.cluster.node == me
    guard topology.version != shard.cluster.routes.version || !isSameNode else { return }
    runBatch()
    // Whoever waits for an owner may have one now.
    operations.retryOwners(shard.cluster.routes)
    let isSame = !shard.cluster.routes.entries.isEmpty && isSameNode && topology.members == shard.cluster.routes.members
    shard.cluster.node = me
    shard.cluster.id = id
    let losses = topology.partitions.withUnsafeBufferPointer { $0.reduce(0) { $0 + Int($1.losses) } }
    shard.cluster.interruptions = topology.recovery.interruptions
    shard.cluster.life = ClusterState.life(of: id, losses: shard.cluster.interruptions.reduce(losses) { $0 + Int($1) })
    linkMembers(topology, me)
    if keyspace.maps.replace(with: topology.maps) { noteModeChange() }
    shard.store.leases.adopt(topology, own: shard.partitions, now: wall)
    let own = topology.slot(of: me)
    let changed = shard.cluster.routes.adopt(topology, own: own, all: !isSame)
    operations.queue.adopt(
      changed: changed, relayed: { [all = links.all] in all.flatMap { $0.unansweredOperations(in: topology) } },
      operations.postponed, shard)
    operations.zoneReads.adopt(
      topology, own: own, changed: changed, linkOfSlot: shard.cluster.routes.linkOfSlot, now: monotonicMilliseconds)
    tellRing()
    shard.journalState.disks = journal.isEnabled && topology.usesDiskSets ? topology.disks : nil
    replicator.replicate(by: topology, as: own, changed, hasCaches: keyspace.maps.hasCaches, &shard)
    journal.adopt(topology, as: own, &shard)
    links.hasChanged = true
    drainReplicator()
  }

  /// Makes the links fit the members, and ends all connections with those that are excluded.
  private mutating func linkMembers(_ topology: Topology, _ me: NodeID) {
    let excluded: Set<NodeID> = shard.excludedMembers
    if !excluded.isEmpty {
      forEachConnection { core, connection in
        guard let node: NodeID = connection.pointee.peer?.pointee.node, excluded.contains(node) else { return }
        core.refuse(connection, .cluster)
      }
    }
    var linkOfSlot = [Int](repeating: -1, count: topology.members.count)
    for (slot, member) in topology.members.enumerated() {
      guard let member, member.id != me, !excluded.contains(member.id) else { continue }
      let known = links.all.firstIndex { $0.pointee.isWanted && $0.pointee.node == member.id }
      linkOfSlot[slot] = known ?? links.add(to: member, now: monotonicMilliseconds)
      links.readdress(linkOfSlot[slot], member.peer, now: monotonicMilliseconds)
    }
    for link in links.all.indices where links[link].pointee.isWanted && !linkOfSlot.contains(link) { removeLink(link) }
    shard.cluster.routes.linkOfSlot = linkOfSlot
  }
}
