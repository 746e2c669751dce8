import Basics
import ControlPlane
import Topology
import Wire

/// The state of a run with one partial fault. The cluster settles, the fault lasts for longer than `evictAfter`, and
/// then it ends. All timeouts have their defaults.
package struct PartialFault: Sendable {
  /// What goes wrong.
  package enum Kind: String, CaseIterable, Sendable {
    /// One node's TCP connections to the others pass nothing, in one direction or both.
    case blockedTCP = "blocked TCP"
    /// The same for two of five nodes. Some partitions lose the majority of their copies.
    case twoBlocked = "blocked TCP at two nodes"
    /// One node's TCP connections pass small segments only.
    case blackHole = "MTU black hole"
    /// Two nodes cannot reach each other, at all or by TCP.
    case pairCut = "cut between two nodes"
    /// The same with one copy per partition, so that neither node can be taken out of service.
    case unreplicatedCut = "cut between two nodes without replicas"
    case zoneCut = "cut between two zones"
    /// The same without zones, so that either group has most copies of some partitions. Other nodes reach both.
    case groupCut = "cut between two groups"
    /// The leader cannot reach two of its four followers, which the others can.
    case leaderCut = "cut between the leader and two followers"
    case stuckCore = "stuck core"
    /// The leader loses one follower, and after `evictAfter` the other one.
    case creepingIsolation = "creeping isolation"
    /// TCP is blocked for a few seconds again and again.
    case flapping = "flapping node"
    /// The long values of one key take longer than a request's timeout to cross a link.
    case slowLinks = "slow links"
    /// One node sends so slowly that a single ordinary value outlasts a request's timeout.
    case slowNode = "slow node"
    /// The same for two of three nodes, so that no failover helps.
    case twoSlowNodes = "two slow nodes"
    /// One node loses 30 % of its TCP segments, or of all its packets.
    case lossyNode = "lossy node"
    /// Every node is late with everything.
    case overload = "overload"
    /// All nodes are told to stop, after one has crashed or was cut off.
    case stop = "stop of all nodes"
    /// A cut between two of three nodes takes one out of service, and then the other two are told to stop.
    case handOver = "stop of the ready nodes"
    /// One of three nodes is cut off, and then another one is told to stop.
    case departure = "departure beside a silent node"
    /// A node is cut off until the synced sets have shrunk. As it returns, its group is cut off from another one.
    case lateGroupCut = "cut between two groups after an outage"
  }

  enum Phase: Equatable {
    case settling
    case active(since: UInt64)
    case over
  }

  var phase = Phase.settling
  /// The fault of links that the mixed mode has injected.
  var injected: Kind?
  /// The host at fault, if the fault is one host's.
  var culprit: Int?
  /// The only host that is not slow, if two are.
  var fastHost: Int?
  /// From when requests through ready nodes must succeed.
  var recoveredBy = UInt64.max
  /// The partitions that have lost the majority of their copies.
  var excused: Set<Int> = []
  /// The network partition of a fault that changes, and the time of its next step.
  var cut: Int?
  var nextStep = UInt64.max
  /// How often a member has been marked down since the fault began.
  var failovers = 0
  /// How long a flapping node works between its failures.
  var calmSeconds: UInt64 = 0
  /// How many nodes reach both sides of a cut between groups.
  var bridges = 0
  /// Whether a lossy node loses datagrams too.
  var losesDatagrams = false
  /// Of a run that stops all nodes.
  var stoppedBy = UInt64.max

  /// How long a failover may take.
  static var failover: UInt64 { 5 * World.second }
  /// The largest segment that passes a black hole.
  static var segmentLimit: Int { 1400 }
  /// Nanoseconds per byte on a slow link, and what its sender's kernel buffers, in proportion to the shorter values.
  static var slowByte: UInt64 { 25_000 }
  static var slowBuffer: Int { 4 << 10 }
  /// Nanoseconds per byte that a slow node sends, and the size of the values that it cannot keep up with.
  static var slowNodeByte: UInt64 { 250_000 }
  static var slowNodeValue: Int { 24_000 }
  /// Per mille of a lossy node's packets.
  static var lossRate: Int { 300 }
}

