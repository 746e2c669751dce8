import KVClientCore
import Wire

/// The state of the in-memory node, and its operations on single keys.
struct MemoryData: Sendable {
  /// A key, with the stored name of its map.
  struct Name: Hashable {
    let map: [UInt8]
    let key: [UInt8]

    var partition: PartitionID {
      let hash = (map + key).withUnsafeBytes { keyHash($0.baseAddress!, count: $0.count, mapCount: map.count) }
      return PartitionID(hash: hash)
    }
  }

  /// The latest state of a key.
  struct Item {
    /// Nil if the key was removed.
    var value: [UInt8]?
    var contentType: UInt8 = 0
    /// Milliseconds since 1970; 0 for never.
    var expiry: UInt64 = 0
    /// The offset of the value's revision.
    var offset: UInt64 = 0
    /// The offset of the last change. It is greater than `offset` after a touch.
    var changeOffset: UInt64 = 0

    /// Bytes of the record that a real node would store, without padding.
    func recordLength(_ name: Name) -> Int {
      // A touched record stores the original revision and content type in a literal content type of 11 bytes.
      let typeLength = changeOffset != offset ? 13 : RecordContentType(code: contentType).count
      return RecordLayout.headerCount + (expiry > 0 ? 8 : 0) + typeLength + name.map.count + name.key.count
        + (value?.count ?? 0)
    }
  }

  /// Random, so that the cursors and revisions of one client are invalid in another, as between real clusters.
  let cluster = UniqueID(high: .random(in: 1 ... .max), low: .random(in: 0 ... .max))
  /// Nine digits like a real epoch, because revisions count towards the size limit of batch results.
  let epoch = Epoch(.random(in: 100_000_000...999_999_999))

  var maps: MemoryMaps
  var items: [Name: Item] = [:]
  var logs: [[UInt8]: MemoryLog] = [:]
  var jobs = MemoryJobs()
  var groups: MemoryGroups = MemoryGroups()
  /// The offset of the latest change. All partitions share one sequence.
  var last: UInt64 = 0
  var isStopped = false
  /// No value expires before this time (milliseconds since 1970).
  private var soonest = UInt64.max
  private var waiters: [AsyncStream<Void>.Continuation] = []

  init(maps: MemoryMaps) { self.maps = maps }

  // MARK: - Waiting

  /// Returns a stream that ends at the next change.
  mutating func wait() -> AsyncStream<Void> {
    let (stream, waiter) = AsyncStream<Void>.makeStream()
    waiters.append(waiter)
    return stream
  }

  /// Resumes all tasks that wait for a change.
  mutating func wake() {
    for waiter in waiters { waiter.finish() }
    waiters = []
  }

  /// Whether this response ends a long poll.
  func endsPoll(_ answer: ClientAnswer, _ operation: ClientOperation) -> Bool {
    if operation.writeWait != nil { return answer.status != 412 && answer.bytes != MemoryGroups.noMessages }
    guard answer.status == 200 else { return answer.status != 404 }
    return answer.bytes.withUnsafeBytes { bytes in
      switch operation.withView(\.operation) {
      case .readMessages: MessagePage(bytes)!.count > 0
      case .readChanges: ChangePage(bytes)!.count > 0 || !ChangePage(bytes)!.places.isEmpty
      default: true
      }
    }
  }

  /// Removes expired values and jobs.
  mutating func expire() {
    if jobs.expire(now: Driver.now()) { wake() }
    if groups.expire(now: Driver.now()) { wake() }
    let now = MemoryData.now()
    guard now >= soonest else { return }
    soonest = items.values.reduce(.max) { $1.value != nil && $1.expiry > now ? min($0, $1.expiry) : $0 }
    for (name, item) in items where item.value != nil && item.expiry > 0 && item.expiry <= now { store(Item(), name) }
    wake()
  }

  /// When `expire` is due next, on the clock of `Driver.now`.
  var nextExpiry: UInt64 {
    min(
      jobs.nextDeadline, groups.nextDeadline,
      soonest == .max ? .max : Driver.now() + 1 + soonest - min(soonest, MemoryData.now()))
  }

  // MARK: - Operations

  /// The key that an operation refers to.
  func name(of view: OperationView) -> Name {
    Name(map: maps.storedName([UInt8](view.record.map)), key: [UInt8](view.record.key))
  }

  /// Executes a valid operation that doesn't need a worker.
  mutating func answer(_ view: OperationView) -> ClientAnswer {
    let before = last
    expire()
    let (map, name) = ([UInt8](view.record.map), name(of: view))
    var answer: ClientAnswer
    switch view.operation {
    case .increment, .pointerSet, .pointerRemove, .mergePatch, .jsonPatch:
      answer =
        maps.isChecked(map)
        ? ClientAnswer(error: 409, "Not applied: a checked map only accepts writes of whole values.")
        : execute(view, name)
    case .list, .listValues: answer = list(name, view)
    case .deleteKeys: answer = deleteKeys(name, of: map)
    case .readChanges where maps.isCache(map):
      answer = ClientAnswer(error: 400, "A cache can't be watched: its values are not replicated.")
    case .readChanges: answer = readChanges(name, view)
    case .appendMessage: answer = appendMessage(name.key, view)
    case .readMessages: answer = trimLog(name.key).read(view.range ?? FrameRange())
    case .setLog: answer = setLog(name.key, [UInt8](view.record.value))
    case .takeMessages, .updateMessages, .readGroups, .setGroup:
      let log: MemoryLog = trimLog(name.key)
      answer = groups.execute(view, log: log)
      if view.operation.isWrite, answer.bytes != MemoryGroups.noMessages { wake() }
    case .batch:
      answer =
        maps.isAtomic(map)
        ? batch(name.map, view.record.value, resultLimit: MemoryLimits.result(of: view))
        : ClientAnswer(error: 409, "Not applied: a batch needs an atomic map. Set its mode with configure(_:).")
    case .takeJob: answer = takeJob(MemoryJob.Topic(map: map, type: name.key))
    case .finishJob: answer = finishJob(view)
    case .readMapSettings: answer = maps.read(map)
    case .setMapSettings: answer = maps.set(map, [UInt8](view.record.value))
    default: answer = execute(view, name)
    }
    answer.cluster = cluster
    if last != before { wake() }
    return answer
  }

