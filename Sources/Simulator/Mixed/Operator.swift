import Basics
import KVClientCore
import Topology
import Wire

/// One step of an operator's action. The operator sees only `Deployment`.
enum OperatorStep {
  /// Waits until exactly the desired nodes are running and ready.
  case awaitReady
  case sleep(until: UInt64)
  case add(count: Int)
  /// SIGTERM, and a new process at the same address.
  case restart(host: Int)
  /// SIGTERM for as many nodes as exceed the size.
  case shrink(size: Int)
  /// SIGTERM, SIGKILL after 30 s, and a replacement at a new address. Maintenance does not wait for other nodes.
  case drain
  case restartAll
}

extension World {
  /// Draws one of the actions that the seed has enabled and that suit the size of the cluster.
  mutating func drawAction(_ run: MixedRun) -> [OperatorStep] {
    let desired: [Int] = run.deployment.desired
    let growth: Int = min(8 - desired.count, run.deployment.spareAddresses)
    let actions: [(feature: Feature, isPossible: Bool)] = [
      (.rollingRestart, desired.count > 1), (.scaleOut, growth > 0), (.scaleIn, desired.count > 1),
      (.drain, desired.count > 2), (.replacement, growth > 0), (.fullRestart, options.hasJournals),
    ]
    let enabled: [Feature] = actions.filter { $0.isPossible && options.has($0.feature) }.map(\.feature)
    switch enabled.randomElement(using: &chance) {
    case .rollingRestart:
      report.faults.rollingRestarts += 1
      return desired.shuffled(using: &chance).prefix(3).flatMap { [.awaitReady, .restart(host: $0)] }
    case .scaleOut: return [.add(count: min(growth, chance.pick([1, 2, desired.count + 1])))]
    case .scaleIn: return [.awaitReady, .shrink(size: min(desired.count - 1, chance.pick([1, 2, 3, 3, 3, 5])))]
    case .drain: return [.drain]
    case .replacement:
      return [.add(count: min(growth, chance.pick([1, desired.count]))), .awaitReady, .shrink(size: desired.count)]
    case .fullRestart: return [.awaitReady, .restartAll]
    default: return []
    }
  }

  /// Executes the steps that are due.
  mutating func operate(_ run: MixedRun) {
    while let step: OperatorStep = run.steps.first {
      if case .awaitReady = step, !run.deployment.isComplete { return }
      if case .sleep(let time) = step, now < time { return }
      run.steps.removeFirst()
      trace.add(now, "", "operator: \(step)")
      execute(step, run)
    }
  }

  private mutating func execute(_ step: OperatorStep, _ run: MixedRun) {
    switch step {
    case .awaitReady, .sleep: break
    case .add(let count):
      let spread: UInt64 = chance.duration([0, 0, 2000])
      for _ in 0..<min(count, run.deployment.spareAddresses) {
        run.deployment.addHost(startingAt: now + chance.below(spread))
      }
    case .restart(let host): terminate(host, run)
    case .shrink(let size):
      report.faults.scaleIns += 1
      let order: [Int] = chance.permille(700) ? run.deployment.desired : run.deployment.desired.shuffled(using: &chance)
      run.deployment.desired = order.suffix(size).sorted()
      for host in order.dropLast(size) { terminate(host, run) }
    case .drain:
      let established: [Int] = run.deployment.desired.filter { run.deployment.processes[$0]?.isEstablished == true }
      guard established.count > 1, run.deployment.leavers.isEmpty else { return }
      let host: Int = chance.pick(established)
      report.faults.drains += 1
      run.drained = host
      run.deployment.processes[host]!.killAt = now + 30 * World.second
      terminate(host, run)
    case .restartAll:
      report.faults.fullRestarts += 1
      run.deployment.isStoppingAll = true
      for host in run.deployment.desired { terminate(host, run) }
    }
  }

  // MARK: Interventions

