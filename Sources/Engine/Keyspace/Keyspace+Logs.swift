import Basics
import CXXHash
import Topology
import Wire

// Ordered logs, executed at the partition's owner. All messages of a log are stored in order in one partition. The
// owner assigns positions and stores them in the records, so they are the same on every replica.
extension Keyspace {
  /// Executes an operation on a log.
  mutating func executeOnLog(_ operation: UnsafePointer<Operation>, _ shard: inout Shard) -> OperationResult {
    guard shard.cluster.permits(.messages) else { return OperationResult(.needs(.messages)) }
    switch operation.pointee.kind {
    case .appendMessage: return appendMessages(operation, &shard)
    case .setLog: return setLog(operation, &shard)
    default: return readMessages(operation, &shard)
    }
  }

  func logSettings(_ key: KeyRef, _ shard: borrowing Shard) -> LogSettings {
    shard.store.logSettings(key)
  }

  /// The position of the next message.
  func end(of key: KeyRef, _ settings: LogSettings, _ shard: borrowing Shard) -> UInt64 {
    max(shard.store.messageLog(key.name, in: key.partition)?.pointee.end ?? 0, settings.first)
  }

  // MARK: Appending

  private mutating func appendMessages(_ operation: UnsafePointer<Operation>, _ shard: inout Shard) -> OperationResult {
    let key = operation.pointee.key
    var settings = logSettings(key, shard)
    var start = end(of: key, settings, shard)
    let hasOptions = operation.pointee.hasOptions
    let isSplit = hasOptions && operation.pointee.options.range?.count == 1
    let body = operation.pointee.body
    let count = isSplit ? Lines.count(body) : 1
    guard count > 0 else { return OperationResult(Problem(.invalid, "The body contains no lines.")) }
    var resultKey: KeyRef?
    if hasOptions, operation.pointee.options.idempotencyKey.count > 0 {
      let name = shard.turn.scratch.copy([UInt8](key.name) + [0] + operation.pointee.options.idempotencyKey)
      resultKey = KeyRef.append(name, to: key)
      if let known = appended(resultKey!, operation, count: count, settings, &shard) { return known }
      // A record outlasts a saved result, but counts as data. Busy clients would fill the node with them.
      let isBusy: Bool =
        operation.pointee.options.keyRate != .low || SessionKey(operation.pointee.options.idempotencyKey) != nil
      if isBusy, shard.cluster.permits(.sessions) { resultKey = nil }
    }
    if settings.groups != .absent, isQueueFull(key, settings, adding: count, bytes: body.count, &shard) {
      return OperationResult(.queueFull)
    }
    guard shard.store.hasRoomForMessages(count, bytes: body.count, name: key.keyCount, time: shard.wall) else {
      return OperationResult(.logFull)
    }
    do {
      if start == settings.base + 1 {
        settings = try createLog(key, &shard)
        start = settings.first
      }
      // Written first, so that no message exists without it. If it survives without its messages, a retry detects that.
      if let resultKey {
        let value = AppendResult(operation.pointee.options.fingerprint.value, start, count)
        let next = Revision(
          partition: key.partition, epoch: shard.store.epoch(of: key.partition),
          offset: shard.store.nextOffset(of: key.partition))
        let receipt = AppendReceipt(position: start - settings.base, revision: next).contentType(&shard.turn.scratch)
        _ = try withUnsafeBytes(of: value) { value throws(StoreError) in
          try shard.store.put(
            resultKey, value, contentType: receipt, expiry: shard.wall + UInt64(shard.limits.idempotencyWindow),
            time: shard.wall)
        }
      }
      let contentType = operation.pointee.contentType
      var revision = Revision(partition: key.partition, epoch: Epoch(0), offset: Offset(0))
      if isSplit {
        shard.turn.budget.charge(body.count + count * TurnBudget.operationCost)
        var lines = Lines(body)
        var index = start
        while let line = lines.next() {
          revision = try shard.store.appendMessage(
            line, contentType, to: key.name, at: index, in: key.partition, time: shard.wall)
          index += 1
        }
      } else {
        revision = try shard.store.appendMessage(
          body, contentType, to: key.name, at: start, in: key.partition, time: shard.wall)
      }
      if settings.hasLimits { trim(key, settings, isAppend: true, &shard) }
      events.append(.changedLog(key.partition))
      return appended(start - settings.base, count, isSplit, revision, &shard)
    } catch {
      // A full node must not keep a record for each name that it has refused.
      if settings.base > 0, settings == LogSettings(startingAt: end(of: key, settings, shard)) {
        _ = try? deleteLog(key, end: start, &shard)
      }
      return OperationResult(error == .full ? .logFull : Problem(error))
    }
  }

