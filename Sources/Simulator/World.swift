import Basics
import ControlPlane
import CoreStub
import Engine
import Node
import Topology
import Wire

/// A place where nodes run one after the other, each with the same address and a new id.
struct Host {
  var control: ControlPlane?
  /// Whether `control` is there.
  var isUp = false
  var incarnation = 0
  /// Its clock: how many millionths too fast, and what it read when the world began.
  var drift: Int64 = 0
  var offset: UInt64 = 0
  /// It does nothing before this time; what arrives waits, up to a bound.
  var pausedUntil: UInt64 = 0
  var waiting = 0
  /// Before this time it takes up to `slowness` for each datagram and tick.
  var slowUntil: UInt64 = 0
  var slowness: UInt64 = 0
  /// The core that takes no turns. If it is core 0, the control plane does nothing until this time either.
  var stuckCore: Int?
  var controlPausedUntil: UInt64 = 0
  /// The version of its topology that `checkMajority` has seen.
  var checkedVersion: UInt64 = 0
  /// Its tick was put off already.
  var isLate = false
  /// When its next tick is due.
  var wake = UInt64.max
  /// Its cores, where whole nodes are simulated.
  var machine: Machine?
  /// Milliseconds that its calendar is ahead.
  var skew: UInt64 = 0
  /// It has no power: what is sent to it meets silence.
  var isDark = false
  /// When its last process ended.
  var stoppedAt: UInt64 = 0
  var sendBuffer: SendBuffer = SendBuffer()
  /// Its monotonic clock has missed a pause, so until this time it may believe in a lease that has expired.
  var staleLeaseUntil: UInt64 = 0
  /// Its process was sent SIGTERM.
  var isSignalled: Bool = false
  /// Its next turn is followed by a pause of this length before anything of it is said.
  var pausesInTurn: UInt64 = 0
  /// No client reaches it before this time.
  var clientsCutUntil: UInt64 = 0
  /// It doesn't come back by itself.
  var isRetired = false
  /// The disk with its nodes' data directory. A control plane without cores is only told what is `saved`.
  var disk: SimulatedDisk?
  var saved: Inventory?
  /// Options of its next node that differ from those of the run.
  var expect: Int?
  var clusterName: String?

  /// What its clock reads at a time of the world.
  func clock(_ time: UInt64) -> UInt64 { World.clock(offset, drift, time) }
}

