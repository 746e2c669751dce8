import Basics
import Engine
import ServerWire
import Topology
import Wire

/// The operations of `POST /v1/batch`. The request's query parameters and Idempotency-Key apply to each of them.
///
/// They point into the request and into scratch memory, so they are only valid in the turn in which they were read.
struct BatchRequest {
  var items: BatchItems = BatchItems(maximumCount: 0)
  /// Of an atomic batch: the one operation that carries all items.
  private(set) var atomic: Operation?
  /// What the request says for all operations.
  private var common = OperationOptions()
  private var isAtomic = false

  /// Nil once all operations were read. None is executed before that, so that a malformed batch does nothing.
  private var reader: JSONObjectReader?
  /// With an idempotency key, the number of writes by partition.
  private var writeCounts: [PartitionID: Int] = [:]

  private var binary: BinaryBatch?

  var isBinary: Bool { binary != nil }
  var isComplete: Bool { binary?.isAtEnd ?? (reader == nil) }

  /// The operations that one turn reads or submits.
  static func sliceCount(_ context: inout some TaskHost) -> Int {
    1 + context.shard.configuration.turnBudget / (TurnBudget.pendingCost + TurnBudget.parsingCost)
  }

  /// Reads the head and the first slice.
  init(_ request: Endpoint.Request, _ context: inout some TaskHost) throws(Problem) {
    binary = BinaryBatch(request)
    try readHead(request, &context)
    if isBinary {
      guard !isAtomic else { throw Problem(.invalid, "An atomic batch must be sent as JSON.") }
      try binary!.validate(limit: context.limits.batchOperations)
    } else {
      reader = try operations(in: context.turn.scratch.plainJSON(request.body))
    }
    items = BatchItems(maximumCount: binary?.count ?? min(request.body.count / 20, context.limits.batchOperations))
    try readSlice(from: request.entry.connection, &context)
  }

  /// Copies what `readSlice` needs in later turns.
  mutating func copyText(to memory: inout Scratch) {
    guard !isComplete else { return }
    binary?.copyBytes(to: &memory)
    if let text: UnsafeRawBufferPointer = reader?.bytes { reader!.move(to: memory.copy(text)) }
    common.idempotencyKey = memory.copy(common.idempotencyKey)
  }

  /// Reads the next operations.
  mutating func readSlice(from connection: UnsafeMutablePointer<Connection>, _ context: inout some TaskHost)
    throws(Problem)
  {
    guard !isComplete else { return }
    let (start, end): (Int, Int) = (items.count, items.count + Self.sliceCount(&context))
    var options = OperationOptions()
    if !isAtomic {
      (options.concern, options.readLevel, options.timeout) = (common.concern, common.readLevel, common.timeout)
      options.sync = common.sync
    }
    if isBinary {
      try readBinary(upTo: end, options, from: connection, &context)
    } else {
      try readJSON(upTo: end, options, from: connection, &context)
    }
    if isAtomic {
      if isComplete, items.count > 0 {
        atomic = try combine(&context)
        let now: UInt64 = context.monotonicMilliseconds
        if context.cluster.permits(.sessions) {
          atomic!.options.keyRate = context.connections.keyRates.rate(
            of: common.idempotencyKey, from: connection.pointee.address, now: now)
        }
      }
    } else if !common.idempotencyKey.isEmpty {
      try nameWrites(from: start, of: connection, &context)
    }
    guard isComplete else { return }
    context.shard.sample(items.count) { index in
      var cursor: BatchCursor = BatchCursor(at: index)
      cursor.load(items)
      return cursor.problem == nil ? SampledRequest(&cursor.operation, on: connection) : nil
    }
  }

