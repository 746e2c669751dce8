import Basics
import Wire

// What happens to connections, as the reactor tells it, and what is asked of it.
extension Core {
  /// A connection was accepted, on the `--peer` port or on that for HTTP. One beyond the node's limit is told so and
  /// closed, unless the node has opened it itself.
  package mutating func opened(
    _ id: ConnectionID, isPeer: Bool = false, isBeyondLimit: Bool = false, isInternal: Bool = false,
    from address: PeerAddress = .none
  ) {
    let connection = occupy(id)
    connection.pointee.address = address
    if isPeer {
      connection.pointee.acceptFrames()
      connections.enter(connection, .head, &shard)
    }
    if isShuttingDown, isPeer || !shutdown.servesNewClients {
      fail(connection, .goingDown, route: .other)
    } else if !isInternal, isBeyondLimit || connections.open > limits.connections {
      fail(connection, .tooManyConnections, route: .other)
    }
    connections.schedule(monotonicMilliseconds + UInt64(limits.idleTimeout))
  }

  /// Takes the slot of a new connection.
  mutating func occupy(_ id: ConnectionID) -> UnsafeMutablePointer<Connection> {
    shard.metrics.count(.connectionsOpened)
    return connections.occupy(id, now: monotonicMilliseconds)
  }

  /// The client sends no more: what it asked for is still answered.
  ///
  /// - Parameter hasUnread: it is the result of `Effect.probe`: more input may follow, and then `ended` again.
  package mutating func ended(_ id: ConnectionID, hasUnread: Bool = false) {
    guard let connection = connections.find(id) else { return }
    connection.pointee.hasHungUp = true
    if hasUnread { return }
    runBatch()
    connections.endLoan(connection, &shard)
    if connection.pointee.state == .draining || connection.pointee.stream != 0 { return close(connection) }
    if link(of: connection) != nil { return close(connection) }
    connection.pointee.hasEnded = true
    if case .frames = connection.pointee.client { endFrames(connection) }
    if connection.pointee.output.gaps > 0 { connections.schedule(monotonicMilliseconds + HangUps.interval) }
    connections.markDirty(connection)
  }

  /// The connection broke; nothing can be sent any more.
  ///
  /// - Parameter isRefused: whether the other machine refused an attempt to connect (ECONNREFUSED).
  package mutating func failed(_ id: ConnectionID, isRefused: Bool = false) {
    guard let connection = connections.find(id), connection.pointee.state != .closing else { return }
    runBatch()
    let refusedLink: Int? = isRefused ? link(of: connection) : nil
    close(connection)
    if let refusedLink { links[refusedLink].pointee.health.isRefused = true }
  }

  /// The reactor has nothing of this connection in flight any more; its memory is free.
  package mutating func closed(_ id: ConnectionID) {
    guard let connection = connections.find(id) else { return }
    runBatch()
    cancelStream(connection)
    connections.endLoan(connection, &shard)
    responses.forgetGaps(of: connection)
    connections.releaseOutput(connection, &shard)
    while let frame = connections.releasedFrames.pop() { drop(frame) }
    abandonBody(connection)
    if link(of: connection) != nil {
      unlink(connection)
      links.connectionCount -= 1
    }
    freePeer(connection)
    connections.release(connection)
    shard.metrics.count(.connectionsClosed)
  }

  /// Asks the reactor to reset a connection whose client takes nothing; `closed` follows.
  mutating func abort(_ connection: UnsafeMutablePointer<Connection>) {
    guard connection.pointee.state != .closing else { return }
    shard.effects.append(.abort(connection.pointee.id))
    close(connection)
  }

  /// Asks the reactor to close; `closed` follows.
  mutating func close(_ connection: UnsafeMutablePointer<Connection>) {
    guard connection.pointee.state != .closing else { return }
    connection.pointee.state = .closing
    if connection.pointee.output.gaps > 0 {
      connections.hangUps.append(connection.pointee.id)
      connections.schedule(monotonicMilliseconds + HangUps.interval)
    }
    unlink(connection)
    let waits: Bool =
      connection.pointee.stream != 0 && !isShuttingDown && connections.defersClosing(connection.pointee.id)
    if !waits { cancelStream(connection) }
    abandonBody(connection)
    connections.discardInput(connection)
    if !waits { shard.effects.append(.close(connection.pointee.id)) }
  }

  /// Visits every connection that isn't free.
  mutating func forEachConnection(_ body: (inout Core, UnsafeMutablePointer<Connection>) -> Void) {
    var index = 0
    while index < connections.high {
      let connection = connections.slots + index
      if connection.pointee.state != .free { body(&self, connection) }
      index += 1
    }
  }
}

// The end of a turn.
extension Core {
  /// Resumes connections that were backed up, and ends those that have timed out.
  mutating func turnConnections() {
    if !connections.blocked.isEmpty { resumeBlocked() }
    if connections.hasTurnsDue {
      resumeParked()
      for id in connections.takeClosingStreams() {
        guard let connection = connections.find(id) else { continue }
        cancelStream(connection)
        shard.effects.append(.close(id))
      }
    }
    if monotonicMilliseconds >= connections.nextSweep { sweepConnections() }
    if connections.queueDeadline != .max { resumeQueued() }
    guard connections.hangUps.isDue else { return }
    operations.shortenWaits(of: connections.hangUps.broadcast(from: index, to: &shard.outboxes), on: index, limits)
  }

