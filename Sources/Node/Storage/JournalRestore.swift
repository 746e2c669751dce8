import Basics
import Journal
import ServerWire
import Topology
import Wire

/// Leads the cold start of a cluster whose newest manifest this node has, or stands by to take over.
struct JournalRestore {
  enum Progress {
    case waiting, done
    /// The newest snapshot has to be verified, since the journals that are present may lack data.
    case needsSnapshot
    /// No journal has these partitions, so they are loaded from the snapshot.
    case needsImport(SnapshotInfo, gaps: Set<Int>)
  }

  /// The directory's newest intact snapshot. Verifying it takes long, so that happens only if it is needed.
  enum Backup {
    case unknown, verifying
    case verified(SnapshotInfo?)
    case importing
  }

  var backup: Backup = .unknown
  /// What the node has announced.
  let rank: SnapshotRank
  private let manifest: Manifest
  private let contents: JournalContents
  /// Whether the directory knows of a later cluster that the journal has missed.
  private let isOutdated: Bool
  private let bug: StorageBug?
  /// The number of active members, and since when it has been that.
  private var membership: (count: Int, since: UInt64) = (0, 0)
  private var finishedAt: UInt64?
  private var nextReport: UInt64 = 0
  private var hasTriedSnapshot = false
  private var loggedObstacle: String?

  /// Nanoseconds for which nodes that are not needed are waited for.
  private static var grace: UInt64 { 2_000_000_000 }

  init(_ contents: JournalContents, _ offer: SavedState, bug: StorageBug?) {
    (self.contents, manifest, rank, self.bug) = (contents, contents.manifest!, offer.file, bug)
    isOutdated = offer.known.generation > offer.file.generation
  }

  mutating func step(
    _ topology: Topology, _ journal: JournalKeeper, keeper: inout SnapshotKeeper?, _ context: inout StorageContext
  ) -> Progress {
    let count = topology.members.count { $0?.state == .active }
    if count != membership.count { membership = (count, context.now) }
    // Missing members may still hold leases.
    let isGraceOver = context.now >= membership.since + Self.grace * UInt64(manifest.topology.largestTimeoutScale)
    if lacksFloor(topology), !bug.is(.forgetsAbsentMembers) {
      context.commands.append(.setFloor(2))
      return .waiting
    }
    if topology.mayRestore(rank) { return claim(topology, isGraceOver: isGraceOver, &context) }
    guard topology.isFoundedFromJournals else { return topology.isRestoring || !topology.isWritten ? .waiting : .done }
    guard topology.isRestoring else { return conclude(topology, &context) }
    if topology.awaitsRestorer, journal.hasInherited, let source = topology.restoration?.source,
      source.rank.generation == rank.generation, !isOutranked(topology)
    {
      context.commands.append(.recover(.claim(context.node, source, history: DataHistory(), base: 0)))
    }
    guard topology.restorer?.id == context.node else { return .waiting }
    let gaps: [Int] = topology.partitions.indices.filter { topology.partitions[$0].losses > 0 }
    switch backup {
    case .unknown where contents.damagedFile != nil || !gaps.isEmpty:
      guard context.disk.isIdle else { return .waiting }
      backup = .verifying
      return .needsSnapshot
    case .verifying, .importing: return .waiting
    case .verified(let snapshot?) where !gaps.isEmpty && topology.partitions.allSatisfy(\.isActive):
      backup = .importing
      return .needsImport(snapshot, gaps: Set(gaps))
    case .unknown, .verified: break
    }
    if topology.recovery.isColdStart {
      decide(topology, percent: journal.status.loadedPercent, isGraceOver: isGraceOver, &context)
    } else if topology.partitions.allSatisfy(\.isActive),
      keeper?.mayFinishRestore(topology, bug: bug, &context) != false
    {
      context.commands.append(
        .restore(.finish(context.node, isComplete: topology.lossCount == 0 && topology.remnantCount == 0)))
    }
    return .waiting
  }

  /// The saved copies that damage has cut off before the time of the snapshot; nil while that is being verified.
  func outdatedCopies(_ topology: Topology, _ journal: JournalKeeper, node: NodeID) -> PartitionSet? {
    guard contents.damagedFile != nil, topology.restorer?.id == node else { return PartitionSet() }
    guard case .verified(let snapshot) = backup else { return nil }
    return PartitionSet(
      journal.status.held.elements.filter {
        !journal.status.current.contains($0) && contents.copyTimes[$0] < snapshot?.origin.time ?? 0
      })
  }

  /// Whether the new cluster has yet to inherit the write floor. A single member that may resume alone has none.
  private func lacksFloor(_ topology: Topology) -> Bool {
    topology.isRestoring && topology.permits(.writeFloor) && topology.recordedFloor == 1 && !topology.recovery.isForced
      && manifest.topology.writeFloor > 1 && topology.members.count { $0?.hasAskedToLeave == false } > 1
  }