  private mutating func readJSON(
    upTo end: Int, _ options: OperationOptions, from connection: UnsafeMutablePointer<Connection>,
    _ context: inout some TaskHost
  ) throws(Problem) {
    var reader: JSONObjectReader = self.reader.take()!
    let body: UnsafeRawBufferPointer = reader.bytes
    let (limits, access) = (context.limits, context.connections.access)
    // Of the last operation that was parsed, if it is valid.
    var last: (pattern: JSONObjectReader.Pattern, template: Int)?
    while items.count < end {
      let index = items.count
      do throws(Problem) {
        guard let hasNext = try? reader.nextObject() else {
          throw Problem(.invalid, "Each operation of a batch must be a JSON object.")
        }
        guard hasNext else { break }
        guard index < limits.batchOperations else { throw .tooManyOperations }
        if let last, appendRepetition(of: last.pattern, last.template, from: &reader, keyLimit: limits.key) { continue }
        var given = BatchOperation(options: options)
        try given.read(from: &reader, scratch: &context.turn.scratch)
        var operation = Operation(kind: .get, key: KeyRef(UnsafeRawBufferPointer(start: nil, count: 0)))
        let problem: Problem? =
          try Self.fill(&operation, from: given, connection, access, keyLimit: limits.key, &context)
        if context.maps.affectsReads, !isAtomic { context.maps.raiseReadLevel(of: &operation) }
        let template: Int = items.append(operation, problem: problem)
        last = problem == nil ? given.pattern(in: reader).map { ($0, template) } : nil
      } catch {
        guard (try? JSONValue(validating: body)) != nil else { throw .batchNotJSON }
        throw index < limits.batchOperations ? context.turn.problem(error, inOperation: index) : .tooManyOperations
      }
    }
    if items.count == end { self.reader = reader }
  }

  /// Reads an element that differs from an earlier one only in a valid key and its value. Returns false for any other.
  @inline(__always)
  private mutating func appendRepetition(
    of pattern: JSONObjectReader.Pattern, _ template: Int, from reader: inout JSONObjectReader, keyLimit: Int
  ) -> Bool {
    var advanced: JSONObjectReader = reader
    guard let (key, value) = advanced.members(matching: pattern), !key.isEmpty, key.count <= keyLimit else {
      return false
    }
    reader = advanced
    items.append(key: key, body: value ?? UnsafeRawBufferPointer(start: nil, count: 0), template: template)
    return true
  }

  private mutating func readBinary(
    upTo end: Int, _ options: OperationOptions, from connection: UnsafeMutablePointer<Connection>,
    _ context: inout some TaskHost
  ) throws(Problem) {
    var batch: BinaryBatch = binary!
    if !batch.map.isEmpty { try context.shard.checkMapName(batch.map.bytes) }
    try context.connections.access.check(connection, batch.kind.role, batch.map)
    let isDefault: Bool = batch.map.isEmpty || batch.map.equals("default")
    let map: UnsafeRawBufferPointer =
      isDefault ? UnsafeRawBufferPointer(start: nil, count: 0) : context.maps.marked(batch.map)
    var template: Operation = Operation(kind: batch.kind, key: KeyRef(map: map, key: context.turn.scratch.copy([0])))
    (template.options, template.contentType) = (options, batch.contentType)
    template.options.timeToLive = batch.timeToLive ?? 0
    if batch.timeToLive == 0, context.maps.settings(of: map).timeToLive > 0 {
      guard context.cluster.permits(.bounds) else { throw .needs(.bounds) }
      template.options.bounds = FrameBounds()
      template.options.bounds!.isLasting = true
    }
    template.hasOptions =
      batch.timeToLive != nil || options.concern != .majority || options.readLevel != .local || options.timeout > 0
      || options.sync != .inherited
    if template.hasOptions { try template.validate() }
    if !isDefault { context.maps.noteCheck(map, &template) }
    if context.maps.affectsReads { context.maps.raiseReadLevel(of: &template) }
    let keyLimit: Int = context.limits.key
    var shared: Int?
    while items.count < end, !batch.isAtEnd {
      let (key, value): (UnsafeRawBufferPointer, UnsafeRawBufferPointer) = batch.next()
      let problem: Problem? =
        key.isEmpty ? .frameKeyEmpty : key.count > keyLimit ? .keyTooLong : key.bytes.isUTF8 ? nil : .frameKeyNotText
      if let problem {
        items.append(template, problem: problem)
      } else if let shared {
        items.append(key: key, body: value, template: shared)
      } else {
        var first: Operation = template
        (first.key, first.body) = (isDefault ? KeyRef(key) : KeyRef(map: map, key: key), value)
        shared = items.append(first)
      }
    }
    binary = batch
  }

