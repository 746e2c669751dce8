import Basics
import Wire

// Operations on single keys.
extension Keyspace {
  /// Executes an operation. The result's value is valid until the next operation or maintenance of the store.
  ///
  /// - Precondition: the partition belongs to this core and, for a write, this node owns it.
  @inline(__always)
  mutating func execute(_ operation: UnsafePointer<Operation>, _ shard: inout Shard) -> OperationResult {
    let partition = operation.pointee.key.partition
    precondition(!operation.pointee.kind.isWrite || shard.cluster.mayWrite(partition), "a write without ownership")
    if operation.pointee.hasOptions { return executeWithOptions(operation, &shard) }
    if operation.pointee.kind == .get { return executeGet(operation, &shard) }
    return executeUnconditionally(operation, current: nil, &shard)
  }

  @inline(__always)
  private mutating func executeGet(_ operation: UnsafePointer<Operation>, _ shard: inout Shard) -> OperationResult {
    guard let record = lookUp(operation.pointee.key, shard) else { return OperationResult(.notFound) }
    return found(record, operation.pointee.key.partition, shard)
  }

  /// Returns the result of reading `record`.
  @inline(__always)
  func found(_ record: RecordView, _ partition: PartitionID, _ shard: borrowing Shard) -> OperationResult {
    var result = OperationResult(status: .ok)
    result.hasRevision = true
    (result.isInLog, result.isStoredValue) = (true, true)
    result.revision = record.tag(in: partition)
    if record.isTouched { result.form = .touchedValue }
    result.contentType = record.contentType
    result.value = record.value
    let expiry = record.expiry
    if expiry != 0 { result.timeToLive = expiry > shard.wall ? expiry &- shard.wall : 1 }
    return result
  }

  /// Stores `value` under the operation's key and content type.
  @inline(__always)
  private mutating func put(
    _ operation: UnsafePointer<Operation>, _ value: UnsafeRawBufferPointer, expiry: UInt64, _ shard: inout Shard
  ) -> OperationResult {
    do {
      if let staged = operation.pointee.staged { return try commit(staged, operation, expiry: expiry, &shard) }
      let stored = try shard.store.put(
        operation.pointee.key, value, contentType: operation.pointee.contentType, expiry: expiry, time: shard.wall,
        mayAddData: operation.pointee.mayAddData)
      return written(stored, operation.pointee.key.partition)
    } catch {
      return OperationResult(Problem(error))
    }
  }

