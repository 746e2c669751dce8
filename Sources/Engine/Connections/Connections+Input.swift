import Basics
import ServerWire

// Zero-copy receive for large values. The unfilled part of a staged value is lent to the reactor (`Effect.receive`), so
// only the kernel copies the bytes. A loan ends when the next bytes arrive; if they were already in flight, they arrive
// in another buffer and are copied. A value discarded during a loan keeps its memory until the loan ends. Loans are
// made at the end of the turn, because more bytes may arrive until then.
extension Connections {
  /// Minimum remaining bytes for a loan. A smaller remainder arrives with the data already in flight.
  private static var lendingMinimum: Int { 64 << 10 }

  /// Lends the unfilled part of each borrower's value to the reactor.
  mutating func lendToBorrowers(_ shard: inout Shard) {
    for index in borrowers {
      slots[Int(index)].isBorrower = false
      lend(slots + Int(index), &shard)
    }
    borrowers.removeAll(keepingCapacity: true)
  }

  /// Skips small remainders, unless the previous receive also used a loan.
  private mutating func lend(_ connection: UnsafeMutablePointer<Connection>, _ shard: inout Shard) {
    guard connection.pointee.state == .open, !connection.pointee.isLast, !connection.pointee.hasEnded,
      connection.pointee.lent == nil, connection.pointee.input.isEmpty,
      let (buffer, remaining) = unfilledPart(connection, shard),
      connection.pointee.wasLent || remaining >= Connections.lendingMinimum
    else {
      connection.pointee.wasLent = false
      return
    }
    connection.pointee.wasLent = true
    connection.pointee.lent = buffer
    // Clients that upload at the same time share a turn.
    let share: Int =
      connection.pointee.peer?.pointee.isOfNode == true || borrowers.count <= 4
      ? remaining : max(Self.lendingMinimum, Self.copyBudget / borrowers.count)
    shard.effects.append(.receive(connection.pointee.id, into: buffer, count: min(share, remaining)))
  }

  /// The destination and count of the value's remaining bytes; nil if unknown.
  private func unfilledPart(_ connection: UnsafeMutablePointer<Connection>, _ shard: borrowing Shard) -> (
    UnsafeMutableRawPointer, Int
  )? {
    if let peer = connection.pointee.peer, let long = peer.pointee.long {
      return long.pointee.staged.map { ($0.writePointer, peer.pointee.valueBytes(of: long.pointee.remaining)) }
    }
    if let peer = connection.pointee.peer, let long = peer.pointee.record {
      return long.pointee.staged.map { ($0.writePointer, peer.pointee.valueBytes(of: long.pointee.remaining)) }
    }
    guard let body = connection.pointee.body, !body.pointee.head.chunked else { return nil }
    return body.pointee.staged.map { ($0.writePointer, body.pointee.remaining) }
  }

  /// Ends the connection's loan, if any.
  @inline(__always)
  mutating func endLoan(_ connection: UnsafeMutablePointer<Connection>, _ shard: inout Shard) {
    if connection.pointee.lent == nil { return }
    connection.pointee.lent = nil
    if connection.pointee.orphan != nil { discardOrphan(connection, &shard) }
  }

  @inline(never)
  private mutating func discardOrphan(_ connection: UnsafeMutablePointer<Connection>, _ shard: inout Shard) {
    guard let orphan = connection.pointee.orphan else { return }
    connection.pointee.orphan = nil
    shard.discard(orphan.pointee)
    orphan.deallocate()
  }

  /// Discards a staged value, or defers that until the loan ends if its memory is lent.
  mutating func discard(_ staged: StagedValue, of connection: UnsafeMutablePointer<Connection>, _ shard: inout Shard) {
    guard connection.pointee.lent == staged.writePointer else { return shard.discard(staged) }
    precondition(connection.pointee.orphan == nil, "a loan is of one value")
    let orphan = UnsafeMutablePointer<StagedValue>.allocate(capacity: 1)
    orphan.initialize(to: staged)
    connection.pointee.orphan = orphan
  }
}

// Back-pressure and timeouts.
extension Connections {
  /// Whether a connection has so much pending that no more of its input is parsed.
  @inline(__always)
  func isBackedUp(_ connection: UnsafeMutablePointer<Connection>, _ shard: borrowing Shard) -> Bool {
    let (gaps, unsent) = (Int(connection.pointee.output.gaps), connection.pointee.output.unsent)
    switch connection.pointee.client {
    case .http:
      if isShortOfChunks && hasShareOfChunks(gaps: gaps, unsent: unsent) { return true }
      return gaps >= shard.limits.pipelinedRequests || unsent >= shard.limits.unsentBytes
        || gaps >= 16 && shard.hasMail(beyond: shard.limits.mailbox)
    case .frames(let peer):
      // Two nodes that each waited for the other to read would deadlock, and so would writes whose acknowledgements
      // are behind requests. What a node sends is bounded at the sender (`limits.linkBytes`, `limits.waitingAnswers`).
      if peer.pointee.isOfNode { return false }
      if isShortOfChunks && hasShareOfChunks(gaps: 0, unsent: unsent) { return true }
      if windows.isFull(peer.pointee.window, limit: memory.limits[.mail]) { return true }
      if unsent >= Chunk.pageCount && isShortOfPages(shard) { return true }
      return gaps >= shard.limits.pendingOperations || unsent >= shard.limits.unsentBytes
        || gaps > 0 && shard.hasMail(beyond: shard.limits.mailbox / 2)
    }
  }

