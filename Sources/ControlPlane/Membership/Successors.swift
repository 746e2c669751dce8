import Topology
import Wire

/// Proof that members are dead: another process is heard at their addresses, and they themselves nowhere. A node's
/// memory ends with its process, so what it had can't come back. Where there is no proof, an operator may give members
/// up.
struct Successors: Sendable {
  private struct Place: Sendable {
    let member: NodeID
    let since: UInt64
    var heard: UInt64
    var isConfirmed: Bool = false
  }

  /// At most one for each member.
  private var places: [Place] = []
  /// Members that an operator counts as dead.
  private(set) var givenUp: [NodeID] = []
  /// Nodes that say of themselves that they have no cluster, and when they did last; at most `ClusterLimits.seekers`.
  private var seekers: [(id: NodeID, heard: UInt64)] = []
  /// The data directories of the latest seekers, which the topology records only once they are members.
  private var directories: [(id: NodeID, directory: UInt64)] = []
  /// When a seeker was first heard with a member's data directory.
  private var claimedSince: [NodeID: UInt64] = [:]
  /// Members that kept running after that, so their directories have been copied.
  private var cloned: Set<NodeID> = []
  /// Members that were heard taking part in the cluster. A node never becomes a seeker again under the same id.
  private var participants: Set<NodeID> = []
  /// Members that were heard taking part in another cluster instead.
  private var outsiders: Set<NodeID> = []
  private let silence: UInt64
  /// How long another one must have been heard there. Longer than it takes to join a cluster that has a leader: so
  /// whoever still seeks one there hears none either.
  private let patience: UInt64

  init(_ settings: ClusterSettings) {
    patience = settings.joinTimeout
    silence = settings.seekerSilence
  }

  /// Nothing is known of anybody.
  var isEmpty: Bool { places.isEmpty && givenUp.isEmpty }
  /// See `ControlPlane.queues`.
  var count: Int { max(places.count, givenUp.count) }

  /// Another process was heard where this member should be.
  mutating func note(_ member: NodeID, _ now: UInt64) {
    if let place = places.firstIndex(where: { $0.member == member }) {
      places[place].heard = now
      return
    }
    guard places.count < Topology.maximumMembers else { return }
    places.append(Place(member: member, since: now, heard: now))
  }

  /// A seeker has this member's data directory. A node locks its directory, so that counts like its address, unless
  /// copies are known to exist.
  mutating func note(claimOn member: NodeID, _ now: UInt64) {
    guard !cloned.contains(member) else { return }
    claimedSince[member] = claimedSince[member] ?? now
    note(member, now)
  }

  /// The cluster has admitted another process at this member's address. That proof outlasts the other process.
  mutating func confirm(_ member: NodeID) {
    note(member, 0)
    if let place: Int = places.firstIndex(where: { $0.member == member }) { places[place].isConfirmed = true }
  }

  /// A node said that it has no cluster.
  mutating func note(seeker: NodeID, _ now: UInt64) {
    seekers.removeAll { $0.id == seeker || now >= $0.heard + silence }
    if seekers.count < ClusterLimits.seekers { seekers.append((seeker, now)) }
  }

  /// A seeker has announced its data directory.
  mutating func note(directory: UInt64, of seeker: NodeID) {
    guard self.directory(of: seeker) == nil else { return }
    directories = directories.suffix(ClusterLimits.seekers - 1) + [(seeker, directory)]
  }

  func directory(of node: NodeID) -> UInt64? { directories.first { $0.id == node }?.directory }

  /// A member sent something that only a node with a log sends.
  mutating func note(participant: NodeID) { participants.insert(participant) }

  /// A member has announced that it belongs to another cluster. It cannot join this one under the same id.
  mutating func note(outsider: NodeID) { outsiders.insert(outsider) }

  /// Whether a node has nothing of this cluster, not even a log: a leader that is gone may have made it a member, but
  /// it never heard of that. A seeker says so again and again, so this was after the leader's end, which takes longer
  /// to prove. If a participant says so, the datagram was delayed or replayed.
  func isBlank(_ node: NodeID, _ now: UInt64) -> Bool {
    guard !participants.contains(node) else { return false }
    return outsiders.contains(node) || seekers.contains { $0.id == node && now < $0.heard + silence }
  }

  /// An operator counts this member as dead.
  mutating func giveUp(_ member: NodeID) {
    guard !givenUp.contains(member), givenUp.count < Topology.maximumMembers else { return }
    givenUp.append(member)
  }

  /// The member itself was heard, here or elsewhere: it lives.
  mutating func forget(_ member: NodeID, _ now: UInt64) {
    if let since: UInt64 = claimedSince[member], now >= since + patience { cloned.insert(member) }
    places.removeAll { $0.member == member }
    givenUp.removeAll { $0 == member }
  }

  /// Keeps what is known of these alone.
  mutating func keep(_ isMember: (NodeID) -> Bool) {
    places.removeAll { !isMember($0.member) }
    givenUp.removeAll { !isMember($0) }
    claimedSince = claimedSince.filter { isMember($0.key) }
    cloned = cloned.filter(isMember)
    participants = participants.filter(isMember)
    outsiders = outsiders.filter(isMember)
  }

  /// Whether a member is dead, or was given up.
  func prove(_ member: NodeID) -> Bool {
    places.contains { $0.member == member && ($0.isConfirmed || $0.heard >= $0.since + patience) }
      || givenUp.contains(member)
  }
}
