import Basics
import ControlPlane
import Wire

/// What the operator wants to run, and what it has observed: probes, exits and responses.
struct Deployment {
  /// One process.
  struct Process {
    let id: NodeID
    var signalledAt: UInt64?
    /// When a drain ends with SIGKILL.
    var killAt: UInt64 = .max
    /// Since when faults have separated this leaver from all staying nodes, and whether one refused its connections.
    var separation: (since: UInt64, wasRefused: Bool)?
    var isReady: Bool = false
    /// It has been ready with the cluster's data.
    var isEstablished: Bool = false
    /// Whether it has the first key that was ever confirmed; nil until it has responded.
    var hasOrigin: Bool?
    var isBeingChecked: Bool = false
    /// A fault was active before it had shown that key, so it may have founded a cluster of its own.
    var mayBeRival: Bool = false
    /// What its `--join` resolves to.
    var joinList: [Int] = []

    var isRival: Bool { mayBeRival && hasOrigin == false }
  }

  /// The number of hosts in a run. No address is given to a second machine.
  static let addresses: Int = 16

  /// The hosts that should run a node, oldest first.
  var desired: [Int] = []
  var nextAddress: Int = 0
  /// By host.
  var processes: [Process?] = Array(repeating: nil, count: addresses)
  var startAt: [UInt64] = Array(repeating: 0, count: addresses)
  /// The processes that have ended.
  var dead: [NodeID] = []
  /// Whether `--join` is a name that follows the deployment, instead of a list that is fixed at the start.
  var usesDNS: Bool = false
  /// No process starts until all have exited.
  var isStoppingAll: Bool = false
  /// The number of orderly exits so far.
  var exits: Int = 0
  /// The hosts whose disks are known to have the origin key, and whether a rival may have saved data on others.
  var originHosts: Set<Int> = []
  var hasRivalData: Bool = false
  /// The hosts whose disks a rival has used.
  var rivalHosts: Set<Int> = []

  var running: [Int] { processes.indices.filter { processes[$0] != nil } }
  var spareAddresses: Int { Deployment.addresses - nextAddress }
  var leavers: [Int] { processes.indices.filter { processes[$0]?.signalledAt != nil } }
  /// The number of established nodes that were not told to stop.
  var staying: Int { processes.count { $0?.isEstablished == true && $0?.signalledAt == nil } }
  /// The desired hosts that do not serve the cluster's data.
  var unready: [Int] {
    desired.filter { host in processes[host].map { !$0.isReady || !$0.isEstablished || $0.signalledAt != nil } ?? true }
  }
  /// Whether exactly the desired nodes are running, and all of them are ready.
  var isComplete: Bool { unready.isEmpty && running.count == desired.count }

  /// Adds a machine at a new address.
  mutating func addHost(startingAt time: UInt64) {
    desired.append(nextAddress)
    startAt[nextAddress] = time
    nextAddress += 1
  }
}

// The supervisor: it starts, probes and kills processes, as systemd or a kubelet does.
extension World {
  mutating func supervise(_ run: MixedRun) {
    if run.deployment.running.isEmpty { run.deployment.isStoppingAll = false }
    for host in run.deployment.desired where !hosts[host].isUp && now >= run.deployment.startAt[host] {
      if !run.deployment.isStoppingAll { startProcess(host, run) }
    }
    for host in run.deployment.running {
      let process: Deployment.Process = run.deployment.processes[host]!
      if now >= process.killAt {
        trace.add(now, name(host), "gets SIGKILL at the end of its drain")
        report.faults.drainTimeouts += 1
        run.ledger.recordDrainTimeout(staying: run.deployment.staying, quietSince: run.quietSince, now: now)
        stop(host)
        noteEnd(of: host, wasOrderly: false, run)
        continue
      }
      if process.signalledAt != nil { noteSeparation(of: host, run) }
      if run.deployment.usesDNS { resolveJoinList(host, run) }
      let isReady: Bool = now >= hosts[host].pausedUntil && isReady(host)
      if isReady != process.isReady { trace.add(now, name(host), isReady ? "is ready" : "is not ready") }
      run.deployment.processes[host]!.isReady = isReady
      if isReady, process.hasOrigin == true || !run.checksOrigin {
        run.deployment.processes[host]!.isEstablished = true
      }
    }
  }

