/// Orders journals by how well they know the cluster time.
///
/// The timeline counts before the log, because a member that is down may follow the log while its time is wrong.
package struct TimeRank: Comparable, Sendable {
  /// The last generation in which the journal's cluster served, and the timeline that its node followed.
  package var generation: UInt32
  package var timeline: UInt32
  /// The last entry of the log in its manifest.
  package var index: UInt64

  package init(generation: UInt32 = 0, timeline: UInt32 = 0, index: UInt64 = 0) {
    (self.generation, self.timeline, self.index) = (generation, timeline, index)
  }

  /// Whether the times in two journals can be compared.
  package func sharesTimeline(with other: TimeRank) -> Bool {
    generation == other.generation && timeline == other.timeline
  }

  package static func < (left: TimeRank, right: TimeRank) -> Bool {
    (left.generation, left.timeline, left.index) < (right.generation, right.timeline, right.index)
  }
}
