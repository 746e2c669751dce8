import Wire

/// A parsed request in the batch: who asked, and how to write the answer. The operation lies beside it.
struct BatchEntry {
  var connection: UnsafeMutablePointer<Connection>
  var route: Route
  var isHead: Bool
  var keepAlive: Bool
  var isHTTP10: Bool
  /// A GET or PUT of this core's with nothing unusual asked of operation or answer: see `Core.runPlain`.
  var isPlain = false
  /// The same of another core's: see `PlainRequest`.
  var isPlainElsewhere = false
  /// The client asked to wait for news, so the wait isn't counted as latency.
  var isLongPoll = false
  var method: HTTPMethod
  /// The core that owns the key's partition.
  var core: Int32
  /// Monotonic nanoseconds when the request's head came.
  var started: UInt64
  /// The path as the client wrote it; good as long as the request's bytes.
  var path: UnsafeRawBufferPointer
}

// From received bytes to the batch.
extension Core {
  /// Bytes came from a client; they stay unchanged until the turn ends.
  package mutating func receive(_ id: ConnectionID, _ bytes: UnsafeRawPointer, _ count: Int) {
    shard.metrics.count(.receivedBytes, count)
    guard let connection = connection(id) else { return }
    endLoan(connection)
    guard connection.pointee.state == .open else { return }
    connection.pointee.activity = monotonicMilliseconds
    guard !connection.pointee.isLast else { return }  // what follows the last request is nobody's
    if connection.pointee.peer != nil {
      receiveFrames(connection, bytes, count)
    } else if connection.pointee.body == nil && connection.pointee.input.isEmpty && !connection.pointee.isBlocked {
      let used = receive(connection, bytes.assumingMemoryBound(to: UInt8.self), count)
      if used < count && !connection.pointee.isLast { connection.pointee.input.append(bytes + used, count - used) }
    } else {
      receiveSlowly(connection, bytes, count)
    }
    boundInput(connection)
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
    if connection.pointee.peer != nil { return receiveKeptFrames(connection) }
    runBatch()
    while connection.pointee.state == .open, !connection.pointee.isLast, let bytes = connection.pointee.input.bytes {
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
    while used < count {
      if mustWait(connection) {
        block(connection)
        break
      }
      if requests.count == RequestBatch.capacity { runBatch() }
      let taken = shard.cluster.gate == .open ? receivePlain(connection, bytes + used, count &- used) : 0
      if taken > 0 {
        connection.pointee.templateMisses = 0
        used = used &+ taken
        continue
      }
      if bytes[used] == UInt8(ascii: "P"), shard.cluster.gate == .open {
        let taken = receiveAppend(connection, bytes + used, count &- used)
        if taken > 0 {
          used = used &+ taken
          continue
        }
      }
      switch RequestParser.parse(bytes + used, count &- used, limit: limits.head, into: &requests.head.pointee) {
      case .incomplete:
        if used > 0 { enter(connection, .idle) }  // another head than the one that was waited for
        enter(connection, .head)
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
        block(connection)
        break
      }
      learn(connection, requests.head, bytes + used)
      let headCount = Int(requests.head.pointee.headCount)
      let bodyCount = requests.head.pointee.contentLength
      let rest = count &- used &- headCount
      if requests.head.pointee.chunked || bodyCount > rest {
        used = used &+ headCount &+ beginBody(connection, requests.head, bytes + used, rest)
        if connection.pointee.isLast { return count }
        if connection.pointee.body != nil { return used }
        continue
      }
      let body = UnsafeRawBufferPointer(start: bytes + (used &+ headCount), count: bodyCount)
      dispatch(connection, requests.head, bytes + used, body, staged: nil, started: monotonic)
      used = used &+ headCount &+ bodyCount
      if connection.pointee.isLast { return count }
    }
    enter(connection, .idle)
    return used
  }

  /// Whether this connection has as many answers waiting as it may: few while another core doesn't keep up.
  @inline(__always)
  func mustWait(_ connection: UnsafeMutablePointer<Connection>) -> Bool {
    if connection.pointee.peer != nil { return mustWaitForCores(connection) }
    let gaps = Int(connection.pointee.output.gaps)
    return gaps >= limits.pipelinedRequests || connection.pointee.output.unsent >= limits.unsentBytes
      || gaps >= 16 && shard.outboxes.contains { $0.count > limits.mailbox }
  }

  /// Leaves the rest of the input for later, when answers have gone out.
  mutating func block(_ connection: UnsafeMutablePointer<Connection>) {
    guard !connection.pointee.isBlocked else { return }
    connection.pointee.isBlocked = true
    if connection.pointee.output.gaps > 0 { connections.schedule(monotonicMilliseconds + HangUps.interval) }
    if !connection.pointee.isPaused {
      connection.pointee.isPaused = true
      shard.effects.append(.pause(connection.pointee.id))
    }
  }

  /// An answer of a blocked connection went out or was made: it may go on at the end of this turn.
  @inline(__always)
  mutating func unblock(_ connection: UnsafeMutablePointer<Connection>) {
    if connection.pointee.isBlocked && !mustWait(connection) {
      connection.pointee.isBlocked = false
      connections.blocked.append(connection.pointee.id.index)
    }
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
      if connection.pointee.hasHungUp { connections.schedule(monotonicMilliseconds + HangUps.interval) }
      if connection.pointee.hasEnded {
        connections.markDirty(connection)
      } else if connection.pointee.state == .open && connection.pointee.isPaused && !connection.pointee.isBlocked {
        connection.pointee.isPaused = false
        shard.effects.append(.resume(connection.pointee.id))
      }
    }
  }

  /// Input that can't be used yet is bounded: beyond it the client is made to wait.
  @inline(__always)
  private mutating func boundInput(_ connection: UnsafeMutablePointer<Connection>) {
    if connection.pointee.input.count > limits.head + (64 << 10), connection.pointee.isBlocked,
      !connection.pointee.isPaused
    {
      connection.pointee.isPaused = true
      shard.effects.append(.pause(connection.pointee.id))
    }
  }

  /// Notes what the connection waits for and when that began.
  @inline(__always)
  mutating func enter(_ connection: UnsafeMutablePointer<Connection>, _ phase: Connection.Phase) {
    guard connection.pointee.phase != phase else { return }
    connection.pointee.phase = phase
    connection.pointee.phaseStart = monotonicMilliseconds
    switch phase {
    case .idle: connections.schedule(monotonicMilliseconds + UInt64(limits.idleTimeout))
    case .head: connections.schedule(monotonicMilliseconds + UInt64(limits.headTimeout))
    case .body: connections.schedule(monotonicMilliseconds + UInt64(limits.bodyTimeout))
    }
  }
}
