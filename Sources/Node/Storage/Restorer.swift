import Basics
import Journal
import ServerWire
import Topology
import Wire

/// Carries out the `StartDecision` in a new cluster: it resumes the journals or imports a snapshot. If another node
/// does that, it stands by to take over.
struct Restorer {
  enum Progress { case waiting, done }

  /// The newest intact snapshot. Verifying it takes long, so a node with a journal does that only on demand.
  var snapshotImport: SnapshotImport?
  private var hasVerifiedSnapshot: Bool = false
  /// What the node has announced, and its journal if that is the source.
  private let offer: Inventory
  private let contents: JournalContents?
  private let bug: StorageBug?
  /// The number of members, and since when it has been that.
  private var membership: (count: Int, since: UInt64) = (0, 0)
  private var finishedAt: UInt64?
  private var nextReport: UInt64 = 0
  private var loggedObstacle: String?

  /// Nanoseconds for which nodes that are not needed are waited for, and between two reports of progress.
  private static var grace: UInt64 { 2_000_000_000 }
  private static var reportInterval: UInt64 { 1_000_000_000 }
  /// Nanoseconds for which a restored cluster that no client writes to yields to a running one. Meanwhile requests take
  /// the slow path.
  private static var probation: UInt64 { 60_000_000_000 }

  init(_ offer: Inventory, journal contents: JournalContents?, bug: StorageBug?) {
    (self.offer, self.contents, self.bug) = (offer, contents, bug)
  }

  /// The cluster that wrote the journal.
  private var previous: Topology? { contents?.manifest?.topology }

  /// Takes the result of the job `verify`.
  mutating func verified(_ snapshot: SnapshotInfo?, rank: SnapshotRank) {
    (snapshotImport, hasVerifiedSnapshot) = (snapshot.map { SnapshotImport($0, rank: rank) }, true)
  }

  mutating func step(_ topology: Topology, keeper: inout SnapshotKeeper?, _ context: inout StorageContext) -> Progress {
    guard contents == nil ? !context.view.isForming : context.journal != nil else { return .waiting }
    // The leader needs a moment to give late members their places.
    let count: Int = topology.members.compactMap(\.self).count { $0.state == .active || topology.isLate($0) }
    if count != membership.count { membership = (count, context.now) }
    let isRestorer: Bool = topology.restorer?.id == context.node
    if !isRestorer { snapshotImport?.cancel(&context.disk) }
    if lacksFloor(topology), !bug.is(.forgetsAbsentMembers) {
      context.commands.append(.setFloor(2))
    } else if isRestorer {
      if let isComplete: Bool = load(topology, &context),
        keeper?.mayFinishRestore(topology, bug: bug, &context) != false
      {
        context.commands.append(.recover(.finish(context.node, isComplete: isComplete)))
      }
    } else if topology.mayRestore(offer.file) {
      claim(topology, &context)
    } else if topology.isRestoring {
      takeOver(topology, &context)
    } else if topology.isWritten || contents == nil {
      return conclude(topology, &context)
    }
    return .waiting
  }

  /// The saved copies that damage has cut off before the time of the snapshot; nil while that is being verified.
  func outdatedCopies(_ topology: Topology, _ journal: JournalKeeper, node: NodeID) -> PartitionSet? {
    guard let contents, contents.damagedFile != nil, topology.restorer?.id == node else { return PartitionSet() }
    guard hasVerifiedSnapshot else { return nil }
    return PartitionSet(
      journal.status.held.elements.filter {
        !journal.status.current.contains($0) && contents.copyTimes[$0] < snapshotImport?.snapshot.origin.time ?? 0
      })
  }

  /// Whether the new cluster has yet to inherit the write floor. A single member that may resume alone has none.
  private func lacksFloor(_ topology: Topology) -> Bool {
    topology.isRestoring && topology.permits(.writeFloor) && topology.recordedFloor == 1 && !topology.recovery.isForced
      && previous?.writeFloor ?? 1 > 1 && topology.members.count { $0?.hasAskedToLeave == false } > 1
  }

  /// Whether missing members have had time to start, and can no longer hold leases. A pause of this node does not
  /// count, since it could not have heard them.
  private func isGraceOver(_ context: StorageContext) -> Bool {
    let grace: UInt64 = Self.grace * UInt64(previous?.largestTimeoutScale ?? 1)
    return context.now >= context.stalls.deadline(grace, after: membership.since)
  }

