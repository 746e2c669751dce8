import ServerWire
import Wire

/// The replicated state of loading saved data: into a new cluster, or into partitions whose holders have died.
///
/// Members load their journals and offer the copies. Once the offers suffice (`RecoveryPlan`), their nodes enter the
/// synced set, and an ordinary fence chooses the furthest log. A new cluster keeps clients out until one member, the
/// *restorer*, has led it through that or has imported a snapshot.
package struct Recovery: Equatable, Sendable {
  /// How far a new cluster has come. The numbers are in the topology's bytes.
  package enum Phase: UInt8, Sendable {
    /// The cluster was founded without saved data.
    case unused
    case restoring
    /// The data is back, and no client has written yet: the cluster can still yield to a running one.
    case restored
    case written
  }

  /// The journals or the snapshot that a new cluster starts with.
  package struct Source: Equatable, Sendable {
    /// Identifies it. The final snapshots of one generation have the same contents.
    package var rank: SnapshotRank
    /// When it began, by the machine's clock, in milliseconds since 1970.
    package var time: UInt64
    /// Whether it has every write of the previous cluster.
    package var isLossless: Bool
    /// See `SnapshotOrigin.logLife`.
    package var logLife: UInt32

    package init(rank: SnapshotRank, time: UInt64, isLossless: Bool, logLife: UInt32 = 0) {
      self.logLife = logLife
      self.rank = rank
      self.time = time
      self.isLossless = isLossless
    }
  }

  /// What a member has loaded from its journal.
  package struct Offer: Equatable, Sendable {
    /// The numbers are in the topology's bytes.
    package enum Condition: UInt8, Sendable {
      case sealed, crashed, damaged, outOfMemory, unresponsive
      /// Sealed after its cluster was closed. Needs `Feature.diskSets`.
      case closed
    }

    /// The member, and the state of its journal.
    package let node: NodeID
    package var condition: Condition
    /// The copies in its memory, and those of them that have everything that it synced as a member of the synced set.
    package var loaded = PartitionSet()
    package var current = PartitionSet()
    /// The highest epoch that the journal knows of, and the rank of its data.
    package var epoch = Epoch(0)
    package var rank = SnapshotRank.none
    /// The time up to which the journal has all changes.
    package var savedUntil: UInt64 = 0

    package init(_ node: NodeID, _ condition: Condition) { (self.node, self.condition) = (node, condition) }
  }

  /// The partitions that stop waiting.
  package struct Resolution: Equatable, Sendable {
    /// All of them.
    package var partitions = PartitionSet()
    /// Those that may lack their last writes, and those that may lack more than that.
    package var interrupted = PartitionSet()
    package var uncertain = PartitionSet()
    /// Those that would lose no more without any one of their holders.
    package var redundant = PartitionSet()
    /// Replaces `Recovery.rollbacks`.
    package var rollbacks: [Rollback] = []

    package init() {}
  }

  /// A cluster whose data a later one has continued, and the generation that it had then.
  package struct Predecessor: Equatable, Sendable {
    /// As in its last manifest.
    package let cluster: ClusterID
    package let generation: UInt32
    /// The log index of that manifest, if the journals of all its members were loaded. From `Feature.diskSets` on.
    ///
    /// Only a node that was removed before this index can then be left over. Any other one proves that the journals
    /// were copies.
    package let lastIndex: LogIndex?

    package init(_ cluster: ClusterID, generation: UInt32, lastIndex: LogIndex? = nil) {
      (self.cluster, self.generation, self.lastIndex) = (cluster, generation, lastIndex)
    }
  }

  /// A change, as an entry of the log. Each may be applied twice.
  package enum Step: Equatable, Sendable {
    /// A node becomes the restorer, or takes over from one that is gone. Without a `base`, it imports a snapshot.
    case claim(NodeID, Source, history: DataHistory = DataHistory(), base: UInt32? = nil)
    case progress(NodeID, percent: UInt8)
    case finish(NodeID, isComplete: Bool)
    /// An operator lets the cluster go on with what it has.
    case abandon
    /// The restoring node cannot continue, so another one may take over.
    case release(NodeID)
    /// The leader has found partitions whose holders have died.
    case begin(PartitionSet)
    /// Map settings from a manifest. The higher version wins.
    case mergeMaps([MapEntry])
    case offer(round: UInt32, Offer)
    case setObstacle(String)
    case resolve(round: UInt32, Resolution)
    /// A member of the previous cluster has not returned. It stays a member that is down, so that the cluster does not
    /// come to depend on a single node.
    case keepAbsent(Member)
    /// Sets `superseded`.
    case supersede([Predecessor])
  }

  /// Only moves forward.
  package var phase: Phase = .unused
  /// Nil until a node has claimed the restore.
  package var source: Source?
  package var restorer: NodeID = .none
  package var percent: UInt8 = 0
  /// Whether all of the source was restored.
  package var isComplete: Bool = false

  /// The partitions that wait.
  package var partitions = PartitionSet()
  /// Grows whenever partitions are added, which voids the offers.
  package var round: UInt32 = 0
  package var offers: [Offer] = []
  /// Whether the partitions wait for the journals of the previous cluster.
  package var isColdStart = false
  /// What a cold start waits for, in at most 255 bytes, and whether an operator has ended that wait.
  package var obstacle = ""
  package var isForced = false
  /// If the cluster was founded from journals: the generation since which no snapshot has replaced their logs.
  package var base: UInt32 = 0
  /// By partition, how often it may have lost its last writes; empty if none has.
  package var interruptions: [UInt8] = []
  /// Those of this cluster and its predecessors, the newest last.
  package var rollbacks: [Rollback] = []
  /// Earlier clusters that this one has continued without all of their members, which may still be running.
  package var superseded: [Predecessor] = []

  /// Older ones are forgotten.
  package static var maximumSuperseded: Int { 8 }

  /// Whether the cluster was founded with saved data, and has finished loading it.
  package var hasRestored: Bool { phase == .restored || phase == .written }
  /// Whether it may lack writes of its predecessor.
  package var mayHaveLostWrites: Bool { hasRestored && !(isComplete && source?.isLossless == true) }

  /// Epochs that a partition may have used without any journal recording them.
  static var epochMargin: UInt32 { 64 }
  /// Milliseconds by which the journals of a cluster without a roster may differ. Only their times can be compared.
  package static var legacyTimeMargin: UInt64 { 3000 }
}

