import Basics
import ControlPlane
import ServerWire
import Topology
import Wire

/// What a node knows about its files before any of them is verified.
package struct DiskInventory: Sendable {
  var saved = SavedState()
}

/// What a data directory records about the cluster that its node is in.
package struct RunRecord: Equatable, Sendable {
  var history: DataHistory
  var keepers: [SavedState.Keeper]
  /// Changes whenever the cluster loses data.
  var losses: UInt64
  /// The id that the directory is to have.
  var directory: UInt64
  /// Whether the cluster may have accepted writes after a final snapshot of this run.
  var revokesFinal: Bool

  var run: DataHistory.Run { history.runs[0] }
}

/// Work for the `DiskWorker`, which does one job at a time.
package enum DiskJob: Equatable, Sendable {
  /// Verifies the file of `--restore`, and finds the newest intact snapshot of the data directory.
  case verify
  /// Loads that snapshot into the cluster.
  case restore
  /// Closes it.
  case release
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

/// What the `DiskWorker` tells its node. Each job ends with exactly one of the last five cases.
package enum DiskEvent: Sendable {
  /// The worker is not blocked on the disk. A restore has come this far. Only the latest such event matters.
  case progress(percent: Int)
  case log(LogLine)
  /// The snapshot that the node offers, if any, whether it is from the data directory, and whether the directory's id
  /// is on the disk.
  case verified(SavedState, SnapshotInfo?, isOwn: Bool, hasStoredID: Bool)
  case restored(summary: String, isComplete: Bool)
  case saved(SnapshotInfo)
  case done
  case failed(String)
}

/// The file operations of a `DiskWorker`. They may block.
package protocol FileSystem: AnyObject {
  /// Creates a directory if necessary, locks it until the process ends, and returns the names in it.
  func open(directory: String) throws(StorageError) -> [String]
  /// The bytes of a small file; nil if it cannot be read.
  func read(_ path: String) -> [UInt8]?
  func map(_ path: String) throws(StorageError) -> any FileContents
  /// Creates the file `path.incomplete`.
  func createDraft(_ path: String) throws(StorageError) -> any Draft
  /// Renames a file within its directory, durably.
  func rename(_ path: String, to name: String) throws(StorageError)
  func remove(_ path: String)
}

/// A file that is being written. It is removed when the object is released, unless it was renamed.
package protocol Draft: AnyObject {
  var path: String { get }
  func write(_ bytes: [UInt8]) throws(StorageError)
  func sync() throws(StorageError)
}
