import Basics
import Topology
import Wire

// Requests that workers serve ("jobs"), at the owner of their keys. It keeps them until a worker has finished them.
// Then the change of the key is a write like any other, whose result is the worker's reply.
extension Core {
  /// Does what concerns jobs, for a sender, a worker, or a node that has workers; nil if the answer comes later.
  mutating func serveJob(
    _ operation: UnsafePointer<Operation>, _ target: (inout Core) -> Requester
  ) -> OperationResult? {
    guard shard.cluster.permits(.handlers) else { return OperationResult(.needs(.handlers)) }
    switch operation.pointee.kind {
    case .send: return acceptJob(operation, target)
    case .pullJob: return pullJob(operation, target)
    case .takeJob: return takeJob(operation, target)
    default: return finishJob(operation, target)
    }
  }

  /// The topic that an operation names: its map, and a type.
  func topic(_ key: KeyRef, type: UnsafeRawBufferPointer) -> JobTopic {
    let map = KeyRef.unmarked(UnsafeRawBufferPointer(start: key.map, count: key.mapCount))
    return JobTopic(map: [UInt8](map), type: [UInt8](type))
  }

  // MARK: Senders

  /// Keeps a request, or a write that is to be checked, until a worker has served it.
  mutating func acceptJob(
    _ operation: UnsafePointer<Operation>, _ target: (inout Core) -> Requester
  ) -> OperationResult? {
    let key = operation.pointee.key
    let isCheck = operation.pointee.options.isChecked
    var topic = JobTopic.check.withUnsafeBytes {
      self.topic(key, type: isCheck ? $0 : operation.pointee.options.pointer)
    }
    // An earlier attempt may have been applied before the map was checked.
    if let problem = isCheck ? checkProblem(of: operation) : shard.formProblem(of: operation),
      knownResult(operation) == nil
    {
      return OperationResult(problem)
    }
    if let refusal = refusalOfJob(operation) { return holdOrRefuse(refusal, operation, target) }
    if let known = knownResult(operation) { return give(known, operation, target) }
    if !isCheck, !operations.jobs.hasWorkers(topic) { topic = topic.fallback }
    guard operations.jobs.hasWorkers(topic) else { return OperationResult(isCheck ? .noChecker : .noWorker) }
    guard operations.jobs.count < limits.jobs, operations.jobs.bytes + operation.pointee.body.count <= limits.jobBytes,
      // The other half is for the replies.
      operations.jobs.bytes < CoreLedger.granularity || connections.isBelow(percent: 50),
      operations.postponed.count < limits.waitingAnswers
    else {
      shard.metrics.count(.overloaded)
      return OperationResult(.tooManyJobs)
    }
    shard.metrics.count(.jobs)
    let deadline = shard.deadline(of: operation)
    var sender = WaitToken.none
    if isCheck || operation.pointee.options.range?.count ?? 0 == 0 {
      sender = operations.postponed.add(
        target(&self), .worker, operation.pointee.kind, key.partition, deadline: deadline, now: monotonicMilliseconds,
        result: OperationResult(.noWorkerInTime))
    }
    let form = RequestForm(operation)
    let bytes = [UInt8](unsafeUninitializedCapacity: form.room) { room, count in
      form.write(to: room.baseAddress!)
      count = form.room
    }
    operations.jobs.add(
      JobTable.Job(
        topic: topic, partition: key.partition, operation: bytes, sender: sender,
        isRelayed: operation.pointee.isRelayed && sender != .none, deadline: deadline),
      key: key)
    return sender == .none ? OperationResult(status: .accepted) : nil
  }

  /// Why this core takes no job of a key now, as a write of it would be refused; nil if it does.
  private mutating func refusalOfJob(_ operation: UnsafePointer<Operation>) -> OperationResult? {
    if keyspace.maps.requiresSync(operation), let problem: Problem = journal.admit(operation, keyspace.maps, shard) {
      return OperationResult(problem)
    }
    if shard.isReplicated { return problem(of: operation).map { OperationResult($0) } }
    if !shard.cluster.mayWrite(operation.pointee.key.partition) { return refuseWrite(operation) }
    let copies = operation.pointee.options.concern.nodes(copies: 1)
    return copies > 1 ? OperationResult(.concernUnreachable) : nil
  }

  /// Keeps an operation until the reason for its refusal has passed, if it may wait; else the refusal.
  private mutating func holdOrRefuse(
    _ refusal: OperationResult, _ operation: UnsafePointer<Operation>, _ target: (inout Core) -> Requester
  ) -> OperationResult? {
    guard mayHold(refusal, operation) else { return refusal }
    hold(refusal, operation, target(&self))
    return nil
  }

