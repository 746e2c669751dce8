import Basics
import ServerWire
import Wire

/// Turns results into HTTP responses, at the end of a connection's output or in a gap.
struct ResponseWriter: ~Copyable {
  private let anchor = Anchor()
  /// Templates for fast path responses.
  var plainHead = PlainHead()
  /// The requests of open gaps; only kept if requests are logged.
  private(set) var logged: [UnsafeMutablePointer<Chunk>: LoggedRequest] = [:]

  deinit { plainHead.deallocate() }

  /// Forgets the requests of a connection that has closed.
  mutating func forgetGaps(of connection: UnsafeMutablePointer<Connection>) {
    var next = logged.isEmpty ? nil : connection.pointee.output.first
    while let chunk = next {
      logged[chunk] = nil
      next = chunk.pointee.next
    }
  }
}

extension ResponseWriter {
  /// Writes a response at the end of the connection's output.
  @inline(__always)
  mutating func respond(
    _ connection: UnsafeMutablePointer<Connection>, _ request: UnsafePointer<BatchEntry>, _ result: OperationResult,
    pin: Pin, _ connections: inout Connections, _ shard: inout Shard
  ) {
    let chunk = connections.reserve(connection, room(for: result, request.pointee.isShared, shard))
    write(connection, chunk, PendingResponse(request), result, pin: pin, &connections, &shard)
    shard.metrics.answered(request.pointee.route, result.status)
    if shard.logsRequests { LoggedRequest(request.pointee).log(result, on: connection.pointee.id, &shard) }
  }

  /// Reserves the position of a later response.
  mutating func openGap(
    _ connection: UnsafeMutablePointer<Connection>, _ request: UnsafePointer<BatchEntry>,
    _ connections: inout Connections, _ shard: inout Shard
  ) -> UnsafeMutablePointer<Chunk> {
    let gap = connections.openGap(connection)
    gap.pending.initialize(to: PendingResponse(request))
    if shard.logsRequests { logged[gap] = LoggedRequest(request.pointee) }
    return gap
  }

  /// Writes a response into its gap, unless the connection is gone.
  mutating func fill(
    _ gap: UnsafeMutablePointer<Chunk>, of id: ConnectionID, with given: OperationResult, pin: Pin,
    fields: UnsafeRawBufferPointer? = nil,
    _ connections: inout Connections, _ shard: inout Shard
  ) {
    var result = given
    guard let connection = connections.find(id) else { return connections.release(pin, of: result.value, &shard) }
    let style = gap.pending.pointee
    shard.record(given, in: gap, of: connection, isFailure: given.status.isFailure)
    connection.pointee.output.close(gap)
    if style.nameCount > 0, result.status == .created {
      // The response is about to overwrite the name.
      let name = shard.turn.scratch.copy(UnsafeRawBufferPointer(start: gap.pending + 1, count: Int(style.nameCount)))
      if style.keepAlive, !style.isHTTP10, !style.isShared, result.value.count == 8 {
        writeAppended(connection, gap, result, name, &connections, &shard)
      } else {
        result.describeAppend(to: name, &shard.turn.scratch)
        write(connection, gap, style, result, pin: .none, &connections, &shard)
      }
      connections.release(pin, of: given.value, &shard)
    } else if style.route == .put, result.isPlainlyStored, pin.kind == .none, style.keepAlive, !style.isHTTP10,
      !style.isShared, !shard.logsRequests
    {
      let count = plainHead.writeStored(isNew: result.status == .created, revision: result.revision, to: gap.bytes)
      connections.advance(connection, gap, count)
    } else {
      write(connection, gap, style, result, pin: pin, fields: fields, &connections, &shard)
    }
    shard.metrics.answered(
      style.route, result.status, nanoseconds: style.isLongPoll ? 0 : shard.monotonic &- style.started)
    if !logged.isEmpty { logged.removeValue(forKey: gap)?.log(result, on: id, &shard) }
    connections.unblock(connection, &shard)
  }

  /// Writes the response to an append of one message.
  mutating func writeAppended(
    _ connection: UnsafeMutablePointer<Connection>, _ chunk: UnsafeMutablePointer<Chunk>, _ result: OperationResult,
    _ name: UnsafeRawBufferPointer, _ connections: inout Connections, _ shard: inout Shard
  ) {
    let written = ResponseHead.writeAppended(
      UInt64(littleEndian: result.value.loadUnaligned(as: UInt64.self)), result.revision, to: name,
      into: chunk.bytes + Int(chunk.pointee.count),
      date: UnsafePointer(shard.turn.date.assumingMemoryBound(to: UInt8.self)))
    connections.advance(connection, chunk, written)
  }

