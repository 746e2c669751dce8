import Basics
import ControlPlane
import Journal
import Topology
import Wire

extension SimulationOptions {
  /// Clusters with journals and without snapshots lose power, stop and restart, on disks that fail or get damaged.
  package static func powerFailures(_ seed: UInt64) -> SimulationOptions {
    var options = restarts(seed)
    var chance = Chance(seed: seed ^ 0x90E4)
    (options.hasJournals, options.node.snapshotInterval) = (true, nil)
    options.settings.copies = chance.permille(150) ? 1 : ClusterSettings().copies
    options.limits.catchUpRate = 4 << 20
    // A node then serves for a while after its signal, as it does during a long handover.
    if chance.permille(500) { options.node.leaveDelay = 2000 }
    return options
  }
}

// A run that checks the promises of `--data-dir`.
extension World {
  /// The hosts that the cluster is meant to run on. The last host joins and leaves.
  private var cluster: Range<Int> { 0..<restarts.size }
  /// Whether every partition can spare one copy.
  private var isRedundant: Bool { cluster.count >= 3 && options.settings.copies >= 3 }

  mutating func runPowerFailures() {
    restarts.size = chance.permille(300) ? hosts.count : members.count
    startWithJournals(cluster)
    createAtomicMap()
    if chance.permille(200) { fillMemory() }
    for _ in 0..<3 where isRunning {
      let victim = hosts[chance.below(cluster.count)].disk!
      if chance.permille(200) { suspend(victim) }
      if chance.permille(300) { victim.failingSyncs = 1 }
      writeValues(milliseconds: 1200 + chance.below(2000))
      interrupt(victim)
      for host in hosts { host.disk!.repair() }
      startWithJournals(cluster)
      checkValues()
    }
    if isRunning, isRedundant, chance.permille(600) { restartBesideSilence() }
  }

  /// One node receives nothing while the others lose power and restart. It keeps running, or restarts too.
  private mutating func restartBesideSilence() {
    let (victim, others): (Int, Range<Int>) = (cluster.last!, cluster.dropLast())
    writeValues(milliseconds: 2000)
    let survives: Bool = chance.permille(600)
    let isHeard: Bool = survives && chance.permille(400)
    let cut: Int = network.begin(others.flatMap { [($0, victim)] + (isHeard ? [] : [(victim, $0)]) })
    advance(chance.below(4000))
    if others.count == 2, chance.permille(300) {
      // The node cannot leave, since the majority needs it.
      advance(4000)
      signal(chance.below(2))
      advance(chance.below(3000))
    }
    losePower(survives ? others : cluster)
    for host in hosts { host.disk!.repair() }
    hosts[victim].expect = cluster.count
    if !survives { revive(victim, within: 20_000_000) }
    startWithJournals(others, expecting: chance.permille(300) ? cluster.count : others.count)
    checkValues()
    if others.count == 2 { checkThatNoNodeWritesAlone() }
    for _ in 0..<5 { writeValue(isSynced: true) }
    network.end(cut)
    let isWhole: Bool = wait(seconds: 60) { world in
      world.cluster.allSatisfy {
        world.isReady($0) && world.hosts[$0].control?.cluster == world.hosts[0].control?.cluster
      }
    }
    guard isWhole else { return checker.violate(.keepsSavedData, "\(name(victim)) has not rejoined", now) }
    restarts.data.promise(before: .max)
    checkValues()
  }

  /// Separates the first two nodes, sometimes after the third has been silent for longer than `evictAfter`.
  private mutating func checkThatNoNodeWritesAlone() {
    if chance.permille(200) { advance(35_000) }
    let cut: Int = network.begin([(0, 1), (1, 0)])
    advance(3000)
    for number in 0..<2 where call(number, "PUT", "/alone?timeout=1s", body: []) ?? 500 < 300 {
      checker.violate(.keepsSavedData, "\(name(number)) confirms a write alone", now)
    }
    network.end(cut)
  }

  /// Ends some or all of the processes.
  private mutating func interrupt(_ victim: SimulatedDisk) {
    switch chance.below(isRedundant ? 10 : 6) {
    case 0: stopInAnyOrder(spread: [1, 300, 4000][chance.below(3)])
    case 1:
      victim.operationsLeft = 1 + chance.below(20)
      writeValues(milliseconds: 500)
      losePower(cluster)
    case 2: losePower(cluster.dropFirst(cluster.count / 2))
    case 3: killDuringHandover()
    case 4, 5: if cluster == members { losePowerDuringJoin() } else { losePowerDuringDeparture() }
    case 6:
      // Synced writes must not wait for a minority of the disks.
      victim.hung = now..<now + 60 * World.second
      writeValues(milliseconds: 1500, mustSucceed: true)
      losePower(cluster)
    case 7: startWithoutTCP()
    default: loseDisk()
    }
  }

  /// A disk is full or hung for a while. Only synced writes may notice, and only if they depend on it.
  private mutating func suspend(_ disk: SimulatedDisk) {
    let milliseconds = 500 + chance.below(3000)
    if chance.permille(500) { disk.isFull = true } else { disk.hung = now..<now + UInt64(milliseconds) * 1_000_000 }
    report.faults.diskFaults += 1
    writeValues(milliseconds: milliseconds, syncs: isRedundant, mustSucceed: true)
    disk.repair()
  }

