import Wire

// Messages that come back from a snapshot, at the owner of their log's partition: with the positions and times that
// they had.
extension Keyspace {
  /// Writes a `LogPiece`. Messages that the log has already are left out, so a piece may come again, and a restore that
  /// broke off may be repeated. A log that has others, or ends elsewhere, stays as it is.
  mutating func restoreLog(_ operation: UnsafePointer<Operation>, _ shard: inout Shard) -> OperationResult {
    guard shard.cluster.permits(.snapshots) else { return OperationResult(.needs(.snapshots)) }
    guard let piece = LogPiece(operation.pointee.body) else { return OperationResult(.badLogPiece) }
    let key = operation.pointee.key
    guard shard.store.hasRoomForMessages(piece.count, bytes: piece.records.count, name: key.keyCount, time: shard.wall)
    else {
      return OperationResult(.logFull)
    }
    do throws(StoreError) {
      let settings = try begin(piece, key, &shard)
      let messages = RecordCursor(shard.turn.scratch.copy(piece.records))
      return try append(messages, from: piece.position + settings.base, key, settings, &shard)
    } catch {
      return OperationResult(error == .full ? .logFull : Problem(error))
    }
  }

  /// Has a log go on where the piece begins, if it is new or has to give way. Answers what is known of it then.
  private mutating func begin(_ piece: LogPiece, _ key: KeyRef, _ shard: inout Shard) throws(StoreError) -> LogSettings
  {
    let old = logSettings(key, shard)
    let isNew = old == LogSettings() && shard.store.messageLog(key.name, in: key.partition) == nil
    guard isNew || piece.replaces else { return old }
    let end = end(of: key, old, shard)
    var settings = LogSettings()
    // Its positions in records go on behind those of what it had.
    settings.base = max(piece.base, end > piece.position ? end - piece.position : 0)
    settings.first = settings.base + piece.position
    (settings.messages, settings.age, settings.bytes) = piece.limits
    // This may be the second attempt, after what the log had is gone.
    guard settings != old else { return old }
    try put(settings, key, &shard)
    nextTrim = 0
    return settings
  }

  /// Appends those messages that the log doesn't have yet.
  private mutating func append(
    _ messages: RecordCursor, from first: UInt64, _ key: KeyRef, _ settings: LogSettings, _ shard: inout Shard
  ) throws(StoreError) -> OperationResult {
    var (messages, place) = (messages, first)
    var last = shard.store.peek(key)?.revision(in: key.partition)
    while let message = messages.next() {
      let log = shard.store.messageLog(key.name, in: key.partition)
      let end = end(of: key, settings, shard)
      if place < end {
        // What the log doesn't keep any more can't be compared.
        if let log, let known = shard.store.message(at: place, of: log) {
          guard known.time == message.time, known.value.elementsEqual(message.value) else {
            return OperationResult(.otherMessages)
          }
          last = known.revision(in: key.partition)
        }
      } else {
        guard place == end else { return OperationResult(.otherMessages) }
        // Copies of the log let go of what it had as soon as that can't be taken back.
        if let log, log.pointee.end != place, log.pointee.count > 0 { return OperationResult(.logGivesWay) }
        last = try shard.store.appendMessage(
          message.value, message.contentType, to: key.name, at: place, in: key.partition, time: message.time)
      }
      place += 1
    }
    events.append(.changedLog(key.partition))
    if settings.hasLimits { trim(key, settings, &shard) }
    return last.map { OperationResult(stored: .ok, $0) } ?? OperationResult(status: .ok)
  }
}

extension Problem {
  static var badLogPiece: Problem { Problem(.invalid, "This isn't how messages of a log are restored.") }
  static var otherMessages: Problem {
    Problem(.conflict, "The log has other messages, or doesn't end where these begin. It was not changed.")
  }
  static var logGivesWay: Problem {
    Problem(.unavailable, "The log is still removing what it had. Try again shortly.", isTransient: true)
  }
}
