import Basics
import KVClientCore
import Wire

/// The keys that the cluster has confirmed. Each is written once, with its name as its value.
struct Audit {
  struct Write {
    let key: String
    let isSynced: Bool
    /// The process that confirmed it, and when.
    let node: String
    let time: UInt64
  }

  /// The first key. A node without it has lost data, or belongs to another cluster.
  static let origin: String = "origin"

  var confirmed: [Write] = []
  var serial: Int = 0
  var hasBegun: Bool { !confirmed.isEmpty }

  /// Compares the results of reading these writes with what was confirmed.
  static func loss(of writes: [Write], in results: [HTTPResponse.Item]) -> String? {
    let lost: [Write] = zip(writes, results).filter { $1.status == 404 || $1.status == 200 && $1.value != $0.key }
      .map(\.0)
    guard let first: Write = lost.first else { return nil }
    return "lacks \(lost.count) of \(writes.count) confirmed keys, first \(first.key), which \(first.node) confirmed "
      + "at \(Trace.seconds(first.time).drop { $0 == " " })"
  }
}

// The checker of the mixed mode. It is a client: it learns about the cluster only from responses.
extension World {
  /// Writes the first keys, after which the other clients may connect.
  mutating func beginAudit(_ run: MixedRun) {
    let host: Int = run.deployment.desired[0]
    var requests: [[UInt8]] = [put(Audit.origin, through: host, isSynced: options.hasJournals)]
    if options.has(.eviction) {
      requests.append(Session.request("PUT", "/v1/maps/default", #"{"evict":false}"#))
      requests.append(Session.request("PUT", "/v1/maps/filler", #"{"evict":true}"#))
    }
    if options.has(.queues) { requests += QueueAudit.setup(isSynced: options.hasJournals) }
    for request in requests where isRunning && fetch(host, request)?.status ?? 500 >= 300 {
      checker.violate(.readyNodesServe, "\(name(host)) refuses the first writes", now)
    }
    run.audit.confirmed = [Audit.Write(key: Audit.origin, isSynced: options.hasJournals, node: name(host), time: now)]
    if options.has(.eviction) {
      report.faults.fullMemories += 1
      for _ in 0..<options.memory * max(3, options.hosts) / 3 / World.fillerBytes where isRunning {
        _ = fetch(host, filler(through: host, run))
      }
    }
    advance(1000)
  }

  private static var fillerBytes: Int { 50_000 }

  private mutating func filler(through host: Int, _ run: MixedRun) -> [UInt8] {
    run.audit.serial += 1
    checker.asked(toWrite: "filler", host)
    return HTTPRequest("PUT", "/v1/maps/filler/\(run.audit.serial)", host: "kvd")
      .bytes(body: Workload.body("filler~\(World.fillerBytes)"))
  }

  private mutating func put(_ key: String, through host: Int, isSynced: Bool = false) -> [UInt8] {
    checker.asked(toWrite: key, host)
    return Session.request("PUT", "/\(key)" + (isSynced ? "?sync=true" : ""), key)
  }

  /// Writes new keys through a ready node, as clients behind a load balancer do.
  mutating func generateLoad(_ run: MixedRun) {
    let ready: [Int] = run.deployment.running.filter {
      run.deployment.processes[$0]!.isReady && run.deployment.processes[$0]!.hasOrigin != nil
    }
    guard run.checksOrigin || run.checksOnlySynced, let host: Int = ready.randomElement(using: &chance) else { return }
    let isRival: Bool = run.deployment.processes[host]!.isRival
    let isChanging: Bool = now < run.completeSince + World.second && run.faults == 0
    if options.has(.pipelining), run.checksOrigin, !isRival, isChanging || chance.permille(30) {
      sendPipeline(to: host, run)
    }
    if options.has(.listings), run.checksOrigin, run.deployment.processes[host]!.hasOrigin == true, chance.permille(50)
    {
      sendListings(to: host, run)
    }
    if options.has(.queues), run.deployment.processes[host]!.hasOrigin == true { useQueues(at: host, run) }
    if options.has(.retries), run.deployment.processes[host]!.hasOrigin == true { useRetries(at: host, run) }
    if options.has(.deletions), run.deployment.processes[host]!.hasOrigin == true { useDeletions(at: host, run) }
    guard chance.permille(300) else { return }
    if options.has(.eviction), !isRival { openSession(host, [filler(through: host, run)]) { _, _ in } }
    run.audit.serial += 1
    let (key, node): (String, String) = ("w\(run.audit.serial)", name(host))
    let isSynced: Bool = options.hasJournals && chance.permille(300)
    openSession(host, [put(key, through: host, isSynced: isSynced)]) { world, responses in
      // The operator will discard a rival's history.
      guard responses.first?.status ?? 500 < 300, !isRival else { return }
      world.trace.add(world.now, "audit", "\(node) confirms \(key)")
      run.audit.confirmed.append(Audit.Write(key: key, isSynced: isSynced, node: node, time: world.now))
    }
  }

  // MARK: New processes

  /// Whether the ordinary clients may use a host. Their history must not mix two clusters.
  func admitsClients(_ host: Int) -> Bool {
    guard let run: MixedRun = mixed else { return true }
    guard run.audit.hasBegun, let process: Deployment.Process = run.deployment.processes[host] else { return false }
    return !process.mayBeRival || process.hasOrigin == true
  }

  /// Asks each new process for the origin key once it is ready.
  mutating func checkNewProcesses(isDisturbed: Bool, _ run: MixedRun) {
    let unverified: [Int] = run.deployment.running.filter { run.deployment.processes[$0]!.hasOrigin != true }
    // Without `--join`, an empty node cannot know of a cluster whose nodes are all stopped.
    let isClusterHidden: Bool =
      options.hasJournals && !options.has(.joinList)
      && run.deployment.originHosts.isDisjoint(with: run.deployment.running)
    let mayFound: Bool =
      isDisturbed || isClusterHidden || run.checksOnlySynced
      || unverified.contains { run.deployment.processes[$0]!.mayBeRival }
    for host in unverified {
      let process: Deployment.Process = run.deployment.processes[host]!
      if mayFound, !process.mayBeRival {
        run.deployment.processes[host]!.mayBeRival = true
        disconnectClients(of: host)
      }
      guard run.checksOrigin || run.checksOnlySynced, process.isReady, process.hasOrigin == nil, !process.isBeingChecked
      else { continue }
      run.deployment.processes[host]!.isBeingChecked = true
      openSession(host, [Session.request("GET", "/\(Audit.origin)?read=linearizable")]) { world, responses in
        if run.deployment.processes[host]?.id == process.id { world.noteOrigin(responses.first?.status, host, run) }
      }
    }
  }

  private mutating func noteOrigin(_ status: Int?, _ host: Int, _ run: MixedRun) {
    run.deployment.processes[host]!.isBeingChecked = false
    // After a power failure, the journals may still be restored into the cluster of an empty node.
    guard status == 200 || status == 404 && !run.checksOnlySynced else { return }
    run.deployment.processes[host]!.hasOrigin = status == 200
    if status == 200 { run.deployment.originHosts.insert(host) } else { run.deployment.hasRivalData = true }
    if run.deployment.processes[host]!.isRival, options.hasJournals {
      run.deployment.rivalHosts.insert(host)
    } else {
      run.deployment.rivalHosts.remove(host)
    }
    guard status == 404 else { return }
    trace.add(now, name(host), "lacks the origin key")
    // If a node that had the key lacks it too, this is a loss rather than a rival.
    for witness in run.deployment.running where admitsClients(witness) {
      let writes: [Audit.Write] = run.audit.confirmed
      openSession(witness, [readRequest(writes, level: "linearizable")]) { world, responses in
        guard run.checksOrigin, let response: Session.Response = responses.first, response.status == 200,
          let loss: String = Audit.loss(of: writes, in: HTTPResponse.items(response.body))
        else { return }
        world.checker.violate(.keepsConfirmedWrites, "\(world.name(witness)) \(loss)", world.now)
      }
    }
  }

  private mutating func disconnectClients(of host: Int) {
    for index in pipes.indices {
      guard let pipe: Pipe = pipes[index], pipe.ends[1].party == host, isOrdinaryClient(pipe.ends[0].party) else {
        continue
      }
      for side in 0...1 { push(index, side, .reset, []) }
    }
  }

  // MARK: After the faults

  /// Every node must accept a write, and return every promised key, from the owner and from its nearest copy.
  mutating func auditReadyNodes(_ run: MixedRun) {
    let writes: [Audit.Write] = run.audit.confirmed.filter { run.ledger.promises(synced: $0.isSynced) }
    let deadline: UInt64 = now + 30 * World.second
    for host in run.deployment.desired {
      while isRunning, let (invariant, detail) = audit(host, writes, run) {
        // A copy may lag and a request may fail for a moment, but a linearizable read is final.
        let isFinal: Bool = invariant == .keepsConfirmedWrites || invariant == .keepsSyncedWrites
        if isFinal || now > deadline { checker.violate(invariant, "\(name(host)) \(detail)", now) }
        advance(1000)
        if now + 15 * World.second > deadline, isRunning { intervene(run) }
      }
    }
  }

  private mutating func audit(_ host: Int, _ writes: [Audit.Write], _ run: MixedRun) -> (Violation.Invariant, String)? {
    for level in ["linearizable", "local"] where !writes.isEmpty {
      let response: Session.Response? = fetch(host, readRequest(writes, level: level))
      let results: [HTTPResponse.Item] = response?.status == 200 ? HTTPResponse.items(response!.body) : []
      if let loss: String = Audit.loss(of: writes, in: results) {
        return (
          level == "local" ? .readyNodesHaveData : run.checksOrigin ? .keepsConfirmedWrites : .keepsSyncedWrites, loss
        )
      }
      let failed: Int = writes.count - results.count { $0.status == 200 }
      if failed > 0 { return (.readyNodesServe, "fails \(failed) of \(writes.count) \(level) reads") }
    }
    let isSynced: Bool = options.hasJournals && run.deployment.desired.count > 1
    let status: Int? = fetch(host, put("probe\(host)", through: host, isSynced: isSynced))?.status
    return status ?? 500 < 300 ? nil : (.readyNodesServe, "fails a write with status \(status ?? 0)")
  }

  private func readRequest(_ writes: [Audit.Write], level: String) -> [UInt8] {
    let operations: [String] = writes.map { #"{"op":"get","key":"\#($0.key)"}"# }
    return Session.request("POST", "/v1/batch?read=\(level)", "[" + operations.joined(separator: ",") + "]")
  }
}
