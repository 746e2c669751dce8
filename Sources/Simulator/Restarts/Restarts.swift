import Basics
import ControlPlane
import Engine
import KVClientCore
import Node
import ServerWire
import Topology
import Wire

/// What the users of a cluster with data directories were promised. Each key is written once.
struct RestartRecord {
  /// Acknowledged writes that no snapshot is known to have yet, and when they were acknowledged.
  var unsaved: [(key: String, time: UInt64)] = []
  /// Keys that the cluster must have after a restart.
  var promised: [String] = []
  /// Keys that some file must have, even if the cluster has lost them.
  var saved: [String] = []
  var writes = 0
  /// For `runPowerFailures`: its data, the number of nodes, and when the power last failed.
  var data = JournalWorkload()
  var size = 0
  var powerFailure: UInt64?

  /// A snapshot has all writes that were acknowledged before it began.
  mutating func noteSnapshot(began: UInt64) {
    let keys = unsaved.prefix { $0.time < began }.map(\.key)
    unsaved.removeFirst(keys.count)
    promised += keys
    saved += keys
  }
}

extension SimulationOptions {
  /// Whole clusters with data directories stop, crash and restart, under disk faults. The last host is not one of the
  /// cluster's at first.
  package static func restarts(_ seed: UInt64) -> SimulationOptions {
    var chance = Chance(seed: seed ^ 0xD15C)
    var options = calmWhole(hosts: 1 + [1, 2, 3, 3, 3, 5][chance.below(6)], seconds: 100_000, clients: 0, seed: seed)
    (options.restartsCluster, options.mayLoseMajority) = (true, true)
    options.cores = chance.permille(200) ? 2 : 1
    options.loss = [0, 0, 20][chance.below(3)]
    options.node.snapshotInterval = [1000, 2500][chance.below(2)]
    options.hasJournals = chance.permille(200)
    if options.hasJournals, chance.permille(500) { options.settings.copies = 1 }
    return options
  }
}

// A run in which all nodes stop and start again several times.
extension World {
  var members: Range<Int> { 0..<hosts.count - 1 }
  var stranger: Int { hosts.count - 1 }
  var isRunning: Bool { checker.violation == nil }

  mutating func runRestarts() {
    for number in hosts.indices {
      // This cancels its first start.
      (hosts[number].incarnation, hosts[number].disk, hosts[number].expect) = (1, SimulatedDisk(), members.count)
    }
    defer { if isRunning { report.convergence = 0 } }
    guard !options.splitsCluster else { return runMistakenRecovery() }
    guard !options.pausesMajority else { return runMissedPause() }
    guard !options.hasWrongClock else { return runWrongClock() }
    guard !options.failsOneNode else { return runSingleFailure() }
    guard options.node.snapshotInterval != nil else { return runPowerFailures() }
    if options.hasJournals {
      runRollback()
    } else if members.count >= 3, chance.permille(300) {
      runBranches()
    } else {
      runRounds()
    }
    writeKeys(milliseconds: 2500 * min(members.count, 3))
    checkFiles()
  }

  private mutating func runRounds() {
    let meetsStranger = members.count <= 3 && chance.permille(400)
    let strangerRound = chance.below(3)
    for round in 0..<2 where isRunning {
      if meetsStranger, round == strangerRound { runStranger() }
      // It will have the cluster's identity, and a history of its own.
      if strangerRound == 2, round == 1, chance.permille(500) { hosts[stranger].disk = hosts[0].disk!.clone() }
      startCluster(withDiskFault: true)
      writeKeys(milliseconds: 500 + chance.below(4000))
      // A copy of a running node's directory shares only the beginning of this run.
      if meetsStranger, strangerRound == 2, round == 1, chance.permille(500) {
        hosts[stranger].disk = hosts[0].disk!.clone()
        writeKeys(milliseconds: 3000)
      }
      if members.count == 5, chance.permille(400) { crashMajority() }
      stopCluster()
    }
    if meetsStranger, strangerRound == 2 { runStranger() }
    if meetsStranger { startWithStranger() } else { startCluster(withDiskFault: true) }
  }

  /// Lets time pass until a condition holds. Returns whether it does.
  mutating func wait(seconds: UInt64, until condition: (inout World) -> Bool) -> Bool {
    let end = now + seconds * World.second
    while isRunning, now < end, !condition(&self) { advance(5) }
    return isRunning && condition(&self)
  }

  // MARK: Starting

  mutating func launch(_ numbers: Range<Int>) {
    let spread = chance.permille(500) ? 20_000_000 : 3 * World.second
    for number in numbers where isRunning { revive(number, within: spread) }
  }

