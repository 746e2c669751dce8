import Basics
import ServerWire
import Wire

// Bodies that aren't all there when their head is.
extension Core {
  /// Starts to receive a body: checks first what can be checked from the head alone, so that a client hears of a fault
  /// before it has sent megabytes (and instead of `100 Continue`). Returns how many of the `count` bytes behind the
  /// head it took; nil if the request waits for eviction.
  mutating func beginBody(
    _ connection: UnsafeMutablePointer<Connection>, _ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>,
    _ count: Int
  ) -> Int? {
    runBatch()
    let plan: BodyPlan
    do {
      guard let planned: BodyPlan = try planBody(connection, head, bytes) else { return nil }
      plan = planned
    } catch {
      let path = UnsafeRawBufferPointer(
        start: bytes + Int(head.pointee.path.offset), count: Int(head.pointee.path.count))
      fail(connection, error, route: .other, method: head.pointee.method, path: path)
      return count
    }
    let headBytes = UnsafeMutableRawPointer.allocate(byteCount: Int(head.pointee.headCount), alignment: 16)
    headBytes.copyMemory(from: bytes, byteCount: Int(head.pointee.headCount))
    let body = UnsafeMutablePointer<BodyState>.allocate(capacity: 1)
    body.initialize(
      to: BodyState(
        head: head.pointee, headBytes: headBytes, staged: plan.staged, limit: plan.limit,
        remaining: head.pointee.chunked ? 0 : head.pointee.contentLength, started: monotonic))
    body.pointee.timeout = plan.timeout
    if head.pointee.chunked { connections.uploads.count(pages: plan.staged?.pageCount ?? 0, of: body) }
    connections.memory.takeGrant(
      in: endpointTable.bodyPool(head, bytes), for: .connection(connection.pointee.id), into: &body.pointee.reservation)
    connection.pointee.body = body
    connections.enter(connection, .body, &shard)
    if head.pointee.expectContinue { writeContinue(connection) }
    return receiveBody(connection, UnsafeRawPointer(bytes + Int(head.pointee.headCount)), count)
  }

  /// Takes body bytes and returns how many; when the body is whole the request joins the batch.
  mutating func receiveBody(
    _ connection: UnsafeMutablePointer<Connection>, _ bytes: UnsafeRawPointer, _ count: Int
  ) -> Int {
    let body = connection.pointee.body!
    if count > 0, connections.mustWait(connection, body, count, endpointTable, &shard) { return 0 }
    let used: Int
    do {
      if body.pointee.head.chunked, let capacity: Int = shard.store.capacity(of: body.pointee.staged, adding: count) {
        let growth = UploadLine.Growth(heldPages: body.pointee.staged!.pageCount, started: body.pointee.started)
        if try connections.mustWait(
          connection, toStore: capacity, growth: growth, timeout: body.pointee.timeout, &shard)
        {
          return 0
        }
        // Growing chunk by chunk could need more than has been freed. These bytes may not all be part of the value.
        try? shard.store.grow(&body.pointee.staged!, by: count, time: wall)
        connections.uploads.count(pages: body.pointee.staged!.pageCount, of: body)
      }
      used =
        body.pointee.head.chunked
        ? try receiveChunks(body, bytes, count) : try receivePlain(body, bytes, count)
    } catch {
      fail(connection, error, route: .other)
      return count
    }
    if body.pointee.isComplete { completeBody(connection, body) } else { connections.countInput(connection) }
    return used
  }

  private mutating func receivePlain(
    _ body: UnsafeMutablePointer<BodyState>, _ bytes: UnsafeRawPointer, _ count: Int
  ) throws(Problem) -> Int {
    let used = min(count, body.pointee.remaining)
    try store(body, bytes, used)
    body.pointee.remaining -= used
    body.pointee.isComplete = body.pointee.remaining == 0
    return used
  }

