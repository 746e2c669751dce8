import ServerWire

/// The time with which the starting nodes will resume their cluster.
///
/// The journal with the highest `TimeRank` decides it. A node that was cut off may have recorded a later time than the
/// one by which the others granted times to live; see `ClusterClock`.
struct ResumedTime: Equatable, Sendable {
  /// Milliseconds by which the machine's clock is ahead of that time; nil until a journal is known.
  private(set) var clockError: Int64?
  /// That journal's rank. A node of version 0.4.0 announces none.
  private(set) var rank: TimeRank = TimeRank()

  /// Takes the time of a journal. Among equally new ones, this node's own has precedence.
  mutating func note(clockError: Int64, rank: TimeRank, isOwn: Bool) {
    guard self.clockError == nil || rank > self.rank || isOwn && rank == self.rank else { return }
    (self.clockError, self.rank) = (clockError, rank)
  }
}
