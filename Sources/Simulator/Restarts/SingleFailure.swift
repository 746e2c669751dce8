import Basics
import KVClientCore
import Node
import Topology
import Wire

extension SimulationOptions {
  /// One node crashes while the only other holder of a write is paused. The last host is unused.
  package static func singleFailure(_ seed: UInt64) -> SimulationOptions {
    var chance: Chance = Chance(seed: seed ^ 0x51F0)
    var options: SimulationOptions = calmWhole(hosts: chance.pick([4, 6, 6]), seconds: 100_000, clients: 0, seed: seed)
    (options.restartsCluster, options.failsOneNode, options.mayLoseMajority) = (true, true, true)
    options.settings = .init()
    options.settings.copies = chance.pick([2, 3])
    if chance.permille(500) { options.settings.evictAfter = 3 * World.second }
    (options.hasJournals, options.node.snapshotInterval) = (true, chance.pick([nil, 60_000]))
    return options
  }
}

// The write must survive, however often the crashed node fails again, and whichever nodes restart in an orderly way.
extension World {
  /// What has happened to the cluster just before the write.
  private enum Prelude: CaseIterable {
    case nothing, restartOnHungDisk, restartOfAllOnHungDisk, restartAfterEviction, clone
  }
  /// What happens during the pause.
  private enum Sequel: CaseIterable { case crashOfVictim, stopOfVictim, pauseOfVictim, stopOfOther, stopOfAll }

  mutating func runSingleFailure() {
    startCluster(withDiskFault: false)
    let first: Int = chance.below(members.count)
    let order: [Int] = members.map { ($0 + first) % members.count }
    let (victim, paused, others): (Int, Int, [Int]) = (order[0], order[1], Array(order[2...]))
    require("the cluster takes no write") { $0.call(victim, "PUT", "/first", body: []).map { $0 < 300 } == true }
    advance(2000)
    run(chance.pick(Prelude.allCases), victim: victim, paused: paused, other: others[0])
    guard let path: String = findKey(heldBy: [victim, paused]) else { return }

    let cut: Int = network.begin(order[..<2].flatMap { holder in others.map { (holder, $0) } }, .all)
    let isConfirmed: Bool = call(victim, "PUT", path + "?timeout=100ms", body: Array("new".utf8)) == 200
    crash(victim)
    hosts[victim].disk!.repair()
    let resumption: UInt64 = now + chance.duration([20_000, 60_000, 120_000])
    // A node that is cut off instead knows that it has no leader.
    let rest: [Int] = chance.permille(300) ? others + [victim] : []
    let isolation: Int = network.begin(rest.flatMap { [(paused, $0), ($0, paused)] }, .all)
    if rest.isEmpty { hosts[paused].pausedUntil = resumption }
    trace.add(now, name(paused), rest.isEmpty ? "pauses" : "is cut off")
    advance(chance.below(1000))
    network.end(cut)
    for _ in 0...chance.below(4) where now < resumption {
      supervise(for: chance.duration([500, 2000, 10_000]))
      run(chance.pick(Sequel.allCases), victim: victim, others: others, until: resumption)
    }
    supervise(for: resumption - min(now, resumption))
    network.end(isolation)

    var response: HTTPResponse?
    require("the key is unavailable") { world in
      world.supervise(for: World.second / 2)
      response = world.request(others[0], "GET", path + "?read=linearizable&timeout=300ms")
      return response?.status ?? 500 < 500
    }
    if isConfirmed, let response, response.body != Array("new".utf8) {
      checker.violate(.keepsConfirmedWrites, "\(path) has lost its last value", now)
    }
    awaitReadiness()
  }

  private mutating func awaitReadiness() {
    require("the nodes are not ready") { world in
      world.supervise(for: World.second / 10)
      return world.members.allSatisfy(world.isReady)
    }
  }

  private mutating func run(_ prelude: Prelude, victim: Int, paused: Int, other: Int) {
    trace.add(now, "", "prelude: \(prelude)")
    let stopped: [Int] =
      switch prelude {
      case .nothing: []
      case .restartOnHungDisk: [victim]
      case .restartOfAllOnHungDisk: Array(members)
      case .restartAfterEviction: members.filter { $0 != other }
      case .clone: [other]
      }
    if prelude == .restartAfterEviction {
      hosts[other].pausedUntil = now + 25 * World.second
      advance(6000)
    }
    for number in stopped { signal(number) }
    require("the nodes do not stop") { world in stopped.allSatisfy { !world.hosts[$0].isUp } }
    if prelude == .clone { hosts[other].disk = hosts[paused].disk!.clone() }
    for number in stopped { start(number) }
    guard [.restartOnHungDisk, .restartOfAllOnHungDisk].contains(prelude) else {
      supervise(for: hosts[other].pausedUntil - min(now, hosts[other].pausedUntil))
      return awaitReadiness()
    }
    // The journal has been read by then, and keeps its seal.
    require("n\(victim) finds no cluster") { $0.hosts[victim].control?.hasCluster == true }
    hosts[victim].disk!.hung = now..<(.max / 2)
  }

  private mutating func run(_ sequel: Sequel, victim: Int, others: [Int], until end: UInt64) {
    trace.add(now, "", "sequel: \(sequel)")
    let stopped: [Int]
    switch sequel {
    case .crashOfVictim: return crash(victim)
    case .pauseOfVictim:
      hosts[victim].pausedUntil = now + chance.duration([10_000])
      return advance((hosts[victim].pausedUntil - now) / 1_000_000 + 1)
    case .stopOfVictim: stopped = [victim]
    case .stopOfOther: stopped = [chance.pick(others)]
    case .stopOfAll: stopped = others + [victim]
    }
    let processes: [(host: Int, id: NodeID?)] = stopped.map { ($0, hosts[$0].control?.id) }
    for number in stopped { signal(number) }
    _ = wait(seconds: 200) { world in
      world.now >= end || processes.allSatisfy { $0.id == nil || world.hosts[$0.host].control?.id != $0.id }
    }
  }

  /// Lets time pass, and restarts the processes that have ended.
  private mutating func supervise(for duration: UInt64) {
    let end: UInt64 = now + duration
    while isRunning, now < end {
      for number in members where !hosts[number].isUp { start(number) }
      advance(100)
    }
  }

  /// Writes keys until one is owned by one of two hosts, and has a copy on the other.
  private mutating func findKey(heldBy pair: [Int]) -> String? {
    var path: String?
    require("\(pair.map(name)) share no partition") { world in
      world.restarts.writes += 1
      let candidate: String = "/key\(world.restarts.writes)"
      guard let tag: String = world.request(pair[1], "PUT", candidate + "?timeout=300ms", body: [])?["etag"],
        let revision: Revision = Revision(tag: tag), let topology: Topology = world.hosts[pair[1]].control?.topology
      else { return false }
      let entry: PartitionEntry = topology.partitions[Int(revision.partition.rawValue)]
      let slots: [MemberSlot] = pair.compactMap { world.hosts[$0].control.flatMap { topology.slot(of: $0.id) } }
      if slots.count(where: entry.synced.contains) == 2, slots.contains(where: { $0 == entry.owner }) {
        path = candidate
      }
      return path != nil
    }
    return path
  }
}
