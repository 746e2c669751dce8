import Basics

// The memory that connections hold. See the article on buffers.
extension Connections {
  /// This core's part of the transit account.
  var transitBytes: Int { memory.buffers.bytes &+ queuedBytes }

  /// Whether so much has changed that the ledger must know before the next periodic report.
  @inline(__always) func isReportDue(_ store: borrowing Store) -> Bool {
    let pinned: Int = store.removed.pages &<< PageAllocator.pageShift
    let changes: Int = (transitBytes ^ memory.reported[.transit]) | (unstoredBytes ^ memory.reported.unstored)
    return changes | (pinned ^ memory.reported.pinned) >= CoreLedger.granularity
  }

  /// Adds the connections' memory to that of the rest of the core, reports it, and applies the new limits.
  mutating func report(adding others: MemoryUsage, _ shard: borrowing Shard) {
    var usage: MemoryUsage = others
    usage[.transit] = transitBytes & -CoreLedger.granularity
    usage.unstored = unstoredBytes & -CoreLedger.granularity
    usage[.output] = chunks.footprint
    usage[.input] = inputBytes
    usage[.clients] += high * MemoryLayout<Connection>.stride
    memory.report(usage)
    updatePipelines()
    if usage[.transit] > 0 { schedule(shard.monotonicMilliseconds + Limits.stallTimeout) }
  }

  /// Updates `inputBytes` after a connection's input has changed. An incomplete frame counts as in transit.
  @inline(never)
  mutating func countInput(_ connection: UnsafeMutablePointer<Connection>) {
    var bytes: Int = max(0, connection.pointee.input.count - (connection.pointee.peer?.pointee.reservation.used ?? 0))
    if connection.pointee.client == .http {
      bytes += connection.pointee.input.slack + (connection.pointee.body?.pointee.collected.slack ?? 0)
    }
    inputBytes += bytes - exchange(&connection.pointee.countedInput, with: bytes)
  }

  /// Frees the input of a connection that takes no further requests.
  mutating func discardInput(_ connection: UnsafeMutablePointer<Connection>) {
    connection.pointee.input.removeAll()
    inputBytes -= exchange(&connection.pointee.countedInput, with: 0)
  }

  /// Whether the node may keep another buffer of this size. Small ones have other bounds, and the last large one may
  /// exceed the limit.
  func admits(_ count: Int) -> Bool {
    count <= memory.capacity && (count <= Limits.largeValue || isBelow(percent: 100))
  }

  /// Whether a response of this size may be built in memory. Small ones always may: `Limits.unsentBytes` bounds them.
  func hasCapacity(forResponse count: Int) -> Bool {
    count <= Limits.largeValue || memory.capacity > 0 && isBelow(percent: 100)
  }

  /// Whether the node holds less than this part of its limit.
  func isBelow(percent: Int) -> Bool {
    memory.inspect { ($0.usage[.transit] + transitBytes - memory.reported[.transit]) * 100 < $0.transitLimit * percent }
  }

  /// Whether closing a stalled connection would relieve a shortage.
  func relieves(_ shortage: BufferShortage, _ connection: UnsafeMutablePointer<Connection>) -> Bool {
    guard let chunk = connection.pointee.output.inFlight else {
      return shortage.isHeapShort || shortage.areUploadsWaiting
    }
    // Nothing tells where a stream's value is.
    if connection.pointee.stream != 0 { return shortage.isHeapShort || shortage.isStoreShort }
    return chunk.pointee.pin.kind == .segment ? shortage.isStoreShort : shortage.isHeapShort
  }

  /// Whether a connection that is sending a chunk may hold much memory. A stream sends a large value in small pieces.
  func holdsOutput(_ connection: UnsafeMutablePointer<Connection>, _ chunk: UnsafeMutablePointer<Chunk>) -> Bool {
    connection.pointee.stream != 0 || connection.pointee.output.unsent &+ chunk.pointee.tailCount > Limits.largeValue
  }

  /// Since when (monotonic milliseconds) a client has made no progress with a request or response that occupies a
  /// buffer; nil if it has none.
  func stalledSince(_ connection: UnsafeMutablePointer<Connection>) -> UInt64? {
    guard connection.pointee.state == .open, connection.pointee.peer?.pointee.isOfNode != true else { return nil }
    if let chunk = connection.pointee.output.inFlight {
      return connection.pointee.isSendAwaited && holdsOutput(connection, chunk) ? connection.pointee.sendStart : nil
    }
    guard connection.pointee.output.isEmpty, connection.pointee.output.gaps == 0, !connection.pointee.isBlocked
    else { return nil }
    let collected = connection.pointee.body?.pointee.collected.count ?? connection.pointee.input.count
    guard connection.pointee.phase != .idle, max(connection.pointee.grantedBytes, collected) > Limits.smallBody else {
      return nil
    }
    return max(connection.pointee.activity, connection.pointee.phaseStart)
  }
}
