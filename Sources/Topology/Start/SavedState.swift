import ServerWire
import Wire

/// What a node finds on its disk when it starts.
package struct SavedState: Equatable, Sendable {
  /// A node that saved snapshots.
  package struct Keeper: Equatable, Sendable {
    /// The id of its data directory.
    package let directory: UInt64
    /// Its name, for messages.
    package let name: String

    package init(directory: UInt64, name: String) {
      self.directory = directory
      self.name = name
    }
  }

  /// Identifies its data directory; 0 if it has none.
  package var directory: UInt64 = 0
  /// Its newest intact snapshot, and a newer one that is damaged, missing or not verified yet.
  package var file = SnapshotRank.none
  package var unusable = SnapshotRank.none
  package var isVerifying = false
  /// Whether nothing is known yet, because the directory is not open.
  package var isOpening = false
  /// The history of the directory's newest snapshot, verified or not; empty if there is none.
  package var history = DataHistory()
  /// See `SnapshotOffer`.
  package var unverifiedTime: UInt64 = 0
  package var isForeign = false
  /// The keepers as it knew them last, and when that was.
  package var keepers: [Keeper] = []
  package var known = SnapshotRank.none
  /// Whether `file` stands for a journal. Then `keepers` are the cluster's members.
  package var isJournal = false
  /// The cluster that wrote the journal.
  package var cluster: ClusterID = .none
  /// The roster of its manifest; empty for a journal of 0.4.0, whose `keepers` stand in for one.
  package var roster: Roster = Roster()
  /// The newest manifest that its journal knows to be durable.
  package var durable: SnapshotRank = .none
  /// The directories of the members that were serving, and may have writes that are in no journal.
  package var serving: [Keeper] = []
  /// See `SnapshotOffer`.
  package var hasCrashed: Bool = false
  package var isUnwritten: Bool = false
  package var keys: UInt64?

  package init() {}
}
