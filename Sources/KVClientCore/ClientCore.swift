package import Wire

/// What the client's thread has to do for its core.
package enum ClientEffect: Sendable {
  /// Open a connection under this number. An address may be a name; `attempt` chooses among what it stands for.
  case connect(link: Int, address: String, attempt: Int)
  /// Close the connection with this number.
  case disconnect(link: Int)
  /// Tell whoever asked.
  case finish(ClientConnection.Tag, Result<ClientAnswer, ClientFailure>)
  /// Tell whoever asked for all operations of a bundle.
  case finishAll(ClientConnection.Tag, ClientResults)
  /// Tell whoever wants to know.
  case tell(ClientEvent)
}

/// The whole client without system calls: operations, received bytes and the time go in; bytes to send, connections to
/// open and results come out.
///
/// It sends each operation to the node that owns its key. As long as it can't reach that one, or doesn't know it,
/// another node passes the operation on. If a connection breaks, it repeats what may be repeated: what wasn't executed,
/// reads, and writes with an idempotency key. All times are in milliseconds of a clock that never goes back.
package struct ClientCore: ~Copyable {
  /// An operation that somebody waits for.
  final class Job {
    /// Nil to wait only for a connection.
    let operation: ClientOperation?
    var deadline: UInt64
    /// The time that its caller gave it.
    let timeout: UInt64
    /// After this it isn't sent any more. For a request to a worker it is when its timeout ends; the deadline is a
    /// little later, to allow for the response.
    var timeoutEnd = UInt64.max
    /// When the wait of a waiting write ends. A retry gets only the remaining time.
    var waitEnd: UInt64?
    /// When it may be sent again; 0 while it isn't put off.
    var notBefore: UInt64 = 0
    var attempts = 0
    /// The connection whose node couldn't execute it last; 0 for none.
    var refusedBy = 0
    /// Whether it may have been executed by an earlier attempt.
    var mayBeDone = false
    /// Whether it was asked for with a revision, and whether that was refused.
    var asksForRevision = false
    var mayAskForRevision = true
    /// Why it has no result yet.
    var reason: String?
    /// Its session key, from the first attempt on.
    var key: SessionKey?
    /// Nil if the key belongs to the reservation of a bundle.
    var reservation: WriteSessions.Reservation?

    init(_ operation: ClientOperation?, deadline: UInt64, timeout: UInt64) {
      self.operation = operation
      self.timeout = timeout
      self.deadline = deadline
    }
  }

  /// Operations that wait for an answer on one connection. More of them wait here, where they can still go elsewhere.
  static var maximumPending: Int { 4096 }
  /// With this many long polls and waiting writes, a connection takes no more of the latter. The remaining capacity is
  /// for what they wait for, such as a worker's result.
  static var maximumWaitingWrites: Int { 3072 }
  /// Bytes that wait to be sent on one connection, before more operations are added.
  static var maximumUnsent: Int { 256 << 10 }
  /// Operations that others overtake, since they wait for one connection and the others for another.
  static var maximumOvertaken: Int { 256 }
  /// The longest delay before an operation is tried again.
  static var maximumDelay: UInt64 { 1000 }

  let sender: UniqueID
  let token: [UInt8]
  var places: [ClientPlace]
  /// The connections, from the moment when they are asked for. The first open one has what can't go to its owner.
  var links: [ClientLink] = []
  var linkCount = 0
  /// The place of the first open connection; nil for none.
  var firstOpen: Int?
  var next: Int
  var cluster = UniqueID.none
  var pin = ClusterPin()
  var ring = ClientRing()
  /// The connection that was asked for another ring, 0 for none, and when to ask again.
  var ringLink = 0
  var ringDue: UInt64 = 0
  var hasOperations = false
  /// Whether the addresses are URLs. The client then connects to no other address.
  let usesIngress: Bool
  var spares: SpareSchedule = SpareSchedule()
  /// The map that probes list; nil while none is known that the token may read.
  var probedMap: [UInt8]?
  var sessions: WriteSessions
  private(set) var maps = ClientMaps()
  var writes = ClientWrites()
  /// By partition, the connection that had the last operation on it.
  var lastLink = [Int](repeating: 0, count: partitionCount)

  var jobs = TagTable<Job>()
  var bundles = TagTable<ClientBundle>()
  /// The bundle that was asked for last.
  var recent: ClientBundle?
  /// Jobs and bundles that are yet to be sent.
  var waiting: [ClientConnection.Tag] = []
  /// Waiting writes for which no connection had capacity. In `waiting` they would block the operations behind them.
  var deferred: [ClientConnection.Tag] = []
  private var delayed: [ClientConnection.Tag] = []
  /// No deadline or delay ends before these.
  var firstDeadline = UInt64.max
  private var firstDelay = UInt64.max
  var random: SplitMix64
  var lastFailure: String?
  #if DEBUG
    /// A planted bug, for tests of the simulator.
    package var mutation: ClientMutation?
  #endif

  /// Room for what a connection tells. Empty otherwise.
  var received: [ClientConnection.Event] = []

  /// What has to be done. The caller takes it out.
  package var effects: [ClientEffect] = []

  /// - Parameters:
  ///   - addresses: at least one; either all `host:port`, or all URLs as in `IngressAddress`.
  ///   - token: see `ClientConnection`.
  ///   - seed: any number; it decides on which node the client begins, and how long its delays are.
  ///   - followsNewCluster: see `ClusterPin`.
  package init(
    addresses: [String], sender: UniqueID, token: [UInt8] = [], seed: UInt64, followsNewCluster: Bool = true
  ) {
    precondition(!addresses.isEmpty, "no address")
    pin.followsNewCluster = followsNewCluster
    self.sender = sender
    self.token = token
    sessions = WriteSessions(client: sender)
    probedMap = token.isEmpty ? [] : nil
    usesIngress = IngressAddress(addresses[0]) != nil
    places = addresses.map { [usesIngress] in ClientPlace(address: $0, isGiven: true, mayBeBalancer: usesIngress) }
    random = SplitMix64(seed: seed)
    next = Int(random.next() % UInt64(addresses.count))
  }

  /// Callers without a result, and operations that were set apart from a bundle.
  package var count: Int { jobs.count + bundles.count }

  // MARK: - What callers want

  /// Takes an operation, or nil to wait only until there is a connection. Its `finish` comes by the deadline,
  /// unless a large transfer is in progress (`extendDeadlines`).
  package mutating func submit(
    _ operation: ClientOperation?, _ tag: ClientConnection.Tag, deadline: UInt64, now: UInt64
  ) {
    if let operation {
      hasOperations = true
      noteScope(of: operation)
    }
    let job = Job(operation, deadline: deadline, timeout: deadline - min(deadline, now))
    if let timeout = operation?.workerTimeout { job.timeoutEnd = now + UInt64(timeout) }
    job.waitEnd = operation?.writeWait.map { now + $0 }
    jobs.insert(job, tag)
    firstDeadline = min(firstDeadline, deadline)
    waiting.append(tag)
  }

  /// Nobody waits for this operation or bundle any more. It isn't sent if it wasn't yet.
  package mutating func cancel(_ tag: ClientConnection.Tag) {
    cancelBundle(tag)
    if jobs[tag] != nil { finish(tag, .failure(.cancelled)) }
  }

  /// Ends everything: the client is closed.
  package mutating func stop() {
    setAllApart()
    giveUp(jobs.tags, "The client was closed.")
    for link in links { effects.append(.disconnect(link: link.number)) }
    links = []
    firstOpen = nil
  }

  mutating func finish(_ tag: ClientConnection.Tag, _ result: Result<ClientAnswer, ClientFailure>) {
    retire(tag)
    deliver(tag, result)
  }

  /// Removes a job. Later writes acknowledge its result.
  @discardableResult
  private mutating func retire(_ tag: ClientConnection.Tag) -> Job? {
    let job: Job? = jobs.remove(tag)
    if let reservation: WriteSessions.Reservation = job?.reservation { sessions.release(reservation) }
    return job
  }

  /// Tells whoever asked.
  private mutating func deliver(_ tag: ClientConnection.Tag, _ result: Result<ClientAnswer, ClientFailure>) {
    if let (bundle, place) = bundle(of: tag) {
      bundle.results.finish(place, result)
      finishIfDone(bundle)
    } else {
      effects.append(.finish(tag, result))
    }
  }

  /// No result will come: says whether the operation may have been executed.
  mutating func giveUp(_ tag: ClientConnection.Tag, _ reason: String) {
    guard let job = jobs[tag] else { return }
    let reason = job.reason.map { "\(reason) \($0)" } ?? reason
    #if DEBUG
      if mutation == .forgetsSent { return finish(tag, .failure(.unavailable(reason))) }
    #endif
    finish(tag, .failure(job.mayBeDone ? .unknown(reason) : .unavailable(reason)))
  }

  /// An operation can't be attempted any more. That is a refusal only if no earlier attempt may have been executed.
  mutating func refuse(_ tag: ClientConnection.Tag, _ status: Int, _ reason: String) {
    guard let job = jobs[tag] else { return }
    finish(tag, .failure(job.mayBeDone ? .unknown(reason) : .refused(status: status, reason)))
  }

  /// The same as `giveUp` for jobs that may be on their way.
  private mutating func giveUp(_ tags: [ClientConnection.Tag], _ reason: String) {
    let unsent = Set(waiting + deferred)
    for tag in tags {
      guard let job = jobs[tag] else { continue }
      let isUnsent = job.notBefore > 0 || unsent.contains(tag) || waitsInBundle(tag)
      // What is on its way now may be executed later.
      if job.operation?.isWrite == true, !isUnsent { job.mayBeDone = true }
      if job.reason == nil { job.reason = lastFailure }
      giveUp(tag, reason)
    }
  }

  /// Takes back what a connection had when it ended: what may be repeated goes before what was never sent, in the same
  /// order as before.
  mutating func takeBack(_ fates: [(tag: ClientConnection.Tag, fate: ClientConnection.Fate)]) {
    var again: [ClientConnection.Tag] = []
    for (tag, fate) in fates {
      setApart(tag)
      guard let job = jobs[tag], let operation = job.operation else { continue }
      job.reason = lastFailure
      if fate == .unknown { job.mayBeDone = job.mayBeDone || operation.isWrite }
      if mayRepeat(operation, fate) {
        again.append(tag)
      } else {
        giveUp(tag, "The connection was lost before the reply arrived.")
      }
    }
    waiting = again + waiting
    if !again.isEmpty { effects.append(.tell(.repeated(count: again.count, reason: lastFailure ?? ""))) }
  }

  private func mayRepeat(_ operation: borrowing ClientOperation, _ fate: ClientConnection.Fate) -> Bool {
    #if DEBUG
      if mutation == .repeatsBlindly { return true }
    #endif
    return fate == .notExecuted || operation.isRepeatable
  }

  // MARK: - Answers

  /// Finishes an operation, or puts it off if the node couldn't execute it now.
  mutating func take(_ answer: ClientAnswer, _ tag: ClientConnection.Tag, from link: Int, now: UInt64) {
    setApart(tag)
    guard answer.isFailure else {
      guard let job = retire(tag), let operation = job.operation else { return }
      learn(answer, operation, from: link)
      if job.refusedBy > 0, job.refusedBy != links[link].number { prefer(link, now) }
      return deliver(tag, .success(answer))
    }
    var failure: ClientAnswer = answer
    if links[link].connection.version < Greeting.deletionVersion {
      failure.code = ClientErrorCode(status: answer.status, legacyMessage: answer.bytes)
    }
    takeFailure(failure, tag, from: link, now: now)
  }

  private mutating func takeFailure(_ answer: ClientAnswer, _ tag: ClientConnection.Tag, from link: Int, now: UInt64) {
    guard let job = jobs[tag], let operation = job.operation else { return }
    // The caller of a waiting write falls back to polling.
    if job.waitEnd != nil, answer.code == .upgradeRequired { return refuse(tag, answer.status, answer.sentence) }
    if answer.code == .lapsed || answer.code == .acknowledged || answer.status == 504 && !operation.isRepeatable {
      return finish(tag, .failure(.unknown(answer.sentence)))
    }
    // After 429 and 503 nothing was applied, so even a write without an idempotency key is retried.
    guard [429, 503, 504].contains(answer.status) else {
      let answer: ClientAnswer = answer.withHandlerStatus
      // What this attempt says isn't true of an earlier one: nodes remember only results below 500, and look at a
      // token's rights before they look for a result.
      if job.mayBeDone, answer.status >= 500 || !token.isEmpty && [401, 403].contains(answer.status) {
        return finish(tag, .failure(.unknown(answer.sentence)))
      }
      if answer.status == 400, job.asksForRevision {
        // Its key may be elsewhere than in a map without a mode: the answer will show where.
        (job.asksForRevision, job.mayAskForRevision) = (false, false)
        return waiting.insert(tag, at: 0)
      }
      learn(answer, operation, from: link)
      if job.refusedBy > 0, job.refusedBy != links[link].number { prefer(link, now) }
      return finish(tag, .success(answer))
    }
    if answer.status == 504, operation.isWrite { job.mayBeDone = true }
    job.reason = answer.sentence
    // In steps, so that those of one moment return together.
    job.notBefore = (now + delay(job.attempts)) / 8 * 8 + 8
    if job.notBefore >= job.timeoutEnd {
      // There is no time for another attempt.
      job.deadline = min(job.deadline, job.timeoutEnd)
      firstDeadline = min(firstDeadline, job.deadline)
    }
    job.attempts += 1
    job.refusedBy = links[link].number
    delayed.append(tag)
    firstDelay = min(firstDelay, job.notBefore)
    // The node may be cut off from the others.
    if job.attempts > 1, links.count == 1 { connectElsewhere(now) }
  }

  private mutating func learn(_ answer: ClientAnswer, _ operation: borrowing ClientOperation, from link: Int) {
    if links[link].callerPending == 0, answer.status < 300 || answer.status == 404, !answer.isCutOff,
      operation.revealsCutOff
    {
      links[link].health.noteProof()
    }
    guard let revision = answer.revision, answer.status < 300 else { return }
    maps.learn(revision, of: operation)
    #if DEBUG
      if mutation == .forgetsWrites { return }
    #endif
    if operation.isWrite { writes.note(revision, by: links[link].node) }
  }

  /// The client is in another cluster: what it knows of the last one says nothing.
  mutating func forgetCluster() {
    ring = ClientRing()
    maps = ClientMaps()
  }

  /// A delay that doubles with each failure up to `most`, of which a random half is left out.
  mutating func delay(_ failures: Int, most: UInt64 = ClientCore.maximumDelay) -> UInt64 {
    let most = min(most, 20 << UInt64(min(failures, 12)))
    return most / 2 + random.next() % (most / 2)
  }

  // MARK: - Time

  /// Does what is due, and puts operations into frames. Returns when it wants to be called again at the latest.
  package mutating func advance(now: UInt64) -> UInt64 {
    noteTransfers(now)
    if now >= firstDeadline { expire(now) }
    if now >= firstDelay { resume(now) }
    watchLinks(now)
    if count > 0 || linkCount == 0 { connectAnywhere(now) }
    if wantsRing { askForRing(now) }
    fill(now)
    probeLinks(now)
    if now >= spares.notBefore { connectSpare(now) }
    return max(now, min(firstDeadline, firstDelay, linksDue(now)))
  }

  private mutating func expire(_ now: UInt64) {
    setAllApart(until: now)
    firstDeadline = bundles.tags.map { bundles[$0]!.deadline }.filter { $0 > now }.min() ?? .max
    if jobs.tags.contains(where: { jobs[$0]!.deadline <= now }) { extendDeadlines(now) }
    var late: [ClientConnection.Tag] = []
    for tag in jobs.tags {
      let deadline = jobs[tag]!.deadline
      if deadline <= now { late.append(tag) } else { firstDeadline = min(firstDeadline, deadline) }
    }
    if !late.isEmpty { giveUp(late, "No reply arrived in time.") }
    // Without a connection, nothing else removes the calls that have ended.
    waiting = unfinished(waiting)
    deferred = unfinished(deferred)
  }

  private func unfinished(_ tags: [ClientConnection.Tag]) -> [ClientConnection.Tag] {
    var result: [ClientConnection.Tag] = []
    for tag in tags where jobs[tag] != nil || bundles[tag] != nil { result.append(tag) }
    return result
  }

  private mutating func resume(_ now: UInt64) {
    firstDelay = .max
    var later: [ClientConnection.Tag] = []
    var again: (count: Int, reason: String?) = (0, nil)
    for tag in delayed {
      guard let job = jobs[tag] else { continue }
      if job.notBefore <= now {
        job.notBefore = 0
        waiting.append(tag)
        again = (again.count + 1, job.reason)
      } else {
        later.append(tag)
        firstDelay = min(firstDelay, job.notBefore)
      }
    }
    delayed = later
    if again.count > 0 { effects.append(.tell(.repeated(count: again.count, reason: again.reason ?? ""))) }
  }
}
