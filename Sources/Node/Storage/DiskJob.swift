import Basics
import ControlPlane
import Journal
import ServerWire
import Topology
import Wire

/// What a node knows about its files before any of them is verified.
package struct OpenedDisk: Sendable {
  var saved = Inventory()
  /// The rank of the directory's newest snapshot, and when it began.
  var newestSnapshot = SnapshotRank.none
  var newestTime: UInt64?
  var hasStoredID = false
  /// See `JournalWorker`.
  var journal: (id: NodeID, generation: UInt32, wasSealed: Bool, channel: any JournalChannel)?
  var isOpening = false

  /// The directory is not open yet. `DiskEvent.opened` or `.failed` follows.
  package static var opening: OpenedDisk { OpenedDisk(isOpening: true) }
}

/// What a data directory records about the cluster that its node is in.
package struct RunRecord: Equatable, Sendable {
  var history: DataHistory
  var keepers: [Inventory.Keeper]
  /// Changes whenever the cluster loses data.
  var losses: UInt64
  /// The id that the directory is to have.
  var directory: UInt64
  /// Whether the cluster may have accepted writes after a final snapshot of this run.
  var revokesFinal: Bool
  /// The cluster descends from the directory's journal of this generation. Such a run ends with its last change, so
  /// `rollbacks` tell whether a later snapshot has more.
  var journalGeneration: UInt32 = 0
  var rollbacks: [Rollback] = []
  /// Whether some member has no journal. A start then needs the time of the latest snapshot, even of unchanged data.
  var reliesOnSnapshots: Bool = false

  var run: DataHistory.Run { history.runs[0] }
}

/// Work for the `DiskWorker`, which does one job at a time.
package enum DiskJob: Equatable, Sendable {
  /// Verifies the file of `--restore`, and finds the newest intact snapshot of the data directory.
  case verify
  /// Loads that snapshot, or a part of it, into the cluster.
  case restore(SnapshotFilter)
  /// Closes it.
  case release
  /// Deletes the oldest snapshot, since the journal needs the space.
  case dropSnapshot(keepsNewest: Bool)
  /// - Parameter time: the cluster's, in milliseconds since 1970.
  case record(RunRecord, time: UInt64)
  /// Records the run, and then saves a snapshot.
  case save(RunRecord, time: UInt64, isFinal: Bool)
}

/// What a node tells its `DiskWorker`.
package enum DiskCommand: Equatable, Sendable {
  case start(DiskJob)
  /// Makes the current job fail, unless it has ended already.
  case cancel
}

/// What the `DiskWorker` tells its node. Each job ends with exactly one of the last six cases.
package enum DiskEvent: Sendable {
  /// The worker is not blocked on the disk. A restore has come this far. Only the latest such event matters.
  case progress(percent: Int)
  case log(LogLine)
  /// See `OpenedDisk.opening`.
  case opened(OpenedDisk)
  /// The snapshot that the node offers, if any, whether it is from the data directory, and whether the directory's id
  /// is on the disk.
  case verified(Inventory, SnapshotInfo?, isOwn: Bool, hasStoredID: Bool)
  case restored(summary: String, isComplete: Bool)
  case saved(SnapshotInfo)
  /// The newest snapshot still had all data at this time of the machine, so no other was saved.
  case unchanged(time: UInt64)
  case done
  case failed(String)
}
