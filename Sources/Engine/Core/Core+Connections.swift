// What happens to connections, as the reactor tells it, and what is asked of it.
extension Core {
  /// A connection was accepted, on the `--peer` port or on that for HTTP. One beyond the node's limit is told so and
  /// closed.
  package mutating func opened(_ id: ConnectionID, isPeer: Bool = false, isBeyondLimit: Bool = false) {
    let connection = occupy(id)
    if isPeer { becomePeer(connection) }
    if isShuttingDown {
      fail(connection, .goingDown, route: .other)
    } else if isBeyondLimit || connections.open > limits.connections {
      fail(connection, .tooManyConnections, route: .other)
    }
    connections.schedule(monotonicMilliseconds + UInt64(limits.idleTimeout))
  }

  /// Takes the slot of a new connection.
  mutating func occupy(_ id: ConnectionID) -> UnsafeMutablePointer<Connection> {
    shard.metrics.count(.connectionsOpened)
    return connections.occupy(id, now: monotonicMilliseconds)
  }

  /// The live connection of this id, or nil when it is gone.
  @inline(__always)
  func connection(_ id: ConnectionID) -> UnsafeMutablePointer<Connection>? { connections.find(id) }

  /// The client sends no more: what it asked for is still answered.
  ///
  /// - Parameter hasUnread: it is the result of `Effect.probe`: more input may follow, and then `ended` again.
  package mutating func ended(_ id: ConnectionID, hasUnread: Bool = false) {
    guard let connection = connection(id) else { return }
    connection.pointee.hasHungUp = true
    if hasUnread { return }
    runBatch()
    endLoan(connection)
    if connection.pointee.state == .draining || connection.pointee.stream != 0 { return close(connection) }
    if link(of: connection) != nil { return close(connection) }
    connection.pointee.hasEnded = true
    if connection.pointee.peer != nil { endFrames(connection) }
    if connection.pointee.output.gaps > 0 { connections.schedule(monotonicMilliseconds + HangUps.interval) }
    connections.markDirty(connection)
  }

  /// The connection broke; nothing can be sent any more.
  package mutating func failed(_ id: ConnectionID) {
    guard let connection = connection(id), connection.pointee.state != .closing else { return }
    runBatch()
    close(connection)
  }

  /// The reactor has nothing of this connection in flight any more; its memory is free.
  package mutating func closed(_ id: ConnectionID) {
    guard let connection = connection(id) else { return }
    runBatch()
    endLoan(connection)
    releaseOutput(connection)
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
    if connection.pointee.peer != nil { unlink(connection) }
    if connection.pointee.stream != 0 { leaveStream(connection.pointee.stream) }
    abandonBody(connection)
    connection.pointee.input.removeAll()
    shard.effects.append(.close(connection.pointee.id))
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

extension Core {
  /// What connections need once per turn: to go on where a bound had stopped them, and time.
  mutating func turnConnections() {
    if !connections.blocked.isEmpty { resumeBlocked() }
    if monotonicMilliseconds >= connections.nextSweep { sweepConnections() }
    guard connections.hangUps.isDue else { return }
    operations.shortenWaits(of: connections.hangUps.broadcast(from: index, to: &shard.outboxes), on: index, limits)
  }
}