  /// The maximum bytes that the response needs in a chunk.
  @inline(__always)
  private func room(for result: OperationResult, _ isShared: Bool, _ shard: borrowing Shard) -> Int {
    let value = result.value.count <= shard.limits.copiedValue ? result.value.count : 0
    return ResponseHead.maximumCount &+ value &+ (isShared ? ResponseHead.sharedCount : 0)
  }

  /// Writes head and value into the chunk; a large value becomes the chunk's tail: a pinned slice of the log, or a heap
  /// block when it isn't in a log.
  @inline(__always)
  private mutating func write(
    _ connection: UnsafeMutablePointer<Connection>, _ chunk: UnsafeMutablePointer<Chunk>, _ style: PendingResponse,
    _ given: OperationResult, pin: Pin, fields: UnsafeRawBufferPointer? = nil, _ connections: inout Connections,
    _ shard: inout Shard
  ) {
    var result = given
    if result.status.isError && !result.showsValue {
      writeProblem(connection, chunk, style, result, fields, &connections, &shard)
      return connections.release(pin, of: result.value, &shard)
    }
    if result.form.isRecord { result.unwrapRecord(now: shard.wall) }
    var head = ResponseHead(HTTPStatus(result.status))
    head.valueFields = fields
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
      head.contentLength = style.isHead ? max(result.value.count, Int(result.wholeLength)) : result.value.count
      if result.contentType.code != 0 {
        head.contentType = result.contentType.code
        head.isSandboxed = ContentType.isActive(code: head.contentType)
        head.contentTypeBytes = result.contentType.literal?.assumingMemoryBound(to: UInt8.self)
        head.contentTypeCount = Int(result.contentType.literalCount)
      } else if result.hasValue {
        head.contentType = ContentType.octetStream
      }
    }
    head.extra = result.isReplayed ? ResponseWriter.replayed : result.staleness.field
    head.isShared = style.isShared
    if result.hasRevision { head.revision = result.revision }
    if result.timeToLive > 0 { head.ttlMilliseconds = Int64(result.timeToLive) }
    if let allow = result.allow {
      head.allow = allow
      head.acceptPatch = true
    }
    let start = chunk.bytes + Int(chunk.pointee.count)
    var written = head.write(into: start, date: UnsafePointer(shard.turn.date.assumingMemoryBound(to: UInt8.self)))
    if !style.isHead && result.value.count > 0 && result.status != .notModified && result.status != .redirect {
      if result.value.count <= shard.limits.copiedValue {
        (start + written).copyMemory(from: result.value.baseAddress.unsafelyUnwrapped, byteCount: result.value.count)
        written &+= result.value.count
        if pin.kind != .none { connections.release(pin, of: given.value, &shard) }
      } else if result.form.isRecord {
        connections.attach(result.value, isInLog: result.isInLog, pin: .none, to: chunk, of: connection, &shard)
        connections.release(pin, of: given.value, &shard)
      } else {
        connections.attach(result.value, isInLog: result.isInLog, pin: pin, to: chunk, of: connection, &shard)
      }
    } else {
      connections.release(pin, of: given.value, &shard)
    }
    connections.advance(connection, chunk, written)
  }

  /// The header that marks a result replayed from an earlier attempt.
  private static let replayed: StaticString = "Idempotency-Replayed: true\r\n"

  /// The fallback for an error that another node returned without a message.
  private static let noReason = Problem(.internalError, "Another node rejected the request without giving a reason.")

  @inline(never)
  private mutating func writeProblem(
    _ connection: UnsafeMutablePointer<Connection>, _ chunk: UnsafeMutablePointer<Chunk>, _ style: PendingResponse,
    _ result: OperationResult, _ fields: UnsafeRawBufferPointer?, _ connections: inout Connections, _ shard: inout Shard
  ) {
    let status = HTTPStatus(result.status)
    var given = result.message.isEmpty ? OperationResult(ResponseWriter.noReason).message : result.message
    if result.problem.isFull { shard.noteFull(shard.cluster.node) }
    if result.status == .outOfMemory, case let names = shard.fullNodeNames, !names.isEmpty {
      given = shard.turn.scratch.copy(Array(given.prefix(300)) + Array(" Full: \(names).".utf8.prefix(150)))
    }
    let text = given.baseAddress!.assumingMemoryBound(to: UInt8.self)
    let isFixed = !result.problem.message.isEmpty
    let count = isFixed ? given.count : min(given.count, 300)
    // The message is short enough to fit in a page after the head, even when escaped.
    withUnsafeTemporaryAllocation(byteCount: ProblemDetails.maximumCount(detail: count), alignment: 8) { buffer in
      let code: ErrorCode = ErrorCode(result.status, UnsafeRawBufferPointer(start: text, count: count))
      let bodyCount = ProblemDetails.write(
        status, code: code.name(result.status), detail: text, count, into: buffer.baseAddress!)
      var head = ResponseHead(status)
      head.contentLength = bodyCount
      head.valueFields = fields
      if result.timeToLive > 0 { head.ttlMilliseconds = Int64(result.timeToLive) }
      head.contentType = ContentType.problem
      head.keepAlive = style.keepAlive
      head.http10 = style.isHTTP10
      head.allow = result.allow
      head.acceptPatch = status == .unsupportedMediaType && !result.problem.isCoding
      if result.problem.isCoding { head.extra = "Accept-Encoding: identity\r\n" }
      if status == .notFound { head.extra = result.staleness.field }
      if result.isReplayed { head.extra = ResponseWriter.replayed }
      if status == .unauthorized { head.extra = AccessState.challenge(for: result.problem) }
      head.isShared = style.isShared
      if result.status.isHandlers { head.extra = "Kvd-Handler: true\r\n" }
      if result.status == .unavailable || result.status == .tooManyRequests { head.retryAfter = 1 }
      let needed = ResponseHead.maximumCount + ResponseHead.sharedCount + bodyCount
      let target = chunk.room >= needed ? chunk : connections.reserve(connection, needed)
      let start = target.bytes + Int(target.pointee.count)
      var written = head.write(into: start, date: UnsafePointer(shard.turn.date.assumingMemoryBound(to: UInt8.self)))
      if !style.isHead {
        (start + written).copyMemory(from: buffer.baseAddress!, byteCount: bodyCount)
        written += bodyCount
      }
      connections.advance(connection, target, written)
    }
  }
}