/// Many nodes of the real engine on a simulated network, under a fate drawn from a seed.
///
/// A run has two phases, as TigerBeetle's VOPR has: first faults, during which nothing wrong may happen; then the
/// faults end (some stay for good), and the cluster must be whole again within a bound.
package struct World {
  let options: SimulationOptions
  var chance: Chance
  var queue = EventQueue()
  var now: UInt64 = 1_000_000_000
  var hosts: [Host] = []
  /// Each host's own chance.
  var chances: [Chance]
  var network: Network
  var checker: Checker
  var trace: Trace
  var report: SimulationReport
  /// The phase with faults is over.
  var isHealing = false
  var faultsEnd: UInt64 = 0
  /// A host that stays cut off or dead in the second phase.
  var sacrificed: Int?
  /// When a process was killed last.
  var lastKill: UInt64 = 0
  /// Those that were laid; see `Fate+Ambush`.
  var ambushes: [Ambush] = []
  var outages = ZoneOutages()
  var partial = PartialFault()
  var restarts = RestartRecord()
  /// Nil in the focused modes.
  let mixed: MixedRun?
  /// By the generation of their connection. Their completions hold `mixed`, which therefore must not own them.
  var sessions: [Int: Session] = [:]
  /// The version of each cluster's topology from which on it is promised never to depend on a single node.
  var replicatedSince: [ClusterID: UInt64] = [:]
  /// Datagrams of the past that may come again.
  var past: [(to: Int, from: Int, incarnation: Int, datagram: [UInt8])] = []
  private var scratch: [ClusterEffect] = []
  /// Connections by their places, and places that are free.
  var pipes: [Pipe?] = []
  var freePipes: [Int] = []
  var pipeGeneration = 0
  /// When what is sent now leaves, if that is later than now.
  var departure: UInt64 = 0
  let arena = Arena()
  let pool: MemoryPool
  var clients: [Client] = []
  var watchers: [Watcher] = []
  var libraries: [LibraryClient] = []
  var bulk: BulkLoad?
  /// The bulk client has stopped writing and verifies its keys.
  var isVerifyingBulk = false
  /// What the accounts had at first that they can't have.
  var brokenSum: String?
  /// The revision of each key that there is at the end.
  var truth: [String: String] = [:]
  var workload: Workload
  var history = History()
  var side = SideHistory()
  /// At the end: keys that are still to be read, and whether they were listed.
  var finalKeys: [Int] = []
  var hasReadAll = false
  #if DEBUG
    private var firstIDs: [Int: NodeID] = [:]
  #endif
  /// What the nodes seal their datagrams with, if they do.
  let key: BeaconKey?

  /// What a clock reads at a time of the world. Static, since asking a `Host` would copy it.
  static func clock(_ offset: UInt64, _ drift: Int64, _ time: UInt64) -> UInt64 {
    UInt64(Int64(offset + time) + Int64(time) * drift / 1_000_000)
  }

  /// When a clock will read this, or a little later.
  static func time(_ offset: UInt64, _ drift: Int64, _ clock: UInt64) -> UInt64 {
    guard clock < .max / 2, clock > offset else { return clock <= offset ? 0 : .max }
    let since = Int64(clock - offset)
    return UInt64(since - since / (1_000_000 + drift) * drift + 2 * abs(drift) + 1_000)
  }

  /// A key of a stand-in for HMAC-SHA-256: XXH3 twice, seeded with the secret. Nobody here is out to break it.
  static func key(_ secret: UInt64) -> BeaconKey {
    BeaconKey { bytes in
      BeaconCode(
        first: xxh3(bytes.baseAddress, count: bytes.count, seed: secret),
        last: xxh3(bytes.baseAddress, count: min(bytes.count, 64), seed: ~secret))
    }
  }

  static let port: UInt16 = 3100
  /// Datagrams that wait for a paused host: what a socket's buffer holds.
  static let maximumWaiting = 300
  static let second: UInt64 = 1_000_000_000

  init(_ options: SimulationOptions, pool: MemoryPool, trace: Bool) {
    self.pool = pool
    mixed = options.features == nil ? nil : MixedRun(options)
    workload = Workload(options)
    if options.bulkKeys > 0 { bulk = BulkLoad(options) }
    self.options = options
    chance = Chance(seed: options.seed)
    key = options.isKeyed ? World.key(0x5EC2E7) : nil
    let count = options.hosts + options.latecomers
    network = Network(count)
    chances = [Chance](repeating: Chance(seed: 0), count: count)
    checker = Checker(count, options)
    self.trace = Trace(isOn: trace)
    report = SimulationReport(seed: options.seed)
    for number in 0..<count {
      var host = Host()
      if options.drift > 0 { report.faults.driftingClocks += 1 }
      host.drift = options.drift == 0 ? 0 : Int64(chance.below(2 * options.drift + 1) - options.drift)
      host.offset = chance.below(1000 * World.second)
      if options.skew > 0 { host.skew = chance.below(options.skew) }
      hosts.append(host)
      // Those that start together do so within a few milliseconds.
      let start =
        number < options.hosts
        ? chance.below(20_000_000) : chance.below(options.seconds * World.second / 2) + World.second
      if mixed == nil { queue.push(.start, at: now + start, host: number) }
    }
    faultsEnd = now + options.seconds * World.second
    if options.onlyJoins { partial.recoveredBy = 0 }
    scheduleFate()
    startClients()
    startWatchers()
    startLibraries()
  }

  /// Runs one seed to its end or to its first violation.
  package static func run(
    _ options: SimulationOptions, pool: MemoryPool = MemoryPool(), trace: Bool = false
  ) -> SimulationReport {
    var world = World(options, pool: pool, trace: trace)
    world.run()
    return world.report
  }

  private mutating func run() {
    let start = now
    if options.restartsCluster { runRestarts() }
    if let mixed { runMixed(mixed) }
    while checker.violation == nil, report.convergence == nil, let event = queue.pop() {
      if event.time > faultsEnd, !isHealing {
        now = faultsEnd
        heal()
        if options.mayLoseMajority { break }
      }
      now = max(now, event.time)
      carryOut(event)
    }
    report.nanoseconds = now - start
    if checker.violation == nil { verifyHistory() }
    report.violation = checker.violation ?? mixed?.orderViolation
    report.elections = checker.elections
    report.traffic = checker.traffic
    report.leader = leader
    if let violation = report.violation { trace.add(now, "", "VIOLATION: \(violation)") }
    report.trace = trace.lines
  }

  mutating func carryOut(_ event: Event) {
    report.events += 1
    let number = Int(event.host)
    switch event.kind {
    case .deliver:
      let datagram = queue.takePayload(event)
      if now < hosts[number].controlPausedUntil { return }
      if now < hosts[number].pausedUntil {
        // It waits in the socket's buffer.
        guard hosts[number].waiting < World.maximumWaiting else {
          report.faults.overflowed += 1
          return
        }
        hosts[number].waiting += 1
        return queue.push(
          datagram: datagram, at: hosts[number].pausedUntil, to: number, from: Int(event.from))
      }
      deliver(datagram, to: number, from: Int(event.from))
    case .wake:
      guard event.time == hosts[number].wake, hosts[number].isUp else { return }
      if now < max(hosts[number].pausedUntil, hosts[number].controlPausedUntil) {
        hosts[number].wake = max(hosts[number].pausedUntil, hosts[number].controlPausedUntil)
        return queue.push(.wake, at: hosts[number].wake, host: number)
      }
      if now < hosts[number].slowUntil, !hosts[number].isLate {
        hosts[number].isLate = true
        hosts[number].wake = now + chance.below(hosts[number].slowness)
        return queue.push(.wake, at: hosts[number].wake, host: number)
      }
      hosts[number].isLate = false
      hosts[number].wake = .max
      hosts[number].waiting = 0
      if hosts[number].machine == nil {
        hosts[number].control!.tick(World.clock(hosts[number].offset, hosts[number].drift, now), &chances[number])
      }
      afterStep(number)
    case .start:
      if isInFailedZone(number) {
        return queue.push(.start, at: now + World.second, host: number, detail: Int(event.detail))
      }
      if hosts[number].control == nil, Int(event.detail) == hosts[number].incarnation { start(number) }
    case .fate: strike(event)
    case .stream: arrive(event)
    case .turn: takeTurn(event)
    case .client: act(event)
    case .disk: runDisk(event)
    case .journal: runJournal(event)
    }
  }

  // MARK: Hosts

  static func address(_ host: Int) -> PeerAddress { PeerAddress(v4: 0x0A00_0000 + UInt32(host) + 1, port: port) }

  /// The host that has this address.
  static func host(_ address: PeerAddress) -> Int? {
    address.v4.map { Int($0) - 0x0A00_0001 }
  }

  mutating func start(_ number: Int) {
    hosts[number].incarnation += 1
    hosts[number].pausedUntil = 0
    hosts[number].waiting = 0
    hosts[number].isDark = false
    hosts[number].pausesInTurn = 0
    (hosts[number].isSignalled, hosts[number].sendBuffer) = (false, SendBuffer())
    chances[number] = Chance(seed: chance.next())
    let drawn = chance.drawID()
    var identity = NodeIdentity(
      id: identity(number, drawn), name: "n\(number)", clusterName: hosts[number].clusterName ?? "kvd",
      http: PeerAddress(v4: 0x0A00_0000 + UInt32(number) + 1, port: 3000))
    // A leader with zones waits until a newcomer has described itself, as every real node does.
    if !options.zones.isEmpty { (identity.zone, identity.version) = (options.zones[number], "0.0.0") }
    if options.hasJournals || mixed != nil { identity.version = "0.0.0" }
    if mixed != nil { (identity.memory, identity.evicts) = (UInt32(options.memory >> 20), options.eviction == .lru) }
    if hosts[number].incarnation > 1 { report.faults.restarts += 1 }
    if hosts[number].incarnation == 1, number >= options.hosts {
      report.faults.joins += 1
      if isJoining { report.faults.joinsInJoins += 1 }
    }
    var settings = options.settings
    settings.expect = hosts[number].expect ?? settings.expect
    hosts[number].control = ControlPlane(
      identity, settings: settings, key: key, now: hosts[number].clock(now), wall: wall(number))
    hosts[number].isUp = true
    if let saved = hosts[number].saved { hosts[number].control!.offer(saved, now: hosts[number].clock(now)) }
    if options.namesAll { hideNames(number) }
    if options.cores > 0 {
      let disk = hosts[number].disk.map { DiskDriver($0, identity, options) }
      let inventory: OpenedDisk? = disk?.open(hosts[number].disk!, now: now)
      let node = Node(
        hosts[number].control!, settings: options.node, disk: inventory, seed: chances[number].next(),
        now: hosts[number].clock(now))
      hosts[number].machine = Machine(node, disk: disk, options, key: key, wall: wall(number), pool: pool)
      for core in 0..<options.cores { wake(number, core, at: now + 1_000) }
      if disk?.hasEvents == true { wakeDisk(number, at: now) }
    }
    checker.started(number, identity.id)
    trace.add(now, name(number), "starts as \(identity.id.short)")
    afterStep(number)
  }

  /// Starts a node with a list of names that have no addresses yet: name servers fail while nodes are replaced, too.
  private mutating func hideNames(_ number: Int) {
    let names = [UnresolvedName(name: "kvd", reason: nil)]
    hosts[number].control!.setJoin(JoinList([], unresolved: names), now: hosts[number].clock(now))
    let time = chances[number].permille(500) ? 0 : chances[number].below(4 * World.second)
    queue.push(.fate, at: now + time, host: number, detail: Stroke.name.rawValue)
  }

  /// The names stand for all hosts.
  mutating func tellNames(_ number: Int) {
    let places = hosts.indices.map { JoinList.Place(World.address($0), isOwn: $0 == number) }
    hosts[number].control?.setJoin(JoinList(places), now: hosts[number].clock(now))
  }

  /// Every process is another node ★, but for a planted bug.
  private mutating func identity(_ number: Int, _ drawn: (high: UInt64, low: UInt64)) -> NodeID {
    let fresh = NodeID(high: drawn.high, low: drawn.low).withTimeoutScale(1 + Int(drawn.low % options.timeoutScale))
    #if DEBUG
      if options.replicationMutation == .keepsIdentity {
        if hosts[number].incarnation == 1 { firstIDs[number] = fresh }
        return firstIDs[number] ?? fresh
      }
    #endif
    return fresh
  }

  /// Ends the node on a host, with all it knew.
  mutating func stop(_ number: Int, silently: Bool = false) {
    hosts[number].control = nil
    hosts[number].machine = nil
    (hosts[number].isDark, hosts[number].stoppedAt) = (silently, now)
    dropPipes(of: number, silently: silently)
    hosts[number].isUp = false
    hosts[number].wake = .max
    hosts[number].pausedUntil = 0
    checker.stopped(number, now)
  }

  /// A host and its incarnation, for the trace.
  func name(_ number: Int) -> String { "n\(number).\(hosts[number].incarnation)" }

  private mutating func deliver(_ datagram: [UInt8], to number: Int, from: Int) {
    guard hosts[number].isUp, hosts[number].machine?.isStopping != true else { return }
    let clock = World.clock(hosts[number].offset, hosts[number].drift, now)
    let control = hosts[number].control!
    let isListening: Bool = hosts[number].machine?.node.isListening ?? true
    let isHostile = isListening && (options.isHostile || hosts[number].incarnation > 1)
    let before = isHostile ? control.ignored : IgnoredDatagrams()
    if isListening, !control.hasCluster { checker.heard(datagram, number, key, now) }
    if let node = hosts[number].machine?.node {
      datagram.withUnsafeBytes { node.receive($0, from: World.address(from), now: clock) }
    } else {
      control.receive(datagram, from: World.address(from), clock, &chances[number])
    }
    if isHostile, control.restart == nil {
      checker.delivered(
        datagram, number, control.id, control.ignored, before: before, isOutsiders: from == hosts.count, key, now)
    }
    afterStep(number)
  }

  /// Carries out what a node wants, looks at it, and sets its alarm.
  mutating func afterStep(_ number: Int) {
    let machine = hosts[number].machine
    if let machine { tickNode(number, machine) }
    if !ambushes.isEmpty { watchAmbushes(number) }
    let control = hosts[number].control!
    swap(&scratch, &control.effects)
    var restart: RestartReason?
    var hasChanged = false
    // Taken from the end, so that none is copied.
    if scratch.count > 1 { scratch.reverse() }
    while let effect = scratch.popLast() {
      switch effect {
      case .send(let address, let datagram):
        checker.sent(datagram, number)
        if let to = World.host(address), hosts.indices.contains(to) { send(datagram, from: number, to: to) }
      case .broadcast(let datagram):
        // The network makes as many of it as there are hosts; the sender makes one.
        checker.sent(datagram, number)
        checker.views[number].beacons += 1
        broadcast(datagram, from: number)
      case .event(let event):
        note(event, number)
        if case .lease(true) = event { hasChanged = true }
      case .topologyChanged: hasChanged = true
      case .restart(let reason): restart = reason
      }
    }
    checker.look(at: number, hosts, hasChanged: hasChanged, now)
    if hasChanged, options.losesZones, control.standing.role == .leader { checkSpread(number) }
    if let machine {
      carryOutNode(number, machine)
    } else if let restart {
      return end(number, restart)
    } else if hasChanged {
      runCoreStub(number, control)
    }
    let deadline = machine?.node.deadline ?? control.deadline
    let wake = max(World.time(hosts[number].offset, hosts[number].drift, deadline), now + 1)
    if wake < hosts[number].wake {
      hosts[number].wake = wake
      queue.push(.wake, at: wake, host: number)
    }
  }

  private mutating func runCoreStub(_ number: Int, _ control: ControlPlane) {
    guard let topology: Topology = control.topology else { return }
    let requests: [PartitionRequest] = CoreStub.requests(of: control.id, in: topology)
    for request in requests {
      // An owner stops accepting writes before it asks for a handover.
      if case .handOver = request.change { checker.views[number].owned.remove(Int(request.partition.rawValue)) }
    }
    control.setPartitionRequests(requests, now: hosts[number].clock(now))
  }

  /// A node that stopped by itself is gone, or begins anew.
  mutating func end(_ number: Int, _ reason: RestartReason) {
    stop(number)
    if let mixed { return noteExit(of: number, mixed) }
    if reason == .left, isHealing || options.partialFault != nil || options.restartsCluster || chance.permille(300) {
      hosts[number].isRetired = true
      return
    }
    queue.push(.start, at: now + chance.below(100_000_000), host: number, detail: hosts[number].incarnation)
  }

  private mutating func note(_ event: ClusterEvent, _ number: Int) {
    checker.event(event, number, hosts[number].control!, now)
    checkEvent(event, number)
    guard trace.isOn else { return }
    let words = Trace.words(event) { checker.name(of: $0) }
    trace.add(now, name(number), words)
  }
}
