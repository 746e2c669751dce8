import Wire

// One operation on one key, executed by the core that owns its partition: the only place where keys are read or
// written.
extension Core {
  /// Executes the operation now. The result's value is valid until the next operation or maintenance of this core.
  mutating func execute(_ operation: UnsafePointer<Operation>) -> OperationResult {
    if shard.isReplicated && !operation.pointee.kind.isWrite { return executeLabelled(operation) }
    return executeHere(operation)
  }

  /// A read of a node that isn't alone.
  @inline(never)
  private mutating func executeLabelled(_ operation: UnsafePointer<Operation>) -> OperationResult {
    let key = operation.pointee.key
    if key.isCached, let problem = cacheRefusal(key.partition) { return OperationResult(problem) }
    var result = executeHere(operation)
    result.staleness = shard.staleness(of: key.partition)
    guard key.isCached else { return result }
    // A copy isn't in a log.
    if !shard.cluster.routes.owns(key.partition) { result.isInLog = false }
    if operation.pointee.isRelayed && operation.pointee.kind == .get && result.status == .ok {
      lease(key.partition, to: operation.pointee.source)
    }
    return result
  }

  @inline(__always)
  private mutating func executeHere(_ operation: UnsafePointer<Operation>) -> OperationResult {
    if operation.pointee.kind.isWrite && !shard.cluster.mayWrite(operation.pointee.key.partition) {
      return refuseWrite(operation)
    }
    if operation.pointee.hasOptions { return executeWithOptions(operation) }
    switch operation.pointee.kind {
    case .get: return executeGet(operation)
    case .put: return executePut(operation)
    default: return executeRare(operation, expiry: 0)
    }
  }

  @inline(__always)
  private mutating func executeGet(_ operation: UnsafePointer<Operation>) -> OperationResult {
    guard let record = lookUp(operation.pointee.key) else { return OperationResult(.notFound) }
    return found(record, operation.pointee.key.partition)
  }

  /// The result that shows a record's value.
  @inline(__always)
  func found(_ record: RecordView, _ partition: PartitionID) -> OperationResult {
    var result = OperationResult(status: .ok)
    result.hasRevision = true
    result.isInLog = true
    result.revision = record.tag(in: partition)
    if record.isTouched { result.form = .touchedValue }
    result.contentType = record.contentType
    result.value = record.value
    let expiry = record.expiry
    if expiry != 0 { result.timeToLive = expiry &- wall }
    return result
  }

  @inline(__always)
  private mutating func executePut(_ operation: UnsafePointer<Operation>) -> OperationResult {
    put(operation, operation.pointee.body, expiry: mapExpiry(operation))
  }

  /// When a value expires that is made now, as its map says; 0 for never.
  @inline(__always)
  private func mapExpiry(_ operation: UnsafePointer<Operation>) -> UInt64 {
    operations.maps.isEmpty ? 0 : operations.maps.expiry(of: operation.pointee.key, now: wall)
  }

  /// When a value expires that is made of the one in `record`: as the request says, else as the old value did, else,
  /// for the first one of its key, as its map says.
  private func expiry(
    _ asked: UInt64, _ record: RecordView?, _ operation: UnsafePointer<Operation>
  ) -> UInt64 {
    let isLasting = operation.pointee.hasOptions && operation.pointee.options.bounds?.isLasting == true
    return asked != 0 || isLasting ? asked : record?.expiry ?? mapExpiry(operation)
  }

  /// Stores `value` under the operation's key and content type.
  @inline(__always)
  private mutating func put(
    _ operation: UnsafePointer<Operation>, _ value: UnsafeRawBufferPointer, expiry: UInt64
  ) -> OperationResult {
    do {
      if let staged = operation.pointee.staged { return try commit(staged, operation, expiry: expiry) }
      let stored = try shard.store.put(
        operation.pointee.key, value, contentType: operation.pointee.contentType, expiry: expiry, time: wall)
      return written(stored, operation.pointee.key.partition)
    } catch {
      return OperationResult(Problem(error))
    }
  }

