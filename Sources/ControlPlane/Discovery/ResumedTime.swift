import Topology

/// The time with which the starting nodes will resume their cluster.
///
/// The journal with the newest topology decides it. A node that was cut off may have recorded a later time than the
/// one by which the others granted times to live; see `ClusterClock`.
struct ResumedTime: Equatable, Sendable {
  /// Milliseconds by which the machine's clock is ahead of that time; nil until a journal is known.
  private(set) var clockError: Int64?
  /// Orders the topologies of journals: the generation, and then the index. It is 0 for those of version 0.4.0.
  private(set) var rank: UInt64 = 0

  static func rank(of topology: Topology) -> UInt64 {
    UInt64(topology.generation) << 32 | UInt64(UInt32(clamping: topology.index.rawValue))
  }

  /// Takes the time of a journal. Among equally new ones, this node's own has precedence.
  mutating func note(clockError: Int64, rank: UInt64, isOwn: Bool) {
    guard self.clockError == nil || rank > self.rank || isOwn && rank == self.rank else { return }
    (self.clockError, self.rank) = (clockError, rank)
  }
}
