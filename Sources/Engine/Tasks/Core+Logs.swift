import Basics
import ServerWire
import Topology
import Wire

// `/messages` and `/v1/logs/…`: from requests to operations on logs, and from their results to answers.
extension Core {
  mutating func serveLog(_ request: LogRequest) throws(Problem) {
    guard !request.name.isEmpty else { throw .badLogName }
    do { try shard.checkMapName(request.name.bytes) } catch { throw .badLogName }
    guard shard.cluster.permits(.messages) else { throw .needs(.messages) }
    var position: UInt64?
    if let text = request.position {
      guard let number = text.asInteger, number > 0 else { throw .noSuchMessage }
      position = UInt64(number)
    }
    try request.head.pointee.refuseConditions()
    shard.sample(1) { _ in
      let bytes = request.entry.method.isWrite ? request.body.count : nil
      return SampledRequest(.log(request.name), .log, writing: bytes, on: request.entry.connection)
    }
    if request.concernsGroup {
      let operation: Operation = try request.groupOperation(&shard)
      if operation.kind == .takeMessages || operation.kind == .setGroup { request.entry.holdLaterRequests() }
      // Hundreds of tickets take as long to parse as a deep pipeline.
      shard.turn.inputBudget.charge(8 * operation.body.count)
      if 8 * operation.body.count > TurnBudget.stepCost { request.entry.connection.pointee.isBulk = true }
      return try endpoints.serve(
        operation, Endpoint.Request(head: request.head, bytes: request.bytes, body: request.body, entry: request.entry),
        &self)
    }
    switch request.head.pointee.method {
    case .get, .head: try endpoints.readLog(request, position: position, &self)
    case .post where position == nil: try serveAppend(request)
    case .put where position == nil && !request.isEnveloped, .delete where position == nil:
      try serveSettings(request)
    default: throw .methodNotAllowed
    }
  }

  private mutating func serveAppend(_ request: LogRequest) throws(Problem) {
    var operation = Operation(.appendMessage, log: request.name, body: request.body)
    if RequestHead.isPresent(request.head.pointee.contentType) {
      operation.contentType = try KeyRequest.contentType(
        UnsafeRawBufferPointer(start: request.bytes, slice: request.head.pointee.contentType))
    }
    try KeyRequest.readIdempotencyKey(request.head, request.bytes, &operation, limit: shard.limits.idempotencyKey)
    var (isSplit, hasConcern) = (false, false)
    try shard.readQuery(request.head, request.bytes) { (shard, word, value) throws(Problem) in
      if word.equals("split") {
        guard value.equals("lines") else { throw Problem(.invalid, "split must be lines.") }
        isSplit = true
      } else {
        guard word.equals("w") || word.equals("sync") || word.equals("timeout") else {
          throw shard.turn.unknownParameter(word, known: "split, w, sync and timeout")
        }
        if word.equals("w") { hasConcern = true }
        try KeyRequest.read(clusterWord: word, value, &operation, &shard.turn)
      }
    }
    try shard.cluster.checkLevel(of: operation.options.sync)
    if isSplit {
      guard !request.isEnveloped else { throw Problem(.invalid, "split requires POST /v1/logs/{log}.") }
      guard !request.body.starts(with: [0xFF, 0xFE]), !request.body.starts(with: [0xFE, 0xFF]) else {
        throw Problem(.invalid, "The lines are in UTF-16. Send UTF-8, or use kvd log append, which converts them.")
      }
      operation.options.range = FrameRange(count: 1)
      // What curl says of every body; a line isn't a form.
      if operation.contentType.code != 0 { operation.contentType = RecordContentType() }
    } else if request.isEnveloped {
      let envelope = try MessageEnvelope(shard.turn.scratch.plainJSON(request.body))
      operation.body = envelope.data
      operation.contentType = RecordContentType(code: ContentType.json)
      if let concern = envelope.concern {
        guard !hasConcern || concern == operation.options.concern else {
          throw Problem(.invalid, "w and meta.concern differ. Use one of them.")
        }
        operation.options.concern = concern
      }
    }
    guard operation.body.count <= (isSplit ? limits.batchBody : limits.editedValue) else {
      throw .messageTooLarge
    }
    let concern = operation.options.concern
    learnAppend(request)
    if operation.options.idempotencyKey.isEmpty, concern == .majority || concern == .one {
      return appendOnce(&operation, request.name, request.entry)
    }
    endpoints.writeLog(operation, request.entry, &self)
  }