extension SimulationOptions {
  /// Whole nodes with default settings, and one partial fault that outlasts `evictAfter`. In one seed of fifty it also
  /// outlasts `abandonAfter`.
  package static func partialFaults(_ seed: UInt64, kind chosen: PartialFault.Kind? = nil) -> SimulationOptions {
    var chance = Chance(seed: seed ^ 0xFA17)
    let drawn = PartialFault.Kind.allCases[chance.below(PartialFault.Kind.allCases.count)]
    let kind = chosen ?? drawn
    var options = calmWhole(hosts: [3, 3, 4, 5][chance.below(4)], seconds: 45, clients: 3, seed: seed)
    options.settings = ClusterSettings()
    options.partialFault = kind
    options.cores = kind == .stuckCore || chance.permille(200) ? 2 : 1
    options.delay = chance.permille(500) ? 200...2000 : 50...500
    (options.keys, options.think) = (20, 60)
    switch kind {
    case .zoneCut:
      options.zones = ["abc", "aabbcc", "abcabc"][chance.below(3)].map(String.init)
      options.hosts = options.zones.count
    case .leaderCut, .twoBlocked: options.hosts = 5
    case .groupCut, .lateGroupCut: options.hosts = [5, 5, 6, 7][chance.below(4)]
    case .handOver: (options.hosts, options.seconds) = (3, 70)
    case .creepingIsolation, .departure: (options.hosts, options.seconds) = (3, 55)
    case .blackHole: options.longValues = 200
    case .unreplicatedCut: options.settings.copies = 1
    case .slowLinks:
      (options.hosts, options.clients, options.longValues) = (3, 6, 300)
      if chance.permille(700) { options.limits.linkChunk = PartialFault.slowBuffer }
      // The values are a hundredth of the longest ones, and so are the rates.
      options.limits.linkMinimumRate /= 100
    case .slowNode: options.clients = 6
    case .twoSlowNodes: (options.hosts, options.clients, options.seconds) = (3, 6, 70)
    case .flapping: options.seconds = 70
    default: break
    }
    let brief: [PartialFault.Kind] = [.stop, .handOver, .flapping, .slowLinks, .slowNode, .twoSlowNodes, .overload]
    if chance.below(50) == 0, !brief.contains(kind) {
      (options.seconds, options.think) = (630, 400)
    }
    options.settings.expect = options.hosts
    return options
  }
}

extension World {
  /// Called ten times a second until the faults end.
  mutating func advancePartialFault(_ kind: PartialFault.Kind) {
    switch partial.phase {
    case .settling:
      guard let leader, hosts[leader].control!.isWritten == true, checker.missing(core, hosts, now) == nil,
        hosts.indices.allSatisfy({ isReady($0) }), chance.permille(300)
      else { return }
      partial.phase = .active(since: now)
      partial.recoveredBy = now + PartialFault.failover
      report.faults.partialFaults += 1
      begin(kind, leader: leader)
      trace.add(now, "", "\(kind.rawValue) begins" + (partial.culprit.map { " at n\($0)" } ?? ""))
    case .active:
      if now >= partial.nextStep { step(kind) }
      if partial.stoppedBy != .max { watchStop(kind) } else if kind != .stop { checkProbes(kind) }
    case .over: break
    }
  }

  /// Ends what `heal` does not know of.
  mutating func endPartialFault() {
    if partial.phase == .settling { checker.violate(.converges, "the cluster never settled", now) }
    partial.phase = .over
    partial.recoveredBy = .max
    for number in hosts.indices {
      guard let core = hosts[number].stuckCore else { continue }
      hosts[number].stuckCore = nil
      if hosts[number].machine != nil { wake(number, core, at: now) }
    }
  }

  private func links(_ some: [Int], _ others: [Int]) -> [(from: Int, to: Int)] {
    some.flatMap { one in others.filter { $0 != one }.flatMap { [(from: one, to: $0), (from: $0, to: one)] } }
  }

