import Wire

extension Endpoint {
  /// Many operations in one request.
  static let batch = Endpoint(
    path: "v1/batch", route: .batch, takesPost: true, concernsKeys: true, bodyLimit: { $0.batchBody },
    serve: { (core, request) throws(Problem) in
      let terms = try core.readBatchTerms(request.head, request.bytes)
      try core.serveBatch(core.shard.turn.scratch.plainJSON(request.body), terms, request.entry)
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
      throw Problem(.invalid, "The batch is not valid JSON (RFC 8259).")
    }
    var isAtomic = terms.isAtomic
    let operations = try operations(of: document, &isAtomic)
    var items: [BatchItem] = []
    var options = OperationOptions()
    if !isAtomic {
      (options.concern, options.readLevel, options.timeout) = (terms.concern, terms.readLevel, terms.timeout)
    }
    var elements = operations.elements()
    while let element = elements.next() {
      guard items.count < limits.batchOperations else { throw .tooManyOperations }
      do throws(Problem) {
        items.append(try readItem(element, options, entry.connection))
      } catch {
        throw shard.turn.problem(error, inOperation: items.count)
      }
    }
    if isAtomic && !items.isEmpty { return try serveAtomicBatch(items, terms, entry) }
    if terms.idempotencyKey.count > 0 { try nameWrites(&items, terms.idempotencyKey) }
    if shard.cluster.routes.isRouted { putInOrder(&items, entry.connection) }
    let gather = Gather(entry, kind: .batch, expected: items.count)
    gather.parts = [[UInt8]](repeating: [], count: items.count)
    // Asked once: the batch itself is bounded, and half of it refused would help nobody.
    let overloaded = (0..<shard.coreCount).map { shard.isOverloaded($0) }
    for (element, item) in items.enumerated() { run(item, element, gather, overloaded) }
    finishIfDone(gather)
  }

  /// The array of operations: all that there is, or a member of it that may have the word `atomic` beside it.
  private func operations(of document: JSONValue, _ isAtomic: inout Bool) throws(Problem) -> JSONValue {
    if document.kind == .array { return document }
    let form = Problem(.invalid, "A batch is a JSON array of operations, or {\"atomic\":true,\"operations\":[…]}.")
    guard document.kind == .object else { throw form }
    var operations: JSONValue?
    var said: Bool? = isAtomic ? true : nil
    var members = document.members()
    while let member = members.next() {
      if member.name.isString("operations") && member.value.kind == .array && operations == nil {
        operations = member.value
      } else if member.name.isString("atomic"), let flag = member.value.boolean {
        guard said ?? flag == flag else { throw Problem(.invalid, "The batch is said to be both atomic and not.") }
        (isAtomic, said) = (flag, flag)
      } else {
        throw form
      }
    }
    guard let operations else { throw form }
    return operations
  }

  mutating func run(_ item: BatchItem, _ element: Int, _ gather: Gather, _ overloaded: [Bool]) {
    if let problem = item.problem {
      note(OperationResult(problem), element, gather)
      gather.expected -= 1
      return
    }
    withUnsafePointer(to: item.operation) { operation in
      let connection = gather.entry.connection
      let place = Destination(rawValue: destination(of: operation))
      if place.rawValue < 0, operation.pointee.kind.isWrite { noteRelayed(connection, operation.pointee.key.hash) }
      let isRefused = place.rawValue >= 0 && place.rawValue != index && overloaded[place.rawValue]
      let result =
        isRefused
        ? OperationResult(.overloaded)
        : submit(operation, at: place, over: connection, mayQueue: true) { $0.target(gather, element: element) }
      guard let result else { return }
      note(result, element, gather)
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
      throw Problem(
        .invalid, "If-Match and If-None-Match are about one key: give if-match to an operation of the batch.")
    }
    var operation = Operation(kind: .put, key: KeyRef(UnsafeRawBufferPointer(start: bytes, count: 1)))
    var isAtomic = false
    try shard.readQuery(head, bytes) { (shard, name, value) throws(Problem) in
      if name.equals("atomic") {
        guard value.equals("true") || value.equals("false") else { throw Problem(.invalid, "atomic is true or false.") }
        isAtomic = value.equals("true")
        return
      }
      guard name.equals("w") || name.equals("timeout") || name.equals("read") else {
        throw shard.unknownParameter(name, known: "atomic, w, timeout and read; all else is said by each operation")
      }
      try KeyRequest.read(clusterWord: name, value, &operation, &shard)
    }
    try KeyRequest.readIdempotencyKey(head, bytes, &operation, shard)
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
      items[index].operation.options.idempotencyKey = shard.turn.scratch.copy(
        [UInt8](key) + [0x1F] + Array(String(index).utf8))
      items[index].operation.hasOptions = true
      Fingerprint.assign(to: &items[index].operation)
    }
    // More than a partition remembers would count again.
    guard counts.values.allSatisfy({ $0 <= limits.idempotencyKeys }) else {
      throw Problem(
        .tooLarge,
        "With an Idempotency-Key a batch has at most limits.idempotencyKeys writes for one partition. Divide it.")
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

  /// - Throws: if the element is malformed.
  private mutating func readItem(
    _ element: JSONValue, _ options: OperationOptions, _ connection: UnsafeMutablePointer<Connection>
  ) throws(Problem) -> BatchItem {
    let given = try BatchOperation(element, options: options, scratch: &shard.turn.scratch)
    try shard.checkMapName(given.map)
    let isDefault = given.map.isEmpty || given.map.equals("default")
    let map = isDefault ? UnsafeRawBufferPointer(start: nil, count: 0) : keyspace.maps.marked(given.map)
    var item = BatchItem(operation: try given.operation(in: map, scratch: &shard.turn.scratch))
    // A put needs the flag only where its map has a time to live; so it works at level 0 elsewhere.
    if given.isLasting, given.kind != .put || keyspace.maps.settings(of: map).timeToLive > 0 {
      item.operation.options.bounds = item.operation.options.bounds ?? FrameBounds()
      item.operation.options.bounds?.isLasting = true
      item.operation.hasOptions = true
    }
    do throws(Problem) {
      try connections.access.check(connection, given.kind.role, given.map)
      guard !given.key.isEmpty else { throw .keyEmpty }
      guard given.key.count <= limits.key else { throw .keyTooLong }
      if let problem = given.misplacedMember { throw problem }
      try item.operation.validate()
      guard item.operation.options.bounds == nil || shard.cluster.permits(.bounds) else { throw .needs(.bounds) }
    } catch {
      item.problem = error
    }
    if keyspace.maps.hasModes { keyspace.maps.noteCheck(map, &item.operation) }
    return item
  }

  // MARK: Writing

  /// Notes what became of an operation. A value that was read is left out where the answer, or all that are being made,
  /// would have too much with it; the sum of a counter, at most 20 bytes, always finds room.
  mutating func note(_ result: OperationResult, _ element: Int, _ gather: Gather) {
    if gather.isAtomic { return noteAtomic(result, gather) }
    let (inAnswer, onCore) = (limits.batchAnswer - gather.partBytes, limits.collectedBytes - connections.collectedBytes)
    let isShort = result.status.isError || result.value.count <= 20
    let room = isShort ? Int.max : min(inAnswer, onCore)
    var part = result.value.count <= room ? result.batchElement : []
    if part.isEmpty || part.count > room {  // as JSON it may be longer
      part = OperationResult(onCore < inAnswer ? .overloaded : .batchAnswerTooLarge).batchElement
    }
    gather.parts[element] = part
    gather.partBytes += part.count
    connections.collectedBytes += part.count
  }
}
