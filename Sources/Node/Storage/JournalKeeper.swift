import Basics
import ControlPlane
import Journal
import ServerWire
import Topology
import Wire

/// Keeps a node's journal in line with its cluster: decides what becomes of the files that it started with, lets the
/// shards write, records the manifest, and watches the disk.
struct JournalKeeper {
  let channel: any JournalChannel
  /// Nil until the files are scanned.
  private(set) var contents: JournalContents?
  /// As of the last `poll`.
  private(set) var status = JournalQueue.Status()
  private(set) var health = JournalHealth()
  private(set) var isHung = false
  /// See `MemberStorage.isJournaled`.
  private(set) var hasCaughtUp = false
  /// Whether the cluster's data descends from `contents`; nil until the node is in a cluster with data.
  private(set) var isAncestor: Bool?
  /// Whether the shards may write, and whether the copies of `contents` are still in the journal.
  private(set) var isOpen = false
  private(set) var hasInherited = false
  private var hasBarrier = false
  private var keepsInherited = false
  /// Whether the cluster has resumed without this journal, from data that may be older.
  private var isAhead: Bool = false
  private var recordedVersion: UInt64?
  /// The clock error in the last manifest, in milliseconds.
  private var recordedClockError: Int64 = 0
  private var recordedTimeline: UInt32 = 0
  /// The last run that the journal was told to promise.
  private var promise: RunPromise?
  private var (progressAt, polledAt): (UInt64, UInt64)
  private let timeout: UInt64
  /// What was the case at the last stamp.
  private var stamped: (version: UInt64?, batches: UInt64, now: UInt64) = (nil, 0, 0)

  /// Nanoseconds between two stamps while the journal changes.
  private static var stampInterval: UInt64 { 1_000_000_000 }
  private static var noSpace: String { "No space left on device; free space on the volume, enlarge it, or delete keys" }

  init(_ channel: any JournalChannel, timeout: UInt64, now: UInt64) {
    (self.channel, self.timeout, progressAt, polledAt) = (channel, timeout, now, now)
  }

  /// Whether the node's data would survive if the process ended in an orderly way now.
  var isSaving: Bool { status.hasManifest && health.failure == nil }

  /// Whether the disk has the promise of the cluster's current run.
  func hasPromised(_ topology: Topology) -> Bool { status.promise == RunPromise(topology) }

  /// The rank of the manifest that the node started with, until it is replaced. An unreadable one may be the newest.
  var inheritedRank: SnapshotRank {
    guard !status.hasManifest else { return .none }
    guard contents?.unreadableRank == nil else { return SnapshotRank(generation: .max, time: .max) }
    return contents?.manifest?.rank ?? .none
  }

  /// Reads the worker's status.
  mutating func poll(_ output: inout NodeOutput, now: UInt64) {
    var (latest, isSynced, setAside): (JournalQueue.Status, Bool, [String]) = (status, false, [])
    var (scanned, since): (JournalContents?, UInt64?) = (nil, nil)
    var (hasCommands, bufferBytes, missing): (Bool, Int, String?) = (false, 0, nil)
    var lacksSpace: Bool = false
    channel.update { queue in
      lacksSpace = queue.lanes.contains(where: \.lacksSpace)
      (latest, isSynced, since) = (queue.status, queue.isBarrierSynced, queue.unsyncedSince)
      (scanned, setAside, hasCommands) = (queue.contents.take(), exchange(&queue.setAside, with: []), queue.hasWork)
      (bufferBytes, missing) = (queue.bufferBytes, queue.missingFile.take())
    }
    // A pause of the whole process says nothing about the disk.
    let wasPaused = now - exchange(&polledAt, with: now) > 1_000_000_000
    if latest.steps != status.steps || !(latest.isBusy || hasCommands) || wasPaused { progressAt = now }
    (status, hasCaughtUp, isHung, contents) = (latest, isSynced, now >= progressAt + timeout, scanned ?? contents)
    let failure = isHung ? "the disk does not respond" : status.failure ?? (lacksSpace ? Self.noSpace : nil)
    if let failure, health.failure == nil {
      output.log(.error, "the journal cannot be written", type: "JOURNAL", [("reason", failure)])
    } else if failure == nil, health.failure != nil {
      output.log(.notice, "the journal is being written again", type: "JOURNAL")
    }
    (health.failure, health.bytes, health.isCheckpointing) = (failure, status.bytes, status.isCheckpointing)
    (health.lag, health.bufferBytes) = ((now - min(now, since ?? now)) / 1_000_000, bufferBytes)
    if let file = scanned?.damagedFile {
      output.log(
        .error, "a file of the journal is damaged or missing", type: "JOURNAL",
        [("file", file), ("reason", scanned?.readError ?? "its contents are invalid")])
    }
    if let missing {
      output.log(
        .error, "a file of the journal has disappeared, so the data is written again", type: "JOURNAL",
        [("file", missing)])
    }
    for file in setAside {
      output.log(
        .error, "this file may have data that the cluster lacks, and is set aside", type: "JOURNAL", [("file", file)])
    }
  }

