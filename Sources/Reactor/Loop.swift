import CIOUring
import Glibc

/// The kernel interface of one thread: sockets, listeners, signals and wake-ups. `poll` returns what happened as a list
/// of events.
///
/// ```swift
/// var loop = try Loop(options, waker: waker)
/// loop.add(listener, tag: 0)
/// while running {
///   for index in 0..<loop.poll(deadline: nextTimer) {
///     let event = loop.events + index
///     switch event.pointee.kind { … loop.send(event.pointee.socket, …) … }
///   }
/// }
/// ```
///
/// The contract is the same on io_uring and on epoll:
/// - A socket's id comes with `.accepted` or from `connect`, and is invalid after `.closed`. Received bytes are
///   reported from the start.
/// - `close` ends a socket. Its later events in the same turn become `.stale`, and exactly one `.closed` follows.
/// - A socket has one send at a time. It ends with `.sent`, unless `.failed` or `close` comes first. **The memory of a
///   send is lent to the kernel until `.sent` or `.closed`.**
/// - `.failed` comes at most once. After it only `.closed` comes, once the owner has called `close`.
/// - `.ended` comes at most once. Sending may go on.
/// - Received bytes are valid until the next `poll`. With `receive(_:into:)` the next ones go to memory of the owner's.
///
/// A loop belongs to the thread that created it, unless it is the guest of another thread's loop (`admit`). Other
/// threads may use its `Waker`.
package struct Loop: ~Copyable {
  let uring: UnsafeMutablePointer<UringBackend>?
  let epoll: UnsafeMutablePointer<EpollBackend>?
  /// The last turn's events; as many as `poll` returned.
  package let events: UnsafePointer<Event>
  package let options: LoopOptions
  package let waker: Waker

  /// Sets up the backend that `ReactorProbe.choose` chose.
  ///
  /// - Throws: `ReactorError` if memory, address space or descriptors are short.
  package init(_ options: LoopOptions, waker: Waker) throws(ReactorError) {
    self.options = options
    self.waker = waker
    switch options.backend {
    case .ioUring:
      let backend = UnsafeMutablePointer<UringBackend>.allocate(capacity: 1)
      do throws(ReactorError) { backend.initialize(to: try UringBackend(options, waker)) } catch {
        backend.deallocate()
        throw error
      }
      uring = backend
      epoll = nil
      events = UnsafePointer(backend.pointee.common.events.base)
    case .epoll:
      let backend = UnsafeMutablePointer<EpollBackend>.allocate(capacity: 1)
      do throws(ReactorError) { backend.initialize(to: try EpollBackend(options, waker)) } catch {
        backend.deallocate()
        throw error
      }
      uring = nil
      epoll = backend
      events = UnsafePointer(backend.pointee.common.events.base)
    }
  }

  /// Closes all sockets at once. Afterwards the kernel refers to no memory of the owner's.
  deinit {
    uring?.deinitialize(count: 1)
    uring?.deallocate()
    epoll?.deinitialize(count: 1)
    epoll?.deallocate()
  }

  // MARK: Turning

  /// Submits all calls since the last `poll` to the kernel, and waits for events until the deadline.
  ///
  /// - Parameter deadline: in nanoseconds of `Clock.monotonic`. 0 doesn't wait, `.max` waits without limit.
  /// - Returns: how many `events` there are now. It may be 0 before the deadline, if something happened that concerns
  ///   nobody or the kernel ended the wait early (EINTR).
  package mutating func poll(deadline: UInt64 = .max) -> Int {
    wait(deadline: deadline)
    return takeEvents()
  }

  /// Says that this thread is about to sleep in `poll`. Call it, then check the `Doorbell` once more, and pass a
  /// deadline of 0 if it has rung. From here until `poll` returns, ringing wakes the loop. A loop without mail doesn't
  /// need this.
  package mutating func announceSleep() {
    waker.announceSleep()
    if let uring { uring.pointee.common.activity?.note() } else { epoll!.pointee.common.activity?.note() }
  }

  /// Gives the memory of received bytes back before the next `poll`. The bytes of this turn are invalid afterwards.
  package mutating func recycle() { uring?.pointee.recycle() }

  // MARK: Sockets

  /// Sends all `count` bytes, 1 or more. The memory is lent until `.sent` or `.closed`.
  ///
  /// - Parameter isAwaited: whether `poll` returns for `.sent` alone. If not, `.sent` may be held back until something
  ///   else happens or the deadline comes. This saves a turn for each send for which the socket has room.
  package mutating func send(
    _ socket: SocketID, _ bytes: UnsafeRawPointer, _ count: Int, isAwaited: Bool = true
  ) {
    if let uring { return uring.pointee.send(socket, bytes, count, nil, 0, isAwaited: isAwaited) }
    epoll!.pointee.send(socket, bytes, count, nil, 0, isAwaited: isAwaited)
  }

  /// Sends a head of 1 or more bytes, and right behind it a body from another place.
  package mutating func send(
    _ socket: SocketID, head: UnsafeRawPointer, _ headCount: Int, body: UnsafeRawPointer, _ bodyCount: Int,
    isAwaited: Bool = true
  ) {
    if let uring { return uring.pointee.send(socket, head, headCount, body, bodyCount, isAwaited: isAwaited) }
    epoll!.pointee.send(socket, head, headCount, body, bodyCount, isAwaited: isAwaited)
  }

  /// Tells the peer that nothing more comes (a FIN). Call it only when no send is in progress, and send nothing after
  /// it.
  package mutating func shutdownWrite(_ socket: SocketID) {
    let slot = open(socket)
    precondition(!slot.pointee.flags.contains(.sending), "shutting down in the middle of a send")
    // Doesn't wait, and io_uring would hand it to a worker thread. If the peer is gone already, an event says so.
    Glibc.shutdown(slot.pointee.descriptor, Int32(SHUT_WR))
  }

  /// Ends the socket: cancels what is in progress, and reports `.closed` when the kernel is done with it.
  ///
  /// As always with TCP, received bytes that nobody has read turn the FIN into a reset.
  package mutating func close(_ socket: SocketID) {
    if let uring { return uring.pointee.close(socket) }
    epoll!.pointee.close(socket)
  }

  /// Makes the next `close` reset the connection (SO_LINGER of 0). If the peer takes nothing, the kernel then drops
  /// what is left instead of keeping it for minutes.
  package mutating func resetOnClose(_ socket: SocketID) {
    var abort = linger(l_onoff: 1, l_linger: 0)
    let size = socklen_t(MemoryLayout<linger>.size)
    setsockopt(open(socket).pointee.descriptor, SOL_SOCKET, SO_LINGER, &abort, size)
  }

  /// Stops reading, so that the peer's window fills. What is already on its way to this process still arrives.
  package mutating func pause(_ socket: SocketID) {
    if let uring { return uring.pointee.pause(socket) }
    epoll!.pointee.pause(socket)
  }

  /// Whether the peer has closed or reset the connection, even if unread bytes precede that. A system call: for paused
  /// sockets, which report neither.
  package func hasHungUp(_ socket: SocketID) -> Bool {
    guard let slot = find(socket), !slot.pointee.flags.contains(.closing) else { return false }
    // POLLRDHUP has the value of EPOLLRDHUP. Errors and hang-ups are always reported.
    var request = pollfd(fd: slot.pointee.descriptor, events: Int16(EPOLLRDHUP.rawValue), revents: 0)
    return Glibc.poll(&request, 1, 0) > 0
  }

  /// What the kernel knows of a connection's transfers; nil if it is closed or the kernel doesn't say. A system call.
  package func progress(of socket: SocketID) -> TransferProgress? {
    guard let slot = find(socket), !slot.pointee.flags.contains(.closing) else { return nil }
    return TransferProgress(descriptor: slot.pointee.descriptor)
  }

  /// Sends a delayed TCP acknowledgement now (TCP_QUICKACK in tcp(7)). A system call.
  package func acknowledge(_ socket: SocketID) {
    guard let slot = find(socket), !slot.pointee.flags.contains(.closing) else { return }
    var on: Int32 = 1
    setsockopt(slot.pointee.descriptor, Int32(IPPROTO_TCP), TCP_QUICKACK, &on, socklen_t(MemoryLayout<Int32>.size))
  }

  /// Reads again.
  package mutating func resume(_ socket: SocketID) {
    if let uring { return uring.pointee.resume(socket) }
    epoll!.pointee.resume(socket)
  }

  /// Asks for the next bytes of the socket, 1 to `count` of them, to be put at `memory`. For large bodies, which are
  /// then copied only once, by the kernel.
  ///
  /// This is for the next `.received` only. If its `bytes` are at `memory`, they were put there; if not, they had
  /// arrived before. Ask again for more in both cases. The memory is lent until then, or until `.ended` or `.closed`.
  package mutating func receive(_ socket: SocketID, into memory: UnsafeMutableRawPointer, _ count: Int) {
    if let uring { return uring.pointee.receive(socket, into: memory, count) }
    epoll!.pointee.common.setTarget(open(socket), memory, count)
  }

  /// Takes over a connected stream socket and starts to receive. Closes it and returns nil if no slot is left.
  package mutating func adopt(_ descriptor: Int32) -> SocketID? {
    let socket = if let uring { uring.pointee.adopt(descriptor) } else { epoll!.pointee.adopt(descriptor) }
    if socket == nil { Glibc.close(descriptor) }
    return socket
  }

  /// Starts a TCP connection with TCP_NODELAY. `.connected` or `.failed` follows, even if it is refused at once.
  ///
  /// - Parameters:
  ///   - unsent: how many bytes the kernel accepts beyond those that are on their way (TCP_NOTSENT_LOWAT), so that
  ///     later data waits for no more than that. 0 for as many as its buffer holds.
  ///   - steering: which core of the other side should accept it.
  /// - Throws: `ReactorError` of kind `outOfResources` if no descriptor or no slot is left.
  package mutating func connect(
    _ address: SocketAddress, unsent: Int32 = 0, steering: CoreSteering? = nil
  ) throws(ReactorError) -> SocketID {
    let descriptor =
      steering?.socket(for: address)
      ?? Glibc.socket(address.family, Int32(SOCK_STREAM.rawValue | SOCK_CLOEXEC.rawValue), 0)
    guard descriptor >= 0 else { throw .system("can't create a socket to connect to \(address)", errno) }
    var on: Int32 = 1
    setsockopt(descriptor, Int32(IPPROTO_TCP), TCP_NODELAY, &on, socklen_t(MemoryLayout<Int32>.size))
    var most = unsent
    if most > 0 {
      setsockopt(descriptor, Int32(IPPROTO_TCP), TCP_NOTSENT_LOWAT, &most, socklen_t(MemoryLayout<Int32>.size))
    }
    let socket =
      if let uring { uring.pointee.connect(descriptor, address) } else { epoll!.pointee.connect(descriptor, address) }
    guard let socket else {
      Glibc.close(descriptor)
      throw ReactorError(
        .outOfResources, "can't connect to \(address): all \(options.slots) connection slots are in use")
    }
    return socket
  }

  /// Whether the id is of a socket that its owner hasn't closed.
  package func isOpen(_ socket: SocketID) -> Bool {
    guard let slot = find(socket) else { return false }
    return !slot.pointee.flags.contains(.closing)
  }

  /// The other end's address, nil if the connection is broken. A system call: for logs.
  package func peerAddress(_ socket: SocketID) -> SocketAddress? {
    guard let slot = find(socket), !slot.pointee.flags.contains(.closing) else { return nil }
    return remoteAddress(of: slot.pointee.descriptor)
  }

  /// Sockets held now, those that are being closed included.
  package var socketCount: Int {
    if let uring { return uring.pointee.common.sockets.count }
    return epoll!.pointee.common.sockets.count
  }

  /// What the loop has counted since it was made.
  package var statistics: LoopStatistics {
    if let uring { return uring.pointee.common.statistics }
    return epoll!.pointee.common.statistics
  }

  // MARK: Listeners, signals, other descriptors

  /// Accepts connections from the listener from now on. Each is reported with `tag`.
  package mutating func add(_ listener: consuming Listener, tag: UInt16) {
    let descriptor = listener.take()
    if let uring { return uring.pointee.listen(descriptor, tag: tag) }
    epoll!.pointee.listen(descriptor, tag: tag)
  }

  /// Makes all listeners ignore new connection attempts. Those that the kernel has begun are still accepted. The others
  /// are refused when their clients retransmit after `stopAccepting`.
  package mutating func ignoreNewConnections() {
    let listeners =
      if let uring {
        UnsafeBufferPointer(start: uring.pointee.common.listeners, count: uring.pointee.common.listenerCount)
      } else {
        UnsafeBufferPointer(start: epoll!.pointee.common.listeners, count: epoll!.pointee.common.listenerCount)
      }
    for listener in listeners where !listener.isStopping { kvd_drop_syn(listener.descriptor) }
  }

  /// Closes all listeners of this loop. Connections that the kernel has accepted already may still be reported.
  package mutating func stopAccepting() {
    if let uring { return uring.pointee.stopAccepting() }
    epoll!.pointee.stopAccepting()
  }

  /// Reports the blocked signals of the process as `.signal`. Only one loop of a process does this. The source must
  /// outlive it.
  package mutating func add(_ signals: borrowing SignalSource) { watch(signals.descriptor, .signals, tag: 0) }

  /// Reports `.readable` with `tag` each time the descriptor becomes readable. This is edge-triggered: read until it
  /// would block. The descriptor must stay open as long as the loop lives.
  package mutating func watch(_ descriptor: Int32, tag: UInt16) { watch(descriptor, .descriptor, tag: tag) }

  private mutating func watch(_ descriptor: Int32, _ kind: WatchState.Kind, tag: UInt16) {
    if let uring { return uring.pointee.watch(descriptor, kind, tag: tag) }
    epoll!.pointee.watch(descriptor, kind, tag: tag)
  }

  private func open(_ socket: SocketID) -> UnsafeMutablePointer<Slot> {
    if let uring { return uring.pointee.common.open(socket) }
    return epoll!.pointee.common.open(socket)
  }

  func find(_ socket: SocketID) -> UnsafeMutablePointer<Slot>? {
    if let uring { return uring.pointee.common.sockets.find(socket) }
    return epoll!.pointee.common.sockets.find(socket)
  }
}
