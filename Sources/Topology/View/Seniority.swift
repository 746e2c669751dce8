import ServerWire
import Wire

/// Orders clusters of one name. The least keeps the clients, and starting nodes join it.
///
/// Data that clients have written comes first, then the older history, then the cluster that has run for longer.
package struct Seniority: Comparable, Sendable {
  private enum Contents: Comparable { case written, restored, empty }

  private let contents: Contents
  private let origin: UInt32
  private let foundingTime: UInt64
  private let cluster: ClusterID

  /// - Parameter origin: see `Topology.origin`; 0 for versions that do not announce it.
  package init(_ cluster: ClusterID, isWritten: Bool, hasOnlyRestoredData: Bool, origin: UInt32) {
    self.cluster = cluster
    contents = !isWritten ? .empty : hasOnlyRestoredData ? .restored : .written
    // The other kinds are ordered as `Rivals` dissolves them.
    foundingTime = isWritten ? cluster.foundingTime ?? 0 : 0
    // A cluster whose founder had no valid clock has a random generation, which proves no age.
    let isDated: Bool = cluster.foundingTime.map { Epoch(at: $0) != nil } ?? true
    self.origin = contents != .written || !isDated ? .max : origin > 0 ? origin : cluster.firstEpoch.rawValue
  }

  package static func < (a: Seniority, b: Seniority) -> Bool {
    (a.contents, a.origin, a.foundingTime, a.cluster) < (b.contents, b.origin, b.foundingTime, b.cluster)
  }
}

extension Topology {
  /// The oldest known generation of the cluster's data. Generations derive from the time of a founding.
  package var origin: UInt32 { history.runs.last { $0.generation > 0 }?.generation ?? 0 }
}