  private mutating func claim(_ topology: Topology, isGraceOver: Bool, _ context: inout StorageContext) -> Progress {
    guard !context.view.isForming, context.disk.isIdle, context.view.isChosen(rank, topology) else { return .waiting }
    let previous = manifest.topology
    let isOpen = topology.restoration?.source == nil && topology.permits(.journals)
    let isIntact: Bool = contents.isSealed && contents.damagedFile == nil
    if rank.isFinal, !hasTriedSnapshot, !isOpen || !isIntact || !hasSealedCopies(topology) {
      // Other nodes may still bring the missing copies, or claim the restore with an intact journal.
      guard !isOpen || isGraceOver || previous.memberCount == 1 else { return .waiting }
      // An import changes revisions, so it must not depend on how late some nodes are.
      let survey: StartSurvey = context.view.snapshots
      if !isOpen || !isIntact || survey.mayBranch || survey.isForced
        || membership.count >= previous.members.count(where: { $0?.state == .leaving })
      {
        let hasQuorum: Bool = previous.disks.roster.isQuorum { seat in
          topology.members.contains { $0?.journal == seat.journal }
        }
        if hasQuorum, topology.permits(.diskSets), topology.disks.roster.isEmpty {
          context.commands.append(.disks(.inherit(previous.disks.roster)))
          return .waiting
        }
        hasTriedSnapshot = true
        return .needsSnapshot
      }
    }
    guard isOpen else { return .waiting }
    let time = contents.rank.time &+ UInt64(bitPattern: manifest.clockError)
    let source = Restoration.Source(rank: rank, time: time, isLossless: !isOutdated, logLife: previous.logLife)
    context.commands.append(
      .recover(.claim(context.node, source, history: previous.history, base: previous.journalBase)))
    return .waiting
  }

  /// Whether the present journals have everything that the previous cluster had when it stopped, and fit into memory.
  private func hasSealedCopies(_ topology: Topology) -> Bool {
    var (isPresent, isSealed): ([Bool], [Bool]) = ([], [])
    for former in manifest.topology.members {
      let member: Member? = topology.members.lazy.compactMap(\.self).first { $0.journal == former?.journal }
      if let member, let former, member.memory < former.memory { return false }
      isPresent.append(member != nil)
      isSealed.append(member?.storage.wasSealed == true && former?.storage.finalSnapshot != .failed)
    }
    if bug.is(.trustsUnsealedJournals) { isSealed = isPresent }
    return manifest.topology.partitions.allSatisfy { $0.holders.count { isSealed[Int($0)] } >= $0.holdersNeeded }
  }

  /// Whether an active member has a later manifest of the same run, and so must lead the start.
  private func isOutranked(_ topology: Topology) -> Bool {
    guard let own: SnapshotRank = manifest.rank else { return false }
    return topology.disks.reports.contains { report in
      report.inherited > own && report.inherited.generation == own.generation
        && topology.members.contains { $0?.journal == report.journal && $0?.state == .active }
    }
  }

  private mutating func decide(_ topology: Topology, percent: Int, isGraceOver: Bool, _ context: inout StorageContext) {
    guard !isOutranked(topology) else { return context.commands.append(.restore(.release(context.node))) }
    guard let offers = topology.completeOffers else {
      if !topology.recovery.obstacle.isEmpty { return context.commands.append(.recover(.setObstacle(""))) }
      guard context.now >= nextReport else { return }
      nextReport = context.now + Self.grace / 2
      return context.commands.append(.restore(.progress(context.node, percent: UInt8(clamping: percent))))
    }
    let start = ColdStart(manifest, topology, offers: offers, mayBranch: context.view.snapshots.mayBranch, bug: bug)
    guard start.hasEverybody || isGraceOver else { return }
    let isForced: Bool = topology.recovery.isForced || context.view.snapshots.isForced
    guard let obstacle = start.obstacle, !isForced else {
      if !isForced, let step = start.preparation { return context.commands.append(.recover(step)) }
      guard isForced || !topology.lacksVoters else { return }
      guard topology.disks.roster == start.roster else {
        return context.commands.append(.disks(.inherit(start.roster)))
      }
      return context.commands.append(.recover(.resolve(round: topology.recovery.round, start.resolution)))
    }
    if exchange(&loggedObstacle, with: obstacle) != obstacle { context.output.log(.error, obstacle, type: "WAITING") }
    if topology.recovery.obstacle != obstacle { context.commands.append(.recover(.setObstacle(obstacle))) }
  }

  private mutating func conclude(_ topology: Topology, _ context: inout StorageContext) -> Progress {
    if finishedAt == nil, let restoration = topology.restoration, restoration.restorer == context.node {
      context.output.log(.notice, "restored the data from the journals", type: "RESTORE")
      if restoration.mayHaveLostWrites, let time = restoration.source?.time {
        context.output.log(
          .warning, "the cluster's data is from \(timestamp(time)): later writes are lost", type: "RESTORE")
      }
    }
    finishedAt = finishedAt ?? context.now
    guard topology.hasOnlyRestoredData else { return .done }
    if context.now >= finishedAt! + FoundingRestore.probation { context.commands.append(.markWritten) }
    return .waiting
  }
}
