import CIOUring
import Glibc

/// The loop on io_uring: multishot accepts and receives, provided buffers, and usually one `io_uring_enter` per turn.
///
/// A slot stays in use until its last operation has completed. `Slot.inFlight` counts them, and `close` cancels them.
/// Only then is the descriptor closed, and the completion of that is the `.closed` event. So no completion meets the
/// next user of a slot, and the memory of a send isn't touched after `.sent`, after `.failed` of that send, or after
/// `.closed`.
///
/// The ring belongs to the thread that created it (IORING_SETUP_SINGLE_ISSUER).
struct UringBackend: ~Copyable {
  var common: LoopCommon
  /// The ring in use and its receive buffers: the host's while this loop is a guest, otherwise its own.
  var ring: UnsafeMutablePointer<io_uring>
  var buffers: UnsafeMutablePointer<BufferRing>
  let own: (ring: UnsafeMutablePointer<io_uring>, buffers: UnsafeMutablePointer<BufferRing>)
  var guests = GuestList<UringBackend>()
  /// See `UserData.guest`.
  var guestNumber: UInt8 = 0
  /// While set, no operation that can wait is submitted.
  var isSuspended = false
  var armedWatches = 0
  /// One for each datagram socket, made with it and kept for the next one in its place.
  let datagrams: UnsafeMutablePointer<UnsafeMutablePointer<DatagramBuffers>?>
  /// The first of the slots to begin receiving from when the next turn starts, plus one; chained by `Slot.next`.
  var firstToReceive: UInt32 = 0
  /// The throttled sockets that wait for their turn to be read.
  var backlog: ArraySlice<SocketID> = []
  /// Bytes received since a receive last emptied its socket.
  var burstBytes: Int = 0
  /// `LoopOptions.multishotBytes`; 0 if the kernel has no such limit.
  let receiveLimit: UInt32
  /// The slots of the quiet sends that aren't known to be done.
  let quiet: UnsafeMutablePointer<UInt32>
  var quietCount = 0
  /// Half of a turn's events, so that what they bring always fits; none on a kernel that may not say how much of
  /// a send that isn't allowed to wait was sent (before Linux 6.1, as IORING_SETUP_DEFER_TASKRUN).
  let quietCapacity: Int
  /// When the timeout under way ends; `.max` if there is none.
  var alarm = UInt64.max
  let alarmTime: UnsafeMutablePointer<__kernel_timespec>

  /// - Throws: `ReactorError`, where the probe before should have said no already.
  init(_ options: LoopOptions, _ waker: Waker) throws(ReactorError) {
    let common = try LoopCommon(options, waker)
    var buffers = try BufferRing(
      size: options.receiveBytes, count: options.receiveBuffers, fullSized: options.fullSizedBuffers)
    let ring = UnsafeMutablePointer<io_uring>.allocate(capacity: 1)
    let refusal = UringSetup.start(ring, entries: 512, completions: 4096)
    guard refusal == 0 else {
      ring.deallocate()
      throw .system("can't set up io_uring", -refusal)
    }
    // Saves a descriptor look-up per enter; not worth failing for.
    io_uring_register_ring_fd(ring)
    let registered = buffers.register(with: ring)
    guard registered == 0 else {
      io_uring_queue_exit(ring)
      ring.deallocate()
      throw .system("io_uring rejects a ring of receive buffers", -registered)
    }
    self.common = common
    let ownBuffers = UnsafeMutablePointer<BufferRing>.allocate(capacity: 1)
    ownBuffers.initialize(to: buffers)
    (self.ring, self.buffers, own) = (ring, ownBuffers, (ring, ownBuffers))
    quietCapacity = ring.pointee.flags & IORING_SETUP_DEFER_TASKRUN != 0 ? options.events / 2 : 0
    quiet = .allocate(capacity: options.events / 2)
    receiveLimit = UringSetup.limitsReceives(ring) ? UInt32(options.multishotBytes) : 0
    alarmTime = .allocate(capacity: 1)
    alarmTime.initialize(to: __kernel_timespec())
    datagrams = .allocate(capacity: LoopOptions.maximumDatagramSockets)
    datagrams.initialize(repeating: nil, count: LoopOptions.maximumDatagramSockets)
    watch(waker.descriptor, .waker, tag: 0)
  }

