import ServerWire
import Wire

extension Discovery {
  /// Another seeker that was heard lately.
  struct Seeker: Sendable {
    let id: NodeID
    var address: PeerAddress
    var heard: UInt64
    var expect: UInt8
    var seen: [NodeID]
    /// The feature level that it understands.
    var level: UInt8
    var stand: Stand
    /// Nil if it has no journal.
    var estimate: TimeEstimate?
  }

  /// What a seeker says of itself in the field where a member says how many they are. Released nodes say and read 0.
  enum Stand: UInt16, Sendable {
    case free
    /// It waits for what its operator named, and proposes nothing: others needn't wait for it.
    case heldUp
    /// It hears a cluster: whoever hears it shouldn't found another one.
    case hasNeighbour
    /// An operator has told it to give up a silent cluster, and the other seekers do the same.
    case givesUp
  }
}
