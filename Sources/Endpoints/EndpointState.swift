import Basics
import Engine
import ServerWire
import Topology
import Wire

/// One core's endpoints, and the state that their tasks share.
final class EndpointState {
  var watches = WatchState()
  var pools = WorkerPools()
  let streamMemory: StreamMemory = StreamMemory()
  /// The ids of `BatchResponse` tasks. Only the first runs, since its results take twice their memory meanwhile.
  var batchResponses: [UInt32] = []
  /// The number of running `DeletionTask`s.
  var deletions: Int = 0
  /// Copies on any core of this node that make no progress.
  var stalledCopies = StalledCopies()
  var removedMembers = RemovedMembers()
  /// Used on core 0 only.
  private var warningLog = NodeWarningLog()

  deinit { for map in watches.maps.values { map.abandon() } }
}

extension EndpointState: EndpointService {
  var table: EndpointTable { Endpoint.table }

  func listMap(_ name: UnsafeRawBufferPointer, _ request: Endpoint.Request, _ core: inout Core) throws(Problem) {
    var query: ListingQuery = try ListingQuery(request.head, request.bytes, &core)
    query.readLevel = core.maps.readLevel(of: name, requested: query.readLevel)
    guard core.cluster.permits(.rangeQueries) else {
      return try SequentialListingTask(name, query, request.entry, &core).start(&core)
    }
    try ListingTask(name, query, request.entry, &core).start(&core)
  }

  func deleteKeys(_ name: UnsafeRawBufferPointer, _ request: Endpoint.Request, _ core: inout Core) throws(Problem) {
    let task: DeletionTask = try DeletionTask(DeletionRequest(name, request, &core), &core)
    task.replyTo = core.openGap(request.entry)
    task.start(&core)
  }

  func configureMap(_ name: UnsafeRawBufferPointer, sync: SyncMode, _ request: Endpoint.Request, _ core: inout Core)
    throws(Problem)
  {
    let json: [UInt8] = [UInt8](core.turn.scratch.plainJSON(request.body))
    let change: SettingsChange = request.entry.method == .patch ? .merge(json) : .replace(json)
    let task = try MapSettingsTask(name, change, sync: sync, &core)
    task.fence = try RetryFence(request, request: [Array(name), json], &core)
    task.replyTo = core.openGap(request.entry)
    task.start(&core)
  }

  func startTask(
    _ operation: UnsafePointer<Operation>, _ core: inout Core, _ target: (inout Core) -> ReplyTarget
  ) -> OperationResult? {
    do throws(Problem) {
      switch operation.pointee.kind {
      case .listValues:
        let task: FrameListingTask = try FrameListingTask(operation, &core)
        task.replyTo = target(&core)
        task.start(&core)
      case .put, .takeMessages, .updateMessages, .readGroups, .setGroup, .setLog:
        let task: WaitingWriteTask = try WaitingWriteTask(operation.pointee, &core)
        task.replyTo = target(&core)
        task.start(&core)
      case .deleteKeys:
        let task: DeletionTask = try DeletionTask(DeletionRequest(operation, &core), &core)
        task.replyTo = target(&core)
        task.start(&core)
      case .summarize:
        guard let request = try? SummaryRequest(decoding: operation.pointee.body) else { throw .badSummary }
        NodeActivityTask(request, node: core.cluster.node, replyTo: target(&core)).start(&core)
      default: return MapSettingsTask.serve(operation, &core, target)
      }
      return nil
    } catch {
      return OperationResult(error)
    }
  }

  func readLog(_ request: LogRequest, position: UInt64?, _ core: inout Core) throws(Problem) {
    let task = try LogReadTask(request, position: position, &core)
    if task.mayWait { try core.admitLongRequest() }
    task.start(&core)
  }

