import Basics
import ControlPlane
import Engine
import Glibc
import Node
import Reactor
import Synchronization
import Topology
import Wire

/// One core at work: its loop and its engine, and nothing between them but translation. Events become calls of the
/// engine, effects become calls of the loop. A `LoopThread` runs its turns.
struct CoreDriver: ~Copyable {
  private let shared: SharedState
  private let post: CorePost
  private let mailboxBytes: Int
  let index: Int
  private let isShard: Bool
  var loop: Loop
  private var core: Core
  private var tls: TLSTransport
  private var mover: ConnectionMover
  private var isStopping = false
  private var isAccepting = true
  private var listenerDrain = ListenerDrain()
  private var hasDrained = false
  private var stoppedAt: UInt64 = 0
  private var stopRequest = StopRequest()
  /// The node leaves its cluster: it wants to know what this core has at stake.
  private var isLeaving = false
  /// The node with its control plane; of core 0 alone.
  private var cluster: NodeDriver?
  /// When the control plane wants its turn (monotonic nanoseconds): 0 once it took something in, `.max` on other cores.
  private var clusterDeadline = UInt64.max
  /// Since when it has been left for a turn without answers; 0 once it had one. And for how long it may be.
  private var clusterDue: UInt64 = 0
  private static var clusterLeave: UInt64 { 1_000_000 }
  /// The number of the view that the engine has.
  private var viewNumber: UInt64 = 0
  /// How many times it has got new tokens.
  private var accessNumber = 0
  /// What the control plane was told last of the memory that this core's data takes.
  private var storedBytes = 0
  /// What the loop calls the listener of the `--peer` port.
  private static var peerTag: UInt16 { 1 }
  /// When the pages that only starting needed are unmapped (monotonic nanoseconds); core 0 does that, once.
  private var forgetsAt: UInt64
  private static var startTime: UInt64 { 2_000_000_000 }
  private var stopDeadline = ShutdownDeadline()
  private var monitor = CoreMonitor()
  /// The sample of the `MemoryMonitor` that the engine has, and when to look for the next one (monotonic nanoseconds).
  private var memorySample: (number: Int, expiry: UInt64) = (0, 0)

  init(
    shared: SharedState, post: CorePost, configuration: CoreConfiguration, options: LoopOptions, waker: Waker
  ) throws {
    self.shared = shared
    self.post = post
    mailboxBytes = configuration.limits.mailbox
    (index, isShard) = (configuration.index, configuration.index < shared.settings.layout.shards)
    forgetsAt = index == 0 ? Clock.monotonic() + CoreDriver.startTime : .max
    loop = try Loop.make(options, waker: waker) {
      shared.log.write(.warning, "falling back to epoll", [("core", "\(configuration.index)"), ("reason", "\($0)")])
    }
    tls = TLSTransport(shared)
    mover = ConnectionMover(shared, index: configuration.index)
    core = Core(configuration, endpoints: shared.makeEndpoints(), wall: Clock.realtime() / 1_000_000)
  }

  /// Has this core get the process's signals.
  mutating func add(_ signals: borrowing SignalSource) { loop.add(signals) }

  /// Has this core run the control plane.
  mutating func take(_ node: Node, disk: DiskThread?, _ datagrams: consuming DatagramSocket) throws {
    let sockets = try ClusterSockets(datagrams, shared.settings.cluster.discovery, &loop) { [shared] in
      shared.log.write(.notice, $0, [])
    }
    cluster = NodeDriver(node, disk: disk, shared, sockets)
    clusterDeadline = 0
  }

  mutating func listen(http: Handover<Listener>?, peer: consuming Listener) {
    if let http { loop.add(http.take(), tag: 0) }
    loop.add(peer, tag: CoreDriver.peerTag)
  }

  var keyCount: Int { core.keyCount }

