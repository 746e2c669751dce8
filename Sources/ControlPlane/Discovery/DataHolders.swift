import ServerWire
import Topology
import Wire

/// The members of written clusters that a seeker has heard. It founds no cluster while one of them may be running.
///
/// A member is gone when another process has its address, or when that address leaves `--join`. Without such proof it
/// counts for `abandonAfter`, or for `evictAfter` if it was stopping.
struct DataHolders: Sendable {
  private struct Holder: Sendable {
    let id: NodeID
    let cluster: ClusterID
    let address: PeerAddress
    var expiry: UInt64
  }

  /// In the order in which they were last heard; at most `ClusterLimits.seekers`.
  private var holders: [Holder] = []

  /// The member that was heard last; nil if all are gone.
  var latest: (cluster: ClusterID, address: PeerAddress)? { holders.last.map { ($0.cluster, $0.address) } }

  /// Records a beacon of a member whose cluster has data.
  mutating func note(_ id: NodeID, of cluster: ClusterID, at address: PeerAddress, until expiry: UInt64) {
    holders.removeAll { $0.id == id }
    if holders.count == ClusterLimits.seekers { holders.removeFirst() }
    holders.append(Holder(id: id, cluster: cluster, address: address, expiry: expiry))
  }

  /// Records a beacon of any node, which may have replaced a member.
  mutating func note(sender: NodeID, at address: PeerAddress) {
    holders.removeAll { $0.address == address && $0.id != sender }
  }

  /// Forgets the members that `--join` no longer lists. A name that fails to resolve proves nothing.
  mutating func update(from old: JoinList, to new: JoinList) {
    guard new.unresolved.isEmpty else { return }
    holders.removeAll { holder in
      old.places.contains { $0.holds(holder.address) } && !new.places.contains { $0.holds(holder.address) }
    }
  }

  mutating func forget(_ cluster: ClusterID) { holders.removeAll { $0.cluster == cluster } }

  mutating func expire(_ now: UInt64) { holders.removeAll { $0.expiry <= now } }

  /// Extends the waits by a time in which this node did not run.
  mutating func discount(stall: UInt64) { for index in holders.indices { holders[index].expiry += stall } }
}
