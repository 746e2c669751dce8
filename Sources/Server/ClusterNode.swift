import Basics
import CommandSupport
import ControlPlane
import Engine
import Glibc
import Reactor
import Topology
import Wire

/// The control plane at work on core 0: datagrams and time go in, and what it asks for is carried out.
final class ClusterNode {
  private let shared: SharedState
  private let control: ControlPlane
  private var chance: Chance
  private var sockets: ClusterSockets
  private var places: JoinPlaces
  private var log: ClusterLog
  /// What the cores were told last, and when news that can wait may be told again.
  private var view: ClusterView
  private var nextNews: UInt64 = 0
  /// When the view is next compared with the control plane in full.
  private var nextComparison: UInt64 = 0
  /// The control plane has taken a step since `publish`.
  private var hasStepped = false
  private var hasNewCounts = false
  /// Since when other members exist and this node may not act as an owner.
  private var cutOffSince: UInt64?
  /// Set once the node was told to stop: when it may, until when it waits at most, and when it looks and tells again.
  private var leaving: LeaveWatch?
  private var leaveDeadline = UInt64.max
  private var nextLook = UInt64.max
  private var nextWord: UInt64 = 0

  /// Nanoseconds between two views that tell news which decide nothing.
  private static var newsInterval: UInt64 { 100_000_000 }
  /// Between two looks at whether the node may end, until the first log line about what it waits for, and between two.
  private static var lookInterval: UInt64 { 50_000_000 }
  private static var firstWord: UInt64 { 2_000_000_000 }
  private static var wordInterval: UInt64 { 10_000_000_000 }

  /// A control plane that seeks a cluster.
  ///
  /// - Parameter http: where clients reach this node.
  static func control(_ shared: SharedState, http: SocketAddress, peer: SocketAddress) -> ControlPlane {
    var settings = ClusterSettings()
    settings.expect = shared.settings.cluster.expect
    settings.copies = shared.settings.cluster.replicas
    settings.standsInForData = false
    settings.evictAfter = UInt64(shared.settings.limits.evictAfter) * ClusterSettings.millisecond
    settings.abandonAfter = UInt64(shared.settings.limits.abandonAfter) * ClusterSettings.millisecond
    if shared.settings.peer.isLoopback {
      // Between processes of one machine a beacon takes microseconds and none is lost: as many of them in less time.
      settings.seekerHello /= 4
      settings.settle /= 4
    }
    let id = NodeID(high: shared.nodeID.0, low: shared.nodeID.1)
    var identity = NodeIdentity(
      id: id, name: shared.settings.name, clusterName: shared.settings.cluster.name, http: PeerAddress(http))
    identity.memory = UInt32(clamping: shared.settings.memory >> 20)
    identity.replicas = shared.settings.cluster.setsReplicas ? shared.settings.cluster.replicas : 0
    identity.version = productVersion
    identity.zone = shared.settings.cluster.zone
    identity.advertised = shared.settings.cluster.advertise.addresses(httpPort: http.port, peerPort: peer.port)
    identity.evicts = shared.settings.eviction == .lru
    let keys = shared.settings.cluster.keys.map { $0.map(BeaconKey.init(secret:)) }
    return ControlPlane(
      identity, settings: settings, key: keys[0], otherKeys: Array(keys.dropFirst()),
      now: Clock.monotonic(), wall: Clock.realtime() / 1_000_000)
  }

  init(_ control: ControlPlane, _ shared: SharedState, _ sockets: ClusterSockets) {
    self.shared = shared
    self.control = control
    var random = SystemRandomNumberGenerator()
    chance = Chance(seed: random.next())
    log = ClusterLog(shared.log, control.identity)
    self.sockets = sockets
    places = JoinPlaces(shared.settings.cluster.join, own: sockets.address, waker: shared.wakers[0])
    control.setJoin(places.list, now: Clock.monotonic())
    view = ClusterView(control)
  }

  // MARK: The turn

  /// When `turn` wants to be called next, even if nothing happens.
  var deadline: UInt64 {
    // A node on its way out takes no part any more.
    if shared.isStopping.load(ordering: .relaxed) { return .max }
    var deadline = min(control.deadline, min(places.nextLook, nextLook))
    if let cutOffSince, let patience = shared.settings.cluster.exitWhenIsolated {
      deadline = min(deadline, cutOffSince + patience * 1_000_000)
    }
    return deadline
  }