  deinit {
    precondition(guestNumber == 0 && guests.isEmpty, "the loop still shares a ring")
    // Nothing of the kernel's may refer to anyone's memory afterwards: cancel all and wait for it. What was queued but
    // not submitted never will be.
    var everything = io_uring_sync_cancel_reg()
    everything.fd = -1
    everything.flags = IORING_ASYNC_CANCEL_ANY | IORING_ASYNC_CANCEL_ALL
    everything.timeout.tv_sec = 1
    io_uring_register_sync_cancel(ring, &everything)
    io_uring_get_events(ring)
    io_uring_queue_exit(ring)
    ring.deallocate()
    buffers.deinitialize(count: 1)
    buffers.deallocate()
    quiet.deallocate()
    alarmTime.deallocate()
    for index in 0..<common.datagrams.used {
      datagrams[index]?.deinitialize(count: 1)
      datagrams[index]?.deallocate()
    }
    datagrams.deallocate()
  }

  // MARK: Submissions

  @inline(__always)
  func userData(_ operation: UringOperation, _ slot: UnsafeMutablePointer<Slot>, _ index: UInt32) -> UserData {
    UserData(operation, index, generation: slot.pointee.generation, guest: guestNumber)
  }

  /// A free submission entry; if the queue is full, submits what is in it.
  @inline(__always) func entry() -> UnsafeMutablePointer<io_uring_sqe> {
    if let entry = io_uring_get_sqe(ring) { return entry }
    return entryAfterSubmitting()
  }

  @inline(never) private func entryAfterSubmitting() -> UnsafeMutablePointer<io_uring_sqe> {
    for _ in 0..<1000 {
      _ = io_uring_submit(ring)
      if let entry = io_uring_get_sqe(ring) { return entry }
    }
    preconditionFailure("the kernel takes no submissions any more")
  }

  @inline(__always)
  func armReceive(_ slot: UnsafeMutablePointer<Slot>, _ index: UInt32, isMultishot: Bool = true) {
    if isSuspended { return }
    let entry = entry()
    let limit: Int = slot.pointee.flags.contains(.throttled) ? common.throttledBytes : 0
    if isMultishot && limit == 0 {
      io_uring_prep_recv_multishot(entry, slot.pointee.descriptor, nil, 0, 0)
      entry.pointee.receiveLimit = receiveLimit
      slot.pointee.flags.insert(.multishot)
    } else {
      io_uring_prep_recv(entry, slot.pointee.descriptor, nil, limit, 0)
      slot.pointee.flags.remove(.multishot)
    }
    entry.pointee.flags |= kvd_sqe_buffer_select()
    entry.pointee.buf_group = BufferRing.group
    entry.pointee.user_data = userData(.receive, slot, index).rawValue
    slot.pointee.flags.remove(.cancelled)
    slot.pointee.flags.insert(.receiving)
    slot.pointee.inFlight &+= 1
  }

  /// Sends what is left of the slot's pieces. Without MSG_WAITALL, a send that is cancelled has sent nothing.
  @inline(__always)
  mutating func submitSend(_ slot: UnsafeMutablePointer<Slot>, _ index: UInt32, isAwaited: Bool = true) {
    if isSuspended { return }
    let flags = Int32(MSG_NOSIGNAL)
    let entry = entry()
    if slot.pointee.body.iov_len == 0 {
      // The kernel counts one operation in 32 bits; the rest follows with the completion.
      let count = min(slot.pointee.head.iov_len, 1 << 30)
      io_uring_prep_send(entry, slot.pointee.descriptor, slot.pointee.head.iov_base, count, flags)
    } else {
      let message = SocketTable.scratch(slot).assumingMemoryBound(to: msghdr.self)
      message.initialize(to: msghdr())
      message.pointee.msg_iov = SocketTable.pieces(slot)
      message.pointee.msg_iovlen = 2
      io_uring_prep_sendmsg(entry, slot.pointee.descriptor, message, UInt32(bitPattern: flags))
    }
    entry.pointee.user_data = userData(.send, slot, index).rawValue
    slot.pointee.inFlight &+= 1
    if !isAwaited { quieten(entry, slot, index) }
  }

