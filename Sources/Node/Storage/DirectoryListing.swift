import Journal
import ServerWire
import Topology

/// What the file names, `state` and `lineage` say about a data directory, for tools that read it without a node.
package struct DirectoryListing {
  /// The newest first.
  package let snapshots: [(name: String, rank: SnapshotRank)]
  /// Empty in a directory of 0.3.0.
  package let history: DataHistory
  /// The directory ids of the last keepers.
  package let keepers: Set<UInt64>
  /// The generation of the last cluster that the node was in.
  package let generation: UInt32
  /// A message for each file that is damaged or missing.
  package private(set) var damage: [String] = []

  package init(_ path: String, names: [String], _ files: any FileSystem) {
    let state: DirectoryState? = files.read("\(path)/\(DirectoryState.name)").flatMap(DirectoryState.init)
    let lineage: Lineage? = files.read("\(path)/\(Lineage.name)").flatMap(Lineage.init)
    snapshots = DataDirectory.entries(named: names).map { ($0.name, $0.rank) }
    history = lineage?.history ?? DataHistory()
    keepers = Set(state?.keepers.map(\.directory) ?? [])
    generation = state?.known.generation ?? 0
    for (name, isIntact) in [(DirectoryState.name, state != nil), (Lineage.name, lineage != nil)] {
      if !isIntact, names.contains(name) { damage.append("\(path)/\(name) is damaged.") }
    }
    if let state, state.newest > snapshots.first?.rank ?? .none {
      damage.append("the newest snapshot in \(path) is missing.")
    }
  }

  /// Whether a node reads a file of this name.
  package static func isDataFile(_ name: String) -> Bool {
    [DirectoryState.name, Lineage.name, JournalArchive.listName].contains(name)
      || JournalArchive.number(ofSegment: name) != nil || !DataDirectory.entries(named: [name]).isEmpty
  }
}
