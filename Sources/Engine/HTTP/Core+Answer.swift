import Wire

// From results to response bytes.
extension Core {
  /// Answers a request at the end of its connection's output.
  @inline(__always)
  mutating func respond(
    _ connection: UnsafeMutablePointer<Connection>, _ request: UnsafePointer<BatchEntry>, _ result: OperationResult,
    pin: Pin = .none
  ) {
    responses.respond(connection, request, result, pin: pin, &connections, &shard)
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
  mutating func fail(_ connection: UnsafeMutablePointer<Connection>, _ problem: Problem, route: Route) {
    if case .frames = connection.pointee.client { return refuse(connection, CloseReason(problem)) }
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
