import ServerWire
import Wire

/// What a journal records about the cluster time; see `ClusterClock`.
package struct JournalTime: Equatable, Sendable {
  /// Milliseconds below which differences between clocks are usual, and are neither recorded nor corrected.
  package static let precision: Int64 = 1000

  /// The cluster that wrote the journal.
  package let cluster: ClusterID
  /// The journals with the highest rank bound the time. Its timeline is 0 below feature level 4.
  package let rank: TimeRank
  /// Milliseconds by which the machine's clock was ahead of the cluster time.
  package var clockError: Int64

  package init(_ topology: Topology, timeline: UInt32, clockError: Int64) {
    // Survivors begin a run before they have the journals, and with it the time, of the previous one.
    let runs: [DataHistory.Run] = topology.history.runs
    let served: DataHistory.Run = topology.awaitsAllJournals && runs.count > 1 ? runs[1] : runs[0]
    rank = TimeRank(generation: served.generation, timeline: timeline, index: topology.index.rawValue)
    (cluster, self.clockError) = (topology.cluster, clockError)
  }
}