  /// Returns whether the snapshots are verified, and has that done otherwise.
  private func verifySnapshot(_ context: inout StorageContext) -> Bool {
    if !hasVerifiedSnapshot, context.disk.isIdle { context.disk.start(.verify, now: context.now) }
    return hasVerifiedSnapshot
  }

  // MARK: Becoming the restorer

  private mutating func claim(_ topology: Topology, _ context: inout StorageContext) {
    guard !context.view.isForming, context.disk.isIdle, context.view.isChosen(offer.file, topology) else { return }
    let acceptsJournals: Bool = topology.recovery.source == nil && topology.permits(.journals)
    var stop: OrderlyStop?
    if let contents, let previous, offer.file.isFinal, !hasVerifiedSnapshot || snapshotImport?.rank == offer.file {
      let isUsable: Bool = acceptsJournals && contents.isSealed && contents.damagedFile == nil
      stop = OrderlyStop(
        of: previous, in: topology, journal: isUsable ? topology.member(context.node)?.journal : nil,
        trustsUnsealed: bug.is(.trustsUnsealedJournals))
    }
    let awaitsJournals: Bool = acceptsJournals && previous?.memberCount != 1 && !isGraceOver(context)
    switch context.view.snapshots.decision(stop, isGraceOver: !awaitsJournals) {
    case .resume: if acceptsJournals { claimJournals(&context) }
    case .importSnapshot: claimImport(topology, &context)
    case .wait, .join, .found: break
    }
  }

  private func claimJournals(_ context: inout StorageContext) {
    guard let contents, let manifest: Manifest = contents.manifest else { return }
    let previous: Topology = manifest.topology
    // The directory may know of a later cluster that the journal has missed.
    let source = Recovery.Source(
      rank: offer.file, time: contents.rank.time &+ UInt64(bitPattern: manifest.clockError),
      isLossless: offer.known.generation <= offer.file.generation, logLife: previous.logLife)
    context.commands.append(
      .recover(.claim(context.node, source, history: previous.history, base: previous.journalBase)))
  }

  private mutating func claimImport(_ topology: Topology, _ context: inout StorageContext) {
    if let roster: Roster = previous?.disks.roster, topology.permits(.diskSets), topology.disks.roster.isEmpty,
      roster.isQuorum({ seat in topology.members.contains { $0?.journal == seat.journal } })
    {
      return context.commands.append(.disks(.inherit(roster)))
    }
    guard verifySnapshot(&context), let origin: SnapshotOrigin = snapshotImport?.snapshot.origin,
      let claim: TopologyCommand = context.view.claim(offer.file, origin),
      snapshotImport!.fits(topology, &context.output)
    else { return }
    context.commands.append(claim)
  }

  /// Any node with a journal of the same run can replace a restorer that is gone.
  private func takeOver(_ topology: Topology, _ context: inout StorageContext) {
    guard topology.isFoundedFromJournals, topology.awaitsRestorer, contents != nil,
      context.journal?.hasInherited == true,
      let source: Recovery.Source = topology.recovery.source, source.rank.generation == offer.file.generation,
      !isOutranked(topology)
    else { return }
    context.commands.append(.recover(.claim(context.node, source, base: 0)))
  }

  /// Whether an active member has a later manifest of the same run, and so must lead the start.
  private func isOutranked(_ topology: Topology) -> Bool {
    guard let own: SnapshotRank = previous?.manifestRank else { return false }
    return topology.disks.reports.contains { report in
      report.inherited > own && report.inherited.generation == own.generation
        && topology.members.contains { $0?.journal == report.journal && $0?.state == .active }
    }
  }

  // MARK: Loading

