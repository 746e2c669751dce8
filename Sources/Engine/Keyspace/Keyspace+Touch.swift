import Basics
import Wire

// Operations that save a round trip: extending a value's time to live while reading it, and returning the old value
// from a put or delete.
extension Keyspace {
  /// Changes the expiry of the key's value. This writes a record that repeats the value, because replicas learn
  /// expiries only from records. The revision that clients see does not change.
  ///
  /// - Parameter isKnown: the client has the value already, and gets 304.
  mutating func touch(_ operation: UnsafePointer<Operation>, isKnown: Bool = false, _ shard: inout Shard)
    -> OperationResult
  {
    guard operation.pointee.hasOptions, operation.pointee.options.timeToLive > 0 else {
      return OperationResult(.touchNeedsTime)
    }
    guard let record = lookUp(operation.pointee.key, shard) else { return OperationResult(.notFound) }
    let isShown = operation.pointee.options.bounds?.returnsOld == true && !isKnown
    guard record.value.count <= shard.limits.editedValue else { return OperationResult(.touchTooLarge) }
    if isShown, let problem = showProblem(record, operation, shard) { return OperationResult(problem) }
    let buffer = shard.turn.scratch.take(256)
    guard let count = record.writeTouch(to: buffer) else { return OperationResult(.touchedTypeTooLong) }
    let partition = operation.pointee.key.partition
    let expiry = expiry(of: operation, replacing: record.expiry, shard)
    let stored: PutResult
    do {
      stored = try shard.store.put(
        operation.pointee.key, record.value,
        contentType: RecordContentType(literal: UnsafeRawBufferPointer(start: buffer, count: count)), expiry: expiry,
        flags: RecordLayout.isTouched, time: shard.wall, mayAddData: operation.pointee.mayAddData)
    } catch {
      return OperationResult(Problem(error))
    }
    var result = OperationResult(stored: isKnown ? .notModified : .ok, stored.revision(in: partition))
    result.value = shard.turn.scratch.copyAsWritten(stored.record, hasValue: isShown)
    result.form = .currentRecord
    return result
  }

  /// Why a write cannot return the value; nil if it can. The value is copied, as for an edit, and with an idempotency
  /// key it is also kept in memory.
  func showProblem(_ record: RecordView, _ operation: UnsafePointer<Operation>, _ shard: borrowing Shard) -> Problem? {
    if record.value.count > shard.limits.editedValue { return .shownTooLarge }
    let isKept = operation.pointee.options.idempotencyKey.count > 0 && !Self.omitsValue(of: operation, shard)
    return isKept && record.length + RecordView.touchRoom > shard.limits.copiedValue ? .shownTooLargeToKeep : nil
  }

  /// Whether the operation is a read with `touch` and a session key. Its retries read the value again, so that its
  /// result needs no memory for the value.
  static func isSessionRead(_ operation: UnsafePointer<Operation>) -> Bool {
    operation.pointee.kind == .touch && operation.pointee.options.bounds?.returnsOld == true
      && SessionKey(operation.pointee.options.idempotencyKey) != nil
  }

  /// Whether the result is saved without its value. An older node would replay such a result as an empty value.
  static func omitsValue(of operation: UnsafePointer<Operation>, _ shard: borrowing Shard) -> Bool {
    isSessionRead(operation) && shard.cluster.permits(.sessions)
  }

  /// The result of retrying an `isSessionRead` that was applied: the current value, whose time to live stays.
  mutating func readAgain(_ operation: UnsafePointer<Operation>, _ shard: inout Shard) -> OperationResult {
    guard let record: RecordView = lookUp(operation.pointee.key, shard) else { return OperationResult(.notFound) }
    guard record.value.count <= shard.limits.editedValue else { return OperationResult(.touchTooLarge) }
    var result: OperationResult = OperationResult(stored: .ok, record.revision(in: operation.pointee.key.partition))
    (result.value, result.form) = (shard.turn.scratch.copyAsWritten(record), .currentRecord)
    return result
  }
}

extension OperationResult.Form {
  /// The flags that encode this form in a replicated result.
  var flags: UInt8 { isRecord ? rawValue : 0 }
  /// Whether the value is a whole record.
  @inline(__always) package var isRecord: Bool {
    switch self {
    case .value, .touchedValue: false
    case .oldRecord, .currentRecord: true
    }
  }
}

extension Problem {
  static var touchNeedsTime: Problem { Problem(.invalid, "op=touch requires ttl, the new time to live.") }
  static var touchTooLarge: Problem {
    Problem(
      .tooLarge, "Not applied: touch rewrites the value, which exceeds limits.editedValue (1 MiB by default).")
  }
  static var touchedTypeTooLong: Problem {
    Problem(
      .invalid, "Not applied: touch requires a Content-Type of at most 244 bytes.")
  }
  static var shownTooLarge: Problem {
    Problem(
      .tooLarge,
      """
      Not applied: the old value is longer than limits.editedValue (1 MiB by default). Read it, then send this without \
      Prefer.
      """
    )
  }
  static var shownTooLargeToKeep: Problem {
    Problem(
      .tooLarge,
      """
      Not applied: with an Idempotency-Key, a returned old value is limited to limits.copiedValue bytes (4 KiB by \
      default), including the key. Read it, then send this without Prefer.
      """
    )
  }
}

extension OperationResult {
  /// Replaces a value that is a whole record by the record's value, for HTTP.
  @inline(never)
  mutating func unwrapRecord(now: UInt64) {
    let record = RecordView(value.baseAddress.unsafelyUnwrapped)
    (contentType, value, isStoredValue) = (record.contentType, record.value, true)
    guard form == .currentRecord else { return }
    revision = record.revision(in: revision.partition)
    timeToLive = record.timeToLive(now: now)
  }
}

extension Scratch {
  /// A copy of a record as it was before it was touched.
  mutating func copyAsWritten(_ record: RecordView, hasValue: Bool = true) -> UnsafeRawBufferPointer {
    let count = record.writtenCount(hasValue: hasValue)
    let copy = take(RecordLayout.padded(count))
    record.writeAsWritten(to: copy, hasValue: hasValue)
    return UnsafeRawBufferPointer(start: copy, count: count)
  }
}

extension OperationResult {
  /// Makes the value of a successful get its whole record, for frames. A touched record is shown as it was written.
  @inline(__always)
  mutating func wrapInRecord(_ key: KeyRef, _ scratch: inout Scratch) {
    guard status == .ok, let start = value.baseAddress else { return }
    let names = key.mapCount &+ key.keyCount
    guard form != .touchedValue else {
      value = scratch.copyAsWritten(RecordView(start - (RecordView.touchedPrefix(contentType) + names)))
      (isInLog, form) = (false, .value)
      return
    }
    let extras = (timeToLive > 0 ? 8 : 0) &+ contentType.count
    value = RecordView(start - (RecordLayout.headerCount &+ extras &+ names)).bytes
  }
}
