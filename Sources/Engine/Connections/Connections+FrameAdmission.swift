import Basics
import Wire

// The memory that a client's frame reserves while it arrives.
extension Connections {
  /// For an incomplete frame of which `count` bytes have arrived. Returns true if it has blocked the connection.
  /// Nothing is reserved while the core holds little.
  @inline(never)
  mutating func mustWait(
    _ connection: UnsafeMutablePointer<Connection>, forFrame bytes: UnsafeRawPointer, _ count: Int, _ shard: inout Shard
  ) -> Bool {
    let peer: UnsafeMutablePointer<PeerState> = connection.pointee.peer!
    guard memory.buffers.bytes > memory.limits[.input] || memory.hasWaiters(for: .frames) || memory.isCongested,
      count >= 8, peer.pointee.reservation.granted == 0, !peer.pointee.isOfNode,
      case let length = FrameView(bytes).length, length > Limits.largeValue
    else { return false }
    if mustWait(connection, for: length, in: .frames, &shard) { return true }
    memory.takeGrant(in: .frames, for: .connection(connection.pointee.id), into: &peer.pointee.reservation)
    return false
  }

  /// For the value of a client's put that follows its frame, and does not go straight into a shard's store. Returns
  /// true if it has blocked the connection.
  ///
  /// - Parameter timeout: the operation's, in milliseconds; 0 if it has none.
  mutating func mustWait(
    _ connection: UnsafeMutablePointer<Connection>, forValue count: Int, timeout: UInt32, _ shard: inout Shard
  ) throws(Problem) -> Bool {
    try checkExpiry(of: connection)
    guard count > Limits.largeValue, !connection.pointee.peer!.pointee.isOfNode,
      mustWait(connection, for: min(count, memory.largestBodyClaim), in: .bodies, &shard)
    else { return false }
    let expiry: UInt64 = timeout == 0 ? .max : shard.monotonicMilliseconds + UInt64(timeout)
    memory.limitWait(of: .connection(connection.pointee.id), in: .bodies, to: expiry)
    return true
  }
}
