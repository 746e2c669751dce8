import KVClientCore
import Wire

#if canImport(Darwin)
  import Darwin
#elseif canImport(Glibc)
  import Glibc
#else
  import Musl
#endif

/// What the client's thread has at hand: the core, who waits for it, and the open sockets.
struct DriverLoop: ~Copyable {
  /// How often tasks on this thread may go on before sockets are served again.
  private static var maximumRounds: Int { 16 }
  /// Nanoseconds for which the thread looks for an answer before it sleeps.
  private static var watchTime: UInt64 { 50_000 }
  /// Answers at most for which it sleeps at once after it has looked in vain.
  private static var maximumSleeps: Int { 1023 }

  private var core: ClientCore
  private let driver: Driver
  /// The configured addresses.
  private let addresses: [String]
  private let encryption: ClientEncryption?
  private var waiters = TagTable<Driver.Waiter>()
  private var completions: [ClientConnection.Tag: Driver.Completion] = [:]
  private var bundleWaiters = TagTable<Driver.BundleWaiter>()
  private var sockets: [Connection] = []
  /// What `poll` is told: the alarm, and then the sockets in their order.
  private var polls: [pollfd] = []
  private let buffer = UnsafeMutableRawBufferPointer.allocate(byteCount: 1 << 18, alignment: 16)
  /// What was taken out of the inbox, with its room.
  private var messages: [Driver.Message] = []
  private var jobs: [UnownedJob] = []
  private var effects: [ClientEffect] = []
  /// Whether tasks have run on this thread since it last waited.
  private var hasRunJobs = false
  /// For how many answers the thread slept at once after it had last looked in vain, and how many of these are left.
  private var sleeps = 0
  private var sleepsLeft = 0

  /// A socket, and whether it is connected.
  private struct Connection {
    let link: Int
    let descriptor: Int32
    var isConnected = false
    var stream: EncryptedStream?
  }

  init(core: consuming ClientCore, driver: Driver, addresses: [String], encryption: ClientEncryption?) {
    self.addresses = addresses
    self.encryption = encryption
    self.core = core
    self.driver = driver
  }

  deinit {
    for socket in sockets { closeSocket(socket.descriptor) }
    buffer.deallocate()
  }

  mutating func run() {
    var now = Driver.now()
    while true {
      // As long as there is something to do.
      var due = now
      var isStopped = false
      // First, so that who gets a result is in the inbox when that is looked into.
      perform(now)
      // Tasks on this thread that have got a result go on at once, so that their next operations share a frame.
      for round in 1...Self.maximumRounds {
        isStopped = takeInbox(now)
        if isStopped { core.stop() }
        if core.effects.isEmpty && jobs.isEmpty || round == Self.maximumRounds {
          let next = core.advance(now: now)
          guard !core.effects.isEmpty || !jobs.isEmpty else {
            due = next
            break
          }
        }
        perform(now)
        runJobs()
      }
      if isStopped { return }
      if sendOutput() { due = now }
      now = wait(until: due, now)
    }
  }

  /// Takes what has come since. Returns whether the client is closed.
  private mutating func takeInbox(_ now: UInt64) -> Bool {
    let isStopped = driver.inbox.withLock { inbox in
      swap(&inbox.messages, &messages)
      swap(&inbox.jobs, &jobs)
      return inbox.isStopped
    }
    guard !messages.isEmpty else { return isStopped }
    messages.reverse()
    while let message = messages.popLast() { take(message, now) }
    return isStopped
  }

  private mutating func runJobs() {
    guard !jobs.isEmpty else { return }
    hasRunJobs = true
    let executor = driver.asUnownedTaskExecutor()
    for job in jobs { job.runSynchronously(on: executor) }
    jobs.removeAll(keepingCapacity: true)
  }