  /// Stores a value that was received straight into an extent of a log; if that fails the extent is given back.
  @inline(never)
  private mutating func commit(
    _ staged: StagedValue, _ operation: UnsafePointer<Operation>, expiry: UInt64
  ) throws(StoreError) -> OperationResult {
    do {
      let stored = try shard.store.commit(staged, expiry: expiry, time: wall)
      return written(stored, operation.pointee.key.partition)
    } catch {
      shard.discard(staged)
      throw error
    }
  }

  @inline(__always)
  private func written(_ stored: PutResult, _ partition: PartitionID) -> OperationResult {
    OperationResult(stored: stored.status, stored.revision(in: partition))
  }

  // MARK: With options

  @inline(never)
  private mutating func executeWithOptions(_ operation: UnsafePointer<Operation>) -> OperationResult {
    let partition = operation.pointee.key.partition
    let isWrite = operation.pointee.kind.isWrite
    if !shard.isReplicated && isWrite && operation.pointee.options.concern.nodes(copies: 1) > 1 {
      return discardStaged(operation, OperationResult(.concernUnreachable))
    }
    if operation.pointee.options.hasMinRevision, !forgetsRevision,
      let problem = check(operation.pointee.options.minRevision, partition)
    {
      return discardStaged(operation, OperationResult(problem))
    }
    if operation.pointee.kind == .restoreRecords { return restoreRecords(operation) }
    let isRepeatable =
      operation.pointee.options.idempotencyKey.count > 0 && isWrite && operation.pointee.kind != .appendMessage
    if isRepeatable, let first = firstResult(of: operation) { return discardStaged(operation, first) }
    let result = executeChecked(operation)
    if isRepeatable && !result.status.isServerError { remember(result, of: operation) }
    return result
  }

  /// What the first write with the same idempotency key was answered, as far as it still holds; nil if there was none.
  private mutating func firstResult(of operation: UnsafePointer<Operation>) -> OperationResult? {
    guard
      let first = operations.dedup.find(
        operation.pointee.options.idempotencyKey, operation.pointee.key.partition,
        operation.pointee.options.fingerprint, now: wall),
      shard.stillHas(first.basis)
    else { return nil }
    let hasLapsed = hasLapsed(first.result, operation, written: first.end - UInt64(limits.idempotencyWindow))
    var result = hasLapsed ? OperationResult(.lapsed) : first.result
    if !hasLapsed { result.value = shard.turn.scratch.copy(first.result.value) }
    result.isReplayed = result.status != Problem.keyReused.status
    return result
  }

  /// Remembers what a write with an idempotency key was answered, here and where there are copies.
  ///
  /// - Parameter hash: of the key, if it is known.
  mutating func remember(_ result: OperationResult, of operation: UnsafePointer<Operation>, hash: UInt64? = nil) {
    let partition = operation.pointee.key.partition
    let number = operations.dedup.remember(
      operation.pointee.options.idempotencyKey, partition, operation.pointee.options.fingerprint, result,
      basis: basis(of: result, in: partition), now: wall, limits: limits, hash: hash)
    if shard.isReplicated { replicateResult(number, in: partition) }
  }

  /// What the result of a write is based on: its record, or, if it was refused for what it found, the last one that
  /// there was.
  func basis(of result: OperationResult, in partition: PartitionID) -> Revision {
    if result.hasRevision { return result.revision }
    let last = shard.store.nextOffset(of: partition).previous
    let epoch =
      replication.parts.map { $0[shard.part(partition)].replica.history.end(at: last).epoch } ?? shard.store.epoch(of: partition)
    return Revision(partition: partition, epoch: epoch, offset: last)
  }

