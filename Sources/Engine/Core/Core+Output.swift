import Wire

// From answers to sends.
extension Core {
  /// Flushes every connection that has something new, once per turn.
  mutating func flushDirty() {
    assert(frames.reply == nil, "a REPLY isn't sealed")
    var position = 0
    while position < connections.dirty.count {
      let connection = connections.slots + Int(connections.dirty[position])
      connection.pointee.isDirty = false
      if connection.pointee.state == .open { flush(connection) }
      position += 1
    }
    connections.dirty.removeAll(keepingCapacity: true)
  }

  /// Hands the next chunk to the reactor, if none is in flight and the first isn't a gap; after the last answer, ends.
  mutating func flush(_ connection: UnsafeMutablePointer<Connection>) {
    guard connection.pointee.output.inFlight == nil else { return }
    guard let first = connection.pointee.output.first else { return finishIfLast(connection) }
    guard !first.pointee.isGap, !connection.pointee.output.awaitsImminent else { return }
    connections.mergeChunks(connection, first)
    let chunk = connection.pointee.output.removeFirst()
    connection.pointee.output.inFlight = chunk
    let count = Int(chunk.pointee.count)
    connection.pointee.output.unsent &-= count &+ chunk.pointee.tailCount
    shard.metrics.count(.sentBytes, count &+ chunk.pointee.tailCount)
    connections.schedule(monotonicMilliseconds + UInt64(limits.sendTimeout))
    connection.pointee.sendStart = monotonicMilliseconds
    let isAwaited = isAwaited(connection, chunk)
    connection.pointee.isSendAwaited = isAwaited
    if let tail = chunk.pointee.tail {
      let piece = min(chunk.pointee.tailCount, Chunk.tailPiece)
      chunk.pointee.tailSent = piece
      shard.effects.append(
        .sendPair(
          connection.pointee.id, UnsafeRawPointer(chunk.bytes), count: count, tail, tailCount: piece,
          isAwaited: isAwaited))
    } else {
      shard.effects.append(
        .send(connection.pointee.id, UnsafeRawPointer(chunk.bytes), count: count, isAwaited: isAwaited))
      #if DEBUG
        if shard.configuration.mutation == .sendsTwice { shard.effects.append(shard.effects[shard.effects.count - 1]) }
      #endif
    }
  }

  /// Bytes of a send at most whose end needn't be awaited: they fit the socket's buffer, or nearly always.
  private static var shortSend: Int { 16 << 10 }

  /// Whether something waits for the end of a send: more to send, a connection to go on with or to end, or memory that
  /// isn't this core's. Otherwise its end isn't worth a turn of its own; one that comes for something else will do.
  @inline(__always)
  private func isAwaited(
    _ connection: UnsafeMutablePointer<Connection>, _ chunk: UnsafeMutablePointer<Chunk>
  ) -> Bool {
    if Int(chunk.pointee.count) &+ chunk.pointee.tailCount > Core.shortSend { return true }
    if chunk.pointee.pin.kind == .segment || isShuttingDown { return true }
    if let next = connection.pointee.output.first, !next.pointee.isGap { return true }
    if connection.pointee.isResting, connection.pointee.stream != 0 { return false }
    return connection.pointee.isBlocked || connection.pointee.isLast || connection.pointee.hasEnded
  }

  /// The reactor has delivered the connection's send to the kernel, whole.
  package mutating func sent(_ id: ConnectionID) {
    guard let connection = connection(id), let chunk = connection.pointee.output.inFlight else { return }
    // Of a send that wasn't awaited nobody knows when the client took it, but nearly always that was at once.
    let taken = connection.pointee.isSendAwaited ? monotonicMilliseconds : connection.pointee.sendStart
    connection.pointee.activity = max(connection.pointee.activity, taken)
    if chunk.pointee.tailSent < chunk.pointee.tailCount && connection.pointee.state == .open {
      return sendTail(connection, chunk)
    }
    connection.pointee.output.inFlight = nil
    release(chunk)
    guard connection.pointee.state == .open else { return }
    if connection.pointee.stream != 0, !connection.pointee.isResting {
      resources.readyStreams.append(connection.pointee.stream)
    }
    unblock(connection)
    let isEnding =
      connection.pointee.isLast && connection.pointee.stream == 0 || connection.pointee.hasEnded || isShuttingDown
    if connection.pointee.output.first != nil || isEnding {
      connections.markDirty(connection)
    }
  }

