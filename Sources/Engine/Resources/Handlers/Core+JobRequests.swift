import Wire

// Requests for workers over HTTP: `POST /v1/maps/{map}/{key}?send=TYPE` of senders; of workers
// `GET /v1/maps/{map}?handle=TYPE`, which waits for a job, and `POST /v1/maps/{map}?done=TICKET`, which finishes it.
extension Core {
  // MARK: Senders

  /// Sends a request to the owner of its key; in its turn, behind those that came before it.
  @inline(never)
  mutating func dispatchSend(
    _ connection: UnsafeMutablePointer<Connection>, _ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>,
    _ body: UnsafeRawBufferPointer
  ) {
    var entry = requests.entries[requests.count]
    entry.route = .job
    runBatch()
    defer { shard.turn.scratch.reset() }
    guard connection.pointee.state == .open else { return }
    let path = UnsafeRawBufferPointer(start: bytes + Int(head.pointee.path.offset), count: Int(head.pointee.path.count))
    guard case .key(let map, let key) = Resource.route(path) else { preconditionFailure("it is a key's") }
    let operation = frames.operations  // the batch is empty
    do throws(Problem) {
      try KeyRequest.prepare(head, bytes, map: map, key: key, maps: keyspace.maps, into: operation, &shard)
      let limit = bodyLimit(.send)
      guard body.count <= limit.bytes else { throw tooLong(limit) }
    } catch {
      shard.metrics.count(.badRequests)
      return respond(connection, entry, OperationResult(error))
    }
    operation.pointee.body = body
    Fingerprint.assign(to: operation)
    let place = Destination(rawValue: destination(of: operation))
    if place.rawValue < 0 { noteRelayed(connection, operation.pointee.key.hash) }
    if operation.pointee.options.range?.count == JobOptions.unanswered {
      _ = submit(operation, at: place, over: connection) { _ in .nobody }
      return respond(connection, entry, OperationResult(status: .accepted))
    }
    let result = submit(operation, at: place, over: connection) { core in
      core.gap(of: entry)
    }
    if let result { respond(connection, entry, result) }
  }

  /// The place of an answer that comes later.
  private mutating func gap(of entry: BatchEntry) -> ReplyTarget {
    let gap = withUnsafePointer(to: entry) { responses.openGap(entry.connection, $0, &connections, &shard) }
    return ReplyTarget.http(entry.connection.pointee.id, gap: gap)
  }

  // MARK: Workers

  /// Serves a worker, which asks for a job or finishes one.
  mutating func serveWorker(
    _ map: UnsafeRawBufferPointer, _ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>,
    _ body: UnsafeRawBufferPointer, _ entry: BatchEntry
  ) throws(Problem) {
    guard shard.cluster.permits(.handlers) else { throw .needs(.handlers) }
    if shard.cluster.gate == .refusesAll { throw shard.noCluster }
    let name = map.equals("default") ? [] : [UInt8](map)
    if head.pointee.method == .post { return try serveFinish(name, head, bytes, body, entry) }
    try connections.access.checkTouch(entry.connection, head, bytes, map)
    var type: [UInt8] = []
    var wait: UInt32 = 0
    try shard.readQuery(head, bytes) { (shard, word, value) throws(Problem) in
      if word.equals("handle") {
        try shard.checkJobType(value)
        type = [UInt8](value)
      } else if word.equals("wait") {
        wait = try KeyRequest.readWait(value)
      } else {
        throw Problem(.invalid, "handle goes with wait, and with no other word of the query.")
      }
    }
    guard head.pointee.method == .get else { throw Problem(.invalid, "A job is taken with GET, not with HEAD.") }
    guard operations.postponed.count < limits.waitingAnswers, !hasItsShare(entry.connection) else {
      throw .tooManyWaiting
    }
    let target = Requester(reply: gap(of: entry), core: index)
    awaitJob(
      JobTopic(map: name, type: type), target, OperationResult(status: .noContent), for: UInt64(wait), wantsJSON: true)
  }

  private mutating func serveFinish(
    _ map: [UInt8], _ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>, _ body: UnsafeRawBufferPointer,
    _ entry: BatchEntry
  ) throws(Problem) {
    var ticket: Revision?
    try shard.readQuery(head, bytes) { (shard, word, value) throws(Problem) in
      guard word.equals("done") else { throw shard.unknownParameter(word, known: "done") }
      ticket = Text.parseRevision(value)
    }
    guard let ticket else {
      throw Problem(.invalid, "A worker finishes a job with POST /v1/maps/{map}?done={ticket}, with the job's ticket.")
    }
    let answer = try readAnswer(shard.turn.scratch.plainJSON(body))
    let result = finishJob(ticket, map: map, answer, over: entry.connection) { $0.gap(of: entry) }
    if let result { respond(entry.connection, entry, result) }
  }