  private mutating func begin(_ kind: PartialFault.Kind, leader: Int) {
    let all = Array(hosts.indices)
    let victim = victim()
    var followers = all.filter { $0 != leader }
    followers.swapAt(0, chance.below(followers.count))
    switch kind {
    case .blockedTCP:
      partial.culprit = victim
      let direction = chance.below(4)
      let blocked = links([victim], all).filter { direction > 1 || ($0.from == victim) == (direction == 0) }
      _ = network.begin(blocked, .streams)
    case .twoBlocked:
      let victims = [victim, (victim + 1 + chance.below(all.count - 1)) % all.count]
      _ = network.begin(links(victims, all), .streams)
      let topology = hosts[leader].control!.topology!
      let slots = victims.map { topology.slot(of: hosts[$0].control!.id)! }
      partial.excused = Set((0..<partitionCount).filter { slots.allSatisfy(topology.partitions[$0].synced.contains) })
    case .blackHole, .slowNode:
      // It is a fault only once a large segment is sent.
      (partial.culprit, partial.recoveredBy) = (victim, .max)
    case .twoSlowNodes: (partial.fastHost, partial.recoveredBy) = (victim, .max)
    case .lossyNode:
      // It is a fault only once a request fails.
      (partial.culprit, partial.recoveredBy, partial.losesDatagrams) = (victim, .max, chance.permille(500))
    case .pairCut, .unreplicatedCut, .handOver:
      if kind == .handOver { partial.nextStep = now + (6 + chance.below(35)) * World.second }
      let other = (victim + 1 + chance.below(all.count - 1)) % all.count
      _ = network.begin(links([victim], [other]), chance.permille(500) ? .all : .streams)
    case .zoneCut:
      let spared = options.zones[victim]
      let zones = ["a", "b", "c"].filter { $0 != spared }.map { zone in all.filter { options.zones[$0] == zone } }
      _ = network.begin(links(zones[0], zones[1]))
    case .groupCut: cutGroups(startingAt: victim)
    case .lateGroupCut:
      (partial.culprit, partial.recoveredBy) = (victim, .max)
      partial.cut = network.begin(links([victim], all))
      partial.nextStep = now + World.second + chance.below(3 * World.second)
    case .leaderCut: _ = network.begin(links([leader], Array(followers.prefix(2))))
    case .stuckCore:
      let core = chance.permille(250) ? 0 : 1
      (partial.culprit, hosts[victim].stuckCore) = (victim, core)
      if core == 0 { hosts[victim].controlPausedUntil = faultsEnd }
    case .creepingIsolation:
      _ = network.begin(links([leader], [followers[0]]))
      partial.culprit = leader
      partial.nextStep = now + options.settings.evictAfter + 6 * World.second
    case .departure:
      _ = network.begin(links([victim], all), chance.permille(500) ? .all : .streams)
      (partial.culprit, partial.nextStep) = (victim, now + (5 + chance.below(10)) * World.second)
    case .flapping:
      (partial.culprit, partial.nextStep, partial.calmSeconds) = (victim, now, chance.permille(500) ? 4 : 8)
    case .slowLinks:
      // With the default chunk size the values are sent whole, as to a node of 0.3.0, and delay other requests.
      partial.recoveredBy = options.limits.linkChunk == PartialFault.slowBuffer ? now : .max
      partial.excused = [workload.keys[0].partition]
    case .overload:
      partial.recoveredBy = .max
      for number in all { (hosts[number].slowUntil, hosts[number].slowness) = (faultsEnd, 60_000_000) }
    case .stop:
      (partial.culprit, partial.recoveredBy) = (victim, .max)
      partial.nextStep = now + chance.below(4 * World.second)
      if chance.permille(500) { stop(victim) } else { partial.cut = network.begin(links([victim], all)) }
    }
  }

  /// Cuts the links between two groups of two or more hosts. At least one other host reaches both.
  private mutating func cutGroups(startingAt first: Int) {
    let size = 2 + chance.below(hosts.count - 4)
    let otherSize = 2 + chance.below(hosts.count - size - 2)
    let order = hosts.indices.map { ($0 + first) % hosts.count }
    partial.bridges = hosts.count - size - otherSize
    _ = network.begin(
      links(Array(order.prefix(size)), Array(order.suffix(otherSize))), chance.permille(500) ? .all : .streams)
  }

