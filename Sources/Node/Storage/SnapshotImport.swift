import Basics
import ServerWire
import Topology
import Wire

/// The disk job that loads a verified snapshot into a new cluster, with its retries and its messages.
struct SnapshotImport {
  private enum State {
    case idle(until: UInt64)
    /// With the cluster's count of losses when loading began.
    case loading(losses: Int, nextLogLine: UInt64)
    case loaded(isComplete: Bool)
  }

  let snapshot: SnapshotInfo
  let rank: SnapshotRank
  /// Why the cluster cannot hold the snapshot.
  private(set) var obstacle: String?
  var percent: Int = 0
  private var state: State = .idle(until: 0)

  /// Nanoseconds between two attempts, and between two log lines.
  private static var retryInterval: UInt64 { 1_000_000_000 }
  private static var logInterval: UInt64 { 10_000_000_000 }

  init(_ snapshot: SnapshotInfo, rank: SnapshotRank) { (self.snapshot, self.rank) = (snapshot, rank) }

  /// Whether the members may have enough memory. If they surely don't, operators are told.
  mutating func fits(_ topology: Topology, _ output: inout NodeOutput) -> Bool {
    let found: String? = topology.memberTooSmall(for: snapshot.partitionSizes).map { member, share in
      "The snapshot needs at least \((share >> 20) + 1) MiB on \(member.label), "
        + "whose --memory is \(member.memory) MiB: restart with more memory, "
        + "start more than \(max(Int(topology.copies), topology.memberCount)) nodes, "
        + "or run kvd recover to continue without the data."
    }
    if let found, found != obstacle { log(.error, found, &output) }
    obstacle = found
    return found == nil
  }

  /// Returns nil while it is loading, and then whether the cluster has accepted everything.
  mutating func load(_ filter: SnapshotFilter, _ topology: Topology, _ context: inout StorageContext) -> Bool? {
    switch state {
    case .idle(let until):
      guard context.disk.isIdle, context.now >= until else { break }
      log(.notice, "restoring \(snapshot.summary)", &context.output)
      (state, percent) = (.loading(losses: topology.lossCount, nextLogLine: context.now + Self.logInterval), 0)
      context.disk.start(.restore(filter), now: context.now)
    case .loading where context.disk.isHung(now: context.now) && topology.permits(.restoreRelease):
      // Another node with the same file can take over. Otherwise this one claims again when its disk is back.
      context.commands.append(.recover(.release(context.node)))
    case .loading(let losses, let nextLogLine):
      guard context.now >= nextLogLine else { break }
      state = .loading(losses: losses, nextLogLine: context.now + Self.logInterval)
      log(.info, "loaded \(percent) % of the snapshot", &context.output)
    case .loaded(let isComplete): return isComplete
    }
    return nil
  }

  /// The node is not the restorer, so it would have to start over.
  mutating func cancel(_ disk: inout DiskQueue) {
    if case .loading = state { disk.cancel() } else if case .loaded = state { state = .idle(until: 0) }
  }

  /// Takes the result of the job.
  mutating func finished(
    _ event: DiskEvent, wasCancelled: Bool, _ topology: Topology?, _ output: inout NodeOutput, now: UInt64
  ) {
    var reason: String = "nodes that held part of the data have failed"
    if wasCancelled {
      reason = "this node was disconnected, is leaving, or its disk did not respond"
    } else if case .failed(let failure) = event {
      reason = failure
    } else if case .restored(let summary, let isComplete) = event, case .loading(topology?.lossCount ?? -1, _) = state {
      state = .loaded(isComplete: isComplete)
      return log(isComplete ? .notice : .error, "restored: \(summary)", &output)
    }
    state = .idle(until: now + Self.retryInterval)
    log(.error, "the restore was interrupted and will be retried: \(reason)", &output)
  }

  private func log(_ level: LogLevel, _ message: String, _ output: inout NodeOutput) {
    output.log(level, message, type: "RESTORE", [("file", snapshot.name)])
  }
}
