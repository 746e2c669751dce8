import Basics
import KVClientCore
import Node
import Wire

extension SimulationOptions {
  /// A minority is cut off while the machines of the majority are paused, and returns with a later time. The last host
  /// is unused.
  package static func missedPause(_ seed: UInt64) -> SimulationOptions {
    var chance: Chance = Chance(seed: seed ^ 0x71AE)
    var options: SimulationOptions = calmWhole(
      hosts: chance.permille(500) ? 4 : 6, seconds: 100_000, clients: 0, seed: seed)
    (options.restartsCluster, options.pausesMajority, options.mayLoseMajority) = (true, true, true)
    options.settings = .init()
    (options.hasJournals, options.node.snapshotInterval) = (chance.permille(800), nil)
    options.loss = chance.permille(300) ? 20 : 0
    return options
  }
}

// A lock that the majority grants after its pause must last as long as promised, however the minority returns.
extension World {
  /// What happens before the network heals.
  private enum Sequel: CaseIterable { case nothing, mistakenRecovery, crashOfSome, crashOfMajority, crashOfAll }

  /// In milliseconds: the lock's time to live, and the error that journals, drift and the requests themselves may add.
  private static let lockLife: Int = 200_000
  private static let lockTolerance: Int = 2000

  mutating func runMissedPause() {
    for number in hosts.indices {
      // The pause is subtracted from this.
      hosts[number].offset += 60 * World.second
      if !options.hasJournals { hosts[number].disk = nil }
    }
    startCluster(withDiskFault: false)
    let first: Int = chance.below(members.count)
    let order: [Int] = members.map { ($0 + first) % members.count }
    let size: Int = 1 + chance.below(order.count / 2)
    let (minority, majority): ([Int], [Int]) = (Array(order[..<size]), Array(order[size...]))
    let sequel: Sequel = chance.pick(options.hasJournals ? Sequel.allCases : [.nothing, .mistakenRecovery])
    advance(3000)
    require("the cluster takes no write") { $0.call(first, "PUT", "/key?w=all", body: []).map { $0 < 300 } == true }
    advance(1000)

    // A minority that still hears the others follows their log, but gets no lease.
    let hears: Bool = sequel != .mistakenRecovery && chance.permille(400)
    let links: [(from: Int, to: Int)] = minority.flatMap { one in
      majority.flatMap { [(one, $0)] + (hears ? [] : [($0, one)]) }
    }
    let cut: Int = network.begin(links, .all)
    advance(chance.below(chance.permille(500) ? 300 : 5000))
    let pause: UInt64 = 8000 + chance.below(20_000)
    for number in majority { suspend(number, for: pause * 1_000_000, stopsClock: true) }
    advance(pause)
    checker.allowsSplit = sequel == .mistakenRecovery
    if sequel == .mistakenRecovery { giveUp(majority, at: minority) }

    let lock: (path: String, expiry: UInt64) = takeLock(at: majority[0])
    advance(chance.below(chance.permille(500) ? 20 : 3000))
    let victims: [Int] =
      switch sequel {
      case .nothing, .mistakenRecovery: []
      case .crashOfSome: Array(majority[...chance.below(majority.count - 1)])
      case .crashOfMajority: majority
      case .crashOfAll: order
      }
    for number in victims {
      cutPower(number)
      hosts[number].disk!.repair()
    }
    advance(chance.below(500))
    network.end(cut)
    trace.add(now, "", "the network heals after \(sequel)")
    for number in victims { revive(number, within: chance.permille(500) ? 20_000_000 : 3 * World.second) }
    advance(3000)
    for number in majority { checkLock(lock, at: number) }
    if sequel == .mistakenRecovery { restartEmpty(minority) }
    require("the nodes are not ready") { order.allSatisfy($0.isReady) }
    for number in order { checkLock(lock, at: number) }
  }

  /// Tries one lock after another, since a request that fails may have been applied.
  mutating func takeLock(at number: Int) -> (path: String, expiry: UInt64) {
    let query: String = "?timeout=300ms&ttl=\(Self.lockLife)ms" + (options.hasJournals ? "&sync=true" : "")
    var lock: (path: String, expiry: UInt64) = ("", 0)
    require("the majority grants no lock") { world in
      world.restarts.writes += 1
      lock = ("/lock\(world.restarts.writes)", world.now + UInt64(Self.lockLife) * 1_000_000)
      return world.call(number, "PUT", lock.path + query, body: []) == 201
    }
    return lock
  }

  mutating func checkLock(_ lock: (path: String, expiry: UInt64), at number: Int) {
    var response: HTTPResponse?
    require("n\(number) does not serve the lock") { world in
      response = world.request(number, "GET", lock.path + "?read=linearizable&timeout=300ms")
      return response?.status ?? 500 < 500
    }
    let left: Int = response?["kvd-ttl"].flatMap { Int($0.dropLast(2)) } ?? 0
    let promised: Int = (Int(lock.expiry) - Int(now)) / 1_000_000
    guard isRunning, abs(left - promised) > Self.lockTolerance else { return }
    fail(.timesToLive, "a lock has \(left) ms left at n\(number), and should have \(promised)")
  }

  /// Repeats an attempt until it has succeeded once.
  mutating func require(_ failure: String, until attempt: (inout World) -> Bool) {
    var hasSucceeded: Bool = false
    _ = wait(seconds: 60) { world in
      hasSucceeded = hasSucceeded || attempt(&world)
      return hasSucceeded
    }
    if !hasSucceeded { fail(.recoversUnaided, failure) }
  }

  /// After a split, the checker reports only the promise for that case.
  private mutating func fail(_ invariant: Violation.Invariant, _ detail: String) {
    checker.violate(checker.allowsSplit ? .survivesSplit : invariant, detail, now)
  }
}