  /// The current state of a key, or nil if it has no value.
  func item(_ name: Name) -> Item? {
    guard let item = items[name], item.value != nil else { return nil }
    return item
  }

  func revision(_ name: Name, _ offset: UInt64) -> Revision {
    Revision(partition: name.partition, epoch: epoch, offset: Offset(offset))
  }

  /// Writes a key's new state, and assigns its revision.
  @discardableResult
  mutating func store(_ item: Item, _ name: Name) -> Revision {
    last += 1
    var item = item
    (item.offset, item.changeOffset) = (last, last)
    items[name] = item
    if item.expiry > 0 { soonest = min(soonest, item.expiry) }
    return revision(name, last)
  }

  /// Executes an operation on one key.
  mutating func execute(_ view: OperationView, _ name: Name) -> ClientAnswer {
    let old = item(name)
    if view.operation == .touch { return touch(name, view, old) }
    var (answer, new) = evaluate(view, name, old)
    if let new { answer.revision = store(new, name) }
    return answer
  }

  /// Returns the response to an operation, and the key's new state if it changes. Stores nothing.
  func evaluate(_ view: OperationView, _ name: Name, _ old: Item?) -> (ClientAnswer, Item?) {
    if let condition = view.revision, !isMet(condition, name, old) {
      return (ClientAnswer(error: 412, "The key does not meet the condition."), nil)
    }
    switch view.operation {
    case .get: return (old.map { found($0, name) } ?? .notFound, nil)
    case .put, .delete: return replace(name, view, old)
    default: break
    }
    do throws(MemoryEdit.Failure) {
      let edit = MemoryEdit(view: view, old: old?.value)
      guard view.operation != .pointerGet else {
        let part = try edit.part()
        var answer = found(old!, name)
        answer.bytes = part
        return (answer, nil)
      }
      let result = try edit.apply()
      let new = Item(
        value: result.value, contentType: old?.contentType ?? result.contentType, expiry: expiry(view, name, old))
      return (ClientAnswer(status: old == nil ? 201 : 200, bytes: result.response), new)
    } catch {
      return (error.answer, nil)
    }
  }

  private func isMet(_ condition: Revision, _ name: Name, _ old: Item?) -> Bool {
    if condition == FrameRevision.absent { return old == nil }
    if condition == FrameRevision.present { return old != nil }
    return old.map { revision(name, $0.offset) } == condition
  }

  private func found(_ item: Item, _ name: Name) -> ClientAnswer {
    var answer = ClientAnswer(status: 200, bytes: item.value ?? [])
    answer.revision = revision(name, item.offset)
    answer.expiry = item.expiry
    return answer
  }

  /// When the value that an operation writes expires.
  private func expiry(_ view: OperationView, _ name: Name, _ old: Item?) -> UInt64 {
    if let old, view.bounds?.keepsExpiry == true { return old.expiry }
    if view.record.expiry > 0 { return MemoryData.now() + view.record.expiry }
    if view.bounds?.isLasting == true { return 0 }
    if let old, view.operation != .put { return old.expiry }
    return maps.defaultExpiry(storedName: name.map)
  }

  /// Evaluates a put or a delete.
  private func replace(_ name: Name, _ view: OperationView, _ old: Item?) -> (ClientAnswer, Item?) {
    let isPut = view.operation == .put
    guard isPut || old != nil else { return (.notFound, nil) }
    var answer = ClientAnswer(status: isPut ? (old == nil ? 201 : 200) : 204)
    if let old, view.bounds?.returnsOld == true {
      guard old.recordLength(name) + RecordView.touchRoom <= MemoryLimits.retainedResult || view.idempotencyKey.isEmpty
      else { return (ClientAnswer(error: 413, "Not applied: the old value and its key are larger than 4 KiB."), nil) }
      guard old.value!.count <= MemoryLimits.editedValue else { return (MemoryLimits.tooLarge("The old value"), nil) }
      answer = ClientAnswer(status: 200, bytes: old.value ?? [])
    }
    guard isPut else { return (answer, Item()) }
    let new = Item(
      value: [UInt8](view.record.value), contentType: view.record.contentTypeCode, expiry: expiry(view, name, old))
    return (answer, new)
  }

  private mutating func touch(_ name: Name, _ view: OperationView, _ old: Item?) -> ClientAnswer {
    guard var item = old else { return .notFound }
    if let condition: Revision = view.revision, !isMet(condition, name, old) {
      return ClientAnswer(error: 412, "The key does not meet the condition.")
    }
    guard item.value!.count <= MemoryLimits.editedValue else { return MemoryLimits.tooLarge("The value") }
    last += 1
    item.expiry = MemoryData.now() + view.record.expiry
    item.changeOffset = last
    items[name] = item
    soonest = min(soonest, item.expiry)
    return found(item, name)
  }
}

extension ClientOperation {
  /// Calls `body` with the decoded operation.
  func withView<Result>(_ body: (OperationView) -> Result) -> Result {
    bytes.withUnsafeBytes { body(OperationView($0.baseAddress!)) }
  }
}
