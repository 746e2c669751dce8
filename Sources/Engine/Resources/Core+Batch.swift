import Wire

extension Endpoint {
  /// Many operations in one request.
  static let batch = Endpoint(
    path: "v1/batch", route: .batch, takesPost: true, concernsKeys: true, bodyLimit: { $0.batchBody },
    serve: { (core, request) throws(Problem) in
      let terms = try core.readBatchTerms(request.head, request.bytes)
      try core.serveBatch(core.plainJSON(request.body), terms, request.entry)
    })
}

// `POST /v1/batch`: many operations in one request, each as if it had come alone, unless the batch is atomic. What the
// request itself says, `?w=`, `?timeout=`, `?read=` and its Idempotency-Key, is said for each of them.
extension Core {
  /// Reads the whole batch first, so that a malformed one does nothing; then executes it.
  mutating func serveBatch(
    _ body: UnsafeRawBufferPointer, _ terms: BatchTerms, _ entry: BatchEntry
  ) throws(Problem) {
    let document: JSONValue
    do {
      document = try JSONValue(validating: body)
    } catch {
      throw Problem(400, "The batch is not valid JSON (RFC 8259).")
    }
    var isAtomic = terms.isAtomic
    let operations = try operations(of: document, &isAtomic)
    var items: [BatchItem] = []
    var elements = operations.elements()
    while let element = elements.next() {
      guard items.count < limits.batchOperations else { throw .tooManyOperations }
      items.append(try readItem(element, isAtomic ? BatchTerms() : terms, entry.connection))
    }
    if isAtomic && !items.isEmpty { return try serveAtomicBatch(items, terms, entry) }
    if terms.idempotencyKey.count > 0 { try nameWrites(&items, terms.idempotencyKey) }
    if cluster.routes.isRouted { putInOrder(&items, entry.connection) }
    let gather = Gather(entry, kind: .batch, expected: items.count)
    gather.parts = [[UInt8]](repeating: [], count: items.count)
    // Asked once: the batch itself is bounded, and half of it refused would help nobody.
    let overloaded = (0..<coreCount).map { isOverloaded($0) }
    for (element, item) in items.enumerated() { run(item, element, gather, overloaded) }
    finishIfDone(gather)
  }

  /// The array of operations: all that there is, or a member of it that may have the word `atomic` beside it.
  private func operations(of document: JSONValue, _ isAtomic: inout Bool) throws(Problem) -> JSONValue {
    if document.kind == .array { return document }
    let form = Problem(400, "A batch is a JSON array of operations, or {\"atomic\":true,\"operations\":[…]}.")
    guard document.kind == .object else { throw form }
    var operations: JSONValue?
    var members = document.members()
    while let member = members.next() {
      if member.name.isString("operations") && member.value.kind == .array {
        operations = member.value
      } else if member.name.isString("atomic"), let flag = member.value.boolean {
        isAtomic = flag
      } else {
        throw form
      }
    }
    guard let operations else { throw form }
    return operations
  }

  mutating func run(_ item: BatchItem, _ element: Int, _ gather: Gather, _ overloaded: [Bool]) {
    if let problem = item.problem {
      note(Outcome(problem), element, gather)
      gather.expected -= 1
      return
    }
    withUnsafePointer(to: item.operation) { operation in
      let connection = gather.entry.connection
      let place = Place(rawValue: place(of: operation))
      if place.rawValue < 0, operation.pointee.kind.isWrite { noteRelayed(connection, operation.pointee.key.hash) }
      let isRefused = place.rawValue >= 0 && place.rawValue != index && overloaded[place.rawValue]
      let outcome =
        isRefused
        ? Outcome(.overloaded)
        : submit(operation, at: place, over: connection, mayQueue: true) { $0.target(gather, element: element) }
      guard let outcome else { return }
      note(outcome, element, gather)
      gather.expected -= 1
    }
  }

  // MARK: Reading

  /// What the request says of all its operations.
  struct BatchTerms {
    var concern = WriteConcern.majority
    var readLevel = ReadLevel.local
    var timeout: UInt32 = 0
    var idempotencyKey = UnsafeRawBufferPointer(start: nil, count: 0)
    var isAtomic = false
  }

