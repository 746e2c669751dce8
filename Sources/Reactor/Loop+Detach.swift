// Passes a socket to another loop: `pause` it, wait until it `canDetach`, and have the other loop `adopt` what `detach`
// returns. Unread bytes and the end of the stream stay in the kernel.
extension Loop {
  /// Whether the kernel has no operation of a paused socket, and no event is left to report. Ask when the events of the
  /// turn have been handled.
  package func canDetach(_ socket: SocketID) -> Bool {
    guard let slot = find(socket), slot.pointee.flags.contains(.paused) else { return false }
    return slot.pointee.inFlight == 0
      && slot.pointee.flags.isDisjoint(with: [.closing, .sending, .registered, .listed, .waitsToReceive])
  }

  /// Forgets a socket that `canDetach`, and returns its descriptor. No `.closed` follows.
  package mutating func detach(_ socket: SocketID) -> Int32 {
    precondition(canDetach(socket), "the socket is still in use")
    let descriptor: Int32 = find(socket)!.pointee.descriptor
    uring?.pointee.common.sockets.remove(UInt32(socket.index))
    epoll?.pointee.common.sockets.remove(UInt32(socket.index))
    return descriptor
  }
}