  /// Deadlines are lazy: an active connection only notes the time. A sweep looks at all connections when the earliest
  /// possible deadline has come, at most four times a second.
  private mutating func sweepConnections() {
    let now = monotonicMilliseconds
    var next = UInt64.max
    var shortage: BufferShortage?
    forEachConnection { core, connection in
      if let since = core.connections.stalledSince(connection) {
        let end = since + Limits.stallTimeout
        if now >= end, shortage == nil { shortage = core.connections.memory.inspect(\.shortage) }
        if now >= end, core.connections.relieves(shortage!, connection) { return core.shed(connection, .stalledUpload) }
        next = min(next, now < end ? end : now + Limits.stallTimeout / 5)
      }
      if core.connections.probe(connection, &core.shard) { next = min(next, now + HangUps.interval) }
      guard let deadline = core.connections.deadline(connection, core.shard) else { return }
      guard now >= deadline else {
        next = min(next, deadline)
        return
      }
      core.timeOut(connection)
      if let later = core.connections.deadline(connection, core.shard) { next = min(next, max(later, now + 250)) }
    }
    connections.nextSweep = next == .max ? .max : max(next, now + 250)
    connections.hangUps.isDue = !connections.hangUps.connections.isEmpty
  }

  /// Ends the connection of a stalled client whose buffer others need.
  mutating func shed(_ connection: UnsafeMutablePointer<Connection>, _ problem: Problem) {
    shard.metrics.count(.overloaded)
    if connection.pointee.output.inFlight != nil || connection.pointee.stream != 0 { return abort(connection) }
    // Only a request that is being received can get an error. A response to none would be taken for the next one's.
    guard !connection.pointee.isLast, connection.pointee.phase != .idle || !connection.pointee.input.isEmpty else {
      return close(connection)
    }
    fail(connection, problem, route: .other)
    if connection.pointee.isLast { connections.discardInput(connection) }
  }

  /// The client had its time: an unfinished request is answered with 408, anything else is closed.
  private mutating func timeOut(_ connection: UnsafeMutablePointer<Connection>) {
    shard.metrics.count(.timeouts)
    if connection.pointee.output.inFlight != nil { return abort(connection) }
    guard connection.pointee.state == .open, connection.pointee.output.isEmpty, !connection.pointee.isLast else {
      return close(connection)
    }
    switch connection.pointee.phase {
    case .idle:
      switch connection.pointee.client {
      case .http: close(connection)
      case .frames: refuse(connection, .idle)
      }
    case .head: fail(connection, .headTimeout, route: .other)
    case .body: fail(connection, .bodyTimeout, route: .other)
    }
  }

  /// Flushes every connection that has new output, and ends those that have sent their last response.
  mutating func flushDirty() {
    assert(!replies.isOpen, "a REPLY isn't sealed")
    var position = 0
    var copyBudget: Int = Connections.copyBudget
    while position < connections.dirty.count {
      let connection = connections.slots + Int(connections.dirty[position])
      position += 1
      connection.pointee.isDirty = false
      guard connection.pointee.state == .open else { continue }
      if connection.pointee.output.unsent > Connections.smallSend, connections.queueSend(connection, &copyBudget) {
        continue
      }
      if connection.pointee.output.isEmpty { finishIfLast(connection) } else { connections.flush(connection, &shard) }
    }
    // `removeAll` takes 60 instructions, and a light load has one connection per turn.
    if position > 1 { connections.dirty.removeAll(keepingCapacity: true) } else { _ = connections.dirty.popLast() }
    if connections.hasTurnsDue { connections.startLargeSends(&shard) }
  }

  /// The reactor has delivered the connection's send to the kernel.
  package mutating func sent(_ id: ConnectionID) {
    guard let connection = connections.find(id) else { return }
    let wasChunk = connection.pointee.output.inFlight?.pointee.pin.kind == .interleaved
    let isReady = connections.sent(connection, &shard)
    if wasChunk {
      replies.sealReply(&connections, &shard)
      connections.didSendChunk(connection, &shard)
    }
    while let frame = connections.releasedFrames.pop() { drop(frame) }
    if isReady, connection.pointee.stream != 0, !connection.pointee.isResting {
      tasks.wake(connection.pointee.stream)
    }
  }

  private mutating func finishIfLast(_ connection: UnsafeMutablePointer<Connection>) {
    if case .frames(let peer) = connection.pointee.client, !connection.pointee.isLast, !connection.pointee.hasEnded {
      // Results may still come over a link. Other clients are told the last request that was executed.
      if isShuttingDown && peer.pointee.link < 0 { leave(connection) }
      return
    }
    let isIdle = connection.pointee.body == nil && connection.pointee.input.isEmpty
    let isLast =
      connection.pointee.isLast
      || (!connection.pointee.isBlocked && (connection.pointee.hasEnded || (closesIdle && isIdle)))
    guard isLast, connection.pointee.output.gaps == 0 else { return }
    if connection.pointee.hasEnded { return close(connection) }
    abandonBody(connection)
    connections.beginDraining(connection, &shard)
  }
}
