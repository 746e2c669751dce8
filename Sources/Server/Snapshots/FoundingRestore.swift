import Basics
import CommandSupport
import Glibc
import Reactor
import ServerWire
import Topology
import Wire

/// Gives a cluster that was just founded what is in a snapshot, or stands by to take over from the node that does.
struct FoundingRestore {
  enum Progress { case waiting, done }

  private let node: OwnNode
  private var snapshot: SnapshotFile?
  private let name: String
  private let rank: SnapshotRank
  private let keeper: SnapshotKeeper?
  /// Whether this node has written the file, and whether all of it.
  private var isComplete: Bool?
  /// Since when the data is back (monotonic nanoseconds).
  private var restoredAt: UInt64?

  /// Nanoseconds for which a restored cluster that no client writes to yields to a living one. Meanwhile requests take
  /// the slow path.
  private static var probation: UInt64 { 60_000_000_000 }
  /// Nanoseconds between two reports of progress to the cluster, and to the log.
  private static var reportInterval: UInt64 { 1_000_000_000 }
  private static var logInterval: UInt64 { 10_000_000_000 }

  init(_ node: OwnNode, _ snapshot: SnapshotFile, rank: SnapshotRank, keeper: SnapshotKeeper?) {
    self.node = node
    self.snapshot = snapshot
    name = snapshot.name
    self.rank = rank
    self.keeper = keeper
  }

  mutating func step(_ view: ClusterView, _ topology: Topology) -> Progress {
    guard let snapshot else { return endProbation(topology) }
    if topology.restorer?.id == node.id {
      if let isComplete {
        // A final snapshot must not count as one after the first write.
        if keeper?.record(topology) != false { node.ask(for: .restore(.finish(node.id, isComplete: isComplete))) }
      } else {
        write(snapshot)
      }
    } else if topology.mayRestore(rank) {
      isComplete = nil
      if let claim = view.claim(rank, snapshot.origin), fits(snapshot, topology) {
        node.ask(for: claim)
      }
    } else if !topology.isRestoring {
      conclude(topology)
      self.snapshot = nil
    }
    return .waiting
  }

  /// Whether the members may have enough memory. If they surely don't, operators are told.
  private func fits(_ snapshot: SnapshotFile, _ topology: Topology) -> Bool {
    let obstacle = topology.memberTooSmall(for: snapshot.partitionSizes).map { member, share in
      "The snapshot needs at least \((share >> 20) + 1) MiB on \(member.label), "
        + "whose --memory is \(member.memory) MiB: restart with more memory, "
        + "start more than \(max(Int(topology.copies), topology.memberCount)) nodes, "
        + "or run kvd recover to continue without the data."
    }
    let earlier = node.shared.restoreObstacle.withLock { exchange(&$0, with: obstacle) }
    if let obstacle, obstacle != earlier { log(.error, obstacle) }
    return obstacle == nil
  }

  private mutating func write(_ snapshot: SnapshotFile) {
    let node = node
    let name = name
    log(.notice, "restoring \(snapshot.summary)")
    let losses = node.view.topology.map(FoundingRestore.losses)
    let restorer = Restorer(snapshot, address: node.address, replaces: false)
    restorer.fields = [node.field]
    restorer.isFounding = true
    restorer.onWarning = { node.log(.error, $0, type: "RESTORE", [("file", name)]) }
    var nextReport = Clock.monotonic() + FoundingRestore.reportInterval
    var nextLog = Clock.monotonic() + FoundingRestore.logInterval
    restorer.onProgress = { (percent) throws(ClientFailure) in
      guard node.view.topology?.restorer?.id == node.id else {
        throw ClientFailure(description: "this node was disconnected or is leaving")
      }
      let now = Clock.monotonic()
      guard now >= nextReport else { return }
      nextReport = now + FoundingRestore.reportInterval
      node.ask(for: .restore(.progress(node.id, percent: UInt8(clamping: percent))))
      guard now >= nextLog else { return }
      nextLog = now + FoundingRestore.logInterval
      node.log(.info, "loaded \(percent) % of the snapshot", type: "RESTORE", [("file", name)])
    }
    do {
      // The previous cluster can't have used more epochs than its time allowed, also for keys that it had removed.
      try restorer.restore(above: max(snapshot.highestEpoch, Epoch(at: snapshot.origin.time) ?? Epoch(0)))
      guard node.view.topology.map(FoundingRestore.losses) == losses else {
        throw ClientFailure(description: "nodes that held part of the data have failed")
      }
      isComplete = restorer.failed == 0
      log(restorer.failed == 0 ? .notice : .error, "restored: \(restorer.summary)")
    } catch {
      log(.error, "the restore was interrupted and will be retried: \(error)")
      usleep(1_000_000)
    }
  }

  private static func losses(_ topology: Topology) -> Int { topology.partitions.reduce(0) { $0 + Int($1.losses) } }

  private func conclude(_ topology: Topology) {
    guard topology.permits(.restarts) || topology.isWritten else {
      return log(.error, "the file is ignored, since some members run an older version: use kvd restore")
    }
    guard isComplete != nil, let restoration = topology.restoration, let source = restoration.source else {
      return log(.notice, "the cluster already exists, or another node loaded its data: the file is ignored")
    }
    guard restoration.mayHaveLostWrites else { return }
    log(.warning, "the cluster's data is from \(timestamp(source.time)): later writes are lost")
  }

  private mutating func endProbation(_ topology: Topology) -> Progress {
    guard topology.hasOnlyRestoredData else { return .done }
    let since = restoredAt ?? Clock.monotonic()
    restoredAt = since
    if Clock.monotonic() >= since + FoundingRestore.probation { node.ask(for: .markWritten) }
    return .waiting
  }

  private func log(_ level: LogLevel, _ message: String) { node.log(level, message, type: "RESTORE", [("file", name)]) }
}
