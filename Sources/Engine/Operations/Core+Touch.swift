import Wire

// What lets a client do in one request what would take two: more time for a value that it reads, and the old value of
// one that it replaces or removes.
extension Core {
  /// Gives the key's value another expiry. The log gets a record that repeats the value, since replicas know expiries
  /// by records alone; clients go on to know the value by its revision.
  ///
  /// - Parameter isKnown: the client has the value already, and gets 304.
  mutating func touch(_ operation: UnsafePointer<Operation>, expiry: UInt64, isKnown: Bool = false) -> Outcome {
    guard operation.pointee.hasOptions, operation.pointee.options.timeToLive > 0 else {
      return Outcome(.touchNeedsTime)
    }
    guard let record = lookUp(operation.pointee.key) else { return Outcome(.notFound) }
    let isShown = operation.pointee.options.bounds?.returnsOld == true && !isKnown
    guard record.value.count <= limits.editedValue else { return Outcome(.touchTooLarge) }
    if isShown, let problem = showProblem(record, operation) { return Outcome(problem) }
    let room = turn.scratch.take(256)
    guard let count = record.writeTouch(to: room) else { return Outcome(.touchedTypeTooLong) }
    let partition = operation.pointee.key.partition
    let stored: PutResult
    do {
      stored = try store.put(
        operation.pointee.key, record.value,
        contentType: RecordContentType(literal: UnsafeRawBufferPointer(start: room, count: count)), expiry: expiry,
        flags: RecordLayout.isTouched, time: wall)
    } catch {
      return Outcome(Problem(error))
    }
    var outcome = Outcome(stored: isKnown ? 304 : 200, stored.revision(in: partition))
    outcome.value = copyAsWritten(stored.record, hasValue: isShown)
    outcome.form = .currentRecord
    return outcome
  }

  /// A record's bytes in scratch memory, as if it had never been touched.
  mutating func copyAsWritten(_ record: RecordView, hasValue: Bool = true) -> UnsafeRawBufferPointer {
    let count = record.writtenCount(hasValue: hasValue)
    let room = turn.scratch.take(RecordLayout.padded(count))
    record.writeAsWritten(to: room, hasValue: hasValue)
    return UnsafeRawBufferPointer(start: room, count: count)
  }

  /// What HTTP answers of an outcome whose value is a whole record.
  @inline(never)
  func showRecord(of outcome: inout Outcome) {
    let record = RecordView(outcome.value.baseAddress.unsafelyUnwrapped)
    outcome.contentType = record.contentType
    outcome.value = record.value
    guard outcome.form == .currentRecord else { return }
    outcome.revision = record.revision(in: outcome.revision.partition)
    outcome.timeToLive = max(1, record.expiry &- min(record.expiry, wall))
  }

  /// Why a write can't answer with a value: as edits, it copies that; and a retry's answer is kept in memory.
  func showProblem(_ record: RecordView, _ operation: UnsafePointer<Operation>) -> Problem? {
    if record.value.count > limits.editedValue { return .shownTooLarge }
    let isKept = operation.pointee.options.idempotencyKey.count > 0
    return isKept && record.length + RecordView.touchRoom > limits.copiedValue ? .shownTooLargeToKeep : nil
  }
}

extension Outcome.Form {
  /// What other nodes are told of it with a result that they remember.
  var flags: UInt8 { isRecord ? rawValue : 0 }
  /// Whether the value is a whole record.
  @inline(__always) var isRecord: Bool {
    switch self {
    case .value, .touchedValue: false
    case .oldRecord, .currentRecord: true
    }
  }
}

extension Problem {
  static var touchNeedsTime: Problem { Problem(400, "op=touch needs ttl, the time to live from now on.") }
  static var touchTooLarge: Problem {
    Problem(413, "Not applied: touch repeats the value, which is longer than limits.editedValue (1 MiB by default).")
  }
  static var touchedTypeTooLong: Problem {
    Problem(400, "Not applied: the value's Content-Type is longer than the 244 bytes that touch leaves room for.")
  }
  static var shownTooLarge: Problem {
    Problem(
      413,
      """
      Not applied: the old value is longer than limits.editedValue (1 MiB by default). Read it, then send this without \
      Prefer.
      """
    )
  }
  static var shownTooLargeToKeep: Problem {
    Problem(
      413,
      """
      Not applied: with an Idempotency-Key, an old value that is returned has at most limits.copiedValue bytes (4 KiB \
      by default), key included. Read it, then send this without Prefer.
      """
    )
  }
}