  mutating func step(_ topology: Topology, _ context: inout StorageContext) {
    guard let contents, topology.isWritten, topology.permits(.journals) else { return }
    if let other: RunPromise = contents.promise, other.rejects(topology), topology.permits(.diskSets), !isOpen {
      return context.commands.append(.disks(.exceed(generation: other.generation)))
    }
    let isRaising: Bool = topology.disks.raisedFrom > 0
    if !isOpen, !isRaising { open(contents, topology) }
    if topology.permits(.diskSets), isOpen || isRaising && contents.manifest != nil,
      exchange(&promise, with: RunPromise(topology)) != promise
    {
      channel.update { $0.send(.promise(RunPromise(topology))) }
    }
    guard isOpen, !isRaising else { return }
    if hasInherited, !keepsInherited,
      isAhead || topology.hasLostData(since: contents) || topology.runsOnCopy(context.node)
    {
      keepsInherited = true
      channel.update { $0.send(.keepInherited) }
    }
    // The old manifest stays until the recovery has made use of it.
    let hasOffered = topology.recovery.offers.contains { [context] in $0.node == context.node }
    guard !topology.isRestoring, recordedVersion != nil || topology.recovery.partitions.isEmpty || hasOffered else {
      return
    }
    if !exchange(&hasBarrier, with: true) { channel.update { $0.setBarrier(topology.version) } }
    // The manifest of a restored cluster replaces that of its predecessor, so it must name disks for all data ★.
    let isComplete: Bool =
      topology.recovery.phase == .unused || !topology.usesDiskSets || recordedVersion != nil
      || topology.disks.isComplete
    guard isComplete, recordedVersion != nil || topology.isJournaled else { return }
    let clockError: Int64 = context.clockError.magnitude < JournalTime.precision ? 0 : context.clockError
    let hasOtherTime: Bool =
      recordedTimeline != context.timeline || (clockError &- recordedClockError).magnitude > JournalTime.precision
    guard recordedVersion != topology.version || hasOtherTime else { return }
    (recordedVersion, recordedClockError, recordedTimeline) = (topology.version, clockError, context.timeline)
    let manifest = Manifest(
      topology, clusterName: context.view.identity.clusterName, clockError: clockError, timeline: context.timeline)
    channel.update { $0.record(manifest, time: context.time, now: context.now) }
  }

  /// Has the journal record how far it reaches (see `Rollback`).
  ///
  /// - Parameter idleInterval: nanoseconds between stamps without changes. Only a node that lacks some partitions needs
  ///   those, since it would otherwise seem to have fallen behind the others.
  mutating func stamp(idleInterval: UInt64, _ context: StorageContext) {
    guard recordedVersion != nil, context.view.topology?.isClosing != true, health.failure == nil else { return }
    channel.update { queue in
      let batches: UInt64 = queue.lanes.reduce(0) { $0 + $1.submitted }
      let hasChanges: Bool = batches != stamped.batches || recordedVersion != stamped.version
      let isAwaited: Bool = exchange(&queue.awaitedStamp, with: 0) > status.stamp
      guard isAwaited || hasChanges || status.current != .all else { return }
      let isDue: Bool = isAwaited || context.now >= stamped.now + (hasChanges ? Self.stampInterval : idleInterval)
      if isDue { stamped = (recordedVersion, batches, context.now) }
      queue.stamp(time: context.time, needsCommit: isDue, now: context.now)
    }
  }

  private mutating func open(_ contents: JournalContents, _ topology: Topology) {
    var suffix = contents.unreadableRank != nil ? ".damaged" : nil
    if let previous = contents.manifest?.topology {
      // Within one cluster, a journal that is ahead of the survivors is what a recovery is looking for.
      let time = previous.cluster == topology.cluster ? 0 : contents.rank.time
      let rank = SnapshotRank(generation: contents.rank.generation, time: time)
      let isAncestor =
        topology.history.contains(rank, run: previous.history.runs[0].id) == true
        && !topology.history.predates(durable: contents.manifest!.durableRank) || topology.hasRepeated(previous)
      (self.isAncestor, hasInherited) = (isAncestor, isAncestor && rank.generation >= topology.journalBase)
      let isRolledBack: Bool = topology.hasRolledBack(contents.rank, since: previous)
      isAhead = isRolledBack || !topology.isRestoring && topology.hasResumed(before: contents)
      // Otherwise a snapshot replaces it, once that is restored.
      guard hasInherited || !isAncestor || !topology.isRestoring else { return }
      suffix = !isAncestor ? ".ignored" : isRolledBack || topology.hasLostData(since: contents) ? ".before-loss" : nil
    } else if suffix == nil, let promise: RunPromise = contents.promise {
      // The process ended before its first manifest, but its copies may be in a disk set already.
      hasInherited = promise.isPart(of: topology.history) && promise.generation >= topology.journalBase
    }
    isOpen = true
    channel.update { [hasInherited] queue in
      if !hasInherited { queue.send(.clear(suffix: suffix)) }
      queue.open(version: topology.version)
    }
  }
}