  /// Helps a cluster that is still incomplete after the faults, but only where the design calls for an operator.
  mutating func intervene(_ run: MixedRun) {
    let permitsRecovery: Bool = run.ledger.permitsRecovery(size: run.deployment.desired.count)
    let rivals: [Int] = run.deployment.running.filter { run.deployment.processes[$0]!.isRival }
    // A rival that has restarted waits with its diverged data.
    let hasWaitingRival: Bool = run.deployment.rivalHosts.contains { run.deployment.processes[$0]?.isReady == false }
    if run.checksOrigin, !rivals.isEmpty || hasWaitingRival {
      // A rival may serve while the older cluster has no leader.
      if !permitsRecovery, !run.ledger.mayRivalBeOlder,
        let host: Int = rivals.first(where: { run.deployment.processes[$0]!.isReady })
      {
        return checker.violate(.readyNodesHaveData, "\(name(host)) is ready in a cluster without the old keys", now)
      }
      // If all nodes with the data have restarted, they wait for the rival to go.
      let others: [Int] = run.deployment.running.filter { run.deployment.processes[$0]!.hasOrigin != true }
      let isDataOnDisks: Bool = options.hasJournals && others == run.deployment.running
      return discard(others.filter { !isDataOnDisks || !run.deployment.originHosts.contains($0) }, run)
    }
    // A rival's directories outlast a mass crash, and only the operator may discard a history.
    if options.hasJournals, !run.checksOrigin, run.deployment.hasRivalData {
      run.ledger.recordReplacedDisk(isMinority: false)
      return discard(run.deployment.running.filter { !run.deployment.originHosts.contains($0) }, run)
    }
    if permitsRecovery { runRecover(run) }
    // After too many crashes, newcomers that were cut off may have left two histories. The ready one is kept or,
    // if neither is ready, the one that the nodes' warning names. A cluster without writes must dissolve by itself.
    let unready: [Int] = run.deployment.running.filter { !run.deployment.processes[$0]!.isReady }
    let isAnyReady: Bool = unready.count < run.deployment.running.count
    let unwanted: [Int] = unready.filter {
      let view: ClusterView? = hosts[$0].machine?.view
      return isAnyReady || view?.preferredRival != nil && view?.topology?.isWritten == true
    }
    // Recovering a lone survivor and the journals of others leaves two as well, which the runbook says to merge.
    let areBothRecovered: Bool = permitsRecovery && unwanted.contains { hosts[$0].machine?.view.preferredRival != nil }
    if !run.checksOrigin, !run.checksOnlySynced, run.interventions > 1, isAnyReady || !unwanted.isEmpty,
      areBothRecovered || run.deployment.processes.contains(where: { $0?.mayBeRival == true })
    {
      discard(unwanted, run)
    }
  }

  /// Restarts the nodes of an unwanted history with empty directories.
  private mutating func discard(_ unwanted: [Int], _ run: MixedRun) {
    report.faults.discardedRivals += 1
    run.deployment.hasRivalData = false
    for host in unwanted {
      trace.add(now, name(host), "operator: discards this rival")
      stop(host)
      hosts[host].disk = nil
      run.deployment.rivalHosts.remove(host)
      noteEnd(of: host, wasOrderly: true, run)
    }
  }

  /// Sends the requests of `kvd recover` to every node. They name only processes that have really ended.
  private mutating func runRecover(_ run: MixedRun) {
    trace.add(now, "", "operator: kvd recover")
    report.faults.recoveries += 1
    run.ledger.recordRecovery()
    var queries: [String] = run.deployment.dead.map { "lost=\($0)" }
    if options.hasJournals || run.interventions > 0 { queries.append("data=true") }
    for host in run.deployment.running {
      // Machines that are gone must not count for the majority of a fixed `--join`.
      resolveJoinList(host, run)
      // A leaver closes each connection after one response.
      for query in queries { openSession(host, [Session.request("POST", "/v1/recover?\(query)")]) { _, _ in } }
    }
  }
}
