import Wire

// The short way of a plain append, `POST /v1/logs/{log}` with nothing but a body: clients repeat the same head again
// and again. One that was parsed before needn't be parsed again. Whatever is rarer goes the long way, which gives the
// same bytes for these too.
extension Core {
  /// Bytes before the log's name.
  private static var nameStart: Int { 14 }

  /// Takes and answers the request at the start of `bytes` if it is such an append, all there, and its head is the one
  /// that was learned. Answers its bytes; 0 if it has to go the long way.
  @inline(__always)
  mutating func receiveAppend(
    _ connection: UnsafeMutablePointer<Connection>, _ bytes: UnsafePointer<UInt8>, _ count: Int
  ) -> Int {
    let template = requests.appends.template(connection.pointee.appendTemplate)
    let headCount = template.pointee.count
    guard headCount > 0, count >= headCount &+ template.pointee.bodyCount,
      longBytesEqual(bytes, template.tail, headCount), !isWindingDown, shard.cluster.permits(.messages)
    else { return 0 }
    return append(connection, bytes, template)
  }

  @inline(never)
  private mutating func append(
    _ connection: UnsafeMutablePointer<Connection>, _ bytes: UnsafePointer<UInt8>,
    _ template: UnsafeMutablePointer<HeadTemplate>
  ) -> Int {
    let name = UnsafeRawBufferPointer(start: bytes + Core.nameStart, count: template.pointee.nameCount)
    runBatch()
    guard connection.pointee.state == .open else { return 0 }
    defer { shard.turn.scratch.reset() }
    let taken = template.pointee.count &+ template.pointee.bodyCount
    let body = UnsafeRawBufferPointer(start: bytes + template.pointee.count, count: template.pointee.bodyCount)
    let key = KeyRef.log(name, hash: template.pointee.hash)
    let operation = frames.operations
    let entry = BatchEntry(append: connection, started: monotonic)
    guard !shard.isReplicated, shard.isHere(key.hash), shard.cluster.mayWrite(key.partition) else {
      prepare(operation, .appendMessage, name, body)
      operation.pointee.contentType = RecordContentType(code: template.pointee.contentType)
      appendOnce(operation, name, entry)
      return taken
    }
    operation.pointee.setPlain(.appendMessage, key, body, contentType: template.pointee.contentType)
    let result = keyspace.executeOnLog(operation, &shard)
    drainKeyspace()
    if result.status == .created {
      responses.writeAppended(
        connection, connections.reserve(connection, ResponseHead.maximumCount), result, name, &connections, &shard)
      shard.metrics.answered(.log, result.status)
    } else {
      respond(connection, entry, result)
    }
    return taken
  }

  /// Keeps a head, if it is that of a plain append.
  mutating func learnAppend(_ request: LogRequest) {
    guard !request.isEnveloped, request.position == nil, request.head.pointee.isPlainAppend, !shard.logsRequests,
      connections.access.permitsTemplate(request.entry.connection, request.head, request.bytes),
      request.name.baseAddress == UnsafeRawPointer(request.bytes + Core.nameStart),
      request.head.pointee.headCount <= HeadTemplates.maximumTail, request.body.count <= limits.editedValue
    else { return }
    var template = HeadTemplate(
      count: Int(request.head.pointee.headCount), bodyCount: request.body.count, isPut: true, contentType: 0)
    template.nameCount = request.name.count
    template.hash = KeyRef.log(request.name).hash
    if RequestHead.isPresent(request.head.pointee.contentType) {
      let text = UnsafeRawBufferPointer(start: request.bytes, slice: request.head.pointee.contentType)
      guard text.count > 0, text.count <= ContentType.maximumCount else { return }
      template.contentType = ContentType.code(text.baseAddress!.assumingMemoryBound(to: UInt8.self), text.count)
      guard template.contentType != ContentType.literal else { return }
    }
    request.entry.connection.pointee.appendTemplate = requests.appends.keep(template, request.bytes)
  }
}

extension RequestHead {
  /// Whether it asks for nothing but to store the body.
  fileprivate var isPlainAppend: Bool {
    method == .post && http11 && keepAlive && !chunked && !expectContinue && !hasQuery && !pathHasEscapes
      && !RequestHead.isPresent(ifMatch) && !RequestHead.isPresent(ifNoneMatch)
      && !RequestHead.isPresent(idempotencyKey) && unserved.isNone
  }
}

extension BatchEntry {
  /// What a plain append is that took the short way.
  fileprivate init(append connection: UnsafeMutablePointer<Connection>, started: UInt64) {
    self.init(
      connection: connection, route: .log, isHead: false, keepAlive: true, isHTTP10: false, method: .post, core: 0,
      started: started, path: UnsafeRawBufferPointer(start: nil, count: 0))
  }
}
