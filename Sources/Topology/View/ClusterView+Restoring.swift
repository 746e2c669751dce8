import ServerWire

// When a node that has a snapshot begins to restore it.
extension ClusterView {
  /// The command with which this node claims the restore; nil if its snapshot is not the one, or if it is too early.
  package func claim(_ rank: SnapshotRank, _ origin: SnapshotOrigin) -> TopologyCommand? {
    guard let topology, !isForming, topology.mayRestore(rank), isChosen(rank, topology) else { return nil }
    // Once the cluster counts as written, a partition with a single copy would wait for that node if it failed.
    // A new cluster's partitions get an owner before their replicas are placed.
    let hasAllCopies = topology.partitions.allSatisfy {
      $0.isActive && !$0.replicas.isEmpty && $0.replicas.allSatisfy($0.synced.contains)
    }
    guard topology.isWritten || hasAllCopies else { return nil }
    let source = Recovery.Source(
      rank: rank, time: origin.machineTime, isLossless: snapshots.isLossless, logLife: origin.logLife)
    let history = topology.permits(.dataHistory) ? snapshots.history(of: rank) : DataHistory()
    return .recover(.claim(identity.id, source, history: history))
  }

  /// What the cluster waits for that `kvd recover` can go on without; nil if there is no such thing.
  package var awaitedData: String? {
    if let waiting, waiting.concernsData { return waiting.sentence }
    if let waiting, waiting.concernsMissingNodes, snapshots.best > .none {
      return waiting.sentence + " If the others are permanently lost, run kvd recover to continue without them."
    }
    if isUnexpectedlyAlone, topology?.requiresDirectories == true {
      return
        "This node refuses synced writes, because it is alone although --expect is above 1: start another node, or "
        + "run kvd recover to rely on this node's disk."
    }
    guard let topology, topology.awaitsData, !isForming else { return nil }
    guard topology.awaitsRestorer else { return topology.recovery.obstacle }
    if let restoreObstacle { return restoreObstacle }
    guard topology.recovery.source != nil else {
      return "The restore has not started yet. If the node that has the file is lost, run kvd recover to continue "
        + "without the data."
    }
    return
      "The restore has stopped at \(topology.recovery.percent) %, and no node can resume it: start a node "
      + "that has the file, or run kvd recover to continue without the rest."
  }

  /// Whether a synced write would depend on this node's disk alone, although the operator expects several nodes.
  package var isUnexpectedlyAlone: Bool {
    guard saving?.expectsPeers == true, let topology, topology.copies > 1, topology.recordedFloor == 1 else {
      return false
    }
    return topology.maintainsDiskSets && topology.members.count { $0?.state == .active } < 2
      && topology.members.allSatisfy { $0?.state != .down || $0?.hasAskedToLeave == true }
  }

  /// Whether the data of this rank is to be restored.
  package func isChosen(_ rank: SnapshotRank, _ topology: Topology) -> Bool {
    guard topology.recovery.phase != .unused else { return snapshots.prefersOwn }
    return topology.recovery.source != nil || snapshots.best == rank
  }
}

extension Topology {
  /// A member whose share of a snapshot exceeds its memory, and the bytes of that share; nil if there is none.
  ///
  /// - Parameter sizes: the bytes of each partition's records.
  package func memberTooSmall(for sizes: [Int]) -> (member: Member, share: Int)? {
    var shares = [Int](repeating: 0, count: members.count)
    for (entry, size) in zip(partitions, sizes) {
      for slot in entry.replicas { shares[Int(slot)] += size }
    }
    for case (let member?, let share) in zip(members, shares) where !member.evicts && member.memory > 0 {
      if share > Int(member.memory) << 20 { return (member, share) }
    }
    return nil
  }
}
