import CIOUring
import Glibc

// Several loops on one thread.
//
// The thread's own loop, the host, waits for its guests too, with one system call. A guest keeps its sockets and their
// ids, so its owner notices nothing of a move. To move a loop, call `suspend` and go on handling its events until it
// `isDetached`. Then the other thread calls `admit`. The way back is `suspend`, `release`, and `resume` on the thread
// that created the loop.
extension Loop {
  /// The first half of `poll`, for this loop and its guests. Before the next call, `takeEvents` must be called for each
  /// of them that `hasEvents`.
  package mutating func wait(deadline: UInt64) {
    if let uring { return uring.pointee.wait(deadline: deadline) }
    epoll!.pointee.wait(deadline: deadline)
  }

  /// Whether the last `wait` has found anything for this loop that cannot be held back.
  package var hasEvents: Bool {
    if let uring { return uring.pointee.hasEvents }
    return epoll!.pointee.hasEvents
  }

  /// The numbers of the guests that have events.
  package var guestsWithEvents: LoopSet {
    if let uring { return uring.pointee.guests.filterActive { $0.pointee.hasEvents } }
    return epoll!.pointee.guests.filterActive { $0.pointee.hasEvents }
  }

  /// Whether the next `wait` is known to find something, for any loop of the thread. It makes no system call, so with
  /// epoll it is always false.
  package var hasPendingEvents: Bool {
    guard let ring = uring?.pointee.ring else { return false }
    return kvd_has_pending_work(ring) || kvd_cq_ready(ring) > 0
  }

  /// The second half of `poll`: returns the number of `events`. At most once per `wait`, before using any socket.
  package mutating func takeEvents() -> Int {
    if let uring { return uring.pointee.common.takeEvents() }
    return epoll!.pointee.takeEvents()
  }

  /// Begins to detach the loop from its thread. It remains usable, but transfers may wait until it has moved. A loop
  /// with guests or datagram sockets cannot move.
  package mutating func suspend() { uring?.pointee.suspend() }

  /// Whether a suspended loop can move. Ask when its events have been handled.
  package var isDetached: Bool { uring?.pointee.isDetached ?? true }

  /// Makes a detached loop with the same backend a guest. Only the host may `wait` and `recycle`.
  ///
  /// - Parameter number: from 1, and different for each guest.
  package mutating func admit(_ guest: inout Loop, as number: UInt8) {
    if let uring, let guest = guest.uring {
      (guest.pointee.guestNumber, guest.pointee.common.activity) = (number, uring.pointee.guests.add(guest, as: number))
      return guest.pointee.resume(on: uring.pointee.ring, uring.pointee.buffers)
    }
    let (host, guest) = (epoll!, guest.epoll!)
    (guest.pointee.guestNumber, guest.pointee.common.activity) = (number, host.pointee.guests.add(guest, as: number))
    host.pointee.register(guest.pointee.epoll, EPOLLIN.rawValue, UserData(.guest, 0, guest: number))
  }

  /// Removes a detached guest.
  package mutating func release(_ guest: inout Loop) {
    if let uring, let guest = guest.uring {
      guest.pointee.common.activity = nil
      return uring.pointee.guests.remove(exchange(&guest.pointee.guestNumber, with: 0))
    }
    let (host, guest) = (epoll!, guest.epoll!)
    guest.pointee.common.activity = nil
    epoll_ctl(host.pointee.epoll, EPOLL_CTL_DEL, guest.pointee.epoll, nil)
    host.pointee.guests.remove(exchange(&guest.pointee.guestNumber, with: 0))
  }

  /// Continues a detached loop on the thread that created it.
  package mutating func resume() {
    if let uring { uring.pointee.resume(on: uring.pointee.own.ring, uring.pointee.own.buffers) }
  }
}