  /// Takes a datagram.
  func receive(_ event: UnsafePointer<Event>, _ loop: inout Loop, now: UInt64) {
    guard !shared.isStopping.load(ordering: .relaxed) else { return }
    let bytes = UnsafeRawBufferPointer(start: event.pointee.bytes, count: event.pointee.count)
    control.receive(bytes, from: PeerAddress(event.pointee.source), now, &chance)
    carryOut(&loop, now)
  }

  /// Does what is due, and tells all cores what changed.
  func turn(_ loop: inout Loop, now: UInt64) {
    if now >= deadline || hasStepped || shared.hasClusterWork || shared.health.hasNews.load(ordering: .relaxed) {
      step(&loop, now)
    }
  }

  /// What was sent and received; nil if that may be no news.
  func takeCounts(_ loop: inout Loop) -> DatagramCounts? {
    guard hasNewCounts else { return nil }
    hasNewCounts = false
    var counts = control.datagrams
    let statistics = loop.statistics.datagrams
    counts.dropped = statistics.dropped + statistics.refused
    return counts
  }

  private func step(_ loop: inout Loop, _ now: UInt64) {
    hasNewCounts = true
    guard !shared.isStopping.load(ordering: .relaxed) else { return }
    if now >= places.nextLook {
      places.refresh(now: now, isSeeking: control.topologyVersion == nil)
      control.setJoin(places.list, now: now)
    }
    control.setWall(Clock.realtime() / 1_000_000, now: now)
    control.storedBytes = shared.storedBytes.load(ordering: .relaxed)
    if shared.settings.dataDirectory != nil { control.saving = shared.saving.withLock { $0 } }
    control.restoreObstacle = shared.restoreObstacle.withLock { $0 }
    if shared.wantsWrites.exchange(false, ordering: .acquiringAndReleasing) {
      control.markWritten()
      control.tick(now, &chance)
      carryOut(&loop, now)
    }
    for bytes in shared.takeMapRequests() {
      switch try? TopologyCommand(decoding: bytes) {
      case .setMap(let entry): control.setMap(entry, now: now)
      case .removeMember(let node): control.giveUp(node, now: now)
      case .restore(.abandon): control.stopWaitingForData(now: now)
      case let command?: control.request(command, now: now)
      case nil: continue
      }
      control.tick(now, &chance)
      carryOut(&loop, now)
    }
    if let partitionRequests = shared.takePartitionRequests() {
      control.setPartitionRequests(partitionRequests, now: now)
      control.tick(now, &chance)
      carryOut(&loop, now)
    }
    if let faults = shared.health.take() {
      control.setFaults(faults)
      control.tick(now, &chance)
      carryOut(&loop, now)
    }
    if now >= control.deadline {
      sockets.refresh(&loop, now: now)
      control.tick(now, &chance)
      carryOut(&loop, now)
    }
    publish(now)
    watchIsolation(now)
    if now >= nextLook { watchLeaving(&loop, now) }
  }

  /// The loop's waker rang: perhaps names were looked up.
  func woken() {
    guard places.isAsking else { return }
    for sentence in places.takeAnswers() { shared.log.write(.notice, sentence, []) }
    control.setJoin(places.list, now: Clock.monotonic())
  }

  // MARK: Leaving

  /// Leaves the cluster, and stops the node once others have what it holds; at once if nobody else is there.
  func leave(_ loop: inout Loop, now: UInt64) {
    shared.beginsAnew.store(false, ordering: .releasing)
    guard !control.isAlone(now) || awaitsFinalSnapshot, control.restart == nil else { return stop() }
    leaving = LeaveWatch(now: now, delay: shared.settings.limits.leaveDelay)
    nextLook = now
    nextWord = now + ClusterNode.firstWord
    log.leaving()
    beginLeaving(&loop, now)
  }

  /// Whether no other member stays, and the cluster's data is in no final snapshot.
  private var isLastAndUnsaved: Bool {
    guard let topology = control.topology, topology.isWritten, !topology.isRestoring else { return false }
    // Without a leader the topology can't learn of this node's own.
    if control.leader == nil, control.saving?.hasFinal == true { return false }
    let others = topology.members.compactMap { $0 }.filter { $0.id != control.id }
    return others.allSatisfy { $0.state == .leaving || $0.state == .down } && !topology.hasFinalSnapshot
  }

  /// Whether the node must stay, since keepers have yet to save the final snapshot.
  private var awaitsFinalSnapshot: Bool {
    guard let topology = control.topology, topology.permits(.restarts), isLastAndUnsaved else { return false }
    return shared.settings.dataDirectory != nil || !topology.keepers.isEmpty
  }

  private func stop() {
    shared.endsUnsaved.store(control.restart == nil && isLastAndUnsaved, ordering: .releasing)
    shared.stop(core: 0)
  }

