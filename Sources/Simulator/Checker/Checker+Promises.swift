import ControlPlane
import Endpoints
import Engine
import Topology

// What users were promised about partial faults. These checks count hosts and read responses. They do not ask the
// cluster how large it thinks it is, or which nodes it thinks are working.
extension World {
  /// Whether a load balancer would send requests to a host: some core that takes turns passes `/readyz`.
  func isReady(_ number: Int) -> Bool { probes(of: number).contains { $0.isReady } }

  private func probes(of number: Int) -> [(isReady: Bool, isLive: Bool)] {
    guard let machine = hosts[number].machine else { return [] }
    // A real probe would be answered in a new turn, which reads the lease first.
    let hasLease = hosts[number].clock(now) < machine.leaseEnd
    return (0..<machine.count).filter { $0 != hosts[number].stuckCore }.map {
      let probes = machine.cores[$0].probes
      return (probes.isReady && hasLease, probes.isLive)
    }
  }

  /// Once a cluster has had three voters and replicates every partition, no node may confirm writes alone. Departures
  /// and restarts, which prove a death, end the promise; telling all nodes to stop does not.
  mutating func checkMajority() {
    guard report.faults.leaves + report.faults.restarts == 0, options.settings.copies > 1 else { return }
    // Those that stop in such a run leave in an orderly way.
    if options.partialFault == .handOver, partial.stoppedBy != .max { return }
    if options.partialFault == .departure, partial.phase == .over { return }
    for number in hosts.indices {
      guard let control = hosts[number].control, control.holdsLease(hosts[number].clock(now)),
        let version = control.topologyVersion, version != hosts[number].checkedVersion, let topology = control.topology
      else { continue }
      hosts[number].checkedVersion = version
      let alone = topology.partitions.firstIndex { $0.replicationFactor < 2 }
      guard let since = replicatedSince[control.cluster] else {
        if topology.voters.count >= 3, alone == nil, topology.isWritten { replicatedSince[control.cluster] = version }
        continue
      }
      guard version > since else { continue }
      // A leaver beside a silent member yields its vote, but writes still need two copies.
      if topology.voters.count == 1, options.partialFault != .departure {
        checker.violate(.noLoneMajority, "\(name(number)) has a single voter", now)
      }
      if let alone { checker.violate(.noLoneMajority, "partition \(alone) needs one copy at \(name(number))", now) }
    }
  }

  /// Whether a request that is sent to a host now must succeed.
  func mustServe(_ number: Int) -> Bool { mixed == nil && now >= partial.recoveredBy && isReady(number) }

  /// A request has failed. That is a violation if it was sent while `mustServe` held.
  mutating func checkFailure(of client: Int, _ word: String) {
    // Some clients are too impatient for a single retransmission.
    if suffers(.lossyNode), word != "no answer" {
      partial.recoveredBy = min(partial.recoveredBy, now + PartialFault.failover)
    }
    guard clients[client].isPromised else { return }
    // A further fault may have begun meanwhile.
    let (host, key) = (clients[client].host, workload.keys[clients[client].request!.key])
    guard clients[client].call >= partial.recoveredBy, !partial.excused.contains(key.partition) else { return }
    let time = Trace.seconds(clients[client].call)
    let copies = describeCopies(of: key.partition, seenBy: host)
    checker.violate(
      options.onlyJoins ? .joinsFailNothing : .failsOver,
      "\(key.name) (\(copies)) failed through ready \(name(host)), sent at \(time): \(word)", now)
  }

  /// The owner and the copies of a partition in a host's topology.
  private func describeCopies(of partition: Int, seenBy host: Int) -> String {
    guard let topology = hosts[host].control?.topology else { return "no topology" }
    let entry = topology.partitions[partition]
    func names(_ slots: some Sequence<MemberSlot>) -> String {
      slots.map { topology.members[Int($0)].map { checker.name(of: $0.id) } ?? "?" }.joined(separator: " ")
    }
    let owner = entry.isActive ? "owner \(names([entry.owner!]))" : "fenced"
    return "\(owner), synced \(names(entry.synced)), wanted \(names(entry.replicas)), factor \(entry.replicationFactor)"
  }

  /// Most nodes stay ready, a node that cannot serve is not ready, and only one with a stuck core is to be restarted.
  mutating func checkProbes(_ kind: PartialFault.Kind) {
    let hasFailedOver = now >= partial.recoveredBy
    for number in hosts.indices {
      let answers = probes(of: number)
      let isStuck = hosts[number].stuckCore != nil
      if answers.contains(where: { !$0.isLive }) ? !isStuck : isStuck && hasFailedOver {
        checker.violate(.truthfulProbes, "/livez of \(name(number)) \(isStuck ? "passes" : "fails")", now)
      }
    }
    guard hasFailedOver else { return }
    let ready = hosts.indices.filter(isReady)
    let least =
      switch kind {
      case .unreplicatedCut, .departure: hosts.count - 2
      case .groupCut, .lateGroupCut: partial.bridges
      default: hosts.count / 2 + 1
      }
    if ready.count < least { checker.violate(.truthfulProbes, "only \(ready) are ready", now) }
    if [.blockedTCP, .blackHole, .stuckCore].contains(kind), ready.contains(partial.culprit!) {
      checker.violate(.truthfulProbes, "\(name(partial.culprit!)) is ready", now)
    }
  }

  /// Slowness causes no failover, a flapping node causes few, and no partial fault loses data.
  mutating func checkEvent(_ event: ClusterEvent, _ number: Int) {
    guard let kind = options.partialFault, case .active = partial.phase else { return }
    switch event {
    case .lost, .remnants: checker.violate(.noLoneMajority, "\(name(number)) declares writes lost", now)
    case .memberState(let node, .down) where hosts[number].control!.standing.role == .leader:
      partial.failovers += 1
      let allowed: Int =
        switch kind {
        case .slowLinks, .overload: 0
        // A flapping node must work for 5, 7 and 9 s before it returns.
        case .flapping: partial.calmSeconds < 5 ? 1 : 3
        // The leader may blame each node once before it has seen all three links under load.
        case .twoSlowNodes: 3
        default: .max
        }
      guard partial.failovers > allowed else { return }
      checker.violate(.failsOver, "\(kind.rawValue): failover \(partial.failovers), of \(checker.name(of: node))", now)
    case .memberState(_, .active) where kind == .slowNode || kind == .lossyNode:
      // Its links look sound while they are idle, so each return is a new fault.
      partial.recoveredBy = .max
    default: break
    }
  }

  /// A slow link is never given up.
  mutating func checkDial(_ number: Int) {
    if suffers(.slowLinks) { checker.violate(.failsOver, "\(name(number)) reconnects over a slow link", now) }
  }
}