  private mutating func receiveChunks(
    _ body: UnsafeMutablePointer<BodyState>, _ bytes: UnsafeRawPointer, _ count: Int
  ) throws(Problem) -> Int {
    var used = 0
    while used < count {
      let step = body.pointee.decoder.next(
        (bytes + used).assumingMemoryBound(to: UInt8.self), count - used)
      if step.dataCount > 0 { try store(body, bytes + used + step.dataOffset, step.dataCount) }
      used += step.consumed
      switch step.state {
      case .done:
        body.pointee.isComplete = true
        return used
      case .failed(let violation):
        shard.metrics.count(.badRequests)
        throw Problem(violation)
      case .needMore, .data:
        if step.consumed == 0 { return used }
      }
    }
    return used
  }

  /// Puts body bytes where they belong, into the log's extent or into memory of their own, unless the reactor did.
  private mutating func store(
    _ body: UnsafeMutablePointer<BodyState>, _ bytes: UnsafeRawPointer, _ count: Int
  ) throws(Problem) {
    guard count > 0 else { return }
    body.pointee.received += count
    guard body.pointee.received <= body.pointee.limit.bytes else { throw shard.tooLong(body.pointee.limit) }
    if body.pointee.staged != nil {
      do {
        while body.pointee.staged!.capacity - body.pointee.staged!.filled < count {
          try shard.store.grow(&body.pointee.staged!, by: count, time: wall)
        }
      } catch {
        throw shard.store.refusal(error, staging: body.pointee.received)
      }
      body.pointee.staged!.take(bytes, count)
    } else {
      guard count <= connections.memory.capacity else { throw .overloaded }
      body.pointee.collected.append(bytes, count)
      connections.memory.use(body.pointee.collected.count, of: &body.pointee.reservation)
    }
  }

  private mutating func completeBody(
    _ connection: UnsafeMutablePointer<Connection>, _ body: UnsafeMutablePointer<BodyState>
  ) {
    connection.pointee.body = nil
    runBatch()  // requests of other connections may have filled it
    connections.enter(connection, .idle, &shard)
    requests.head.pointee = body.pointee.head
    let bytes = UnsafePointer(body.pointee.headBytes.assumingMemoryBound(to: UInt8.self))
    let resource: Resource = requests.head.pointee.resource(bytes, endpointTable)
    if let staged = body.pointee.staged, staged.value.count >= limits.stagedBody {
      body.pointee.staged = nil  // the request's now
      let nothing = UnsafeRawBufferPointer(start: nil, count: 0)
      withUnsafePointer(to: staged) {
        dispatch(connection, requests.head, bytes, resource, nothing, staged: $0, started: body.pointee.started)
      }
    } else {
      // A value that turned out to be small is copied into an ordinary segment; an extent of its own would waste a
      // page.
      let collected = UnsafeRawBufferPointer(start: body.pointee.collected.bytes, count: body.pointee.collected.count)
      let value = body.pointee.staged?.value ?? collected
      dispatch(connection, requests.head, bytes, resource, value, staged: nil, started: body.pointee.started)
    }
    runBatch()
    free(body, of: connection)
  }

  /// Gives up a body that will not be completed.
  mutating func abandonBody(_ connection: UnsafeMutablePointer<Connection>) {
    guard let body = connection.pointee.body else { return }
    connection.pointee.body = nil
    free(body, of: connection)
  }

  private mutating func free(
    _ body: UnsafeMutablePointer<BodyState>, of connection: UnsafeMutablePointer<Connection>
  ) {
    connections.memory.release(&body.pointee.reservation)
    connections.uploads.count(pages: 0, of: body)
    body.pointee.collected.removeAll()
    if let staged = body.pointee.staged { connections.discard(staged, of: connection, &shard) }
    body.pointee.headBytes.deallocate()
    body.deinitialize(count: 1)
    body.deallocate()
  }

  private mutating func writeContinue(_ connection: UnsafeMutablePointer<Connection>) {
    let line: StaticString = "HTTP/1.1 100 Continue\r\n\r\n"
    let chunk = connections.reserve(connection, line.utf8CodeUnitCount)
    (chunk.bytes + Int(chunk.pointee.count)).copyMemory(from: line.utf8Start, byteCount: line.utf8CodeUnitCount)
    connections.advance(connection, chunk, line.utf8CodeUnitCount)
  }

  // MARK: Planning

  /// Where a body goes and how long it may be.
  private struct BodyPlan {
    var staged: StagedValue?
    var limit: BodyLimit
    var timeout: UInt32 = 0
  }

