import CIOUring
import Glibc

// One wait, for the loop and its guests.
extension UringBackend {
  /// See `Loop.wait`.
  @inline(__always)
  mutating func wait(deadline: UInt64) {
    recycle()
    var deadline = min(deadline, willWait())
    guests.visitActive { deadline = min(deadline, $0.pointee.willWait()) }
    let result = enter(deadline: deadline)
    switch -result {
    case ...0, ETIME, EINTR, EAGAIN, EBUSY, ENOMEM: break
    default: preconditionFailure("io_uring_enter: \(describe(errno: -result))")
    }
    gather()
    let areQuietSendsDone = (quietCount != 0 || !guests.isEmpty) && excludeIncompleteQuietSends()
    didWait(areQuietSendsDone)
    guests.review {
      $0.pointee.didWait(areQuietSendsDone)
      return $0.pointee.quietCount != 0 || $0.pointee.hasEvents || $0.pointee.common.nextRetry != .max
        || !$0.pointee.backlog.isEmpty
    }
    let isFull: Bool = kvd_cq_ready(ring) >= Self.plenty
    translate()
    common.noteBacklog(isFull && (kvd_has_pending_work(ring) || kvd_cq_ready(ring) > 0))
  }

  /// See `Loop.hasEvents`.
  @inline(__always) var hasEvents: Bool { common.events.count > common.events.deferrable }

  /// Returns the time until which this loop can wait.
  @inline(__always)
  private mutating func willWait() -> UInt64 {
    if !backlog.isEmpty { advanceBacklog() }
    if firstToReceive != 0 { startReceiving() }
    if common.events.isTaken {
      common.events.startTurn()
      common.datagramArena.used = 0
    }
    return backlog.isEmpty ? common.nextRetry : 0
  }

  @inline(__always)
  private mutating func didWait(_ areQuietSendsDone: Bool) {
    common.waker.awake()
    retryAccepting()
    if quietCount != 0 && areQuietSendsDone { finishQuietSends() }
  }

  /// Submits what is queued and waits for one completion, but not past the deadline.
  private mutating func enter(deadline: UInt64) -> Int32 {
    if kvd_cq_ready(ring) > 0 { return io_uring_submit_and_get_events(ring) }
    if deadline == .max { return io_uring_submit_and_wait(ring, 1) }
    let now = Clock.monotonic()
    if deadline <= now { return io_uring_submit_and_get_events(ring) }
    setAlarm(deadline, left: deadline &- now)
    return io_uring_submit_and_wait(ring, 1)
  }

  /// Completions that are enough for a turn. A receive that goes on and on makes 32 in one go, and shall not be asked
  /// for more before its owner has seen these.
  static var plenty: UInt32 { 32 }

  /// Has the kernel make the completions of what has happened. Since Linux 6.13 a wait that slept makes only as many as
  /// it waited for, that is one, and any other some 20; the rest would come with the next turn.
  @inline(__always) private func gather() {
    for _ in 0..<Self.plenty {
      if !kvd_has_pending_work(ring) || kvd_cq_ready(ring) >= Self.plenty || io_uring_get_events(ring) < 0 { return }
    }
  }

  private mutating func translate() {
    let ready = Int(kvd_cq_ready(ring))
    let head = kvd_cq_head(ring)
    var seen = 0
    while seen < ready {
      let completion = kvd_cq_at(ring, head &+ UInt32(truncatingIfNeeded: seen)).pointee
      let data = UserData(rawValue: completion.user_data)
      let isTaken =
        data.guest == 0
        ? complete(data, completion.res, completion.flags)
        : guests.activate(data.guest)!.pointee.complete(data, completion.res, completion.flags)
      guard isTaken else { break }
      seen &+= 1
    }
    // What found no room stays in the queue, and the next turn won't sleep.
    io_uring_cq_advance(ring, UInt32(truncatingIfNeeded: seen))
  }

  mutating func recycle() {
    buffers.pointee.publish()
    for index in 0..<common.datagrams.used { datagrams[index]?.pointee.ring.publish() }
  }
}
