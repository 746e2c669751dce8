import Basics
import ServerWire
import Topology
import Wire

// Requests for workers over HTTP: `POST /v1/maps/{map}/{key}?send=TYPE` of senders; of workers
// `GET /v1/maps/{map}?handle=TYPE`, which waits for a job, and `POST /v1/maps/{map}?done=TICKET`, which finishes it.
extension Core {
  // MARK: Senders

  /// Sends a request to the owner of its key; in its turn, behind those that came before it.
  @inline(never)
  mutating func dispatchSend(
    _ connection: UnsafeMutablePointer<Connection>, _ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>,
    _ body: UnsafeRawBufferPointer
  ) {
    var entry = requests.entries[requests.count]
    entry.route = .job
    runBatch()
    defer { shard.turn.scratch.reset() }
    guard connection.pointee.state == .open else { return }
    let path = UnsafeRawBufferPointer(start: bytes + Int(head.pointee.path.offset), count: Int(head.pointee.path.count))
    guard case .key(let map, let key) = Resource.route(path, endpointTable) else {
      preconditionFailure("it is a key's")
    }
    let operation = requests.operations  // the batch is empty
    do throws(Problem) {
      try KeyRequest.prepare(head, bytes, map: map, key: key, maps: keyspace.maps, into: operation, &shard)
      let limit = bodyLimit(.send)
      guard body.count <= limit.bytes else { throw shard.tooLong(limit) }
    } catch {
      shard.metrics.count(.badRequests)
      return respond(connection, entry, OperationResult(error))
    }
    operation.pointee.body = body
    Fingerprint.assign(to: operation)
    let place = Destination(rawValue: destination(of: operation))
    if operation.pointee.options.range?.count == JobOptions.unanswered {
      // Nothing says when it has arrived, so a request from another core could overtake it.
      connection.pointee.mobility = .pinned
      _ = submit(operation, at: place, over: connection) { _ in .nobody }
      return respond(connection, entry, OperationResult(status: .accepted))
    }
    let result = submit(operation, at: place, over: connection) { core in
      core.openGap(entry)
    }
    if let result { respond(connection, entry, result) }
  }

  // MARK: Workers

  /// Keeps a worker that came over the binary protocol until there is a job for it.
  mutating func takeJob(
    _ operation: UnsafePointer<Operation>, _ target: (inout Core) -> Requester
  ) -> OperationResult? {
    let type = operation.pointee.key.name
    do throws(Problem) { try shard.checkJobType(type.bytes) } catch { return OperationResult(error) }
    guard operations.postponed.count < limits.waitingAnswers else { return OperationResult(.overloaded) }
    var none = OperationResult(status: .ok)
    none.value = shard.turn.scratch.copy(JobPage().head)
    let time = UInt64(operation.pointee.options.timeout)
    guard !isShuttingDown else { return none }
    awaitJob(topic(operation.pointee.key, type: type), target(&self), none, for: time, wantsJSON: false)
    return nil
  }

  /// Has a worker wait for a job. After the timeout, or the time it takes to ask all nodes, it gets `none`.
  private mutating func awaitJob(
    _ topic: JobTopic, _ target: Requester, _ none: OperationResult, for timeout: UInt64, wantsJSON: Bool
  ) {
    let token = operations.postponed.add(
      target, .worker, .takeJob, PartitionID(0),
      deadline: monotonicMilliseconds + max(timeout, JobTopic.pollInterval),
      now: monotonicMilliseconds, result: none)
    endpoints.addWorker(token, wantsJSON: wantsJSON, for: topic, &self)
  }

  /// Serves a worker, which asks for a job or finishes one.
  mutating func serveWorker(
    _ map: UnsafeRawBufferPointer, _ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>,
    _ body: UnsafeRawBufferPointer, _ entry: BatchEntry
  ) throws(Problem) {
    guard shard.cluster.permits(.handlers) else { throw .needs(.handlers) }
    let name = map.equals("default") ? [] : [UInt8](map)
    if head.pointee.method == .post { return try serveFinish(name, head, bytes, body, entry) }
    try connections.access.checkTouch(entry.connection, head, bytes, map)
    var type: [UInt8] = []
    var wait: UInt32 = 0
    try shard.readQuery(head, bytes) { (shard, word, value) throws(Problem) in
      if word.equals("handle") {
        try shard.checkJobType(value.bytes)
        type = [UInt8](value)
      } else if word.equals("wait") {
        wait = try KeyRequest.readWait(value)
      } else if !word.equals("limit") || value.asInteger != 1000 {
        // Generated clients send the listing's default limit.
        throw Problem(.invalid, "handle can only be combined with wait.")
      }
    }
    guard head.pointee.method == .get else { throw Problem(.invalid, "Use GET to take a job, not HEAD.") }
    guard operations.postponed.count < limits.waitingAnswers, !hasItsShare(entry.connection) else {
      throw .tooManyWaiting
    }
    let target = Requester(reply: openGap(entry), core: index)
    awaitJob(
      JobTopic(map: name, type: type), target, OperationResult(status: .noContent), for: UInt64(wait), wantsJSON: true)
  }

  private mutating func serveFinish(
    _ map: [UInt8], _ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>, _ body: UnsafeRawBufferPointer,
    _ entry: BatchEntry
  ) throws(Problem) {
    var ticket: Revision?
    try shard.readQuery(head, bytes) { (shard, word, value) throws(Problem) in
      guard word.equals("done") else { throw shard.turn.unknownParameter(word, known: "done") }
      ticket = Text.parseRevision(value.bytes)
    }
    guard let ticket else {
      throw Problem(.invalid, "A worker finishes a job with POST /v1/maps/{map}?done={ticket}, with the job's ticket.")
    }
    let answer = try JobAnswer.bytes(fromJSON: shard.turn.scratch.plainJSON(body), &shard.turn.scratch)
    var operation = Operation(finishing: ticket, map: map, answer, &shard.turn.scratch)
    let place = Destination(rawValue: destination(of: &operation))
    let result = submit(&operation, at: place, over: entry.connection) { $0.openGap(entry) }
    if let result { respond(entry.connection, entry, result) }
  }
}

extension RequestHead {
  /// Whether a worker asks for a job: the query has the word `handle`.
  func asksForJob(_ bytes: UnsafePointer<UInt8>) -> Bool {
    let query = UnsafeRawBufferPointer(start: bytes, slice: query)
    return query.starts("handle=") || query.contains("&handle=")
  }
}

extension Problem {
  static var badDone: Problem {
    Problem(
      .invalid,
      #"""
      Expected {"value":…,"reply":…}; both are optional, and value null deletes the key. The other members are \#
      status, ttl and base64.
      """#)
  }
  static var badJobStatus: Problem {
    Problem(
      .invalid, "A worker's status must be 200, 201, 202, 204, or a standard error such as 403, 429 or 500.")
  }
}
