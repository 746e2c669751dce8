import Wire

// An atomic batch, where its map's partition is owned: first all operations are tried, each as if those before it were
// done, and then what the keys come to is written as one run of records. So whatever fails has changed nothing.
extension Core {
  /// Executes the operations in the body of `operation`, or none of them. The value of the result is the JSON array of
  /// their results.
  @inline(never)
  mutating func executeAtomically(_ operation: UnsafePointer<Operation>) -> OperationResult {
    guard shard.cluster.permits(.atomicBatches) else { return OperationResult(.needs(.atomicBatches)) }
    guard operation.pointee.key.isAtomic else { return OperationResult(.notAtomic) }
    guard !operation.pointee.hasOptions || operation.pointee.options.suitsBatch else { return OperationResult(.badBatch) }
    guard let count = OperationView.count(in: operation.pointee.body), count > 0 else { return OperationResult(.badBatch) }
    guard count <= limits.batchOperations else { return OperationResult(.tooManyOperations) }
    let partition = operation.pointee.key.partition
    // Making room may evict what the batch has found: then it is tried again.
    for _ in 0..<4 {
      var batch = AtomicBatch(partition)
      if let failure = tryOut(operation, &batch) { return failure }
      let room = batch.room(map: operation.pointee.key.mapCount)
      guard room.bytes <= Core.atomicBytes else { return OperationResult(.batchTooLarge) }
      guard shard.store.hasRoom(room, in: partition) else {
        do throws(StoreError) {
          try shard.store.reserve(room, in: partition, for: batch.hasValues ? .write : .removal, time: wall)
        } catch {
          return OperationResult(Problem(error))
        }
        continue
      }
      batch.place(from: shard.store.nextOffset(of: partition), in: shard.store.epoch(of: partition))
      guard let text = answer(batch, operation) else { return OperationResult(.atomicAnswerTooLarge) }
      return write(batch, text)
    }
    return OperationResult(.full)
  }

  // MARK: Trying

  /// Finds out what each operation comes to; the result of the batch if one fails.
  private mutating func tryOut(_ batch: UnsafePointer<Operation>, _ state: inout AtomicBatch) -> OperationResult? {
    let map = UnsafeRawBufferPointer(start: batch.pointee.key.map, count: batch.pointee.key.mapCount)
    return withUnsafeTemporaryAllocation(of: Operation.self, capacity: 1) { room in
      let operation = room.baseAddress!
      operation.initialize(to: Operation(kind: .get, key: batch.pointee.key))
      var rest = batch.pointee.body
      while rest.count > 0 {
        let view = OperationView(rest.baseAddress!)
        do throws(Problem) {
          try read(view, map, into: operation)
          var step = try tryOut(one: operation, &state)
          step.changes = state.keys[step.key].changes
          state.results.append(step)
        } catch {
          return OperationResult(shard.turn.problem(error, inOperation: state.results.count))
        }
        rest = UnsafeRawBufferPointer(rebasing: rest[FrameLayout.padded(view.length)...])
      }
      return nil
    }
  }

  private mutating func read(
    _ view: OperationView, _ map: UnsafeRawBufferPointer, into operation: UnsafeMutablePointer<Operation>
  ) throws(Problem) {
    let record = view.record
    let known =
      OperationLayout.revisionCondition | OperationLayout.matchCondition | OperationLayout.noneMatchCondition
      | OperationLayout.boundsCondition
    switch view.operation {
    case .get, .put, .delete, .increment: break
    default: throw .badBatch
    }
    guard record.mapCount == 0, view.conditions & ~known == 0 else { throw .badBatch }
    try prepare(view, record, valueCount: record.length - record.valueStart, keepsKey: true, into: operation)
    operation.pointee.key = KeyRef(map: map, key: record.key)
    if view.conditions != 0 || record.hasExpiry || view.operation.isIncrement {
      try prepareTerms(view, record, operation)
      try operation.pointee.validate()
    }
  }

