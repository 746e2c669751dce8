import Wire

/// What a journal records about the cluster time; see `ClusterClock`.
package struct JournalTime: Equatable, Sendable {
  /// Milliseconds below which differences between clocks are usual, and are neither recorded nor corrected.
  package static let precision: Int64 = 1000

  /// The cluster that wrote the journal.
  package let cluster: ClusterID
  private let foundingGeneration: UInt32
  /// The timeline that the journal's node followed. It is 0 below feature level 4.
  package let timeline: UInt32
  /// Milliseconds by which the machine's clock was ahead of the cluster time.
  package var clockError: Int64

  package init(_ topology: Topology, timeline: UInt32, clockError: Int64) {
    (cluster, foundingGeneration) = (topology.cluster, topology.foundingGeneration)
    (self.timeline, self.clockError) = (timeline, clockError)
  }

  /// The journal with the highest rank decides the time: that of the latest cluster, and of its newest timeline. The
  /// topology cannot tell, because a member that is down may follow the log while its time is wrong.
  package var rank: UInt64 { UInt64(foundingGeneration) << 32 | UInt64(timeline) }
}
