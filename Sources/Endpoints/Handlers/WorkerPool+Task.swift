import Basics
import Engine
import Wire

// A pool asks all owners whether they have jobs, and then for one job for each waiting worker. So no job goes to a
// worker that is busy.
extension WorkerPool: RequestTask {
  func start(_ context: inout some TaskHost) {
    context.tasks.add(self)
    context.state.pools.add(self)
  }

  func receive(_ result: OperationResult, element: Int, _ context: inout some TaskHost) {
    noteJob(result, Question(packed: UInt32(element)), &context)
  }

  /// Whether a worker still waits.
  private func isThere(_ worker: Worker, _ context: inout some TaskHost) -> Bool {
    guard let pending = context.pending(worker.token) else { return false }
    return pending.target.reply.connection.flatMap { context.connections.find($0) }?.pointee.state == .open
  }

  /// The node goes down: its workers go elsewhere.
  func dismiss(_ context: inout some TaskHost) {
    for worker in workers {
      guard let result = context.pending(worker.token)?.result else { continue }
      context.complete(worker.token, result, pin: .none)
    }
    workers = []
  }

  /// Which node, or core of this node, has the jobs of a partition; nil if none has.
  private func jobSource(_ partition: Int, _ context: inout some TaskHost) -> Int? {
    let owner = context.cluster.routes.isRouted ? context.cluster.routes.table[partition].owner : Routes.own
    if owner == Routes.own { return context.shard.core(of: PartitionID(UInt16(partition))) }
    return owner == Routes.nobody ? nil : Int(owner) + partitionCount
  }

  /// Requests a job for each waiting worker, and long-polls the sources that have none.
  func serve(_ context: inout some TaskHost) {
    workers.removeAll { !isThere($0, &context) }
    guard !workers.isEmpty else { return }
    usedAt = context.monotonic
    guard context.monotonic >= pausedUntil else { return retryLater(&context) }
    if version != context.cluster.routes.version { restart(version: context.cluster.routes.version) }
    findSources { jobSource($0, &context) }
    while self.asked < workers.count, let source = nextSource() { ask(source, takesOne: true, &context) }
    guard asked < workers.count else { return }
    for number in sources.indices where number < sources.count {
      let source = sources[number]
      guard !source.isWatched, source.waiting <= source.asked else { continue }
      if source.notBefore <= context.monotonicMilliseconds {
        ask(number, takesOne: false, &context)
      } else {
        retryLater(&context)
      }
    }
  }

  private func retryLater(_ context: inout some TaskHost) {
    context.state.pools.nextRetry = min(
      context.state.pools.nextRetry, context.monotonic + JobTopic.pollInterval * 1_000_000)
  }

  private func ask(_ number: Int, takesOne: Bool, _ context: inout some TaskHost) {
    let source = sources[number]
    if takesOne {
      sources[number].asked += 1
    } else {
      sources[number].isWatched = true
      sources[number].watchedAt = context.monotonicMilliseconds
    }
    let poll = self.question(to: number, takesOne: takesOne)
    let result: OperationResult? = topic.type.withUnsafeBytes { type in
      topic.map.withUnsafeBytes { map in
        let partition = PartitionID(UInt16(source.partition))
        var operation = Operation(kind: .pullJob, key: KeyRef.listing(map, type, partition))
        operation.hasOptions = true
        operation.options.listing = FrameListing(partition: partition.rawValue, keys: 1, slots: 1)
        operation.options.readLevel = .committed
        operation.options.range = FrameRange(count: takesOne ? 1 : 0)
        // The first result names the partitions that it covers, which shows what other sources to poll.
        operation.options.timeout = takesOne || !source.isKnown ? 0 : UInt32(context.limits.jobTimeout / 2)
        return context.submit(operation, replyTo: .task(id, element: poll.packed, client: nil))
      }
    }
    if let result { noteJob(result, poll, &context) }
  }