  /// Asks the cluster to let the node go, once nobody sends it clients any more.
  private func beginLeaving(_ loop: inout Loop, _ now: UInt64) {
    guard leaving?.begins(now: now) == true else { return }
    control.leave()
    let timeout = shared.settings.limits.leaveTimeout
    leaveDeadline = timeout > 0 ? now + UInt64(timeout) * 1_000_000 : .max
    control.tick(now, &chance)
    carryOut(&loop, now)
  }

  /// Looks whether a node that leaves may end, and says now and then what it waits for.
  private func watchLeaving(_ loop: inout Loop, _ now: UInt64) {
    guard var watch = leaving else { return }
    nextLook = now + ClusterNode.lookInterval
    if let departure = shared.departure { watch.note(departure, now: now) }
    let isOver = !awaitsFinalSnapshot && watch.isOver(control, now: now)
    leaving = watch
    beginLeaving(&loop, now)
    if isOver {
      stop()
    } else if now >= leaveDeadline, watch.departure != nil || now >= leaveDeadline + ClusterNode.firstWord {
      giveUp()
      shared.stop(core: 0)
    } else if now >= nextWord, let departure = watch.departure, !departure.isEmpty, !awaitsFinalSnapshot {
      nextWord = now + ClusterNode.wordInterval
      log.waits(departure, hasLeader: control.leader != nil)
    }
  }

  /// The node ends although others may lack what it holds: says what is lost by that, if anything is.
  func giveUp() {
    guard let leaving, control.restart == nil, !shared.isStopping.load(ordering: .relaxed) else { return }
    // Before all cores have said what they have, it is as good as everything.
    guard leaving.departure?.isEmpty != true, control.isWritten != false else { return }
    shared.hasGivenUp.store(true, ordering: .releasing)
    log.gaveUp(leaving.departure)
  }

  // MARK: Out

  private func carryOut(_ loop: inout Loop, _ now: UInt64) {
    hasStepped = true
    guard !control.effects.isEmpty else { return }
    let effects = control.effects
    control.effects.removeAll(keepingCapacity: true)
    for effect in effects {
      switch effect {
      case .send(let address, let bytes): sockets.send(bytes, to: SocketAddress(address), &loop)
      case .broadcast(let bytes):
        sockets.broadcast(bytes, &loop)
        for address in places.next() { sockets.send(bytes, to: address, &loop) }
      case .event(let event): log.write(event, control)
      case .topologyChanged: break  // publish sees it
      case .restart(let reason): end(reason)
      }
    }
  }

  /// The node's time is over: it has left, or has to begin anew.
  private func end(_ reason: RestartReason) {
    // Whoever was told to stop doesn't begin anew.
    if reason != .left, leaving == nil { shared.beginsAnew.store(true, ordering: .releasing) }
    shared.stop(core: 0)
  }

  /// Tells all cores what changed: at once what decides what they may do, other news now and then.
  private func publish(_ now: UInt64) {
    hasStepped = false
    shared.clockOffset.store(control.clock.offset, ordering: .relaxed)
    // Behind the view: no core may meet a longer lease with older news of what it owns.
    defer { shared.leaseEnd.store(control.leaseEnd(now), ordering: .releasing) }
    // A member of a cluster steps at least ten times a second, so news that can wait is not forgotten.
    guard now >= nextComparison || view.isAlone || leaving != nil || view.mayBeOutdated(by: control) else { return }
    nextComparison = now + ClusterNode.newsInterval / 2
    let next = ClusterView(control, after: view, departure: leaving?.departure, isStopping: leaving != nil)
    guard next.differs(from: view) else { return }
    let isDecisive = next.isDecisive(since: view)
    guard isDecisive || now >= nextNews else { return }  // the next heartbeat comes soon
    nextNews = now + ClusterNode.newsInterval
    view = next
    shared.publish(next)
    if isDecisive { shared.wakeOthers(than: 0) }
  }

  /// Ends the process if it was cut off from its cluster for as long as the operator said.
  private func watchIsolation(_ now: UInt64) {
    guard !view.isAlone, control.leaseEnd(now) <= now else {
      cutOffSince = nil
      return
    }
    let since = cutOffSince ?? now
    cutOffSince = since
    guard let patience = shared.settings.cluster.exitWhenIsolated, now >= since + patience * 1_000_000,
      !shared.isIsolated.exchange(true, ordering: .acquiringAndReleasing)
    else { return }
    log.isolated(milliseconds: patience)
    shared.stop(core: 0)
  }
}