  private mutating func tryOut(
    one operation: UnsafeMutablePointer<Operation>, _ batch: inout AtomicBatch
  ) throws(Problem) -> AtomicBatch.Result {
    let place = batch.place(of: operation.pointee.key) { self.lookUp($0) }
    if operation.pointee.hasOptions { try check(operation.pointee.options, batch.keys[place]) }
    let isNew = !batch.keys[place].exists
    switch operation.pointee.kind {
    case .get:
      if isNew { return AtomicBatch.Result(.notFound, place) }
      return AtomicBatch.Result(.ok, place, batch.keys[place].value, isRead: true)
    case .delete:
      if isNew { return AtomicBatch.Result(.notFound, place) }
      batch.keys[place].remove()
      return AtomicBatch.Result(.noContent, place)
    case .put:
      let expiry = expiry(operation, nil, keeps: isNew ? nil : batch.keys[place].expiry)
      batch.keys[place].set(operation.pointee.body, operation.pointee.contentType, expiry)
      return AtomicBatch.Result(isNew ? .created : .ok, place)
    default:
      guard let number = isNew ? 0 : Text.parseSigned(batch.keys[place].value) else { throw .notANumber }
      let value = try sum(number, operation)
      let old = isNew ? nil : batch.keys[place].expiry
      var type = isNew ? RecordContentType(code: ContentType.plainText) : batch.keys[place].contentType
      // It may lie in the log, which is about to be written.
      if let literal = type.literal, type.literalCount > 0 {
        let bytes = UnsafeRawBufferPointer(start: literal, count: Int(type.literalCount))
        type = RecordContentType(literal: shard.turn.scratch.copy([UInt8](bytes)))
      }
      batch.keys[place].set(value, type, expiry(operation, old, keeps: old))
      return AtomicBatch.Result(isNew ? .created : .ok, place, value)
    }
  }

  /// When a value expires that is written now.
  ///
  /// - Parameters:
  ///   - old: what it has if the operation doesn't say.
  ///   - keeps: what it has if the operation says that it isn't renewed; nil for a new key.
  private func expiry(_ operation: UnsafePointer<Operation>, _ old: UInt64?, keeps: UInt64?) -> UInt64 {
    if operation.pointee.hasOptions {
      if let keeps, operation.pointee.options.bounds?.keepsExpiry == true { return keeps }
      if operation.pointee.options.timeToLive > 0 { return wall &+ operation.pointee.options.timeToLive }
      if operation.pointee.options.bounds?.isLasting == true { return 0 }
    }
    return old ?? operations.maps.expiry(of: operation.pointee.key, now: wall)
  }

  private func check(_ options: OperationOptions, _ key: AtomicBatch.Key) throws(Problem) {
    if options.ifMatch.count > 0 {
      guard let matches = EntityTagCondition.matches(options.ifMatch, current: key.revision, weak: false) else {
        throw .badEntityTags
      }
      if !matches { throw key.exists ? .preconditionFailed : .nothingToMatch }
    }
    if options.ifNoneMatch.count > 0 {
      guard let matches = EntityTagCondition.matches(options.ifNoneMatch, current: key.revision, weak: true) else {
        throw .badEntityTags
      }
      if matches { throw .hasValue }
    }
  }

  // MARK: Doing

  /// The results as JSON; nil if that is too long.
  private func answer(_ batch: AtomicBatch, _ operation: UnsafePointer<Operation>) -> [UInt8]? {
    // A result that other nodes are told is short: see `replicateResult`.
    let isRepeatable = operation.pointee.hasOptions && operation.pointee.options.idempotencyKey.count > 0
    var left = isRepeatable ? limits.copiedValue : min(limits.batchAnswer, limits.editedValue)
    var parts: [[UInt8]] = []
    for step in batch.results {
      guard step.value.count <= left else { return nil }
      var result = step.status == .notFound ? OperationResult(.notFound) : OperationResult(status: step.status)
      if let revision = batch.keys[step.key].revision(after: step.changes) {
        result.hasRevision = true
        result.revision = revision
      }
      result.value = step.value
      result.isInLog = step.isRead
      parts.append(batchAnswer(result))
      left -= parts.last!.count + 1
    }
    return left < 3 ? nil : batchText(parts)
  }

