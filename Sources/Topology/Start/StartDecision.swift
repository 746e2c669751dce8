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

  var directory: Directory = .usable
  var cluster: Cluster = .none
  var source: Source = .none
  var attendance: Attendance = .all
  /// Whether saved data is no ancestor of the written cluster, or of the newest directory.
  var hasDiverged: Bool = false
  /// Whether members are missing, and exactly one present journal shows a crash.
  var isSingleCrash: Bool = false
  /// Whether this node has a final snapshot, and may use it without a quorum.
  var mayBranch: Bool = false
  /// Whether the nodes that are not needed have had two seconds to start.
  var isGraceOver: Bool = false
  /// Whether another node waits, or has announced newer data and has fallen silent.
  var isPeerWaiting: Bool = false
  /// Whether an operator has run `kvd recover`.
  var isForced: Bool = false
}

/// What a starting node does about saved data. `Discovery` then applies its checks of keys, `--join` and `--expect`.
enum StartDecision: Equatable {
  enum Reason: Equatable { case reading, unreadable, divergence, missingDirectories, peer }

  case wait(Reason)
  case join
  /// Founds a cluster, which loads the newest data of its nodes.
  case found

  /// Applies the first rule that matches. The manual has the same table (docs/backups.md).
  init(_ facts: StartFacts) {
    let proceed: StartDecision = facts.cluster == .none ? .found : .join
    let hasEnough: Bool =
      facts.mayBranch || facts.source == .journal && facts.attendance == .quorum && !facts.isSingleCrash
    let lacksDirectories: Bool = facts.source != .none && facts.attendance != .all && !(hasEnough && facts.isGraceOver)
    let rules: [(applies: Bool, decision: StartDecision)] = [
      (facts.isForced, proceed),
      (facts.directory == .reading, .wait(.reading)),
      (facts.hasDiverged, .wait(.divergence)),
      (facts.cluster == .written, .join),
      (facts.directory == .unreadable, .wait(.unreadable)),
      (lacksDirectories, .wait(.missingDirectories)),
      (facts.isPeerWaiting, .wait(.peer)),
    ]
    self = rules.first(where: \.applies)?.decision ?? proceed
  }
}
