import ServerWire
import Wire

/// What the producers and workers of a queue, and the users of a lock, were told.
final class QueueAudit {
  struct Job: Hashable {
    let group: String
    let value: String
  }

  /// By when a job was held for certain, and when its acknowledgement was confirmed.
  var heldUntil: [Job: UInt64] = [:]
  var acknowledgedAt: [Job: UInt64] = [:]
  /// The confirmed messages, and the jobs that a worker has done. Their acknowledgements may have been lost.
  var confirmed: [String] = []
  var done: Set<Job> = []
  /// The jobs that workers have in hand.
  var tickets: [(job: Job, text: String, until: UInt64)] = []
  var lock: (tag: String, until: UInt64)?
  var isDraining: Bool = false

  static let groups: [String] = ["a", "b"]
  /// Holders rely on three of their four seconds, counted from their request, since clocks differ.
  static let certain: UInt64 = 3 * World.second

  static func request(_ method: String, _ query: String, _ body: String = "", isSynced: Bool) -> [UInt8] {
    Session.request(method, "/v1/logs/jobs?sync=\(isSynced)\(query)", body)
  }

  static func setup(isSynced: Bool) -> [[UInt8]] {
    groups.map { request("PUT", "&group=\($0)", #"{"timeout":"4s","attempts":2,"trim":true}"#, isSynced: isSynced) }
  }

  /// The values and tickets in the response to a take.
  static func messages(in body: [UInt8]) -> [(value: String, ticket: String)] {
    body.withUnsafeBytes { text in
      var members = (try? JSONValue(validating: text))?.members()
      var elements = members?.next()?.value.elements()
      var found: [(value: String, ticket: String)] = []
      while let bytes: UnsafeRawBufferPointer = elements?.next()?.bytes {
        found.append((JSONValue.string("value", in: bytes) ?? "", JSONValue.string("ticket", in: bytes) ?? ""))
      }
      return found
    }
  }
}

// With journals all requests for the queue are synced, so its promise also holds through power failures.
extension World {
  mutating func useQueues(at host: Int, _ run: MixedRun) {
    guard !run.queues.isDraining else { return }
    if chance.permille(50) {
      run.audit.serial += 1
      // Long enough for the log to be trimmed.
      let value: String = "j\(run.audit.serial)" + String(repeating: "-", count: 500)
      sendToQueue(host, "", value, run) { _, _ in run.queues.confirmed.append(value) }
    }
    if chance.permille(70) {
      take(from: chance.pick(QueueAudit.groups), wait: chance.pick(["0", "1s", "3s"]), host, run)
    }
    if chance.permille(5) {
      sendToQueue(host, "&group=\(chance.pick(QueueAudit.groups))&op=requeue", "", run) { _, _ in }
    }
    if chance.permille(200), !run.queues.tickets.isEmpty {
      finishJob(chance.pick(["done", "done", "retry", ""]), host, run)
    }
    if chance.permille(80), run.checksOrigin { useLock(at: host, run) }
  }

  private mutating func sendToQueue(
    _ host: Int, _ query: String, _ body: String, _ run: MixedRun, succeeded: @escaping (inout World, [UInt8]) -> Void
  ) {
    if !body.isEmpty { checker.asked(toWrite: body, host) }
    // No fault follows the drain, and a node that is left alone refuses synced writes.
    let isSynced: Bool = options.hasJournals && !run.queues.isDraining
    openSession(host, [QueueAudit.request("POST", query, body, isSynced: isSynced)]) { world, responses in
      guard run.checksOrigin || run.checksOnlySynced, let response: Session.Response = responses.first else { return }
      if response.status < 300 { succeeded(&world, response.body) }
    }
  }

  private mutating func take(from group: String, wait: String, _ host: Int, _ run: MixedRun) {
    let (sent, audit): (UInt64, QueueAudit) = (now, run.queues)
    sendToQueue(host, "&group=\(group)&op=take&wait=\(wait)&limit=\(chance.pick([1, 3, 100]))", "", run) {
      world, body in
      for (value, ticket) in QueueAudit.messages(in: body) {
        let (job, until): (QueueAudit.Job, UInt64) = (
          QueueAudit.Job(group: group, value: value), sent + QueueAudit.certain
        )
        let event: String = "\(world.name(host)) delivers \(value.prefix(8)) to \(group)"
        world.trace.add(world.now, "audit", event)
        if audit.acknowledgedAt[job] ?? .max < sent {
          world.checker.violate(.deliversMessages, "\(event) after its acknowledgement", world.now)
        }
        if world.now < min(until, audit.heldUntil[job] ?? 0) {
          world.checker.violate(.oneWorkerAtATime, "\(event) while it is held", world.now)
        }
        audit.heldUntil[job] = max(until, audit.heldUntil[job] ?? 0)
        audit.tickets.append((job, ticket, until))
      }
    }
  }

  /// Without an action, the worker crashes.
  private mutating func finishJob(_ action: String, _ host: Int, _ run: MixedRun) {
    let (job, ticket, until): (QueueAudit.Job, String, UInt64) = run.queues.tickets.removeFirst()
    guard !action.isEmpty else { return }
    if action == "done" {
      run.queues.done.insert(job)
    } else if run.queues.heldUntil[job] == until {
      run.queues.heldUntil[job] = nil
    }
    sendToQueue(host, "&\(action)=\(ticket)", "", run) { world, _ in
      if action == "done", run.queues.acknowledgedAt[job] == nil { run.queues.acknowledgedAt[job] = world.now }
    }
  }

  /// Releases the lock if a client holds it, or lets another one wait for it.
  private mutating func useLock(at host: Int, _ run: MixedRun) {
    if chance.permille(600), let tag: String = run.queues.lock.take()?.tag {
      return openSession(host, [Session.request("DELETE", "/lock", field: "If-Match: \(tag)")]) { _, _ in }
    }
    let until: UInt64 = now + QueueAudit.certain
    openSession(host, [Session.request("PUT", "/lock?ttl=4s&wait=3s", "", field: "If-None-Match: *")]) {
      world, responses in
      guard run.checksOrigin, let response: Session.Response = responses.first, response.status < 300, world.now < until
      else { return }
      world.trace.add(world.now, "audit", "the lock is granted as \(response.tag)")
      if let held = run.queues.lock, world.now < held.until {
        world.checker.violate(.mutualExclusion, "\(response.tag) is granted while \(held.tag) is held", world.now)
      }
      run.queues.lock = (response.tag, until)
    }
  }

  /// Works until every group has done every confirmed message.
  mutating func drainQueue(_ run: MixedRun) {
    let (audit, deadline): (QueueAudit, UInt64) = (run.queues, now + 60 * World.second)
    audit.isDraining = true
    while isRunning, run.checksOrigin || run.checksOnlySynced {
      let jobs: [QueueAudit.Job] = QueueAudit.groups.flatMap { group in
        audit.confirmed.map { .init(group: group, value: $0) }
      }
      guard let missing: QueueAudit.Job = jobs.first(where: { !audit.done.contains($0) }) else { return }
      if now > deadline {
        checker.violate(.deliversMessages, "\(missing.group) never gets \(missing.value.prefix(8))", now)
      }
      if let host: Int = run.deployment.running.filter(admitsClients).randomElement(using: &chance) {
        sendToQueue(host, "&group=\(missing.group)&op=requeue", "", run) { _, _ in }
        take(from: missing.group, wait: "0", host, run)
        // Each takes a connection, and the simulated kernel accepts more than a node's limit.
        for _ in 0..<min(audit.tickets.count, 200) { finishJob("done", host, run) }
      }
      advance(300)
    }
  }
}
