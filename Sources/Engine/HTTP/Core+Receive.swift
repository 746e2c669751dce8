import Basics
import ServerWire

/// A parsed request in the batch: who asked, and how to write the answer. The operation lies beside it.
package struct BatchEntry {
  /// The connection that the request arrived on.
  package var connection: UnsafeMutablePointer<Connection>
  package var route: Route
  package var isHead: Bool
  var keepAlive: Bool
  /// Whether the client speaks HTTP/1.0.
  package var isHTTP10: Bool
  /// A GET or PUT of this core's with nothing unusual asked of operation or answer: see `Core.runPlain`.
  var isPlain = false
  /// The same of another core's: see `PlainRequest`.
  var isPlainElsewhere = false
  /// The client asked to wait for news, so the wait isn't counted as latency.
  package var isLongPoll = false
  /// `Connection.isShared` as it was for this request.
  package var isShared = false
  package var method: HTTPMethod
  /// The core that owns the key's partition.
  var core: Int32
  /// Monotonic nanoseconds when the request's head came.
  package var started: UInt64
  /// The path as the client wrote it; good as long as the request's bytes.
  var path: UnsafeRawBufferPointer
}

// From received bytes to the batch.
extension Core {
  /// Bytes came from a client; they stay unchanged until the turn ends.
  package mutating func receive(_ id: ConnectionID, _ bytes: UnsafeRawPointer, _ count: Int) {
    shard.metrics.count(.receivedBytes, count)
    guard let connection = connections.find(id) else { return }
    connections.endLoan(connection, &shard)
    guard connection.pointee.state == .open else { return }
    connection.pointee.activity = monotonicMilliseconds
    guard !connection.pointee.isLast else { return }  // what follows the last request is nobody's
    if connection.pointee.isBulk,
      shard.turn.inputBudget.isSpent || connections.parked.areWaiting || connections.bursts.isReached,
      connections.parkBulk(connection, bytes, count, endpointTable, shard)
    {
      connection.pointee.input.append(bytes, count)
      return connections.boundInput(connection, &shard)
    }
    switch connection.pointee.client {
    case .frames: receiveFrames(connection, bytes, count)
    case .http
    where connection.pointee.body == nil && connection.pointee.input.isEmpty && !connection.pointee.isBlocked:
      let used = receive(connection, bytes.assumingMemoryBound(to: UInt8.self), count)
      if used < count && !connection.pointee.isLast { connection.pointee.input.append(bytes + used, count - used) }
    case .http: receiveSlowly(connection, bytes, count)
    }
    connections.boundInput(connection, &shard)
    if connection.pointee.phase == .body { connections.askForLoan(connection) }
  }

  /// Goes on where an earlier turn stopped: in a body, or with bytes that were kept.
  @inline(never)
  private mutating func receiveSlowly(
    _ connection: UnsafeMutablePointer<Connection>, _ bytes: UnsafeRawPointer, _ count: Int
  ) {
    var used = 0
    if connection.pointee.body != nil && connection.pointee.input.isEmpty {
      used = receiveBody(connection, bytes, count)
      guard connection.pointee.state == .open, !connection.pointee.isLast else { return }
      if connection.pointee.body == nil && used < count && !connection.pointee.isBlocked {
        used += receive(connection, bytes.assumingMemoryBound(to: UInt8.self) + used, count - used)
      }
    }
    guard used < count, !connection.pointee.isLast, connection.pointee.state == .open else { return }
    connection.pointee.input.append(bytes + used, count - used)
    receiveFromInput(connection)
  }

  /// Parses what was kept, as far as it goes, and answers it at once: its bytes don't outlive this call.
  mutating func receiveFromInput(_ connection: UnsafeMutablePointer<Connection>) {
    if case .frames = connection.pointee.client { return receiveKeptFrames(connection) }
    runBatch()
    while connection.pointee.state == .open, !connection.pointee.isLast, !connection.pointee.isQueued,
      let bytes = connection.pointee.input.bytes
    {
      let count = connection.pointee.input.count
      let used =
        connection.pointee.body == nil
        ? receive(connection, bytes.assumingMemoryBound(to: UInt8.self), count)
        : receiveBody(connection, bytes, count)
      runBatch()
      guard connection.pointee.state == .open else { return }
      connection.pointee.input.removeFirst(used)
      if used == 0 { break }
    }
    if connection.pointee.isLast { connection.pointee.input.removeAll() }
  }

