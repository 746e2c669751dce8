import Basics
import ServerWire
import Topology
import Wire

// Everything that isn't an operation on one key: status, probes, metrics, maps, batches.
extension Core {
  /// Answers a request for any other resource, after the requests before it.
  @inline(never)
  mutating func dispatchOther(
    _ connection: UnsafeMutablePointer<Connection>, _ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>,
    _ body: UnsafeRawBufferPointer, _ path: UnsafeRawBufferPointer
  ) {
    var entry = requests.entries[requests.count]
    runBatch()
    let resource = Resource.route(path, endpointTable)
    do {
      if head.pointee.method == .options {
        if let probe = resource.probe, head.pointee.field("access-control-request-method", in: bytes) == nil {
          // Not a CORS preflight, so possibly a health check: OPTIONS is HAProxy's default method.
          entry.route = probe.route
          try probe.serve(&self, Endpoint.Request(head: head, bytes: bytes, body: body, entry: entry))
          return shard.turn.scratch.reset()
        }
        var result = OperationResult(status: .noContent)
        result.allow = resource.allow
        return respond(connection, entry, result)
      }
      try serve(resource, head, bytes, body, &entry)
    } catch {
      shard.metrics.count(.badRequests)
      if error.status == .unavailable, resource.hasEvents, head.pointee.method == .get,
        head.pointee.accepts("text/event-stream", in: bytes)
      {
        // An EventSource gives up for good at any other status. It reconnects when a stream ends.
        let comment = Array(": ".utf8) + OperationResult(error).message + [UInt8(ascii: "\n")]
        respond(entry, comment, ContentType.eventStream)
        return shard.turn.scratch.reset()
      }
      var result = OperationResult(error)
      if error.status == .unsupportedMethod { result.allow = resource.allow }
      respond(connection, entry, result)
    }
    shard.turn.scratch.reset()
  }

  private mutating func serve(
    _ resource: Resource, _ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>,
    _ body: UnsafeRawBufferPointer,
    _ entry: inout BatchEntry
  ) throws(Problem) {
    let isRead = head.pointee.method == .get || head.pointee.method == .head
    if !head.pointee.unserved.isNone { throw Problem(head.pointee.unserved) }
    let isUnavailable = shard.cluster.isClosed || shard.cluster.gate == .refusesAll
    if isUnavailable, resource.concernsKeys, !shard.cluster.isOwnRequest(head, bytes) {
      // If the keepers can't save the final snapshot, an operator still can.
      guard shard.cluster.isClosing, isRead, case .endpoint(let endpoint) = resource,
        endpoint.pointee.servesWhileClosing
      else { throw shard.noCluster }
    }
    switch resource {
    case .endpoint(let endpoint):
      let endpoint = endpoint.pointee
      entry.route = endpoint.route
      guard endpoint.takes(head.pointee.method) else { throw .methodNotAllowed }
      let limit = bodyLimit(endpoint)
      guard body.count <= limit.bytes else { throw shard.tooLong(limit) }
      if resource.isReport, connections.refusesReport(to: entry.connection) {
        shard.turn.inputBudget.charge(TurnBudget.stepCost)
        shard.metrics.count(.overloaded)
        throw .overloaded
      }
      // A batch has a more helpful message of its own, and is charged by its size.
      if endpoint.route != .batch {
        try head.pointee.refuseConditions()
        shard.turn.inputBudget.charge(endpoint.isEventStream ? 16 * TurnBudget.stepCost : TurnBudget.reportCost)
      }
      try endpoint.serve(&self, Endpoint.Request(head: head, bytes: bytes, body: body, entry: entry))
    case .map(let name):
      try shard.checkMapName(name.bytes)
      guard !name.isEmpty else { throw .badMapName }
      if head.pointee.method == .post || isRead && head.pointee.asksForJob(bytes) {
        entry.route = .job
        entry.isLongPoll = isRead
        try serveWorker(name, head, bytes, body, entry)
      } else if isRead {
        entry.route = .list
        shard.sample(1) { _ in SampledRequest(.wholeMap(name), .list, writing: nil, on: entry.connection) }
        try head.pointee.refuseConditions()
        try endpoints.listMap(name, Endpoint.Request(head: head, bytes: bytes, body: body, entry: entry), &self)
      } else if head.pointee.method == .put || head.pointee.method == .patch {
        entry.route = .settings
        try checkPlain(head)
        let sync: SyncMode = try shard.readSyncMode(head, bytes)
        try endpoints.configureMap(
          name, sync: sync, Endpoint.Request(head: head, bytes: bytes, body: body, entry: entry), &self)
      } else if head.pointee.method == .delete {
        entry.route = .settings
        try head.pointee.refuseConditions()
        try endpoints.deleteKeys(name, Endpoint.Request(head: head, bytes: bytes, body: body, entry: entry), &self)
      } else {
        throw .methodNotAllowed
      }
    case .log(let name, let position, let isEnveloped):
      entry.route = .log
      try serveLog(
        LogRequest(
          head: head, bytes: bytes, body: body, entry: entry, name: name, position: position, isEnveloped: isEnveloped))
    case .unknown, .server, .key: throw .noSuchResource
    }
  }

  /// Refuses settings that come with conditions.
  private mutating func checkPlain(_ head: UnsafePointer<RequestHead>) throws(Problem) {
    if RequestHead.isPresent(head.pointee.ifMatch) || RequestHead.isPresent(head.pointee.ifNoneMatch) {
      throw Problem(.invalid, "Map settings have no ETag, so If-Match and If-None-Match are not supported.")
    }
  }

  /// What resources go on with once per turn.
  mutating func turnResources() {
    turnTasks()
    if monotonic >= samples.deadline { samples.advance(&shard, slot: replicator.ownSlot) }
    if monotonic >= keyspace.nextHoldReview { keyspace.releaseRemovals(&shard) }
    if monotonic >= shard.store.trims.deadline { keyspace.trimLogs(&shard) }
    if replicator.isReviewDue(now: monotonic) { reviewProgress() }
  }

  /// Reports stalled copies to the other cores, and has core 0 log the node's warnings.
  private mutating func reviewProgress() {
    guard let counts = replicator.reviewProgress(shard) else { return }
    if endpoints.noteStalls(counts) {
      for core in 0..<shard.coreCount where core != index { shard.outboxes[core].post(.stalledCopies, counts) }
    }
    if index == 0 { endpoints.logWarnings(&self) }
  }
}

extension Resource {
  /// The endpoint, if it is a health probe.
  fileprivate var probe: Endpoint? {
    guard case .endpoint(let endpoint) = self, endpoint.pointee.route == .probe else { return nil }
    return endpoint.pointee
  }

  /// Whether it can be followed as server-sent events.
  fileprivate var hasEvents: Bool {
    switch self {
    case .endpoint(let endpoint): endpoint.pointee.isEventStream
    case .log(_, let position, _): position == nil
    default: false
    }
  }
}
