import ServerWire
import Topology
import Wire

/// Members of this cluster that were heard with a longer log, and that this node's topology doesn't have: they joined
/// while it was cut off. Like any member, a stranger that falls silent counts as alive until another process has its
/// address or an operator says otherwise.
struct Strangers: Sendable {
  private struct Stranger: Sendable {
    let id: NodeID
    let address: PeerAddress
    /// How far it has applied the log.
    let index: LogIndex
    let heard: UInt64
    /// Since when another process has been heard at its address.
    var replacedSince: UInt64?
    var isDead = false
  }

  /// In the order in which they were last heard; at most `Topology.maximumMembers`.
  private var all: [Stranger] = []
  /// How long another process must be heard at an address; the same as in `Successors`.
  private let joinTimeout: UInt64

  init(_ settings: ClusterSettings) { joinTimeout = settings.joinTimeout }

  /// Records a beacon of a stranger.
  mutating func note(_ id: NodeID, at address: PeerAddress, index: LogIndex, _ now: UInt64) {
    all.removeAll { $0.id == id }
    if all.count == Topology.maximumMembers { all.removeFirst() }
    all.append(Stranger(id: id, address: address, index: index, heard: now))
  }

  /// Records a beacon of any node, which may have taken the address of a stranger.
  mutating func note(sender: NodeID, at address: PeerAddress, _ now: UInt64) {
    for place in all.indices where all[place].address == address && all[place].id != sender {
      let since = all[place].replacedSince ?? now
      all[place].replacedSince = since
      if now >= since + joinTimeout { all[place].isDead = true }
    }
  }

  /// Counts all as dead until they are heard again. Operators can name only known members, so giving up one of those
  /// covers the strangers too.
  mutating func giveUp() {
    for place in all.indices { all[place].isDead = true }
  }

  /// Whether a stranger was heard lately, or may be alive with entries that this node has not applied.
  func mayKnowMore(than applied: LogIndex, members: [Member], _ now: UInt64) -> Bool {
    all.contains { stranger in
      now < stranger.heard + 2 * joinTimeout
        || !stranger.isDead && stranger.index > applied && !members.contains { $0.id == stranger.id }
    }
  }
}
