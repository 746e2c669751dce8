import Wire

// An append under an idempotency key is stored once, however often it is sent. So the node that a client asked repeats
// it by itself where its owner changes, or can't be reached, or doesn't hear of enough nodes in time: until the
// client's time is over, or the client is gone. That is how a message waits for a node that is yet to join.
extension Core {
  /// Milliseconds that one attempt waits for other nodes at most, and between two of them.
  private static var attempt: UInt64 { 10_000 }
  private static var pause: UInt64 { 50 }

  /// Notes what is needed to repeat an append. One that waits for more nodes than a majority has all the time there is,
  /// and gets a key if it has none.
  mutating func makeRepeatable(_ operation: UnsafeMutablePointer<Operation>, _ gather: Gather) {
    let concern = operation.pointee.options.concern
    let isPatient = concern != .majority && concern != .one
    if isPatient, operation.pointee.options.idempotencyKey.isEmpty {
      let drawn = shard.turn.chance.drawID()
      operation.pointee.options.idempotencyKey = shard.turn.scratch.copy(
        Array("\(UniqueID(high: drawn.high, low: drawn.low))".utf8))
    }
    guard !operation.pointee.options.idempotencyKey.isEmpty, shard.cluster.view != nil else { return }
    let asked = UInt64(operation.pointee.options.timeout)
    let patience = asked > 0 ? asked : isPatient ? .max / 2 : UInt64(limits.writeTimeout)
    gather.deadline = monotonicMilliseconds + patience
    operation.pointee.options.timeout = UInt32(min(patience, Core.attempt))
    let form = RequestForm(operation)
    gather.repetition = [UInt8](unsafeUninitializedCapacity: form.room) { room, count in
      form.write(to: room.baseAddress!)
      count = form.room
    }
  }

  /// Whether an append that wasn't confirmed is repeated. Without a majority there is nobody to repeat it to.
  private func canRepeat(_ gather: Gather) -> Bool {
    guard let connection = connections.find(gather.connection) else { return false }
    if connection.pointee.hasHungUp {
      gather.deadline = min(gather.deadline, gather.entry.started / 1_000_000 + limits.waitAfterHangUp)
    }
    return !gather.repetition.isEmpty && monotonicMilliseconds < gather.deadline && shard.cluster.hasLease
      && !isShuttingDown
  }

  /// Has it repeated in a moment, if it may be.
  mutating func repeatLater(_ gather: Gather) {
    guard canRepeat(gather) else { return }
    register(gather)
    gather.expected = 1
    resources.repetitions.append(gather)
    resources.nextRepetition = min(resources.nextRepetition, monotonic + Core.pause * 1_000_000)
  }

  /// Sends those again whose time has come.
  mutating func repeatAppends() {
    resources.nextRepetition = .max
    let all = resources.repetitions
    resources.repetitions = []
    for gather in all {
      guard canRepeat(gather) else {
        gather.expected = 0
        finishIfDone(gather)
        continue
      }
      let left = gather.deadline - monotonicMilliseconds
      gather.repetition.withUnsafeBytes { bytes in
        let operation = frames.operations
        let view = OperationView(bytes.baseAddress!)
        do {
          try keyspace.decodeKey(
            view, view.record, valueCount: view.record.length - view.record.valueStart, keepsKey: true, into: operation,
            shard)
          try keyspace.decodeOptions(view, view.record, operation, &shard)
        } catch {
          return
        }
        operation.pointee.options.timeout = UInt32(min(left, Core.attempt))
        submit(operation, gather)
      }
      shard.turn.scratch.reset()
    }
  }
}
