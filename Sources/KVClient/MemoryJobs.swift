import KVClientCore
import Wire

/// A request for a handler, or a write that is to be checked. Times are on the clock of `Driver.now`.
struct MemoryJob: Sendable {
  /// What a worker asks for.
  struct Topic: Hashable {
    let map: [UInt8]
    let type: [UInt8]
  }

  /// A worker's claim on a job.
  struct Lease {
    let ticket: UInt64
    /// The offset of the value that the worker was given; nil if the key had none.
    let offset: UInt64?
    let end: UInt64
  }

  /// The request type of checked writes.
  static var checkType: [UInt8] { Array("write".utf8) }

  let number: UInt64
  let name: MemoryData.Name
  let topic: Topic
  let operation: ClientOperation
  let deadline: UInt64
  var lease: Lease?
}

/// The job queues of the in-memory node. Only the first job of each key is given to a worker.
struct MemoryJobs: Sendable {
  private var queues: [MemoryData.Name: ArraySlice<MemoryJob>] = [:]
  /// Jobs whose topic has no worker. A real node rejects them and the client retries, so they block no other job.
  private var unaccepted: [MemoryJob] = []
  /// Until when each topic counts as having a worker.
  private var workers: [MemoryJob.Topic: UInt64] = [:]
  /// The jobs whose sender is waiting, and the responses that are ready.
  private var awaited: Set<UInt64> = []
  private(set) var responses: [UInt64: ClientAnswer] = [:]
  /// The last job number or ticket.
  private var counter: UInt64 = 0
  /// No job or lease expires before this time.
  private(set) var nextDeadline = UInt64.max

  /// Adds a job and returns its number.
  mutating func add(
    _ operation: ClientOperation, _ name: MemoryData.Name, _ topic: MemoryJob.Topic, deadline: UInt64, isAwaited: Bool
  ) -> UInt64 {
    counter += 1
    if isAwaited { awaited.insert(counter) }
    nextDeadline = min(nextDeadline, deadline)
    let job = MemoryJob(number: counter, name: name, topic: topic, operation: operation, deadline: deadline)
    if workers[topic, default: 0] > Driver.now() { accept(job) } else { unaccepted.append(job) }
    return counter
  }

  /// Records that a worker polls a topic. Returns whether that has made jobs ready.
  mutating func register(_ topic: MemoryJob.Topic, now: UInt64) -> Bool {
    workers[topic] = now + 2 * MemoryLimits.jobTimeout
    let ready = unaccepted.filter { $0.topic == topic }
    unaccepted.removeAll { $0.topic == topic }
    for job in ready { accept(job) }
    return !ready.isEmpty
  }

  private mutating func accept(_ job: MemoryJob) {
    queues[job.name, default: []].append(job)
    // A range marks a request whose sender only waits for an acknowledgement.
    if job.operation.withView({ $0.range != nil }) { respond(to: job, ClientAnswer(status: 202)) }
  }

  private mutating func respond(to job: MemoryJob, _ answer: ClientAnswer) {
    if awaited.remove(job.number) != nil { responses[job.number] = answer }
  }

  /// Records that a sender has stopped waiting. A job that was accepted still runs.
  mutating func forgetSender(of number: UInt64) {
    responses[number] = nil
    if awaited.remove(number) != nil { unaccepted.removeAll { $0.number == number } }
  }

  /// The oldest job of a topic that a worker can take.
  func next(_ topic: MemoryJob.Topic) -> MemoryJob? {
    queues.values.lazy.map { $0.first! }.filter { $0.topic == topic && $0.lease == nil }.min { $0.number < $1.number }
  }

  /// The job that was leased with this ticket.
  func job(ticket: UInt64) -> MemoryJob? { queues.values.first { $0.first!.lease?.ticket == ticket }?.first }

  /// Gives a job to a worker, and returns the ticket.
  mutating func lease(_ job: MemoryJob, offset: UInt64?, now: UInt64) -> UInt64 {
    counter += 1
    nextDeadline = min(nextDeadline, now + MemoryLimits.jobTimeout)
    setLease(MemoryJob.Lease(ticket: counter, offset: offset, end: now + MemoryLimits.jobTimeout), of: job.name)
    return counter
  }

  /// Makes a leased job available again.
  mutating func release(_ job: MemoryJob) { setLease(nil, of: job.name) }

  private mutating func setLease(_ lease: MemoryJob.Lease?, of name: MemoryData.Name) {
    let first = queues[name]!.startIndex
    queues[name]![first].lease = lease
  }

  /// Removes the first job of a key, and responds to its sender.
  mutating func finish(_ job: MemoryJob, _ answer: ClientAnswer) {
    queues[job.name]!.removeFirst()
    if queues[job.name]!.isEmpty { queues[job.name] = nil }
    respond(to: job, answer)
  }

