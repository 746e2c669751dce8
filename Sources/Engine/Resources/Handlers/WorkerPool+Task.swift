import Wire

// A pool asks all owners whether they have jobs, and then for one job for each waiting worker. So no job goes to a
// worker that is busy.
extension WorkerPool: RequestTask {
  func start(_ context: inout some TaskHost) {
    context.tasks.add(self)
    context.tasks.pools.add(self)
  }

  func receive(_ result: OperationResult, element: Int, _ context: inout some TaskHost) {
    noteJob(result, Question(packed: UInt32(element)), &context)
  }

  /// Milliseconds after which a source is asked again that said nothing, though it may know more by then.
  static var pause: UInt64 { 100 }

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
    let owner = context.shard.cluster.routes.isRouted ? context.shard.cluster.routes.table[partition].owner : Routes.own
    if owner == Routes.own { return context.shard.core(of: PartitionID(UInt16(partition))) }
    return owner == Routes.nobody ? nil : Int(owner) + partitionCount
  }

  /// Requests a job for each waiting worker, and long-polls the sources that have none.
  func serve(_ context: inout some TaskHost) {
    workers.removeAll { !isThere($0, &context) }
    guard !workers.isEmpty else { return }
    usedAt = context.shard.monotonic
    guard context.shard.monotonic >= pausedUntil else { return retryLater(&context) }
    if version != context.shard.cluster.routes.version { restart(version: context.shard.cluster.routes.version) }
    findSources { jobSource($0, &context) }
    while self.asked < workers.count, let source = nextSource() { ask(source, takesOne: true, &context) }
    guard asked < workers.count else { return }
    for number in sources.indices where number < sources.count {
      let source = sources[number]
      guard !source.isWatched, source.waiting <= source.asked else { continue }
      if source.notBefore <= context.shard.monotonicMilliseconds {
        ask(number, takesOne: false, &context)
      } else {
        retryLater(&context)
      }
    }
  }

  private func retryLater(_ context: inout some TaskHost) {
    context.tasks.pools.nextRetry = min(context.tasks.pools.nextRetry, context.shard.monotonic + Self.pause * 1_000_000)
  }

  private func ask(_ number: Int, takesOne: Bool, _ context: inout some TaskHost) {
    let source = sources[number]
    if takesOne {
      sources[number].asked += 1
    } else {
      sources[number].isWatched = true
      sources[number].watchedAt = context.shard.monotonicMilliseconds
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
        operation.options.timeout = takesOne || !source.isKnown ? 0 : UInt32(context.shard.limits.jobTimeout / 2)
        return context.submit(operation, replyTo: .task(id, element: poll.packed, client: nil))
      }
    }
    if let result { noteJob(result, poll, &context) }
  }

  /// What a source answers.
  private func noteJob(_ result: OperationResult, _ poll: Question, _ context: inout some TaskHost) {
    context.tasks.pools.wake(self)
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
      pausedUntil = context.shard.monotonic + Self.pause * 1_000_000
      return retryLater(&context)
    }
    if let number {
      let source = sources[number]
      learn(page, from: number) { jobSource($0, &context) }
      // An overloaded source replies at once.
      let isEarly = context.shard.monotonicMilliseconds < source.watchedAt + Self.pause
      if source.isKnown, !poll.takesOne, page.waiting == 0, isEarly {
        sources[number].notBefore = context.shard.monotonicMilliseconds + Self.pause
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
      var shown = OperationResult(value: context.shard.turn.scratch.copy(page.json))
      shown.contentType = RecordContentType(code: ContentType.json)
      return context.complete(worker.token, shown, pin: .none)
    }
    let reply = UnsafeRawBufferPointer(start: nil, count: 0)
    let answer = JobAnswer.bytes(status: 0, reply: reply, RecordContentType(), change: .none)
    let operation = Operation(finishing: ticket, map: topic.map, answer, &context.shard.turn.scratch)
    _ = context.submit(operation, replyTo: .nobody)
  }
}

extension WorkerPools {
  /// Has a worker wait for a job of a topic.
  static func add(_ worker: WorkerPool.Worker, for topic: JobTopic, _ context: inout some TaskHost) {
    let pool = context.tasks.pools.byTopic[topic] ?? WorkerPool(topic)
    if pool.id == 0 { pool.start(&context) }
    pool.workers.append(worker)
    context.tasks.pools.wake(pool)
    let expiry = context.shard.monotonic + lifetime(&context)
    context.tasks.pools.nextSweep = min(context.tasks.pools.nextSweep, expiry)
  }

  /// Nanoseconds for which a pool without workers is kept: they return when they have finished a job.
  private static func lifetime(_ context: inout some TaskHost) -> UInt64 {
    2_000_000 * UInt64(context.shard.limits.jobTimeout)
  }

  /// Serves the pools that are ready, and removes those that are unused; once per turn.
  static func turn(_ context: inout some TaskHost) {
    let (now, lifetime) = (context.shard.monotonic, lifetime(&context))
    if now >= context.tasks.pools.nextRetry {
      context.tasks.pools.nextRetry = .max
      for pool in context.tasks.pools.all { context.tasks.pools.wake(pool) }
    }
    if context.shard.isShuttingDown { for pool in context.tasks.pools.all { pool.dismiss(&context) } }
    while let pool = context.tasks.pools.takeReady() {
      pool.serve(&context)
      context.shard.turn.scratch.reset()
    }
    guard now >= context.tasks.pools.nextSweep else { return }
    for pool in context.tasks.pools.all where pool.workers.isEmpty && pool.asked == 0 && now >= pool.usedAt + lifetime {
      context.tasks.pools.remove(pool)
      context.tasks.remove(pool.id)
    }
    context.tasks.pools.nextSweep = context.tasks.pools.isEmpty ? .max : now + lifetime
    if context.tasks.pools.isEmpty { context.tasks.pools.nextRetry = .max }
  }
}

extension Operation {
  /// Sends the result of a job to the owner that issued its ticket, which knows the key.
  init(finishing ticket: Revision, map: [UInt8], _ answer: [UInt8], _ scratch: inout Scratch) {
    let key = KeyRef.listing(scratch.copy(map), scratch.copy([UInt8(ascii: "/")]), ticket.partition)
    self.init(kind: .finishJob, key: key)
    hasOptions = true
    (options.hasMinRevision, options.minRevision) = (true, ticket)
    body = scratch.copy(answer)
  }
}
