import Basics
import Topology
import Wire

/// The state of a run in the mixed mode: a few rounds, each with an operator action and an overlapping incident.
final class MixedRun {
  var deployment: Deployment = Deployment()
  var ledger: FaultLedger
  var audit: Audit = Audit()
  var steps: [OperatorStep] = []
  var drained: Int?
  var incident: Incident = Incident()
  var repairs: [Repair] = []
  /// The faults that have begun since the cluster last settled.
  var faults: Int = 0
  /// When a fault other than a crash was last active.
  var quietSince: UInt64 = 0
  /// When no such fault was last active.
  var disturbedSince: UInt64 = 0
  /// When the cluster last had an excuse for being incomplete: a fault, an operator's step, or a missing machine.
  var unhinderedSince: UInt64 = 0
  /// When the deployment was last incomplete.
  var completeSince: UInt64 = 0
  /// How often the operator has considered an intervention since `unhinderedSince`.
  var interventions: UInt64 = 0
  let queues: QueueAudit = QueueAudit()
  let retries: RetryAudit = RetryAudit()
  let deletions: DeletionAudit = DeletionAudit()
  /// A wrong order of pipelined requests. It is reported last, so that it does not hide a loss.
  var orderViolation: Violation?

  /// The interval of the operator's probes.
  static let tick: UInt64 = 50_000_000
  /// How long the operator waits before each intervention.
  static let interventionDelay: UInt64 = 20 * World.second
  /// How long an unhindered cluster may stay incomplete: `maximumReturnDelay`, `evictAfter` and a margin.
  static let recoveryTimeout: UInt64 = 110 * World.second

  init(_ options: SimulationOptions) {
    ledger = FaultLedger(copies: Int(options.settings.copies), hasDisks: options.hasJournals)
  }

  /// Whether every node of the cluster must have the first confirmed key.
  var checksOrigin: Bool { audit.hasBegun && ledger.exceededAt == nil }
  /// Whether the crashes have exceeded the promise, but synced writes must still survive.
  var checksOnlySynced: Bool { ledger.hasDisks && ledger.exceededAt != nil && ledger.promises(synced: true) }
}

extension World {
  /// Starts the first nodes, and writes the first keys.
  mutating func startMixed(_ run: MixedRun) {
    for host in hosts.indices {
      // A stopped clock falls behind by up to a few minutes.
      hosts[host].offset += 1000 * World.second
      hosts[host].isDark = true
    }
    run.deployment.usesDNS = chance.permille(600)
    for _ in 0..<options.hosts { run.deployment.addHost(startingAt: now + chance.duration([0, 200])) }
    queue.push(.fate, at: now, host: 0, detail: Stroke.tick.rawValue)
    settle(run)
    beginAudit(run)
  }

  mutating func runMixed(_ run: MixedRun) {
    startMixed(run)
    for _ in 0..<chance.pick([1, 1, 2, 2, 3]) where isRunning && run.ledger.exceededAt == nil {
      if options.has(.lostMachines), chance.permille(30) { loseMachinesInTurn(run) } else { runRound(run) }
    }
    settle(run)
    auditReadyNodes(run)
    if options.has(.queues) { drainQueue(run) }
    finishWorkload(run)
    if isRunning { report.convergence = now - run.unhinderedSince }
  }

  private mutating func runRound(_ run: MixedRun) {
    run.steps = chance.permille(800) ? drawAction(run) : []
    planIncident(run)
    guard chance.permille(800) else {
      // The next round meets a cluster that is still recovering.
      while isRunning, !run.steps.isEmpty || !run.incident.pending.isEmpty { advance(50) }
      return
    }
    settle(run)
    auditReadyNodes(run)
  }

  /// Replaces one failed machine after the other. The dead members must not disturb the others afterwards.
  private mutating func loseMachinesInTurn(_ run: MixedRun) {
    settle(run)
    run.incident.replacementDelays = [200]
    for _ in 0..<min(7, run.deployment.spareAddresses) where isRunning && run.ledger.toleratesCrash {
      run.faults += 1
      injectCrash(run.deployment.desired[0], losesMachine: true, run)
      settle(run)
    }
    expectStability(run)
  }

