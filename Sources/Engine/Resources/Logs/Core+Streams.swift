import Wire

// Live answers (server-sent events): a stream is a position and nothing else. It asks for the messages from there on,
// as any reader does, writes them as events, and asks for more when the client has taken those. So a client that stops
// reading costs one page.
extension Core {
  /// Milliseconds that a stream waits before it says that it is still there.
  private static var heartbeat: UInt64 { 15_000 }
  /// Bytes of messages that are written at once.
  private static var streamBytes: UInt32 { 32 << 10 }

  /// Follows a log.
  mutating func openStream(_ gather: Gather) {
    startStream(gather, defersHead: gather.log.range.from == .max)
    guard gather.stream else { return }
    gather.log.range.bytes = Core.streamBytes
    gather.log.timeout = Core.heartbeat
    readLog(gather)
  }

  /// Answers with a stream, which ends with its connection; only with its head if no more was asked for.
  ///
  /// - Parameter defersHead: see `StreamFraming.head`.
  mutating func startStream(_ gather: Gather, defersHead: Bool = false) {
    let connection = gather.entry.connection
    // Without the charset, Python's `requests` decodes text as Latin-1.
    let type: StaticString = gather.kind == .snapshot ? "application/octet-stream" : "text/event-stream; charset=utf-8"
    var head = ResponseHead(.ok)
    head.contentType = ContentType.literal
    head.keepAlive = false
    // Otherwise nginx holds events back until its buffer is full.
    head.extra = "X-Accel-Buffering: no\r\n"
    head.isShared = connection.pointee.isShared
    head.chunked = !gather.entry.isHTTP10
    head.contentTypeBytes = type.utf8Start
    head.contentTypeCount = type.utf8CodeUnitCount
    let room = shard.turn.scratch.take(ResponseHead.maximumCount + ResponseHead.sharedCount)
    let count = head.write(into: room, date: UnsafePointer(shard.turn.date.assumingMemoryBound(to: UInt8.self)))
    let bytes = UnsafeRawBufferPointer(start: room, count: count)
    if defersHead, !gather.entry.isHead {
      gather.framing.head = [UInt8](bytes)
    } else {
      connections.write(bytes.bytes, to: connection)
    }
    // A snapshot writes its own chunks.
    gather.framing.isChunked = head.chunked && gather.kind != .snapshot
    shard.metrics.answered(gather.entry.route, .ok)
    connection.pointee.isLast = true
    guard !gather.entry.isHead else { return }
    gather.stream = true
    gather.id = resources.number(gather)
    connection.pointee.stream = gather.id
    connection.pointee.output.gaps += 1  // it is never answered to the end
  }

  /// Writes what came; the next messages are asked for when that was sent.
  mutating func goOn(_ gather: Gather, _ result: OperationResult, _ page: LogPage?) {
    guard let connection = connections.find(gather.connection), connection.pointee.state == .open else { return }
    if result.status == .unavailable, result.message.elementsEqual(OperationResult(.overloaded).message) {
      return resources.watches.retry(stream: gather.id, now: monotonic)
    }
    guard let page else {
      gather.rest.append(EventText(Array(": ".utf8) + result.message + [UInt8(ascii: "\n")]))
      _ = writeRest(gather, connection)
      return endStream(connection)
    }
    let partition = gather.map.withUnsafeBytes { KeyRef.log($0).partition }
    // A large message has a page to itself, and needs a copy unless it is in this core's log.
    if let message = page.message(0), !result.isInPlace,
      !connections.hasCapacity(forResponse: message.value.count, limit: limits.collectedBytes),
      resources.watches.values.find(message, in: partition) == nil
    {
      return resources.watches.retry(stream: gather.id, now: monotonic)
    }
    let text = gather.log.events(of: page, marksPositions: shard.cluster.hasNodeWithoutCursors) {
      LargeValues.value(of: $0, in: partition, isInLog: result.isInPlace, core: &self)
    }
    gather.rest.append(text)
    _ = writeRest(gather, connection)
  }

  /// Continues streams whose clients have taken what was written, and reads of logs that need another attempt.
  mutating func resumeStreams() {
    let ready = resources.readyStreams
    resources.readyStreams.removeAll(keepingCapacity: true)
    for id in ready {
      guard let gather = resources.gathers[id] else { continue }
      guard let connection = connections.find(gather.connection), connection.pointee.state == .open else {
        if !gather.stream { resources.gathers[id] = nil }
        continue
      }
      gather.isYielding = false
      if !gather.stream {
        // Those who hang up while they wait are released in time, but this one has done so before.
        if connection.pointee.hasHungUp { gather.log.timeout = min(gather.log.timeout, limits.waitAfterHangUp) }
        readLog(gather)
      } else if isShuttingDown {
        endStream(connection)
      } else if gather.kind == .watch {
        resumeWatch(gather)
      } else if gather.kind == .snapshot {
        goOn(snapshot: gather)
      } else if writeRest(gather, connection), gather.expected == 0, connection.pointee.output.isEmpty {
        if gather.log.remaining == 0 { endStream(connection) } else { readLog(gather) }
      }
      shard.turn.scratch.reset()
    }
  }

  /// The connection ends behind what was written: the client goes on elsewhere.
  mutating func endStream(_ connection: UnsafeMutablePointer<Connection>) {
    guard connection.pointee.stream != 0 else { return }
    if let client = resources.gathers[connection.pointee.stream], let subscription = client.subscription,
      client.rest.isEmpty, client.place == subscription.next, subscription.reader.hasNews,
      subscription.reader.watch.asOf.isEmpty
    {
      // It goes on behind the last event, and not behind the last mark.
      subscription.mark.bytes.withUnsafeBytes {
        client.framing.write($0) { connections.write($0.bytes, to: connection) }
      }
    }
    if let client = resources.gathers[connection.pointee.stream] {
      client.framing.finish(isInsideEvent: !client.rest.isEmpty) { connections.write($0.bytes, to: connection) }
    }
    leaveStream(connection.pointee.stream)
    connection.pointee.stream = 0
    connection.pointee.output.gaps -= 1
    connections.markDirty(connection)
  }

  /// Bytes that wait for a client at most.
  private static var unsentBytes: Int { 32 << 10 }

  /// Writes as much of a stream's text as may wait for its client; whether that was all.
  mutating func writeRest(_ gather: Gather, _ connection: UnsafeMutablePointer<Connection>) -> Bool {
    guard !gather.rest.isEmpty else { return true }
    connection.pointee.isResting = false
    var budget = shard.turn.streamBudget
    gather.rest.drain(capacity: Core.unsentBytes - connection.pointee.output.unsent, budget: &budget) { bytes in
      gather.framing.write(bytes) { connections.write($0.bytes, to: connection) }
      gather.spokeAt = monotonic
    }
    shard.turn.streamBudget = budget
    if gather.rest.isEmpty { return true }
    // Otherwise it continues when a send completes.
    if connection.pointee.output.isEmpty, !gather.isYielding {
      gather.isYielding = true
      resources.readyStreams.append(gather.id)
    }
    return false
  }
}