  private func submitClose(_ slot: UnsafeMutablePointer<Slot>, _ index: UInt32) {
    let entry = entry()
    io_uring_prep_close(entry, slot.pointee.descriptor)
    entry.pointee.user_data = userData(.close, slot, index).rawValue
    slot.pointee.inFlight &+= 1
  }

  func submitCancel(_ target: UserData) {
    let entry = entry()
    io_uring_prep_cancel64(entry, target.rawValue, 0)
    entry.pointee.user_data = UserData(.ignored, 0).rawValue
  }

  func armAccept(_ index: Int) {
    common.listeners[index].retryAt = .max
    if isSuspended { return }
    let entry = entry()
    io_uring_prep_multishot_accept(entry, common.listeners[index].descriptor, nil, nil, Int32(SOCK_CLOEXEC.rawValue))
    entry.pointee.user_data = UserData(.accept, UInt32(index), guest: guestNumber).rawValue
    common.listeners[index].isArmed = true
  }

  mutating func armWatch(_ index: Int) {
    if isSuspended { return }
    armedWatches += 1
    let entry = entry()
    io_uring_prep_poll_multishot(entry, common.watches[index].descriptor, UInt32(POLLIN))
    entry.pointee.user_data = UserData(.watch, UInt32(index), guest: guestNumber).rawValue
  }

  // MARK: Completions

  /// Returns false, and does nothing, if the turn has no room for more events.
  @inline(__always)
  mutating func complete(_ data: UserData, _ result: Int32, _ flags: UInt32) -> Bool {
    guard common.events.room >= LoopCommon.eventsPerWatch else { return false }
    switch data.operation {
    case UringOperation.receive.rawValue: received(data, result, flags)
    case UringOperation.send.rawValue: sent(slot(data), UInt32(truncatingIfNeeded: data.index), result)
    case UringOperation.accept.rawValue: accepted(data.index, result, flags)
    case UringOperation.close.rawValue: closed(data)
    case UringOperation.connect.rawValue: connected(data, result)
    case UringOperation.fill.rawValue: filled(data, result)
    case UringOperation.datagram.rawValue: datagramCompleted(data, result, flags)
    case UringOperation.watch.rawValue:
      if result != -ECANCELED { common.watchFired(data.index) }
      guard flags & IORING_CQE_F_MORE == 0 else { break }
      armedWatches -= 1
      armWatch(data.index)
    case UringOperation.alarm.rawValue: alarm = .max
    default: break  // a cancel's own result says nothing that its target's doesn't
    }
    return true
  }

  /// The slot of an operation; it can't have been given back before the operation's last completion.
  @inline(__always) func slot(_ data: UserData) -> UnsafeMutablePointer<Slot> {
    let slot = common.sockets.slot(at: data.index)
    precondition(data.matches(slot.pointee.generation), "a completion for a slot's former user")
    return slot
  }

  @inline(__always)
  private mutating func received(_ data: UserData, _ result: Int32, _ flags: UInt32) {
    let slot = slot(data)
    let index = UInt32(truncatingIfNeeded: data.index)
    if flags & IORING_CQE_F_MORE == 0 {
      slot.pointee.inFlight &-= 1
      slot.pointee.flags.subtract([.receiving, .cancelled])
    }
    let isHeard = slot.pointee.flags.isDisjoint(with: [.closing, .failed])
    if flags & IORING_CQE_F_BUFFER != 0 {
      let id = Int(truncatingIfNeeded: flags >> 16)
      buffers.pointee.give(id, filled: Int(result))
      if result > 0 && isHeard {
        common.events.append(
          .received, slot, index, bytes: UnsafePointer(buffers.pointee.buffer(id)),
          length: UInt32(bitPattern: result))
        if flags & IORING_CQE_F_SOCK_NONEMPTY == 0 { burstBytes = 0 } else { continueBurst(slot, index, Int(result)) }
      }
    }
    if result <= 0 { receiveEnded(slot, index, -result) }
    guard flags & IORING_CQE_F_MORE == 0 else { return }
    if slot.pointee.flags.contains(.throttled) { queueIfUnread(slot, index, result: result, flags: flags) }
    settle(slot, index)
  }