  /// Makes an answer of `{"value":…,"reply":…}`.
  private mutating func readAnswer(_ text: UnsafeRawBufferPointer) throws(Problem) -> [UInt8] {
    guard let document = try? JSONValue(validating: text), document.kind == .object else { throw .badDone }
    var (value, reply): (JSONValue?, JSONValue?)
    var (status, timeToLive, isBase64) = (UInt16(200), UInt64(0), false)
    var members = document.members()
    while let member = members.next() {
      if member.name.isString("value") {
        value = member.value
      } else if member.name.isString("reply") {
        reply = member.value
      } else if member.name.isString("status"), let number = member.value.integer {
        status = UInt16(clamping: number)
      } else if member.name.isString("ttl"), let time = Text.parseDuration(member.value.unquoted), time > 0 {
        timeToLive = time
      } else if member.name.isString("base64"), let flag = member.value.boolean {
        isBase64 = flag
      } else {
        throw .badDone
      }
    }
    guard status != 0, JobAnswer.isPermitted(status) else { throw .badJobStatus }
    guard status < 400 || value == nil else { throw Problem(.invalid, "An error changes nothing: leave value out.") }
    let nothing = UnsafeRawBufferPointer(start: nil, count: 0)
    var parts = (Operation(kind: .put, key: KeyRef(nothing)), Operation(kind: .put, key: KeyRef(nothing)))
    if let reply { try parts.0.setBody(reply, isBase64: isBase64, scratch: &shard.turn.scratch) }
    let isRemoval = value?.kind == .null
    if let value, !isRemoval { try parts.1.setBody(value, isBase64: isBase64, scratch: &shard.turn.scratch) }
    return JobAnswer.bytes(
      status: status, reply: parts.0.body, parts.0.contentType,
      change: value == nil ? .none : isRemoval ? .removal : .value, value: parts.1.body, parts.1.contentType,
      timeToLive: timeToLive)
  }

  /// A job as workers get it over HTTP.
  mutating func showJob(_ page: JobPage) -> OperationResult {
    let (sent, ticket) = (page.sent!, page.ticket!)
    let isText = Core.isText(sent.value) && (page.current.map { Core.isText($0.value) } ?? true)
    var text = Array("{\"ticket\":\"".utf8)
    appendRevision(ticket, to: &text)
    appendJSON("\",\"type\":", to: &text)
    Wire.appendJSONString(sent.map, to: &text)
    appendJSON(",\"key\":", to: &text)
    Wire.appendJSONString(sent.key, to: &text)
    appendJSON(",\"body\":", to: &text)
    if page.removes { appendJSON("null", to: &text) } else { Core.append(sent, isText: isText, to: &text) }
    appendJSON(",\"value\":", to: &text)
    if let current = page.current {
      Core.append(current, isText: isText, to: &text)
    } else {
      appendJSON("null", to: &text)
    }
    if page.removes { appendJSON(",\"removes\":true", to: &text) }
    appendJSON(isText ? "}\n" : ",\"base64\":true}\n", to: &text)
    var result = OperationResult(status: .ok)
    result.contentType = RecordContentType(code: ContentType.json)
    result.value = shard.turn.scratch.copy(text)
    return result
  }

  private static func isText(_ value: UnsafeRawBufferPointer) -> Bool {
    value.isEmpty || Text.isUTF8(value.baseAddress!.assumingMemoryBound(to: UInt8.self), value.count)
  }

  /// Appends a value: JSON as it is, other text as a string, and all in Base64 where one of them isn't text.
  private static func append(_ record: RecordView, isText: Bool, to text: inout [UInt8]) {
    if isText {
      _ = LogPage.append(record, to: &text)
    } else {
      text.append(UInt8(ascii: "\""))
      Base64.append(record.value, to: &text)
      text.append(UInt8(ascii: "\""))
    }
  }
}

extension RequestHead {
  /// Whether a worker asks for a job: the query has the word `handle`.
  func asksForJob(_ bytes: UnsafePointer<UInt8>) -> Bool {
    let query = UnsafeRawBufferPointer(start: bytes, slice: query)
    return query.starts("handle=") || query.contains("&handle=")
  }
}

extension JSONValue {
  /// Its text, of a string what is between the quotes.
  fileprivate var unquoted: UnsafeRawBufferPointer {
    kind == .string ? UnsafeRawBufferPointer(rebasing: bytes[1..<bytes.count - 1]) : bytes
  }
}

extension Problem {
  static var badDone: Problem {
    Problem(
      .invalid,
      #"""
      A job is finished with {"value":…,"reply":…}; both may be left out, value null removes the key. status, ttl and \#
      base64 are the other members.
      """#)
  }
  static var badJobStatus: Problem {
    Problem(
      .invalid, "A worker's status is 200, 201, 202, 204, or an error that is the worker's to say, such as 403 or 500.")
  }
}
