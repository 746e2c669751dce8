import Basics
import ServerWire
import Topology
import Wire

/// Which requests wait, because the node doesn't know yet whether it may serve them.
enum ClusterGate: UInt8 {
  /// None.
  case open
  /// Writes: the cluster notes first that it takes writes, which rules out that it dissolves into another.
  case holdsWrites
  /// All that concern keys: the node seeks its cluster or isn't an active member of it yet, or the cluster restores.
  case holdsAll
  /// None, but requests for keys are refused: that has lasted longer than a client should wait, or the cluster closes.
  case refusesAll
}

/// What a core knows of the cluster, and what it may do by it.
///
/// Whether a write of a partition may happen here now is one byte per partition: it is set for those that this node
/// owns, in a cluster that takes writes. While the node's lease has run out, `writable` points to zeros instead.
package struct ClusterState: ~Copyable {
  /// nil in a core that was made without a cluster, which may do everything.
  package var view: ClusterView?
  /// `permits(.exactFingerprints)`, which each write with an idempotency key asks.
  var hasExactFingerprints = true
  /// Where the operations of each partition go.
  package var routes = Routes()
  var gate = ClusterGate.open
  /// Since when requests wait for the gate, and until when (monotonic nanoseconds); `.max` when none does.
  var waitDeadline = UInt64.max
  /// Whether the node may act as an owner: its lease lasts in this turn.
  package var hasLease = true
  /// When it had a lease last, while it has none (monotonic nanoseconds).
  var leaseLost: UInt64 = 0
  /// When the lease ends, as of this core's previous turn.
  var leaseEnd = UInt64.max
  /// The cluster was asked to note that it takes writes.
  var hasAskedForWrites = false
  /// The node leaves its cluster and stops then.
  var isLeaving = false
  /// See `Topology.isRestoring` and `Topology.isClosing`.
  package var isRestoring = false
  package var isClosing = false
  /// The cluster that the node belongs to: itself, as long as it is alone.
  var id: UniqueID
  /// What tells data apart whose offsets mean different things: those of another cluster, or of partitions that began
  /// anew since nobody had their records any more.
  package var life: UInt32
  package var node: UniqueID
  /// See `Recovery.interruptions`.
  var interruptions: [UInt8] = []
  /// By partition, whether a write may happen here now: `owned`, or `none` without a lease.
  var writable: UnsafePointer<UInt8>
  let owned: UnsafeMutablePointer<UInt8>
  let none: UnsafeMutablePointer<UInt8>

  init(node: UniqueID) {
    self.node = node
    id = node
    life = ClusterState.life(of: node)
    owned = .allocate(capacity: partitionCount)
    owned.initialize(repeating: 1, count: partitionCount)
    none = .allocate(capacity: partitionCount)
    none.initialize(repeating: 0, count: partitionCount)
    writable = UnsafePointer(owned)
  }

  /// What `life` is for a cluster whose partitions began anew so many times.
  static func life(of cluster: UniqueID, losses: Int = 0) -> UInt32 {
    UInt32(truncatingIfNeeded: cluster.low) &+ UInt32(truncatingIfNeeded: losses) &* 0x9E37_79B1
  }

  /// See `Topology.logLife`.
  package var logLife: UInt32 { view?.topology?.logLife ?? ClusterState.life(of: id) }

  /// What tells the logs of a partition apart: it changes only with the losses of that one.
  package func life(of partition: PartitionID) -> UInt32 {
    var losses = routes.entries.isEmpty ? 0 : Int(routes.entries[Int(partition.rawValue)].losses)
    if !interruptions.isEmpty { losses += Int(interruptions[Int(partition.rawValue)]) }
    return logLife &+ ClusterState.life(of: id, losses: losses) &- ClusterState.life(of: id)
  }

  /// What is wrong with it; nil if nothing is.
  func checkInvariants() -> String? {
    if (0..<partitionCount).contains(where: { none[$0] != 0 }) { return "without a lease writes are permitted" }
    return writable == UnsafePointer(hasLease ? owned : none) ? nil : "writes don't depend on the lease"
  }

  deinit {
    owned.deallocate()
    none.deallocate()
  }

  /// Whether a write of this partition may happen here now.
  @inline(__always) func mayWrite(_ partition: PartitionID) -> Bool { writable[Int(partition.rawValue)] != 0 }

  /// Whether all nodes of the cluster understand this. What needs it is refused with `Problem.needs` where they don't.
  @inline(__always)
  package func permits(_ feature: Feature) -> Bool {
    guard let view else { return true }
    return view.topology?.permits(feature) ?? false
  }

  /// Whether a member runs 0.2.0, which would take a log's cursor for no event id at all, and start from the beginning.
  package var hasNodeWithoutCursors: Bool { routes.members.contains { $0?.version == "0.2.0" } }

  /// What the machine's clock shows at a time of the cluster, if the two are far apart; else that time.
  package func machineTime(_ time: UInt64) -> UInt64 {
    time &+ UInt64(truncatingIfNeeded: (view?.clockError ?? 0) &* 1000)
  }

  /// Whether clients are kept out although the cluster works.
  var isClosed: Bool { isRestoring || isClosing }

  /// Whether the node itself sent a request, to restore a snapshot or to save the final one. Such requests pass the
  /// gate. The field is no credential: tokens are checked as usual.
  func isOwnRequest(_ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>) -> Bool {
    guard isClosing || view?.topology?.restorer?.id == node else { return false }
    return head.pointee.field("kvd-node", in: bytes)?.elementsEqual("\(node)".utf8) ?? false
  }

  /// Whether the node has been without a lease for longer than clients wait for one.
  package func isCutOff(now: UInt64, _ limits: Limits) -> Bool {
    !hasLease && now >= leaseLost + UInt64(limits.clusterWait) * 1_000_000
  }

  /// Whether a partition has no owner and waits for nodes that are down.
  package func isStalled(_ partition: PartitionID) -> Bool {
    guard hasLease, let topology = view?.topology else { return false }
    return topology.isStalled(topology.partitions[Int(partition.rawValue)])
  }
}