  @inline(never)
  mutating func receiveEnded(_ slot: UnsafeMutablePointer<Slot>, _ index: UInt32, _ code: Int32) {
    switch code {
    case 0:
      if slot.pointee.flags.isDisjoint(with: [.closing, .failed, .ended]) { common.events.append(.ended, slot, index) }
      slot.pointee.flags.insert(.ended)
    case ENOBUFS: buffers.pointee.grow()
    case ECANCELED, EINTR, EAGAIN: break
    default: fail(slot, index, code)
    }
  }

  /// After an operation's last completion: goes on with closing, or with receiving.
  @inline(__always) mutating func settle(_ slot: UnsafeMutablePointer<Slot>, _ index: UInt32) {
    if slot.pointee.flags.contains(.closing) {
      if slot.pointee.inFlight == 0 { submitClose(slot, index) }
    } else if slot.pointee.wantsReceive {
      let takesOne: Bool = !slot.pointee.flags.isDisjoint(with: [.takesOne, .throttled])
      if takesOne { receiveLater(slot, index) } else { armReceive(slot, index) }
    }
  }

  private mutating func fail(_ slot: UnsafeMutablePointer<Slot>, _ index: UInt32, _ code: Int32) {
    if slot.pointee.flags.isDisjoint(with: [.closing, .failed]) {
      common.events.append(.failed, slot, index, code: code)
    }
    slot.pointee.flags.insert(.failed)
  }

  @inline(__always)
  mutating func sent(_ slot: UnsafeMutablePointer<Slot>, _ index: UInt32, _ result: Int32) {
    slot.pointee.inFlight &-= 1
    // What is left is sent as usual, also where the quiet sends of its turn aren't all known to be done.
    slot.pointee.flags.remove(.quiet)
    if slot.pointee.flags.contains(.closing) { return settle(slot, index) }
    if result > 0 {
      slot.pointee.drop(Int(result))
      if slot.pointee.unsent == 0 {
        slot.pointee.flags.remove(.sending)
        if !slot.pointee.flags.contains(.failed) { common.events.append(.sent, slot, index) }
      } else {
        submitSend(slot, index)
      }
    } else if result == -EAGAIN || result == -EINTR || result == -ECANCELED {
      submitSend(slot, index)
    } else {
      slot.pointee.flags.remove(.sending)
      fail(slot, index, result == 0 ? EPIPE : -result)
    }
  }

  private mutating func connected(_ data: UserData, _ result: Int32) {
    let slot = slot(data)
    let index = UInt32(truncatingIfNeeded: data.index)
    slot.pointee.inFlight &-= 1
    // The handshake goes on in the kernel, and `resume` waits for it with a poll, whose result is positive.
    if result == -ECANCELED && isSuspended { return settle(slot, index) }
    slot.pointee.flags.remove(.connecting)
    let code = result > 0 ? slot.pointee.takeError() : -result
    if code != 0 {
      fail(slot, index, code)
    } else if !slot.pointee.flags.contains(.closing) {
      common.events.append(.connected, slot, index)
    }
    settle(slot, index)
  }

  private mutating func closed(_ data: UserData) {
    let slot = slot(data)
    let index = UInt32(truncatingIfNeeded: data.index)
    slot.pointee.inFlight &-= 1
    common.events.append(.closed, slot, index)
    common.sockets.remove(index)
  }

  private mutating func accepted(_ listener: Int, _ result: Int32, _ flags: UInt32) {
    if result >= 0, let index = common.admit(result) {
      let slot = common.sockets.slot(at: Int(index))
      common.events.append(
        .accepted, slot, index, isOverflow: slot.pointee.flags.contains(.overflow),
        tag: common.listeners[listener].tag)
      armReceive(slot, index)
    }
    if flags & IORING_CQE_F_MORE != 0 { return }
    common.listeners[listener].isArmed = false
    if common.listeners[listener].isStopping {
      Glibc.close(common.listeners[listener].descriptor)
      common.listeners[listener].descriptor = -1
      return
    }
    if result < 0 { common.acceptFailed(listener, -result, now: Clock.monotonic()) }
    if common.listeners[listener].retryAt == .max { armAccept(listener) }
  }

