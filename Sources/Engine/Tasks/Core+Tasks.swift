import Basics
import ServerWire
import Topology
import Wire

// Queries between cores, and the turns of tasks.
extension Core {
  /// Serves a frame's operation for which `Operation.needsTask` holds. Returns nil if it is answered later.
  mutating func startTask(
    _ operation: UnsafePointer<Operation>, _ entry: UnsafePointer<FrameEntry>
  ) -> OperationResult? {
    endpoints.startTask(operation, &self) { $0.wait(operation, entry, entry.pointee.connection) }
  }

  /// Has a task serve the operation that was about to join the batch of HTTP requests.
  @inline(never)
  mutating func dispatchTask(
    _ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>, _ body: UnsafeRawBufferPointer
  ) {
    var (operation, entry): (Operation, BatchEntry) = (
      requests.operations[requests.count], requests.entries[requests.count]
    )
    // The batch resets the scratch memory that the operation points into.
    var memory: Scratch = Scratch(capacity: 256)
    operation.copyBytes(to: &memory)
    if let staged: StagedValue = operation.staged {
      // A chunked body is staged, however short it is.
      if staged.value.count <= Limits.waitingValue {
        (operation.body, operation.staged) = (memory.copy(staged.value), nil)
      }
      shard.discard(staged)
    }
    runBatch()
    guard entry.connection.pointee.state == .open else { return }
    entry.route = operation.kind.route
    if operation.isWaitingWrite { entry.holdLaterRequests() }
    shard.sample(1) { _ in SampledRequest(&operation, on: entry.connection) }
    do throws(Problem) {
      try endpoints.serve(operation, Endpoint.Request(head: head, bytes: bytes, body: body, entry: entry), &self)
    } catch { respond(entry.connection, entry, OperationResult(error)) }
    _ = consume memory
    shard.turn.scratch.reset()
  }

  /// Queries a core. Returns the result, or nil if that goes to `target` later.
  package mutating func ask(_ core: Int, _ query: CoreQuery, _ target: (inout Core) -> ReplyTarget) -> OperationResult?
  {
    if core == index { return answer(query) }
    let asker = Requester(reply: target(&self), core: index)
    query.post(for: asker, to: &shard.outboxes[core])
    return nil
  }

  /// Answers the query of a task on another core.
  mutating func receiveQuery(_ payload: UnsafeRawPointer) {
    let (query, asker) = CoreQuery.read(payload)
    deliver(asker, answer(query))
    shard.turn.scratch.reset()
  }

  private mutating func answer(_ query: CoreQuery) -> OperationResult {
    var bytes: [UInt8] = []
    switch query.kind {
    case .setMap:
      guard case .setMap(let entry)? = try? TopologyCommand(decoding: query.options) else {
        preconditionFailure("the query does not contain a map's settings")
      }
      if entry.name.withUnsafeBytes({ keyspace.maps.set($0, entry.settings) }) { noteModeChange() }
      keyspace.maps.applyPolicies(to: &shard.store)
      if shard.hasRecords { bytes = [1] }
    case .metrics(let withDigests): bytes = sampleMetrics(withDigests: withDigests)
    case .groups(let cursor): bytes = GroupScan(from: cursor, &shard).bytes
    case .sweep: bytes = samples.sweep.sample(shard).bytes
    case .lost(let limit):
      query.prefix.withUnsafeBytes { replicator.appendLost(LossPlace(text: $0), limit, to: &bytes, shard) }
    case .list(let slice): return list(slice, query)
    case .range(let target, let core):
      let range: RangeQuery = try! query.options.withUnsafeBytes(RangeQuery.init(decoding:))
      guard
        range.readLevel == .local
          || operations.postponed.count + range.partitions.count <= max(partitionCount, limits.waitingAnswers / 2)
      else {
        return OperationResult(.overloaded)
      }
      guard var page: RangePage = RangeSlice.read(range, keyspace, &shard) else {
        return OperationResult(.expiryUnknown)
      }
      operations.confirm(&page, of: range, for: Requester(reply: target, core: core), &replicator, &shard)
      return OperationResult(value: shard.turn.scratch.copy(page.encoded))
    case .activity:
      bytes = samples.activity(query.options, shard, connections)
      shard.turn.budget.exhaust()
    case .reloadLogLevel:
      shard.logLevel = shard.configuration.logControl?.level ?? shard.logLevel
      // Requests that match a template are not logged.
      requests.templates.removeAll()
      requests.appends.removeAll()
    }
    samples.deadline = 0
    return OperationResult(value: shard.turn.scratch.copy(bytes))
  }