extension Topology {
  /// Whether another cluster was an abandoned attempt to resume the journals that this one has resumed.
  fileprivate func hasRepeated(_ attempt: Topology) -> Bool {
    attempt.hasOnlyRestoredData && attempt.isFoundedFromJournals && attempt.journalBase == journalBase
      && history.continues(attempt.recovery.source?.rank.generation)
  }

  /// Whether a node's directory is a copy of a running member's, and so may be a backup.
  fileprivate func runsOnCopy(_ node: NodeID) -> Bool {
    guard let journal: NodeID = member(node)?.journal else { return false }
    return members.contains { $0?.journal == journal && replicates($0!.id, to: node) }
  }

  /// Whether a recovery that a journal has missed returned to a point before its last change. There is no margin: even
  /// synced writes may be missing, if another disk has lost them unnoticed.
  fileprivate func hasRolledBack(_ lastChange: SnapshotRank, since previous: Topology) -> Bool {
    let known: SnapshotRank = previous.recovery.rollbacks.last?.end ?? .none
    return recovery.rollbacks.contains { $0.end > known && $0.start < lastChange }
  }

  /// Whether a journal has changes beyond the second that a restart may lose.
  fileprivate func hasResumed(before contents: JournalContents) -> Bool {
    guard let source = recovery.source, !source.isLossless, source.rank.generation == contents.rank.generation
    else { return false }
    return contents.rank.time &+ UInt64(bitPattern: contents.manifest?.clockError ?? 0) > source.time &+ 1000
  }

  /// Whether a journal may have data that the cluster has lost since.
  fileprivate func hasLostData(since contents: JournalContents) -> Bool {
    if let previous = contents.manifest?.topology, previous.cluster == cluster {
      return lossCount != previous.lossCount || remnantCount != previous.remnantCount
    }
    return lossCount > 0 || remnantCount > 0 || history.lastLoss > contents.rank
      || recovery.hasRestored && !recovery.isComplete
  }
}

extension JournalContents {
  /// If no manifest is intact: the rank that other data must have for a start without the operator. Any manifest
  /// of its generation that has a roster exceeds it.
  var unreadableRank: SnapshotRank? {
    guard manifest == nil, rank > .none || damagedFile != nil else { return nil }
    return SnapshotRank(
      generation: max(rank.generation, 1), time: rank.time - min(rank.time, Recovery.legacyTimeMargin))
  }
}

extension OpenedDisk {
  /// What the node announces if it starts from its journal; nil if its newest snapshot has better data.
  func offer(_ contents: JournalContents, clusterName: String) -> Inventory? {
    guard let manifest = contents.manifest else { return nil }
    let (topology, rank) = (manifest.topology, contents.rank)
    let isPartial = topology.hasVolatileMembers && (newestSnapshot > rank || !topology.isJournaled)
    let isSameRun = newestSnapshot.generation == rank.generation
    guard newestSnapshot.generation <= rank.generation, !(isPartial && isSameRun) else { return nil }
    var offer = Inventory()
    // The roster still knows the directory's id if the file `state` is lost.
    let seat: Roster.Seat? = topology.disks.roster.allSeats.first { $0.journal == journal?.id && $0.directory != 0 }
    offer.directory = hasStoredID ? saved.directory : seat?.directory ?? saved.directory
    offer.history = topology.history
    let isComplete: Bool = contents.isSealed && contents.damagedFile == nil && topology.isClosed(in: journal?.id)
    offer.file =
      isComplete || isSameRun && newestSnapshot.isFinal ? SnapshotRank(final: rank.generation) : manifest.rank ?? rank
    offer.known = saved.known.generation > rank.generation ? saved.known : rank
    offer.isForeign = manifest.clusterName != clusterName
    // The cluster cannot have continued without a majority of the members that were staying.
    let members: [Member] = topology.members.compactMap(\.self).filter { $0.storage.directory != 0 }
    for member in members.staying where !offer.keepers.contains(where: { $0.directory == member.storage.directory }) {
      offer.keepers.append(Inventory.Keeper(member))
    }
    var facts: Inventory.Journal = Inventory.Journal()
    (facts.cluster, facts.roster) = (topology.cluster, topology.disks.roster)
    (facts.durable, facts.hasCrashed) = (manifest.durableRank, !contents.isSealed)
    facts.isUnservedBranch = topology.awaitsAllJournals
    if !facts.roster.isEmpty {
      (offer.unverifiedTime, facts.keys, facts.isUnwritten) = (rank.time, contents.keys, topology.hasOnlyRestoredData)
      facts.serving = members.filter { topology.holdsOpenPartitions(topology.slot(of: $0.id)!) }
        .map(Inventory.Keeper.init)
    }
    offer.journal = facts
    return offer
  }
}
