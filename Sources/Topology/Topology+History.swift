import ServerWire
import Wire

// A new run begins whenever a snapshot of the current one could otherwise be mistaken for the cluster's latest data.
extension Topology {
  /// Where the cluster's data comes from. The first run is the current one. Without `Feature.dataHistory`, it goes back
  /// only to the snapshot that was restored.
  package var history: DataHistory { recordedHistory.runs.isEmpty ? foundingHistory(DataHistory()) : recordedHistory }

  /// Higher than the generation of every snapshot that the cluster descends from, whatever the clocks say.
  package var generation: UInt32 { history.runs[0].generation }

  /// The history of the cluster's first run, given that of the snapshot that it restores.
  func foundingHistory(_ inherited: DataHistory) -> DataHistory {
    let source = recovery.source?.rank ?? .none
    let generation = max(cluster.firstEpoch.rawValue, source.generation &+ 1)
    return inherited.ancestry(of: source.generation)
      .followed(by: Self.run(generation, seed: cluster.low), at: source.time)
  }

  /// Whether every member is leaving or down, so that keepers may have saved a final snapshot.
  var isStopped: Bool { isWritten && members.allSatisfy { $0?.state != .active && $0?.state != .joining } }

  /// A stopped cluster continues. Its final snapshots, also those on nodes that are down, must rank below later ones.
  mutating func resumeHistory() { beginRun(after: .max) }

  /// Survivors continue with the data that they had at `time`. The other members may have continued too.
  mutating func forkHistory(at time: UInt64) {
    guard isWritten, permits(.dataHistory) else { return }
    beginRun(after: isStopped ? .max : time, seed: time)
  }

  /// Files of earlier runs may have data that the cluster lacks, so they must be kept.
  mutating func recordLoss() {
    guard isWritten, permits(.dataHistory) else { return }
    recordedHistory = history
    recordedHistory.lastLoss = SnapshotRank(generation: generation, time: 0)
  }

  mutating func beginRun(after time: UInt64, seed: UInt64 = 0, above promised: UInt32 = 0) {
    guard permits(.dataHistory) else { return }
    disks.closed = PartitionSet()
    let history = history
    let unique = [UInt64(history.runs[0].id), index.rawValue, seed].withUnsafeBytes {
      xxh3($0.baseAddress, count: $0.count, seed: 0)
    }
    recordedHistory = history.followed(by: Self.run(max(generation, promised) &+ 1, seed: unique), at: time)
  }

  private static func run(_ generation: UInt32, seed: UInt64) -> DataHistory.Run {
    DataHistory.Run(generation: generation, id: UInt32(truncatingIfNeeded: seed) % SnapshotOffer.maximumRun + 1)
  }
}

extension DataHistory.Run {
  /// The manifest from which a quorum of the roster has resumed the run; nil if the run ended in another way.
  fileprivate var resumedManifest: SnapshotRank? {
    let rank: SnapshotRank = SnapshotRank(generation: generation, time: end)
    return rank.isManifest ? rank : nil
  }
}

extension DataHistory {
  /// Whether an earlier run was continued as a whole, and not by a branch.
  package func continues(_ generation: UInt32?) -> Bool {
    runs.dropFirst().contains { $0.generation == generation && ($0.end == .max || $0.resumedManifest != nil) }
  }

  /// Whether a run was resumed from an older manifest than a durable one. Some directory must have been rolled back.
  package func predates(durable: SnapshotRank) -> Bool {
    runs.contains { $0.generation == durable.generation && $0.resumedManifest ?? durable < durable }
  }
}
