import Basics
import ControlPlane
import Journal
import ServerWire
import Topology
import Wire

/// Loads a snapshot into a cluster that was just founded, or stands by to take over from the node that does.
struct FoundingRestore {
  enum Progress { case waiting, done }

  private enum State {
    case standingBy
    /// With the cluster's count of losses when loading began.
    case loading(losses: Int)
    /// Whether the cluster has accepted all of the file.
    case loaded(isComplete: Bool)
    /// The restore is over, at this node or another one.
    case probation(since: UInt64)
  }

  private let snapshot: SnapshotInfo
  private let rank: SnapshotRank
  /// The partitions that the journals lack; nil if the whole snapshot is restored.
  private let gaps: Set<Int>?
  private let bug: StorageBug?
  private var state = State.standingBy
  /// Why the cluster cannot hold the snapshot.
  private(set) var obstacle: String?
  var percent = 0
  private var (retryAt, nextReport, nextLogLine): (UInt64, UInt64, UInt64) = (0, 0, 0)

  /// Nanoseconds for which a restored cluster that no client writes to yields to a running one. Meanwhile requests take
  /// the slow path.
  static var probation: UInt64 { 60_000_000_000 }
  /// Nanoseconds between two reports to the cluster or two attempts, and between two log lines.
  private static var reportInterval: UInt64 { 1_000_000_000 }
  private static var logInterval: UInt64 { 10_000_000_000 }

  init(_ snapshot: SnapshotInfo, rank: SnapshotRank, gaps: Set<Int>? = nil, bug: StorageBug?) {
    self.gaps = gaps
    self.snapshot = snapshot
    self.rank = rank
    self.bug = bug
  }

  mutating func step(_ topology: Topology, keeper: inout SnapshotKeeper?, _ context: inout StorageContext) -> Progress {
    let isRestorer = topology.restorer?.id == context.node
    switch state {
    case .probation(let since):
      guard topology.hasOnlyRestoredData else { return .done }
      if context.now >= since + Self.probation { context.commands.append(.markWritten) }
    case .loading where isRestorer: report(topology, &context)
    case .loading: context.disk.cancel()
    case .loaded(let isComplete) where isRestorer:
      guard keeper?.mayFinishRestore(topology, bug: bug, &context) != false else { break }
      context.commands.append(.restore(.finish(context.node, isComplete: isComplete && gaps == nil)))
    case .standingBy where isRestorer:
      if context.disk.isIdle, context.now >= retryAt { load(topology, &context) }
    case _ where !context.disk.isIdle: break
    case _ where topology.mayRestore(rank):
      state = .standingBy
      if let claim = context.view.claim(rank, snapshot.origin), fits(topology, &context.output) {
        context.commands.append(claim)
      }
    case _ where !topology.isRestoring:
      conclude(topology, &context.output)
      (state, obstacle) = (.probation(since: context.now), nil)
      context.disk.start(.release, now: context.now)
    default: break
    }
    return .waiting
  }

  /// Whether the members may have enough memory. If they surely don't, operators are told.
  private mutating func fits(_ topology: Topology, _ output: inout NodeOutput) -> Bool {
    let found = topology.memberTooSmall(for: snapshot.partitionSizes).map { member, share in
      "The snapshot needs at least \((share >> 20) + 1) MiB on \(member.label), "
        + "whose --memory is \(member.memory) MiB: restart with more memory, "
        + "start more than \(max(Int(topology.copies), topology.memberCount)) nodes, "
        + "or run kvd recover to continue without the data."
    }
    if let found, found != obstacle { log(.error, found, &output) }
    obstacle = found
    return found == nil
  }

  private mutating func load(_ topology: Topology, _ context: inout StorageContext) {
    log(.notice, "restoring \(snapshot.summary)", &context.output)
    (state, percent) = (.loading(losses: topology.lossCount), 0)
    (nextReport, nextLogLine) = (context.now + Self.reportInterval, context.now + Self.logInterval)
    context.disk.start(.restore(SnapshotFilter(partitions: gaps)), now: context.now)
  }

  private mutating func report(_ topology: Topology, _ context: inout StorageContext) {
    // Another node with the same file can take over. Otherwise this one claims the restore again when its disk is back.
    if context.disk.isHung(now: context.now), topology.permits(.restoreRelease) {
      return context.commands.append(.restore(.release(context.node)))
    }
    guard context.now >= nextReport else { return }
    nextReport = context.now + Self.reportInterval
    context.commands.append(.restore(.progress(context.node, percent: UInt8(clamping: percent))))
    guard context.now >= nextLogLine else { return }
    nextLogLine = context.now + Self.logInterval
    log(.info, "loaded \(percent) % of the snapshot", &context.output)
  }

  /// Takes the result of the job `restore`.
  mutating func finished(
    _ event: DiskEvent, wasCancelled: Bool, _ topology: Topology?, _ output: inout NodeOutput, now: UInt64
  ) {
    var reason = "nodes that held part of the data have failed"
    if wasCancelled {
      reason = "this node was disconnected, is leaving, or its disk did not respond"
    } else if case .failed(let failure) = event {
      reason = failure
    } else if case .restored(let summary, let isComplete) = event, case .loading(topology?.lossCount ?? -1) = state {
      state = .loaded(isComplete: isComplete)
      return log(isComplete ? .notice : .error, "restored: \(summary)", &output)
    }
    (state, retryAt) = (.standingBy, now + Self.reportInterval)
    log(.error, "the restore was interrupted and will be retried: \(reason)", &output)
  }

  private func conclude(_ topology: Topology, _ output: inout NodeOutput) {
    guard topology.permits(.restarts) || topology.isWritten else {
      return log(.error, "the file is ignored, since some members run an older version: use kvd restore", &output)
    }
    guard case .loaded = state, let restoration = topology.restoration, let source = restoration.source else {
      return log(.notice, "the cluster already exists, or another node loaded its data: the file is ignored", &output)
    }
    guard restoration.mayHaveLostWrites else { return }
    log(.warning, "the cluster's data is from \(timestamp(source.time)): later writes are lost", &output)
  }

  private func log(_ level: LogLevel, _ message: String, _ output: inout NodeOutput) {
    output.log(level, message, type: "RESTORE", [("file", snapshot.name)])
  }
}