  /// Drops jobs that have timed out, and ends expired leases. Returns whether anything may have changed.
  mutating func expire(now: UInt64) -> Bool {
    guard now >= nextDeadline else { return false }
    unaccepted.removeAll { $0.deadline <= now }
    queues = queues.mapValues { $0.filter { $0.deadline > now }[...] }.filter { !$0.value.isEmpty }
    for queue in queues.values where queue.first!.lease?.end ?? .max <= now { release(queue.first!) }
    nextDeadline = (unaccepted + queues.values.joined()).reduce(.max) { min($0, $1.deadline, $1.lease?.end ?? .max) }
    return true
  }
}

extension MemoryData {
  /// Whether an operation needs a worker.
  func isJob(_ view: OperationView) -> Bool {
    view.operation == .send
      || (view.operation == .put || view.operation == .delete) && maps.isChecked([UInt8](view.record.map))
  }

  /// Queues an operation for a worker, and returns the job's number.
  mutating func addJob(_ operation: ClientOperation, deadline: UInt64, isAwaited: Bool) -> UInt64 {
    let (name, topic) = operation.withView { view in
      let type = view.operation == .send ? [UInt8](view.pointer!) : MemoryJob.checkType
      return (self.name(of: view), MemoryJob.Topic(map: [UInt8](view.record.map), type: type))
    }
    defer { wake() }
    return jobs.add(operation, name, topic, deadline: deadline, isAwaited: isAwaited)
  }

  /// Gives a job to a worker; 404 if there is none.
  mutating func takeJob(_ topic: MemoryJob.Topic) -> ClientAnswer {
    if jobs.register(topic, now: Driver.now()) { wake() }
    while let job = jobs.next(topic) {
      let current = item(job.name)
      guard current?.value?.count ?? 0 <= MemoryLimits.editedValue else {
        jobs.finish(job, MemoryLimits.tooLarge("The value"))
        wake()
        continue
      }
      var page = JobPage()
      page.ticket = revision(job.name, jobs.lease(job, offset: current?.offset, now: Driver.now()))
      page.removes = job.operation.withView { $0.operation == .delete }
      var bytes = page.head
      job.operation.withView {
        RecordHead.append(key: $0.record.key, value: $0.record.value, RecordContentType(), to: &bytes)
      }
      current?.value?.withUnsafeBytes { RecordHead.append(value: $0, RecordContentType(), to: &bytes) }
      // Other workers have to learn when the lease ends.
      wake()
      return ClientAnswer(status: 200, bytes: bytes)
    }
    return ClientAnswer(status: 404)
  }

  /// Applies a worker's result, unless the key has changed since the worker was given its value.
  mutating func finishJob(_ view: OperationView) -> ClientAnswer {
    guard let result = JobAnswer(view.record.value), let job = jobs.job(ticket: view.minimum!.offset.rawValue) else {
      return ClientAnswer(error: 409, "Not applied: the job is no longer assigned to this worker.")
    }
    defer { wake() }
    let isApproval = job.topic.type == MemoryJob.checkType && result.status < 400
    if result.status == 0 || (isApproval || result.change != .none) && item(job.name)?.offset != job.lease?.offset {
      jobs.release(job)
      return ClientAnswer(error: 409, "Not applied: the job will be retried.")
    }
    let answer = isApproval ? job.operation.withView { execute($0, job.name) } : apply(result, job.name)
    jobs.finish(job, answer)
    return ClientAnswer(status: 204)
  }

  /// Makes a handler's change, and returns the response for the sender.
  private mutating func apply(_ result: JobAnswer, _ name: Name) -> ClientAnswer {
    guard result.reply.length <= MemoryLimits.retainedResult else {
      return ClientAnswer(error: 413, "Not applied: a worker's reply is limited to 4 KiB.")
    }
    var reply = [UInt8](result.reply.value)
    if result.status >= 400, reply.count > MemoryLimits.workerMessage {
      // Truncate at the start of a UTF-8 sequence.
      let end = reply[...MemoryLimits.workerMessage].lastIndex { $0 & 0xC0 != 0x80 } ?? 0
      reply.removeSubrange(end...)
    }
    if let value = result.value {
      let expiry = value.expiry > 0 ? MemoryData.now() + value.expiry : 0
      store(Item(value: [UInt8](value.value), contentType: value.contentTypeCode, expiry: expiry), name)
    } else if result.change == .removal, item(name) != nil {
      store(Item(), name)
    }
    return ClientAnswer(status: Int(result.status), bytes: reply)
  }
}
