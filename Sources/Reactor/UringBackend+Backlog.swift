import CIOUring
import Glibc

// Throttled sockets with unread bytes take turns, in the order in which they were found to have some.
//
// If all of them were read at once, most receives would fail for lack of a buffer and be submitted again in every turn.
// A socket with a single request would then have to compete with all of them for a buffer.
extension UringBackend {
  /// Queues a throttled socket whose receive has just ended, if that has left bytes in the kernel.
  @inline(never)
  mutating func queueIfUnread(_ slot: UnsafeMutablePointer<Slot>, _ index: UInt32, result: Int32, flags: UInt32) {
    guard result == -ENOBUFS || result > 0 && flags & IORING_CQE_F_SOCK_NONEMPTY != 0 else { return }
    slot.pointee.flags.insert(.backlogged)
    backlog.append(SocketID(index: index, generation: slot.pointee.generation))
  }

  /// Reads from the next sockets in the coming turn. They leave half of the buffers to all others.
  @inline(never)
  mutating func advanceBacklog() {
    for _ in 0..<min(max(buffers.pointee.provided / 2, 2), Int(Self.plenty)) {
      guard let socket: SocketID = backlog.popFirst() else { break }
      guard let slot = common.sockets.find(socket) else { continue }
      slot.pointee.flags.remove(.backlogged)
      if slot.pointee.wantsReceive, !slot.pointee.flags.contains(.closing) { receiveLater(slot, UInt32(socket.index)) }
    }
    if backlog.isEmpty { backlog = [] }
  }
}
