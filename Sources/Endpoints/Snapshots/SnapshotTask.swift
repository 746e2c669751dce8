import Basics
import Engine
import ServerWire
import Topology
import Wire

/// `GET /v1/snapshot`: reads one partition after the other at its owner.
///
/// The next page is written when the client has taken the last one, and no sooner than `limits.catchUpRate` permits.
/// So a client that stops reading costs the pages that were read ahead and one large value, and a fast one leaves time
/// for others.
final class SnapshotTask: HTTPTask, RequestTask {
  private let snapshot: SnapshotStream
  /// The origin and the maps' settings, until `start`.
  private var preamble: [UInt8]
  private var stream: StreamedResponse?
  private var isReading = false
  /// Nil on a lone node and for a partial snapshot, which read one page at a time.
  private var readAhead: SnapshotReadAhead?
  private var awaitsPage = false
  /// Of the result that is being received, until the connection takes it over.
  private var pin: Pin = .none

  /// Empty pages that one turn reads.
  private static var pagesPerTurn: Int { 64 }
  /// Pages that are requested for each one that is written. This limits the work of a turn.
  private static var requestsPerPage: Int { 4 }
  /// Nanoseconds until a partition without an owner is requested again, and until the snapshot is aborted.
  private static var retryInterval: UInt64 { 100_000_000 }
  private static var timeout: UInt64 { 60_000_000_000 }
  /// Nanoseconds by which a snapshot that has fallen behind its pace may catch up.
  private static var longestBurst: UInt64 { 2_000_000 }

  init(_ request: Endpoint.Request, _ context: inout some TaskHost) throws(Problem) {
    var kind = context.cluster.isClosing ? SnapshotStream.Kind.final : .regular
    try context.readQuery(request.head, request.bytes) { (context, name, value) throws(Problem) in
      guard name.equals("partial") else { throw context.unknownParameter(name, known: "partial") }
      guard let flag = value.asBoolean else { throw Problem(.invalid, "partial must be true or false.") }
      if flag { kind = .partial }
    }
    let isCutOff = context.cluster.isCutOff(now: context.monotonic, context.limits)
    guard kind == .partial || !isCutOff && context.cluster.view?.topology?.stalledCount ?? 0 == 0 else {
      throw .snapshotWithoutMajority
    }
    var origin = SnapshotOrigin(
      time: context.wall, machineTime: context.cluster.machineTime(context.wall), isPartial: kind == .partial,
      hasResults: kind == .final)
    if kind == .final, context.cluster.routes.entries.allSatisfy({ $0.losses == 0 }) {
      origin.logLife = context.cluster.logLife
    }
    var text: [UInt8] = []
    var writer = SnapshotWriter(origin, to: &text)
    for map in context.maps.entries {
      writer.append(map: map.name.isEmpty ? Array("default".utf8) : map.name, settings: map.settings.json, to: &text)
    }
    snapshot = SnapshotStream(writer, kind: kind, isChunked: !request.entry.isHTTP10, now: context.monotonic)
    preamble = text
    if context.cluster.routes.isRouted, kind != .partial {
      // Only the keys of a final snapshot prove that their owner accepts no new logs.
      readAhead = SnapshotReadAhead(usesRanges: context.cluster.permits(.snapshotRanges), includesLogs: kind != .final)
    }
    super.init(request.entry)
  }

  func start(_ context: inout some TaskHost) {
    stream = StreamedResponse(entry, for: self, hasEvents: false, &context)
    if stream != nil { send(preamble, entry.connection, &context) }
    preamble = []
  }

  /// Reads until there is something to write.
  func resume(_ context: inout some TaskHost) {
    guard !context.isShuttingDown else { return cancel(&context) }
    guard !isReading else { return }
    for _ in 0..<Self.pagesPerTurn {
      guard let client = stream?.client(&context), client.pointee.output.isEmpty else { return }
      guard context.monotonic >= snapshot.notBefore else {
        return context.tasks.sleep(id, until: snapshot.notBefore)
      }
      guard let request = snapshot.question else { return complete(client, &context) }
      if snapshot.kind == .partial {
        let partition = PartitionID(UInt16(snapshot.partition))
        snapshot.readsCopy = !context.cluster.hasLease || context.cluster.isStalled(partition)
        if snapshot.readsCopy, !context.cluster.routes.table[snapshot.partition].isReadable {
          snapshot.nextPartition()
          continue
        }
      }
      requestPages(&context)
      if readAhead != nil, snapshot.isAtCursor {
        guard addPage(request, &context) else { return }
        continue
      }
      isReading = true
      guard let result = read(request, &context) else { return }
      isReading = false
      guard add(result, request, isHere: true, &context) else { return }
    }
    context.tasks.wake(id)
  }

