import Basics
import Engine
import Wire

/// Ends an injected fault.
struct Repair {
  let time: UInt64
  let action: (inout World) -> Void
}

extension World {
  /// Begins and ends the faults that are due.
  mutating func injectFaults(_ run: MixedRun) {
    while let index: Int = run.repairs.firstIndex(where: { $0.time <= now }) {
      run.repairs.remove(at: index).action(&self)
    }
    guard isTriggered(run) else { return }
    guard now >= run.incident.nextAt, !run.incident.pending.isEmpty else { return }
    let remaining: UInt64 = run.incident.pending.reduce(0) { $0 + $1.gap }
    let (fault, gap): (Feature, UInt64) = run.incident.pending.removeFirst()
    run.incident.nextAt = now + gap
    guard !run.deployment.running.isEmpty else { return }
    checker.observe(hosts, network, now)
    run.faults += 1
    let host: Int = drawVictim(run)
    switch fault {
    case .crashes, .lostMachines: injectCrash(host, losesMachine: fault == .lostMachines, run)
    case .powerFailures: injectPowerFailure(run)
    case .multipleCrashes:
      let share: Int = chance.pick([500, 1000])
      for victim in run.deployment.running where chance.permille(share) {
        injectCrash(victim, losesMachine: options.has(.lostMachines) && chance.permille(200), run)
      }
    default:
      let duration: UInt64 = run.incident.aim != .random || chance.permille(700) ? remaining : chance.below(remaining)
      trace.add(now, name(host), "fault: \(fault) for \(duration / 1_000_000) ms")
      let undo: (inout World) -> Void = begin(fault, at: host, for: duration, run)
      run.repairs.append(Repair(time: now + duration, action: undo))
    }
  }

  /// Cuts the power of all nodes. One disk may be replaced by an empty one, if all synced writes have a second copy.
  private mutating func injectPowerFailure(_ run: MixedRun) {
    let victims: [Int] = run.deployment.running
    let replacesDisk: Bool = options.has(.replacedDisks) && run.ledger.toleratesCrash && run.deployment.leavers.isEmpty
    let isMinority: Bool = run.deployment.isComplete && run.faults == 1 && victims.count >= 3
    for victim in victims { crash(victim, losesPower: true, losesMachine: false, run) }
    guard replacesDisk else { return }
    let host: Int = chance.pick(victims)
    trace.add(now, name(host), "fault: gets an empty disk")
    hosts[host].disk = nil
    run.deployment.originHosts.remove(host)
    run.ledger.recordReplacedDisk(isMinority: isMinority)
  }

  /// Kills a process or cuts its power. Only seeds with `multipleCrashes` exceed what the cluster has to survive.
  @discardableResult
  mutating func injectCrash(_ host: Int, losesMachine: Bool, _ run: MixedRun) -> Bool {
    guard hosts[host].isUp, run.ledger.toleratesCrash || options.has(.multipleCrashes) else { return false }
    crash(host, losesPower: losesMachine || chance.permille(400), losesMachine: losesMachine, run)
    return true
  }

  private mutating func crash(_ host: Int, losesPower: Bool, losesMachine: Bool, _ run: MixedRun) {
    run.ledger.recordCrash(staying: run.deployment.staying, now: now)
    if !run.deployment.leavers.isEmpty, !run.deployment.leavers.contains(host) {
      run.ledger.recordLeaverAtCrash(faultDuration: now - run.disturbedSince)
    }
    let remark: String = run.ledger.exceededAt == nil ? "" : ", which exceeds the promise"
    trace.add(now, name(host), "fault: " + (losesPower ? "loses power" : "crashes") + remark)
    report.faults.crashes += 1
    if host == leader { report.faults.leaderCrashes += 1 }
    if losesPower { report.faults.darkHosts += 1 }
    // A dying process cleans up no files.
    hosts[host].disk?.operationsLeft = 0
    stop(host, silently: losesPower)
    if losesPower { hosts[host].disk?.losePower(&chance) }
    hosts[host].disk?.operationsLeft = .max
    if losesMachine { replaceHost(host, after: chance.duration(run.incident.replacementDelays), run) }
    noteEnd(of: host, wasOrderly: false, run)
  }

