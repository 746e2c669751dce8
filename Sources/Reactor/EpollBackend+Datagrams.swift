import CIOUring
import Glibc

/// Datagrams by level-triggered readiness and `recvfrom`. A turn takes at most `LoopOptions.datagramsPerTurn` of each
/// socket. The others wait in the kernel.
extension EpollBackend {
  /// See `Loop.add`.
  mutating func add(datagrams descriptor: Int32, _ family: Int32, tag: UInt16) throws(ReactorError) -> DatagramSocketID
  {
    try common.reserveDatagramArena()
    let index = common.datagrams.freeIndex
    common.datagrams.insert(index, descriptor, family, tag: tag)
    armDatagrams(index)
    return common.datagrams.id(index)
  }

  private func armDatagrams(_ index: Int) {
    let state = common.datagrams[index]
    register(
      state.pointee.descriptor, EPOLLIN.rawValue,
      UserData(.datagram, UInt32(index), generation: state.pointee.generation))
    state.pointee.isArmed = true
    state.pointee.retryAt = .max
  }

  mutating func datagramsReady(_ data: UserData) {
    let state = common.datagrams[data.index]
    // Removed since the kernel said so, perhaps with a new user of the place.
    guard data.matches(state.pointee.generation), state.pointee.descriptor >= 0 else { return }
    let code: Int32 = common.readDatagrams(data.index)
    guard !common.datagramsFailed(data.index, code) else { return }
    epoll_ctl(epoll, EPOLL_CTL_DEL, state.pointee.descriptor, nil)
    state.pointee.isArmed = false
  }

  func retryDatagrams(now: UInt64) {
    for index in 0..<common.datagrams.used where common.datagrams[index].pointee.retryAt <= now { armDatagrams(index) }
  }

  /// See `Loop.remove`.
  mutating func remove(datagrams id: DatagramSocketID) {
    guard common.datagrams.find(id) != nil else { return }
    common.events.retract(id)
    // Also takes it out of the epoll set: nothing else holds the descriptor.
    common.datagrams.release(id.index)
  }
}
