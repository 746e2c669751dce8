import ServerWire

/// A period whose writes some recovered partition may lack, so that snapshots from it may have the only copies.
package struct Rollback: Equatable, Sendable {
  /// The period excludes its start.
  package let start: SnapshotRank
  package let end: SnapshotRank

  /// Older periods are merged.
  static var maximumCount: Int { 4 }

  package init(start: SnapshotRank, end: SnapshotRank) { (self.start, self.end) = (start, end) }

  /// Whether a snapshot began in the period.
  package func contains(_ began: SnapshotRank) -> Bool { start < began && began <= end }
}

extension [Rollback] {
  /// Adds the period of a recovery, if it has one.
  ///
  /// - Parameter starts: `RecoveryTally.rollbackStart` of its partitions.
  package func adding(starts: [SnapshotRank], end: SnapshotRank) -> [Rollback] {
    guard let start = starts.min() else { return self }
    let all: [Rollback] = self + [Rollback(start: start, end: end)]
    guard all.count > Rollback.maximumCount else { return all }
    return [Rollback(start: Swift.min(all[0].start, all[1].start), end: all[1].end)] + all.dropFirst(2)
  }
}