  /// Begins a turn with the loop's events.
  ///
  /// - Parameter readsMailboxes: whether cores on other threads may have sent mail.
  mutating func beginTurn(readsMailboxes: Bool, _ timer: inout TurnTimer) {
    let count = loop.takeEvents()
    let clock = shared.clock.read()
    let now = clock.now
    timer.beginTurn(now: now)
    core.beginTurn(
      wall: clock.clusterTime, monotonic: now, lease: clock.leaseEnd, date: clock.machineTime,
      longestTurn: timer.longest)
    if hasNewView { adoptView() }
    if mover.isEnabled { mover.beginTurn() }
    if tls.isEnabled {
      takeThroughTLS(count, now: now)
    } else {
      for position in 0..<count {
        checkMemory(beforeEvent: position)
        take(loop.events + position)
      }
    }
    if readsMailboxes { readMail() }
  }

  /// Ends the turn. Its mail stays in the outboxes. Returns when the next turn is due, even without events (monotonic
  /// nanoseconds).
  mutating func endTurn(readsMailboxes: Bool) -> UInt64 {
    let now = core.monotonic
    if shared.isStopping.load(ordering: .acquiring) { stop() }
    if core.connections.isSweepDue(now: now) { creditSendProgress(now) }
    if now >= memorySample.expiry { checkMemory(now) }
    core.endTurn(hasMoreInput: isShard && (loop.hasPendingEvents || readsMailboxes && hasIncomingMail))
    if tls.isEnabled { carryOutThroughTLS() } else { carryOut(throughTLS: false) }
    if mover.isBusy(core) { mover.endTurn(&loop, &core, &tls) }
    if now >= core.connections.throttle.reviewTime { throttleInput(now) }
    if now >= monitor.earliest { checkHealth(now) }
    if abs(core.storedBytes - storedBytes) >= 1 << 20 { tellStoredBytes() }
    if let partitionRequests = core.takePartitionRequests() {
      shared.report(.partitionRequests(partitionRequests), core: index)
    }
    if isLeaving, let departure = core.takeDeparture() { shared.report(.departure(departure), core: index) }
    if now >= clusterDeadline || (cluster != nil && shared.hasReports) { turnClusterUnlessAnswering(now) }
    if now >= forgetsAt {
      forgetsAt = .max
      ProgramPages.forget()
    }
    if core.wantsTurnEnd { core.turnEnded(monotonic: Clock.monotonic()) }
    var deadline = min(min(core.deadline, monitor.deadline), min(stopDeadline.time, clusterDeadline, mover.deadline))
    if tls.isEnabled { deadline = min(deadline, tls.deadline) }
    if cluster != nil && hasNews { deadline = 0 }
    if isStopping && isAccepting { deadline = core.closesIdle ? 0 : min(deadline, listenerDrain.deadline) }
    return deadline
  }

  /// Answers of this turn go out before the control plane takes its time; but a busy core has answers in every turn.
  @inline(never)
  private mutating func turnClusterUnlessAnswering(_ now: UInt64) {
    if clusterDue == 0 { clusterDue = now }
    if core.wantsTurnEnd, now < clusterDue + CoreDriver.clusterLeave {
      clusterDeadline = 0
    } else {
      clusterDue = 0
      turnCluster(now)
    }
  }

  /// The control plane does what is due, and is asked when it wants its next turn.
  @inline(never)
  private mutating func turnCluster(_ now: UInt64) {
    guard let cluster else { return }
    cluster.turn(&loop, now: now)
    if let counts = cluster.takeCounts(&loop) { core.datagrams = counts }
    clusterDeadline = cluster.deadline
  }

  @inline(never)
  private func creditSendProgress(_ now: UInt64, isEmergency: Bool = false) {
    core.connections.creditSendProgress(now: now / 1_000_000, shared.settings.limits, isEmergency: isEmergency) {
      loop.progress(of: SocketID($0))?.sendIdleTime
    }
  }

  @inline(never)
  private mutating func throttleInput(_ now: UInt64) {
    let bytes: Int? = core.connections.reviewInput(now: now)
    loop.throttle(bytes == nil ? [] : core.connections.clients.map { SocketID($0) }, to: bytes)
  }

  /// The events of one turn can take several times their size, which on all cores together exceeds the margin.
  @inline(__always)
  private mutating func checkMemory(beforeEvent position: Int) {
    guard position & 15 == 15, case let now = Clock.monotonic(), now >= memorySample.expiry else { return }
    checkMemory(now)
  }