  /// Reads query and fields of a batch's head, as those of an operation are read.
  mutating func readBatchTerms(
    _ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>
  ) throws(Problem) -> BatchTerms {
    if RequestHead.isPresent(head.pointee.ifMatch) || RequestHead.isPresent(head.pointee.ifNoneMatch) {
      throw Problem(400, "If-Match and If-None-Match are about one key: give if-match to an operation of the batch.")
    }
    var operation = Operation(kind: .put, key: KeyRef(UnsafeRawBufferPointer(start: bytes, count: 1)))
    var isAtomic = false
    try readQuery(head, bytes) { (core, name, value) throws(Problem) in
      if name.equals("atomic") {
        guard value.equals("true") || value.equals("false") else { throw Problem(400, "atomic is true or false.") }
        isAtomic = value.equals("true")
        return
      }
      guard name.equals("w") || name.equals("timeout") || name.equals("read") else {
        throw core.unknownWord(name, known: "atomic, w, timeout and read; all else is said by each operation")
      }
      try core.read(clusterWord: name, value, &operation)
    }
    try readIdempotencyKey(head, bytes, &operation)
    let options = operation.options
    return BatchTerms(
      concern: options.concern, readLevel: options.readLevel, timeout: options.timeout,
      idempotencyKey: options.idempotencyKey, isAtomic: isAtomic)
  }

  /// Gives each write an idempotency key of its own, so that a batch that is sent again changes nothing again, though
  /// only a part of it was executed or remembered: the batch's, a character that no header field can have, and its
  /// place.
  private mutating func nameWrites(_ items: inout [BatchItem], _ key: UnsafeRawBufferPointer) throws(Problem) {
    guard key.count + 7 <= limits.idempotencyKey else { throw .idempotencyKeyTooLong }
    var counts: [PartitionID: Int] = [:]
    for index in items.indices where items[index].operation.kind.isWrite && items[index].problem == nil {
      counts[items[index].operation.key.partition, default: 0] += 1
      items[index].operation.options.idempotencyKey = turn.scratch.copy(
        [UInt8](key) + [0x1F] + Array(String(index).utf8))
      items[index].operation.hasOptions = true
      fingerprint(&items[index].operation)
    }
    // More than a partition remembers would count again.
    guard counts.values.allSatisfy({ $0 <= limits.idempotencyKeys }) else {
      throw Problem(
        413, "With an Idempotency-Key a batch has at most limits.idempotencyKeys writes for one partition. Divide it.")
    }
  }

  /// Lets a read see what was written to its key before it, in the batch or on its connection.
  private func putInOrder(_ items: inout [BatchItem], _ connection: UnsafeMutablePointer<Connection>) {
    var written: Set<UInt64> = []
    for index in items.indices where items[index].problem == nil {
      let hash = items[index].operation.key.hash
      if items[index].operation.kind.isWrite {
        written.insert(hash)
      } else if written.contains(hash) || mustFollow(connection, hash) {
        readBehindWrites(&items[index].operation)
      }
    }
  }

  /// One operation of a batch; its bytes lie in the body or in scratch memory.
  struct BatchItem {
    var operation: Operation
    /// Why it can't be executed, although the batch as a whole is well formed.
    var problem: Problem?
  }

  private struct BatchFields {
    var kind: OperationKind?
    var map = UnsafeRawBufferPointer(start: nil, count: 0)
    /// The map as the client has it.
    var mapName = UnsafeRawBufferPointer(start: nil, count: 0)
    var key: UnsafeRawBufferPointer?
    var value: JSONValue?
    var isBase64 = false
    var delta = Int64(1)
    var timeToLive = UInt64(0)
    var bounds: FrameBounds?
    var ifMatch = UnsafeRawBufferPointer(start: nil, count: 0)
    var ifNoneMatch = UnsafeRawBufferPointer(start: nil, count: 0)
    var concern = WriteConcern.majority
    var readLevel = ReadLevel.local
    var problem: Problem?
  }

  private mutating func readItem(
    _ element: JSONValue, _ terms: BatchTerms, _ connection: UnsafeMutablePointer<Connection>
  ) throws(Problem) -> BatchItem {
    guard element.kind == .object else { throw Problem(400, "Each operation of a batch is a JSON object.") }
    var fields = BatchFields()
    fields.concern = terms.concern
    fields.readLevel = terms.readLevel
    var members = element.members()
    while let member = members.next() { try read(member, into: &fields) }
    guard let kind = fields.kind else { throw Problem(400, "An operation's op is put, get, delete or incr.") }
    guard let key = fields.key else { throw Problem(400, "An operation needs a key.") }
    if key.isEmpty { fields.problem = .keyEmpty }
    if key.count > limits.key { fields.problem = .keyTooLong }
    if fields.timeToLive > 0 && !kind.hasValue { fields.problem = .needlessTimeToLive }
    if let bounds = fields.bounds {
      fields.problem = bounds.problem(for: kind) ?? (cluster.permits(.bounds) ? fields.problem : .needs(.bounds))
    }
    do { try connections.access.check(connection, kind.role, fields.mapName) } catch { fields.problem = error }
    var operation = Operation(kind: kind, key: KeyRef(map: fields.map, key: key))
    if kind == .put {
      guard let value = fields.value else { throw Problem(400, "A put needs a value.") }
      try readValue(value, isBase64: fields.isBase64, into: &operation)
    }
    if kind == .increment || fields.timeToLive > 0 || fields.bounds != nil || fields.concern != .majority
      || fields.readLevel != .local || terms.timeout > 0 || fields.ifMatch.count + fields.ifNoneMatch.count > 0
    {
      operation.hasOptions = true
      operation.options.delta = fields.delta
      operation.options.timeToLive = fields.timeToLive
      operation.options.bounds = fields.bounds
      operation.options.ifMatch = fields.ifMatch
      operation.options.ifNoneMatch = fields.ifNoneMatch
      operation.options.concern = fields.concern
      operation.options.readLevel = fields.readLevel
      operation.options.timeout = terms.timeout
    }
    if operations.maps.hasModes { noteCheck(fields.map, &operation) }
    return BatchItem(operation: operation, problem: fields.problem)
  }

