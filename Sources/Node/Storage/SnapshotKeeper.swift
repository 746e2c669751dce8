import Basics
import ControlPlane
import Journal
import ServerWire
import Topology
import Wire

/// Keeps a node's data directory up to date. It records the cluster's keepers and, while the node is one, saves the
/// cluster in its turn and when the cluster closes.
struct SnapshotKeeper {
  private(set) var status = SavingStatus()
  private(set) var directory: UInt64
  /// See `MemberStorage`.
  var wasSealed = false
  /// The id that is on the disk, and so survives a restart; 0 if none is. The others would wait in vain for any other.
  private var storedID: UInt64 = 0
  private let interval: UInt64?
  private var nextDrop: UInt64 = 0
  private var finalSnapshot = MemberStorage.FinalSnapshot.none {
    didSet { status.hasFinal = finalSnapshot == .saved }
  }
  /// Whether the directory may have a final snapshot after which the cluster has continued.
  private var mustRevokeFinal = false
  /// The last period of `--snapshot-every` that was handled. The keepers take the periods in turn.
  private var period: UInt64?
  private var startedAt: UInt64 = 0
  /// When a failed snapshot is retried, and when a failed record is.
  private var saveRetryAt: UInt64?
  private var recordRetryAt: UInt64?
  /// What the directory reflects.
  private var recorded: RunRecord?
  /// Since when another running member has had a directory with the same id.
  private var clonedSince: UInt64?
  /// Until when a stop waits for all copies to become complete.
  private var closeDeadline: UInt64?

  /// Nanoseconds between two attempts at a periodic snapshot, and at everything else.
  private static var periodicRetryInterval: UInt64 { 30_000_000_000 }
  private static var retryInterval: UInt64 { 2_000_000_000 }
  /// Longer than it takes to notice that the previous process of a directory has died.
  private static var cloneDelay: UInt64 { 5_000_000_000 }
  private static var failoverTime: UInt64 { 5_000_000_000 }
  private static var closeTimeout: UInt64 { 1_000_000_000 }
  private static var hungDisk: String { "the disk does not respond" }

  /// - Parameter interval: see `NodeSettings.snapshotInterval`.
  init(directory: UInt64, interval: UInt64?) {
    self.directory = directory
    self.interval = interval
  }

  /// - Parameter newest: when the directory's newest intact snapshot began.
  mutating func verified(newest: UInt64?, hasStoredID: Bool) {
    (status.newest, status.failure, storedID) = (newest, nil, hasStoredID ? directory : 0)
  }

  mutating func step(_ topology: Topology, _ context: inout StorageContext) {
    guard topology.permits(.restarts) else { return }
    if !topology.isClosing {
      if finalSnapshot == .saved { mustRevokeFinal = true }
      finalSnapshot = .none
    }
    // A periodic snapshot yields to the final one, and a final one is void once the cluster continues.
    if case .save(let record, _, let isFinal) = context.disk.job,
      isFinal != topology.isClosing || record.run.generation != topology.generation
    {
      context.disk.cancel()
    }
    separateFromClone(topology, &context)
    // The journals make up for a final snapshot that is not wanted, has failed, or cannot reach all nodes.
    let isSealed = context.journal?.status.isSealed == true && topology.isJournaled
    if isSealed, isFinalSnapshotStuck(topology, context) {
      context.disk.cancel()
      fail("some nodes cannot be reached", isFinal: true, &context.output)
    }
    // A node that is no keeper reports a failing journal too, so that the next start prefers the final snapshot.
    let isFailing: Bool = context.journal?.health.failure != nil
    if topology.isClosing, finalSnapshot != .saved,
      interval == nil || finalSnapshot == .failed
        || isFailing && !topology.keepers.contains(where: { [context] in $0.id == context.node })
    {
      if isSealed { finalSnapshot = .saved } else if isFailing { finalSnapshot = .failed }
    }
    let isAnnounced: Bool = announce(topology, &context)
    yieldSpace(topology, &context)
    guard context.disk.isIdle, topology.isWritten, !topology.isRestoring else { return }
    guard isAnnounced, let turn = topology.keepers.firstIndex(where: { $0.id == context.node }),
      isSnapshotDue(topology, turn: turn, context)
    else {
      _ = record(topology, &context)
      return
    }
    guard hasSpace(topology, context) else {
      saveRetryAt = context.now + (topology.isClosing ? Self.retryInterval : Self.periodicRetryInterval)
      fail("the journal needs the remaining disk space", isFinal: topology.isClosing, &context.output)
      if recorded != nil { context.disk.start(.dropSnapshot(keepsNewest: true), now: context.now) }
      return
    }
    if topology.isClosing { context.output.log(.notice, "saving the final snapshot", type: "SNAPSHOT") }
    startedAt = context.now
    let job = DiskJob.save(runRecord(topology, context), time: context.time, isFinal: topology.isClosing)
    context.disk.start(job, now: context.now)
  }