  mutating func startCluster(withDiskFault: Bool) {
    if withDiskFault { injectDiskFault() }
    launch(members)
    guard wait(seconds: 60, until: { $0.members.allSatisfy($0.isReady) }) else {
      return checker.violate(.keepsSavedData, "the cluster has not started: \(waitingReasons)", now)
    }
    checkPromisedKeys()
  }

  var waitingReasons: [Waiting] { hosts.compactMap { $0.machine?.view.waiting } }

  private mutating func injectDiskFault() {
    let victim = chance.below(members.count)
    let disk = hosts[victim].disk!
    switch chance.below(members.count > 1 ? 5 : 2) {
    case 0: return
    case 1: (disk.readTime, disk.operationTime) = (chance.below(8 * World.second), chance.below(50_000_000))
    case 2: disk.isFull = true
    default:
      // The others must wait for a disk that may have the only copy of the newest snapshot.
      let hasTwin = members.contains { $0 != victim && hosts[$0].disk!.newestRank >= disk.newestRank }
      let start = now + chance.below(chance.permille(500) ? World.second / 2 : 6 * World.second)
      disk.hung = start..<(hasTwin ? .max / 2 : start + 20 * World.second)
    }
    report.faults.diskFaults += 1
    trace.add(now, "n\(victim)", "has a disk that is \(disk.isFull ? "full" : disk.hung.isEmpty ? "slow" : "hung")")
  }

  // MARK: Requests

  /// The status of a request to a node; nil if it gives none.
  mutating func call(_ number: Int, _ method: String, _ target: String, body: [UInt8]? = nil) -> Int? {
    request(number, method, target, body: body)?.status
  }

  mutating func request(_ number: Int, _ method: String, _ target: String, body: [UInt8]? = nil) -> HTTPResponse? {
    guard let machine = hosts[number].machine, !machine.isStopping else { return nil }
    let exchange = openExchange(number, sending: HTTPRequest(method, target, host: "kvd").bytes(body: body))
    var response = HTTPResponse()
    _ = wait(seconds: 10) { world in
      guard world.hosts[number].machine === machine else { return true }
      return (try? response.receive(world.read(exchange, number))) == nil || response.isComplete || exchange.hasEnded
    }
    if hosts[number].machine === machine { close(exchange, number) }
    return response.isComplete ? response : nil
  }

  private mutating func writeKey() {
    restarts.writes += 1
    let key = "w\(restarts.writes)"
    let value = [UInt8](repeating: 0x76, count: chance.permille(50) ? 100_000 : 10)
    guard call(chance.below(members.count), "PUT", "/\(key)", body: value) == 201 else { return }
    restarts.unsaved.append((key, now))
  }

  mutating func writeKeys(milliseconds: Int) {
    let end = now + UInt64(milliseconds) * 1_000_000
    while isRunning, now < end {
      writeKey()
      advance(chance.below(400))
    }
  }

  mutating func checkPromisedKeys() {
    restarts.unsaved = []
    for key in restarts.promised where isRunning {
      var status: Int?
      _ = wait(seconds: 20) { world in
        if status != 200, status != 404 { status = world.call(0, "GET", "/\(key)?read=linearizable") }
        return status == 200 || status == 404
      }
      if status != 200 { checker.violate(.keepsSavedData, "\(key) was saved, and now has \(status ?? 0)", now) }
    }
  }

  private mutating func checkFiles() {
    let stored = Set(hosts.flatMap { host in host.disk!.snapshots.flatMap(host.disk!.keys) })
    guard let key = restarts.saved.first(where: { !stored.contains($0) }) else { return }
    checker.violate(.keepsSavedData, "\(key) was saved, and no file has it any more", now)
  }

  // MARK: Stopping

  /// The power fails for all hosts.
  mutating func failPower() {
    trace.add(now, "", "the power fails")
    restarts.powerFailure = now
    for number in hosts.indices { cutPower(number) }
  }

  mutating func cutPower(_ number: Int) {
    if hosts[number].isUp { report.faults.crashes += 1 }
    hosts[number].disk!.operationsLeft = 0
    stop(number, silently: true)
    hosts[number].disk!.losePower(&chance)
    // This cancels a start that is due.
    hosts[number].incarnation += 1
  }

