import Wire

// From results to response bytes.
extension Core {
  /// Answers a request at the end of its connection's output.
  @inline(__always)
  mutating func respond(
    _ connection: UnsafeMutablePointer<Connection>, _ request: UnsafePointer<BatchEntry>, _ result: OperationResult,
    pin: Pin = .none
  ) {
    let chunk = connections.reserve(connection, room(for: result, connection.pointee.isShared))
    let style = AnswerStyle(
      isHead: request.pointee.isHead, keepAlive: request.pointee.keepAlive, isHTTP10: request.pointee.isHTTP10)
    write(connection, chunk, style, result, pin: pin)
    shard.metrics.answered(request.pointee.route, result.status)
    if shard.logsRequests { log(request, result) }
  }

  /// The same for a request that isn't in the batch any more.
  mutating func respond(
    _ connection: UnsafeMutablePointer<Connection>, _ request: BatchEntry, _ result: OperationResult
  ) {
    withUnsafePointer(to: request) { respond(connection, $0, result) }
  }

  /// Answers with a JSON text.
  mutating func respond(_ request: BatchEntry, json text: [UInt8]) {
    respond(request, text, ContentType.json)
  }

  /// Answers with a plain text.
  mutating func respond(_ request: BatchEntry, text: StaticString) {
    let bytes = Array(UnsafeBufferPointer(start: text.utf8Start, count: text.utf8CodeUnitCount))
    respond(request, bytes, ContentType.plainText)
  }

  /// Answers with a text that shows a state, whatever the status.
  mutating func respond(_ request: BatchEntry, status: Status = .ok, _ text: [UInt8], _ contentType: UInt8) {
    var result = OperationResult(status: status)
    result.showsValue = true
    result.contentType = RecordContentType(code: contentType)
    text.withUnsafeBytes { bytes in
      result.value = bytes
      respond(request.connection, request, result)
    }
  }

  // MARK: Gaps

  /// Keeps the place of an answer that another core makes.
  mutating func openGap(
    _ connection: UnsafeMutablePointer<Connection>, _ request: UnsafePointer<BatchEntry>
  ) -> UnsafeMutablePointer<Chunk> {
    let gap = connections.chunks.take()
    gap.pointee.isGap = true
    gap.pointee.isHead = request.pointee.isHead
    gap.pointee.keepAlive = request.pointee.keepAlive
    gap.pointee.isHTTP10 = request.pointee.isHTTP10
    gap.pointee.route = request.pointee.route
    gap.pointee.isLongPoll = request.pointee.isLongPoll
    gap.pointee.started = request.pointee.started
    if shard.logsRequests { requests.logged[gap] = LoggedRequest(request.pointee) }
    connection.pointee.output.append(gap)
    connection.pointee.output.gaps += 1
    return gap
  }

  /// Puts an answer into its place, unless the connection is gone.
  mutating func fillGap(_ target: ReplyTarget, _ given: OperationResult, pin: Pin) {
    var result = given
    guard let connection = connection(target.connection), let gap = target.gap else { return letGo(pin, result) }
    connection.pointee.output.close(gap)
    let style = AnswerStyle(
      isHead: gap.pointee.isHead, keepAlive: gap.pointee.keepAlive, isHTTP10: gap.pointee.isHTTP10)
    if gap.pointee.nameCount > 0, result.status == .created {
      // The name is where the answer will be.
      let name = UnsafeRawBufferPointer(
        start: shard.turn.scratch.take(Int(gap.pointee.nameCount)), count: Int(gap.pointee.nameCount))
      UnsafeMutableRawPointer(mutating: name.baseAddress!).copyMemory(from: gap.bytes, byteCount: name.count)
      if style.keepAlive, !style.isHTTP10, !connection.pointee.isShared, result.value.count == 8 {
        writeAppended(connection, gap, result, name)
      } else {
        showAppended(&result, name)
        write(connection, gap, style, result, pin: .none)
      }
      letGo(pin, given)
    } else {
      write(connection, gap, style, result, pin: pin)
    }
    let duration = gap.pointee.isLongPoll ? 0 : monotonic &- gap.pointee.started
    shard.metrics.answered(gap.pointee.route, result.status, nanoseconds: duration)
    if let request = requests.logged.removeValue(forKey: gap) { log(request, result, connection.pointee.id) }
    unblock(connection)
  }