  /// Builds an append's result: the first position and, if the body was split into lines, the last.
  private mutating func appended(
    _ first: UInt64, _ count: Int, _ isSplit: Bool, _ revision: Revision, _ shard: inout Shard
  ) -> OperationResult {
    var result = OperationResult(stored: .created, revision)
    let buffer = shard.turn.scratch.take(16)
    buffer.storeBytes(of: first.littleEndian, as: UInt64.self)
    buffer.storeBytes(of: (first + UInt64(count) - 1).littleEndian, toByteOffset: 8, as: UInt64.self)
    result.value = UnsafeRawBufferPointer(start: buffer, count: isSplit ? 16 : 8)
    return result
  }

  /// Returns the result of an earlier append with the same idempotency key, if any.
  private mutating func appended(
    _ resultKey: KeyRef, _ operation: UnsafePointer<Operation>, count: Int, _ settings: LogSettings,
    _ shard: inout Shard
  ) -> OperationResult? {
    #if DEBUG
      if shard.configuration.mutation == .repeatsMessages { return nil }
    #endif
    guard let record = shard.store.find(resultKey, now: shard.wall),
      record.value.count == MemoryLayout<AppendResult>.size
    else {
      return nil
    }
    let known = record.value.loadUnaligned(as: AppendResult.self)
    // The fingerprint doesn't cover `split`.
    guard known.fingerprint == operation.pointee.options.fingerprint.value, known.count == UInt64(count) else {
      return OperationResult(.keyReused)
    }
    let receipt = AppendReceipt(of: record)
    let log = operation.pointee.key
    let last = known.first + known.count - 1
    var revision = record.revision(in: log.partition)
    if last >= settings.first, let messages = shard.store.messageLog(log.name, in: log.partition),
      last >= messages.pointee.first
    {
      // A failover may have truncated the messages, and messages of a later epoch may now have their positions.
      guard let message = shard.store.message(at: last, of: messages), message.epoch <= record.epoch else { return nil }
      revision = message.revision(in: log.partition)
    } else if receipt?.revision == revision {
      // The messages directly followed the result. If the partition lacks those offsets, a failover truncated them.
      revision = Revision(
        partition: log.partition, epoch: revision.epoch, offset: Offset(revision.offset.rawValue + known.count))
      guard revision.offset < shard.store.nextOffset(of: log.partition), shard.stillHas(revision) else { return nil }
    }
    let position = receipt?.position ?? known.first - min(settings.base, known.first)
    guard position > 0 else { return OperationResult(.appendPositionUnknown) }
    let isSplit = operation.pointee.options.range?.count == 1
    return appended(position, count, isSplit, revision, &shard)
  }

  // MARK: Reading

  /// Reads committed messages in order. The result is a `MessagePage` followed by the records or pointers to them.
  mutating func readMessages(_ operation: UnsafePointer<Operation>, _ shard: inout Shard) -> OperationResult {
    let key = operation.pointee.key
    let range = operation.pointee.options.range ?? FrameRange()
    let settings = logSettings(key, shard)
    var page = MessagePage()
    page.base = settings.base
    var end = settings.first
    var first = settings.first
    let log = shard.store.messageLog(key.name, in: key.partition)
    if let log {
      end = max(shard.store.committedEnd(of: log, in: key.partition), settings.first)
      #if DEBUG
        if shard.configuration.mutation == .showsUncommitted { end = max(log.pointee.end, settings.first) }
      #endif
      first = shard.store.firstKept(log, settings, end: end, now: shard.wall)
    }
    page.first = first - settings.base
    page.last = end - 1 - settings.base
    let (from, overflow) = range.from.addingReportingOverflow(settings.base)
    let start = max(overflow ? .max : from, first)
    let most = min(UInt64(max(1, range.count)), UInt64(MessagePage.maximumCount))
    let indices = start..<max(start, min(end, start.addingReportingOverflow(most).partialValue))
    let buffer = shard.turn.scratch.take(MessagePage.headCount + indices.count * MemoryLayout<RecordView>.stride)
    let records = (buffer + MessagePage.headCount).bindMemory(to: RecordView.self, capacity: indices.count)
    var (count, bytes) = (0, 0)
    if let log, !indices.isEmpty {
      (count, bytes) = shard.store.findMessages(
        indices, of: log, bytes: min(Int(range.bytes), MessagePage.maximumBytes), to: records)
    }
    events.append(.readMessages(bytes))
    page.count = UInt64(count)
    page.next = start + page.count - settings.base
    var result = OperationResult(status: .ok)
    result.isInPlace = operation.pointee.options.staysHere && count > 0
    var value = buffer
    if result.isInPlace {
      bytes = count * MemoryLayout<RecordView>.stride
    } else {
      value = shard.turn.scratch.take(MessagePage.headCount + bytes)
      shard.store.copy(UnsafeBufferPointer(start: records, count: count), to: value + MessagePage.headCount)
    }
    page.write(to: value)
    result.value = UnsafeRawBufferPointer(start: value, count: MessagePage.headCount + bytes)
    return result
  }

