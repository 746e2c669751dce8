import Basics
import ControlPlane
import Journal
import ServerWire
import Topology
import Wire

/// Schedules a node's disk jobs, for the founding restore and for the data directory, and notices a hung disk.
struct Storage {
  private var disk: DiskQueue
  private var keeper: SnapshotKeeper?
  private var restorer: Restorer?
  private var journal: JournalKeeper?
  private var copyOffer = CopyOffer()
  private var reporter: DiskReporter = DiskReporter()
  private let inventory: OpenedDisk
  private var isVerified = false
  private let bug: StorageBug?
  /// See `JournalKeeper.stamp`. Other nodes may take snapshots even if this one does not.
  private let idleStampInterval: UInt64
  /// The version of the topology at the last step, and when it changed.
  private var version: UInt64?
  private var timeline: UInt32 = 0
  private var changedAt: UInt64 = 0
  /// When `step` is due.
  private(set) var deadline: UInt64 = 0

  /// Nanoseconds between two steps while clients or a shutdown wait for them, and otherwise.
  private static var urgentInterval: UInt64 { 10_000_000 }
  private static var interval: UInt64 { 100_000_000 }

  init(_ inventory: OpenedDisk, _ control: ControlPlane, settings: NodeSettings, now: UInt64) {
    (bug, self.inventory) = (settings.bug, inventory)
    idleStampInterval = min(settings.snapshotInterval ?? .max, 10_000) * 1_000_000
    let timeout = bug.is(.waitsForHungDisk) ? .max / 2 : settings.diskTimeout
    disk = DiskQueue(timeout: timeout)
    journal = inventory.journal.map { JournalKeeper($0.channel, timeout: timeout, now: now) }
    control.journal = inventory.journal?.id ?? .none
    if inventory.saved.directory != 0 {
      keeper = SnapshotKeeper(directory: inventory.saved.directory, interval: settings.snapshotInterval)
    }
    control.saving = keeper?.status
    offerUnverified(control, now)
    if journal == nil { disk.start(.verify, now: now) }
  }

  /// Other nodes wait for a journal that is being scanned, unless its disk hangs and they have one of the same run.
  private func offerUnverified(_ control: ControlPlane, _ now: UInt64) {
    var saved = inventory.saved
    if let generation = inventory.journal?.generation, generation > 0, generation >= inventory.newestSnapshot.generation
    {
      (saved.history, saved.keepers) = (DataHistory(), [])
      saved.unread =
        journal?.isHung == true ? .unresponsiveJournal(generation: generation) : .journal(generation: generation)
    }
    if bug.is(.hidesUnverifiedSnapshot) { (saved.unread, saved.history) = (nil, DataHistory()) }
    offer(saved, control, now)
  }

  var hasDirectory: Bool { keeper != nil }
  /// See `JournalKeeper.isSaving`.
  var isJournaling: Bool { journal?.isSaving == true }

  private func status(_ control: ControlPlane) -> SavingStatus? {
    var status = keeper?.status
    status?.journal = journal?.health
    status?.expectsPeers = control.settings.expect > 1 && !control.mayServeAlone
    return status
  }

  /// Once the journal is scanned, offers it or else verifies the snapshots.
  private mutating func pollJournal(_ control: ControlPlane, _ output: inout NodeOutput, _ now: UInt64) {
    guard let wasScanning = journal.map({ $0.contents == nil }) else { return }
    journal!.poll(&output, now: now)
    guard wasScanning else { return }
    guard let contents = journal!.contents else { return offerUnverified(control, now) }
    let former = contents.manifest?.topology.members.filter { $0?.storage.directory == inventory.saved.directory }
    if contents.hasLostID, let id = former?.first??.journal { setJournalID(id, control) }
    guard let saved = inventory.offer(contents, clusterName: control.identity.clusterName) else {
      return disk.start(.verify, now: now)
    }
    control.resumeTime(contents.manifest!.time, notBefore: contents.savedUntil, now: now)
    offer(saved, control, now)
    keeper?.verified(newest: inventory.newestTime, hasStoredID: inventory.hasStoredID)
    (restorer, isVerified) = (Restorer(saved, journal: contents, bug: bug), true)
  }

  private mutating func stepJournal(_ topology: Topology, _ control: ControlPlane, _ context: inout StorageContext) {
    // A node that joins replays the cluster's log, so its topology may be an old one.
    guard journal != nil, topology.member(context.node)?.state ?? .joining != .joining else { return }
    journal!.step(topology, &context)
    if !bug.is(.skipsStamps) { journal!.stamp(idleInterval: idleStampInterval, context) }
    context.journal = journal
    if let restorer { copyOffer.outdated = restorer.outdatedCopies(topology, journal!, node: context.node) }
    if let step = copyOffer.step(topology, journal!, &context) { context.commands.append(.recover(step)) }
    context.commands += reporter.steps(topology, journal!, node: context.node, now: context.now).map(
      TopologyCommand.disks)
    // A directory that turned out to be a clone needs a position of its own in the ring.
    let ownID = NodeID(high: context.node.high, low: ~context.node.low)
    if keeper?.directory != inventory.saved.directory, control.journal != ownID { setJournalID(ownID, control) }
  }

  private func setJournalID(_ id: NodeID, _ control: ControlPlane) {
    control.journal = id
    journal!.channel.update { $0.send(.setID(id)) }
  }

  private func offer(_ saved: Inventory, _ control: ControlPlane, _ now: UInt64) {
    var saved = saved
    if bug.is(.ignoresLineage) { (saved.history, saved.isForeign) = (DataHistory(), false) }
    if bug.is(.ignoresForks) {
      saved.history = DataHistory(saved.history.runs.map { DataHistory.Run(generation: $0.generation, id: $0.id) })
    }
    if bug.is(.waitsForPredecessor) { saved.journal?.cluster = .none }
    control.offer(saved, now: now)
  }