  /// Tells the cluster about the directory. Returns whether the topology is up to date.
  @discardableResult mutating func announce(_ topology: Topology, _ context: inout StorageContext) -> Bool {
    let canClose: Bool = topology.isClosing && !topology.isClosed && topology.usesDiskSets && topology.memberCount > 1
    closeDeadline = canClose ? closeDeadline ?? context.now + Self.closeTimeout : nil
    let storage = MemberStorage(
      directory: storedID, finalSnapshot: context.now < closeDeadline ?? 0 ? .none : finalSnapshot,
      isJournaled: context.journal?.hasCaughtUp == true,
      wasSealed: wasSealed)
    if topology.member(context.node)?.storage == storage { return true }
    context.commands.append(.setStorage(context.node, storage))
    return false
  }

  /// Whether the final snapshot still lacks a link or a copy after a failover would have ended.
  private func isFinalSnapshotStuck(_ topology: Topology, _ context: StorageContext) -> Bool {
    guard case .save(_, _, true) = context.disk.job, finalSnapshot == .none,
      context.now >= startedAt + Self.failoverTime
    else { return false }
    let isUp: [Bool] = topology.members.map { $0?.state ?? .down != .down }
    return context.view.faults.links.contains { $0.isFailed && topology.member($0.node)?.state != .down }
      || topology.partitions.contains { entry in
        !entry.isActive || entry.synced.count { isUp[Int($0)] } <= Int(entry.replicationFactor) / 2
      }
  }

  private mutating func isSnapshotDue(_ topology: Topology, turn: Int, _ context: StorageContext) -> Bool {
    // Without complete journals, a stop needs the final snapshot even if periodic ones are off.
    guard interval != nil || topology.hasVolatileMembers else { return false }
    let isRetryDue = saveRetryAt.map { context.now >= $0 } ?? false
    if topology.isClosing {
      return finalSnapshot == .none || finalSnapshot == .failed && isRetryDue
    }
    guard let interval, topology.takesWrites, !context.view.isLeaving else { return false }
    let current = context.time / interval
    guard let previous = exchange(&period, with: current) else { return status.newest == nil }
    return isRetryDue || current != previous && current % UInt64(topology.keepers.count) == turn
  }

  // MARK: Disk space

  /// Whether another snapshot leaves the journal enough space to grow.
  private func hasSpace(_ topology: Topology, _ context: StorageContext) -> Bool {
    guard let journal = context.journal?.status, journal.hasManifest, !topology.hasVolatileMembers else { return true }
    let size = journal.liveBytes * max(topology.memberCount, Int(topology.copies)) / Int(topology.copies)
    return journal.freeBytes >= size + (topology.isClosing ? 0 : journal.reservedBytes)
  }

  /// Deletes a snapshot when the journal is about to run out of space. The last one goes only if the journals have all.
  private mutating func yieldSpace(_ topology: Topology, _ context: inout StorageContext) {
    guard let journal = context.journal?.status, context.now >= nextDrop, recorded != nil, !topology.hasVolatileMembers,
      !topology.isClosing, journal.limit != nil || journal.freeBytes < min(journal.reservedBytes, journal.liveBytes / 4)
    else { return }
    if case .save = context.disk.job { context.disk.cancel() }
    guard context.disk.isIdle else { return }
    nextDrop = context.now + Self.retryInterval / 2
    context.disk.start(.dropSnapshot(keepsNewest: !journal.hasManifest), now: context.now)
  }

  // MARK: The record

  /// Some directory must record the new run, so that its data no longer counts as final after the first write.
  mutating func mayFinishRestore(_ topology: Topology, bug: StorageBug?, _ context: inout StorageContext) -> Bool {
    switch record(topology, &context) {
    case .recorded: true
    case .pending: false
    case .failed: !bug.is(.waitsForFullDisk) && topology.keepers.contains { [context] in $0.id != context.node }
    }
  }

  enum RecordState { case recorded, pending, failed }

  /// Brings the directory in line with the cluster.
  mutating func record(_ topology: Topology, _ context: inout StorageContext) -> RecordState {
    let record = runRecord(topology, context)
    guard record != recorded else { return .recorded }
    if context.disk.isIdle, context.now >= recordRetryAt ?? 0 {
      context.disk.start(.record(record, time: context.time), now: context.now)
    }
    return recordRetryAt != nil || context.disk.isHung(now: context.now) ? .failed : .pending
  }