  private mutating func readHead(_ request: Endpoint.Request, _ context: inout some TaskHost) throws(Problem) {
    let head = request.head
    if RequestHead.isPresent(head.pointee.ifMatch) || RequestHead.isPresent(head.pointee.ifNoneMatch) {
      throw Problem(
        .invalid, "If-Match and If-None-Match apply to one key. Set if-match on an operation of the batch.")
    }
    var operation = Operation(kind: .put, key: KeyRef(UnsafeRawBufferPointer(start: request.bytes, count: 1)))
    try context.readQuery(head, request.bytes) { (context, name, value) throws(Problem) in
      if try binary?.read(parameter: name, value) == true { return }
      if name.equals("atomic") {
        guard let flag = value.asBoolean else { throw Problem(.invalid, "atomic must be true or false.") }
        isAtomic = flag
        return
      }
      guard name.equals("w") || name.equals("sync") || name.equals("timeout") || name.equals("read") else {
        throw context.unknownParameter(
          name, known: "atomic, w, sync, timeout and read; other options are set on each operation")
      }
      try KeyRequest.read(clusterWord: name, value, &operation, &context.turn)
    }
    try KeyRequest.readIdempotencyKey(head, request.bytes, &operation, limit: context.limits.idempotencyKey)
    try context.cluster.checkLevel(of: operation.options.sync)
    common = operation.options
  }

  /// The array of operations: the whole document, or its member beside `atomic`, which is null if it is empty.
  private mutating func operations(in body: UnsafeRawBufferPointer) throws(Problem) -> JSONObjectReader? {
    if let reader = JSONObjectReader(body) { return reader }
    guard let document = try? JSONValue(validating: body) else { throw .batchNotJSON }
    let malformed = Problem(
      .invalid, "A batch must be a JSON array of operations, or {\"atomic\":true,\"operations\":[…]}.")
    guard document.kind == .object else { throw malformed }
    var operations: JSONValue?
    var stated: Bool? = isAtomic ? true : nil
    var members = document.members()
    while let member = members.next() {
      if member.name.isString("operations") && [.array, .null].contains(member.value.kind) && operations == nil {
        operations = member.value
      } else if member.name.isString("atomic"), let flag = member.value.boolean {
        guard stated ?? flag == flag else {
          throw Problem(.invalid, "The query and the body have different values for atomic.")
        }
        (isAtomic, stated) = (flag, flag)
      } else if !member.name.isString("atomic") || member.value.kind != .null {
        throw malformed
      }
    }
    guard let operations else { throw malformed }
    return JSONObjectReader(operations.bytes, isValidated: true)
  }

  /// Returns the problem of an operation that is well formed but cannot be executed.
  @inline(always)
  private static func fill(
    _ operation: inout Operation, from given: BatchOperation, _ connection: UnsafeMutablePointer<Connection>,
    _ access: AccessState, keyLimit: Int,
    _ context: inout some TaskHost
  ) throws(Problem) -> Problem? {
    if !given.map.isEmpty { try context.shard.checkMapName(given.map.bytes) }
    let isDefault = given.map.isEmpty || given.map.equals("default")
    let map = isDefault ? UnsafeRawBufferPointer(start: nil, count: 0) : context.maps.marked(given.map)
    try given.fill(&operation, in: map, scratch: &context.turn.scratch)
    // A put needs the flag only if its map has a time to live, so elsewhere it works at feature level 0.
    let hasDefaultExpiry = given.isLasting ? context.maps.settings(of: map).timeToLive > 0 : false
    if given.isLasting, given.kind != .put || hasDefaultExpiry {
      operation.options.bounds = operation.options.bounds ?? FrameBounds()
      operation.options.bounds?.isLasting = true
      operation.hasOptions = true
    }
    do throws(Problem) {
      try access.check(connection, given.kind.role, given.map)
      guard !given.key.isEmpty else { throw .keyEmpty }
      guard given.key.count <= keyLimit else { throw .keyTooLong }
      if let problem = given.misplacedMember { throw problem }
      if operation.hasOptions {
        try operation.validate()
        try context.cluster.checkLevel(of: operation.options.sync)
      }
      guard operation.options.bounds == nil || context.cluster.permits(.bounds) else { throw .needs(.bounds) }
    } catch {
      return error
    }
    if !isDefault { context.maps.noteCheck(map, &operation) }
    return nil
  }