  func receive(_ result: OperationResult, pin: Pin, element: Int, _ context: inout some TaskHost) {
    if result.delay != .none { delay = result.delay }
    self.pin = pin
    receive(result, element: element, &context)
    context.release(exchange(&self.pin, with: .none), of: result.value)
  }

  func receive(_ result: OperationResult, element: Int, _ context: inout some TaskHost) {
    guard element == 0 else {
      readAhead?.receive(result, id: UInt32(element), life: context.cluster.life, now: context.monotonic)
      if exchange(&awaitsPage, with: false) { context.tasks.wake(id) }
      return
    }
    isReading = false
    guard let request = snapshot.question, add(result, request, isHere: false, &context) else { return }
    // Otherwise it resumes when the client has taken what was written.
    if stream!.isDrained(&context) { context.tasks.wake(id) }
  }

  func cancel(_ context: inout some TaskHost) { stream?.end(&context) }

  // MARK: Reading ahead

  private func requestPages(_ context: inout some TaskHost) {
    if snapshot.isAtCursor, readAhead?.hasRequested(snapshot.cursor) == false { requestPage(snapshot.cursor, &context) }
    let atomic = context.maps.atomicPartitions
    let missing = readAhead?.advance(to: snapshot.cursor) { atomic.contains($0) } ?? []
    for cursor in missing.prefix(Self.requestsPerPage) { requestPage(cursor, &context) }
  }

  private func requestPage(_ cursor: SnapshotReadAhead.Cursor, _ context: inout some TaskHost) {
    let end = readAhead!.end(of: cursor)?.description ?? ""
    let key: [UInt8] = [cursor.isLogs ? Keyspace.logsMark : snapshot.keysMark] + end.utf8
    key.withUnsafeBytes { key in
      let (partition, none) = (UInt16(cursor.partition), UnsafeRawBufferPointer(start: nil, count: 0))
      var operation = Operation(kind: .readPartition, key: KeyRef.listing(none, key, PartitionID(partition)))
      (operation.hasOptions, operation.options.readLevel) = (true, .committed)
      operation.options.listing = FrameListing(
        partition: partition, end: partition + 1, tag: cursor.isLogs ? 0 : cursor.tag, keys: .max, slots: .max)
      let element = readAhead!.didRequest(cursor, from: context.destination(of: &operation), now: context.monotonic)
      if let result = context.submit(operation, replyTo: .task(id, element: element, client: connection)) {
        readAhead!.receive(result, id: element, life: context.cluster.life, now: context.monotonic)
      }
    }
  }

  /// Writes the page at the cursor. Returns false if it has not arrived, or as `add` does.
  private func addPage(_ request: SnapshotStream.Question, _ context: inout some TaskHost) -> Bool {
    guard let reply = readAhead?.take(snapshot.cursor) else {
      awaitsPage = true
      return false
    }
    // Its partition may have restarted empty since, so it is read again.
    guard reply.life == context.cluster.life else { return true }
    return reply.bytes.withUnsafeBytes { bytes in
      var result = OperationResult(status: reply.status)
      result.value = bytes
      return add(result, request, isHere: false, &context)
    }
  }

  // MARK: Reading

