extension Loop {
  /// Reads at most `bytes` in a turn from each of these sockets, and from those accepted or adopted later. It
  /// replaces the previous call; nil lifts the limit. `receive(_:into:_:)` is not limited.
  package mutating func throttle(_ sockets: [SocketID], to bytes: Int?) {
    uring?.pointee.common.resetThrottle(to: bytes)
    epoll?.pointee.common.resetThrottle(to: bytes)
    guard bytes != nil else { return }
    for socket in sockets {
      guard let slot = find(socket) else { continue }
      slot.pointee.flags.insert(.throttled)
      if slot.pointee.flags.contains([.receiving, .multishot]),
        slot.pointee.flags.isDisjoint(with: [.cancelled, .filling, .closing])
      {
        uring?.pointee.cancelReceive(slot, UInt32(socket.index))
      }
    }
  }
}

extension LoopCommon {
  /// The flag that a new socket starts with.
  var throttleFlag: SlotFlags { throttledBytes > 0 ? .throttled : [] }

  fileprivate mutating func resetThrottle(to bytes: Int?) {
    throttledBytes = min(bytes ?? 0, options.receiveBytes)
    for index in 0..<sockets.used { sockets.slot(at: index).pointee.flags.remove(.throttled) }
  }
}
