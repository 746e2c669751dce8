import ServerWire
import Topology
import Wire

extension Discovery {
  /// A cluster that this node asks to be a member of.
  struct Target: Sendable {
    let cluster: ClusterID
    var leader: NodeID
    var address: PeerAddress
    /// Somebody said who leads it.
    var isLed: Bool
    let since: UInt64
    var nextSend: UInt64
    /// The highest feature level that its members have announced for it.
    var level: UInt8 = 0
    var seniority: Seniority
  }
}
