import Wire

// `POST /v1/batch` with `"atomic":true`: the operations travel as one, to the owner of their map's partition.
extension Core {
  /// Makes one operation of all, which were read, and at least one.
  mutating func serveAtomicBatch(
    _ items: [BatchItem], _ terms: BatchTerms, _ entry: BatchEntry
  ) throws(Problem) {
    guard shard.cluster.permits(.atomicBatches) else { throw .needs(.atomicBatches) }
    let first = items[0].operation.key
    let map = UnsafeRawBufferPointer(start: first.map, count: first.mapCount)
    var body: [UInt8] = []
    for (place, item) in items.enumerated() {
      if let problem = item.problem {
        throw shard.turn.problem(problem, inOperation: place)
      }
      let key = item.operation.key
      guard key.isAtomic, UnsafeRawBufferPointer(start: key.map, count: key.mapCount).elementsEqual(map) else {
        throw .notAtomic
      }
      guard item.operation.concern == .majority, item.operation.options.readLevel == .local else {
        throw Problem(.invalid, "An atomic batch has one w for all its operations: say it in the query.")
      }
      append(item.operation, to: &body)
    }
    var operation = Operation(kind: .batch, key: first)
    operation.hasOptions = true
    operation.options.concern = terms.concern
    operation.options.timeout = terms.timeout
    operation.options.idempotencyKey = terms.idempotencyKey
    let gather = Gather(entry, kind: .batch, expected: 1)
    gather.isAtomic = true
    body.withUnsafeBytes { bytes in
      operation.body = bytes
      Fingerprint.assign(to: &operation)
      run(BatchItem(operation: operation), 0, gather, (0..<shard.coreCount).map { shard.isOverloaded($0) })
    }
    if shard.cluster.routes.isRouted {
      for item in items where item.operation.kind.isWrite { noteRelayed(entry.connection, item.operation.key.hash) }
    }
    finishIfDone(gather)
  }

  /// Appends an operation as in a REQUEST, without its map's name.
  private func append(_ operation: Operation, to body: inout [UInt8]) {
    var operation = operation
    let key = operation.key
    operation.key = KeyRef(map: key.key, mapCount: 0, key: key.key, keyCount: key.keyCount, hash: 0)
    withUnsafePointer(to: operation) { operation in
      let form = RequestForm(operation)
      let start = body.count
      body.append(contentsOf: repeatElement(0, count: form.room))
      body.withUnsafeMutableBytes { form.write(to: $0.baseAddress! + start) }
    }
  }

  /// Notes what became of an atomic batch.
  mutating func noteAtomic(_ result: OperationResult, _ gather: Gather) {
    guard !result.status.isError else {
      let isFixed = !result.problem.message.isEmpty
      gather.failure = (result.status, isFixed ? [] : [UInt8](result.value), result.problem)
      return
    }
    gather.text = [UInt8](result.value)
    gather.partBytes = gather.text.count
    connections.collectedBytes += gather.partBytes
  }
}
