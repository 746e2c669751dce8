import CIOUring
import Glibc

// A ring is bound to its thread, so a loop moves by cancelling its operations and submitting them to another ring.
// The flags of the slots say what has to be submitted.
extension UringBackend {
  /// See `Loop.suspend`.
  mutating func suspend() {
    guard !exchange(&isSuspended, with: true) else { return }
    precondition(common.datagrams.used == 0, "datagram buffers are registered with one ring")
    for index in 0..<UInt32(common.sockets.used) {
      guard let slot = activeSlot(index) else { continue }
      let flags = slot.pointee.flags
      if flags.contains(.receiving), !flags.contains(.cancelled) { cancelReceive(slot, index) }
      if flags.contains(.sending), !flags.contains(.quiet) { submitCancel(userData(.send, slot, index)) }
      if flags.contains(.connecting) { submitCancel(userData(.connect, slot, index)) }
    }
    for index in 0..<common.listenerCount where common.listeners[index].isArmed {
      submitCancel(UserData(.accept, UInt32(index), guest: guestNumber))
    }
    for index in 0..<common.watchCount { submitCancel(UserData(.watch, UInt32(index), guest: guestNumber)) }
  }

  /// Whether the ring has no operation of this loop.
  var isDetached: Bool {
    isSuspended && armedWatches == 0 && quietCount == 0
      && (0..<common.listenerCount).allSatisfy { !common.listeners[$0].isArmed }
      && (0..<common.sockets.used).allSatisfy { common.sockets.slot(at: $0).pointee.inFlight == 0 }
  }

  /// Submits what `suspend` has cancelled, and what the owner has asked for since.
  mutating func resume(on ring: UnsafeMutablePointer<io_uring>, _ buffers: UnsafeMutablePointer<BufferRing>) {
    precondition(isDetached, "the loop still has operations on its previous ring")
    (self.ring, self.buffers, isSuspended) = (ring, buffers, false)
    for index in 0..<UInt32(common.sockets.used) {
      guard let slot = activeSlot(index) else { continue }
      if slot.pointee.flags.contains(.sending) { submitSend(slot, index) }
      if slot.pointee.flags.contains(.connecting) { awaitHandshake(slot, index) }
      settle(slot, index)
    }
    for index in 0..<common.listenerCount where !common.listeners[index].isStopping { armAccept(index) }
    for index in 0..<common.watchCount { armWatch(index) }
  }

  private func activeSlot(_ index: UInt32) -> UnsafeMutablePointer<Slot>? {
    let slot = common.sockets.slot(at: Int(index))
    return slot.pointee.flags.contains(.open) && !slot.pointee.flags.contains(.closing) ? slot : nil
  }

  private func awaitHandshake(_ slot: UnsafeMutablePointer<Slot>, _ index: UInt32) {
    let entry = entry()
    io_uring_prep_poll_add(entry, slot.pointee.descriptor, UInt32(POLLOUT))
    entry.pointee.user_data = userData(.connect, slot, index).rawValue
    slot.pointee.inFlight &+= 1
  }
}
