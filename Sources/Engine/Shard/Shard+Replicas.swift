import Basics
import Topology
import Wire

/// Whether a read may miss writes that were acknowledged before it started. The raw values are used in frames.
package enum Staleness: UInt8, BitwiseCopyable {
  /// This node owned the partition, or the read waited until that was confirmed.
  case none = 0
  /// Another node owns the partition, so records in flight to this node are missing.
  case replica = 1
  /// The node cannot reach a majority of its cluster, which may have continued without it.
  case cutOff = 2

  /// The HTTP response header.
  var field: StaticString? {
    switch self {
    case .none: nil
    case .replica: "Kvd-Stale: replica\r\n"
    case .cutOff: "Kvd-Stale: cut-off\r\n"
    }
  }

  /// The header's value.
  var word: StaticString { self == .cutOff ? "cut-off" : "replica" }
}

// Read access to the partitions' replication state and to this node's status in the cluster.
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

  /// Whether any of this core's logs was ever written.
  var hasRecords: Bool { (0..<partitions.count).contains { store.nextOffset(of: partition($0)).previous > .none } }

  /// The revision of the last record in a partition's log.
  func lastRevision(in partition: PartitionID) -> Revision {
    let last = store.nextOffset(of: partition).previous
    let epoch = isReplicated || last > .none ? logEnd(of: partition, at: last).epoch : store.epoch(of: partition)
    return Revision(partition: partition, epoch: epoch, offset: last)
  }

  /// Whether the log still has a revision. A failover may have truncated it.
  func stillHas(_ revision: Revision) -> Bool {
    guard isReplicated || !journalState.histories.isEmpty, revision.offset > .none else { return true }
    guard revision.offset < store.nextOffset(of: revision.partition) else { return false }
    let known = logEnd(of: revision.partition, at: revision.offset).epoch
    // Epoch 0 stands for one so old that it was forgotten, here or where the revision came from.
    return known == revision.epoch || known == Epoch(0) || revision.epoch == Epoch(0)
  }

  /// Whether this core's copy of a partition has reached a revision.
  func hasReached(_ wanted: Revision) -> Bool {
    let partition = wanted.partition
    if let replicas, !replicas[part(partition)].leads {
      return LogEnd(epoch: wanted.epoch, offset: wanted.offset) <= replicas[part(partition)].replica.end
    }
    return (wanted.epoch, wanted.offset) < (store.epoch(of: partition), store.nextOffset(of: partition))
  }

  /// Removes all records from this core's copy of a partition, which answers no reads until it has caught up again.
  mutating func emptyCopy(of partition: PartitionID) {
    store.reset(partition)
    cluster.routes.noteEmptied(Int(partition.rawValue))
  }

  /// Lets emptied copies answer reads again once they have caught up.
  mutating func resumeReadsFromRefilledCopies() {
    guard let replicas else { return }
    let first: Int = partitions.lowerBound
    cluster.routes.noteRefilled { !replicas[$0 - first].replica.hasGaps }
  }

  /// How stale a read from this core's copy of a partition may be.
  func staleness(of partition: PartitionID) -> Staleness {
    if !cluster.hasLease { return .cutOff }
    return cluster.routes.table[Int(partition.rawValue)].owner == Routes.own ? .none : .replica
  }

  /// Retains the tombstones that a follower, a watcher, a snapshot or the journal may still need.
  mutating func updateTombstoneFloor(of partition: PartitionID) {
    let journalFloor = journalState.floor(of: part(partition))
    guard let state = replicas.map({ $0 + part(partition) }) else {
      let isNeeded = store.isWatched || store.heldRemovals(of: partition) != nil
      let floor = isNeeded ? min(store.latestRemovals(of: partition), journalFloor ?? Offset(.max)) : journalFloor
      return store.setTombstoneFloor(floor, of: partition)
    }
    var floor = min(state.pointee.replica.committed.next, journalFloor ?? Offset(.max))
    // Records sent to a follower in the synced set may be lost, and unlike other followers it cannot be restarted.
    for follower in state.pointee.owner?.followers ?? [] {
      let mustKeep = state.pointee.owner!.synced.contains(follower.slot)
      floor = min(floor, mustKeep ? follower.acked.next : follower.next)
    }
    store.setTombstoneFloor(min(floor, store.latestRemovals(of: partition)), of: partition)
  }

  // MARK: Without a lease

  /// How long an owner without a lease holds a relayed operation before replying that it is not the owner. By then it
  /// has been replaced, and the sender learns of the successor sooner than an isolated node does.
  private static var relayedLeaseWait: UInt64 { 2_000_000_000 }

  /// Whether operations should wait for a new lease, because it was lost recently enough that an election may be the
  /// cause. A cluster with a majority elects a leader well within `limits.clusterWait`.
  func awaitsLease(isRelayed: Bool = false) -> Bool {
    guard !cluster.hasLease, !isShuttingDown else { return false }
    let timeout = UInt64(limits.clusterWait) * 1_000_000
    return monotonic < cluster.leaseLost + (isRelayed ? min(timeout, Shard.relayedLeaseWait) : timeout)
  }

  /// Why a write is refused without a lease. A leader that leaves has none until it hears from its successor.
  var noLease: Problem { isShuttingDown ? .goingDown : cluster.isLeaving ? .leaving : .readOnly }

  /// Why a request is refused while the gate is closed.
  package var noCluster: Problem {
    isShuttingDown ? .goingDown : cluster.isRestoring ? .restoring : cluster.isClosing ? .closing : .seeking
  }

  /// The name of a node, or its short id if it isn't a member.
  package func label(of node: NodeID) -> String {
    node == cluster.node ? configuration.name : cluster.view?.topology?.member(node).map(\.label) ?? node.short
  }
}

extension Problem {
  package static var seeking: Problem {
    Problem(.unavailable, "This node is still looking for its cluster (see /readyz?verbose). Try again shortly.")
  }
  static var closing: Problem { Problem(.unavailable, "Not applied: the cluster is saving its data before it stops.") }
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
      .unavailable, "Not applied: the cluster does not accept writes yet. Try again shortly.",
      isTransient: isTransient)
  }
  static var stalled: Problem {
    Problem(
      .unavailable,
      """
      Not applied: too many of the nodes that hold this key's partition are down. It is unavailable until they \
      return: see partitions in /v1/cluster.
      """
    )
  }
  package static var stalledRead: Problem {
    Problem(
      .unavailable,
      """
      Too many of the nodes that hold this key's partition are down. It is unavailable until they return: see \
      partitions in /v1/cluster.
      """
    )
  }
  static var fenced: Problem {
    Problem(
      .unavailable, "Not applied: the owner of this key's partition is changing. Try again shortly.", isTransient: true)
  }
}