  private mutating func step(_ kind: PartialFault.Kind) {
    partial.nextStep = .max
    let all = Array(hosts.indices)
    let culprit = partial.culprit ?? all.first { !isReady($0) } ?? 0
    switch kind {
    case .creepingIsolation:
      trace.add(now, "", "n\(culprit) is cut off completely")
      _ = network.begin(links([culprit], all))
      partial.recoveredBy = now + PartialFault.failover
    case .lateGroupCut:
      trace.add(now, "", "n\(culprit) returns, and the cut begins")
      network.end(partial.cut!)
      cutGroups(startingAt: culprit)
      partial.recoveredBy = now + PartialFault.failover
    case .departure:
      let number = (culprit + 1 + chance.below(2)) % all.count
      trace.add(now, name(number), "is told to stop")
      hosts[number].machine!.node.leave(now: hosts[number].clock(now))
      afterStep(number)
    case .flapping:
      if let cut = partial.cut {
        network.end(cut)
        (partial.cut, partial.nextStep) = (nil, now + partial.calmSeconds * World.second)
      } else {
        partial.cut = network.begin(links([culprit], all), .streams)
        (partial.recoveredBy, partial.nextStep) = (now + PartialFault.failover, now + 4 * World.second)
      }
    default:
      trace.add(now, "", "all nodes but n\(culprit) are told to stop")
      (partial.culprit, partial.recoveredBy) = (culprit, .max)
      for number in all where hosts[number].isUp && number != culprit {
        hosts[number].machine!.node.leave(now: hosts[number].clock(now))
        afterStep(number)
      }
      // A node that is merely silent may still come back and take the data over.
      partial.stoppedBy = now + 10 * World.second + (partial.cut == nil ? 0 : options.settings.evictAfter)
      if kind == .handOver { partial.stoppedBy += 10 * World.second }
    }
  }

  /// All nodes but the culprit must stop in time. If that one is running, it must have all the data by then.
  private mutating func watchStop(_ kind: PartialFault.Kind) {
    guard let first = hosts.indices.first(where: { hosts[$0].isUp && $0 != partial.culprit }) else {
      trace.add(now, "", "the nodes have stopped")
      guard kind == .handOver else {
        report.convergence = 0
        return
      }
      let heir = hosts[partial.culprit!].control!
      let slot = heir.topology?.slot(of: heir.id)
      if heir.topology?.partitions.allSatisfy({ slot.map($0.synced.contains) == true }) != true {
        checker.violate(.stops, "\(name(partial.culprit!)) stays, but has not received the data", now)
      }
      partial.phase = .over
      faultsEnd = now
      return
    }
    if now > partial.stoppedBy { checker.violate(.stops, "\(name(first)) is still running", now) }
  }

  // MARK: The network

  /// Whether a fault of this kind is in force.
  func suffers(_ kind: PartialFault.Kind) -> Bool {
    guard options.partialFault == kind, case .active = partial.phase else { return partial.injected == kind }
    return true
  }

  /// Bytes that a sender's kernel takes before the process has to wait.
  var sendBuffer: Int { suffers(.slowLinks) ? PartialFault.slowBuffer : Pipe.buffer }

  /// Whether a host's sends arrive in small segments.
  func isSlow(_ host: Int) -> Bool {
    suffers(.slowLinks) || suffers(.slowNode) && host == partial.culprit
      || suffers(.twoSlowNodes) && host != partial.fastHost
  }

  /// When a segment arrives that a sound link would deliver at `time`. A slow node is at fault once it is 4 s behind.
  mutating func arrival(of count: Int, from: Int, to: Int, at time: UInt64) -> UInt64 {
    guard from >= 0, to >= 0, isSlow(from) else { return time }
    if suffers(.slowLinks) { return time + UInt64(count) * PartialFault.slowByte }
    let arrival = time + UInt64(count) * PartialFault.slowNodeByte
    if suffers(.slowNode), arrival > now + 4 * World.second {
      partial.recoveredBy = min(partial.recoveredBy, now + PartialFault.failover)
    }
    return arrival
  }

  /// Whether a lossy node loses a packet between two hosts.
  mutating func losesPacket(from: Int, to: Int) -> Bool {
    suffers(.lossyNode) && from >= 0 && to >= 0 && (from == partial.culprit || to == partial.culprit)
      && chance.permille(PartialFault.lossRate)
  }

  /// Whether a black hole swallows a segment between two hosts. The first one starts the clock.
  mutating func swallows(_ count: Int, from: Int, to: Int) -> Bool {
    guard suffers(.blackHole), count > PartialFault.segmentLimit, from >= 0, to >= 0,
      from == partial.culprit || to == partial.culprit
    else { return false }
    partial.recoveredBy = min(partial.recoveredBy, now + PartialFault.failover)
    return true
  }
}
