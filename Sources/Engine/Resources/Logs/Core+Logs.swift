import Wire

// `/messages` and `/v1/logs/…`: from requests to operations on logs, and from their results to answers.
extension Core {
  /// What is asked of a log.
  struct LogRequest {
    let head: UnsafePointer<RequestHead>
    let bytes: UnsafePointer<UInt8>
    let body: UnsafeRawBufferPointer
    /// Whom to answer.
    let entry: BatchEntry
    /// The log, and behind it the position of one message.
    let name: UnsafeRawBufferPointer
    let position: UnsafeRawBufferPointer?
    /// It came as `/messages`, whose bodies are `{"data":…}`.
    let isEnveloped: Bool
  }

  mutating func serveLog(_ request: LogRequest) throws(Problem) {
    guard !request.name.isEmpty else { throw .badLogName }
    do { try shard.checkMapName(request.name) } catch { throw .badLogName }
    if shard.cluster.gate == .refusesAll { throw shard.noCluster }
    guard shard.cluster.permits(.messages) else { throw .needs(.messages) }
    var position: UInt64?
    if let text = request.position {
      guard let number = Text.parseSigned(text), number > 0 else { throw .noSuchMessage }
      position = UInt64(number)
    }
    try request.head.pointee.refuseConditions()
    switch request.head.pointee.method {
    case .get, .head: try serveRead(request, position)
    case .post where position == nil: try serveAppend(request)
    case .put where position == nil && !request.isEnveloped, .delete where position == nil:
      try serveSettings(request)
    default: throw .methodNotAllowed
    }
  }

  // MARK: Writing

  private mutating func serveAppend(_ request: LogRequest) throws(Problem) {
    let operation = frames.operations  // the batch is empty
    prepare(operation, .appendMessage, request.name, request.body)
    if RequestHead.isPresent(request.head.pointee.contentType) {
      operation.pointee.contentType = try KeyRequest.contentType(
        UnsafeRawBufferPointer(start: request.bytes, slice: request.head.pointee.contentType))
    }
    try KeyRequest.readIdempotencyKey(request.head, request.bytes, operation, shard)
    var (isSplit, hasConcern) = (false, false)
    try shard.readQuery(request.head, request.bytes) { (shard, word, value) throws(Problem) in
      if word.equals("split") {
        guard value.equals("lines") else { throw Problem(.invalid, "split is lines.") }
        isSplit = true
      } else {
        guard word.equals("w") || word.equals("timeout") else {
          throw shard.unknownParameter(word, known: "split, w and timeout")
        }
        if word.equals("w") { hasConcern = true }
        try KeyRequest.read(clusterWord: word, value, operation, &shard)
      }
    }
    if isSplit {
      guard !request.isEnveloped else { throw Problem(.invalid, "split goes with POST /v1/logs/{log}.") }
      guard !request.body.starts(with: [0xFF, 0xFE]), !request.body.starts(with: [0xFE, 0xFF]) else {
        throw Problem(.invalid, "The lines are in UTF-16. Send UTF-8, or use kvd log append, which converts them.")
      }
      operation.pointee.options.range = FrameRange(count: 1)
      // What curl says of every body; a line isn't a form.
      if operation.pointee.contentType.code != 0 { operation.pointee.contentType = RecordContentType() }
    } else if request.isEnveloped {
      let envelope = try MessageEnvelope(shard.turn.scratch.plainJSON(request.body))
      operation.pointee.body = envelope.data
      operation.pointee.contentType = RecordContentType(code: ContentType.json)
      if let concern = envelope.concern {
        guard !hasConcern || concern == operation.pointee.options.concern else {
          throw Problem(.invalid, "w and meta.concern differ. Use one of them.")
        }
        operation.pointee.options.concern = concern
      }
    }
    guard operation.pointee.body.count <= (isSplit ? limits.batchBody : limits.editedValue) else {
      throw .messageTooLarge
    }
    let concern = operation.pointee.options.concern
    learnAppend(request)
    if operation.pointee.options.idempotencyKey.isEmpty, concern == .majority || concern == .one {
      return appendOnce(operation, request.name, request.entry)
    }
    let gather = gather(request)
    makeRepeatable(operation, gather)
    Fingerprint.assign(to: operation)
    submit(operation, gather)
  }

  private func gather(_ request: LogRequest, isLongPoll: Bool = false) -> Gather {
    var entry = request.entry
    entry.isLongPoll = isLongPoll
    let gather = Gather(entry, kind: .log, expected: 1)
    gather.map = [UInt8](request.name)
    return gather
  }