  mutating func stopCluster() {
    let isOrderly = chance.permille(550)
    if !isOrderly { hosts[chance.below(members.count)].disk!.operationsLeft = 1 + chance.below(12) }
    if isOrderly || chance.permille(400) {
      let spread: UInt64 = chance.permille(500) ? 1 : 300
      for number in members {
        signal(number)
        if spread > 1 { writeKey() }
        advance(chance.below(spread))
      }
    }
    _ = wait(seconds: isOrderly ? 30 : 2) { $0.hosts.allSatisfy { !$0.isUp } }
    if isOrderly {
      // A node that stops last has all the data. If its disk fails, it stays until that is repaired.
      for number in members where hosts.indices.allSatisfy({ hosts[$0].isUp == ($0 == number) }) {
        hosts[number].disk!.repair()
        wakeDisk(number, at: now)
        wakeJournal(number, at: now)
      }
      if !wait(seconds: 30, until: { $0.hosts.allSatisfy { !$0.isUp } }) {
        checker.violate(.keepsSavedData, "the nodes have not stopped", now)
      }
      restarts.noteSnapshot(began: .max)
    }
    failPower()
    for host in hosts { host.disk!.repair() }
    checkFiles()
    advance(1000)
  }

  /// Three of five processes die and start again, so that some partitions restart empty.
  private mutating func crashMajority() {
    let first = chance.below(members.count)
    (restarts.unsaved, restarts.promised) = ([], [])
    for number in (first..<first + 3).map({ $0 % members.count }) {
      kill(number)
      revive(number, within: World.second)
    }
    report.faults.majorityLosses += 1
    advance(1000)
    guard wait(seconds: 120, until: { $0.members.allSatisfy($0.isReady) }) else {
      return checker.violate(.keepsSavedData, "the cluster has not recovered: \(waitingReasons)", now)
    }
    writeKeys(milliseconds: 10 * Int(options.node.snapshotInterval!))
  }

  // MARK: Other data

  /// The last host runs alone while the cluster is down, and saves data of its own.
  private mutating func runStranger() {
    let record = restarts
    let isClone = !hosts[stranger].disk!.snapshots.isEmpty
    (hosts[stranger].expect, hosts[stranger].clusterName) = (1, !isClone && chance.permille(500) ? "trial" : nil)
    launch(stranger..<hosts.count)
    _ = wait(seconds: 20) { world in
      world.recover(world.stranger)
      return world.isReady(world.stranger)
    }
    _ = call(stranger, "PUT", "/stranger", body: [0x76])
    signal(stranger)
    _ = wait(seconds: 20) { !$0.hosts[$0.stranger].isUp }
    hosts[stranger].clusterName = nil
    restarts = record
    advance(1000)
  }

  /// What `kvd recover` does if the node waits for data.
  mutating func recover(_ number: Int) {
    guard let machine = hosts[number].machine, machine.view.waiting?.concernsData == true else { return }
    machine.node.handle(.command(.recover(.abandon)), now: hosts[number].clock(now))
    afterStep(number)
  }

  private mutating func startWithStranger() {
    for number in hosts.indices { hosts[number].expect = hosts.count }
    if chance.permille(500) { hosts[chance.below(members.count)].disk!.readTime = chance.below(8 * World.second) }
    let isFirst = chance.permille(300)
    if isFirst {
      hosts[stranger].expect = 1
      start(stranger)
      _ = wait(seconds: 10) { $0.isReady($0.stranger) }
    }
    launch(isFirst ? members : hosts.indices)
    expectOwnData(despite: stranger)
  }

  /// The cluster must come back with its own data, or ask. The operator then empties the unwanted directory.
  mutating func expectOwnData(despite unwanted: Int) {
    if !wait(seconds: 15, until: { $0.members.allSatisfy($0.isReady) }) {
      guard waitingReasons.contains(where: \.isConflict) else {
        return checker.violate(.keepsSavedData, "the nodes neither start nor ask: \(waitingReasons)", now)
      }
      // Nodes without a snapshot may have joined the unwanted node.
      let others = members.filter { $0 != unwanted && hosts[$0].machine?.view.topology != nil }
      for number in others + [unwanted] { stop(number) }
      for number in others + [unwanted] {
        hosts[number].disk = SimulatedDisk()
        start(number)
      }
      advance(4000)
      for number in members { recover(number) }
      guard wait(seconds: 90, until: { $0.members.allSatisfy($0.isReady) }) else {
        return checker.violate(.keepsSavedData, "the cluster has not started: \(waitingReasons)", now)
      }
    }
    checkPromisedKeys()
  }
}

extension Waiting {
  fileprivate var isConflict: Bool {
    switch self {
    case .otherData, .otherCluster: true
    default: false
    }
  }
}