  @inline(never)
  private mutating func checkMemory(_ now: UInt64) {
    core.reportMemory()
    let sample: MemoryMonitor.Sample = shared.memoryMonitor.sample(core.configuration.ledger!, now: now)
    if sample.number != memorySample.number {
      if sample.pressure.isEmergency { creditSendProgress(core.monotonic, isEmergency: true) }
      core.relieve(sample.pressure)
      core.reportMemory()
    }
    memorySample = (sample.number, sample.expiry)
  }

  @inline(never)
  private mutating func tellStoredBytes() {
    storedBytes = core.storedBytes
    shared.report(.storedBytes(storedBytes), core: index)
  }

  /// Sends this core's heartbeat, and tells the control plane about failed links and stalled cores.
  @inline(never)
  private mutating func checkHealth(_ now: UInt64) {
    if core.check(with: &monitor, heartbeats: shared.health.beat(core: index, now: now)) {
      shared.health.set(monitor.faults, core: index)
      shared.wakers[0].wake()
    }
    // All cores stop together, so a stalled one would keep the process alive for ever.
    guard let stalled = monitor.faults.stalledCores.first else { return }
    // Core 0 takes the signals. If it is the one, the others obey them once the cluster can do without this node.
    guard isStopping || stalled == 0 && StopRequest.isPending && core.endpoints.needsRestart(core) else { return }
    writeError("kvd: core \(stalled) is not responding: exiting without it\n")
    _exit(1)
  }

  // MARK: In

  @inline(never)
  private mutating func takeThroughTLS(_ count: Int, now: UInt64) {
    tls.beginTurn(now: now, &loop, &core)
    for position in 0..<count {
      checkMemory(beforeEvent: position)
      let event: UnsafePointer<Event> = loop.events + position
      if !tls.handle(event, &loop, &core) {
        take(event)
      } else if mover.isEnabled, event.pointee.kind == .sent {
        mover.noteSent(event.pointee.socket, &core)
      }
    }
    tls.endEvents(&loop, &core)
  }

  @inline(__always)
  private mutating func take(_ event: UnsafePointer<Event>) {
    let socket = event.pointee.socket
    let id = ConnectionID(socket)
    switch event.pointee.kind {
    case .received: core.receive(id, event.pointee.bytes, event.pointee.count)
    case .sent:
      core.sent(id)
      if mover.isEnabled { mover.noteSent(socket, &core) }
    case .accepted:
      listenerDrain.noteAccepted()
      let count: Int = shared.connections.add(1, ordering: .relaxed).newValue
      guard count <= shared.connectionLimit.open else { return loop.close(socket) }
      let (isPeer, isExcess) = (event.pointee.tag == Self.peerTag, count > shared.connectionLimit.served)
      let address = loop.clientAddress(socket)
      if tls.isEnabled, tls.accept(socket, isPeerPort: isPeer, isBeyondLimit: isExcess, from: address) { return }
      core.opened(id, isPeer: isPeer, isBeyondLimit: isExcess, from: address)
    case .ended: core.ended(id)
    case .failed: core.failed(id, isRefused: event.pointee.code == ECONNREFUSED)
    case .closed:
      shared.connections.subtract(1, ordering: .relaxed)
      core.closed(id)
    case .signal: signalled(event.pointee.code)
    case .datagram:
      clusterDeadline = 0
      cluster?.receive(event, &loop, now: Clock.monotonic())
    case .woken:
      if mover.isEnabled { mover.admit(&loop, &core, &tls) }
      if cluster != nil { woken() }
    case .connected: core.connected(id)
    case .stale, .readable: break
    }
  }

  /// Another thread has something for core 0.
  @inline(never)
  private mutating func woken() {
    clusterDeadline = 0
    cluster?.woken()
    for descriptor in shared.takeInternalConnections() {
      guard !isStopping else {
        close(descriptor)
        continue
      }
      guard let socket = loop.adopt(descriptor) else { continue }
      shared.connections.add(1, ordering: .relaxed)
      core.opened(ConnectionID(socket), isInternal: true)
      mover.pin(socket)
    }
  }

  /// Whether this core's own last turn left something for all cores to hear of.
  private var hasNews: Bool { hasNewView || (!isStopping && shared.isStopping.load(ordering: .relaxed)) }

