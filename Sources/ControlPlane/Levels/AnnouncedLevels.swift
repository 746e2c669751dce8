import Basics
import ServerWire
import Topology
import Wire

/// The levels that nodes announced, for as long as their processes live: an id never has another one.
struct AnnouncedLevels: Sendable {
  private var levels: [NodeID: UInt8] = [:]

  var count: Int { levels.count }

  /// Notes what a node said. When there are too many all are forgotten: those that matter say it again.
  mutating func note(_ level: UInt8, of node: NodeID) {
    if levels.count >= ClusterLimits.announcedLevels, levels[node] == nil { levels = [:] }
    levels[node] = level
  }

  /// What a node said; nil if it was never heard.
  subscript(node: NodeID) -> UInt8? { levels[node] }
}