  /// Preconditions (RFC 9110 section 13), then the operation.
  private mutating func executeChecked(_ operation: UnsafePointer<Operation>) -> OperationResult {
    let options = operation.pointee.options
    let isRead = !operation.pointee.kind.isWrite
    let current: RecordView? = lookUp(operation.pointee.key)
    let revision = current?.tag(in: operation.pointee.key.partition)
    if options.ifMatch.count > 0 {
      guard let matches = EntityTagCondition.matches(options.ifMatch, current: revision, weak: false) else {
        return discardStaged(operation, OperationResult(.badEntityTags))
      }
      if !matches { return discardStaged(operation, OperationResult(current == nil ? .nothingToMatch : .preconditionFailed)) }
    }
    if options.ifNoneMatch.count > 0 {
      guard let matches = EntityTagCondition.matches(options.ifNoneMatch, current: revision, weak: true) else {
        return discardStaged(operation, OperationResult(.badEntityTags))
      }
      if matches, operation.pointee.kind == .touch, options.bounds?.returnsOld == true {
        return touch(operation, expiry: wall &+ options.timeToLive, isKnown: true)
      }
      if matches && !isRead { return discardStaged(operation, OperationResult(.hasValue)) }
      if matches, let current {
        var result = found(current, operation.pointee.key.partition)
        result.status = .notModified
        result.value = UnsafeRawBufferPointer(start: nil, count: 0)
        return result
      }
    }
    var expiry = UInt64(0)
    if options.timeToLive > 0 {
      expiry = wall &+ options.timeToLive
      #if DEBUG
        if shard.configuration.mutation == .neverExpires { expiry = wall &+ 10 * options.timeToLive }
        if shard.configuration.mutation == .expiresEarly { expiry = wall &+ max(options.timeToLive / 10, 1) }
      #endif
    } else if operation.pointee.kind == .put, options.bounds?.isLasting != true {
      expiry = mapExpiry(operation)
    }
    if let current, options.bounds?.keepsExpiry == true { expiry = current.expiry }
    if let current, options.bounds?.returnsOld == true, operation.pointee.kind != .touch {
      return executeShowing(current, operation, expiry: expiry)
    }
    return executeUnconditionally(operation, expiry: expiry)
  }

  private mutating func executeUnconditionally(_ operation: UnsafePointer<Operation>, expiry: UInt64) -> OperationResult {
    switch operation.pointee.kind {
    case .get: return executeGet(operation)
    case .put: return put(operation, operation.pointee.body, expiry: expiry)
    default: return executeRare(operation, expiry: expiry)
    }
  }

  /// A write whose answer is the value that it replaces or removes.
  private mutating func executeShowing(
    _ old: RecordView, _ operation: UnsafePointer<Operation>, expiry: UInt64
  ) -> OperationResult {
    if let problem = showProblem(old, operation) { return discardStaged(operation, OperationResult(problem)) }
    let copy = copyAsWritten(old)
    var result = executeUnconditionally(operation, expiry: expiry)
    guard result.status.isSuccess else { return result }
    result.status = .ok
    result.value = copy
    result.form = .oldRecord
    return result
  }

  private func check(_ wanted: Revision, _ partition: PartitionID) -> Problem? {
    if wanted.partition != partition { return .revisionOfOtherPartition }
    return shard.hasReached(wanted) ? nil : .revisionNotReached
  }

  /// A write that doesn't happen gives its staged value back.
  private mutating func discardStaged(_ operation: UnsafePointer<Operation>, _ result: OperationResult) -> OperationResult {
    if let staged = operation.pointee.staged { shard.discard(staged) }
    return result
  }

  // MARK: The other operations