  // MARK: Writing

  /// How to write an answer, from its request.
  private struct AnswerStyle {
    var isHead: Bool
    var keepAlive: Bool
    var isHTTP10: Bool
  }

  /// The bytes of a page that an answer may need.
  @inline(__always)
  private func room(for result: OperationResult, _ isShared: Bool) -> Int {
    let value = result.value.count <= limits.copiedValue ? result.value.count : 0
    return ResponseHead.maximumCount &+ value &+ (isShared ? ResponseHead.sharedCount : 0)
  }

  /// Writes head and value into the chunk; a large value becomes the chunk's tail: a pinned slice of the log, or a heap
  /// block when it isn't in a log.
  @inline(__always)
  private mutating func write(
    _ connection: UnsafeMutablePointer<Connection>, _ chunk: UnsafeMutablePointer<Chunk>, _ style: AnswerStyle,
    _ given: OperationResult, pin: Pin
  ) {
    var result = given
    if result.status.isError && !result.showsValue {
      writeProblem(connection, chunk, style, result)
      return letGo(pin, result)
    }
    if result.form.isRecord { result.unwrapRecord(now: wall) }
    var head = ResponseHead(HTTPStatus(result.status))
    head.keepAlive = style.keepAlive
    head.http10 = style.isHTTP10
    if result.locationCount > 0 {
      head.location = result.value.baseAddress?.assumingMemoryBound(to: UInt8.self)
      head.locationCount = Int(result.locationCount)
      result.value = UnsafeRawBufferPointer(rebasing: result.value[Int(result.locationCount)...])
    }
    if result.status == .redirect {
      head.location = result.value.baseAddress?.assumingMemoryBound(to: UInt8.self)
      head.locationCount = result.value.count
      head.contentLength = 0
    } else if result.status != .noContent && result.status != .notModified {
      head.contentLength = result.value.count
      let hasValue = result.isInLog || result.value.count > 0
      if result.contentType.code != 0 {
        head.contentType = result.contentType.code
        head.isSandboxed = ContentType.isActive(code: head.contentType)
        head.contentTypeBytes = result.contentType.literal?.assumingMemoryBound(to: UInt8.self)
        head.contentTypeCount = Int(result.contentType.literalCount)
      } else if hasValue {
        head.contentType = ContentType.octetStream
      }
    }
    head.extra = result.isReplayed ? Core.replayed : result.staleness.field
    head.isShared = connection.pointee.isShared
    if result.hasRevision { head.revision = result.revision }
    if result.timeToLive > 0 { head.ttlMilliseconds = Int64(result.timeToLive) }
    if let allow = result.allow {
      head.allow = allow
      head.acceptPatch = true
    }
    let start = chunk.bytes + Int(chunk.pointee.count)
    var written = head.write(into: start, date: UnsafePointer(shard.turn.date.assumingMemoryBound(to: UInt8.self)))
    if !style.isHead && result.value.count > 0 && result.status != .notModified && result.status != .redirect {
      if result.value.count <= limits.copiedValue {
        (start + written).copyMemory(from: result.value.baseAddress.unsafelyUnwrapped, byteCount: result.value.count)
        written &+= result.value.count
        if pin.kind != .none { letGo(pin, given) }
      } else if result.form.isRecord {
        attach(connection, chunk, result, .none)
        letGo(pin, given)
      } else {
        attach(connection, chunk, result, pin)
      }
    } else {
      letGo(pin, given)
    }
    connections.advance(connection, chunk, written)
  }

  /// Makes a large value the tail of a chunk.
  mutating func attach(
    _ connection: UnsafeMutablePointer<Connection>, _ chunk: UnsafeMutablePointer<Chunk>, _ result: OperationResult, _ pin: Pin
  ) {
    chunk.pointee.tailCount = result.value.count
    connection.pointee.output.unsent += result.value.count
    if pin.kind != .none {
      chunk.pointee.pin = pin
      chunk.pointee.tail = result.value.baseAddress
    } else if result.isInLog {
      let segment = shard.store.pin(result.value)
      chunk.pointee.pin = Pin(kind: .segment, core: UInt16(index), segment: segment)
      chunk.pointee.tail = result.value.baseAddress
    } else {
      let block = UnsafeMutableRawPointer.allocate(byteCount: result.value.count, alignment: 16)
      block.copyMemory(from: result.value.baseAddress!, byteCount: result.value.count)
      chunk.pointee.pin = Pin(kind: .counted, core: 0, segment: 0)
      chunk.pointee.tail = UnsafeRawPointer(block)
      connections.collectedBytes += result.value.count
    }
  }