  private func noteSeparation(of leaver: Int, _ run: MixedRun) {
    // A process that is closing its connections cannot turn back if the network recovers.
    guard hosts[leaver].machine?.node.ending == nil else { return }
    let staying: [Int] = run.deployment.running.filter { run.deployment.processes[$0]!.signalledAt == nil }
    let isSeparated: Bool =
      !staying.isEmpty
      && staying.allSatisfy { network.isCut(leaver, $0) || network.isCut($0, leaver) || now < hosts[$0].pausedUntil }
    let (since, wasRefused): (UInt64, Bool) = run.deployment.processes[leaver]!.separation ?? (now, false)
    let isRefused: Bool = staying.contains { network.rejection(from: leaver, to: $0) == .refused }
    run.deployment.processes[leaver]!.separation = isSeparated ? (since, wasRefused || isRefused) : nil
  }

  private mutating func startProcess(_ host: Int, _ run: MixedRun) {
    if options.hasJournals, hosts[host].disk == nil { hosts[host].disk = SimulatedDisk() }
    if options.has(.slowDisks) { hosts[host].disk?.operationTime = chance.duration([0, 2, 60]) }
    hosts[host].expect = min(options.settings.expect, run.deployment.desired.count)
    start(host)
    run.deployment.processes[host] = Deployment.Process(id: hosts[host].control!.id)
    resolveJoinList(host, run)
  }

  func resolveJoinList(_ host: Int, _ run: MixedRun) {
    guard options.has(.joinList) else { return }
    let listed: [Int] = hosts.indices.filter { hosts[$0].isUp || run.deployment.desired.contains($0) }
    guard listed != run.deployment.processes[host]!.joinList else { return }
    run.deployment.processes[host]!.joinList = listed
    let list: JoinList = JoinList(listed.map { JoinList.Place(World.address($0), isOwn: $0 == host) })
    hosts[host].control!.setJoin(list, now: hosts[host].clock(now))
  }

  /// Sends SIGTERM.
  mutating func terminate(_ host: Int, _ run: MixedRun) {
    guard hosts[host].isUp else { return }
    run.deployment.processes[host]!.signalledAt = now
    run.ledger.recordSignal(staying: run.deployment.staying)
    signal(host)
  }

  /// A process has exited by itself.
  mutating func noteExit(of host: Int, _ run: MixedRun) {
    trace.add(now, name(host), "exits")
    guard let signalledAt: UInt64 = run.deployment.processes[host]!.signalledAt else {
      noteEnd(of: host, wasOrderly: true, run)
      run.deployment.startAt[host] = now
      return
    }
    run.deployment.exits += 1
    // A leaver may exit as a member if all nodes that it can reach are stopping, or after 30 s if it has a journal.
    // That equals a crash, unless it restarts with its disk.
    let isStopOfReachable: Bool =
      run.deployment.processes[host]!.separation.map { now >= $0.since + ($0.wasRefused ? 3 : 30) * World.second }
      ?? false
    let mayBeMember: Bool = isStopOfReachable || options.hasJournals && now >= signalledAt + 30 * World.second
    if mayBeMember, !options.hasJournals || !run.deployment.desired.contains(host) || run.drained == host {
      run.ledger.recordCrash(staying: run.deployment.staying, now: now)
    }
    noteEnd(of: host, wasOrderly: !mayBeMember, run)
  }

  /// Schedules the successor of a process that has ended, or removes its machine.
  mutating func noteEnd(of host: Int, wasOrderly: Bool, _ run: MixedRun) {
    run.deployment.dead.append(run.deployment.processes[host]!.id)
    run.deployment.processes[host] = nil
    hosts[host].stuckCore = nil
    run.deployment.startAt[host] = now + chance.duration([100, 1000, 6000])
    if options.has(.lateStarts), run.deployment.isStoppingAll || run.ledger.exceededAt != nil {
      run.deployment.startAt[host] += chance.duration([0, 0, 20_000, 90_000])
    }
    if run.drained == host {
      run.drained = nil
      replaceHost(host, after: chance.duration([100, 4000]), run)
    }
    guard !run.deployment.desired.contains(host) else { return }
    run.ledger.recordRemoval(wasOrderly: wasOrderly, now: now)
    hosts[host].disk = nil
    if chance.permille(500) { hosts[host].isDark = true }
  }

  /// Moves a node to a new address, if one is left.
  mutating func replaceHost(_ host: Int, after delay: UInt64, _ run: MixedRun) {
    guard run.deployment.spareAddresses > 0, run.deployment.desired.contains(host) else { return }
    trace.add(now, "", "n\(run.deployment.nextAddress) will replace n\(host) in \(delay / 1_000_000) ms")
    report.faults.replacements += 1
    run.deployment.desired.removeAll { $0 == host }
    run.deployment.addHost(startingAt: now + delay)
  }
}