  /// The result of an earlier request with the same idempotency key.
  private mutating func knownResult(_ operation: UnsafePointer<Operation>) -> OperationResult? {
    let options = operation.pointee.options
    let partition = operation.pointee.key.partition
    guard options.idempotencyKey.count > 0,
      let first = keyspace.results.find(options.idempotencyKey, partition, Fingerprint(of: operation), now: wall),
      shard.stillHas(first.basis)
    else { return nil }
    var result = first.result
    result.value = shard.turn.scratch.copy(first.result.value)
    result.isReplayed = result.status != Problem.keyReused.status
    return result
  }

  /// Gives a result when enough nodes hold what it is based on; nil if that isn't yet so.
  private mutating func give(
    _ result: OperationResult, _ operation: UnsafePointer<Operation>, _ target: (inout Core) -> Requester
  ) -> OperationResult? {
    if mustSync(result, operation) {
      parkUntilSynced(result, operation, target(&self))
      return nil
    }
    let partition = operation.pointee.key.partition
    let (basis, concern) = (shard.basis(of: result, in: partition), operation.pointee.options.concern)
    guard shard.isReplicated, basis.offset > .none, !replicator.isDurable(basis, concern, &shard) else { return result }
    let token = operations.postponed.add(
      target(&self), .concern, operation.pointee.kind, partition, deadline: shard.deadline(of: operation),
      now: monotonicMilliseconds, result: result)
    notify(token, basis, concern)
    return nil
  }

  // MARK: Workers

  /// Gives a job to a node that has a worker for it, or tells it that there is one.
  private mutating func pullJob(
    _ operation: UnsafePointer<Operation>, _ target: (inout Core) -> Requester
  ) -> OperationResult? {
    let type = operation.pointee.key.name
    do throws(Problem) { try shard.checkJobType(type.bytes) } catch { return OperationResult(error) }
    let topic = topic(operation.pointee.key, type: type)
    let now = monotonicMilliseconds
    guard operations.jobs.hasWorkers(topic) || operations.jobs.topicCount < limits.jobs else {
      return OperationResult(.tooManyJobs)
    }
    operations.jobs.note(topic, until: now + 2 * UInt64(limits.jobTimeout))
    let takesOne = operation.pointee.options.range?.count == 1
    if takesOne {
      while let number = operations.jobs.first(topic) {
        if let page = handOut(number) { return result(page) }
      }
    }
    let timeout = UInt64(operation.pointee.options.timeout)
    guard !takesOne, operations.jobs.readyCount(topic) == 0, timeout > 0, !isShuttingDown,
      operations.postponed.count < limits.waitingAnswers
    else { return result(jobPage(topic).head) }
    let question = operations.postponed.add(
      target(&self), .worker, .pullJob, operation.pointee.key.partition, deadline: now + timeout, now: now,
      result: result(jobPage(topic).head))
    operations.jobs.wait(topic, question)
    return nil
  }

  /// What this core says of a topic without a job.
  private func jobPage(_ topic: JobTopic) -> JobPage {
    var page = JobPage()
    page.waiting = UInt32(clamping: operations.jobs.readyCount(topic))
    page.partitions = shard.partitions
    return page
  }

  private mutating func result(_ page: [UInt8]) -> OperationResult {
    var result = OperationResult(status: .ok)
    result.value = shard.turn.scratch.copy(page)
    return result
  }

  /// Gives a job that is ready to a worker: the page for it. Nil if there is no use in that, and the job is gone.
  private mutating func handOut(_ number: UInt64) -> [UInt8]? {
    let job = operations.jobs[number]!
    let now = monotonicMilliseconds
    guard isWanted(job, now: now) else {
      operations.jobs.remove(number)
      return nil
    }
    return job.operation.withUnsafeBytes { bytes in
      let sent = OperationView(bytes.baseAddress!).record
      let current = keyspace.lookUp(KeyRef(map: sent.map, key: sent.key), shard)
      if let current, current.value.count > limits.editedValue {
        end(number, OperationResult(.valueTooLargeForJob))
        return nil
      }
      let deadline = min(job.deadline, now + UInt64(limits.jobTimeout))
      let revision = current?.tag(in: job.partition)
      let ticket = operations.jobs.give(number, revision: revision, until: deadline, seed: shard.turn.chance.next())
      var page = jobPage(job.topic)
      page.removes = job.topic.isCheck && !sent.isPut
      page.ticket = Revision(
        partition: job.partition, epoch: shard.store.epoch(of: job.partition), offset: Offset(ticket))
      page.time = UInt32(clamping: deadline - now)
      var text = page.head
      job.topic.append(OperationView(bytes.baseAddress!), to: &text)
      if let current { text += shard.turn.scratch.copyAsWritten(current) }
      return text
    }
  }

