import Basics
import ServerWire
import Wire

// From results to response bytes.
extension Core {
  /// Answers a request at the end of its connection's output.
  @inline(__always)
  mutating func respond(
    _ connection: UnsafeMutablePointer<Connection>, _ request: UnsafePointer<BatchEntry>, _ result: OperationResult,
    pin: Pin = .none
  ) {
    if shard.activity.isNotable(result.status, nanoseconds: monotonic &- request.pointee.started) {
      shard.record(result, of: request, in: requests)
    }
    responses.respond(connection, request, result, pin: pin, &connections, &shard)
  }

  /// The same for a request that isn't in the batch any more.
  package mutating func respond(
    _ connection: UnsafeMutablePointer<Connection>, _ request: BatchEntry, _ result: OperationResult
  ) {
    withUnsafePointer(to: request) { respond(connection, $0, result) }
  }

  /// Answers with a JSON text.
  package mutating func respond(_ request: BatchEntry, json text: [UInt8]) {
    respond(request, text, ContentType.json)
  }

  /// Answers with a plain text.
  package mutating func respond(_ request: BatchEntry, text: StaticString) {
    let bytes = Array(UnsafeBufferPointer(start: text.utf8Start, count: text.utf8CodeUnitCount))
    respond(request, bytes, ContentType.plainText)
  }

  /// Answers with a text that shows a state, whatever the status.
  package mutating func respond(_ request: BatchEntry, status: Status = .ok, _ text: [UInt8], _ contentType: UInt8) {
    if request.method == .options, status == .ok {
      // A probe that passes responds to OPTIONS as every other resource does.
      var result = OperationResult(status: .noContent)
      result.allow = "GET, HEAD, OPTIONS"
      return respond(request.connection, request, result)
    }
    var result = OperationResult(status: status)
    result.showsValue = true
    result.contentType = RecordContentType(code: contentType)
    text.withUnsafeBytes { bytes in
      result.value = bytes
      respond(request.connection, request, result)
    }
  }

  /// Answers a request that can't be read any further and ends the connection behind it.
  /// `/v1/top` shows `method` and `path`.
  mutating func fail(
    _ connection: UnsafeMutablePointer<Connection>, _ problem: Problem, route: Route, method: HTTPMethod = .get,
    path: UnsafeRawBufferPointer = UnsafeRawBufferPointer(start: nil, count: 0)
  ) {
    if case .frames = connection.pointee.client { return refuse(connection, CloseReason(problem)) }
    runBatch()
    guard connection.pointee.state == .open, !connection.pointee.isLast else { return }
    let isHead = connection.pointee.body?.pointee.head.method == .head
    abandonBody(connection)
    connection.pointee.isLast = true
    connection.pointee.activity = monotonicMilliseconds  // the client has its time to take the answer
    let request = BatchEntry(
      connection: connection, route: route, isHead: isHead, keepAlive: false, isHTTP10: false,
      isShared: connection.pointee.isShared, method: method, core: 0, started: monotonic, path: path)
    respond(connection, request, OperationResult(problem))
  }

  /// Responds to `GET /`, which needs header fields that no other response has. Copies the body unless `isLasting`.
  package mutating func respond(
    _ request: Endpoint.Request, _ status: HTTPStatus, _ contentType: UInt8, _ body: UnsafeRawBufferPointer,
    isLasting: Bool = false, fields: String = ""
  ) {
    let entry = request.entry
    var head = ResponseHead(status)
    head.contentType = contentType
    head.contentLength = status == .notModified ? -1 : body.count
    head.keepAlive = entry.keepAlive
    head.http10 = entry.isHTTP10
    head.extra = "Vary: Accept\r\n"
    head.isShared = entry.isShared
    let chunk = connections.reserve(
      entry.connection, ResponseHead.maximumCount + ResponseHead.sharedCount + fields.utf8.count)
    let start = chunk.end
    var count = head.write(into: start, date: UnsafePointer(shard.turn.date.assumingMemoryBound(to: UInt8.self)))
    // Insert the other fields before the final empty line.
    count -= 2
    for byte in (fields + "\r\n").utf8 {
      start.storeBytes(of: byte, toByteOffset: count, as: UInt8.self)
      count += 1
    }
    if !entry.isHead, !body.isEmpty {
      var tail = body.baseAddress!
      if !isLasting {
        let copy = UnsafeMutableRawPointer.allocate(byteCount: body.count, alignment: 16)
        copy.copyMemory(from: tail, byteCount: body.count)
        tail = UnsafeRawPointer(copy)
      }
      chunk.pointee.tail = tail
      chunk.pointee.tailCount = body.count
      chunk.pointee.pin = isLasting ? .none : .heap
      entry.connection.pointee.output.unsent += body.count
    }
    connections.advance(entry.connection, chunk, count)
    shard.metrics.answered(entry.route, Status(rawValue: status.rawValue))
    if shard.logsRequests {
      LoggedRequest(entry).log(
        OperationResult(status: Status(rawValue: status.rawValue)), on: entry.connection.pointee.id, &shard)
    }
  }

  /// Responds with 204 and the given header lines.
  package mutating func respond(_ entry: BatchEntry, fields: [UInt8]) {
    var head = ResponseHead(.noContent)
    head.keepAlive = entry.keepAlive
    head.http10 = entry.isHTTP10
    let chunk = connections.reserve(entry.connection, ResponseHead.maximumCount + fields.count)
    let count = head.write(into: chunk.end, date: UnsafePointer(shard.turn.date.assumingMemoryBound(to: UInt8.self)))
    // Insert the fields before the final empty line.
    let end = chunk.end + (count - 2)
    fields.withUnsafeBytes { end.copyMemory(from: $0.baseAddress!, byteCount: fields.count) }
    (end + fields.count).storeBytes(of: UInt16(0x0A0D).littleEndian, as: UInt16.self)
    shard.metrics.answered(entry.route, .noContent)
    connections.advance(entry.connection, chunk, count + fields.count)
  }
}
