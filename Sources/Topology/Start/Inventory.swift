import ServerWire
import Wire

/// What a starting node has found on its disk so far.
package struct Inventory: Equatable, Sendable {
  /// A node whose directory may have newer data.
  package struct Keeper: Equatable, Sendable {
    /// The id of its data directory.
    package let directory: UInt64
    /// Its name, for messages.
    package let name: String

    package init(directory: UInt64, name: String) { (self.directory, self.name) = (directory, name) }

    package init(_ member: Member) { self.init(directory: member.storage.directory, name: member.name) }
  }

  /// What the manifest of a journal says.
  package struct Journal: Equatable, Sendable {
    /// The cluster that wrote it.
    package var cluster: ClusterID = .none
    /// Empty in a journal of 0.4.0, whose `keepers` stand in for a roster.
    package var roster: Roster = Roster()
    /// The newest manifest that is known to be durable.
    package var durable: SnapshotRank = .none
    /// The members that held partitions, and may have writes that are in no journal.
    package var serving: [Keeper] = []
    /// Whether survivors had begun its run, but had yet to serve any partition.
    package var isUnservedBranch: Bool = false
    /// See `SnapshotOffer`.
    package var hasCrashed: Bool = false
    package var isUnwritten: Bool = false
    package var keys: UInt64?

    package init() {}
  }

  /// Files that the node cannot offer, because they are still being read or are damaged.
  package enum Unread: Equatable, Sendable {
    /// The directory is not open yet.
    case directory
    case journal(generation: UInt32)
    /// The disk hangs, so any other data of that generation will do.
    case unresponsiveJournal(generation: UInt32)
    case snapshot(SnapshotRank)
    /// The file of `--restore`.
    case importFile
    case damaged(SnapshotRank)
    /// The file `state` is damaged, so it is unknown what other nodes may have.
    case damagedState

    /// Whether the files may have newer data than that of a rank.
    func mayOutrank(_ other: SnapshotRank) -> Bool {
      switch self {
      case .directory, .damagedState: true
      case .journal(let generation): generation > other.generation || generation == other.generation && !other.isFinal
      case .unresponsiveJournal(let generation): generation > other.generation
      case .snapshot(let rank), .damaged(let rank): rank > other
      case .importFile: other.generation == 0
      }
    }

    /// Whether waiting will not make the files readable.
    var isDamaged: Bool { if case .damaged = self { true } else { self == .damagedState } }
  }

  /// Identifies the data directory; 0 if the node has none.
  package var directory: UInt64 = 0
  /// The rank of the data that the node offers: its `journal`, or else its newest intact snapshot.
  package var file: SnapshotRank = .none
  package var journal: Journal?
  package var unread: Unread?
  /// The history of the directory's newest data, verified or not; empty if there is none.
  package var history: DataHistory = DataHistory()
  /// See `SnapshotOffer`.
  package var unverifiedTime: UInt64 = 0
  package var isForeign: Bool = false
  /// The members of the journal's cluster, or else the nodes that saved snapshots; and when that was last known.
  package var keepers: [Keeper] = []
  package var known: SnapshotRank = .none

  package init() {}

  var isScanningJournal: Bool { if case .journal = unread { true } else { false } }
  var hasJournal: Bool { journal != nil || isScanningJournal }
  var roster: Roster { journal?.roster ?? Roster() }
}
