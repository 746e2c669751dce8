import Wire

/// Orders the snapshots of a cluster and of its predecessors. The highest one has the newest data.
package struct SnapshotRank: Comparable, Sendable {
  /// Grows each time that a cluster is founded. 0 for a file that an operator named.
  package var generation: UInt32
  /// The cluster's time when the snapshot began; `.max` for a final one, after which the cluster took no writes.
  package var time: UInt64

  package init(generation: UInt32, time: UInt64) {
    self.generation = generation
    self.time = time
  }

  /// Lower than any snapshot.
  package static var none: SnapshotRank { SnapshotRank(generation: 0, time: 0) }

  /// The rank of a snapshot or journal that has all data of a stopped cluster.
  package init(final generation: UInt32) { self.init(generation: generation, time: .max) }

  /// Whether the data was saved when its cluster stopped.
  package var isFinal: Bool { time == .max }

  /// The rank of a manifest with a roster. It is above the periodic snapshots of its generation, and below a final one.
  package init(generation: UInt32, manifest index: LogIndex) {
    self.init(generation: generation, time: 1 << 62 | index.rawValue)
  }

  /// Whether `time` encodes the index of a manifest.
  package var isManifest: Bool { time >> 62 == 1 }

  package static func < (a: SnapshotRank, b: SnapshotRank) -> Bool { (a.generation, a.time) < (b.generation, b.time) }
}

/// What a node that seeks a cluster announces about its files.
package struct SnapshotOffer: Equatable, Sendable {
  /// Identifies its data directory; 0 if it has none.
  package var directory: UInt64 = 0
  /// Its newest intact snapshot.
  package var file = SnapshotRank.none
  /// The newest snapshot that it has heard of, its own included.
  package var newest = SnapshotRank.none
  /// A node that has that one has heard all nodes that might have had a newer one.
  package var isConfirmed = false
  /// It knows of nodes that may have newer data, and hasn't heard them.
  package var isWaiting = false
  /// It knows of a later generation than that of its file.
  package var isOutdated = false
  /// An operator has told it to stop waiting.
  package var isForced = false

  /// The generation of its newest snapshot, verified or not, and those that this descends from, as far as they are
  /// known. 0 ends a complete list. Empty without a snapshot, and before 0.4.0.
  package var lineage: [UInt32] = []
  /// The time of its newest data if `file` does not show it, as for a manifest or an unverified snapshot; otherwise 0.
  package var unverifiedTime: UInt64 = 0
  /// Tells apart clusters that have the same generation; 0 if it is unknown.
  package var run: UInt32 = 0
  /// Its snapshot was saved under another cluster name.
  package var isForeign = false
  /// Its journal was not sealed.
  package var hasCrashed: Bool = false
  /// No client has written in the newest run of its journal, so it has only the data of the run before.
  package var isUnwritten: Bool = false
  /// An operator has chosen `newest` among several histories.
  package var isChosen: Bool = false
  /// Several directories could resume their cluster, but wait because a running one lacks their data.
  package var isDisplaced: Bool = false
  /// The starting nodes have several histories. Only the node with the newest data may be able to tell.
  package var seesDivergence: Bool = false
  /// About how many keys its journal has; nil if that is unknown.
  package var keys: UInt64?

  /// The generations that fit into a HELLO, and the highest `run`.
  package static var maximumLineage: Int { 4 }
  package static var maximumRun: UInt32 { 0xFF_FFFF }

  package init() {}

  /// The newest snapshot of its data directory, verified or not.
  package var latest: SnapshotRank? {
    file.generation > 0 && unverifiedTime == 0 && !file.isManifest
      ? file : lineage.first.map { SnapshotRank(generation: $0, time: unverifiedTime) }
  }

  /// The earlier generation that has the same data, if no client has written since.
  package var equivalentGeneration: UInt32? { isUnwritten && lineage.count > 1 && lineage[1] > 0 ? lineage[1] : nil }

  /// Whether this node's snapshot comes from the run of another one's, which is not newer; nil if it is unknown.
  package func descends(from other: SnapshotOffer) -> Bool? {
    guard let own = lineage.first, let oldest = lineage.last, let generation = other.lineage.first else { return nil }
    if own == generation { return run == other.run || run == 0 || other.run == 0 }
    if let parent: UInt32 = other.equivalentGeneration, lineage.contains(parent) { return true }
    return lineage.contains(generation) ? true : oldest < generation ? false : nil
  }
}