  private mutating func take(_ message: Driver.Message, _ now: UInt64) {
    switch message {
    case .submit(let operation, let tag, let timeout, let waiter):
      waiters.insert(waiter, tag)
      core.submit(operation, tag, deadline: now + timeout, now: now)
    case .begin(let operation, let tag, let timeout, let completion):
      completions[tag] = completion
      core.submit(operation, tag, deadline: now + timeout, now: now)
    case .submitAll(let operations, let tag, let timeout, let waiter):
      bundleWaiters.insert(waiter, tag)
      core.submit(operations, tag, deadline: now + timeout, now: now)
    case .cancel(let tag): core.cancel(tag)
    case .resolved(let link, let places, let reason):
      core.resolved(link, now: now)
      if core.wants(link) { open(link, places, reason, now) }
    }
  }

  private mutating func perform(_ now: UInt64) {
    guard !core.effects.isEmpty else { return }
    swap(&core.effects, &effects)
    effects.reverse()
    // Taken out, since answers are much to copy.
    while let effect = effects.popLast() {
      switch consume effect {
      case .connect(let link, let address, let attempt): connect(link, address, attempt, now)
      case .disconnect(let link): close(link)
      case .finish(let tag, let result):
        if let waiter = waiters.remove(tag) {
          waiter.resume(returning: result)
        } else {
          completions.removeValue(forKey: tag)?(result)
        }
      case .finishAll(let tag, let results): bundleWaiters.remove(tag)?.resume(returning: results)
      case .tell(let event): driver.events.tell(event)
      }
    }
  }

  // MARK: - Sockets

  /// Numbers are used at once; names are looked up on a thread of their own, since that can take seconds.
  private mutating func connect(_ link: Int, _ address: String, _ attempt: Int, _ now: UInt64) {
    let (host, port) = SocketPlace.split(address)
    if let place = SocketPlace.resolve(host, port, isNumeric: true).places.first {
      return open(link, [place], "", now)
    }
    core.resolving(link)
    let driver = driver
    let isStarted = startThread {
      let (places, reason) = SocketPlace.resolve(host, port, isNumeric: false)
      let place = places.isEmpty ? [] : [places[attempt % places.count]]
      driver.post(.resolved(link: link, place, reason: reason))
    }
    if !isStarted { core.ended(link, "Cannot start a thread to resolve the host name.", now: now) }
  }

  private mutating func open(_ link: Int, _ places: [SocketPlace], _ reason: String, _ now: UInt64) {
    guard let place = places.first else { return core.ended(link, reason, now: now) }
    switch place.connect() {
    case .success(let descriptor): sockets.append(Connection(link: link, descriptor: descriptor))
    case .failure(let error): core.ended(link, "\(errorText(error.code)).", now: now)
    }
  }

  private mutating func close(_ link: Int) {
    guard let place = sockets.firstIndex(where: { $0.link == link }) else { return }
    closeSocket(sockets.remove(at: place).descriptor)
  }

  /// Returns whether there is room now for operations that wait.
  private mutating func sendOutput() -> Bool {
    var hasRoom = false
    for socket in sockets where socket.isConnected {
      if let stream = socket.stream {
        if sendEncrypted(socket.link, stream) { hasRoom = true }
      } else if core.send(socket.link, { max(0, sendSocket(socket.descriptor, $0)) }) {
        hasRoom = true
      }
    }
    return hasRoom
  }

  /// Returns whether the core needs a turn at once.
  private mutating func sendEncrypted(_ link: Int, _ stream: EncryptedStream) -> Bool {
    var result = Result { try stream.flush() }.map { 0 }
    let hasRoom = core.send(link) { bytes in
      result = result.flatMap { _ in Result { try stream.send(bytes) } }
      return (try? result.get()) ?? 0
    }
    guard case .failure(let error) = result else { return hasRoom }
    close(link)
    core.ended(link, "TLS failed: \(error).", now: Driver.now())
    return true
  }