  /// Hands the next piece of a large value to the reactor.
  private mutating func sendTail(
    _ connection: UnsafeMutablePointer<Connection>, _ chunk: UnsafeMutablePointer<Chunk>
  ) {
    let piece = min(chunk.pointee.tailCount - chunk.pointee.tailSent, Chunk.tailPiece)
    connection.pointee.sendStart = monotonicMilliseconds
    connections.schedule(monotonicMilliseconds + UInt64(limits.sendTimeout))
    shard.effects.append(
      .send(connection.pointee.id, chunk.pointee.tail! + chunk.pointee.tailSent, count: piece, isAwaited: true))
    chunk.pointee.tailSent += piece
  }

  /// Frees a chunk and what it pins.
  mutating func release(_ chunk: UnsafeMutablePointer<Chunk>) {
    switch chunk.pointee.pin.kind {
    case .none: break
    case .segment: shard.unpin(chunk.pointee.pin)
    case .heap: chunk.pointee.tail?.deallocate()
    case .page: shard.pages.give(chunk.pointee.tail)
    case .frameRest: shard.pages.give(chunk.pointee.tail.map { $0 - FrameLayout.headCount })
    case .counted:
      connections.collectedBytes -= chunk.pointee.tailCount
      chunk.pointee.tail?.deallocate()
    case .frame: drop(chunk.pointee.frame!)
    case .shared: connections.release(shared: chunk.pointee.pin)
    }
    connections.chunks.give(chunk)
  }

  /// Lets go of a value that isn't sent.
  @inline(__always)
  mutating func letGo(_ pin: Pin, _ result: OperationResult) {
    switch pin.kind {
    case .none: break
    case .segment: shard.unpin(pin)
    case .heap: result.value.baseAddress?.deallocate()
    case .counted:
      connections.collectedBytes -= result.value.count
      result.value.baseAddress?.deallocate()
    case .shared: connections.release(shared: pin)
    case .page, .frame, .frameRest: preconditionFailure("pages and frames are no result's value")
    }
  }

  /// Frees all output of a connection that is gone.
  mutating func releaseOutput(_ connection: UnsafeMutablePointer<Connection>) {
    if let chunk = connection.pointee.output.inFlight { release(chunk) }
    while let chunk = connection.pointee.output.first {
      if chunk.pointee.isGap && !requests.logged.isEmpty { requests.logged[chunk] = nil }
      release(connection.pointee.output.removeFirst())
    }
    connection.pointee.output = Output()
  }

  /// Behind the last answer: tells the client that nothing more comes, and drains what it still sends for a while,
  /// since closing with unread input would reset the connection and could destroy the answer (RFC 9112 section 9.6).
  private mutating func finishIfLast(_ connection: UnsafeMutablePointer<Connection>) {
    let isIdle = connection.pointee.body == nil && connection.pointee.input.isEmpty
    if let peer = connection.pointee.peer, !connection.pointee.isLast, !connection.pointee.hasEnded {
      // Answers may still come over a link; others are told the last request that was executed.
      if isShuttingDown && peer.pointee.link < 0 { leave(connection) }
      return
    }
    let isLast =
      connection.pointee.isLast
      || (!connection.pointee.isBlocked && (connection.pointee.hasEnded || (closesIdle && isIdle)))
    guard isLast, connection.pointee.output.gaps == 0 else { return }
    if connection.pointee.hasEnded { return close(connection) }
    abandonBody(connection)
    connection.pointee.state = .draining
    connection.pointee.phaseStart = monotonicMilliseconds
    connection.pointee.input.removeAll()
    if connection.pointee.isPaused {
      connection.pointee.isPaused = false
      shard.effects.append(.resume(connection.pointee.id))
    }
    shard.effects.append(.shutdownWrite(connection.pointee.id))
    connections.schedule(monotonicMilliseconds + UInt64(limits.lingerTimeout))
  }
}