  /// What most appends are: answered at once, or when enough nodes have the message.
  private mutating func appendOnce(
    _ operation: UnsafePointer<Operation>, _ name: UnsafeRawBufferPointer, _ entry: BatchEntry
  ) {
    let place = Destination(rawValue: destination(of: operation))
    let connection = entry.connection
    let result = submit(operation, at: place, over: connection) { core in
      let gap = withUnsafePointer(to: entry) { core.responses.openGap(connection, $0, &core.connections, &core.shard) }
      UnsafeMutableRawPointer(gap.pending + 1).copyMemory(from: name.baseAddress!, byteCount: name.count)
      gap.pending.pointee.nameCount = UInt8(name.count)
      return ReplyTarget.http(connection.pointee.id, gap: gap)
    }
    guard var result else { return }
    if result.status == .created { result.describeAppend(to: name, &shard.turn.scratch) }
    respond(connection, entry, result)
  }

  private mutating func serveSettings(_ request: LogRequest) throws(Problem) {
    let isRemoval = request.head.pointee.method == .delete
    let none = UnsafeRawBufferPointer(start: nil, count: 0)
    let sync: SyncMode = try shard.readSyncMode(request.head, request.bytes)
    if !isRemoval {
      var settings = LogSettings()
      try settings.read(shard.turn.scratch.plainJSON(request.body))
    }
    var operation = Operation(.setLog, log: request.name, body: isRemoval ? none : request.body)
    operation.options.sync = sync
    try KeyRequest.readIdempotencyKey(request.head, request.bytes, &operation, limit: shard.limits.idempotencyKey)
    guard isRemoval else { return endpoints.writeLog(operation, request.entry, &self) }
    connections.meterKey(of: &operation, from: request.entry.connection, shard)
    request.entry.holdLaterRequests()
    try endpoints.serve(
      operation, Endpoint.Request(head: request.head, bytes: request.bytes, body: none, entry: request.entry), &self)
  }
}

extension Problem {
  package static var noSuchMessage: Problem {
    Problem(
      .notFound, "The log has no message at this position. GET /v1/logs/{log} shows its first and last positions.")
  }
  package static var copyCannotTell: Problem {
    Problem(.unavailable, "This node's copy of the log has no newer messages, and may be behind. Use another node.")
  }
  static var messageTooLarge: Problem {
    Problem(
      .tooLarge,
      "The body is too large: limits.editedValue applies to a message, and limits.batchBody to all lines of a request.")
  }
  static var badEnvelope: Problem {
    Problem(
      .invalid,
      #"Expected {"data":…}, optionally with "meta":{"concern":3}. POST /v1/logs/messages accepts any bytes."#
    )
  }
}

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
    let entry = BatchEntry(append: connection, started: monotonic)
    shard.sample(1) { _ in SampledRequest(key, .log, writing: body.count, on: connection) }
    guard !shard.isReplicated, shard.isHere(key.hash), shard.cluster.mayWrite(key.partition),
      operations.queue.backlog.isEmpty
    else {
      var operation = Operation(.appendMessage, log: name, body: body)
      operation.contentType = RecordContentType(code: template.pointee.contentType)
      appendOnce(&operation, name, entry)
      return taken
    }
    // The batch is empty, and its first slot needs no initialisation.
    let operation = requests.operations
    operation.pointee.setPlain(.appendMessage, key, body, contentType: template.pointee.contentType)
    let result = keyspace.executeOnLog(operation, &shard)
    operations.lines.noteChange(of: key.hash)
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
  fileprivate mutating func learnAppend(_ request: LogRequest) {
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