  /// The field of a result that an earlier attempt of the request had.
  private static let replayed: StaticString = "Idempotency-Replayed: true\r\n"

  /// What is said for another node that refused something without a sentence.
  private static let noReason = Problem(.internalError, "The node that refused this said no reason.")

  @inline(never)
  private mutating func writeProblem(
    _ connection: UnsafeMutablePointer<Connection>, _ chunk: UnsafeMutablePointer<Chunk>, _ style: AnswerStyle,
    _ result: OperationResult
  ) {
    let status = HTTPStatus(result.status)
    var given = result.message.isEmpty ? OperationResult(Core.noReason).message : result.message
    if result.problem.isFull { shard.noteFull(shard.cluster.node) }
    if result.status == .outOfMemory, case let names = shard.fullNodeNames, !names.isEmpty {
      given = shard.turn.scratch.copy(Array(given.prefix(300)) + Array(" Full: \(names).".utf8.prefix(150)))
    }
    let text = given.baseAddress!.assumingMemoryBound(to: UInt8.self)
    let isFixed = !result.problem.message.isEmpty
    let count = isFixed ? given.count : min(given.count, 300)
    // A sentence is short, so that escaped it still fits a page behind the head.
    withUnsafeTemporaryAllocation(byteCount: Wire.Problem.maximumCount(detail: count), alignment: 8) { room in
      let bodyCount = Wire.Problem.write(status, detail: text, count, into: room.baseAddress!)
      var head = ResponseHead(status)
      head.contentLength = bodyCount
      head.contentType = ContentType.problem
      head.keepAlive = style.keepAlive
      head.http10 = style.isHTTP10
      head.allow = result.allow
      head.acceptPatch = status == .unsupportedMediaType && !result.problem.isCoding
      if result.problem.isCoding { head.extra = "Accept-Encoding: identity\r\n" }
      if status == .notFound { head.extra = result.staleness.field }
      if result.isReplayed { head.extra = Core.replayed }
      if status == .unauthorized { head.extra = AccessState.challenge(for: result.problem) }
      head.isShared = connection.pointee.isShared
      if status == .serviceUnavailable || status == .tooManyRequests { head.retryAfter = 1 }
      let needed = ResponseHead.maximumCount + ResponseHead.sharedCount + bodyCount
      let target = chunk.room >= needed ? chunk : connections.reserve(connection, needed)
      let start = target.bytes + Int(target.pointee.count)
      var written = head.write(into: start, date: UnsafePointer(shard.turn.date.assumingMemoryBound(to: UInt8.self)))
      if !style.isHead {
        (start + written).copyMemory(from: room.baseAddress!, byteCount: bodyCount)
        written += bodyCount
      }
      connections.advance(connection, target, written)
    }
  }

  /// Answers a request that can't be read any further and ends the connection behind it.
  mutating func fail(_ connection: UnsafeMutablePointer<Connection>, _ problem: Problem, route: Route) {
    if connection.pointee.peer != nil { return refuse(connection, CloseReason(problem)) }
    runBatch()
    guard connection.pointee.state == .open, !connection.pointee.isLast else { return }
    let isHead = connection.pointee.body?.pointee.head.method == .head
    abandonBody(connection)
    connection.pointee.isLast = true
    connection.pointee.activity = monotonicMilliseconds  // the client has its time to take the answer
    let request = BatchEntry(
      connection: connection, route: route, isHead: isHead, keepAlive: false, isHTTP10: false, method: .get, core: 0,
      started: monotonic, path: UnsafeRawBufferPointer(start: nil, count: 0))
    respond(connection, request, OperationResult(problem))
  }
}

extension HTTPStatus {
  /// The HTTP status of an operation's status.
  @inline(__always) init(_ status: Status) { self = HTTPStatus(rawValue: status.rawValue) ?? .internalServerError }
}