  /// Whether the pages that carry the results of frames exceed the core's share.
  @inline(__always)
  func isShortOfPages(_ shard: borrowing Shard) -> Bool {
    shard.pages.used &* PagePool.pageBytes > memory.limits[.pages]
  }

  /// Stops parsing input until responses have been sent.
  mutating func block(_ connection: UnsafeMutablePointer<Connection>, _ shard: inout Shard) {
    guard !connection.pointee.isBlocked else { return }
    connection.pointee.isBlocked = true
    if connection.pointee.output.gaps > 0 { schedule(shard.monotonicMilliseconds + HangUps.interval) }
    if !connection.pointee.isPaused {
      connection.pointee.isPaused = true
      shard.effects.append(.pause(connection.pointee.id))
    }
  }

  /// Called when a response was written or sent. A blocked connection may then resume at the end of this turn.
  @inline(__always)
  mutating func unblock(_ connection: UnsafeMutablePointer<Connection>, _ shard: inout Shard) {
    if connection.pointee.isBlocked && !isBackedUp(connection, shard) { resumeOrQueue(connection) }
  }

  /// Bounds unparsed input by pausing reads from a blocked connection.
  @inline(__always)
  mutating func boundInput(_ connection: UnsafeMutablePointer<Connection>, _ shard: inout Shard) {
    guard connection.pointee.input.count | connection.pointee.countedInput != 0 else { return }
    countInput(connection)
    guard connection.pointee.isBlocked else { return }
    throttle.noteKept(connection.pointee.input.count, limit: memory.limits[.input])
    // Pausing splits pipelines, which costs throughput. So short input may grow, unless very many connections share
    // the account.
    let isCrowded: Bool = throttle.isActive && memory.limits[.input] < open << 10
    let isExcess: Bool = isCrowded || connection.pointee.input.count > shard.limits.head + (64 << 10)
    if isExcess, !connection.pointee.isPaused {
      connection.pointee.isPaused = true
      shard.effects.append(.pause(connection.pointee.id))
    }
  }

  /// Records the connection's phase and when it began.
  @inline(__always)
  mutating func enter(_ connection: UnsafeMutablePointer<Connection>, _ phase: Connection.Phase, _ shard: inout Shard) {
    guard connection.pointee.phase != phase else { return }
    connection.pointee.phase = phase
    connection.pointee.phaseStart = shard.monotonicMilliseconds
    switch phase {
    case .idle: schedule(shard.monotonicMilliseconds + UInt64(shard.limits.idleTimeout))
    case .head: schedule(shard.monotonicMilliseconds + UInt64(shard.limits.headTimeout))
    case .body: schedule(shard.monotonicMilliseconds + UInt64(shard.limits.bodyTimeout))
    }
  }

  /// When the connection times out, in monotonic milliseconds; nil while it is waiting only for the server.
  func deadline(_ connection: UnsafeMutablePointer<Connection>, _ shard: borrowing Shard) -> UInt64? {
    let state = connection.pointee.state
    if state == .closing || state == .free { return nil }
    if state == .draining { return connection.pointee.phaseStart + UInt64(shard.limits.lingerTimeout) }
    if connection.pointee.output.inFlight != nil {
      return connection.pointee.sendStart + UInt64(shard.limits.sendTimeout)
    }
    if connection.pointee.output.gaps > 0 { return nil }
    switch connection.pointee.phase {
    case .idle: return connection.pointee.activity + UInt64(shard.limits.idleTimeout)
    case .head:
      // A frame may be much longer than an HTTP head. While bytes keep arriving it gets proportionally more time.
      let (start, timeout) = (connection.pointee.phaseStart, UInt64(shard.limits.headTimeout))
      let heads = connection.pointee.peer == nil ? 0 : UInt64(connection.pointee.input.count / shard.limits.head)
      return min(start + heads * timeout, max(start, connection.pointee.activity)) + timeout
    case .body: return connection.pointee.activity + UInt64(shard.limits.bodyTimeout)
    }
  }

  /// Checks whether the client of a connection with pending requests is still connected. Returns whether to check
  /// again: pipelined requests may become pending later, and a paused connection does not report EOF.
  mutating func probe(_ connection: UnsafeMutablePointer<Connection>, _ shard: inout Shard) -> Bool {
    guard connection.pointee.state == .open, connection.pointee.output.gaps > 0,
      connection.pointee.hasHungUp || connection.pointee.isPaused
    else { return false }
    let id = connection.pointee.id
    if connection.pointee.hasHungUp { hangUps.append(id) } else { shard.effects.append(.probe(id)) }
    return true
  }
}