  /// Whether the cluster changed since the engine was told.
  @inline(__always) private var hasNewView: Bool { shared.viewNumber.load(ordering: .acquiring) != viewNumber }

  @inline(never)
  private mutating func adoptView() {
    guard let (view, number) = shared.newestView() else { return }
    viewNumber = number
    isLeaving = view.isLeaving
    core.adopt(view)
    monitor.resume()
    if let access = shared.newestAccess(after: &accessNumber) { core.adopt(access) }
    guard tls.isEnabled else { return }
    tls.adopt(view)
    tls.adoptCertificate(&loop, &core)
  }

  // MARK: Out

  @inline(never)
  private mutating func carryOutThroughTLS() { carryOut(throughTLS: true) }

  @inline(always)
  private mutating func carryOut(throughTLS: Bool) {
    var position = 0
    while position < core.shard.effects.count {
      let effect = core.shard.effects[position]
      position &+= 1
      if throughTLS, tls.handle(effect, &loop, &core) { continue }
      switch effect {
      case .send(let id, let bytes, let count, let isAwaited):
        loop.send(SocketID(id), bytes, count, isAwaited: isAwaited)
      case .sendPair(let id, let head, let count, let tail, let tailCount, let isAwaited):
        loop.send(SocketID(id), head: head, count, body: tail, tailCount, isAwaited: isAwaited)
      case .connect(let link, let address): connect(link, address)
      case .abort(let id): loop.resetOnClose(SocketID(id))
      case .shutdownWrite(let id): loop.shutdownWrite(SocketID(id))
      case .close(let id): loop.close(SocketID(id))
      case .pause(let id): loop.pause(SocketID(id))
      case .resume(let id): loop.resume(SocketID(id))
      case .probe(let id): if loop.hasHungUp(SocketID(id)) { core.ended(id, hasUnread: true) }
      case .askForWrites: shared.report(.firstWrite, core: index)
      case .setMap(let bytes, let count):
        guard let command = try? TopologyCommand(decoding: Array(UnsafeRawBufferPointer(start: bytes, count: count)))
        else { continue }
        shared.report(.command(command), core: index)
      case .giveUp(let node): shared.report(.command(.removeMember(node)), core: index)
      case .receive(let id, let memory, let count): loop.receive(SocketID(id), into: memory, count)
      case .discard(let range): shared.discard(range)
      case .populate(let range): shared.populator.ask(for: range)
      case .log(let level, let bytes, let count):
        shared.log.write(level, fields: UnsafeRawBufferPointer(start: bytes, count: count))
      }
    }
    core.shard.effects.removeAll()
  }

  /// Bytes to other nodes that the kernel takes beyond those under way. What a write waits for goes behind no more than
  /// these, also while a newcomer on a slow network gets all that there is.
  static var unsentOfLink: Int32 { 256 << 10 }

  private mutating func connect(_ link: Int, _ address: PeerAddress) {
    let steering = CoreSteering(core: index, of: post.count)
    guard let socket = try? loop.connect(SocketAddress(address), unsent: Self.unsentOfLink, steering: steering) else {
      return core.dialFailed(link)
    }
    shared.connections.add(1, ordering: .relaxed)
    if tls.isEnabled { tls.dialed(socket) }
    core.dialed(link, ConnectionID(socket))
  }

  // MARK: Mail

  /// Whether a core on another thread has sent something.
  var hasIncomingMail: Bool { post.hasMail }
  var hasOutgoingMail: Bool { core.hasMail }

  private mutating func readMail() { post.read { receive($0) } }

  private mutating func receive(_ mail: UnsafeRawBufferPointer) {
    // Its sender may have acted by a newer view, and by a lease that began since this turn did. In this order: no core
    // may meet a longer lease with older news of what it owns.
    let clock = core.hasLease ? nil : shared.clock.read()
    if hasNewView { adoptView() }
    // A turn whose time is out of date, as after a pause or a step back, must not use the new lease.
    if let clock, clock.hasLease, (core.wall..<core.wall + 100).contains(clock.clusterTime) {
      core.renewLease(until: clock.leaseEnd)
    }
    core.receiveMail(mail)
  }

  /// See `Core.prepareMail`.
  mutating func prepareMail() { core.prepareMail() }

