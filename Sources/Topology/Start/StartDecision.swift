/// What a starting node knows about the data directories, reduced to what decides its start.
struct StartFacts {
  /// This node's directory, unless another node has data that is at least as new.
  enum Directory: CaseIterable { case usable, reading, unreadable }
  /// The cluster that the node could join.
  enum Cluster: CaseIterable { case none, unwritten, written }
  /// What this node has, unless another node knows a later state of the cluster.
  enum Source: CaseIterable { case none, journal, snapshot }
  /// Which of the directories that the source names are present.
  enum Attendance: CaseIterable { case minority, quorum, all }

  /// What the journals lack that a final snapshot has. This is known only once the nodes have formed a cluster.
  enum Shortfall: CaseIterable { case none, missingCopies, unusableJournal }

  var directory: Directory = .usable
  var cluster: Cluster = .none
  var source: Source = .none
  var attendance: Attendance = .all
  var shortfall: Shortfall = .none
  /// Whether saved data is no ancestor of the written cluster, or of the newest directory.
  var hasDiverged: Bool = false
  /// Whether members are missing, and exactly one present journal shows a crash.
  var isSingleCrash: Bool = false
  /// Whether this node has all data of a stopped cluster, and may use it without a quorum.
  var mayBranch: Bool = false
  /// Whether the nodes that are not needed have had two seconds to start.
  var isGraceOver: Bool = false
  /// Whether another node waits, or has announced newer data and has fallen silent.
  var isPeerWaiting: Bool = false
  /// Whether addresses in `--join` have yet to answer, while no node has saved data.
  var awaitsAddresses: Bool = false
  /// Whether an operator has run `kvd recover`.
  var isForced: Bool = false
}

/// What a starting node does about saved data. `Discovery` also checks keys, other clusters, `--join` and `--expect`.
package enum StartDecision: Equatable {
  /// What a node can wait for.
  package enum Reason: Equatable { case reading, unreadable, divergence, missingDirectories, peer, addresses }

  case wait(Reason)
  case join
  /// These three found a cluster. With `found`, it is empty or loads the data of another node.
  case resume, importSnapshot, found

  /// Applies the first rule that matches.
  init(_ facts: StartFacts) { self = StartRule.allCases.first { $0.matches(facts) }!.decision }
}

/// The rows of the start-up table, in order. A test compares them with the manual (docs/backups.md).
enum StartRule: CaseIterable {
  case reading, diverged, runningCluster, unreadable, minority, singleCrash, lateMembers, waitingPeer
  case unwrittenCluster, silentAddresses, finalSnapshot, journal, snapshot, noData

  func matches(_ facts: StartFacts) -> Bool {
    let mayWait: Bool = !facts.isForced
    let lacksMembers: Bool = mayWait && facts.source != .none && facts.attendance != .all
    return switch self {
    case .reading: mayWait && facts.directory == .reading
    case .diverged: mayWait && facts.hasDiverged
    case .runningCluster: facts.cluster == .written
    case .unreadable: mayWait && facts.directory == .unreadable
    case .minority: lacksMembers && !facts.mayBranch && (facts.attendance == .minority || facts.source == .snapshot)
    case .singleCrash: lacksMembers && !facts.mayBranch && facts.isSingleCrash
    case .lateMembers: (lacksMembers || facts.shortfall != .none) && !facts.isGraceOver
    case .waitingPeer: mayWait && facts.isPeerWaiting
    case .unwrittenCluster: facts.cluster == .unwritten
    case .silentAddresses: facts.awaitsAddresses
    // An import changes revisions, so it must not depend on how late some nodes are.
    case .finalSnapshot:
      facts.shortfall == .unusableJournal || facts.shortfall == .missingCopies && (facts.mayBranch || !lacksMembers)
    case .journal: facts.source == .journal
    case .snapshot: facts.source == .snapshot
    case .noData: true
    }
  }

  var decision: StartDecision {
    switch self {
    case .reading: .wait(.reading)
    case .diverged: .wait(.divergence)
    case .unreadable: .wait(.unreadable)
    case .minority, .singleCrash, .lateMembers: .wait(.missingDirectories)
    case .waitingPeer: .wait(.peer)
    case .silentAddresses: .wait(.addresses)
    case .runningCluster, .unwrittenCluster: .join
    case .journal: .resume
    case .finalSnapshot, .snapshot: .importSnapshot
    case .noData: .found
    }
  }
}