  func serve(_ operation: Operation, _ request: Endpoint.Request, _ core: inout Core) throws(Problem) {
    var entry: BatchEntry = request.entry
    entry.isLongPoll = operation.hasOptions && operation.options.range != nil
    if entry.isLongPoll { try core.admitLongRequest() }
    guard operation.kind != .get else {
      let task: ValueTask = ValueTask(operation, request, core.maps)
      task.replyTo = core.openGap(entry)
      return task.start(&core)
    }
    var write: Operation = operation
    if write.hasOptions, core.cluster.permits(.sessions) {
      let now: UInt64 = core.monotonicMilliseconds
      write.options.keyRate = core.connections.keyRates.rate(
        of: write.options.idempotencyKey, from: entry.connection.pointee.address, now: now)
    }
    let task: WaitingWriteTask = try WaitingWriteTask(write, &core)
    task.replyTo = core.openGap(entry)
    task.start(&core)
  }

  func writeLog(_ operation: Operation, _ entry: BatchEntry, _ core: inout Core) {
    LogWriteTask(entry, operation).start(&core)
  }

  func addWorker(_ token: WaitToken, wantsJSON: Bool, for topic: JobTopic, _ core: inout Core) {
    WorkerPools.add(WorkerPool.Worker(token: token, wantsJSON: wantsJSON), for: topic, &core)
  }

  var deadline: UInt64 { min(watches.deadline, pools.deadline) }

  func serveWatchers(_ core: inout Core) { if core.monotonic >= watches.deadline { WatchState.turn(&core) } }

  func serveWorkers(_ core: inout Core) { if !pools.isEmpty { WorkerPools.turn(&core) } }

  func addMemory(to usage: inout MemoryUsage) {
    usage[.history] += watches.budget.used
    usage[.clients] += streamMemory.bytes + watches.positionBytes
  }

  func viewChanged(from old: ClusterView?, to new: ClusterView, now: UInt64) {
    removedMembers.update(from: old, to: new, now: now)
  }

  func noteStalls(_ counts: StallCounts) -> Bool { stalledCopies.note(counts) }

  func logWarnings(_ core: inout Core) {
    let report = core.report
    for line in warningLog.lines(for: report.nodeWarnings, node: report.nodeName, now: core.monotonic) {
      core.shard.log(line.level, line.text)
    }
  }

  func needsRestart(_ core: borrowing Core) -> Bool { core.report.needsRestart }

  func checkInvariants(_ core: borrowing Core) -> String? {
    for case let reader as WatchReader in core.registeredTasks {
      if let client = reader.client, !core.tasks.contains(client.id) { return "a reader's client is gone" }
    }
    for subscription in watches.maps.values.flatMap(\.subscriptions) where !core.tasks.contains(subscription.reader.id)
    {
      return "a subscription isn't registered"
    }
    for member in watches.members.elements where !core.tasks.contains(member.id) { return "a channel's member is gone" }
    return watches.checkInvariants() ?? pools.checkInvariants()
  }
}

extension TaskContext where Self: ~Copyable {
  /// The state that the tasks of this core share.
  var state: EndpointState { unsafeDowncast(endpoints, to: EndpointState.self) }
  /// The current state of the node and its cluster.
  var report: NodeReport { NodeReport(self) }
  /// The cores that a task may wait for. A stalled core would never respond.
  var responsiveCores: [Int] {
    let stalled = health.stalledCores
    return (0..<shard.coreCount).filter { !stalled.contains($0) }
  }
}

/// Creates the service with which one core serves the whole API.
package func makeEndpointService() -> any EndpointService { EndpointState() }

extension Core {
  /// Makes a core that serves the whole API; `wall` is the time of its first turn, as that of `beginTurn`.
  package init(_ configuration: CoreConfiguration, wall: UInt64) {
    self.init(configuration, endpoints: EndpointState(), wall: wall)
  }

  /// What `/readyz` and `/livez` would answer on this core.
  package var probes: (isReady: Bool, isLive: Bool) {
    let report = report
    return (report.status.problem == nil, !report.needsRestart)
  }
}