  /// Commits a value that was received directly into a log extent. Releases the extent on failure.
  @inline(never)
  private mutating func commit(
    _ staged: StagedValue, _ operation: UnsafePointer<Operation>, expiry: UInt64, _ shard: inout Shard
  ) throws(StoreError) -> OperationResult {
    do {
      let stored = try shard.store.commit(
        staged, expiry: expiry, time: shard.wall, mayAddData: operation.pointee.mayAddData)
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
  private mutating func executeWithOptions(_ operation: UnsafePointer<Operation>, _ shard: inout Shard)
    -> OperationResult
  {
    let partition = operation.pointee.key.partition
    let isWrite = operation.pointee.kind.isWrite
    if !shard.isReplicated && isWrite && operation.pointee.options.concern.nodes(copies: 1) > 1 {
      return discardStaged(operation, OperationResult(.concernUnreachable), &shard)
    }
    if operation.pointee.options.hasMinRevision, !shard.forgetsRevision,
      let problem = check(operation.pointee.options.minRevision, partition, shard)
    {
      return discardStaged(operation, OperationResult(problem), &shard)
    }
    if operation.pointee.kind == .restoreRecords { return restoreRecords(operation, &shard) }
    let isRepeatable: Bool = Self.savesResult(of: operation, shard)
    if isRepeatable, let first = firstResult(of: operation, &shard) { return discardStaged(operation, first, &shard) }
    if isRepeatable, !admitsResult(of: operation, shard) {
      reportResultShortage(&shard)
      return discardStaged(operation, OperationResult(.tooManyResults), &shard)
    }
    let result = executeChecked(operation, &shard)
    let isInterim: Bool = result.status == .accepted && [.setGroup, .setLog].contains(operation.pointee.kind)
    if isRepeatable, !result.status.isServerError, result.status != .tooManyRequests, !isInterim {
      remember(result, of: operation, Fingerprint(of: operation), &shard)
    }
    return result
  }

  /// Whether `results` keeps the operation's result. Takes keep theirs in records, as appends do in older clusters.
  static func savesResult(of operation: UnsafePointer<Operation>, _ shard: borrowing Shard) -> Bool {
    let (kind, key): (OperationKind, UnsafeRawBufferPointer) = (
      operation.pointee.kind, operation.pointee.options.idempotencyKey
    )
    guard !key.isEmpty, kind.isWrite, kind != .takeMessages else { return false }
    return kind != .appendMessage || shard.cluster.permits(.sessions) || SessionKey(key) != nil
  }

  /// Returns the saved result of an earlier write with the same idempotency key; nil if there is no valid one.
  mutating func firstResult(of operation: UnsafePointer<Operation>, _ shard: inout Shard) -> OperationResult? {
    guard
      let first = results.find(
        operation.pointee.options.idempotencyKey, operation.pointee.key.partition, Fingerprint(of: operation),
        now: shard.wall),
      shard.stillHas(first.basis)
    else { return nil }
    #if DEBUG
      if shard.configuration.mutation == .ignoresSessionFloors, first.end == .max { return nil }
      if shard.configuration.mutation == .repeatsMessages, operation.pointee.kind == .appendMessage { return nil }
    #endif
    // The fingerprint doesn't cover `split`, which adds the last position to the result.
    if operation.pointee.kind == .appendMessage, first.result.status == .created,
      (first.result.value.count > 8) != (operation.pointee.options.range?.count == 1)
    {
      return OperationResult(.keyReused)
    }
    let hasLapsed = hasLapsed(
      first.result, operation, written: first.end - UInt64(shard.limits.idempotencyWindow), &shard)
    var result = hasLapsed ? OperationResult(.lapsed) : first.result
    if result.status == .ok, Self.isSessionRead(operation) {
      result = readAgain(operation, &shard)
    } else if !hasLapsed {
      result.value = shard.turn.scratch.copy(first.result.value)
    }
    result.isReplayed = result.status != Problem.keyReused.status
    return result
  }

  /// Saves the result of a write with an idempotency key, locally and on the replicas.
  ///
  /// - Parameter hash: the key's hash, if already computed.
  mutating func remember(
    _ result: OperationResult, of operation: UnsafePointer<Operation>, _ fingerprint: Fingerprint,
    _ shard: inout Shard
  ) {
    let partition = operation.pointee.key.partition
    var result: OperationResult = result
    if result.status == .ok, Self.omitsValue(of: operation, shard) {
      result.value = shard.turn.scratch.copyAsWritten(RecordView(result.value.baseAddress!), hasValue: false)
    }
    results.remember(
      operation.pointee.options.idempotencyKey, partition, fingerprint, result,
      basis: shard.basis(of: result, in: partition), now: shard.wall, limits: shard.limits)
    if shard.isReplicated { events.append(.savedResult(partition)) }
  }

  /// Checks the conditions, then executes the operation.
  private mutating func executeChecked(_ operation: UnsafePointer<Operation>, _ shard: inout Shard) -> OperationResult {
    let (kind, partition) = (operation.pointee.kind, operation.pointee.key.partition)
    let current = lookUp(operation.pointee.key, shard)
    let returnsOld = operation.pointee.options.bounds?.returnsOld == true
    switch operation.pointee.options.checkConditions(against: current?.tag(in: partition)) {
    case nil: break
    case .excluded where kind == .touch && returnsOld: return touch(operation, isKnown: true, &shard)
    case .excluded where !kind.isWrite:
      var result = found(current!, partition, shard)
      result.status = .notModified
      result.value = UnsafeRawBufferPointer(start: nil, count: 0)
      return result
    case let failure?: return discardStaged(operation, OperationResult(failure.problem), &shard)
    }
    if kind == .get, operation.pointee.isRelayed, let current,
      let range: ByteRange = operation.pointee.options.bounds.flatMap(ByteRange.init),
      ByteRange.applies(to: current.tag(in: partition), ifRange: operation.pointee.options.pointer)
    {
      return range.cut(found(current, partition, shard))
    }
    if let current, returnsOld, kind != .touch { return executeReturningOld(current, operation, &shard) }
    return executeUnconditionally(operation, current: current, &shard)
  }

  /// - Parameter current: the key's record; only needed for a put with options.
  @inline(__always)
  private mutating func executeUnconditionally(
    _ operation: UnsafePointer<Operation>, current: RecordView?, _ shard: inout Shard
  ) -> OperationResult {
    switch operation.pointee.kind {
    case .get: executeGet(operation, &shard)
    case .put:
      put(operation, operation.pointee.body, expiry: expiry(of: operation, replacing: current?.expiry, shard), &shard)
    default: executeRare(operation, &shard)
    }
  }

  /// Executes a write that returns the value it replaces or removes.
  private mutating func executeReturningOld(
    _ old: RecordView, _ operation: UnsafePointer<Operation>, _ shard: inout Shard
  ) -> OperationResult {
    if let problem = showProblem(old, operation, shard) {
      return discardStaged(operation, OperationResult(problem), &shard)
    }
    let copy = shard.turn.scratch.copyAsWritten(old)
    var result = executeUnconditionally(operation, current: old, &shard)
    guard result.status.isSuccess else { return result }
    result.status = .ok
    result.value = copy
    result.form = .oldRecord
    return result
  }

  private func check(_ wanted: Revision, _ partition: PartitionID, _ shard: borrowing Shard) -> Problem? {
    if wanted.partition != partition { return .revisionOfOtherPartition }
    return shard.hasReached(wanted) ? nil : .revisionNotReached
  }

  /// Releases the staged value of a write that is not applied.
  private mutating func discardStaged(
    _ operation: UnsafePointer<Operation>, _ result: OperationResult, _ shard: inout Shard
  ) -> OperationResult {
    if let staged = operation.pointee.staged { shard.discard(staged) }
    return result
  }

  // MARK: Other operations

  @inline(never)
  private mutating func executeRare(_ operation: UnsafePointer<Operation>, _ shard: inout Shard) -> OperationResult {
    let key = operation.pointee.key
    if operation.pointee.kind.interpretsValue, lookUp(key, shard)?.contentType.isEncoded == true {
      return OperationResult(.encodedValue)
    }
    switch operation.pointee.kind {
    case .get, .put: preconditionFailure("handled by its own path")
    case .delete:
      if key.isCached, lookUp(key, shard) == nil { return OperationResult(.notFound) }
      var revision: Revision?
      do {
        revision = try shard.store.remove(key, time: shard.wall)
        if revision == nil, key.isFence { revision = try shard.store.removeAbsent(key, time: shard.wall) }
      } catch {
        return OperationResult(Problem(error))
      }
      guard let revision else { return OperationResult(.notFound) }
      var result = OperationResult(status: .noContent)
      result.hasRevision = true
      result.revision = revision
      return result
    case .increment:
      var result: OperationResult = increment(operation, &shard)
      if result.status.isSuccess || result.status == .conflict, let record: RecordView = lookUp(key, shard) {
        result.timeToLive = found(record, key.partition, shard).timeToLive
      }
      return result
    case .append: return append(operation, &shard)
    case .pointerGet: return pointerGet(operation, &shard)
    case .list, .listValues: return list(operation, &shard)
    case .batch: return executeAtomically(operation, &shard)
    case .lost: preconditionFailure("the replicator has the ledger")
    case .appendMessage, .readMessages, .setLog: return executeOnLog(operation, &shard)
    case .takeMessages, .updateMessages, .readGroups, .setGroup: return executeOnGroup(operation, &shard)
    case .readChanges, .readRing: return OperationResult(.badChanges)
    case .readPartition: return readPartition(operation, &shard)
    case .summarize: return summarize(operation, &shard)
    // Only a relayed operation that was queued again after its link broke gets here.
    case .readMapSettings, .setMapSettings, .deleteKeys: return OperationResult(.ownerUnreachableRead)
    case .restoreLog: return restoreLog(operation, &shard)
    case .restoreRecords: preconditionFailure("it has options, and is handled before conditions are")
    case .touch: return touch(operation, &shard)
    case .finishJob: return applyAnswer(operation, &shard)
    case .send, .takeJob, .pullJob: return OperationResult(.badJobAnswer)
    case .pointerSet, .pointerRemove, .mergePatch, .jsonPatch: return edit(operation, &shard)
    }
  }

  /// Adds `delta` to a decimal counter; a missing key counts as 0.
  private mutating func increment(_ operation: UnsafePointer<Operation>, _ shard: inout Shard) -> OperationResult {
    if operation.pointee.hasOptions, operation.pointee.options.pointer.count > 0 {
      return incrementInside(operation, &shard)
    }
    let record = lookUp(operation.pointee.key, shard)
    var number = Int64(0)
    if let record {
      guard let stored = Text.parseSigned(record.value.bytes) else { return OperationResult(.notANumber) }
      number = stored
    }
    let value: UnsafeRawBufferPointer
    do { value = try sum(number, operation, &shard) } catch { return OperationResult(error) }
    var result = replace(
      operation, record, value, contentType: RecordContentType(code: ContentType.plainText), &shard)
    if result.status.isSuccess {
      result.value = value
      result.contentType = RecordContentType(code: ContentType.plainText)
    }
    return result
  }

  /// Returns `number` plus the operation's delta as decimal text. Throws on overflow or if a bound is exceeded.
  mutating func sum(
    _ number: Int64, _ operation: UnsafePointer<Operation>, _ shard: inout Shard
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

  /// Appends the body to the stored value. A missing key counts as empty.
  private mutating func append(_ operation: UnsafePointer<Operation>, _ shard: inout Shard) -> OperationResult {
    let record = lookUp(operation.pointee.key, shard)
    let old = record?.value ?? UnsafeRawBufferPointer(start: nil, count: 0)
    guard old.count + operation.pointee.body.count <= shard.limits.editedValue else {
      return OperationResult(.editTooLarge)
    }
    do {
      let stored = try shard.store.put(
        operation.pointee.key, old, operation.pointee.body,
        contentType: record?.contentType ?? operation.pointee.contentType,
        expiry: expiry(of: operation, replacing: record?.expiry, shard), time: shard.wall)
      return written(stored, operation.pointee.key.partition)
    } catch {
      return OperationResult(Problem(error))
    }
  }

  /// Stores a value derived from the old one, keeping its content type and expiry unless the request overrides them. A
  /// new key gets the map's default time to live.
  mutating func replace(
    _ operation: UnsafePointer<Operation>, _ record: RecordView?, _ value: UnsafeRawBufferPointer,
    contentType: RecordContentType, _ shard: inout Shard
  ) -> OperationResult {
    do {
      let stored = try shard.store.put(
        operation.pointee.key, value, contentType: record?.contentType ?? contentType,
        expiry: expiry(of: operation, replacing: record?.expiry, shard), time: shard.wall,
        mayAddData: operation.pointee.mayAddData)
      return written(stored, operation.pointee.key.partition)
    } catch {
      return OperationResult(Problem(error))
    }
  }
}

extension Keyspace {
  /// The fast path of a put without conditions. Returns nil, and stores nothing, if the put must be synced.
  @inline(always)
  mutating func putPlain(
    _ operation: UnsafePointer<Operation>, hint: UnsafeMutablePointer<Slot>?, valueHash: UInt64? = nil,
    _ shard: inout Shard
  ) throws(StoreError) -> PutResult? {
    var expiry: UInt64 = 0
    if operation.pointee.hasOptions || !maps.isEmpty {
      if maps.requiresSync(operation) { return nil }
      expiry = self.expiry(of: operation, replacing: nil, shard)
    }
    if expiry == 0, operation.pointee.contentType.code == 0, operation.pointee.key.mapCount == 0,
      let stored = try shard.store.putIfPrepared(
        operation.pointee.key, operation.pointee.body, time: shard.wall, hint: hint, valueHash: valueHash)
    {
      return stored
    }
    return try Self.put(operation, expiry: expiry, hint: hint, valueHash: valueHash, &shard)
  }

  /// Not inlined: in a caller with two copies of `Store.put`, the compiler stops inlining even small accessors.
  @inline(never)
  private static func put(
    _ operation: UnsafePointer<Operation>, expiry: UInt64, hint: UnsafeMutablePointer<Slot>?, valueHash: UInt64?,
    _ shard: inout Shard
  ) throws(StoreError) -> PutResult {
    try shard.store.put(
      operation.pointee.key, operation.pointee.body, UnsafeRawBufferPointer(start: nil, count: 0),
      contentType: operation.pointee.contentType, expiry: expiry, flags: 0, time: shard.wall, hint: hint,
      valueHash: valueHash)
  }
}