  /// Returns a message if the node cannot run.
  mutating func handle(_ event: DiskEvent, _ control: ControlPlane, _ output: inout NodeOutput, now: UInt64) -> String?
  {
    disk.noteProgress(now: now)
    if case .progress(let percent) = event {
      if case .restore = disk.job { restorer?.snapshotImport?.percent = percent }
      return nil
    }
    guard let (job, wasCancelled) = disk.finish() else { preconditionFailure("a result without a job") }
    deadline = now
    switch (job, event) {
    case (.verify, .failed(let reason)): return reason
    case (.verify, .verified(let saved, let snapshot, let isOwn, _)) where isVerified:
      restorer?.verified(isOwn ? snapshot : nil, rank: saved.file)
    case (.verify, .verified(var saved, let snapshot, let isOwn, let hasStoredID)):
      if let lost = journal?.contents?.unreadableRank { saved.unread = .damaged(lost) }
      offer(saved, control, now)
      isVerified = true
      keeper?.verified(newest: isOwn ? snapshot?.origin.machineTime : nil, hasStoredID: hasStoredID)
      if snapshot != nil { restorer = Restorer(saved, journal: nil, bug: bug) }
      restorer?.verified(snapshot, rank: saved.file)
    case (.restore, _):
      restorer?.snapshotImport?.finished(event, wasCancelled: wasCancelled, control.topology, &output, now: now)
    default: keeper?.finished(job, event, wasCancelled: wasCancelled, &output, now: now)
    }
    // A shutdown reads this before the next step.
    control.saving = status(control)
    return nil
  }

  /// Returns the commands to request from the cluster. They are repeated until the topology shows them.
  mutating func step(_ view: ClusterView, _ control: ControlPlane, _ output: inout NodeOutput, now: UInt64)
    -> [TopologyCommand]
  {
    guard now >= deadline || view.topology?.version != version || control.clock.timeline != timeline else { return [] }
    timeline = control.clock.timeline
    if exchange(&version, with: view.topology?.version) != version { changedAt = now }
    // The whole process was paused, which says nothing about the disk.
    if now > deadline, now - deadline > 10 * Self.interval { disk.noteProgress(now: now) }
    pollJournal(control, &output, now)
    var context = StorageContext(
      view: view, time: control.clock.time(now), clockError: control.clock.error, timeline: timeline, now: now,
      stalls: control.stalls, disk: disk, output: output)
    if context.disk.isHung(now: now) { keeper?.noteHungDisk(&context) }
    if let topology = view.topology {
      stepJournal(topology, control, &context)
      if restorer?.step(topology, keeper: &keeper, &context) == .done { restorer = nil }
    }
    if let topology = view.topology, !view.isForming {
      keeper?.wasSealed = inventory.journal?.wasSealed == true && topology.permits(.journals)
      if isVerified {
        keeper?.step(topology, &context)
      } else if keeper?.wasSealed == true {
        // The choice between the journals and the final snapshot does not wait for the scan.
        keeper?.announce(topology, &context)
      }
    }
    (disk, output) = (context.disk, context.output)
    output.disk += disk.takeCommands()
    (control.saving, control.restoreObstacle) = (status(control), restorer?.snapshotImport?.obstacle)
    // Disk sets follow each change of the topology, and synced writes may wait for them.
    let isSettling: Bool = journal?.hasCaughtUp == false || now < changedAt + 5 * Self.interval
    let awaitsJournal = journal.map { $0.isOpen && isSettling && $0.health.failure == nil } ?? false
    let isUrgent = awaitsJournal || view.isForming || view.isLeaving || view.topology?.isRestoring == true
    let hasWork = keeper != nil || restorer != nil || disk.job != nil
    deadline = hasWork ? now + (isUrgent ? Self.urgentInterval : Self.interval) : .max
    return context.commands
  }
}

/// The inputs and outputs of one step of `SnapshotKeeper` and `Restorer`.
struct StorageContext {
  let view: ClusterView
  /// The cluster's time, in milliseconds since 1970.
  let time: UInt64
  /// See `ClusterClock.error`.
  let clockError: Int64
  let timeline: UInt32
  let now: UInt64
  let stalls: StallHistory
  var disk: DiskQueue
  var output: NodeOutput
  var commands: [TopologyCommand] = []
  var journal: JournalKeeper?

  var node: NodeID { view.identity.id }
}

/// The job that the `DiskWorker` is doing.
struct DiskQueue {
  private let timeout: UInt64
  private(set) var job: DiskJob?
  private var isCancelled = false
  private var progressAt: UInt64 = 0
  private var commands: [DiskCommand] = []

  init(timeout: UInt64) { self.timeout = timeout }

  var isIdle: Bool { job == nil }

  /// Whether the worker has been blocked on the disk for longer than the timeout.
  func isHung(now: UInt64) -> Bool { job != nil && now >= progressAt + timeout }

  mutating func start(_ job: DiskJob, now: UInt64) {
    precondition(isIdle, "the worker does one job at a time")
    (self.job, isCancelled, progressAt) = (job, false, now)
    commands.append(.start(job))
  }

  mutating func cancel() {
    if job != nil, !isCancelled { commands.append(.cancel) }
    isCancelled = true
  }

  fileprivate mutating func noteProgress(now: UInt64) { progressAt = now }

  fileprivate mutating func finish() -> (job: DiskJob, wasCancelled: Bool)? { job.take().map { ($0, isCancelled) } }

  fileprivate mutating func takeCommands() -> [DiskCommand] { exchange(&commands, with: []) }
}