  /// Waits for sockets, messages or time, and takes what came. Returns when that was.
  private mutating func wait(until due: UInt64, _ now: UInt64) -> UInt64 {
    if polls.count != sockets.count + 1 {
      polls = [pollfd](repeating: pollfd(fd: driver.alarm, events: Int16(POLLIN), revents: 0), count: sockets.count + 1)
    }
    for (place, socket) in sockets.enumerated() {
      let wantsOut =
        !socket.isConnected || socket.stream?.hasOutput == true
        || socket.stream?.isEstablished != false && core.hasOutput(socket.link)
      polls[place + 1].fd = socket.descriptor
      polls[place + 1].events = Int16(POLLIN) | (wantsOut ? Int16(POLLOUT) : 0)
    }
    let isIdle = driver.inbox.withLock { inbox in
      inbox.isAsleep = inbox.isEmpty && !inbox.isStopped
      return inbox.isAsleep
    }
    let time = due == .max ? -1 : Int32(clamping: due - min(due, now))
    if !(isIdle && time != 0 && watch()) { poll(&polls, nfds_t(polls.count), isIdle ? time : 0) }
    driver.inbox.withLock { $0.isAsleep = false }
    if polls[0].revents != 0 { _ = read(driver.alarm, buffer.baseAddress, buffer.count) }
    let later = Driver.now()
    // From the last one on, since they may end.
    for place in sockets.indices.reversed() where polls[place + 1].revents != 0 { serve(place, later) }
    core.sampleSendQueues(now: later) { [sockets] link in
      sockets.first { $0.link == link }.map { Platform.unacknowledgedBytes($0.descriptor) } ?? 0
    }
    return later
  }

  /// Looks at the sockets again and again for a moment, if tasks on this thread wait for an answer. Returns whether
  /// something has come.
  ///
  /// To sleep and to wake takes as long as a node on the same machine needs for an answer. Where answers take longer,
  /// as in most networks, this is soon left out, and tried again now and then.
  private mutating func watch() -> Bool {
    defer { hasRunJobs = false }
    guard hasRunJobs, core.isAwaited else { return false }
    guard sleepsLeft == 0 else {
      sleepsLeft -= 1
      return false
    }
    let end = Driver.nanoseconds() + Self.watchTime
    repeat {
      if poll(&polls, nfds_t(polls.count), 0) > 0 {
        sleeps = 0
        return true
      }
    } while Driver.nanoseconds() < end
    sleeps = min(Self.maximumSleeps, sleeps * 2 + 1)
    sleepsLeft = sleeps
    return false
  }

  private mutating func serve(_ place: Int, _ now: UInt64) {
    let socket = sockets[place]
    if !socket.isConnected {
      let code = socketError(socket.descriptor)
      guard code == 0 else { return end(place, errorText(code) + ".", now) }
      sockets[place].isConnected = true
      return encryption == nil ? core.connected(socket.link) : receiveEncrypted(place, count: 0, now)
    }
    let count = recv(socket.descriptor, buffer.baseAddress, encryption == nil ? buffer.count : buffer.count / 2, 0)
    if count > 0, encryption != nil {
      receiveEncrypted(place, count: count, now)
    } else if count > 0 {
      core.receive(socket.link, UnsafeRawBufferPointer(rebasing: buffer[..<count]), now: now)
    } else if count == 0 {
      end(place, "The node closed the connection.", now)
    } else if errno != EAGAIN && errno != EINTR {
      end(place, errorText(errno) + ".", now)
    }
  }

  /// Starts or continues the handshake, or decrypts from the first half of the buffer into the second.
  private mutating func receiveEncrypted(_ place: Int, count: Int, _ now: UInt64) {
    let socket = sockets[place]
    guard let encryption, let address = core.address(of: socket.link) else { return }
    do {
      let stream =
        try socket.stream
        ?? EncryptedStream(
          encryption.makeSession(encryption.name(for: address, configured: addresses)), descriptor: socket.descriptor)
      sockets[place].stream = stream
      let wasEstablished = stream.isEstablished
      let plaintext = UnsafeMutableRawBufferPointer(rebasing: buffer[(buffer.count / 2)...])
      try stream.receive(UnsafeRawBufferPointer(rebasing: buffer[..<count]), buffer: plaintext) {
        core.receive(socket.link, $0, now: now)
      }
      if stream.isEstablished, !wasEstablished { core.connected(socket.link) }
    } catch {
      end(place, "TLS failed: \(error).", now)
    }
  }

  private mutating func end(_ place: Int, _ reason: String, _ now: UInt64) {
    let socket = sockets.remove(at: place)
    closeSocket(socket.descriptor)
    core.ended(socket.link, reason, now: now)
  }
}