  /// Converts a read of future messages into a read from a fixed position: the end of the log, including uncommitted
  /// messages.
  func readingOn(_ operation: UnsafePointer<Operation>, _ shard: borrowing Shard) -> Operation {
    var poll = operation.pointee
    let settings = logSettings(poll.key, shard)
    poll.options.range?.from = end(of: poll.key, settings, shard) - settings.base
    return poll
  }

  // MARK: Settings

  private mutating func setLog(_ operation: UnsafePointer<Operation>, _ shard: inout Shard) -> OperationResult {
    let key = operation.pointee.key
    var settings = logSettings(key, shard)
    let end = end(of: key, settings, shard)
    let isRemoval = operation.pointee.body.isEmpty
    if isRemoval {
      guard settings != LogSettings() || end > 1 else {
        return OperationResult(Problem(.notFound, "There is no such log."))
      }
    } else {
      do { try settings.read(shard.turn.scratch.plainJSON(operation.pointee.body)) } catch {
        return OperationResult(error)
      }
    }
    do {
      if isRemoval, settings.groups != .absent, try !deleteGroups(of: key, &shard) {
        return OperationResult(stored: .accepted, shard.lastRevision(in: key.partition))
      }
      if !isRemoval, case let created = try createLog(key, &shard) {
        (settings.first, settings.base) = (created.first, created.base)
      }
      let stored = try isRemoval ? deleteLog(key, end: end, &shard) : put(settings, key, &shard)
      var result = OperationResult(stored: isRemoval ? .noContent : .ok, stored.revision(in: key.partition))
      if isRemoval {
        events.append(.changedLog(key.partition))
      } else {
        result.value = shard.turn.scratch.copy(settings.text(key.name))
        result.contentType = RecordContentType(code: ContentType.json)
        trim(key, settings, &shard)
      }
      return result
    } catch {
      return OperationResult(Problem(error))
    }
  }

  @discardableResult
  mutating func put(_ settings: LogSettings, _ key: KeyRef, expiry: UInt64 = 0, _ shard: inout Shard) throws(StoreError)
    -> PutResult
  {
    let value = shard.turn.scratch.copy(settings.encoded())
    shard.store.noteSettings(key)
    // This write eventually frees memory, so it may use the reserve.
    return try shard.store.put(key, value, expiry: expiry, time: shard.wall, claim: .removal)
  }

  /// Advances the log's first position to enforce its limits, if enough messages are dropped to justify a record.
  mutating func trim(_ key: KeyRef, _ old: LogSettings, isAppend: Bool = false, _ shard: inout Shard) {
    guard let log = shard.store.messageLog(key.name, in: key.partition) else { return }
    var limits: LogSettings = old
    limits.groups = .absent
    var first = shard.store.firstKept(log, limits, end: log.pointee.end, now: shard.wall)
    if old.bytes > 0, log.pointee.bytes > Int(clamping: old.bytes) {
      let surplus = log.pointee.bytes - Int(clamping: old.bytes)
      let average = max(1, log.pointee.bytes / max(1, log.pointee.count))
      first = max(first, min(log.pointee.first + UInt64(surplus / average) + 1, log.pointee.end - 1))
    }
    // An append finishes no message, so the groups matter only if the limits would drop some.
    if isAppend, first < old.first + log.pointee.trimStep { return }
    if old.groups != .absent { first = firstNeeded(of: key, log, old, limited: first, &shard) }
    guard first >= old.first + log.pointee.trimStep else { return }
    var settings = old
    settings.first = first
    _ = try? put(settings, key, &shard)
  }

  // MARK: Retention

  /// Frees trimmed messages once the settings record that trims them is committed. Each replica does this
  /// independently. The owner also enforces the age limit here.
  mutating func trimLogs(_ shard: inout Shard) {
    // In messages. Looking at a log costs as much as freeing 20.
    var budget: Int = 5_000
    while budget > 0, let name: [UInt8] = shard.store.trims.next(now: shard.monotonic) {
      budget -= 20 + name.withUnsafeBytes { freeMessages(of: KeyRef.log($0), atMost: budget, &shard) }
    }
  }

