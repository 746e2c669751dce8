import Basics
import Wire

// The memory that a client's frame reserves while it arrives.
extension Connections {
  /// For an incomplete frame of which `count` bytes have arrived. Returns true if it has blocked the connection.
  @inline(never)
  mutating func mustWait(
    _ connection: UnsafeMutablePointer<Connection>, forFrame bytes: UnsafeRawPointer, _ count: Int, _ shard: inout Shard
  ) -> Bool {
    let peer: UnsafeMutablePointer<PeerState> = connection.pointee.peer!
    guard hasManyPartialRequests, count >= 8, peer.pointee.reserved == 0, !peer.pointee.isOfNode,
      case let length = FrameView(bytes).length, length > Limits.smallBody
    else { return false }
    if mustWait(connection, for: length, in: .bodies, &shard) { return true }
    peer.pointee.reserved = budget.takeGrant(in: .bodies, for: .connection(connection.pointee.id))
    return false
  }

  @inline(never)
  mutating func releaseFrame(of peer: UnsafeMutablePointer<PeerState>) {
    budget.adjust(.bodies, by: -exchange(&peer.pointee.reserved, with: 0))
  }
}
