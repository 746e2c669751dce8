import Reactor
import Wire

/// Which node of a cluster owns each partition, for a load that asks the owner of each key, as a client does that has
/// the ring. Learned once, from `/v1/ring` of one node: should a partition move later, whoever is asked passes on.
package struct KeyOwners: Equatable, Sendable {
  /// Where those that own something answer HTTP.
  let addresses: [SocketAddress]
  /// By partition, whose of `addresses`; -1 for a partition without an owner.
  private let owners: [Int16]

  /// Keys that are drawn at most until one belongs to a node; then it gets another's, and passes it on.
  static let draws = 1000

  package init(addresses: [SocketAddress], owners: [Int16]) {
    self.addresses = addresses
    self.owners = owners
  }

  /// Whether this node owns the key with that hash.
  @inline(__always)
  func isOwner(_ node: Int, of hash: UInt64) -> Bool { owners[Int(PartitionID(hash: hash).rawValue)] == Int16(node) }
}
