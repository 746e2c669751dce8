import Basics
import ServerWire
import Wire

/// What a node is, for its beacons and its entry in the topology.
package struct NodeIdentity: Equatable, Sendable {
  /// Drawn at start.
  package var id: NodeID
  /// A label for people; at most 255 bytes.
  package var name: String
  /// The cluster's name: only nodes of one name concern each other.
  package var clusterName: String
  /// Where it answers HTTP; with an unspecified address, the port at the address its datagrams come from.
  package var http: PeerAddress
  /// Its share of the ring in per cent of a plain member's.
  package var weight: UInt16
  /// MiB of memory that it may use, the copies that its operator asked for (0 for no request), and its version of kvd.
  package var memory: UInt32 = 0
  package var replicas: UInt8 = 0
  package var version = ""
  /// Whether it is to evict what wasn't read lately.
  package var evicts = false
  /// Its failure domain, at most 255 bytes; empty for none.
  package var zone = ""
  /// Where clients reach it.
  package var advertised = AdvertisedAddresses()

  package init(
    id: NodeID, name: String, clusterName: String = "kvd", http: PeerAddress = .none, weight: UInt16 = 100
  ) {
    self.id = id
    self.name = name
    self.clusterName = clusterName
    self.http = http
    self.weight = weight
  }
}
