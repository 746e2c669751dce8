import ServerWire
import Wire

/// Other clusters of this cluster's name that were heard: an alarm, since users can't know which of them they talk to.
package struct Rivals: Sendable {
  /// A cluster of the same name.
  package struct Rival: Equatable, Sendable {
    /// Which cluster.
    package let cluster: ClusterID
    /// As far as its members said, it took a write.
    package fileprivate(set) var isWritten: Bool
    /// How many members it has, as one of them said last; 0 where only its id is known, from another node.
    package fileprivate(set) var size: Int
    /// Whether one of its members named its leader lately: it serves.
    package fileprivate(set) var isLed: Bool
    /// Whether its nodes have restarted with older data, and wait for this cluster to stop.
    package fileprivate(set) var isDisplaced: Bool = false
    /// Whether it has not been heard for `ClusterLimits.rivalLead`.
    package fileprivate(set) var isSilent: Bool = false
    /// Whether it has nothing but what it restored from a file; nil if none of its members was heard.
    fileprivate var hasOnlyRestoredData: Bool?
    /// Nil if none of its members was heard.
    fileprivate var seniority: Seniority?
    fileprivate var ledUntil: UInt64
    /// Where one of its members was heard last, and when.
    package fileprivate(set) var address: PeerAddress
    package fileprivate(set) var heard: UInt64

    /// Whether it is senior to a cluster; nil if none of its members was heard.
    package func outranks(_ topology: Topology) -> Bool? {
      isDisplaced ? true : seniority?.outranks(topology.seniority)
    }
  }

  /// Those that were heard within `ClusterLimits.rivalMemory`, at most `ClusterLimits.rivals`.
  package private(set) var all: [Rival] = []
  /// When a superseded cluster was first and last heard to have a leader, without a long silence in between.
  private var ledPredecessor: (first: UInt64, last: UInt64)?
  /// The superseded cluster that has kept a leader, such as the original of copied data directories.
  private var runningPredecessor: ClusterID?

  package init() {}

  /// Notes a beacon of a superseded cluster, and returns whether that cluster is a rival. It becomes one when it has
  /// had a leader for `timeout`, since a node that resumes after a pause still names its leader for a moment. It then
  /// remains one during its elections.
  package mutating func notePredecessor(_ cluster: ClusterID, isLed: Bool, _ now: UInt64, timeout: UInt64) -> Bool {
    if cluster == runningPredecessor, all.contains(where: { $0.cluster == cluster }) { return true }
    guard isLed else { return false }
    let first: UInt64 = ledPredecessor.flatMap { now < $0.last + timeout ? $0.first : nil } ?? now
    ledPredecessor = (first, now)
    guard now >= first + timeout else { return false }
    runningPredecessor = cluster
    return true
  }

  /// Takes news of a rival, and how many members it has if they are one of these; returns whether it is new.
  package mutating func note(
    _ cluster: ClusterID, isWritten: Bool, isLed: Bool, size: Int?, hasOnlyRestoredData: Bool? = nil,
    seniority: Seniority? = nil,
    _ address: PeerAddress, _ now: UInt64
  ) -> Bool {
    let known = all.firstIndex { $0.cluster == cluster }
    guard known != nil || all.count < ClusterLimits.rivals else { return false }
    if known == nil {
      all.append(
        Rival(
          cluster: cluster, isWritten: false, size: 0, isLed: false, ledUntil: 0, address: address, heard: now))
    }
    let place = known ?? all.count - 1
    if isWritten { all[place].isWritten = true }
    if let hasOnlyRestoredData { all[place].hasOnlyRestoredData = hasOnlyRestoredData }
    if let size { all[place].size = size }
    // A member that lags may not know of the first write yet.
    if let seniority, isWritten == all[place].isWritten { all[place].seniority = seniority }
    if isLed {
      all[place].isLed = true
      all[place].ledUntil = now + ClusterLimits.rivalLead
    }
    // A report from a member of this cluster has that member's address.
    if size != nil { all[place].address = address }
    (all[place].heard, all[place].isSilent) = (now, false)
    return known == nil
  }

  /// Notes a stopped cluster that would keep the clients if it had started first. It counts as led, so that the order
  /// of starts does not decide. Returns its id if it is new.
  package mutating func note(_ offer: SnapshotOffer, beside topology: Topology, _ address: PeerAddress, _ now: UInt64)
    -> ClusterID?
  {
    let cluster: ClusterID = ClusterID(high: UInt64(offer.file.generation) << 32, low: UInt64(offer.run))
    if offer.isForced { all.removeAll { $0.cluster == cluster } }
    // A history that has forgotten its beginning may descend from the offered data.
    guard offer.isDisplaced, topology.isWritten, topology.history.runs.last?.generation == 0,
      offer.file.generation < topology.origin
    else { return nil }
    let isNew: Bool = note(cluster, isWritten: true, isLed: true, size: 0, address, now)
    if let index: Int = all.firstIndex(where: { $0.cluster == cluster }) { all[index].isDisplaced = true }
    return isNew ? cluster : nil
  }

  /// Forgets what wasn't said again for long.
  package mutating func forget(_ now: UInt64) {
    all.removeAll { $0.heard + ($0.isDisplaced ? ClusterLimits.rivalLead : ClusterLimits.rivalMemory) < now }
    for place in all.indices where all[place].ledUntil < now { all[place].isLed = false }
    for place in all.indices where all[place].heard + ClusterLimits.rivalLead < now { all[place].isSilent = true }
  }

  /// The rival that a cluster, never written, should dissolve into: one that was written, or else one of a lower id
  /// that can take its nodes in.
  package func successor(of cluster: ClusterID) -> ClusterID? {
    all.first { $0.isWritten }?.cluster ?? all.filter { $0.isLed && $0.cluster < cluster }.map(\.cluster).min()
  }

  /// The rival that a cluster with nothing but restored data should dissolve into: one that clients have written to, or
  /// else an older one of its own kind.
  package func successor(ofRestored cluster: ClusterID) -> ClusterID? {
    all.first { rival in
      guard rival.isWritten, let isRestored = rival.hasOnlyRestoredData else { return false }
      return !isRestored || rival.isLed && (rival.cluster.low, rival.cluster.high) < (cluster.low, cluster.high)
    }?.cluster
  }

  /// Whether a senior rival was heard lately. One without a leader counts, since it may need new nodes to elect one.
  package func hasSenior(to topology: Topology) -> Bool {
    all.contains { $0.outranks(topology) == true && ($0.isLed || $0.isWritten && !$0.isSilent) }
  }

  /// A rival that has a leader and is senior to this cluster, so that clients should use it instead.
  package static func preferred(to topology: Topology, among rivals: [Rival]) -> Rival? {
    rivals.first { $0.isLed && $0.outranks(topology) == true }
  }
}
