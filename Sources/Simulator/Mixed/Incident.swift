import Basics
import ControlPlane
import Topology
import Wire

/// A few overlapping faults, which begin one after the other.
///
/// Uniformly random faults rarely meet the critical moments, so most incidents are aimed. The injector may inspect the
/// cluster for that. What the cluster must survive does not depend on it.
struct Incident {
  /// How the victims are chosen.
  enum Aim {
    case random
    /// All faults hit the node that leads at the first one.
    case leader
    /// Each fault hits another node, and the last one hits the leader.
    case cascade
  }

  /// What the first fault waits for.
  enum Trigger {
    /// `Deployment.exits` reaches this number.
    case exits(Int)
    /// A leaver has handed over all its copies.
    case handover
  }

  /// The faults that have not begun, each with the time from its beginning to the next one or to the end.
  var pending: [(fault: Feature, gap: UInt64)] = []
  var nextAt: UInt64 = 0
  var trigger: Trigger?
  var aim: Aim = .random
  /// The hosts that it has hit.
  var victims: [Int] = []
  /// The bounds in milliseconds of the time until a lost machine is replaced.
  var replacementDelays: [UInt64] = [200, 2000, 10_000]
}

extension World {
  /// Draws the incident that overlaps with the operator's pending steps.
  mutating func planIncident(_ run: MixedRun) {
    run.incident = drawIncident()
    let isAimed: Bool = chance.permille(500)
    switch run.steps.last {
    case .add where isAimed && options.has(.cutOffNewcomers):
      run.incident.pending.insert((.cutOffNewcomers, chance.duration([6000, 24_000])), at: 0)
    case .drain where isAimed && options.has(.lostMachines):
      run.incident = Incident(pending: [(.lostMachines, 0)], replacementDelays: [20_000, 80_000, 80_000])
      run.steps.insert(.sleep(until: now + chance.duration([200, 4000, 12_000])), at: 0)
    case .shrink where isAimed:
      run.incident.trigger = .handover
      guard options.has(.blackout) else { return }
      run.incident.pending = [(.blackout, chance.duration([8000]))] + run.incident.pending.suffix(chance.below(2))
    case .restart where isAimed: run.incident.trigger = .exits(run.deployment.exits + 1)
    case .some where chance.permille(700):
      run.incident.nextAt = now + chance.duration([0, 100, 200, 400, 800, 1600, 3200, 6400])
    default: run.steps.insert(.sleep(until: now + chance.duration([200, 2000, 12_000])), at: 0)
    }
  }

  private mutating func drawIncident() -> Incident {
    var incident: Incident = Incident(aim: chance.pick([.random, .random, .leader, .cascade]))
    var lasting: [Feature] = [.isolation, .blockedTCP, .pauses, .firewall]
    if options.cores > 1 { lasting.append(.stuckCores) }
    // Aimed faults last until the cluster has reacted to them.
    var (count, gaps): (Int, [UInt64]) = (incident.aim == .leader ? 1 : 2, [8000])
    if incident.aim == .random {
      lasting += [
        .blackout, .cutOffNewcomers, .partitions, .stoppedClocks, .badLinks, .memoryPressure, .targetedFaults,
      ]
      if options.hasJournals { lasting.append(.diskFaults) }
      (count, gaps) = (chance.pick([0, 1, 1, 2, 2, 3]), [400, 2000, 2000, 6000, 16_000])
    }
    lasting = lasting.filter(options.has)
    for _ in 0..<count where !lasting.isEmpty {
      incident.pending.append((chance.pick(lasting), chance.duration(chance.permille(30) ? [60_000] : gaps)))
    }
    let crashes: [Feature] = [.crashes, .crashes, .lostMachines, .multipleCrashes, .powerFailures, .powerFailures]
      .filter(options.has)
    if !crashes.isEmpty, incident.aim != .random || chance.permille(600) {
      let index: Int = incident.aim == .random ? chance.below(incident.pending.count + 1) : incident.pending.count
      incident.pending.insert((chance.pick(crashes), chance.duration([0, 200, 3000])), at: index)
    }
    return incident
  }

  /// Whether the incident's trigger has fired, or can no longer fire.
  mutating func isTriggered(_ run: MixedRun) -> Bool {
    guard let trigger: Incident.Trigger = run.incident.trigger else { return true }
    let isOver: Bool = run.steps.isEmpty && run.deployment.leavers.isEmpty
    switch trigger {
    case .exits(let count):
      guard isOver || run.deployment.exits >= count else { return false }
      run.incident.nextAt = now + chance.duration([0, 200, 2000])
    case .handover: guard isOver || run.deployment.leavers.contains(where: hasHandedOver) else { return false }
    }
    run.incident.trigger = nil
    return true
  }

  private func hasHandedOver(_ host: Int) -> Bool {
    guard let control: ControlPlane = hosts[host].control, let topology: Topology = control.topology,
      let slot: MemberSlot = topology.slot(of: control.id)
    else { return true }
    return !topology.partitions.contains { $0.synced.contains(slot) }
  }

  mutating func drawVictim(_ run: MixedRun) -> Int {
    var choices: [Int] = []
    switch run.incident.aim {
    case .random: break
    case .leader: choices = [run.incident.victims.last ?? leader].compactMap { $0 }.filter { hosts[$0].isUp }
    case .cascade:
      choices = run.deployment.running.filter {
        !run.incident.victims.contains($0) && ($0 == leader) == run.incident.pending.isEmpty
      }
    }
    let host: Int = chance.pick(choices.isEmpty ? run.deployment.running : choices)
    run.incident.victims.append(host)
    return host
  }
}