  mutating func expectStability(_ run: MixedRun) {
    advance(10_000)
    guard wait(seconds: 30, until: { _ in !run.deployment.isComplete }) else { return }
    checker.violate(.staysReady, "\(run.deployment.unready.map(name)) became unready without a fault", now)
  }

  /// Runs until the faults and the operator's action have ended, and the cluster is complete.
  mutating func settle(_ run: MixedRun) {
    repeat { advance(100) } while isRunning && !isSettled(run)
    run.faults = 0
  }

  private func isSettled(_ run: MixedRun) -> Bool {
    // Without the origin key, only time tells whether a ready node belongs to a rival that will step back.
    let time: UInt64 = run.ledger.exceededAt == nil ? 0 : 10 * World.second
    return run.steps.isEmpty && run.incident.pending.isEmpty && isAtFullStrength(run) && now >= run.quietSince + time
  }

  /// Readiness lags behind a fault by the time that the cluster takes to detect it.
  private func isAtFullStrength(_ run: MixedRun) -> Bool {
    now >= run.completeSince + World.second / 2 && now >= run.quietSince + 3 * options.timeoutScale * World.second
  }

  private mutating func finishWorkload(_ run: MixedRun) {
    let deadline: UInt64 = now + 60 * World.second
    while isRunning, run.ledger.exceededAt == nil, let missing: String = missingAtEnd() {
      if now > deadline { checker.violate(.converges, missing, now) }
      advance(100)
    }
    // A restart of all nodes may restore their final snapshot, which gives all keys new revisions.
    defer { if report.faults.fullRestarts > 0, options.node.snapshotInterval != nil { history.removeRevisions() } }
    // The history needs the operations that were in flight when the promise ended.
    workload.isOver = true
    expectReturnedMemory()
    expectCommittedCopies()
    guard let exceededAt: UInt64 = run.ledger.exceededAt else { return }
    report.faults.exceededPromises += 1
    _ = wait(seconds: 20) { world in
      world.clients.allSatisfy { $0.phase != .waiting || $0.call > exceededAt }
        && world.libraries.allSatisfy { $0.calls.allSatisfy { $0?.time ?? .max > exceededAt } }
    }
    history.truncate(at: exceededAt)
  }

  mutating func expectReturnedMemory() {
    for host in hosts.indices {
      let isReturned: Bool = wait(seconds: 60) { world in
        guard let machine: Machine = world.hosts[host].machine else { return true }
        return (0..<machine.count).allSatisfy { machine.cores[$0].holdsNoBuffers }
      }
      if isRunning, !isReturned { checker.violate(.returnsMemory, "\(name(host)) holds buffers without load", now) }
    }
  }

  /// A copy keeps deleted and replaced records until it learns that their successors are committed.
  mutating func expectCommittedCopies() {
    for host in hosts.indices {
      var pending: [Int] = Array(0..<partitionCount)
      let isCommitted: Bool = wait(seconds: 60) { world in
        guard let machine: Machine = world.hosts[host].machine else { return true }
        pending.removeAll { partition in
          let state = machine.cores[machine.core(of: partition)].inspect(partition)
          return state.committed >= state.last || !machine.isSynced(partition)
        }
        return pending.isEmpty
      }
      guard isRunning, !isCommitted else { continue }
      checker.violate(.freesDeletedData, "\(name(host)) never commits partition \(pending[0])", now)
    }
  }

  // MARK: Each tick