  private mutating func list(_ slice: FrameListing, _ query: CoreQuery) -> OperationResult {
    // Another core may have routed it to a copy that has been emptied. An empty page has it routed again.
    var page = ListingPage(slots: 1, partition: slice.partition, tag: slice.tag)
    var keys: [UInt8] = []
    let spansEmptiedCopy = shard.partitions.clamped(to: Int(slice.partition)..<Int(max(slice.partition, slice.end)))
      .contains { shard.cluster.routes.emptied.contains($0) && !shard.cluster.routes.table[$0].isReadable }
    if !spansEmptiedCopy {
      let (map, prefix) = (shard.turn.scratch.copy(query.map), shard.turn.scratch.copy(query.prefix))
      page = keyspace.listHere(
        map: map, prefix: prefix, slice, options: shard.turn.scratch.copy(query.options), into: &keys, &shard)
    }
    return page.result(keys, &shard.turn.scratch)
  }

  /// Returns this core's sample for `MetricsSum.add`.
  private mutating func sampleMetrics(withDigests: Bool) -> [UInt8] {
    var metrics = CoreMetrics(shard, links, samples.datagrams, commits: &samples.commitCount)
    metrics.set(.connections, connections.open)
    metrics.set(.waiting, operations.postponed.count)
    metrics.set(.lost, replicator.lostWrites)
    metrics.setMemory(shard.store, connections, results: keyspace.results.footprint)
    let relayed = links.all.reduce(0) { $0 + $1.pointee.bytes }
    metrics.set(.queuedBytes, operations.jobs.bytes + operations.queue.bytes + operations.queue.valueBytes + relayed)
    metrics.set(.cachedBytes, keyspace.cachedCopies.bytes)
    metrics.set(.retryWindow, keyspace.results.window(now: wall, limits: limits))
    guard withDigests else { return metrics.bytes + MapMetrics(keyspace.maps, shard).bytes }
    return metrics.bytes + samples.digests.sample(&shard, slot: replicator.ownSlot).bytes
  }

  /// Continues the tasks that are due; once per turn.
  @inline(__always)
  mutating func turnTasks() {
    if tasks.areInUse { resumeTasks() }
  }

  @inline(never)
  private mutating func resumeTasks() {
    if tasks.all.isEmpty, tasks.deadline == .max, endpoints.deadline == .max {
      tasks.areInUse = false
      return
    }
    defer { endpoints.serveWatchers(&self) }
    let waiting = tasks.takeWaitingForView()
    guard !waiting.isEmpty || tasks.hasDue(now: monotonic) else { return }
    let due: [UInt32] = waiting + tasks.takeDue(now: monotonic)
    for (position, id) in due.enumerated() {
      guard position < waiting.count || shard.turn.budget.allowsStep(isFirst: position == waiting.count) else {
        return tasks.postpone(due[position...])
      }
      guard let task = tasks[id] else { continue }
      if position >= waiting.count { shard.turn.budget.charge(TurnBudget.stepCost) }
      task.resume(&self)
      shard.turn.scratch.reset()
    }
  }

  /// Ends the stream that a connection carries, if any.
  mutating func cancelStream(_ connection: UnsafeMutablePointer<Connection>) {
    if connection.pointee.stream != 0, let task = tasks[connection.pointee.stream] { task.cancel(&self) }
  }
}