  /// Writes what the keys came to: values, then removals, which can't fail once there is room for them.
  private mutating func write(_ batch: AtomicBatch, _ text: [UInt8]) -> OperationResult {
    var result = OperationResult(status: .ok)
    result.hasRevision = true
    result.contentType = RecordContentType(code: ContentType.json)
    result.value = shard.turn.scratch.copy(text)
    guard let last = batch.order.last else {
      // What it has read must not be taken back.
      result.revision = basis(of: OperationResult(status: .ok), in: batch.partition)
      result.hasRevision = result.revision.offset > .none
      return result
    }
    let flags = shard.store.writeFlags
    defer { shard.store.writeFlags = flags }
    let run = shard.store.begin(batch.partition)
    do throws(StoreError) {
      for place in batch.order {
        shard.store.writeFlags = place == last ? flags : flags | RecordLayout.isContinued
        try write(batch.keys[place])
      }
    } catch {
      let isDone = shard.store.takeBack(run, of: batch.partition)
      precondition(isDone, "there is room for all that values had replaced")
      return OperationResult(Problem(error))
    }
    shard.store.end(run, of: batch.partition)
    result.revision = batch.keys[last].written!
    return result
  }

  private mutating func write(_ key: AtomicBatch.Key) throws(StoreError) {
    let revision: Revision?
    if key.exists {
      let stored = try shard.store.put(
        key.key, key.value, contentType: key.contentType, expiry: key.expiry, time: wall)
      revision = stored.revision(in: key.key.partition)
    } else {
      revision = try shard.store.remove(key.key, time: wall)
    }
    // Its result is told by now.
    guard revision == key.written else { throw .full }
  }
}

/// What the keys of an atomic batch come to.
struct AtomicBatch {
  struct Key {
    let key: KeyRef
    /// What the log has of it.
    let found: Revision?
    private(set) var exists: Bool
    private(set) var value = UnsafeRawBufferPointer(start: nil, count: 0)
    private(set) var contentType = RecordContentType()
    private(set) var expiry: UInt64 = 0
    /// How often the batch has changed it.
    private(set) var changes = 0
    /// The revision that it gets.
    fileprivate(set) var written: Revision?

    fileprivate init(_ key: KeyRef, _ record: RecordView?) {
      self.key = key
      found = record?.tag(in: key.partition)
      exists = record != nil
      guard let record else { return }
      value = record.value
      contentType = record.contentType
      expiry = record.expiry
    }

    var isChanged: Bool { changes > 0 }

    /// The revision that it had, or gets, after so many changes; nil for one between two of them, which nobody reads.
    func revision(after changes: Int) -> Revision? { changes == 0 ? found : changes == self.changes ? written : nil }

    /// What conditions are compared with: no client knows yet what the batch makes of the key.
    var revision: Revision? {
      guard exists else { return nil }
      return isChanged ? Revision(partition: PartitionID(.max), epoch: Epoch(0), offset: Offset(0)) : found
    }

    mutating func set(_ value: UnsafeRawBufferPointer, _ contentType: RecordContentType, _ expiry: UInt64) {
      exists = true
      changes += 1
      (self.value, self.contentType, self.expiry) = (value, contentType, expiry)
    }

    mutating func remove() {
      exists = false
      changes += 1
      value = UnsafeRawBufferPointer(start: nil, count: 0)
    }
  }

  /// What an operation is answered.
  struct Result {
    let status: Status
    /// The place of its key.
    let key: Int
    let value: UnsafeRawBufferPointer
    let isRead: Bool
    /// How often the batch had changed the key then.
    var changes = 0