  mutating func tick(_ run: MixedRun) {
    // Between the end of a handover and the leaver's removal there are only a few round trips.
    var interval: UInt64 = MixedRun.tick
    if case .handover = run.incident.trigger, now < run.unhinderedSince + World.second { interval /= 10 }
    queue.push(.fate, at: now + interval, host: 0, detail: Stroke.tick.rawValue)
    let before: [Int] = [run.steps.count, run.faults]
    supervise(run)
    operate(run)
    injectFaults(run)
    let isDisturbed: Bool =
      !run.repairs.isEmpty || network.hasFaults(at: now) || ambushes.contains { $0.stage >= 0 }
      || hosts.indices.contains { now < hosts[$0].pausedUntil }
    if isDisturbed { run.quietSince = now } else { run.disturbedSince = now }
    isHealing = !isDisturbed && run.incident.pending.isEmpty
    if !run.deployment.isComplete { run.completeSince = now }
    if isAtFullStrength(run) { run.ledger.recordFullStrength(size: run.deployment.desired.count, now: now) }
    let lacksMachine: Bool = run.deployment.desired.contains { !hosts[$0].isUp && now < run.deployment.startAt[$0] }
    if isDisturbed || lacksMachine || run.drained != nil || before != [run.steps.count, run.faults] {
      (run.unhinderedSince, run.interventions) = (now, 0)
    }
    expireSessions()
    if run.audit.hasBegun {
      let holders: [Int] = run.deployment.running.filter {
        run.deployment.processes[$0]!.isEstablished && run.deployment.processes[$0]!.signalledAt == nil
      }
      if !holders.isEmpty, holders.allSatisfy({ now < min(hosts[$0].pausedUntil, hosts[$0].staleLeaseUntil) }) {
        run.ledger.recordStandstill(for: interval, age: now - run.audit.confirmed[0].time)
      }
      checkNewProcesses(isDisturbed: isDisturbed, run)
      if !workload.isOver, chance.below(MixedRun.tick) < interval { generateLoad(run) }
    }
    if !run.deployment.isComplete { checkProgress(run) }
  }

  private mutating func checkProgress(_ run: MixedRun) {
    if now >= run.unhinderedSince + (run.interventions + 1) * MixedRun.interventionDelay {
      intervene(run)
      run.interventions += 1
    }
    guard now >= run.unhinderedSince + MixedRun.recoveryTimeout else { return }
    let leavers: [Int] = run.deployment.leavers
    let unready: [Int] = run.deployment.unready.filter { !leavers.contains($0) && hosts[$0].isUp }
    for host in run.deployment.running {
      trace.add(now, name(host), "waits: \(hosts[host].machine!.view.diagnosis)")
    }
    trace.add(now, "", "diagnosis: \(checker.missing(run.deployment.running, hosts, now) ?? "none")")
    let detail: String =
      "\(unready.map(name)) of \(run.deployment.desired.count) nodes are unready, \(leavers.map(name)) have not exited"
    let invariant: Violation.Invariant =
      if run.ledger.permitsRecovery(size: run.deployment.desired.count) {
        .recoversWithOperator
      } else if run.ledger.exceededAt != nil {
        .recoversFromMassCrash
      } else {
        unready.isEmpty ? .stops : .recoversUnaided
      }
    checker.violate(invariant, detail, now)
  }
}

extension ClusterView {
  /// Why a node is not ready, for traces.
  var diagnosis: String {
    let checks: [NodeStatus.Check] = NodeStatus(self, hasLease: leader != nil, hasStalledCore: false).checks
    var parts: [String] = checks.filter { $0.problem != nil }.map { "\($0.name): \($0.detail)" }
    parts.append(waiting?.sentence ?? awaitedData ?? "")
    if let topology, topology.usesDiskSets {
      let disks: DiskLayout = topology.disks
      parts.append("members \(topology.members.map { $0.map { "\($0.label) \($0.state)" } ?? "" })")
      parts.append(
        "roster \(disks.roster.allSeats.map(\.name)), durable \(disks.durableIndex) of \(disks.requiredIndex)")
      let moving: Int? = topology.partitions.indices.first {
        !topology.partitions[$0].synced.hasSameSlots(as: disks[$0].members)
      }
      if let moving { parts.append("synced \(topology.partitions[moving].synced), disks \(disks[moving].members)") }
    }
    return parts.joined(separator: "; ")
  }
}

extension History {
  /// Keeps the values and results, but nothing that depends on a revision.
  mutating func removeRevisions() {
    for index in operations.indices {
      if case .done(let value, _) = operations[index].outcome {
        operations[index].outcome = .done(value: value, tag: nil)
      }
      guard case .matches = operations[index].condition else { continue }
      operations[index].condition = .exists
      if operations[index].outcome == .conditionFailed { operations[index].outcome = .refused }
    }
  }

  /// Keeps only what clients knew at a time. Writes that were in flight then have an unknown result.
  mutating func truncate(at time: UInt64) {
    operations.removeAll { $0.call > time || $0.end > time && !$0.isWrite }
    for index in operations.indices where operations[index].end > time {
      (operations[index].outcome, operations[index].end) = (.unknown, .max)
    }
  }
}