  /// What most appends are: answered at once, or when enough nodes have the message.
  mutating func appendOnce(_ operation: UnsafePointer<Operation>, _ name: UnsafeRawBufferPointer, _ entry: BatchEntry) {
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
    let operation = frames.operations
    let isRemoval = request.head.pointee.method == .delete
    let none = UnsafeRawBufferPointer(start: nil, count: 0)
    try shard.readQuery(request.head, request.bytes) { (shard, word, _) throws(Problem) in
      throw shard.unknownParameter(word, known: "none; what the log keeps is in the body")
    }
    if !isRemoval {
      var settings = LogSettings()
      try settings.read(shard.turn.scratch.plainJSON(request.body))
    }
    prepare(operation, .setLog, request.name, isRemoval ? none : request.body)
    try KeyRequest.readIdempotencyKey(request.head, request.bytes, operation, shard)
    Fingerprint.assign(to: operation)
    submit(operation, gather(request))
  }

  // MARK: Reading

  private mutating func serveRead(_ request: LogRequest, _ position: UInt64?) throws(Problem) {
    var reader = LogReader()
    let isStream = position == nil && request.head.pointee.accepts("text/event-stream", in: request.bytes)
    var isLocal = false
    try shard.readQuery(request.head, request.bytes) { (shard, word, value) throws(Problem) in
      if word.equals("from"), position == nil {
        try reader.start(from: value)
      } else if word.equals("limit"), position == nil {
        guard let number = Text.parseSigned(value), number > 0 else {
          throw Problem(.invalid, "limit is a number of messages from 1 on.")
        }
        reader.range.count = UInt32(min(number, Int64(MessagePage.maximumCount)))
        reader.remaining = UInt64(number)
      } else if word.equals("wait") {
        guard !isStream else {
          throw Problem(.invalid, "wait goes with pages. A stream waits for as long as it is open.")
        }
        reader.timeout = UInt64(try KeyRequest.readWait(value))
      } else if word.equals("read") {
        isLocal = value.equals("local")
        guard isLocal || value.equals("committed") else {
          throw Problem(.invalid, "For logs, read is local or committed.")
        }
        if !isLocal { reader.source = .owner }
      } else if word.equals("ids"), position == nil {
        reader.hasCursorIDs = value.equals("cursor")
        guard reader.hasCursorIDs || value.equals("position") else {
          throw Problem(.invalid, "ids is position or cursor.")
        }
      } else {
        throw shard.unknownParameter(word, known: "from, limit, wait, read and ids")
      }
    }
    let gather = gather(request, isLongPoll: reader.timeout > 0)
    gather.page = position != nil ? .one : request.isEnveloped ? .data : .list
    if gather.page == .data, !isStream, reader.wantsCursor {
      throw Problem(.invalid, "The response of /messages has no place for a cursor. Read /v1/logs/messages.")
    }
    if isStream {
      try reader.follow(after: request.head.pointee.field("last-event-id", in: request.bytes))
      gather.log = reader
      return openStream(gather)
    }
    // New messages are awaited at the owner, as new values of keys are.
    if isLocal, reader.timeout == 0 { reader.source = .copy }
    if let position { (reader.range.from, reader.range.count) = (position, 1) }
    // All that there is, as the clients of such a log expect.
    if gather.page == .data, !request.head.pointee.hasQuery { reader.range.count = UInt32(MessagePage.maximumCount) }
    gather.log = reader
    readLog(gather)
  }

  /// Asks for the messages that a reader wants next; see `noteMessages`.
  mutating func readLog(_ gather: Gather) {
    let operation = frames.operations
    gather.expected = 1
    gather.map.withUnsafeBytes { name in
      prepare(operation, .readMessages, name, UnsafeRawBufferPointer(start: nil, count: 0))
      operation.pointee.options.range = gather.log.range
      operation.pointee.options.timeout = UInt32(clamping: gather.log.wait)
      // Only the owner knows all that a majority has.
      operation.pointee.options.readLevel = gather.log.readsCopy ? .local : .committed
      operation.pointee.options.staysHere = destination(of: operation) == index
      submit(operation, gather)
    }
  }

  func prepare(
    _ operation: UnsafeMutablePointer<Operation>, _ kind: OperationKind, _ name: UnsafeRawBufferPointer,
    _ body: UnsafeRawBufferPointer
  ) {
    operation.initialize(to: Operation(kind: kind, key: KeyRef.log(name)))
    operation.pointee.hasOptions = true
    operation.pointee.body = body
  }