  func retryAccepting() {
    guard common.nextRetry != .max else { return }
    let now = Clock.monotonic()
    for index in 0..<common.listenerCount
    where common.listeners[index].retryAt <= now && !common.listeners[index].isStopping { armAccept(index) }
    retryDatagrams(now: now)
  }

  // MARK: What the owner asks for

  mutating func listen(_ descriptor: Int32, tag: UInt16) { armAccept(common.addListener(descriptor, tag: tag)) }

  mutating func watch(_ descriptor: Int32, _ kind: WatchState.Kind, tag: UInt16) {
    armWatch(common.addWatch(descriptor, kind, tag: tag))
  }

  mutating func stopAccepting() {
    for index in 0..<common.listenerCount where !common.listeners[index].isStopping {
      common.listeners[index].isStopping = true
      if common.listeners[index].isArmed {
        submitCancel(UserData(.accept, UInt32(index), guest: guestNumber))
      } else {
        Glibc.close(common.listeners[index].descriptor)
        common.listeners[index].descriptor = -1
      }
    }
  }

  mutating func adopt(_ descriptor: Int32) -> SocketID? {
    guard let index = common.sockets.insert(descriptor, flags: common.throttleFlag) else { return nil }
    let slot = common.sockets.slot(at: Int(index))
    armReceive(slot, index)
    return SocketID(index: index, generation: slot.pointee.generation)
  }

  mutating func connect(_ descriptor: Int32, _ address: SocketAddress) -> SocketID? {
    guard let index = common.sockets.insert(descriptor, flags: .connecting) else { return nil }
    let slot = common.sockets.slot(at: Int(index))
    // The kernel reads the address when it takes the submission, that is within the next turn.
    address.copy(to: SocketTable.scratch(slot))
    let entry = entry()
    io_uring_prep_connect(
      entry, descriptor, SocketTable.scratch(slot).assumingMemoryBound(to: sockaddr.self), socklen_t(address.count))
    entry.pointee.user_data = userData(.connect, slot, index).rawValue
    slot.pointee.inFlight &+= 1
    if isSuspended { submitCancel(userData(.connect, slot, index)) }
    return SocketID(index: index, generation: slot.pointee.generation)
  }

  @inline(__always)
  mutating func send(
    _ socket: SocketID, _ head: UnsafeRawPointer, _ headCount: Int, _ body: UnsafeRawPointer?, _ bodyCount: Int,
    isAwaited: Bool
  ) {
    let slot = common.open(socket)
    common.beginSend(slot, head, headCount, body, bodyCount)
    submitSend(slot, UInt32(truncatingIfNeeded: socket.index), isAwaited: isAwaited)
  }

  mutating func pause(_ socket: SocketID) {
    let slot = common.open(socket)
    slot.pointee.flags.insert(.paused)
    // One cancel per armed receive: submissions run in order, so it can't meet a later one.
    if slot.pointee.flags.contains(.receiving) && !slot.pointee.flags.contains(.cancelled) {
      cancelReceive(slot, UInt32(truncatingIfNeeded: socket.index))
    }
  }

  mutating func resume(_ socket: SocketID) {
    let slot = common.open(socket)
    slot.pointee.flags.remove(.paused)
    // If the cancelled receive is still under way, its last completion arms the next.
    settle(slot, UInt32(socket.index))
  }

  mutating func close(_ socket: SocketID) {
    let slot = common.open(socket)
    slot.pointee.flags.insert(.closing)
    common.events.retract(slot)
    guard slot.pointee.inFlight > 0 else { return submitClose(slot, UInt32(socket.index)) }
    // Cancelling by descriptor would search the operations of all sockets.
    let (flags, index): (SlotFlags, UInt32) = (slot.pointee.flags, UInt32(socket.index))
    if flags.contains(.receiving) { cancelReceive(slot, index) }
    if flags.contains(.sending) { submitCancel(userData(.send, slot, index)) }
    if flags.contains(.connecting) { submitCancel(userData(.connect, slot, index)) }
  }
}
