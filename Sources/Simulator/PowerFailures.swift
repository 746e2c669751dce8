import Basics
import Journal
import Topology
import Wire

/// What the users of a cluster with journals were promised about one key. Its values count up, and 0 stands for none.
struct PromisedKey {
  /// The value that must survive, and later ones that may, with the time at which each was acknowledged.
  var saved = 0
  var later: [(value: Int, time: UInt64)] = []

  /// Writes that were acknowledged before a time must survive.
  mutating func promise(before time: UInt64) {
    guard let index = later.lastIndex(where: { $0.time < time }) else { return }
    saved = later[index].value
    later.removeFirst(index + 1)
  }
}

extension SimulationOptions {
  /// Clusters with journals and without snapshots lose power, stop and restart, on disks that fail or get damaged.
  package static func powerFailures(_ seed: UInt64) -> SimulationOptions {
    var options = restarts(seed)
    (options.hasJournals, options.node.snapshotInterval) = (true, nil)
    return options
  }
}

// A run that checks the promises of `--data-dir`.
extension World {
  mutating func runPowerFailures() {
    restarts.keys = Array(repeating: PromisedKey(), count: 24)
    startWithJournals(members)
    for _ in 0..<3 where isRunning {
      let victim = hosts[chance.below(members.count)].disk!
      if chance.permille(300) { victim.failingSyncs = 1 }
      overwriteKeys(milliseconds: 1200 + chance.below(2000))
      switch chance.below(members.count >= 3 ? 6 : 2) {
      case 0: stopInAnyOrder()
      case 1:
        victim.operationsLeft = 1 + chance.below(20)
        overwriteKeys(milliseconds: 500)
        losePower(members)
      case 2: losePower(members.dropFirst(members.count / 2))
      case 3:
        // Synced writes must not wait for a minority of the disks.
        victim.hung = now..<now + 60 * World.second
        overwriteKeys(milliseconds: 1500, mustSucceed: true)
        losePower(members)
      default: loseDisk()
      }
      for host in hosts { host.disk!.repair() }
      startWithJournals(members)
    }
  }

  /// The power fails, and one disk is damaged, replaced or late.
  private mutating func loseDisk() {
    let victim = members.last!
    // Then only the victim has the last writes, unless they waited for a majority of the disks.
    for number in members.dropLast() { hosts[number].disk!.hung = now..<now + World.second / 4 }
    overwriteKey(isSynced: true)
    losePower(members)
    for host in hosts { host.disk!.repair() }
    report.faults.diskFaults += 1
    switch chance.below(3) {
    case 0: hosts[victim].disk = SimulatedDisk()
    case 1: for _ in 0..<8 { hosts[victim].disk!.flipBit(&chance) }
    default:
      startWithJournals(members.dropLast())
      overwriteKeys(milliseconds: 500)
    }
  }

  private mutating func losePower(_ numbers: Range<Int>) {
    let time = restarts.powerFailure.take() ?? now
    for key in restarts.keys.indices { restarts.keys[key].promise(before: time - World.second) }
    for number in numbers { cutPower(number) }
    advance(500)
  }

  /// SIGTERM, and SIGKILL ten seconds later.
  private mutating func stopInAnyOrder() {
    let (first, spread) = (chance.below(members.count), [1, 300, 4000][chance.below(3)] as UInt64)
    for number in members {
      signal((first + number) % members.count)
      overwriteKey(isSynced: false)
      advance(chance.below(spread))
    }
    _ = wait(seconds: 10) { $0.hosts.allSatisfy { !$0.isUp } }
    for key in restarts.keys.indices { restarts.keys[key].promise(before: .max) }
    losePower(members)
  }

  private mutating func overwriteKeys(milliseconds: Int, mustSucceed: Bool = false) {
    let end = now + UInt64(milliseconds) * 1_000_000
    while isRunning, now < end {
      if !overwriteKey(isSynced: chance.permille(200)), mustSucceed, options.loss == 0 {
        checker.violate(.keepsSavedData, "a write has failed because of one disk", now)
      }
      advance(chance.below(80))
    }
  }

  /// Returns whether the write was acknowledged.
  @discardableResult
  private mutating func overwriteKey(isSynced: Bool) -> Bool {
    restarts.writes += 1
    let (key, value) = (chance.below(restarts.keys.count), chance.permille(200) ? 0 : restarts.writes)
    let body = Array("\(value)".utf8) + [UInt8](repeating: 0x20, count: chance.permille(100) ? 100_000 : 10)
    let (node, target) = (chance.below(members.count), "/k\(key)?sync=\(isSynced)")
    let status = value == 0 ? call(node, "DELETE", target) : call(node, "PUT", target, body: body)
    let isAcknowledged = status ?? 500 < 300
    restarts.keys[key].later.append((value, isAcknowledged ? now : .max))
    if isAcknowledged, isSynced { restarts.keys[key].promise(before: .max) }
    return isAcknowledged || status == 404
  }

  private mutating func startWithJournals(_ numbers: Range<Int>) {
    let spread = chance.permille(500) ? 20_000_000 : 3 * World.second
    for number in numbers where !hosts[number].isUp {
      hosts[number].expect = numbers.count
      revive(number, within: spread)
    }
    guard wait(seconds: 60, until: { numbers.allSatisfy($0.isReady) }) else {
      let reasons = hosts.compactMap { $0.machine?.view.awaitedData }
      return checker.violate(.keepsSavedData, "the cluster has not started: \(waitingReasons) \(reasons)", now)
    }
    for key in restarts.keys.indices where isRunning {
      var found: Int?
      _ = wait(seconds: 20) { world in
        guard found == nil, let response = world.request(0, "GET", "/k\(key)?read=linearizable") else {
          return found != nil
        }
        found = response.status == 404 ? 0 : Int(String(decoding: response.body.prefix { $0 != 0x20 }, as: UTF8.self))
        return found != nil
      }
      let promised = restarts.keys[key]
      guard let found, found == promised.saved || promised.later.contains(where: { $0.value == found }) else {
        return checker.violate(.keepsSavedData, "k\(key) is \(found ?? -1), and was promised to be \(promised)", now)
      }
      restarts.keys[key].later.removeAll { $0.time != .max }
      restarts.keys[key].later.insert((found, now), at: 0)
    }
  }
}