  /// The power fails, and one disk is damaged, replaced or late.
  private mutating func loseDisk() {
    let victim = cluster.last!
    // Then only the victim has the last writes, unless they waited for a majority of the disks.
    for number in cluster.dropLast() { hosts[number].disk!.hung = now..<now + World.second / 4 }
    writeValue(isSynced: true)
    losePower(cluster)
    for host in hosts { host.disk!.repair() }
    report.faults.diskFaults += 1
    switch chance.below(3) {
    case 0:
      hosts[victim].disk = SimulatedDisk()
      guard chance.permille(500) else { break }
      // Without --expect, it founds an empty cluster before the others start.
      hosts[victim].expect = 1
      start(victim)
      _ = wait(seconds: 10) { $0.isReady(victim) }
    case 1: for _ in 0..<8 { hosts[victim].disk!.flipBit(&chance) }
    default:
      startWithJournals(cluster.dropLast())
      checkValues()
      writeValues(milliseconds: 500)
    }
  }

  /// All nodes end together, and then one has no TCP connection to the others. They must serve without it.
  private mutating func startWithoutTCP() {
    switch chance.below(3) {
    case 0: losePower(cluster)
    case 1: stopInAnyOrder(spread: 1)
    default:
      // With a disk lost as well, the fence of some partitions needs the promise of the node without TCP.
      for host in hosts { host.disk!.repair() }
      advance(2000)
      losePower(cluster)
      hosts[0].disk = SimulatedDisk()
    }
    for host in hosts { host.disk!.repair() }
    let victim = cluster.last!
    let cut = network.begin(cluster.dropLast().flatMap { [($0, victim), (victim, $0)] }, .streams)
    hosts[victim].expect = cluster.count
    revive(victim, within: 20_000_000)
    startWithJournals(cluster.dropLast())
    checkValues()
    network.end(cut)
  }

  private mutating func losePowerDuringJoin() {
    restarts.size = hosts.count
    hosts[stranger].expect = hosts.count
    revive(stranger, within: 1000)
    report.faults.joins += 1
    writeValues(milliseconds: chance.below(2500))
    losePower(cluster)
  }

  private mutating func losePowerDuringDeparture() {
    signal(stranger)
    let end = now + chance.below(5 * World.second)
    while isRunning, now < end, hosts[stranger].isUp { writeValues(milliseconds: 1) }
    let hasLeft = !hosts[stranger].isUp
    losePower(cluster)
    // The disk of a node that has left may be discarded at once.
    guard hasLeft else { return }
    (restarts.size, hosts[stranger].disk) = (members.count, SimulatedDisk())
  }

  /// One node gets SIGTERM, and SIGKILL before it has handed over its data.
  private mutating func killDuringHandover() {
    let victim = chance.below(cluster.count)
    signal(victim)
    writeValues(milliseconds: 1000 + chance.below(1000))
    // The others keep running, so nothing may be lost.
    cutPower(victim)
    advance(1000)
    restarts.data.promise(before: .max)
  }

  private mutating func losePower(_ numbers: Range<Int>) {
    restarts.data.promise(before: (restarts.powerFailure.take() ?? now) - World.second)
    let isMoving = leader.flatMap { hosts[$0].control?.topology }?.partitions.contains { $0.synced != $0.replicas }
    if isMoving == true { report.faults.crashesInMoves += 1 }
    for number in numbers { cutPower(number) }
    advance(500)
  }

  /// SIGTERM, and SIGKILL ten seconds later.
  ///
  /// - Parameter spread: the most milliseconds between two signals.
  private mutating func stopInAnyOrder(spread: UInt64) {
    let first = chance.below(cluster.count)
    for number in cluster {
      signal((first + number) % cluster.count)
      writeValue(isSynced: false)
      advance(chance.below(spread))
    }
    _ = wait(seconds: 10) { $0.hosts.allSatisfy { !$0.isUp } }
    restarts.data.promise(before: .max)
    losePower(cluster)
  }

  private mutating func writeValues(milliseconds: Int, syncs: Bool = true, mustSucceed: Bool = false) {
    let end = now + UInt64(milliseconds) * 1_000_000
    while isRunning, now < end {
      if !writeValue(isSynced: syncs && chance.permille(200)), mustSucceed, options.loss == 0 {
        checker.violate(.keepsSavedData, "a write has failed because of one disk", now)
      }
      advance(chance.below(80))
    }
  }

  private mutating func startWithJournals(_ numbers: Range<Int>, expecting count: Int? = nil) {
    let spread = chance.permille(500) ? 20_000_000 : 3 * World.second
    for number in numbers where !hosts[number].isUp {
      hosts[number].expect = count ?? numbers.count
      revive(number, within: spread)
    }
    guard !wait(seconds: 60, until: { numbers.allSatisfy($0.isReady) }) else { return }
    let reasons = hosts.compactMap { $0.machine?.view.diagnosis }
    checker.violate(.keepsSavedData, "the cluster has not started: \(reasons)", now)
  }
}