  /// Parses complete requests from `bytes` into the batch and returns how many bytes they took. Stops at an incomplete
  /// head, at a bound, and at a body that isn't all there (which it starts to receive).
  private mutating func receive(
    _ connection: UnsafeMutablePointer<Connection>, _ bytes: UnsafePointer<UInt8>, _ count: Int
  ) -> Int {
    var used = 0
    parsing: while used < count {
      // Requests count against their connection only once they have run.
      var capacity: Int =
        connections.isShortOfChunks ? connections.batchCapacity(isFirst: used == 0) : RequestBatch.capacity
      if requests.count >= capacity { runBatch() }
      if connections.isBackedUp(connection, shard) {
        connections.block(connection, &shard)
        break
      }
      if shard.turn.inputBudget.isSpent {
        // The first request runs in any case: it may be the only one.
        if used > 0, connections.park(connection, unparsed: count &- used, shard) { break }
        capacity = 0
      }
      let hasBarrier: Bool = connection.checkBarrier()
      // Plain requests only join the batch, so the checks above hold until it is full.
      while !hasBarrier, shard.cluster.gate == .open, connection.pointee.mayMatchTemplate {
        let taken: Int = receivePlain(connection, bytes + used, count &- used)
        guard taken > 0 else { break }
        connection.pointee.templateMisses = 0
        used = used &+ taken
        if used >= count || requests.count >= capacity || connections.isShortOfChunks { continue parsing }
      }
      if bytes[used] == UInt8(ascii: "P"), !hasBarrier, shard.cluster.gate == .open {
        let taken = receiveAppend(connection, bytes + used, count &- used)
        if taken > 0 {
          used = used &+ taken
          continue
        }
      }
      switch RequestParser.parse(bytes + used, count &- used, limit: limits.head, into: &requests.head.pointee) {
      case .incomplete:
        if used > 0 { connections.enter(connection, .idle, &shard) }  // another head than the one that was waited for
        connections.enter(connection, .head, &shard)
        return used
      case .failed(let violation):
        runBatch()
        shard.metrics.count(.badRequests)
        fail(connection, Problem(violation), route: .other)
        return count
      case .complete:
        break
      }
      if shard.cluster.gate != .open && mustWaitForCluster(requests.head, bytes + used) {
        connections.block(connection, &shard)
        break
      }
      let resource: Resource = requests.head.pointee.resource(bytes + used, endpointTable)
      if hasBarrier || !resource.isKey {
        let scope: RequestScope = requests.head.pointee.scope(bytes + used, resource)
        if scope.isSpanning { runBatch() }
        guard connection.admits(scope) else {
          connections.block(connection, &shard)
          break
        }
        if resource.isReport,
          connections.parkReport(
            connection, headCount: Int(requests.head.pointee.headCount), unparsed: count &- used, shard)
        {
          break
        }
      }
      if connection.pointee.mobility != .pinned, requests.head.pointee.isHeavy(bytes + used),
        connections.mustLeave(connection, &shard)
      {
        return used
      }
      if requests.head.pointee.method == .post,
        connections.mustWait(connection, requests.head, bytes + used, count &- used, endpointTable, &shard)
      {
        return used
      }
      learn(connection, requests.head, bytes + used)
      shard.turn.inputBudget.charge(TurnBudget.parsingCost)
      let headCount = Int(requests.head.pointee.headCount)
      let bodyCount = requests.head.pointee.contentLength
      let rest = count &- used &- headCount
      if requests.head.pointee.chunked || bodyCount > rest {
        if connections.mustWait(connection, requests.head, bytes + used, count &- used, endpointTable, &shard) {
          return used
        }
        guard let taken: Int = beginBody(connection, requests.head, bytes + used, rest) else { return used }
        used = used &+ headCount &+ taken
        if connection.pointee.isLast { return count }
        if connection.pointee.body != nil { return used }
        if connection.pointee.isQueued { break }
        continue
      }
      let body = UnsafeRawBufferPointer(start: bytes + (used &+ headCount), count: bodyCount)
      dispatch(connection, requests.head, bytes + used, resource, body, staged: nil, started: monotonic)
      used = used &+ headCount &+ bodyCount
      if connection.pointee.isLast { return count }
      if connection.pointee.isQueued { break }
    }
    connections.enter(connection, .idle, &shard)
    return used
  }

  /// Parses on for the connections whose answers have gone out.
  mutating func resumeBlocked() {
    let ready = connections.blocked
    connections.blocked.removeAll(keepingCapacity: true)
    for index in ready {
      let connection = connections.slots + Int(index)
      guard connection.pointee.state == .open, !connection.pointee.isBlocked else { continue }
      receiveFromInput(connection)
      runBatch()
      connections.countInput(connection)
      if connection.pointee.hasHungUp { connections.schedule(monotonicMilliseconds + HangUps.interval) }
      if connection.pointee.hasEnded {
        connections.markDirty(connection)
      } else if connection.pointee.state == .open && connection.pointee.isPaused && !connection.pointee.isBlocked {
        connection.pointee.isPaused = false
        shard.effects.append(.resume(connection.pointee.id))
      }
    }
  }
}