extension PendingResponse {
  @inline(__always)
  fileprivate init(_ request: UnsafePointer<BatchEntry>) {
    self.init(
      started: request.pointee.started, route: request.pointee.route, isHead: request.pointee.isHead,
      keepAlive: request.pointee.keepAlive, isHTTP10: request.pointee.isHTTP10, isLongPoll: request.pointee.isLongPoll,
      isShared: request.pointee.isShared)
  }
}

extension OperationResult {
  /// Converts an append's result to its HTTP form: the message's location, then JSON.
  package mutating func describeAppend(to name: UnsafeRawBufferPointer, _ scratch: inout Scratch) {
    func number(_ offset: Int) -> UInt64 {
      UInt64(littleEndian: value.loadUnaligned(fromByteOffset: offset, as: UInt64.self))
    }
    let buffer = scratch.take(name.count + 256).assumingMemoryBound(to: UInt8.self)
    var at = Text.write("/v1/logs/", to: buffer)
    UnsafeMutableRawPointer(buffer + at).copyMemory(from: name.baseAddress!, byteCount: name.count)
    at += name.count
    at += Text.write("/", to: buffer + at)
    at += Text.writeDecimal(number(0), to: buffer + at)
    locationCount = UInt8(at)
    if value.count == 8 {
      at += Text.write("{\"position\":", to: buffer + at)
      at += Text.writeDecimal(number(0), to: buffer + at)
    } else {
      at += Text.write("{\"first\":", to: buffer + at)
      at += Text.writeDecimal(number(0), to: buffer + at)
      at += Text.write(",\"last\":", to: buffer + at)
      at += Text.writeDecimal(number(8), to: buffer + at)
    }
    at += Text.write(",\"revision\":\"", to: buffer + at)
    at += Text.writeRevision(revision, to: buffer + at)
    at += Text.write("\"}\n", to: buffer + at)
    value = UnsafeRawBufferPointer(start: buffer, count: at)
    contentType = RecordContentType(code: ContentType.json)
  }
}

extension HTTPStatus {
  /// The HTTP status of an operation's status.
  @inline(__always) init(_ status: Status) { self = HTTPStatus(rawValue: status.code) ?? .internalServerError }
}
