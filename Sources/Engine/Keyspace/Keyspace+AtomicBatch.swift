import Basics
import Topology
import Wire

// Atomic batches, executed at the owner of the map's partition. A dry run evaluates each operation as if the earlier
// ones had been applied; the final state of the keys is then written as one run of records. A failed batch therefore
// changes nothing.
extension Keyspace {
  /// Executes the operations in the body of `operation`, or none of them. The value of the result is the JSON array of
  /// their results.
  @inline(never)
  mutating func executeAtomically(_ operation: UnsafePointer<Operation>, _ shard: inout Shard) -> OperationResult {
    guard shard.cluster.permits(.atomicBatches) else { return OperationResult(.needs(.atomicBatches)) }
    guard operation.pointee.key.isAtomic else { return OperationResult(.notAtomic) }
    guard !operation.pointee.hasOptions || operation.pointee.options.suitsBatch else {
      return OperationResult(.badBatch)
    }
    guard let count = OperationView.count(in: operation.pointee.body), count > 0 else {
      return OperationResult(.badBatch)
    }
    guard count <= shard.limits.batchOperations else { return OperationResult(.tooManyOperations) }
    let partition = operation.pointee.key.partition
    // Freeing memory may evict records that the dry run read, so the dry run is repeated afterwards.
    for _ in 0..<4 {
      var batch = AtomicBatch(partition)
      if let failure = dryRun(operation, &batch, &shard) { return failure }
      let space = batch.room(map: operation.pointee.key.mapCount)
      guard space.bytes <= AtomicBatch.maximumBytes else { return OperationResult(.batchTooLarge) }
      do throws(StoreError) {
        let claim =
          batch.hasValues
          ? try shard.store.admit(
            space.claim, operation.pointee.key, growth: space.growth, mayAddData: operation.pointee.mayAddData)
          : .removal
        guard shard.store.hasRoom(space, in: partition) else {
          try shard.store.reserve(space, in: partition, for: claim, time: shard.wall)
          continue
        }
      } catch {
        return OperationResult(Problem(error))
      }
      batch.place(from: shard.store.nextOffset(of: partition), in: shard.store.epoch(of: partition))
      guard let text = answer(batch, operation, shard) else { return OperationResult(.atomicAnswerTooLarge) }
      return write(batch, text, &shard)
    }
    return OperationResult(.full)
  }

  // MARK: Dry run

  /// Evaluates each operation without writing. Returns the batch's result if one fails, otherwise nil.
  private mutating func dryRun(_ batch: UnsafePointer<Operation>, _ state: inout AtomicBatch, _ shard: inout Shard)
    -> OperationResult?
  {
    let map = UnsafeRawBufferPointer(start: batch.pointee.key.map, count: batch.pointee.key.mapCount)
    return withUnsafeTemporaryAllocation(of: Operation.self, capacity: 1) { buffer in
      let operation = buffer.baseAddress!
      operation.initialize(to: Operation(kind: .get, key: batch.pointee.key))
      var rest = batch.pointee.body
      while rest.count > 0 {
        let view = OperationView(rest.baseAddress!)
        do throws(Problem) {
          try read(view, map, into: operation, &shard)
          var step = try dryRun(one: operation, &state, &shard)
          step.changes = state.keys[step.key].changes
          state.results.append(step)
        } catch {
          return OperationResult(shard.turn.problem(error, inOperation: state.results.count))
        }
        rest = UnsafeRawBufferPointer(rebasing: rest[FrameLayout.padded(view.length)...])
      }
      return nil
    }
  }

  private mutating func read(
    _ view: OperationView, _ map: UnsafeRawBufferPointer, into operation: UnsafeMutablePointer<Operation>,
    _ shard: inout Shard
  ) throws(Problem) {
    let record = view.record
    let known =
      OperationLayout.revisionCondition | OperationLayout.matchCondition | OperationLayout.noneMatchCondition
      | OperationLayout.boundsCondition
    switch view.operation {
    case .get, .put, .delete, .increment: break
    default: throw .badBatch
    }
    guard record.mapCount == 0, view.conditions & ~known == 0 else { throw .badBatch }
    try decodeKey(view, record, valueCount: record.length - record.valueStart, keepsKey: true, into: operation, shard)
    operation.pointee.key = KeyRef(map: map, key: record.key)
    if view.conditions != 0 || record.hasExpiry || view.operation.isIncrement {
      try decodeOptions(view, record, operation, &shard)
      try operation.pointee.validate()
    }
  }

  private mutating func dryRun(
    one operation: UnsafeMutablePointer<Operation>, _ batch: inout AtomicBatch, _ shard: inout Shard
  ) throws(Problem) -> AtomicBatch.Result {
    let index = batch.place(of: operation.pointee.key) { self.lookUp($0, shard) }
    if operation.pointee.hasOptions,
      let failure = operation.pointee.options.checkConditions(against: batch.keys[index].revision)
    {
      throw failure.problem
    }
    let isNew = !batch.keys[index].exists
    switch operation.pointee.kind {
    case .get:
      if isNew { return AtomicBatch.Result(.notFound, index) }
      return AtomicBatch.Result(.ok, index, batch.keys[index].value, isRead: true)
    case .delete:
      if isNew { return AtomicBatch.Result(.notFound, index) }
      batch.keys[index].remove()
      return AtomicBatch.Result(.noContent, index)
    case .put:
      let expiry = expiry(of: operation, replacing: isNew ? nil : batch.keys[index].expiry, shard)
      batch.keys[index].set(operation.pointee.body, operation.pointee.contentType, expiry)
      return AtomicBatch.Result(isNew ? .created : .ok, index)
    default:
      guard let number = isNew ? 0 : Text.parseSigned(batch.keys[index].value.bytes) else { throw .notANumber }
      let value = try sum(number, operation, &shard)
      let old = isNew ? nil : batch.keys[index].expiry
      var type = isNew ? RecordContentType(code: ContentType.plainText) : batch.keys[index].contentType
      // The literal may point into the log, which is about to be written.
      if let literal = type.literal, type.literalCount > 0 {
        let bytes = UnsafeRawBufferPointer(start: literal, count: Int(type.literalCount))
        type = RecordContentType(literal: shard.turn.scratch.copy([UInt8](bytes)))
      }
      batch.keys[index].set(value, type, expiry(of: operation, replacing: old, shard))
      return AtomicBatch.Result(isNew ? .created : .ok, index, value)
    }
  }