  /// The first core from `start` on for which mail waits.
  func nextRecipient(from start: Int) -> Int? { core.nextRecipient(from: start) }

  /// Passes mail to a core of the same thread, whose turn has begun.
  mutating func deliverMail(to other: inout CoreDriver) {
    guard let mail = core.outbox(for: other.index, atMost: mailboxBytes) else { return }
    other.receive(mail)
    core.posted(to: other.index, mail.count)
  }

  /// Bytes of mail that are moved into a mailbox at once.
  private var mailPiece: Int { min(32 << 10, shared.buffers.mailBytes / 2) }

  /// Moves mail for a core of another thread into its mailbox. Returns whether there was room for any.
  mutating func sendMail(to other: Int) -> Bool {
    guard let all = core.outbox(for: other, atMost: .max) else { return false }
    let writer = post.writer(to: other)
    writer.pointee.rewind(expecting: all.count)
    while let mail = core.outbox(for: other, atMost: mailPiece) {
      guard writer.pointee.write(mail.baseAddress!, count: mail.count) else { break }
      core.posted(to: other, mail.count)
    }
    return post.publish(to: other)
  }

  // MARK: The way down

  /// The first signal stops the node gently, once the cluster has taken over what it has; a second one at once.
  private mutating func signalled(_ signal: Int32) {
    let now = Clock.monotonic()
    switch stopRequest.take(signal, now: now) {
    case .nothing: break
    case .leave:
      ServiceNotifier.beginShutdown()
      clusterDeadline = 0
      cluster?.leave(now: now)
    case .end:
      cluster?.abort()
      shared.isHurried.store(true, ordering: .releasing)
      shared.stop(core: index)
      shared.wakeOthers(than: index)
    }
  }

  private mutating func stop() {
    if !isStopping {
      (isStopping, stoppedAt) = (true, Clock.monotonic())
      mover.stop(&loop, &core, &tls)
      core.beginShutdown()
      stopDeadline = ShutdownDeadline(
        timeout: shared.settings.limits.shutdownTimeout, transferred: transferredBytes(), now: Clock.monotonic())
    }
    // Other nodes can take the clients of one that has left its cluster, so it refuses connections as soon as it can.
    if isAccepting, core.closesIdle || isLeaving && listenerDrain.advance(&loop, now: Clock.monotonic()) {
      isAccepting = false
      loop.stopAccepting()
      tls.beginShutdown()
    }
    core.connections.isAccepting = isLeaving && (isAccepting || tls.hasUnopenedConnections)
    var isOver = stopDeadline.time != .max && shared.isHurried.load(ordering: .acquiring)
    if !isOver, Clock.monotonic() >= stopDeadline.time {
      let transferred = transferredBytes()
      isOver = !stopDeadline.extend(transferred: transferred, now: Clock.monotonic())
    }
    if isOver {
      core.closeAll()
      stopDeadline = ShutdownDeadline()
    }
    if !hasDrained && !isAccepting && core.openConnections == 0 && !tls.hasUnopenedConnections {
      hasDrained = true
      shared.drained.add(1, ordering: .acquiringAndReleasing)
      shared.wakeOthers(than: index)
    }
  }

  /// The bytes that each client connection has transferred so far.
  private func transferredBytes() -> [ConnectionID: UInt64] {
    var bytes: [ConnectionID: UInt64] = [:]
    for id in core.connections.clients { bytes[id] = loop.progress(of: SocketID(id))?.bytes }
    return bytes
  }

  /// All cores leave together: each may have work of the others until all have drained.
  var isDone: Bool {
    hasDrained && shared.drained.load(ordering: .acquiring) == post.count
      && (core.isJournalDrained
        || shared.journal!.isStalled(since: stoppedAt, isHurried: shared.isHurried.load(ordering: .acquiring)))
  }
}

extension SocketID {
  /// The reactor's name for one of the engine's connections.
  @inline(__always) init(_ id: ConnectionID) { self.init(index: id.index, generation: id.generation) }
}

extension ConnectionID {
  /// The engine's name for one of the reactor's sockets.
  @inline(__always) init(_ socket: SocketID) {
    self.init(index: UInt32(truncatingIfNeeded: socket.index), generation: socket.generation)
  }
}
