import Wire

// `POST /v1/batch` with `"atomic":true`: the operations travel as one, to the owner of their map's partition.
extension Core {
  /// Makes one operation of all, which were read, and at least one.
  mutating func serveAtomicBatch(
    _ items: [BatchItem], _ terms: BatchTerms, _ entry: BatchEntry
  ) throws(Problem) {
    guard cluster.permits(.atomicBatches) else { throw .needs(.atomicBatches) }
    let first = items[0].operation.key
    let map = UnsafeRawBufferPointer(start: first.map, count: first.mapCount)
    var body: [UInt8] = []
    for (place, item) in items.enumerated() {
      if let problem = item.problem {
        turn.problemText = Array("Nothing was changed. operations[\(place)]: ".utf8) + Outcome(problem).sentence
        throw Problem(problem.status, "")
      }
      let key = item.operation.key
      guard key.isAtomic, UnsafeRawBufferPointer(start: key.map, count: key.mapCount).elementsEqual(map) else {
        throw .notAtomic
      }
      guard item.operation.concern == .majority, item.operation.options.readLevel == .local else {
        throw Problem(400, "An atomic batch has one w for all its operations: say it in the query.")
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
      fingerprint(&operation)
      run(BatchItem(operation: operation), 0, gather, (0..<coreCount).map { isOverloaded($0) })
    }
    if cluster.routes.isRouted {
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
  mutating func noteAtomic(_ outcome: Outcome, _ gather: Gather) {
    guard outcome.status < 400 else {
      let isFixed = outcome.problem.detail.utf8CodeUnitCount > 0
      gather.failure = (outcome.status, isFixed ? [] : [UInt8](outcome.value), outcome.problem)
      return
    }
    gather.text = [UInt8](outcome.value)
    gather.partBytes = gather.text.count
    connections.collectedBytes += gather.partBytes
  }
}