  // MARK: Writing

  /// Encodes the results as JSON. Returns nil if they exceed the size limit.
  private func answer(_ batch: AtomicBatch, _ operation: UnsafePointer<Operation>, _ shard: borrowing Shard) -> [UInt8]?
  {
    // Replicated results have a lower size limit; see `Replicator.replicateResult`.
    let isRepeatable = operation.pointee.hasOptions && operation.pointee.options.idempotencyKey.count > 0
    let limit = isRepeatable ? shard.limits.copiedValue : min(shard.limits.batchAnswer, shard.limits.editedValue)
    // The commas, the brackets and the line break.
    let capacity = limit - batch.results.count - 3
    var results = BatchResults(count: batch.results.count)
    for (index, step) in batch.results.enumerated() {
      var result = step.status == .notFound ? OperationResult(.notFound) : OperationResult(status: step.status)
      if let revision = batch.keys[step.key].revision(after: step.changes) {
        result.hasRevision = true
        result.revision = revision
      }
      result.value = step.value
      result.isInLog = step.isRead
      guard results.add(result, at: index, capacity: capacity - results.byteCount) else { return nil }
    }
    return results.finish(shard.configuration)
  }

  /// Writes the final state of the keys: values first, then removals, which cannot fail once space is reserved.
  private mutating func write(_ batch: AtomicBatch, _ text: [UInt8], _ shard: inout Shard) -> OperationResult {
    var result = OperationResult(status: .ok)
    result.hasRevision = true
    result.contentType = RecordContentType(code: ContentType.json)
    result.value = shard.turn.scratch.copy(text)
    guard let last = batch.order.last else {
      // The result depends on what the batch read, which must not be rolled back.
      result.revision = shard.lastRevision(in: batch.partition)
      result.hasRevision = result.revision.offset > .none
      return result
    }
    let flags = shard.store.writeFlags
    defer { shard.store.writeFlags = flags }
    let run = shard.store.begin(batch.partition)
    do throws(StoreError) {
      for index in batch.order {
        shard.store.writeFlags = index == last ? flags : flags | RecordLayout.isContinued
        try write(batch.keys[index], &shard)
      }
    } catch {
      let isDone = shard.store.takeBack(run, of: batch.partition)
      precondition(isDone, "there is space for all that values had replaced")
      return OperationResult(Problem(error))
    }
    shard.store.end(run, of: batch.partition)
    result.revision = batch.keys[last].written!
    return result
  }

  private mutating func write(_ key: AtomicBatch.Key, _ shard: inout Shard) throws(StoreError) {
    let revision: Revision?
    if key.exists {
      let stored = try shard.store.put(
        key.key, key.value, contentType: key.contentType, expiry: key.expiry, time: shard.wall)
      revision = stored.revision(in: key.key.partition)
    } else {
      revision = try shard.store.remove(key.key, time: shard.wall)
    }
    // The result is already encoded with the predicted revision.
    guard revision == key.written else { throw .full }
  }
}

extension OperationOptions {
  /// Whether the options omit everything that only the batch's individual operations may specify.
  fileprivate var suitsBatch: Bool {
    timeToLive == 0 && bounds == nil && ifMatch.count + ifNoneMatch.count + pointer.count == 0
  }
}

extension KeyRef {
  /// Whether the key belongs to an atomic map, whose keys all share one partition.
  package var isAtomic: Bool { mapCount > 0 && map.load(as: UInt8.self) == KeyRef.atomicMark }

  /// Whether two keys of one map are the same.
  func isSame(as other: KeyRef) -> Bool {
    hash == other.hash
      && UnsafeRawBufferPointer(start: key, count: keyCount).elementsEqual(
        UnsafeRawBufferPointer(start: other.key, count: other.keyCount))
  }
}

extension Problem {
  package static var notAtomic: Problem {
    Problem(
      .conflict,
      """
      Not applied: an atomic batch must use one map whose mode is atomic. To set the mode of an empty map: PUT \
      /v1/maps/{map} with {\"mode\":\"atomic\"}.
      """
    )
  }
  static var badBatch: Problem {
    Problem(
      .invalid,
      "An atomic batch supports only get, put, delete and incr on one map, with if-match, if-none-match and bounds.")
  }
  package static var tooManyOperations: Problem {
    Problem(.tooLarge, "The batch has too many operations (limits.batchOperations).")
  }
  static var batchTooLarge: Problem {
    Problem(
      .tooLarge, "An atomic batch can write at most 32 KiB. Split it, or write large values separately.")
  }
  static var atomicAnswerTooLarge: Problem {
    Problem(
      .tooLarge,
      "Not applied: the results of an atomic batch are limited to 1 MiB, or 4 KiB with an Idempotency-Key. Split it."
    )
  }
}