  private func runRecord(_ topology: Topology, _ context: StorageContext) -> RunRecord {
    let view = context.view
    let isIncomplete = topology.recovery.hasRestored && !topology.recovery.isComplete
    let remnants =
      topology.permits(.dataHistory)
      ? UInt64(topology.remnantCount) : view.remnants.reduce(0) { $0 + UInt64($1.before.rawValue) }
    return RunRecord(
      history: topology.history,
      keepers: topology.recentKeepers.map(Inventory.Keeper.init),
      losses: UInt64(topology.lossCount) + remnants + (isIncomplete ? 1 : 0), directory: directory,
      revokesFinal: mustRevokeFinal || !topology.isClosing,
      journalGeneration: context.journal?.isAncestor == true ? context.journal!.contents!.rank.generation : 0,
      rollbacks: topology.recovery.rollbacks,
      reliesOnSnapshots: topology.hasVolatileMembers || !topology.permits(.journals))
  }

  /// Gives the directory a new id if it is a copy of another member's. Otherwise one could stand in for the other at
  /// the next start or in a recovery, although it lacks that one's data.
  private mutating func separateFromClone(_ topology: Topology, _ context: inout StorageContext) {
    let twin = topology.members.lazy.compactMap { $0 }.first { [directory, context] member in
      member.storage.directory == directory && member.id < context.node && member.state == .active
        && context.view.health.contains { $0.id == member.id && $0.state == .healthy }
    }
    clonedSince = twin == nil ? nil : clonedSince ?? context.now
    guard let twin, context.now >= clonedSince! + Self.cloneDelay || topology.replicates(twin.id, to: context.node)
    else { return }
    // Node ids are random, and their first half is never 0.
    (directory, clonedSince) = (context.node.high, nil)
    context.output.log(
      .warning, "--data-dir is a copy of another node's directory, and gets an id of its own", type: "SNAPSHOT",
      [("node", twin.label)])
  }

  // MARK: Results

  mutating func finished(
    _ job: DiskJob, _ event: DiskEvent, wasCancelled: Bool, _ output: inout NodeOutput, now: UInt64
  ) {
    if status.failure == Self.hungDisk { status.failure = nil }
    switch (job, event) {
    case (.record, .failed(let reason)):
      recordRetryAt = now + Self.retryInterval
      fail(reason, &output)
    case (.record(let record, _), _):
      if recordRetryAt != nil, saveRetryAt == nil { status.failure = nil }
      didRecord(record)
    case (.save(let record, _, let isFinal), .saved(let snapshot)):
      didRecord(record)
      (status.newest, status.failure, saveRetryAt) = (snapshot.origin.machineTime, nil, nil)
      if isFinal, wasCancelled { (mustRevokeFinal, recorded) = (true, nil) } else if isFinal { finalSnapshot = .saved }
      output.log(
        isFinal ? .notice : .info, "saved \(isFinal ? "the final" : "a") snapshot: \(snapshot.summary)",
        type: "SNAPSHOT", [("milliseconds", "\((now - startedAt) / 1_000_000)")])
    case (.save(let record, _, _), .unchanged(let time)):
      didRecord(record)
      (status.newest, status.failure, saveRetryAt) = (time, nil, nil)
      output.log(.info, "the data is unchanged since the last snapshot", type: "SNAPSHOT")
    case (.save(_, _, let isFinal), .failed(let reason)):
      guard !wasCancelled else {
        saveRetryAt = now
        return
      }
      saveRetryAt = now + (isFinal ? Self.retryInterval : Self.periodicRetryInterval)
      fail(reason, isFinal: isFinal, &output)
    default: break
    }
  }

  private mutating func didRecord(_ record: RunRecord) {
    (recorded, recordRetryAt, storedID) = (record, nil, record.directory)
    if record.revokesFinal { mustRevokeFinal = false }
  }

  /// The other keepers must not wait for this one's final snapshot.
  mutating func noteHungDisk(_ context: inout StorageContext) {
    let isFinal = context.view.topology?.isClosing == true && finalSnapshot == .none
    if isFinal { saveRetryAt = context.now }
    fail(Self.hungDisk, isFinal: isFinal, &context.output)
  }

  private mutating func fail(_ reason: String, isFinal: Bool = false, _ output: inout NodeOutput) {
    defer { if isFinal { finalSnapshot = .failed } }
    guard status.failure != reason || isFinal && finalSnapshot == .none else { return }
    status.failure = reason
    let advice = isFinal ? "; kvd snapshot can save it elsewhere, and a second signal stops the node without it" : ""
    output.log(.error, "a snapshot could not be saved\(advice)", type: "SNAPSHOT", [("reason", reason)])
  }
}

extension Topology {
  /// How often partitions have restarted empty.
  var lossCount: Int { partitions.reduce(0) { $0 + Int($1.losses) } }

  /// Whether an owner has added a node to a synced set, which proves that it is not that node's dead predecessor.
  func replicates(_ owner: NodeID, to node: NodeID) -> Bool {
    guard owner != node, let from: MemberSlot = slot(of: owner), let to: MemberSlot = slot(of: node) else {
      return false
    }
    return partitions.contains { $0.owner == from && $0.synced.contains(to) }
  }
}
