import Basics
import ServerWire
import Wire

// Values that follow their frame: received straight into an extent of a log, committed when their record's checksum
// fits.
extension Core {
  /// Starts to receive the value behind a verified frame. A put that can't succeed is answered when its value has gone
  /// by, since the connection's other requests shall not suffer for it. Returns false if the frame waits for eviction.
  mutating func beginLongValue(
    _ frame: FrameView, _ connection: UnsafeMutablePointer<Connection>, _ peer: UnsafeMutablePointer<PeerState>
  ) -> Bool {
    runBatch()
    let view = OperationView(frame.base + FrameLayout.headCount)
    let count = view.record.length - view.record.valueStart
    guard count <= limits.value else {
      refuse(connection, .tooLong)
      return true
    }
    var (staged, collected, problem): (StagedValue?, UnsafeMutableRawBufferPointer?, Problem?)
    do throws(Problem) {
      let operation = frames.operations  // the batch is empty, so its first slot is free to try the operation out
      try keyspace.decodeKey(view, view.record, valueCount: 0, keepsKey: frame.isForwarded, into: operation, shard)
      try connections.access.check(
        operation.pointee.kind, view.record.map, connection, peer, key: view.record.key, body: nil)
      if view.operation == .put {
        let timeout: UInt32 = view.concern?.timeout ?? 0
        let isStored: Bool = !shard.partitions.isEmpty
        if !isStored, try connections.mustWait(connection, forValue: count, timeout: timeout, &shard) { return false }
        if try connections.mustWait(connection, toStore: count, timeout: timeout, &shard) { return false }
        guard view.idempotencyKey.count <= limits.idempotencyKey else { throw Problem.idempotencyKeyTooLong }
        if peer.pointee.isOfNode || !connections.mustCollect(count, shard) { staged = try stage(operation, count) }
        if staged == nil, try connections.mustWait(connection, forValue: count, timeout: timeout, &shard) {
          return false
        }
      }
      if staged == nil {
        let extra = view.operation == .restoreLog ? LogPiece.maximumExtra : 0
        collected = try collect(count, atMost: limits.editedValue + extra)
      }
    } catch {
      problem = error
    }
    let copy = UnsafeMutableRawPointer.allocate(byteCount: frame.length, alignment: 16)
    copy.copyMemory(from: frame.base, byteCount: frame.length)
    let long = UnsafeMutablePointer<LongValue>.allocate(capacity: 1)
    long.initialize(
      to: LongValue(
        frame: copy, staged: staged, collected: collected, problem: problem, remaining: count, started: monotonic))
    connections.memory.takeGrant(in: .bodies, for: .connection(connection.pointee.id), into: &long.pointee.reservation)
    peer.pointee.long = long
    if count == 0 { finishLongValue(connection, peer, long) }
    return true
  }

  private mutating func stage(_ operation: UnsafePointer<Operation>, _ count: Int) throws(Problem) -> StagedValue? {
    do {
      return try shard.store.stage(
        operation.pointee.key, valueCapacity: count, contentType: operation.pointee.contentType, time: wall)
    } catch {
      try shard.checkWait(after: error, staging: count)
      return nil
    }
  }

  /// Memory for a value that an edit reads, or that waits for eviction.
  private mutating func collect(_ count: Int, atMost limit: Int) throws(Problem) -> UnsafeMutableRawBufferPointer {
    guard count <= limit else { throw .editTooLarge }
    guard connections.admits(count) else { throw .overloaded }
    return connections.memory.allocate(count)
  }

  /// Takes bytes of the value and returns how many.
  mutating func receiveLongValue(
    _ connection: UnsafeMutablePointer<Connection>, _ peer: UnsafeMutablePointer<PeerState>,
    _ bytes: UnsafeRawPointer, _ count: Int
  ) -> Int {
    let long = peer.pointee.long!
    let used = min(count, long.pointee.remaining)
    if long.pointee.staged != nil {
      long.pointee.staged!.take(bytes, used)
    } else if let collected = long.pointee.collected?.baseAddress {
      (collected + long.pointee.filled).copyMemory(from: bytes, byteCount: used)
      long.pointee.filled += used
    }
    long.pointee.remaining -= used
    if long.pointee.remaining == 0 { finishLongValue(connection, peer, long) }
    return used
  }

