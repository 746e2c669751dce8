import Basics

/// Back-pressure that bounds the responses of all connections of a core together.
///
/// Limits per connection do not: a thousand slow clients may each have a megabyte of output, or a batch's response.
struct BufferBudget {
  /// Chunks in use beyond which each connection is limited to an equal part of them.
  var chunkLimit = Int.max
  /// Bytes that are set aside for the results of batches in progress.
  var reserved = 0
  /// Bytes of `Connections.collectedBytes` that are request bodies. They cannot shrink while their requests wait.
  var bodyBytes = 0
  /// Connections whose next request is a batch that waits for memory, oldest first; each is listed once.
  fileprivate var waiting: [ConnectionID] = []
  /// When each of them is refused (monotonic milliseconds), by the connection's index.
  fileprivate var deadlines: [UInt32: UInt64] = [:]
  /// The connection whose turn it is.
  fileprivate var admitted: ConnectionID?

  /// Whether any batch waits.
  var isContended: Bool { !waiting.isEmpty }

  /// Bytes for responses outside `--memory`.
  static func allowance(_ configuration: CoreConfiguration) -> Int {
    Limits.responseBytes / configuration.count + configuration.memoryLimit / 64
  }
}

extension Connections {
  /// Whether output takes so much memory that connections must not pipeline deeply.
  @inline(__always) var isShortOfChunks: Bool { chunks.used > budget.chunkLimit }

  /// Whether a connection with so many pending responses and unsent bytes has its equal part of the chunks.
  @inline(never) func hasShareOfChunks(gaps: Int, unsent: Int) -> Bool {
    gaps + unsent / (Chunk.pageCount / 2) >= max(Limits.throttledChunks, budget.chunkLimit / max(1, open))
  }

  /// Responses may also use a part of the memory that data does not need yet.
  private func hasMemoryForBatch(_ shard: borrowing Shard) -> Bool {
    let free = max(0, shard.store.freePages - shard.store.idlePages) << PageAllocator.pageShift
    return collectedBytes - budget.bodyBytes + budget.reserved < BufferBudget.allowance(shard.configuration) + free / 8
  }

  /// Whether a batch that arrives now has to wait.
  @inline(__always) func delaysBatches(_ shard: borrowing Shard) -> Bool {
    budget.isContended || collectedBytes &+ budget.reserved > 0 && !hasMemoryForBatch(shard)
  }

  /// Blocks a connection until its batch may run. Returns false if it may run now.
  mutating func delayBatch(_ connection: UnsafeMutablePointer<Connection>, _ shard: inout Shard) -> Bool {
    let id = connection.pointee.id
    guard budget.admitted != id || !hasMemoryForBatch(shard) else { return false }
    if budget.deadlines[id.index] == nil {
      budget.deadlines[id.index] = shard.monotonicMilliseconds + UInt64(shard.limits.bodyTimeout / 2)
      budget.waiting.append(id)
    }
    if connection.pointee.body == nil { enter(connection, .idle, &shard) }
    block(connection, &shard)
    return true
  }

  /// Forgets a connection that has closed.
  mutating func cancelBatch(_ id: ConnectionID) {
    if budget.deadlines.removeValue(forKey: id.index) != nil { budget.waiting.removeAll { $0 == id } }
  }

  /// The next waiting connection, if there is memory for its batch or it has waited too long. The former is unblocked.
  mutating func takeDelayedBatch(_ shard: inout Shard) -> (connection: UnsafeMutablePointer<Connection>, isLate: Bool)?
  {
    budget.admitted = nil
    guard let id = budget.waiting.first, let deadline = budget.deadlines[id.index] else { return nil }
    let hasMemory = hasMemoryForBatch(shard)
    guard hasMemory || shard.monotonicMilliseconds >= deadline else {
      schedule(min(deadline, shard.monotonicMilliseconds + 250))
      return nil
    }
    budget.waiting.removeFirst()
    budget.deadlines[id.index] = nil
    let connection = slots + Int(id.index)
    if hasMemory {
      budget.admitted = id
      unblock(connection, &shard)
    }
    return (connection, !hasMemory)
  }
}