  /// Asks the partition's owner. Returns nil if the result comes later.
  private func read(_ request: SnapshotStream.Question, _ context: inout some TaskHost) -> OperationResult? {
    let none = UnsafeRawBufferPointer(start: nil, count: 0)
    switch request {
    case .keys, .changes, .results, .log, .groups:
      let key =
        switch request {
        case .changes: [Keyspace.changesMark] + Array("\(snapshot.known!)".utf8)
        case .results: [PartitionPage.resultsMark] + Array("\(snapshot.nextResult!)".utf8)
        case .log: [Keyspace.logsMark] + snapshot.log.name
        case .groups: [PartitionPage.groupsMark] + snapshot.log.name + [UInt8(ascii: " ")] + snapshot.groupCursor!
        default: [snapshot.keysMark]
        }
      return key.withUnsafeBytes { key in
        var operation = Operation(
          kind: .readPartition, key: KeyRef.listing(none, key, PartitionID(UInt16(snapshot.partition))))
        operation.options.listing = snapshot.listing
        return submit(&operation, &context)
      }
    case .value:
      return snapshot.bareRecords.last!.withUnsafeBytes { bare in
        let bare = RecordView(bare.baseAddress!)
        var operation = Operation(kind: .get, key: KeyRef(map: bare.map, key: bare.key))
        return submit(&operation, &context)
      }
    case .messages:
      return snapshot.log.name.withUnsafeBytes { name in
        var operation = Operation(kind: .readMessages, key: KeyRef.log(name))
        let bytes = Keyspace.snapshotPage * min(readAhead?.window ?? 1, Self.requestsPerPage)
        operation.options.range = FrameRange(
          from: snapshot.nextMessage, count: UInt32(MessagePage.maximumCount), bytes: UInt32(bytes))
        return submit(&operation, &context)
      }
    }
  }

  /// Asks for what a majority has, unless a copy must do.
  private func submit(_ operation: inout Operation, _ context: inout some TaskHost) -> OperationResult? {
    operation.hasOptions = true
    operation.options.readLevel = snapshot.readsCopy ? .local : .committed
    return context.submit(operation, replyTo: .task(id, element: 0, client: connection))
  }

  /// Writes a result. Returns false if the snapshot sleeps or has ended.
  ///
  /// - Parameter isHere: the result is from this core's store.
  private func add(
    _ result: OperationResult, _ request: SnapshotStream.Question, isHere: Bool, _ context: inout some TaskHost
  ) -> Bool {
    guard let client = stream?.client(&context) else { return false }
    let now = context.monotonic
    if isUseful(result, request), write(result, request, client, isHere: isHere, &context) {
      snapshot.progressAt = now
      guard snapshot.isHopeless(now: now, patience: Self.timeout) else { return true }
      abort("maps in mode atomic change too fast", &context)
    } else if now < snapshot.progressAt + Self.timeout {
      snapshot.notBefore = now + Self.retryInterval
      context.tasks.sleep(id, until: snapshot.notBefore)
    } else {
      abort("a partition can't be read from a majority of its copies", &context)
    }
    return false
  }

  // MARK: Writing

  /// Whether the owner has answered. A value may be gone since its key was listed.
  private func isUseful(_ result: OperationResult, _ request: SnapshotStream.Question) -> Bool {
    result.status == .ok || (request == .value && result.status == .notFound)
  }

  /// Adds a result to the snapshot. Returns false if it is malformed, or doesn't fit yet.
  private func write(
    _ result: OperationResult, _ request: SnapshotStream.Question, _ connection: UnsafeMutablePointer<Connection>,
    isHere: Bool, _ context: inout some TaskHost
  ) -> Bool {
    var text: [UInt8] = []
    switch request {
    case .keys:
      guard snapshot.take(keys: result.value, life: context.cluster.life, now: context.monotonic, to: &text)
      else { return false }
    case .changes:
      guard
        snapshot.take(changes: result.value, life: context.cluster.life, now: context.monotonic, to: &text)
      else {
        return false
      }
    case .results: guard snapshot.take(results: result.value, to: &text) else { return false }
    case .log: return snapshot.take(log: result.value)
    case .messages, .groups:
      guard request == .groups ? snapshot.take(groups: result.value) : snapshot.take(messages: result.value) else {
        return false
      }
      snapshot.writer.append(log: snapshot.log, to: &text)
    case .value:
      let isWritten = result.status == .notFound || writeValue(result, connection, isHere: isHere, &context)
      if isWritten { snapshot.removeBareRecord() }
      return isWritten
    }
    if !text.isEmpty { send(text, connection, &context) }
    return true
  }

