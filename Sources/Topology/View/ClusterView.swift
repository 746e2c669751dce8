import ServerWire
import Wire

/// What the control plane knows at one moment, for all cores to read: immutable, so that they share it without a lock.
///
/// The core that runs the control plane makes a new one whenever something of it changed; every core adopts it at the
/// start of a turn (`Core.adopt`). How long the node's lease lasts isn't in it, since that changes all the time: it is
/// an argument of `Core.beginTurn`.
package final class ClusterView: Sendable {
  /// Another member, as this node sees it.
  package struct Health: Equatable, Sendable {
    /// Whose.
    package let id: NodeID
    /// As this node sees it.
    package let state: HealthState
    /// Pings in a row without an answer.
    package let failedAttempts: Int

    package init(id: NodeID, state: HealthState, failedAttempts: Int) {
      self.id = id
      self.state = state
      self.failedAttempts = failedAttempts
    }
  }

  /// This node.
  package let identity: NodeIdentity
  /// Its cluster; `.none` while it seeks one.
  package let cluster: ClusterID
  /// As far as this node has applied the control plane's log; nil until it has the log or a snapshot.
  package let topology: Topology?
  /// The version of `topology`. Reading it from there would copy the whole value.
  package let topologyVersion: UInt64?
  /// Whether all members support TLS on links, even if `topology` does not show it yet.
  package let permitsEncryptedLinks: Bool
  package let term: Term
  package let role: RaftRole
  /// The leader; nil when this node knows none.
  package let leader: NodeID?
  /// All other members, in the order of their ids.
  package let health: [Health]
  /// The failed links and stalled cores of this node.
  package let faults: LocalFaults
  /// Other clusters of the same name that were heard lately.
  package let rivals: [Rivals.Rival]
  /// Partitions that went on with less than a majority of their copies, as far as this node was there.
  package let remnants: [Remnant]
  /// What a node without a cluster waits for; nil while it finds one in the usual time.
  package let waiting: Waiting?
  /// Where a node of this cluster's name was heard that can't be verified.
  package let outsider: PeerAddress?
  /// Datagrams that were ignored since the start, by reason.
  package let ignored: IgnoredDatagrams
  /// The node seeks a cluster and is too old for the one that it hears.
  package let isOutdated: Bool
  /// Which snapshot the nodes offered when this one found its cluster.
  package let snapshots: StartSurvey
  /// How this node's snapshots fare, if it has a data directory.
  package let saving: SavingStatus?
  /// See `ControlPlane.restoreObstacle`.
  package let restoreObstacle: String?
  /// Seconds by which the machine's clock is ahead of the cluster's time; 0 where that hardly matters.
  package let clockError: Int64
  /// The node was told to stop: it has asked to leave its cluster, or will as soon as no clients are sent to it.
  package let isLeaving: Bool
  /// What would be lost if it ended now, while it leaves.
  package let departure: Departure?
  /// See `NodeStatus`.
  package let progress: NodeProgress
  /// The node has no part in a cluster's work yet: it seeks, or follows the log without being active, or the cluster
  /// hasn't given its partitions owners.
  package let isForming: Bool

  /// Whether other members exist.
  package let isAlone: Bool

  /// - Parameter earlier: the previous view. `isForming` is copied from it while the topology is unchanged, because a
  ///   view is made ten times a second and there are 1024 partitions to scan.
  package init(
    identity: NodeIdentity, cluster: ClusterID, topology: Topology?, permitsEncryptedLinks: Bool, term: Term,
    role: RaftRole, leader: NodeID?, health: [Health], faults: LocalFaults, rivals: [Rivals.Rival], remnants: [Remnant],
    waiting: Waiting?, outsider: PeerAddress?, ignored: IgnoredDatagrams, isOutdated: Bool, snapshots: StartSurvey,
    saving: SavingStatus?, restoreObstacle: String?, clockError: Int64, isLeaving: Bool, departure: Departure?,
    progress: NodeProgress, after earlier: ClusterView?
  ) {
    self.identity = identity
    self.cluster = cluster
    self.topology = topology
    topologyVersion = topology?.version
    self.permitsEncryptedLinks = permitsEncryptedLinks
    self.term = term
    self.role = role
    self.leader = leader
    self.health = health
    self.faults = faults
    self.rivals = rivals
    self.remnants = remnants
    self.waiting = waiting
    self.outsider = outsider
    self.ignored = ignored
    self.isOutdated = isOutdated
    self.snapshots = snapshots
    self.saving = saving
    self.restoreObstacle = restoreObstacle
    self.clockError = clockError
    self.isLeaving = isLeaving
    self.departure = departure
    self.progress = progress
    isAlone = (topology?.memberCount ?? 1) < 2
    if let earlier, let topology, earlier.identity.id == identity.id, earlier.cluster == cluster,
      earlier.topologyVersion == topology.version
    {
      isForming = earlier.isForming
    } else if let topology, let own = topology.member(identity.id) {
      isForming = own.state == .joining || topology.partitions.contains { $0.owner == nil }
    } else {
      isForming = true
    }
  }

  /// Whether something changed since `earlier` that decides what a node may do; the rest is news that can wait.
  package func isDecisive(since earlier: ClusterView) -> Bool {
    cluster != earlier.cluster || topologyVersion != earlier.topologyVersion || term != earlier.term
      || role != earlier.role || leader != earlier.leader || isLeaving != earlier.isLeaving
      || isOutdated != earlier.isOutdated
  }

  /// Whether anything changed since `earlier`.
  package func differs(from earlier: ClusterView) -> Bool {
    isDecisive(since: earlier) || health != earlier.health || rivals != earlier.rivals || ignored != earlier.ignored
      || departure != earlier.departure || saving != earlier.saving || restoreObstacle != earlier.restoreObstacle
      || waiting != earlier.waiting || outsider != earlier.outsider || clockError != earlier.clockError
      || faults != earlier.faults || progress != earlier.progress
      || cluster == .none && snapshots.savedData.map(\.offer) != earlier.snapshots.savedData.map(\.offer)
  }
}

/// How the snapshots of a node with a data directory fare.
package struct SavingStatus: Equatable, Sendable {
  /// When its newest snapshot began, by the machine's clock, in milliseconds since 1970; nil if it has none.
  package var newest: UInt64?
  /// Why the last attempt failed, if it did.
  package var failure: String?
  /// Whether it has saved the final snapshot of a cluster that is closing.
  package var hasFinal = false
  /// Nil until the node has scanned its journal.
  package var journal: JournalHealth?
  /// Whether `--expect` is above one, and no operator has told the node to continue without the others.
  package var expectsPeers: Bool = false

  package init() {}
}

/// The state of a node's journal, for operators.
package struct JournalHealth: Equatable, Sendable {
  /// For how many milliseconds the oldest unsynced change has been waiting.
  package var lag: UInt64 = 0
  /// Why the last attempt to write failed, if it did.
  package var failure: String?
  /// The size of its files, and of its buffers in memory.
  package var bytes = 0
  package var bufferBytes = 0
  package var isCheckpointing = false

  package init() {}
}
