import Wire

extension Endpoint {
  /// Who the node is: a page for browsers, JSON for everybody else.
  static let status = Endpoint(path: "", route: .status) { (core, request) throws(Problem) in
    if let page = core.shard.configuration.page, request.isOfBrowser {
      core.respond(request, page)
    } else {
      core.statusText().withUnsafeBytes { core.respond(request, .ok, ContentType.json, $0) }
    }
  }
}

extension Endpoint.Request {
  /// Whether a browser asks, to show what it gets. All of them name XHTML then; some HTTP libraries send `text/html` on
  /// their own.
  fileprivate var isOfBrowser: Bool { head.pointee.isNavigation(bytes) }

  /// Whether If-None-Match has a tag, or is `*` (RFC 9110, section 13.1.2).
  fileprivate func knows(_ tag: String) -> Bool {
    let known = String(decoding: UnsafeRawBufferPointer(start: bytes, slice: head.pointee.ifNoneMatch), as: UTF8.self)
    return known.split(whereSeparator: { $0 == "," || $0 == " " || $0 == "\t" }).contains {
      $0 == "*" || $0 == tag || $0 == "W/" + tag
    }
  }
}

// `GET /` alone has several forms, and so header fields that no other answer has.
extension Core {
  fileprivate mutating func respond(_ request: Endpoint.Request, _ page: BrowserPage) {
    let fields =
      "ETag: \(page.tag)\r\nContent-Security-Policy: \(page.policy)\r\nX-Content-Type-Options: nosniff\r\n"
      + "Referrer-Policy: no-referrer\r\n"
    if request.knows(page.tag) {
      respond(request, .notModified, ContentType.none, UnsafeRawBufferPointer(start: nil, count: 0), fields: fields)
    } else {
      respond(request, .ok, ContentType.html, page.body, isLasting: true, fields: fields)
    }
  }

  /// Answers with one of the forms. A body that isn't `isLasting` is copied.
  fileprivate mutating func respond(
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
    head.isShared = entry.connection.pointee.isShared
    let chunk = connections.reserve(
      entry.connection, ResponseHead.maximumCount + ResponseHead.sharedCount + fields.utf8.count)
    let start = chunk.end
    var count = head.write(into: start, date: UnsafePointer(shard.turn.date.assumingMemoryBound(to: UInt8.self)))
    // The other fields go before the empty line at the end.
    count -= 2
    for byte in (fields + "\r\n").utf8 {
      start.storeBytes(of: byte, toByteOffset: count, as: UInt8.self)
      count += 1
    }
    if !entry.isHead, !body.isEmpty {
      chunk.pointee.tail = isLasting ? body.baseAddress : UnsafeRawPointer(copy(body))
      chunk.pointee.tailCount = body.count
      chunk.pointee.pin = isLasting ? .none : .heap
      entry.connection.pointee.output.unsent += body.count
    }
    connections.advance(entry.connection, chunk, count)
    shard.metrics.answered(entry.route, Status(rawValue: status.rawValue))
    if shard.logsRequests { LoggedRequest(entry).log(OperationResult(status: Status(rawValue: status.rawValue)), on: entry.connection.pointee.id, &shard) }
  }

  private func copy(_ bytes: UnsafeRawBufferPointer) -> UnsafeMutableRawPointer {
    let block = UnsafeMutableRawPointer.allocate(byteCount: bytes.count, alignment: 16)
    block.copyMemory(from: bytes.baseAddress!, byteCount: bytes.count)
    return block
  }
}