  /// Returns what ends the fault, unless it ends by itself.
  private mutating func begin(
    _ fault: Feature, at host: Int, for duration: UInt64, _ run: MixedRun
  ) -> (inout World) -> Void {
    switch fault {
    case .isolation, .blockedTCP, .firewall, .blackout, .cutOffNewcomers:
      let cut: Int = cutLinks(fault, at: host, run)
      return { $0.network.end(cut) }
    case .partitions: if chance.permille(200) { strand() } else { cut(kind: chance.below(6), for: duration) }
    case .pauses, .stoppedClocks:
      for victim in chance.permille(100) ? run.deployment.running : [host] {
        suspend(victim, for: duration, stopsClock: fault == .stoppedClocks)
      }
    case .badLinks: return degradeLinks(of: host, for: duration)
    case .stuckCores where hosts[host].stuckCore == nil:
      report.faults.partialFaults += 1
      let core: Int = 1 + chance.below(options.cores - 1)
      hosts[host].stuckCore = core
      return { world in
        world.hosts[host].stuckCore = nil
        if world.hosts[host].isUp { world.wake(host, core, at: world.now) }
      }
    case .diskFaults:
      report.faults.diskFaults += 1
      let disk: SimulatedDisk = hosts[host].disk!
      switch chance.below(3) {
      case 0: disk.isFull = true
      case 1: disk.isNearlyFull = true
      default: disk.hung = now..<now + duration
      }
      return { _ in (disk.isFull, disk.isNearlyFull) = (false, false) }
    case .memoryPressure:
      report.faults.memoryPressures += 1
      setResidentMemory(of: host, to: options.memory * 8 / 7 + chance.pick([40, 46, 60]) << 20)
      return { $0.setResidentMemory(of: host, to: 0) }
    case .targetedFaults: layAmbush()
    default: break
    }
    return { _ in }
  }

  /// Returns the number of the network partition.
  private mutating func cutLinks(_ fault: Feature, at host: Int, _ run: MixedRun) -> Int {
    var group: [Int] = [host]
    if fault == .cutOffNewcomers {
      group = hosts.indices.filter { run.deployment.processes[$0]?.isEstablished != true }
    } else if fault == .isolation, !options.zones.isEmpty, chance.permille(500) {
      group = hosts.indices.filter { options.zones[$0] == options.zones[host] }
    }
    let links: [(from: Int, to: Int)] = hosts.indices.flatMap { from in
      hosts.indices.filter { fault == .blackout ? $0 != from : group.contains($0) != group.contains(from) }
        .map { (from: from, to: $0) }
    }
    let isTCPOnly: Bool = fault == .blockedTCP || fault == .firewall && chance.permille(300)
    if isTCPOnly { report.faults.streamPartitions += 1 } else { report.faults.symmetricPartitions += 1 }
    let cut: Int = network.begin(links, isTCPOnly ? .streams : .all)
    if fault == .firewall { network.reject(cut, with: chance.pick([.refused, .refused, .noRoute])) }
    return cut
  }

  private mutating func degradeLinks(of host: Int, for duration: UInt64) -> (inout World) -> Void {
    switch chance.below(6) {
    case 0: clog()
    case 1: for _ in 0...chance.below(8) { breakPipe() }
    case 2: hosts[host].clientsCutUntil = now + duration
    case 3:
      report.faults.slowHosts += 1
      (hosts[host].slowUntil, hosts[host].slowness) = (now + duration, chance.duration([10, 120]))
    default:
      report.faults.partialFaults += 1
      (partial.injected, partial.culprit) = (chance.pick([.blackHole, .lossyNode]), host)
      partial.losesDatagrams = chance.permille(500)
      return { $0.partial.injected = nil }
    }
    return { _ in }
  }

  /// Pauses a process, or its virtual machine, whose monotonic clock then misses the pause.
  mutating func suspend(_ host: Int, for duration: UInt64, stopsClock: Bool) {
    guard now >= hosts[host].pausedUntil, hosts[host].pausesInTurn == 0 else { return }
    report.faults.pauses += 1
    guard stopsClock else {
      if chance.permille(300) { hosts[host].pausesInTurn = duration } else { hosts[host].pausedUntil = now + duration }
      return
    }
    report.faults.stoppedClocks += 1
    hosts[host].pausedUntil = now + duration
    // The node does not read its clock until the pause ends.
    hosts[host].offset -= hosts[host].clock(now + duration) - hosts[host].clock(now)
    hosts[host].staleLeaseUntil = now + duration + 2 * options.timeoutScale * options.settings.lease
  }

  private mutating func setResidentMemory(of host: Int, to bytes: Int) {
    guard let machine: Machine = hosts[host].machine else { return }
    machine.ledger.update { $0.noteResident(bytes) }
    for core in 0..<machine.count {
      machine.seats[core].pressure = MemoryPressure(resident: bytes, memory: options.memory)
      wake(host, core, at: now + 1_000)
    }
  }
}
