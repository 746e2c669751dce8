import Basics

/// A core's share in the node's limit on bytes in transit: bodies, responses and jobs on the heap. See the article on
/// buffers.
struct TransitBudget {
  /// Bytes of jobs and of operations that wait for an owner, as of the last turn.
  fileprivate var queuedBytes: Int = 0
  /// What the ledger knows of this core.
  fileprivate var published: (held: Int, pinned: Int) = (0, 0)

  /// Smaller changes are not published, so that ordinary requests take no lock.
  static var granularity: Int { 64 << 10 }
}

extension Connections {
  private var heldBytes: Int { collectedBytes &+ transit.queuedBytes }

  /// Tells the ledger what this core holds at the end of a turn.
  @inline(__always)
  mutating func publishTransit(queuedBytes: Int, _ shard: borrowing Shard) {
    transit.queuedBytes = queuedBytes
    let held: Int = heldBytes & -TransitBudget.granularity
    let pinned: Int = (shard.store.pinnedDeadPages &<< PageAllocator.pageShift) & -TransitBudget.granularity
    if held != transit.published.held || pinned != transit.published.pinned { publish(held, pinned: pinned, shard) }
  }

  @inline(never)
  private mutating func publish(_ held: Int, pinned: Int, _ shard: borrowing Shard) {
    let old = exchange(&transit.published, with: (held, pinned))
    budget.noteFreeMemory(of: shard.store)
    budget.adjustTransit(held: held - old.held, pinned: pinned - old.pinned)
    if held > 0 { schedule(shard.monotonicMilliseconds + Limits.stallTimeout) }
  }

  /// Whether the node may keep another buffer of this size. Small ones have other bounds, and the last large one may
  /// exceed the limit.
  func admits(_ count: Int, _ limits: borrowing Limits) -> Bool {
    collectedBytes + count <= limits.collectedBytes && (count <= Limits.largeValue || isBelow(percent: 100))
  }

  /// Whether the node holds less than this part of its limit.
  func isBelow(percent: Int) -> Bool {
    budget.inspect { ($0.heldBytes + heldBytes - transit.published.held) * 100 < $0.heldLimit * percent }
  }

  mutating func shortage(_ shard: borrowing Shard) -> BufferShortage {
    budget.noteFreeMemory(of: shard.store)
    return budget.inspect(\.shortage)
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
    let reserved = connection.pointee.body?.pointee.reserved ?? connection.pointee.peer?.pointee.reserved ?? 0
    let collected = connection.pointee.body?.pointee.collected.count ?? connection.pointee.input.count
    guard connection.pointee.phase != .idle, max(reserved, collected) > Limits.smallBody else { return nil }
    return max(connection.pointee.activity, connection.pointee.phaseStart)
  }
}
