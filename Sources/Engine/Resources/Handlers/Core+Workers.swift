import Wire

// Workers that wait for jobs, at the node that they are connected to. It asks all owners: first whether they have any,
// then for one job for each worker that waits. So none is given to a worker that is busy.
extension Core {
  /// Milliseconds after which a source is asked again that said nothing, though it may know more by then.
  private static var pause: UInt64 { 100 }

  /// Keeps a worker that came over the binary protocol until there is a job for it.
  mutating func takeJob(
    _ operation: UnsafePointer<Operation>, _ target: (inout Core) -> Requester
  ) -> OperationResult? {
    let type = operation.pointee.key.name
    do throws(Problem) { try shard.checkJobType(type) } catch { return OperationResult(error) }
    guard operations.postponed.count < limits.waitingAnswers else { return OperationResult(.overloaded) }
    var none = OperationResult(status: .ok)
    none.value = shard.turn.scratch.copy(JobPage().head)
    let time = UInt64(operation.pointee.options.timeout)
    guard !isShuttingDown else { return none }
    awaitJob(topic(operation.pointee.key, type: type), target(&self), none, for: time, wantsJSON: false)
    return nil
  }

  /// Keeps a worker until there is a job for it. After that time, or what it takes to ask all nodes, it gets `none`.
  mutating func awaitJob(
    _ topic: JobTopic, _ target: Requester, _ none: OperationResult, for time: UInt64, wantsJSON: Bool
  ) {
    let token = operations.postponed.add(
      target, .worker, .takeJob, PartitionID(UInt16(shard.partitions.lowerBound)),
      deadline: monotonicMilliseconds + max(time, Core.pause),
      now: monotonicMilliseconds, result: none)
    let pool = resources.pools.byTopic[topic] ?? WorkerPool(id: resources.newNumber(), topic)
    if resources.pools[pool.id] == nil { resources.pools.add(pool) }
    pool.workers.append(WorkerPool.Worker(token: token, wantsJSON: wantsJSON))
    resources.pools.wake(pool)
    resources.pools.nextSweep = min(resources.pools.nextSweep, monotonic + poolLife)
  }

  /// How long a pool is kept that no worker waits at, in nanoseconds: workers come back when they are done.
  private var poolLife: UInt64 { 2_000_000 * UInt64(limits.jobTimeout) }

  /// Whether a worker still waits.
  private func isThere(_ worker: WorkerPool.Worker) -> Bool {
    guard let answer = operations.postponed.find(worker.token) else { return false }
    return answer.pointee.target.reply.connection.flatMap { connections.find($0) }?.pointee.state == .open
  }

  /// What workers need once per turn.
  mutating func turnWorkers() {
    if monotonic >= resources.pools.nextRetry {
      resources.pools.nextRetry = .max
      for pool in resources.pools.all { resources.pools.wake(pool) }
    }
    if isShuttingDown { for pool in resources.pools.all { dismiss(pool) } }
    while let pool = resources.pools.takeReady() {
      serve(pool)
      shard.turn.scratch.reset()
    }
    guard monotonic >= resources.pools.nextSweep else { return }
    for pool in resources.pools.all where pool.workers.isEmpty && pool.asked == 0 && monotonic >= pool.usedAt + poolLife
    {
      resources.pools.remove(pool)
    }
    resources.pools.nextSweep = monotonic + poolLife
    if resources.pools.isEmpty { (resources.pools.nextSweep, resources.pools.nextRetry) = (.max, .max) }
  }

  /// The node goes down: its workers go elsewhere.
  private mutating func dismiss(_ pool: WorkerPool) {
    for worker in pool.workers {
      guard let result = operations.postponed.find(worker.token)?.pointee.result else { continue }
      complete(worker.token, result)
    }
    pool.workers = []
  }

  // MARK: Asking

  /// Which node, or core of this node, has the jobs of a partition; nil if none has.
  private func jobPlace(_ partition: Int) -> Int? {
    let owner = shard.cluster.routes.isRouted ? shard.cluster.routes.table[partition].owner : Routes.own
    if owner == Routes.own { return shard.core(of: PartitionID(UInt16(partition))) }
    return owner == Routes.nobody ? nil : Int(owner) + partitionCount
  }

  /// Asks for a job for each worker that waits, and where there is none, to be told of the next one.
  private mutating func serve(_ pool: WorkerPool) {
    pool.workers.removeAll { !isThere($0) }
    guard !pool.workers.isEmpty else { return }
    pool.usedAt = monotonic
    guard monotonic >= pool.pausedUntil else { return retryLater() }
    if pool.version != shard.cluster.routes.version { pool.restart(version: shard.cluster.routes.version) }
    pool.findSources { jobPlace($0) }
    while pool.asked < pool.workers.count, let source = pool.nextSource() { ask(source, takesOne: true, pool) }
    guard pool.asked < pool.workers.count else { return }
    for number in pool.sources.indices where number < pool.sources.count {
      let source = pool.sources[number]
      guard !source.isWatched, source.waiting <= source.asked else { continue }
      if source.notBefore <= monotonicMilliseconds { ask(number, takesOne: false, pool) } else { retryLater() }
    }
  }

