import Basics

// Connections with much input or output take turns, so that they do not delay a client with a single request.
extension Connections {
  /// Input of this size is a few requests, which cost less to execute than to keep.
  static var smallInput: Int { 512 }
  /// A client's send up to the first size never waits for its turn, and one of the second size always does.
  static var smallSend: Int { 4 << 10 }
  static var largeSend: Int { 128 << 10 }
  /// The bytes that take as long to copy as the rest of a send.
  private static var sendOverhead: Int { 8 << 10 }
  /// Bytes of large values that the kernel copies for clients in one turn, in each direction.
  static var copyBudget: Int { 1 << 20 }

  /// Leaves a client's input to a later turn, unless it is small. Returns whether parsing has to stop.
  ///
  /// The socket is not paused until much input has gathered (see `boundInput`), since the wait is short.
  @inline(never)
  mutating func park(_ connection: UnsafeMutablePointer<Connection>, unparsed: Int, _ shard: borrowing Shard) -> Bool {
    guard unparsed > Self.smallInput, connection.pointee.peer?.pointee.isOfNode != true, !shard.isShuttingDown,
      connection.pointee.body?.pointee.staged == nil
    else { return false }
    if !connection.pointee.isQueued { parked.append(connection.pointee.id) }
    (connection.pointee.isBlocked, connection.pointee.isQueued, hasTurnsDue) = (true, true, true)
    return true
  }

  /// Removes the parked connection whose turn has come.
  mutating func takeParked() -> ConnectionID? {
    var waiting: ParkedConnections = exchange(&parked, with: ParkedConnections())
    defer { parked = waiting }
    return waiting.next(bursts) { find($0)?.pointee.isBursty == true }
  }

  /// Blocks a connection that is backed up, or parks it if the turn's budget is spent. Returns whether it did either.
  @inline(__always)
  mutating func mustStop(_ connection: UnsafeMutablePointer<Connection>, unparsed: Int, _ shard: inout Shard) -> Bool {
    guard isBackedUp(connection, shard) else {
      return shard.turn.inputBudget.isSpent && park(connection, unparsed: unparsed, shard)
    }
    block(connection, &shard)
    return true
  }

  /// Queues a client for `startLargeSends` if it has much output, or if others have used up this turn's `budget`. It
  /// stays dirty meanwhile, and so is queued only once.
  @inline(never)
  mutating func queueSend(_ connection: UnsafeMutablePointer<Connection>, _ budget: inout Int) -> Bool {
    guard connection.pointee.peer?.pointee.isOfNode != true else { return false }
    if connection.pointee.output.unsent < Self.largeSend, budget > 0 {
      budget -= connection.pointee.output.unsent + Self.sendOverhead
      return false
    }
    (connection.pointee.isDirty, hasTurnsDue) = (true, true)
    largeSends.append(connection.pointee.id)
    return true
  }

  /// Queues a stream that has ended, unless it is the only one. Returns whether it did.
  mutating func defersClosing(_ id: ConnectionID) -> Bool {
    (endedStreams, hasTurnsDue) = (endedStreams + 1, true)
    guard endedStreams > 1 || !closing.isEmpty else { return false }
    closing.append(id)
    return true
  }

  /// The streams to close in this turn. While more keep ending, other clients' requests are queued behind those in
  /// the kernel, so reading comes first.
  mutating func takeClosingStreams() -> [ConnectionID] {
    let ended: Int = exchange(&endedStreams, with: 0)
    let count: Int = ended > 1 && closing.count < capacity / 4 ? 1 : 16 + ended
    defer { closing = closing.dropFirst(count) }
    return Array(closing.prefix(count))
  }

  /// Flushes the next clients with much output. The kernel copies their bytes on this thread.
  @inline(never)
  mutating func startLargeSends(_ shard: inout Shard) {
    var left: Int = Self.copyBudget
    while left > 0, let id: ConnectionID = largeSends.popFirst() {
      guard let connection = find(id), connection.pointee.state == .open else { continue }
      connection.pointee.isDirty = false
      let before: Int = connection.pointee.output.unsent
      flush(connection, &shard)
      if case let sent = before - connection.pointee.output.unsent, sent > 0 { left -= sent + Self.sendOverhead }
    }
    hasTurnsDue = parked.isDue(bursts) || !largeSends.isEmpty || !closing.isEmpty
  }
}