  /// Gives each write an idempotency key of its own, so that a batch can be repeated after only a part of it was
  /// executed. The key is the batch's, a character that no header field can have, and the write's index.
  private mutating func nameWrites(
    from start: Int, of client: UnsafeMutablePointer<Connection>, _ context: inout some TaskHost
  ) throws(Problem) {
    let (key, most) = (common.idempotencyKey, context.limits.idempotencyKeys)
    guard key.count + 7 <= context.limits.idempotencyKey else { throw .idempotencyKeyTooLong }
    let isOrdinary: Bool = SessionKey(key) == nil
    let (isMetered, now): (Bool, UInt64) = (
      isOrdinary && context.cluster.permits(.sessions), context.monotonicMilliseconds
    )
    let stride: Int = key.count + 1 + Text.maximumDecimal
    let names: UnsafeMutablePointer<UInt8> = context.turn.scratch.take((items.count - start + 1) * stride)
      .assumingMemoryBound(to: UInt8.self)
    for index in start..<items.count {
      guard let partition: PartitionID = items.partition(ofWrite: index) else { continue }
      if isOrdinary { writeCounts[partition, default: 0] += 1 }
      let rate: KeyRate =
        isMetered ? context.connections.keyRates.rate(of: key, from: client.pointee.address, now: now) : .low
      let name: UnsafeMutablePointer<UInt8> = names + (index - start) * stride
      copyBytes(name, key.baseAddress!, key.count)
      name[key.count] = 0x1F
      let count: Int = key.count + 1 + Text.writeDecimal(UInt64(index), to: name + key.count + 1)
      items.setIdempotencyKey(UnsafeRawBufferPointer(start: name, count: count), rate: rate, at: index)
    }
    // Writes beyond what a partition remembers would be applied again.
    guard writeCounts.values.allSatisfy({ $0 <= most }) else {
      throw Problem(
        .tooLarge,
        "With an Idempotency-Key, a batch is limited to limits.idempotencyKeys writes per partition. Split it.")
    }
  }

  /// One operation for the owner of the map's partition. Its body has all items as in a REQUEST, without the map.
  private func combine(_ context: inout some TaskHost) throws(Problem) -> Operation {
    guard context.cluster.permits(.atomicBatches) else { throw .needs(.atomicBatches) }
    var cursor: BatchCursor = BatchCursor(at: 0)
    cursor.load(items)
    let first = cursor.operation.key
    let map = UnsafeRawBufferPointer(start: first.map, count: first.mapCount)
    var body: [UInt8] = []
    var sync = common.sync
    for index in 0..<items.count {
      cursor.index = index
      cursor.load(items)
      if let problem = cursor.problem { throw context.turn.problem(problem, inOperation: index) }
      var operation = cursor.operation
      let key = operation.key
      guard key.isAtomic, UnsafeRawBufferPointer(start: key.map, count: key.mapCount).elementsEqual(map) else {
        throw .notAtomic
      }
      guard operation.concern == .majority, operation.options.readLevel == .local else {
        throw Problem(.invalid, "An atomic batch has one w for all its operations. Set it in the query.")
      }
      // The writes reach the disk together, so one that asks for it syncs all.
      if exchange(&operation.options.sync, with: .inherited) == .required { sync = .required }
      operation.key = KeyRef(map: key.key, mapCount: 0, key: key.key, keyCount: key.keyCount, hash: 0)
      withUnsafePointer(to: operation) { operation in
        let (form, start) = (RequestForm(operation), body.count)
        body.append(contentsOf: repeatElement(0, count: form.room))
        body.withUnsafeMutableBytes { form.write(to: $0.baseAddress! + start) }
      }
    }
    var batch = Operation(kind: .batch, key: first)
    batch.hasOptions = true
    (batch.options.concern, batch.options.timeout) = (common.concern, common.timeout)
    batch.options.sync = sync
    batch.options.idempotencyKey = common.idempotencyKey
    batch.body = context.turn.scratch.copy(body)
    Fingerprint.assign(to: &batch)
    return batch
  }
}
