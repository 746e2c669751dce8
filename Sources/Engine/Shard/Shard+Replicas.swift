import Wire

/// Whether what a read showed may be older than what was acknowledged when it was asked. The numbers are in frames.
enum Staleness: UInt8 {
  /// This node owned the partition, or the answer waited until that was certain.
  case none = 0
  /// Another node owns the partition: what is on its way to this one is missing.
  case replica = 1
  /// The node is cut off from a majority of its cluster: others may have gone on without it.
  case cutOff = 2

  /// The field of an HTTP answer.
  var field: StaticString? {
    switch self {
    case .none: nil
    case .replica: "Kvd-Stale: replica\r\n"
    case .cutOff: "Kvd-Stale: cut-off\r\n"
    }
  }

  /// The word for it.
  var word: StaticString { self == .cutOff ? "cut-off" : "replica" }
}

// What the parts may read of the partitions' replication, and of this node's standing in the cluster.
extension Shard {
  /// Whether any partition has, or should have, copies on other nodes.
  @inline(__always) var isReplicated: Bool { replicas != nil }

  /// This node's state as the owner of a partition; nil if it isn't the owner, or if nothing is replicated.
  @inline(__always) func owner(of partition: PartitionID) -> Owner? { replicas?[part(partition)].owner }

  /// Whether this node owns a partition of this core, holds a lease, and is not handing the partition over.
  func isSettledOwner(of partition: Int) -> Bool {
    guard partitions.contains(partition) else { return false }
    let id = PartitionID(UInt16(partition))
    guard isReplicated else { return cluster.routes.owns(id) }
    guard cluster.hasLease, let owner = owner(of: id) else { return false }
    return owner.isActive && owner.successor == nil
  }

  /// The revision of the last record in a partition's log.
  func lastRevision(in partition: PartitionID) -> Revision {
    let last = store.nextOffset(of: partition).previous
    let epoch = replicas.map { $0[part(partition)].replica.history.end(at: last).epoch } ?? store.epoch(of: partition)
    return Revision(partition: partition, epoch: epoch, offset: last)
  }

  /// Whether the log still has a revision. A failover may have truncated it.
  func stillHas(_ revision: Revision) -> Bool {
    guard let replicas, revision.offset > .none else { return true }
    guard revision.offset < store.nextOffset(of: revision.partition) else { return false }
    let known = replicas[part(revision.partition)].replica.history.end(at: revision.offset).epoch
    // Epoch 0 stands for one so old that it was forgotten, here or where the revision came from.
    return known == revision.epoch || known == Epoch(0) || revision.epoch == Epoch(0)
  }

  /// Whether this core's copy of a partition has a revision and all before it.
  func hasReached(_ wanted: Revision) -> Bool {
    let partition = wanted.partition
    if let replicas, !replicas[part(partition)].leads {
      return LogEnd(epoch: wanted.epoch, offset: wanted.offset) <= replicas[part(partition)].replica.end
    }
    return (wanted.epoch, wanted.offset) < (store.epoch(of: partition), store.nextOffset(of: partition))
  }

  /// How stale a read from this core's copy of a partition may be.
  func staleness(of partition: PartitionID) -> Staleness {
    if !cluster.hasLease { return .cutOff }
    return cluster.routes.table[Int(partition.rawValue)].owner == Routes.own ? .none : .replica
  }

  /// Keeps those tombstones of a partition that a follower, a watcher or a snapshot may still need.
  mutating func updateTombstoneFloor(of partition: PartitionID) {
    guard let state = replicas.map({ $0 + part(partition) }) else {
      let isNeeded = store.isWatched || store.heldRemovals(of: partition) != nil
      return store.setTombstoneFloor(isNeeded ? store.latestRemovals(of: partition) : nil, of: partition)
    }
    var floor = state.pointee.replica.committed.next
    // What was sent to a follower in the synced set may get lost, and unlike the others it can't be made to restart.
    for follower in state.pointee.owner?.followers ?? [] {
      let mustKeep = state.pointee.owner!.synced.contains(follower.slot)
      floor = min(floor, mustKeep ? follower.acked.next : follower.next)
    }
    store.setTombstoneFloor(min(floor, store.latestRemovals(of: partition)), of: partition)
  }

  // MARK: Without a lease

  /// How long an owner without a lease keeps a relayed operation before it says that it isn't the owner. By then it
  /// has been replaced, and the sender knows the successor sooner than a node that is cut off.
  private static var relayedLeaseWait: UInt64 { 2_000_000_000 }

  /// Whether the lease was lost so recently that an election may be the cause, so that operations wait for the next
  /// one. A cluster with a majority has a leader long before `limits.clusterWait` has passed.
  func awaitsLease(isRelayed: Bool = false) -> Bool {
    guard !cluster.hasLease, !isShuttingDown else { return false }
    let timeout = UInt64(limits.clusterWait) * 1_000_000
    return monotonic < cluster.leaseLost + (isRelayed ? min(timeout, Shard.relayedLeaseWait) : timeout)
  }

  /// Why a write is refused without a lease. A leader that leaves has none until it hears from its successor.
  var noLease: Problem { isShuttingDown ? .goingDown : cluster.isLeaving ? .leaving : .readOnly }

  /// Why a request is refused while the gate is closed.
  var noCluster: Problem {
    isShuttingDown ? .goingDown : cluster.isRestoring ? .restoring : cluster.isClosing ? .closing : .seeking
  }

  /// The name of a node, or its short id if it isn't a member.
  func label(of node: NodeID) -> String {
    node == cluster.node ? configuration.name : cluster.view?.topology?.member(node).map(\.label) ?? node.short
  }
}

extension Problem {
  static var seeking: Problem {
    Problem(.unavailable, "This node is still looking for its cluster (see /readyz?verbose). Try again shortly.")
  }
  static var restoring: Problem {
    Problem(.unavailable, "The cluster is restoring a snapshot (see /readyz?verbose). Try again shortly.")
  }
  static var closing: Problem { Problem(.unavailable, "Not applied: the cluster is saving its data and stops then.") }
  static var readOnly: Problem {
    Problem(
      .unavailable,
      """
      Not applied: this node is read-only, since it can't reach a majority of its cluster. Reads still work, and may \
      be stale.
      """,
      isTransient: true)
  }
  static func notYetWritable(isTransient: Bool) -> Problem {
    Problem(
      .unavailable, "Not applied: the cluster has not yet agreed to take writes. Try again shortly.",
      isTransient: isTransient)
  }
  static var stalled: Problem {
    Problem(
      .unavailable,
      """
      Not applied: too many of the nodes that hold this key's partition are down to tell what was written last. It \
      waits for them: see partitions in /v1/cluster.
      """
    )
  }
  static var stalledRead: Problem {
    Problem(
      .unavailable,
      """
      Too many of the nodes that hold this key's partition are down to tell its value. It waits for them: see \
      partitions in /v1/cluster.
      """
    )
  }
  static var fenced: Problem {
    Problem(
      .unavailable, "Not applied: this key's partition is changing its owner. Try again shortly.", isTransient: true)
  }
}