  /// The value is whole: executes the put if the record's checksum fits.
  private mutating func finishLongValue(
    _ connection: UnsafeMutablePointer<Connection>, _ peer: UnsafeMutablePointer<PeerState>,
    _ long: UnsafeMutablePointer<LongValue>
  ) {
    runBatch()  // operations of other connections may have filled it
    connections.enter(connection, .idle, &shard)
    let frame = FrameView(long.pointee.frame)
    let view = OperationView(frame.base + FrameLayout.headCount)
    let record = view.record
    let collected = UnsafeRawBufferPointer(start: long.pointee.collected?.baseAddress, count: long.pointee.filled)
    if long.pointee.problem == nil {
      let hash = long.pointee.staged?.valueHash ?? xxh3(collected.baseAddress, count: collected.count, seed: 0)
      guard record.checksum == RecordLayout.checksum(record.base, valueStart: record.valueStart, valueHash: hash)
      else { return refuse(connection, .badChecksum) }
    }
    let staged = long.pointee.staged
    long.pointee.staged = nil  // the operation's now
    let entry = FrameEntry(
      connection: connection, id: frame.id, index: 0, answer: view.answer, core: 0,
      operationsBefore: peer.pointee.operations)
    if long.pointee.problem == nil {
      add(staged, collected, view, entry, isRelayed: frame.isForwarded)
    } else {
      frames.operations.pointee.kind = OperationKind(view.operation)
      refuse(operation: frames.operations, entry, long.pointee.problem!)
    }
    runBatch()
    peer.pointee.hasAck = view.answer == .ack
    finishRequest(frame.id, operations: 1, connection, peer)
    abandonLongValue(connection, peer)
  }

  private mutating func add(
    _ staged: StagedValue?, _ collected: UnsafeRawBufferPointer, _ view: OperationView, _ entry: FrameEntry,
    isRelayed: Bool
  ) {
    let operation = frames.operations
    do throws(Problem) {
      try keyspace.decodeKey(view, view.record, valueCount: 0, keepsKey: isRelayed, into: operation, shard)
      let connection = entry.connection
      try connections.access.check(
        operation.pointee.kind, view.record.map, connection, connection.pointee.peer!, key: view.record.key,
        body: collected)
      if let staged, staged.hash != operation.pointee.key.hash { throw .mapChanged }
      operation.pointee.isRelayed = isRelayed
      if isRelayed { operation.pointee.source = slot(of: entry.connection.pointee.peer!) }
      operation.pointee.staged = staged
      if staged == nil { operation.pointee.body = collected }
      if view.conditions != 0 || view.record.hasExpiry {
        try keyspace.decodeOptions(view, view.record, operation, &shard)
      }
      if !isRelayed { try operation.pointee.validate() }
    } catch {
      if let staged { shard.discard(staged) }
      return refuse(operation: operation, entry, error)
    }
    frames.entries.initialize(to: entry)
    joinFrameBatch(operation, frames.entries)
  }

  /// Gives up a value that will not be stored, or the rest of one that was.
  mutating func abandonLongValue(
    _ connection: UnsafeMutablePointer<Connection>, _ peer: UnsafeMutablePointer<PeerState>
  ) {
    guard let long = peer.pointee.long else { return }
    peer.pointee.long = nil
    if let staged = long.pointee.staged { connections.discard(staged, of: connection, &shard) }
    if let collected = long.pointee.collected { connections.memory.free(UnsafeRawBufferPointer(collected)) }
    connections.memory.release(&long.pointee.reservation)
    long.pointee.frame.deallocate()
    long.deinitialize(count: 1)
    long.deallocate()
  }
}