  private mutating func read(_ member: JSONMember, into fields: inout BatchFields) throws(Problem) {
    let value = member.value
    if member.name.isString("op") {
      fields.kind = kind(of: value)
    } else if member.name.isString("map") {
      let name = try string(value)
      try checkMapName(name)
      fields.mapName = name
      fields.map = name.equals("default") ? UnsafeRawBufferPointer(start: nil, count: 0) : operations.maps.marked(name)
    } else if member.name.isString("key") {
      fields.key = try string(value)
    } else if member.name.isString("value") {
      fields.value = value
    } else if member.name.isString("base64") {
      guard let flag = value.boolean else { throw Problem(400, "base64 is true or false.") }
      fields.isBase64 = flag
    } else if member.name.isString("by") {
      guard let delta = value.integer else { throw Problem(400, "by is a 64-bit integer.") }
      fields.delta = delta
    } else if member.name.isString("min") {
      guard let bound = value.integer else { throw .badBound }
      fields.bounds = fields.bounds.with { $0.least = bound }
    } else if member.name.isString("max") {
      guard let bound = value.integer else { throw .badBound }
      fields.bounds = fields.bounds.with { $0.most = bound }
    } else if member.name.isString("renew") {
      guard let renews = value.boolean else { throw .badRenewal }
      fields.bounds = fields.bounds.with { $0.keepsExpiry = !renews }
    } else if member.name.isString("ttl") {
      let text = value.kind == .string ? try string(value) : value.bytes
      guard let milliseconds = Text.parseDuration(text) else {
        throw Problem(400, "ttl is a duration such as 500ms, 30s, 5m, 1h or 2d; a plain number is seconds.")
      }
      fields.timeToLive = milliseconds
    } else if member.name.isString("if-match") {
      fields.ifMatch = try entityTags(value)
    } else if member.name.isString("if-none-match") {
      fields.ifNoneMatch = try entityTags(value)
    } else if member.name.isString("w") {
      guard let concern = WriteConcern(text: value.kind == .string ? try string(value) : value.bytes) else {
        throw .badConcern
      }
      fields.concern = concern
    } else if member.name.isString("read") {
      guard let level = ReadLevel(text: try string(value)) else { throw .badReadLevel }
      fields.readLevel = level
    } else {
      throw Problem(
        400,
        """
        An operation of a batch has only op, map, key, value, base64, by, min, max, ttl, renew, if-match, \
        if-none-match, w and read.
        """)
    }
  }

  /// Entity tags as in HTTP, or one as batches answer it, without quotes.
  private mutating func entityTags(_ value: JSONValue) throws(Problem) -> UnsafeRawBufferPointer {
    let text = try string(value)
    guard let first = text.first else { throw .badEntityTags }
    guard text.count + 2 <= OperationTerms.maximumText else { throw .conditionTooLong }
    let quote = UInt8(ascii: "\"")
    let isBare = first >= UInt8(ascii: "0") && first <= UInt8(ascii: "9")
    return isBare ? turn.scratch.copy([quote] + [UInt8](text) + [quote]) : text
  }

  private func kind(of value: JSONValue) -> OperationKind? {
    if value.isString("put") { return .put }
    if value.isString("get") { return .get }
    if value.isString("delete") { return .delete }
    return value.isString("incr") ? .increment : nil
  }

  /// A JSON string's meaning, in scratch memory.
  private mutating func string(_ value: JSONValue) throws(Problem) -> UnsafeRawBufferPointer {
    guard value.kind == .string else { throw Problem(400, "map and key are strings.") }
    let room = turn.scratch.take(max(1, value.count)).assumingMemoryBound(to: UInt8.self)
    guard let count = value.string(to: room) else { throw .keyNotText }
    return UnsafeRawBufferPointer(start: room, count: count)
  }