  /// Whether a job is still to be done: its sender may have had its answer, that there was none in time.
  private func isWanted(_ job: JobTable.Job, now: UInt64) -> Bool {
    job.deadline > now && (job.sender == .none || operations.postponed.find(job.sender) != nil)
  }

  /// A job is done, or can't be: its sender is told.
  private mutating func end(_ number: UInt64, _ result: OperationResult) {
    guard let job = operations.jobs[number] else { return }
    operations.jobs.remove(number)
    guard job.sender != .none else { return }
    operations.postponed.change(job.sender, .worker, result)
    operations.giveLater(job.sender, due: 0)
  }

  // MARK: Finishing

  /// Takes what a worker made of its job, if the job is still the worker's.
  private mutating func finishJob(
    _ operation: UnsafePointer<Operation>, _ target: (inout Core) -> Requester
  ) -> OperationResult? {
    guard let answer = JobAnswer(operation.pointee.body) else { return OperationResult(.badJobAnswer) }
    let key = operation.pointee.key
    // Only the owner knows the ticket, and a node without a lease sends no write on to it.
    if !shard.cluster.routes.owns(key.partition), let refusal = refusalOfJob(operation) {
      return holdOrRefuse(refusal, operation, target)
    }
    guard let number = operations.jobs.find(ticket: operation.pointee.options.minRevision.offset.rawValue),
      let job = operations.jobs[number], job.partition == operation.pointee.options.minRevision.partition,
      job.topic.map == topic(key, type: key.name).map
    else { return OperationResult(.lateWorker) }
    guard isWanted(job, now: monotonicMilliseconds) else {
      operations.jobs.remove(number)
      return OperationResult(.lateWorker)
    }
    if answer.status == 0 {
      operations.jobs.takeBack(number)
      return OperationResult(status: .noContent)
    }
    return withUnsafeTemporaryAllocation(of: Operation.self, capacity: 1) { room in
      let write = room.baseAddress!
      return job.operation.withUnsafeBytes { bytes in
        do throws(Problem) { try read(job: bytes, into: write) } catch { return OperationResult(error) }
        if !job.topic.isCheck || Status(rawValue: answer.status).isError {
          write.pointee.kind = .finishJob
          write.pointee.body = operation.pointee.body
          write.pointee.options.range = nil
        } else if answer.change != .none {
          return OperationResult(.checkChangesNothing)
        }
        return commit(number, write, answer, operation, target)
      }
    }
  }

  /// Reads the operation of a job, which points into these bytes and into scratch memory.
  private mutating func read(
    job bytes: UnsafeRawBufferPointer, into operation: UnsafeMutablePointer<Operation>
  ) throws(Problem) {
    let view = OperationView(bytes.baseAddress!)
    operation.initialize(to: Operation(kind: .send, key: KeyRef(view.record.key)))
    try keyspace.decodeKey(
      view, view.record, valueCount: view.record.length - view.record.valueStart, keepsKey: true, into: operation, shard
    )
    try keyspace.decodeOptions(view, view.record, operation, &shard)
  }

  /// Writes what the worker of a job answered, or has agreed to, unless the key was changed since the worker was shown
  /// its value.
  ///
  /// - Parameters:
  ///   - write: that, with the terms of the sender.
  ///   - operation: what the worker sent, and to whom it is answered.
  private mutating func commit(
    _ number: UInt64, _ write: UnsafeMutablePointer<Operation>, _ answer: JobAnswer,
    _ operation: UnsafePointer<Operation>, _ target: (inout Core) -> Requester
  ) -> OperationResult? {
    let job = operations.jobs[number]!
    if let refusal = refusalOfJob(write) { return holdOrRefuse(refusal, operation, target) }
    let isCheck = write.pointee.kind != .finishJob
    if isCheck || answer.change != .none,
      keyspace.lookUp(write.pointee.key, shard)?.tag(in: job.partition) != job.revision
    {
      operations.jobs.takeBack(number)
      return OperationResult(.changedMeanwhile)
    }
    if write.pointee.options.idempotencyKey.count > 0, answer.reply.length > limits.copiedValue {
      end(number, OperationResult(.replyTooLargeToKeep))
      return OperationResult(.replyTooLargeToKeep)
    }
    let result = shard.isReplicated ? executeReplicated(write) : execute(write)
    answerSender(of: number, result, write)
    // What the store refuses concerns the worker, too; what it said itself, or has only checked, doesn't.
    if result.status.isError, result.status.code != answer.status, !isCheck { return result }
    var done = OperationResult(status: .noContent)
    done.hasRevision = result.hasRevision
    done.revision = result.revision
    return give(done, write, target)
  }