  /// How many bytes the body of an operation on a key may have.
  @inline(always)
  func bodyLimit(_ kind: OperationKind) -> BodyLimit {
    kind == .put
      ? BodyLimit(bytes: limits.value, name: "limits.value")
      : BodyLimit(bytes: limits.editedValue, name: "limits.editedValue")
  }

  /// The same of a request for an endpoint.
  func bodyLimit(_ endpoint: Endpoint) -> BodyLimit {
    BodyLimit(
      bytes: endpoint.bodyLimit(limits), name: endpoint.route == .batch ? "limits.batchBody" : "",
      advice: endpoint.advice)
  }

  private mutating func planBody(
    _ connection: UnsafeMutablePointer<Connection>, _ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>
  ) throws(Problem) -> BodyPlan? {
    let path = UnsafeRawBufferPointer(start: bytes + Int(head.pointee.path.offset), count: Int(head.pointee.path.count))
    if connections.access.mustCheck(connection, head),
      let problem = connections.access.refusal(
        connection, head, bytes, path, endpointTable, now: wall, isBatchEmpty: true)
    {
      throw problem
    }
    switch Resource.route(path, endpointTable) {
    case .key(let map, let key):
      let operation = requests.operations  // the batch is empty, so its first slot is free to try the request out
      try KeyRequest.prepare(head, bytes, map: map, key: key, maps: keyspace.maps, into: operation, &shard)
      let limit = bodyLimit(operation.pointee.kind)
      guard head.pointee.contentLength <= limit.bytes else { throw shard.tooLong(limit) }
      guard operation.pointee.kind == .put, head.pointee.chunked || head.pointee.contentLength >= limits.stagedBody
      else {
        return BodyPlan(staged: nil, limit: limit)
      }
      let isChunked: Bool = head.pointee.chunked
      let capacity: Int = isChunked ? limits.stagedBody : head.pointee.contentLength
      let timeout: UInt32 = operation.pointee.hasOptions ? operation.pointee.options.timeout : 0
      let growth: UploadLine.Growth? = isChunked ? UploadLine.Growth(heldPages: 0, started: monotonic) : nil
      if try connections.mustWait(connection, toStore: capacity, growth: growth, timeout: timeout, &shard) {
        return nil
      }
      if !isChunked, connections.mustCollect(capacity, shard) { return BodyPlan(staged: nil, limit: limit) }
      do {
        let staged = try shard.store.stage(
          operation.pointee.key, valueCapacity: capacity, contentType: operation.pointee.contentType, time: wall)
        return BodyPlan(staged: staged, limit: limit, timeout: timeout)
      } catch {
        try shard.checkWait(after: error, staging: isChunked ? nil : capacity)
        return BodyPlan(staged: nil, limit: limit)
      }
    case _ where !head.pointee.unserved.isNone: throw Problem(head.pointee.unserved)
    case let resource:
      let limit =
        switch resource {
        case .endpoint(let endpoint): bodyLimit(endpoint.pointee)
        case .log where limits.batchBody > limits.editedValue:
          BodyLimit(bytes: limits.batchBody, name: "limits.batchBody")
        case .log: bodyLimit(OperationKind.append)
        case .map where head.pointee.method == .post: bodyLimit(OperationKind.append)
        default: BodyLimit(bytes: 64 << 10, name: "")
        }
      guard head.pointee.contentLength <= limit.bytes else { throw shard.tooLong(limit) }
      return BodyPlan(staged: nil, limit: limit)
    }
  }
}

extension Shard {
  /// Throws unless a value that could not be staged may be collected on the heap, and wait there for eviction.
  func checkWait(after error: StoreError, staging bytes: Int?) throws(Problem) {
    let problem: Problem = store.refusal(error, staging: bytes ?? 0)
    guard problem.isTransient, let bytes, bytes <= limits.editedValue else { throw problem }
  }

  /// The refusal of a body, which says how long it may be.
  mutating func tooLong(_ limit: BodyLimit) -> Problem {
    let name = limit.name.utf8CodeUnitCount > 0 ? " (\(limit.name))" : ""
    return turn.problem(
      .tooLarge, "The body exceeds the limit of \(limit.bytes) bytes\(name).\(limit.advice)")
  }
}
