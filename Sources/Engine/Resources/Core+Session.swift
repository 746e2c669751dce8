import Wire

extension Endpoint {
  /// Signing in and out.
  static let session = Endpoint(
    path: "v1/session", route: .other, takesPost: true, takesDelete: true, isOpen: true
  ) { (core, request) throws(Problem) in
    try core.serveSession(request)
  }
}

// `POST /v1/session`: keeps a `Session` of the request's token in a cookie, for the dashboard. A browser can't send
// `Authorization` with an event stream. `HttpOnly` hides it from scripts, and `SameSite=Strict` keeps it out of the
// requests of other sites' pages.
extension Core {
  mutating func serveSession(_ request: Endpoint.Request) throws(Problem) {
    var line: [UInt8] = []
    func add(_ text: StaticString) { appendJSON(text, to: &line) }
    add("Set-Cookie: ")
    add(AccessState.cookie)
    if request.head.pointee.method == .delete {
      add("; Max-Age=0")
    } else if connections.access.isGuarded {
      let field = UnsafeRawBufferPointer(start: request.bytes, slice: request.head.pointee.authorization)
      guard let token = AccessState.bearerToken(field) else { throw .noToken }
      guard let key = connections.access.table.grant(for: token)?.sessionKey else { throw .unknownToken }
      line += Session(key: key, now: wall).text.utf8
    }
    add("; Path=/; HttpOnly; SameSite=Strict")
    // A browser that came over TLS shall send it nowhere else.
    if UnsafeRawBufferPointer(start: request.bytes, slice: request.head.pointee.origin).starts("https://") {
      add("; Secure")
    }
    add("\r\n")
    respond(request.entry, fields: line)
  }

  /// Answers with 204 and these field lines.
  private mutating func respond(_ entry: BatchEntry, fields: [UInt8]) {
    var head = ResponseHead(.noContent)
    head.keepAlive = entry.keepAlive
    head.http10 = entry.isHTTP10
    let chunk = connections.reserve(entry.connection, ResponseHead.maximumCount + fields.count)
    let count = head.write(into: chunk.end, date: UnsafePointer(shard.turn.date.assumingMemoryBound(to: UInt8.self)))
    // In front of the empty line.
    let end = chunk.end + (count - 2)
    fields.withUnsafeBytes { end.copyMemory(from: $0.baseAddress!, byteCount: fields.count) }
    (end + fields.count).storeBytes(of: UInt16(0x0A0D).littleEndian, as: UInt16.self)
    shard.metrics.answered(entry.route, .noContent)
    connections.advance(entry.connection, chunk, count + fields.count)
  }
}
