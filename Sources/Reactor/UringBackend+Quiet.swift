import CIOUring
import Glibc

// Sends for whose end nobody waits.
//
// If the socket has room, a send is done as soon as `io_uring_enter` has submitted it. Its completion would end the
// wait that the same call begins, and cause an empty turn after each turn that answers something.
//
// So a quiet send makes no completion if all went well (IOSQE_CQE_SKIP_SUCCESS), and it never waits for room
// (MSG_DONTWAIT). If only a part was sent, a completion says how much, and the rest follows as a normal send.
extension UringBackend {
  /// Makes a submission a quiet one, if the list has room and one operation takes all there is.
  @inline(__always)
  mutating func quieten(
    _ entry: UnsafeMutablePointer<io_uring_sqe>, _ slot: UnsafeMutablePointer<Slot>, _ index: UInt32
  ) {
    guard quietCount < quietCapacity, slot.pointee.unsent <= 1 << 30 else { return }
    entry.pointee.flags |= kvd_sqe_skip_success()
    entry.pointee.msg_flags |= UInt32(MSG_DONTWAIT) | UInt32(MSG_WAITALL)
    slot.pointee.flags.insert(.quiet)
    quiet[quietCount] = index
    quietCount &+= 1
  }

  /// Clears the flag of the ring's quiet sends that have a completion. Returns whether all others are done.
  func excludeIncompleteQuietSends() -> Bool {
    // What the kernel hasn't taken isn't sent, and a completion that found no room may be one of these.
    guard io_uring_sq_ready(ring) == 0, !io_uring_cq_has_overflow(ring) else { return false }
    let ready = kvd_cq_ready(ring)
    let head = kvd_cq_head(ring)
    for position in 0..<ready {
      let data = UserData(rawValue: kvd_cq_at(ring, head &+ position).pointee.user_data)
      guard data.operation == UringOperation.send.rawValue else { continue }
      (data.guest == 0 ? slot(data) : guests[data.guest].pointee.slot(data)).pointee.flags.remove(.quiet)
    }
    return true
  }

  /// Ends the quiet sends that are still flagged.
  mutating func finishQuietSends() {
    for position in 0..<quietCount {
      let index = quiet[position]
      let slot = common.sockets.slot(at: Int(index))
      guard slot.pointee.flags.contains(.quiet) else { continue }
      sent(slot, index, Int32(truncatingIfNeeded: slot.pointee.unsent))
    }
    quietCount = 0
    common.events.deferrable = common.events.count
  }
}
