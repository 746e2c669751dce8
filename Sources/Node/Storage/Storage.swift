import Basics
import ControlPlane
import ServerWire
import Topology
import Wire

/// Schedules a node's disk jobs, for the founding restore and for the data directory, and notices a hung disk.
struct Storage {
  private var disk: DiskQueue
  private var keeper: SnapshotKeeper?
  private var restore: FoundingRestore?
  private var isVerified = false
  private let bug: StorageBug?
  /// The version of the topology at the last step.
  private var version: UInt64?
  /// When `step` is due.
  private(set) var deadline: UInt64 = 0

  /// Nanoseconds between two steps while clients or a shutdown wait for them, and otherwise.
  private static var urgentInterval: UInt64 { 10_000_000 }
  private static var interval: UInt64 { 100_000_000 }

  init(_ inventory: DiskInventory, _ control: ControlPlane, settings: NodeSettings, now: UInt64) {
    bug = settings.bug
    disk = DiskQueue(timeout: bug.is(.waitsForHungDisk) ? .max / 2 : settings.diskTimeout)
    if inventory.saved.directory != 0 {
      keeper = SnapshotKeeper(directory: inventory.saved.directory, interval: settings.snapshotInterval)
    }
    control.saving = keeper?.status
    var saved = inventory.saved
    if bug.is(.hidesUnverifiedSnapshot) { (saved.unusable, saved.history) = (.none, DataHistory()) }
    offer(saved, control, now)
    disk.start(.verify, now: now)
  }

  var hasDirectory: Bool { keeper != nil }

  private func offer(_ saved: SavedState, _ control: ControlPlane, _ now: UInt64) {
    var saved = saved
    if bug.is(.ignoresLineage) { (saved.history, saved.isForeign) = (DataHistory(), false) }
    if bug.is(.ignoresForks) {
      saved.history = DataHistory(saved.history.runs.map { DataHistory.Run(generation: $0.generation, id: $0.id) })
    }
    control.offer(saved, now: now)
  }

  /// Returns a message if the node cannot run.
  mutating func handle(_ event: DiskEvent, _ control: ControlPlane, _ output: inout NodeOutput, now: UInt64) -> String?
  {
    disk.noteProgress(now: now)
    switch event {
    case .progress(let percent):
      if disk.job == .restore { restore?.percent = percent }
      return nil
    case .log(let line):
      output.lines.append(line)
      return nil
    default: break
    }
    guard let (job, wasCancelled) = disk.finish() else { preconditionFailure("a result without a job") }
    deadline = now
    switch (job, event) {
    case (.verify, .failed(let reason)): return reason
    case (.verify, .verified(let saved, let snapshot, let isOwn, let hasStoredID)):
      offer(saved, control, now)
      isVerified = true
      keeper?.verified(newest: isOwn ? snapshot?.origin.machineTime : nil, hasStoredID: hasStoredID)
      restore = snapshot.map { FoundingRestore($0, rank: saved.file, bug: bug) }
    case (.restore, _): restore?.finished(event, wasCancelled: wasCancelled, control.topology, &output, now: now)
    default: keeper?.finished(job, event, wasCancelled: wasCancelled, &output, now: now)
    }
    // A shutdown reads this before the next step.
    control.saving = keeper?.status
    return nil
  }

  /// Returns the commands to request from the cluster. They are repeated until the topology shows them.
  mutating func step(_ view: ClusterView, _ control: ControlPlane, _ output: inout NodeOutput, now: UInt64)
    -> [TopologyCommand]
  {
    guard now >= deadline || view.topology?.version != version else { return [] }
    version = view.topology?.version
    // The whole process was paused, which says nothing about the disk.
    if now > deadline, now - deadline > 10 * Self.interval { disk.noteProgress(now: now) }
    var context = StorageContext(view: view, time: control.clock.time(now), now: now, disk: disk, output: output)
    if context.disk.isHung(now: now) { keeper?.noteHungDisk(&context) }
    if let topology = view.topology, !view.isForming, isVerified {
      if restore?.step(topology, keeper: &keeper, &context) == .done { restore = nil }
      keeper?.step(topology, &context)
    }
    (disk, output) = (context.disk, context.output)
    output.disk += disk.takeCommands()
    (control.saving, control.restoreObstacle) = (keeper?.status, restore?.obstacle)
    let isUrgent = view.isForming || view.isLeaving || view.topology?.isRestoring == true
    let hasWork = keeper != nil || restore != nil || disk.job != nil
    deadline = hasWork ? now + (isUrgent ? Self.urgentInterval : Self.interval) : .max
    return context.commands
  }
}

/// The inputs and outputs of one step of `SnapshotKeeper` and `FoundingRestore`.
struct StorageContext {
  let view: ClusterView
  /// The cluster's time, in milliseconds since 1970.
  let time: UInt64
  let now: UInt64
  var disk: DiskQueue
  var output: NodeOutput
  var commands: [TopologyCommand] = []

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