  /// Returns how many messages it has freed, and schedules the next look at the log.
  private mutating func freeMessages(of key: KeyRef, atMost limit: Int, _ shard: inout Shard) -> Int {
    let id: PartitionID = key.partition
    guard let log: UnsafeMutablePointer<MessageLog> = shard.store.messageLog(key.name, in: id) else { return 0 }
    // The write that follows must not make it due again.
    log.pointee.isTrimDue = true
    if case let old = logSettings(key, shard), old.age > 0, shard.cluster.mayWrite(id) { trim(key, old, &shard) }
    log.pointee.isTrimDue = false
    guard let record: RecordView = shard.store.peek(key) else {
      return freeDeleted(log, in: id, atMost: limit, &shard.store)
    }
    let (settings, revision): (LogSettings, Revision) = (LogSettings(record.value), record.revision(in: id))
    if shard.store.isCommitted(record, in: id) || log.pointee.pendingFirst.map({ shard.stillHas($0.record) }) != true {
      log.pointee.pendingFirst = (settings.first, revision)
    }
    var freed: Int = 0
    if let (first, basis) = log.pointee.pendingFirst, shard.store.isCommitted(basis.offset, in: id) {
      freed = shard.store.trim(log, in: id, before: min(first, settings.first), count: limit)
      if freed == limit { shard.store.trims.add(log) } else { log.pointee.pendingFirst = (settings.first, revision) }
    }
    if !shard.store.isCommitted(revision.offset, in: id) || log.pointee.first < min(settings.first, log.pointee.end) {
      shard.store.trims.add(log, afterSeconds: 1)
    } else if log.pointee.count == 0, settings.first >= log.pointee.end {
      shard.store.free(log, in: id)
    } else if settings.age > 0,
      let next = shard.store.message(at: log.pointee.first + log.pointee.trimStep - 1, of: log)
    {
      let remaining: UInt64 = settings.age - min(settings.age, shard.wall - min(shard.wall, next.time))
      // The cluster's time may jump ahead of the monotonic clock.
      shard.store.trims.add(log, afterSeconds: min(remaining / 1000 + 1, 600))
    }
    return freed
  }

  /// The same for a log without a settings record.
  private func freeDeleted(
    _ log: UnsafeMutablePointer<MessageLog>, in id: PartitionID, atMost limit: Int, _ store: inout Store
  ) -> Int {
    let (offset, end): (Offset, UInt64) = log.pointee.removals.last ?? (.none, 1)
    guard store.isCommitted(offset, in: id) else {
      store.trims.add(log, afterSeconds: 1)
      return 0
    }
    let freed: Int = store.trim(log, in: id, before: end, count: limit)
    if freed == limit { store.trims.add(log) } else if log.pointee.count == 0 { store.free(log, in: id) }
    return freed
  }
}

extension KeyRef {
  /// The key's bytes.
  package var name: UnsafeRawBufferPointer { UnsafeRawBufferPointer(start: key, count: keyCount) }
}

/// Iterates over the lines of a text, stripping LF or CRLF and a leading byte order mark. Non-empty text after the last
/// terminator counts as a line.
struct Lines {
  private var rest: UnsafeRawBufferPointer

  init(_ text: UnsafeRawBufferPointer) {
    let hasMark = text.count >= 3 && text[0] == 0xEF && text[1] == 0xBB && text[2] == 0xBF
    rest = UnsafeRawBufferPointer(rebasing: text[(hasMark ? 3 : 0)...])
  }

  mutating func next() -> UnsafeRawBufferPointer? {
    guard !rest.isEmpty else { return nil }
    let text: UnsafePointer<UInt8> = rest.baseAddress!.assumingMemoryBound(to: UInt8.self)
    var end: Int = kvd_find_control(text, 0, rest.count)
    while end < rest.count, text[end] != UInt8(ascii: "\n") { end = kvd_find_control(text, end + 1, rest.count) }
    let hasReturn = end > 0 && rest[end - 1] == UInt8(ascii: "\r")
    let line = UnsafeRawBufferPointer(rebasing: rest[..<(hasReturn ? end - 1 : end)])
    rest = UnsafeRawBufferPointer(rebasing: rest[min(end + 1, rest.count)...])
    return line
  }

  static func count(_ text: UnsafeRawBufferPointer) -> Int {
    var lines = Lines(text)
    var count = 0
    while lines.next() != nil { count += 1 }
    return count
  }
}

extension MessagePage {
  /// Maximum messages and bytes per page.
  package static var maximumCount: Int { 10_000 }
  package static var maximumBytes: Int { 4 << 20 }
}