    init(
      _ status: Status, _ key: Int, _ value: UnsafeRawBufferPointer = UnsafeRawBufferPointer(start: nil, count: 0),
      isRead: Bool = false
    ) {
      self.status = status
      self.key = key
      self.value = value
      self.isRead = isRead
    }
  }

  let partition: PartitionID
  var keys: [Key] = []
  var results: [Result] = []
  /// The places of the keys that are written, in the order of their records.
  private(set) var order: [Int] = []
  /// The places of keys by their hash; of two keys with one hash, that of the first.
  private var places: [UInt64: Int] = [:]

  init(_ partition: PartitionID) { self.partition = partition }

  /// The place of a key, which is looked up when it comes for the first time.
  mutating func place(of key: KeyRef, _ lookUp: (KeyRef) -> RecordView?) -> Int {
    if let first = places[key.hash] {
      if let place = keys[first...].firstIndex(where: { $0.key.isSame(as: key) }) { return place }
    } else {
      places[key.hash] = keys.count
    }
    keys.append(Key(key, lookUp(key)))
    return keys.count - 1
  }

  /// Whether any key gets a value.
  var hasValues: Bool { keys.contains { $0.isChanged && $0.exists } }

  /// What the records take.
  func room(map mapCount: Int) -> Store.RunRoom {
    var room = Store.RunRoom()
    for key in keys where key.isChanged && (key.exists || key.found != nil) {
      let head = RecordHead(
        kind: .put, epoch: Epoch(0), offset: Offset(0), time: 0, expiry: key.exists ? key.expiry : 0,
        contentType: key.exists ? key.contentType : RecordContentType())
      room.add(
        RecordLayout.padded(head.prefixCount + mapCount + key.key.keyCount + key.value.count), expires: key.expiry > 0)
    }
    return room
  }

  /// Gives the records their offsets.
  mutating func place(from first: Offset, in epoch: Epoch) {
    let changed = keys.indices.filter { keys[$0].isChanged }
    order = changed.filter { keys[$0].exists } + changed.filter { !keys[$0].exists && keys[$0].found != nil }
    var offset = first
    for place in order {
      keys[place].written = Revision(partition: partition, epoch: epoch, offset: offset)
      offset = offset.next
    }
  }
}

extension OperationOptions {
  /// Whether they say nothing that is said by the operations of a batch.
  fileprivate var suitsBatch: Bool {
    timeToLive == 0 && bounds == nil && ifMatch.count + ifNoneMatch.count + pointer.count == 0
  }
}

extension KeyRef {
  /// Whether it is one of a map whose keys are all in one partition.
  var isAtomic: Bool { mapCount > 0 && map.load(as: UInt8.self) == KeyRef.atomicMark }

  /// Whether two keys of one map are the same.
  fileprivate func isSame(as other: KeyRef) -> Bool {
    hash == other.hash
      && UnsafeRawBufferPointer(start: key, count: keyCount).elementsEqual(
        UnsafeRawBufferPointer(start: other.key, count: other.keyCount))
  }
}

extension Problem {
  static var notAtomic: Problem {
    Problem(
      .conflict,
      """
      Not applied: an atomic batch is about one map, whose mode is atomic. For a map without values yet: PUT \
      /v1/maps/{map} with {"mode":"atomic"}.
      """
    )
  }
  static var badBatch: Problem {
    Problem(.invalid, "An atomic batch has get, put, delete and incr of one map, with if-match, if-none-match and bounds.")
  }
  static var tooManyOperations: Problem {
    Problem(.tooLarge, "The batch has more operations than this node takes (limits.batchOperations).")
  }
  static var batchTooLarge: Problem {
    Problem(.tooLarge, "What an atomic batch writes takes at most 32 KiB. Divide it, or put large values by themselves.")
  }
  static var atomicAnswerTooLarge: Problem {
    Problem(
      .tooLarge,
      """
      Not applied: the results of an atomic batch take at most 1 MiB, and 4 KiB with an Idempotency-Key. Divide it.
      """
    )
  }
}