  /// What a source answers.
  private func noteJob(_ result: OperationResult, _ poll: Question, _ context: inout some TaskHost) {
    context.state.pools.wake(self)
    let number = index(of: poll)
    if let number {
      if poll.takesOne {
        sources[number].asked -= 1
      } else {
        sources[number].isWatched = false
      }
    }
    guard result.status == .ok, let page = JobPage(result.value) else {
      // Its partitions may have moved: who has them is asked again in a moment.
      if number != nil { restart(version: version) }
      pausedUntil = context.monotonic + JobTopic.pollInterval * 1_000_000
      return retryLater(&context)
    }
    if let number {
      let source = sources[number]
      learn(page, from: number) { jobSource($0, &context) }
      // An overloaded source replies at once.
      let isEarly = context.monotonicMilliseconds < source.watchedAt + JobTopic.pollInterval
      if source.isKnown, !poll.takesOne, page.waiting == 0, isEarly {
        sources[number].notBefore = context.monotonicMilliseconds + JobTopic.pollInterval
      }
    }
    if let ticket = page.ticket { give(page, result, ticket, &context) }
  }

  /// Gives a job to the worker that has waited longest, or back.
  private func give(_ page: JobPage, _ result: OperationResult, _ ticket: Revision, _ context: inout some TaskHost) {
    while !workers.isEmpty {
      // One that has hung up has probably gone, and its job would wait for `limits.jobTimeout`.
      let connected = workers.firstIndex {
        guard let target = context.pending($0.token)?.target else { return false }
        return target.reply.connection.flatMap { context.connections.find($0) }?.pointee.hasHungUp == false
      }
      let worker = workers.remove(at: connected ?? 0)
      guard isThere(worker, &context) else { continue }
      guard worker.wantsJSON else { return context.complete(worker.token, result, pin: .none) }
      var shown = OperationResult(value: context.turn.scratch.copy(page.json))
      shown.contentType = RecordContentType(code: ContentType.json)
      return context.complete(worker.token, shown, pin: .none)
    }
    let reply = UnsafeRawBufferPointer(start: nil, count: 0)
    let answer = JobAnswer.bytes(status: 0, reply: reply, RecordContentType(), change: .none)
    let operation = Operation(finishing: ticket, map: topic.map, answer, &context.turn.scratch)
    _ = context.submit(operation, replyTo: .nobody)
  }
}

extension WorkerPools {
  /// Has a worker wait for a job of a topic.
  static func add(_ worker: WorkerPool.Worker, for topic: JobTopic, _ context: inout some TaskHost) {
    let pool = context.state.pools.byTopic[topic] ?? WorkerPool(topic)
    if pool.id == 0 { pool.start(&context) }
    pool.workers.append(worker)
    context.state.pools.wake(pool)
    let expiry = context.monotonic + lifetime(&context)
    context.state.pools.nextSweep = min(context.state.pools.nextSweep, expiry)
  }

  /// Nanoseconds for which a pool without workers is kept: they return when they have finished a job.
  private static func lifetime(_ context: inout some TaskHost) -> UInt64 {
    2_000_000 * UInt64(context.limits.jobTimeout)
  }

  /// Serves the pools that are ready, and removes those that are unused; once per turn.
  static func turn(_ context: inout some TaskHost) {
    let (now, lifetime) = (context.monotonic, lifetime(&context))
    if now >= context.state.pools.nextRetry {
      context.state.pools.nextRetry = .max
      for pool in context.state.pools.all { context.state.pools.wake(pool) }
    }
    if context.isShuttingDown { for pool in context.state.pools.all { pool.dismiss(&context) } }
    while let pool = context.state.pools.takeReady() {
      pool.serve(&context)
      context.turn.scratch.reset()
    }
    guard now >= context.state.pools.nextSweep else { return }
    for pool in context.state.pools.all where pool.workers.isEmpty && pool.asked == 0 && now >= pool.usedAt + lifetime {
      context.state.pools.remove(pool)
      context.tasks.remove(pool.id)
    }
    context.state.pools.nextSweep = context.state.pools.isEmpty ? .max : now + lifetime
    if context.state.pools.isEmpty { context.state.pools.nextRetry = .max }
  }
}
