import ServerWire
import Wire

/// Compares clusters of one name. The senior one keeps the clients, and starting nodes join it.
///
/// Data that clients have written comes first, then the older history, then the cluster that has run for longer.
package struct Seniority: Equatable, Sendable {
  private enum Contents: Comparable { case written, restored, empty }

  private let contents: Contents
  private let origin: UInt32
  /// When the data originated and when the cluster was founded, in milliseconds of the observer's time.
  private let originTime: Int64
  private var foundingTime: Int64
  private let cluster: ClusterID
  /// False if the founder's clock was not set. The generation is then random and proves no age.
  private let isDated: Bool

  /// - Parameters:
  ///   - origin: see `Topology.origin`; 0 for versions that do not announce it.
  ///   - skew: the milliseconds by which the cluster's time is ahead of the observer's.
  init(_ cluster: ClusterID, isWritten: Bool, hasOnlyRestoredData: Bool, origin: UInt32, skew: Int64 = 0) {
    self.cluster = cluster
    isDated = cluster.foundingTime.map { Epoch(at: $0) != nil } ?? true
    contents = !isWritten ? .empty : hasOnlyRestoredData ? .restored : .written
    self.origin = origin > 0 ? origin : cluster.firstEpoch.rawValue
    // In whole seconds, so that both clusters reach the same result despite network delays.
    let correction: Int64 = (skew &+ 500 * skew.signum()) / 1000 * 1000
    foundingTime = cluster.foundingTime.map { Int64($0) &- correction } ?? 0
    let inherited: Int64 = max(0, Int64(cluster.firstEpoch.rawValue) - Int64(self.origin))
    originTime = foundingTime &- inherited * Int64(Epoch.milliseconds)
  }

  /// The seniority that a member announces.
  ///
  /// - Parameter time: the observer's time, in milliseconds since 1970.
  package init(_ cluster: ClusterID, _ hello: Hello, time: UInt64) {
    self.init(
      cluster, isWritten: hello.isWritten, hasOnlyRestoredData: hello.notes.hasOnlyRestoredData,
      origin: hello.notes.origin, skew: Int64(bitPattern: (hello.notes.time ?? time) &- time))
  }

  fileprivate func shifted(by milliseconds: Int64) -> Seniority {
    var other: Seniority = self
    other.foundingTime &+= milliseconds
    return other
  }

  /// Whether this cluster is the senior one. Those without clients' writes are ordered as `Rivals` dissolves them.
  package func outranks(_ other: Seniority) -> Bool {
    guard contents == other.contents else { return contents < other.contents }
    return switch contents {
    case .written where origin == other.origin || !isDated && !other.isDated:
      (foundingTime, cluster) < (other.foundingTime, other.cluster)
    case .written where isDated != other.isDated: isDated
    case .written: (originTime, cluster) < (other.originTime, other.cluster)
    case .restored: (cluster.low, cluster.high) < (other.cluster.low, other.cluster.high)
    case .empty: cluster < other.cluster
    }
  }
}

extension Topology {
  /// The oldest known generation of the cluster's data. Generations derive from the time of a founding.
  package var origin: UInt32 { history.runs.last { $0.generation > 0 }?.generation ?? 0 }

  var seniority: Seniority {
    Seniority(cluster, isWritten: isWritten, hasOnlyRestoredData: hasOnlyRestoredData, origin: origin)
  }

  /// The seniority of another branch of this cluster.
  package func seniority(ofBranch isSenior: Bool) -> Seniority { seniority.shifted(by: isSenior ? -1 : 1) }
}
