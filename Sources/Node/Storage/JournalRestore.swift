import Basics
import Journal
import ServerWire
import Topology
import Wire

/// Leads the cold start of a cluster whose newest manifest this node has, or stands by to take over.
struct JournalRestore {
  enum Progress {
    case waiting, done
    /// The final snapshot has all data in one file, and the journals that are present may not.
    case needsSnapshot
  }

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
      source.rank.generation == rank.generation
    {
      context.commands.append(.recover(.claim(context.node, source, history: DataHistory(), base: 0)))
    }
    guard topology.restorer?.id == context.node else { return .waiting }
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

  /// Whether the new cluster has yet to inherit the write floor. A single member that may resume alone has none.
  private func lacksFloor(_ topology: Topology) -> Bool {
    topology.isRestoring && topology.permits(.writeFloor) && topology.recordedFloor == 1 && !topology.recovery.isForced
      && manifest.topology.writeFloor > 1 && topology.members.count { $0?.hasAskedToLeave == false } > 1
  }

  private mutating func claim(_ topology: Topology, isGraceOver: Bool, _ context: inout StorageContext) -> Progress {
    guard !context.view.isForming, context.disk.isIdle, context.view.isChosen(rank, topology) else { return .waiting }
    let previous = manifest.topology
    let isOpen = topology.restoration?.source == nil && topology.permits(.journals)
    if rank.isFinal, !hasTriedSnapshot {
      let hasAll: Bool =
        hasSealedCopies(topology)
        && previous.members.allSatisfy { former in
          guard let former, former.state != .down else { return true }
          return topology.members.contains { $0?.journal == former.journal && $0!.memory >= former.memory }
        }
      let isIntact = contents.isSealed && contents.damagedFile == nil
      if !isOpen || !isIntact || !hasAll {
        guard !isOpen || !isIntact || isGraceOver else { return .waiting }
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

  /// Whether each partition is in the journal of a member that saved everything when the previous cluster stopped.
  private func hasSealedCopies(_ topology: Topology) -> Bool {
    guard !bug.is(.trustsUnsealedJournals) else { return true }
    let isSealed: [Bool] = manifest.topology.members.map { former in
      guard let former, former.storage.finalSnapshot != .failed else { return false }
      return topology.members.contains { $0?.journal == former.journal && $0?.storage.wasSealed == true }
    }
    return manifest.topology.partitions.allSatisfy { $0.synced.contains { isSealed[Int($0)] } }
  }

  private mutating func decide(_ topology: Topology, percent: Int, isGraceOver: Bool, _ context: inout StorageContext) {
    guard let offers = topology.completeOffers else {
      if !topology.recovery.obstacle.isEmpty { return context.commands.append(.recover(.setObstacle(""))) }
      guard context.now >= nextReport else { return }
      nextReport = context.now + Self.grace / 2
      return context.commands.append(.restore(.progress(context.node, percent: UInt8(clamping: percent))))
    }
    let start = ColdStart(previous: manifest.topology, topology, offers: offers, bug: bug)
    guard start.hasEverybody || isGraceOver else { return }
    let isForced: Bool = topology.recovery.isForced || context.view.snapshots.isForced
    guard let obstacle = start.obstacle, !isForced else {
      if !isForced, let step = start.preparation { return context.commands.append(.recover(step)) }
      guard isForced || !topology.lacksVoters else { return }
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