  /// Ends a job with the result of its write, as soon as enough nodes hold that.
  private mutating func answerSender(of number: UInt64, _ result: OperationResult, _ write: UnsafePointer<Operation>) {
    let (job, concern, isSynced) = (operations.jobs[number]!, write.pointee.options.concern, mustSync(result, write))
    let basis = shard.basis(of: result, in: job.partition)
    guard job.sender != .none,
      isSynced || shard.isReplicated && basis.offset > .none && !replicator.isDurable(basis, concern, &shard)
    else {
      return end(number, result)
    }
    operations.postponed.change(job.sender, .concern, result)
    if isSynced { awaitSync(job.sender, of: write) }
    operations.jobs.remove(number)
    if !isSynced { notify(job.sender, basis, concern) }
  }

  // MARK: Time

  /// What jobs need once per turn: those whose worker is stuck go to another one, and who waits for a job hears of it.
  mutating func turnJobs() {
    let (unwanted, stuck) = operations.jobs.takeLate(now: monotonicMilliseconds)
    for number in unwanted { operations.jobs.remove(number) }
    for number in stuck {
      shard.metrics.count(.jobsRepeated)
      operations.jobs.takeBack(number)
    }
    if isShuttingDown { for number in operations.jobs.all { end(number, OperationResult(.goingDown)) } }
    guard operations.jobs.hasWoken else { return }
    for (topic, questions) in operations.jobs.takeWoken() {
      let page = result(jobPage(topic).head)
      for question in questions { complete(question, page) }
    }
    shard.turn.scratch.reset()
  }

  /// Partitions have gone to other nodes: their jobs go there, too. They were surely not done here.
  mutating func moveJobs() {
    for number in operations.jobs.all {
      let job = operations.jobs[number]!
      guard shard.owner(of: job.partition) == nil else { continue }
      operations.jobs.remove(number)
      if job.sender == .none {
        move(job, for: Requester(reply: .nobody, core: index))
      } else if let answer = operations.postponed.remove(job.sender) {
        shard.free(answer)
        move(job, for: answer.target)
      }
    }
  }

  private mutating func move(_ job: JobTable.Job, for target: Requester) {
    withUnsafeTemporaryAllocation(of: Operation.self, capacity: 1) { room in
      job.operation.withUnsafeBytes { bytes in
        let operation = room.baseAddress!
        guard (try? read(job: bytes, into: operation)) != nil else { return }
        let now = monotonicMilliseconds
        operation.pointee.options.timeout = UInt32(clamping: max(job.deadline, now + 1) - now)
        // The node that relayed it sends it again by itself.
        operation.pointee.isRelayed = job.isRelayed
        let refusal = job.isRelayed ? shard.wrongOwner(job.partition) : OperationResult(.ownerMoved)
        guard mayHold(refusal, operation) else { return deliver(target, refusal) }
        hold(refusal, operation, target)
      }
    }
    shard.turn.scratch.reset()
  }
}

extension Shard {
  /// What is wrong with a request whatever the state of its key.
  fileprivate func formProblem(of operation: UnsafePointer<Operation>) -> Problem? {
    if operation.pointee.key.isCached { return .cacheHasNoJobs }
    let type = operation.pointee.options.pointer
    do throws(Problem) { try checkJobType(type.bytes) } catch { return error }
    return type.elementsEqual(JobTopic.check) ? .checkTypeIsTaken : nil
  }
}

extension Problem {
  static var noWorker: Problem {
    Problem(.unavailable, "Not applied: there is no worker for requests of this type. Start one, and try again.")
  }
  static var noWorkerInTime: Problem {
    Problem(
      .unavailable, "Not applied: no worker finished the request in time. Start more workers, or raise timeout.")
  }
  static var tooManyJobs: Problem {
    Problem(
      .tooManyRequests,
      "Not applied: too many requests are waiting for workers (limits.jobs, limits.jobBytes). Start more workers.")
  }
  static var badJobType: Problem {
    Problem(
      .invalid,
      "A request type must have 1 to 200 of the characters A-Z a-z 0-9 . _ - and start with a letter or digit.")
  }
  static var cacheHasNoJobs: Problem {
    Problem(.invalid, "A cache does not support requests for workers.")
  }
  static var valueTooLargeForJob: Problem {
    Problem(.tooLarge, "Not applied: this key's value is too large for workers (limits.editedValue).")
  }
  static var replyTooLargeToKeep: Problem {
    Problem(
      .tooLarge, "Not applied: with an Idempotency-Key, a worker's reply is stored, and is limited to 4 KiB.")
  }
  static var badJobAnswer: Problem { Problem(.invalid, "Malformed job result.") }
  static var lateWorker: Problem {
    Problem(
      .conflict,
      "Not applied: the job is no longer assigned to this worker. It timed out, moved to another node, or was canceled."
    )
  }
  static var changedMeanwhile: Problem {
    Problem(.conflict, "Not applied: the key was changed concurrently. The job is reassigned with the new value.")
  }
}
