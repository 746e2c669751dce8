/// What the client notices about its nodes, for people and programs that want to know.
package enum ClientEvent: Equatable, Sendable {
  /// A connection to this address is being opened.
  case connecting(address: String)
  /// A node answers at this address.
  case connected(address: String)
  /// The connection is over, or never came to be, for this reason.
  case disconnected(address: String, reason: String)
  /// The node at this address doesn't know the client's token.
  case tokenRefused(address: String)
  /// The node at this address belongs to a different cluster, so the client doesn't use it.
  case foreignNode(address: String)
  /// The client has moved to a cluster with a different ID.
  case clusterReplaced(old: String, new: String)
  /// So many operations are given to nodes once more, for this reason.
  case repeated(count: Int, reason: String)
  /// A node has joined the cluster, or was there when the client came.
  case joined(node: String)
  /// A node isn't a member of the cluster any more.
  case left(node: String)
  /// The cluster says so of a node: see `RingPage.Node`.
  case changed(node: String, state: UInt8)
}
