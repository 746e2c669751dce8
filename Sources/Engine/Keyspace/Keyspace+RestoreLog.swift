import Basics
import ServerWire
import Topology
import Wire

// Restores messages from a snapshot with their original positions and times, at the owner of the log's partition.
extension Keyspace {
  /// Writes a `LogPiece`. Messages that the log already has are skipped, so chunks can be resent and an interrupted
  /// restore can be repeated. A log that has different messages or ends elsewhere is left unchanged.
  mutating func restoreLog(_ operation: UnsafePointer<Operation>, _ shard: inout Shard) -> OperationResult {
    guard shard.cluster.permits(.snapshots) else { return OperationResult(.needs(.snapshots)) }
    guard let chunk = LogPiece(operation.pointee.body) else { return OperationResult(.badLogPiece) }
    guard !chunk.hasGroups && chunk.groupChunk.isEmpty || shard.cluster.permits(.queues) else {
      return OperationResult(.needs(.queues))
    }
    let key = operation.pointee.key
    guard shard.store.hasRoomForMessages(chunk.count, bytes: chunk.records.count, name: key.keyCount, time: shard.wall)
    else {
      return OperationResult(.logFull)
    }
    do throws(StoreError) {
      guard chunk.groupChunk.isEmpty else {
        let isValid: Bool = try GroupArchive.restore(
          shard.turn.scratch.copy(chunk.groupChunk), of: key, end: chunk.position, &self, &shard)
        return isValid
          ? OperationResult(stored: .ok, shard.lastRevision(in: key.partition)) : OperationResult(.badLogPiece)
      }
      if chunk.replaces, try !deleteGroups(of: key, &shard) { return OperationResult(.deletingGroups) }
      let settings = try begin(chunk, key, &shard)
      let messages = RecordCursor(shard.turn.scratch.copy(chunk.records))
      return try append(messages, from: chunk.position + settings.base, key, settings, &shard)
    } catch {
      return OperationResult(error == .full ? .logFull : Problem(error))
    }
  }

  /// Starts an empty or replaced log at the chunk's position. Returns the resulting settings.
  private mutating func begin(_ chunk: LogPiece, _ key: KeyRef, _ shard: inout Shard) throws(StoreError) -> LogSettings
  {
    let old = try createLog(key, &shard)
    let end = end(of: key, old, shard)
    // No message was appended since the log was created or deleted. It may have settings.
    let isEmpty = end == old.base + 1
    guard isEmpty || chunk.replaces else { return old }
    var settings = old
    // Stored positions continue after those of earlier messages.
    settings.base = max(chunk.base, chunk.replaces ? end - min(end, chunk.position) : old.base)
    settings.first = settings.base + chunk.position
    if chunk.replaces || !old.hasLimits { (settings.messages, settings.age, settings.bytes) = chunk.limits }
    if chunk.hasGroups { settings.groups = .restoring } else if chunk.replaces { settings.groups = .absent }
    // This may be a retry after the replaced messages were freed.
    guard settings != old else { return old }
    try put(settings, key, &shard)
    return settings
  }

  /// Appends the messages that the log does not have yet.
  private mutating func append(
    _ messages: RecordCursor, from first: UInt64, _ key: KeyRef, _ settings: LogSettings, _ shard: inout Shard
  ) throws(StoreError) -> OperationResult {
    var (messages, index) = (messages, first)
    var last = shard.store.peek(key)?.revision(in: key.partition)
    while let message = messages.next() {
      let log = shard.store.messageLog(key.name, in: key.partition)
      let end = end(of: key, settings, shard)
      if index < end {
        // Trimmed messages cannot be compared.
        if let log, let known = shard.store.message(at: index, of: log) {
          guard known.time == message.time, known.value.elementsEqual(message.value) else {
            return OperationResult(.otherMessages)
          }
          last = known.revision(in: key.partition)
        }
      } else {
        guard index == end else { return OperationResult(.otherMessages) }
        // Replicas free the replaced messages only once the replacement is committed.
        if let log, log.pointee.end != index, log.pointee.count > 0 { return OperationResult(.logGivesWay) }
        last = try shard.store.appendMessage(
          message.value, message.contentType, to: key.name, at: index, in: key.partition, time: message.time)
      }
      index += 1
    }
    events.append(.changedLog(key.partition))
    if settings.hasLimits { trim(key, settings, &shard) }
    return last.map { OperationResult(stored: .ok, $0) } ?? OperationResult(status: .ok)
  }
}

extension Problem {
  static var badLogPiece: Problem { Problem(.invalid, "Malformed request to restore log messages.") }
  static var otherMessages: Problem {
    Problem(.conflict, "The log has different messages, or does not end where these begin. It was not changed.")
  }
  static var logGivesWay: Problem {
    Problem(.unavailable, "The log is still deleting its old messages. Try again shortly.", isTransient: true)
  }
}