extension Topology {
  /// Whether clients are kept out, since the data isn't back yet.
  package var isRestoring: Bool { recovery.phase == .restoring }
  /// Whether all of the cluster's data comes from files, so that nothing is lost if it dissolves.
  package var hasOnlyRestoredData: Bool { isRestoring || recovery.phase == .restored }
  /// Whether clients may write without another entry of the log.
  package var takesWrites: Bool { isWritten && !hasOnlyRestoredData }

  /// The member that restores, unless it has failed or leaves.
  package var restorer: Member? {
    guard isRestoring, let member: Member = member(recovery.restorer) else { return nil }
    return member.state == .active ? member : nil
  }

  /// Whether the cluster is waiting for a node to start or resume the restore.
  package var awaitsRestorer: Bool { isRestoring && restorer == nil }

  /// Whether survivors cannot serve any partition until journals are offered.
  package var awaitsAllJournals: Bool { recovery.partitions == .all && !recovery.isColdStart }

  /// Whether the cluster waits for data that an operator may give up.
  package var awaitsData: Bool { awaitsRestorer || !recovery.obstacle.isEmpty && !recovery.isForced }

  /// The life of logs whose partitions had no losses. It outlasts an orderly restart, since their positions do.
  package var logLife: UInt32 {
    guard !recovery.mayHaveLostWrites, let life = recovery.source?.logLife, life != 0 else {
      return UInt32(truncatingIfNeeded: cluster.low)
    }
    return life
  }

  /// Whether a node that has this snapshot may begin to restore it. Two files are never merged.
  package func mayRestore(_ rank: SnapshotRank) -> Bool {
    guard permits(.restarts), !isFoundedFromJournals else { return false }
    guard recovery.phase != .unused else { return !isWritten }
    return awaitsRestorer && (recovery.source?.rank ?? rank) == rank
  }

  /// Whether the cluster's data was loaded from journals.
  package var isFoundedFromJournals: Bool { recovery.base != 0 }
  /// The logs in journals of earlier generations are not those of this cluster.
  package var journalBase: UInt32 { isFoundedFromJournals ? recovery.base : foundingGeneration }
  /// The generation of the cluster's first run.
  package var foundingGeneration: UInt32 { foundingHistory(DataHistory()).runs[0].generation }

  /// Whether a cold start has a single voter only because a member is missing. It must not continue like that.
  package var lacksVoters: Bool {
    recovery.isColdStart && voters.count == 1 && members.contains { $0?.state == .down }
      && members.count { $0?.state == .active } > 1
  }

  /// Whether a member that evicts keys has missed the cluster's start. No other member takes its copies for now.
  package func isLate(_ member: Member) -> Bool {
    member.state == .down && member.evicts && isFoundedFromJournals && permits(.diskSets) && memberCount > copies
      && member.storage.directory != 0 && !member.storage.isJournaled && !member.hasAskedToLeave
  }

  /// Whether every partition is in the journal of some member.
  package var isJournaled: Bool {
    let isSaved = members.map { $0?.storage.isJournaled == true }
    return isSaved.contains(true) && partitions.allSatisfy { $0.synced.contains { isSaved[Int($0)] } }
  }

  /// Whether some member that holds data has no data directory.
  package var hasVolatileMembers: Bool {
    members.contains { $0.map { $0.state != .joining && $0.journal == .none } ?? false }
  }

  /// The offers of the members that are running; nil until each one with a journal has made one.
  package var completeOffers: [Recovery.Offer]? {
    var offers: [Recovery.Offer] = []
    for case let member? in members where member.state != .down && member.journal != .none {
      guard let offer = recovery.offers.first(where: { $0.node == member.id }) else {
        if member.state == .joining { continue }
        return nil
      }
      offers.append(offer)
    }
    return offers
  }
}