  /// Returns nil until the data is loaded, and then whether it is complete.
  private mutating func load(_ topology: Topology, _ context: inout StorageContext) -> Bool? {
    guard topology.isFoundedFromJournals else { return importSnapshot(partitions: nil, topology, &context) }
    let gaps: Set<Int> = Set(topology.partitions.indices.filter { topology.partitions[$0].losses > 0 })
    guard gaps.isEmpty && contents?.damagedFile == nil || verifySnapshot(&context) else { return nil }
    if topology.recovery.isColdStart { resume(topology, &context) }
    guard topology.partitions.allSatisfy(\.isActive) else { return nil }
    guard gaps.isEmpty || snapshotImport == nil || importSnapshot(partitions: gaps, topology, &context) != nil else {
      return nil
    }
    return gaps.isEmpty && topology.remnantCount == 0
  }

  private mutating func importSnapshot(partitions: Set<Int>?, _ topology: Topology, _ context: inout StorageContext)
    -> Bool?
  {
    report(percent: snapshotImport?.percent ?? 0, topology, &context)
    return snapshotImport?.load(SnapshotFilter(partitions: partitions), topology, &context)
  }

  private mutating func report(percent: Int, _ topology: Topology, _ context: inout StorageContext) {
    guard context.now >= nextReport, percent != topology.recovery.percent else { return }
    nextReport = context.now + Self.reportInterval
    context.commands.append(.recover(.progress(context.node, percent: UInt8(clamping: percent))))
  }

  private mutating func resume(_ topology: Topology, _ context: inout StorageContext) {
    guard let previous, !isOutranked(topology) else { return context.commands.append(.recover(.release(context.node))) }
    guard let offers: [Recovery.Offer] = topology.completeOffers else {
      guard topology.recovery.obstacle.isEmpty else { return context.commands.append(.recover(.setObstacle(""))) }
      return report(percent: context.journal?.status.loadedPercent ?? 0, topology, &context)
    }
    let plan = RecoveryPlan(
      resuming: previous, in: topology, offers: offers, mayBranch: context.view.snapshots.mayBranch)
    guard plan.hasEverybody || isGraceOver(context) else { return }
    if !topology.recovery.isForced, !context.view.snapshots.isForced {
      if let obstacle: String = plan.obstacle {
        if exchange(&loggedObstacle, with: obstacle) != obstacle {
          context.output.log(.error, obstacle, type: "WAITING")
        }
        if topology.recovery.obstacle != obstacle { context.commands.append(.recover(.setObstacle(obstacle))) }
        return
      }
      if let step: Recovery.Step = plan.preparation.first(where: { !bug.skips($0) }) {
        return context.commands.append(.recover(step))
      }
      guard !topology.lacksVoters else { return }
    }
    guard topology.disks.roster == plan.roster else { return context.commands.append(.disks(.inherit(plan.roster))) }
    context.commands.append(.recover(.resolve(round: topology.recovery.round, plan.resolution)))
  }

  // MARK: Afterwards

  private mutating func conclude(_ topology: Topology, _ context: inout StorageContext) -> Progress {
    if finishedAt == nil {
      guard context.disk.isIdle else { return .waiting }
      logResult(topology, &context)
      if snapshotImport.take() != nil { context.disk.start(.release, now: context.now) }
      finishedAt = context.now
    }
    guard topology.hasOnlyRestoredData else { return .done }
    if context.now >= finishedAt! + Self.probation { context.commands.append(.markWritten) }
    return .waiting
  }

  private func logResult(_ topology: Topology, _ context: inout StorageContext) {
    func log(_ level: LogLevel, _ message: String) {
      context.output.log(level, message, type: "RESTORE", snapshotImport.map { [("file", $0.snapshot.name)] } ?? [])
    }
    if topology.recovery.restorer == context.node, let source: Recovery.Source = topology.recovery.source {
      if topology.isFoundedFromJournals { log(.notice, "restored the data from the journals") }
      guard topology.recovery.mayHaveLostWrites else { return }
      log(.warning, "the cluster's data is from \(timestamp(source.time)): later writes are lost")
    } else if !topology.isWritten, !topology.permits(.restarts) {
      log(.error, "the file is ignored, since some members run an older version: use kvd restore")
    } else if snapshotImport != nil {
      log(.notice, "the cluster already exists, or another node loaded its data: the file is ignored")
    }
  }
}

extension StorageBug? {
  fileprivate func skips(_ step: Recovery.Step) -> Bool {
    switch step {
    case .keepAbsent: self.is(.forgetsAbsentMembers)
    case .supersede: self.is(.ignoresPredecessor)
    default: false
    }
  }
}