  /// Writes a long value, behind the start of its record.
  private func writeValue(
    _ given: OperationResult, _ connection: UnsafeMutablePointer<Connection>, isHere: Bool,
    _ context: inout some TaskHost
  ) -> Bool {
    var result = given
    // A value of another core stays pinned in its log. That of another node is copied.
    result.isInLog = given.isInLog && isHere
    let (count, isPinned): (Int, Bool) = (result.value.count, pin.kind == .segment)
    guard result.isInLog || isPinned || count <= context.connections.memory.capacity else { return false }
    let start = snapshot.bareRecords.last!.withUnsafeBytes { bare in
      let bare = RecordView(bare.baseAddress!)
      let head = RecordHead(
        kind: .put, epoch: result.revision.epoch, offset: result.revision.offset, time: bare.time,
        expiry: result.timeToLive == 0 ? 0 : context.wall &+ result.timeToLive, contentType: result.contentType)
      return snapshot.writer.begin(record: head, map: bare.map, key: bare.key, value: result.value)
    }
    let padding = RecordLayout.padded(start.count + count) - start.count - count
    beginChunk(start.count + count + padding, connection, &context)
    start.withUnsafeBytes { context.connections.write($0.bytes, to: connection) }
    if count > 0 {
      let kept: Pin = isPinned ? exchange(&pin, with: .none) : .none
      context.attach(result.value, isInLog: result.isInLog, pin: kept, to: connection)
    }
    snapshot.owed = [UInt8](repeating: 0, count: padding) + snapshot.owed
    return true
  }

  /// Writes what belongs in front of so many bytes, and notes what belongs behind them.
  private func beginChunk(
    _ count: Int, _ connection: UnsafeMutablePointer<Connection>, _ context: inout some TaskHost
  ) {
    var text = snapshot.owed
    snapshot.owed = []
    let since = max(snapshot.notBefore, context.monotonic - min(context.monotonic, Self.longestBurst))
    if snapshot.kind != .final {
      snapshot.notBefore = since + UInt64(count) * 1_000_000_000 / UInt64(context.limits.catchUpRate)
    }
    if snapshot.isChunked {
      text += Array((String(count, radix: 16) + "\r\n").utf8)
      snapshot.owed = Array("\r\n".utf8)
    }
    text.withUnsafeBytes { context.connections.write($0.bytes, to: connection) }
  }

  /// Writes a block, or several.
  private func send(
    _ text: [UInt8], _ connection: UnsafeMutablePointer<Connection>, _ context: inout some TaskHost
  ) {
    beginChunk(text.count, connection, &context)
    text.withUnsafeBytes { text in
      // Few bytes are copied into the page, more of them into a block behind it: a page takes a send of its own.
      let first = UnsafeRawBufferPointer(rebasing: text.prefix(text.count > Chunk.capacity ? 8 : text.count))
      context.connections.write(first.bytes, to: connection)
      guard first.count < text.count else { return }
      var rest = OperationResult(status: .ok)
      rest.value = UnsafeRawBufferPointer(rebasing: text[first.count...])
      context.attach(rest.value, isInLog: rest.isInLog, pin: .none, to: connection)
    }
  }

  /// All partitions have been read.
  private func complete(_ client: UnsafeMutablePointer<Connection>, _ context: inout some TaskHost) {
    var text: [UInt8] = []
    snapshot.writer.end(to: &text)
    send(text, client, &context)
    let end = snapshot.owed + (snapshot.isChunked ? Array("0\r\n\r\n".utf8) : [])
    context.connections.write(end.span.bytes, to: client)
    stream?.end(&context)
  }

  /// Ends a snapshot that can't be completed, without its last block.
  private func abort(_ reason: String, _ context: inout some TaskHost) {
    var line = JSONWriter()
    line.add("message", "a snapshot was aborted: \(reason)")
    line.add("type", "SNAPSHOT")
    line.add("partition", snapshot.partition)
    context.shard.log(.warning, line.bytes)
    stream?.end(&context)
  }
}

extension Problem {
  static var snapshotWithoutMajority: Problem {
    Problem(
      .unavailable,
      """
      A complete snapshot needs a majority of the cluster and of each partition's copies. To save what is left, use \
      kvd snapshot --partial, or ?partial=true.
      """)
  }
}