  mutating func submit(_ operation: UnsafePointer<Operation>, _ gather: Gather) {
    let place = Destination(rawValue: destination(of: operation))
    let result = submit(operation, at: place, over: gather.entry.connection) { $0.target(gather, element: 0) }
    guard let result else { return }
    gather.expected -= 1
    noteMessages(result, gather)
    finishIfDone(gather)
  }

  // MARK: Answers

  /// Makes the answer of an operation's result.
  mutating func noteMessages(_ result: OperationResult, _ gather: Gather) {
    guard gather.page == .none else { return noteRead(result, gather) }
    guard result.status.isSuccess else {
      // Once an attempt may have been applied, the result isn't known, whatever becomes of the next.
      if gather.failure?.status != .unknownResult {
        gather.failure = (result.status, [UInt8](result.message), result.problem)
      }
      // What is surely not applied is the client's to repeat, unless that passes by itself.
      if gather.failure!.status == .unknownResult || result.problem.isTransient { repeatLater(gather) }
      return
    }
    gather.failure = nil
    gather.status = result.status
    if result.hasRevision { gather.revision = result.revision }
    noteAppended(result, gather)
  }

  /// Shows what was read, or has the reader try again.
  private mutating func noteRead(_ read: OperationResult, _ gather: Gather) {
    let partition = gather.map.withUnsafeBytes { KeyRef.log($0).partition }
    var result = read
    var page = read.status == .ok ? LogPage(read, life: shard.cluster.life(of: partition), &shard.turn.scratch) : nil
    if gather.log.range.from == .max { page?.limitNext() }
    var verdict = page.map { gather.log.review($0) } ?? .show
    if read.status.rawValue >= Status.unavailable.rawValue,
      !shard.cluster.hasLease || shard.cluster.isStalled(partition), gather.log.fallBack()
    {
      verdict = .readAgain
    }
    if verdict == .readAgain {
      if !gather.stream {
        register(gather)
        gather.expected = 1
      }
      return resources.readyStreams.append(gather.id)
    }
    if verdict == .refuse { (result, page) = (OperationResult(.copyCannotTell), nil) }
    if gather.stream { return goOn(gather, result, page) }
    guard result.status == .ok else {
      gather.failure = (result.status, [UInt8](result.message), result.problem)
      return
    }
    if gather.log.readsCopy { gather.staleness = result.staleness }
    page?.isReset = gather.log.isReset
    page?.showsCursor = gather.log.wantsCursor
    show(page, of: partition, gather)
  }

  private mutating func show(_ page: LogPage?, of partition: PartitionID, _ gather: Gather) {
    if gather.page == .one {
      guard let page, let message = page.message(0), page.position(of: message) == gather.log.range.from else {
        gather.failure = (.notFound, [UInt8](OperationResult(.noSuchMessage).message), .noSuchMessage)
        return
      }
      gather.contentType = message.contentTypeCode
      gather.literal = message.contentTypeLiteral.map { [UInt8]($0) } ?? []
      gather.revision = message.revision(in: partition)
    }
    guard let page else { return }
    guard page.byteCount > Limits.largeValue else {
      gather.list = page.body(gather.page)
      return
    }
    let key = page.key(gather.page, in: partition)
    if let body = connections.shared.retain(key) {
      gather.sharedBody = body
    } else if connections.hasCapacity(forResponse: page.byteCount, limit: limits.collectedBytes) {
      gather.sharedBody = connections.share(page.body(gather.page), as: key)
    } else {
      gather.failure = (.unavailable, [], .overloaded)
    }
  }

  /// The answer to an append or to a change of settings.
  private mutating func noteAppended(_ result: OperationResult, _ gather: Gather) {
    var shown = result
    if result.status == .created { gather.map.withUnsafeBytes { shown.describeAppend(to: $0, &shard.turn.scratch) } }
    gather.location = [UInt8](shown.value.prefix(Int(shown.locationCount)))
    gather.text = [UInt8](shown.value.dropFirst(Int(shown.locationCount)))
  }
}

extension Problem {
  static var noSuchMessage: Problem {
    Problem(.notFound, "The log has no message at this position. GET /v1/logs/{log} tells the first and the last one.")
  }
  static var copyCannotTell: Problem {
    Problem(.unavailable, "This node's copy of the log has no newer messages, and may be behind. Ask another node.")
  }
  static var messageTooLarge: Problem {
    Problem(
      .tooLarge, "A message is as large as limits.editedValue permits, the lines of a request as limits.batchBody.")
  }
  static var badEnvelope: Problem {
    Problem(
      .invalid,
      #"A message is sent as {"data":…}, if need be with "meta":{"concern":3}. POST /v1/logs/messages takes any bytes."#
    )
  }
}