  @inline(never)
  private mutating func executeRare(_ operation: UnsafePointer<Operation>, expiry: UInt64) -> OperationResult {
    let key = operation.pointee.key
    switch operation.pointee.kind {
    case .get, .put: preconditionFailure("handled by its own path")
    case .delete:
      if key.isCached, lookUp(key) == nil { return OperationResult(.notFound) }
      let revision: Revision?
      do {
        revision = try shard.store.remove(key, time: wall)
      } catch {
        return OperationResult(Problem(error))
      }
      guard let revision else { return OperationResult(.notFound) }
      var result = OperationResult(status: .noContent)
      result.hasRevision = true
      result.revision = revision
      return result
    case .increment: return increment(operation, expiry: expiry)
    case .append: return append(operation, expiry: expiry)
    case .pointerGet: return pointerGet(operation)
    case .list, .listValues: return list(operation)
    case .batch: return executeAtomically(operation)
    case .lost: return lost(operation)
    case .appendMessage, .readMessages, .setLog: return executeOnLog(operation)
    case .readChanges, .readRing: return OperationResult(.badChanges)
    case .readPartition: return readPartition(operation)
    case .restoreLog: return restoreLog(operation)
    case .restoreRecords: preconditionFailure("it has options, and is handled before conditions are")
    case .touch: return touch(operation, expiry: expiry)
    case .finishJob: return applyAnswer(operation, mapExpiry: mapExpiry(operation))
    case .send, .takeJob, .pullJob: return OperationResult(.badJobAnswer)
    case .pointerSet, .pointerRemove, .mergePatch, .jsonPatch: return edit(operation, expiry: expiry)
    }
  }

  /// Adds `delta` to a decimal counter; a missing key counts as 0.
  private mutating func increment(_ operation: UnsafePointer<Operation>, expiry: UInt64) -> OperationResult {
    if operation.pointee.hasOptions, operation.pointee.options.pointer.count > 0 {
      return incrementInside(operation, expiry: expiry)
    }
    let record = lookUp(operation.pointee.key)
    var number = Int64(0)
    if let record {
      guard let stored = Text.parseSigned(record.value) else { return OperationResult(.notANumber) }
      number = stored
    }
    let value: UnsafeRawBufferPointer
    do { value = try sum(number, operation) } catch { return OperationResult(error) }
    var result = replace(
      operation, record, value, contentType: RecordContentType(code: ContentType.plainText), expiry: expiry)
    if result.status.isSuccess {
      result.value = value
      result.contentType = RecordContentType(code: ContentType.plainText)
    }
    return result
  }

  /// What a number comes to when it is counted up, in decimal; throws where it would leave its range or its bounds.
  mutating func sum(
    _ number: Int64, _ operation: UnsafePointer<Operation>
  ) throws(Problem) -> UnsafeRawBufferPointer {
    let delta = operation.pointee.options.delta
    let (sum, overflow) = number.addingReportingOverflow(delta)
    if overflow { throw .counterOverflow }
    if operation.pointee.hasOptions, let bounds = operation.pointee.options.bounds, !bounds.permit(sum, by: delta) {
      throw .counterAtBound
    }
    let text = shard.turn.scratch.take(24).assumingMemoryBound(to: UInt8.self)
    return UnsafeRawBufferPointer(start: text, count: Text.writeSigned(sum, to: text))
  }

  /// Puts the body behind the stored value; a missing key counts as empty.
  private mutating func append(_ operation: UnsafePointer<Operation>, expiry: UInt64) -> OperationResult {
    let record = lookUp(operation.pointee.key)
    let old = record?.value ?? UnsafeRawBufferPointer(start: nil, count: 0)
    guard old.count + operation.pointee.body.count <= limits.editedValue else { return OperationResult(.editTooLarge) }
    do {
      let stored = try shard.store.put(
        operation.pointee.key, old, operation.pointee.body,
        contentType: record?.contentType ?? operation.pointee.contentType,
        expiry: self.expiry(expiry, record, operation), time: wall)
      return written(stored, operation.pointee.key.partition)
    } catch {
      return OperationResult(Problem(error))
    }
  }

  /// Stores a value made from the old one: content type and expiry stay unless the request says otherwise. The first
  /// one lives as long as its map says.
  mutating func replace(
    _ operation: UnsafePointer<Operation>, _ record: RecordView?, _ value: UnsafeRawBufferPointer,
    contentType: RecordContentType, expiry: UInt64
  ) -> OperationResult {
    do {
      let stored = try shard.store.put(
        operation.pointee.key, value, contentType: record?.contentType ?? contentType,
        expiry: self.expiry(expiry, record, operation), time: wall)
      return written(stored, operation.pointee.key.partition)
    } catch {
      return OperationResult(Problem(error))
    }
  }
}