  /// A string is stored as its text (or the bytes its base64 stands for), any other value as its JSON.
  mutating func readValue(
    _ value: JSONValue, isBase64: Bool, into operation: inout Operation
  ) throws(Problem) {
    guard value.kind == .string else {
      operation.body = value.bytes
      operation.contentType = RecordContentType(code: ContentType.json)
      return
    }
    let room = turn.scratch.take(max(1, value.count)).assumingMemoryBound(to: UInt8.self)
    guard var count = value.string(to: room) else { throw Problem(400, "A value has half of a surrogate pair.") }
    if isBase64 {
      guard let decoded = Base64.decode(room, count) else { throw Problem(400, "A value is not base64 (RFC 4648).") }
      count = decoded
    } else {
      operation.contentType = RecordContentType(code: ContentType.plainText)
    }
    operation.body = UnsafeRawBufferPointer(start: room, count: count)
  }

  // MARK: Writing

  /// Notes what became of an operation. A value that was read is left out where the answer, or all that are being made,
  /// would have too much with it; the sum of a counter, at most 20 bytes, always finds room.
  mutating func note(_ outcome: Outcome, _ element: Int, _ gather: Gather) {
    if gather.isAtomic { return noteAtomic(outcome, gather) }
    let (inAnswer, onCore) = (limits.batchAnswer - gather.partBytes, limits.collectedBytes - connections.collectedBytes)
    let isShort = outcome.status >= 400 || outcome.value.count <= 20
    let room = isShort ? Int.max : min(inAnswer, onCore)
    var part = outcome.value.count <= room ? batchAnswer(outcome) : []
    if part.isEmpty || part.count > room {  // as JSON it may be longer
      part = batchAnswer(Outcome(onCore < inAnswer ? .overloaded : .batchAnswerTooLarge))
    }
    gather.parts[element] = part
    gather.partBytes += part.count
    connections.collectedBytes += part.count
  }

  /// The answer to one operation.
  func batchAnswer(_ outcome: Outcome) -> [UInt8] {
    var text: [UInt8] = []
    appendJSON("{\"status\":", to: &text)
    appendJSONInteger(Int64(outcome.status), to: &text)
    if outcome.staleness != .none {
      appendJSON(",\"stale\":\"", to: &text)
      appendJSON(outcome.staleness.word, to: &text)
      appendJSON("\"", to: &text)
    }
    if outcome.status >= 400 {
      appendJSON(",\"detail\":", to: &text)
      Wire.appendJSONString(outcome.sentence, to: &text)
    } else {
      if outcome.hasRevision {
        appendJSON(",\"etag\":\"", to: &text)
        appendRevision(outcome.revision, to: &text)
        appendJSON("\"", to: &text)
      }
      if outcome.isInLog || outcome.value.count > 0 { appendValue(outcome.value, to: &text) }
    }
    appendJSON("}", to: &text)
    return text
  }

  func appendValue(_ value: UnsafeRawBufferPointer, to text: inout [UInt8]) {
    appendJSON(",\"value\":", to: &text)
    if value.isEmpty {
      appendJSON("\"\"", to: &text)
    } else if Text.isUTF8(value.baseAddress!.assumingMemoryBound(to: UInt8.self), value.count) {
      Wire.appendJSONString(value, to: &text)
    } else {
      appendJSON("\"", to: &text)
      Base64.append(value, to: &text)
      appendJSON("\",\"base64\":true", to: &text)
    }
  }

  /// All answers in order.
  func batchText(_ parts: [[UInt8]]) -> [UInt8] {
    #if DEBUG
      let parts = configuration.mutation == .answersBackwards ? parts.reversed() : parts
    #endif
    var text: [UInt8] = [UInt8(ascii: "[")]
    for (index, part) in parts.enumerated() {
      if index > 0 { text.append(UInt8(ascii: ",")) }
      text.append(contentsOf: part)
    }
    appendJSON("]\n", to: &text)
    return text
  }
}

extension FrameBounds? {
  /// These bounds, or none yet, with one more.
  fileprivate func with(_ change: (inout FrameBounds) -> Void) -> FrameBounds {
    var bounds = self ?? FrameBounds()
    change(&bounds)
    return bounds
  }
}

/// Appends a revision as `partition-epoch-offset`.
func appendRevision(_ revision: Revision, to text: inout [UInt8]) {
  withUnsafeTemporaryAllocation(of: UInt8.self, capacity: Text.maximumRevision) { room in
    let count = Text.writeRevision(revision, to: room.baseAddress!)
    text.append(contentsOf: room[..<count])
  }
}