  private mutating func retryLater() {
    resources.pools.nextRetry = min(resources.pools.nextRetry, monotonic + Core.pause * 1_000_000)
  }

  private mutating func ask(_ number: Int, takesOne: Bool, _ pool: WorkerPool) {
    let source = pool.sources[number]
    if takesOne {
      pool.sources[number].asked += 1
    } else {
      pool.sources[number].isWatched = true
      pool.sources[number].watchedAt = monotonicMilliseconds
    }
    let question = pool.question(to: number, takesOne: takesOne)
    let result: OperationResult? = pool.topic.type.withUnsafeBytes { type in
      pool.topic.map.withUnsafeBytes { map in
        let partition = PartitionID(UInt16(source.partition))
        var operation = Operation(kind: .pullJob, key: KeyRef.listing(map, type, partition))
        operation.hasOptions = true
        operation.options.listing = FrameListing(partition: partition.rawValue, keys: 1, slots: 1)
        operation.options.readLevel = .committed
        operation.options.range = FrameRange(count: takesOne ? 1 : 0)
        // The first answer says which partitions it is about, and so who else is to be asked.
        operation.options.timeout = takesOne || !source.isKnown ? 0 : UInt32(limits.jobTimeout / 2)
        return withUnsafePointer(to: operation) { operation in
          let target = ReplyTarget.task(pool.id, element: question.packed, client: nil)
          return submit(operation, at: Destination(rawValue: destination(of: operation)), over: nil) { _ in target }
        }
      }
    }
    if let result { noteJob(result, question, pool) }
  }

  /// What a source answers.
  mutating func noteJob(_ result: OperationResult, _ question: WorkerPool.Question, _ pool: WorkerPool) {
    resources.pools.wake(pool)
    let number = pool.index(of: question)
    if let number {
      if question.takesOne {
        pool.sources[number].asked -= 1
      } else {
        pool.sources[number].isWatched = false
      }
    }
    guard result.status == .ok, let page = JobPage(result.value) else {
      // Its partitions may have moved: who has them is asked again in a moment.
      if number != nil { pool.restart(version: pool.version) }
      pool.pausedUntil = monotonic + Core.pause * 1_000_000
      return retryLater()
    }
    if let number {
      let source = pool.sources[number]
      pool.learn(page, from: number) { jobPlace($0) }
      // One that has too much to do doesn't wait with its answer.
      let isEarly = monotonicMilliseconds < source.watchedAt + Core.pause
      if source.isKnown, !question.takesOne, page.waiting == 0, isEarly {
        pool.sources[number].notBefore = monotonicMilliseconds + Core.pause
      }
    }
    if let ticket = page.ticket { give(page, result, ticket, pool) }
  }

  /// Gives a job to the worker that has waited longest, or back.
  private mutating func give(_ page: JobPage, _ result: OperationResult, _ ticket: Revision, _ pool: WorkerPool) {
    while !pool.workers.isEmpty {
      // One that has hung up has probably gone, and its job would wait for `limits.jobTimeout`.
      let connected = pool.workers.firstIndex {
        guard let target = operations.postponed.find($0.token)?.pointee.target else { return false }
        return target.reply.connection.flatMap { connections.find($0) }?.pointee.hasHungUp == false
      }
      let worker = pool.workers.remove(at: connected ?? 0)
      guard isThere(worker) else { continue }
      return complete(worker.token, worker.wantsJSON ? showJob(page) : result)
    }
    let reply = UnsafeRawBufferPointer(start: nil, count: 0)
    let answer = JobAnswer.bytes(status: 0, reply: reply, RecordContentType(), change: .none)
    finishJob(ticket, map: pool.topic.map, answer) { _ in .nobody }
  }

  /// Sends what was made of a job to its owner; the result, or nil if it comes later.
  @discardableResult
  mutating func finishJob(
    _ ticket: Revision, map: [UInt8], _ answer: [UInt8], over connection: UnsafeMutablePointer<Connection>? = nil,
    _ target: (inout Core) -> ReplyTarget
  ) -> OperationResult? {
    // The key is known where the ticket is.
    let name: StaticString = "/"
    return map.withUnsafeBytes { map in
      answer.withUnsafeBytes { answer in
        let key = UnsafeRawBufferPointer(start: name.utf8Start, count: name.utf8CodeUnitCount)
        var operation = Operation(kind: .finishJob, key: KeyRef.listing(map, key, ticket.partition))
        operation.hasOptions = true
        operation.options.hasMinRevision = true
        operation.options.minRevision = ticket
        operation.body = answer
        return withUnsafePointer(to: operation) { operation in
          submit(operation, at: Destination(rawValue: destination(of: operation)), over: connection, target)
        }
      }
    }
  }
}
