import ServerWire
import Topology
import Wire

/// The clusters that a seeker has heard, and beside which it must not found another one.
struct Neighbours: Sendable {
  /// The cluster that is reported to the operator.
  private struct Neighbour: Sendable {
    let cluster: ClusterID
    /// One of its members, until that one falls silent, and when it was last heard.
    var member: PeerAddress
    var memberHeard: UInt64
    /// Until when the cluster counts as present, and as having a leader.
    var until: UInt64
    var ledUntil: UInt64 = 0
  }

  private let timeout: UInt64
  private var reported: Neighbour?
  private var heardUntil: UInt64 = 0
  var dataHolders: DataHolders = DataHolders()

  /// - Parameter timeout: how long a beacon shows that its cluster is present, in nanoseconds.
  init(timeout: UInt64) { self.timeout = timeout }

  /// Whether a cluster was heard recently, or one with data may still be running.
  func forbidsFounding(_ now: UInt64) -> Bool { now < heardUntil || dataHolders.latest != nil }

  /// A member of a cluster with data, if no cluster is heard any more.
  func silentHolder(_ now: UInt64) -> (cluster: ClusterID, address: PeerAddress)? {
    now < heardUntil ? nil : dataHolders.latest
  }

  /// Records a beacon of a member.
  mutating func note(_ cluster: ClusterID, at address: PeerAddress, isLed: Bool, _ now: UInt64) {
    heardUntil = now + timeout
    var noted: Neighbour = Neighbour(cluster: cluster, member: address, memberHeard: now, until: now)
    if let reported, now < reported.until {
      // A cluster with a leader can be joined, so it is the one to report.
      if reported.cluster != cluster, !isLed || now < reported.ledUntil { return }
      if reported.cluster == cluster { noted = reported }
    }
    if noted.member == address || noted.memberHeard + timeout < now {
      (noted.member, noted.memberHeard) = (address, now)
    }
    noted.until = heardUntil
    if isLed { noted.ledUntil = heardUntil }
    reported = noted
  }

  /// Forgets a cluster that the journals supersede. Any other one has until `deadline` to be heard again.
  mutating func forget(_ cluster: ClusterID, deadline: UInt64) {
    dataHolders.forget(cluster)
    if reported?.cluster == cluster { (reported, heardUntil) = (nil, deadline) }
  }

  /// What a node waits for that has asked to join a cluster; nil while that takes no longer than usual.
  func reason(joining target: Discovery.Target, _ now: UInt64) -> Waiting? {
    if let holder = silentHolder(now) { return .silentMembers(holder.cluster, holder.address) }
    guard let reported, now < reported.until else { return nil }
    if now >= reported.ledUntil { return .leader(reported.cluster, reported.member) }
    return now >= target.since + timeout ? .admission(target.cluster, target.address) : nil
  }
}
