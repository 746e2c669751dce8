import KVClientCore
import Wire

/// What a node in memory has, and what it makes of operations.
struct MemoryData: Sendable {
  /// Where a value is.
  struct Name: Hashable {
    let map: [UInt8]
    let key: [UInt8]

    var partition: PartitionID {
      let hash = (map + key).withUnsafeBytes { keyHash($0.baseAddress!, count: $0.count, mapCount: map.count) }
      return PartitionID(hash: hash)
    }
  }

  /// The last thing that happened to a key.
  struct Item {
    /// Nil if it was removed.
    var value: [UInt8]?
    var contentType: UInt8 = 0
    /// Milliseconds since 1970; 0 for never.
    var expiry: UInt64 = 0
    /// The revision's offset, and that of the last change, which may have been another expiry alone.
    var offset: UInt64
    var place: UInt64
  }

  static let cluster = UniqueID(high: 1, low: 1)

  var items: [Name: Item] = [:]
  /// No value expires before this time (milliseconds since 1970).
  private var soonest = UInt64.max
  var logs: [[UInt8]: [[UInt8]]] = [:]
  /// Requests for workers: see `MemoryJobs.swift`.
  var checkedMaps: Set<[UInt8]> = []
  var jobs: [Name: ArraySlice<Job>] = [:]
  /// By the number of a job, what its sender is told.
  var results: [UInt64: ClientAnswer] = [:]
  /// Counts jobs and their tickets.
  var jobCount: UInt64 = 0
  /// Counts all changes: each partition's offsets grow with it.
  var last: UInt64 = 0
  var isStopped = false
  private var waiters: [AsyncStream<Void>.Continuation] = []

  // MARK: - Waiting

  /// Ends with the next change.
  mutating func wait() -> AsyncStream<Void> {
    let (stream, waiter) = AsyncStream<Void>.makeStream()
    waiters.append(waiter)
    return stream
  }

  /// Something has changed.
  mutating func wake() {
    for waiter in waiters { waiter.finish() }
    waiters = []
  }

  /// Whether a reader that would wait gets this answer at once.
  func isNews(_ answer: ClientAnswer, _ operation: ClientOperation) -> Bool {
    guard answer.status == 200 else { return answer.status != 404 }
    return answer.bytes.withUnsafeBytes { bytes in
      operation.bytes.withUnsafeBytes { request in
        let view = OperationView(request.baseAddress!)
        switch view.operation {
        case .readMessages: return MessagePage(bytes)!.count > 0
        case .readChanges: return ChangePage(bytes)!.count > 0 || !ChangePage(bytes)!.places.isEmpty
        default: return true
        }
      }
    }
  }

  /// Removes what has lived long enough.
  mutating func expire() {
    let now = MemoryData.now()
    guard now >= soonest else { return }
    soonest = items.values.reduce(.max) { $1.value != nil && $1.expiry > now ? min($0, $1.expiry) : $0 }
    for (name, item) in items where item.value != nil && item.expiry > 0 && item.expiry <= now { store(nil, name) }
    wake()
  }

  /// When the next value may expire, on the clock of `Driver.now`.
  var nextExpiry: UInt64 { soonest == .max ? .max : Driver.now() + 1 + soonest - min(soonest, MemoryData.now()) }

  // MARK: - Operations

  /// Executes an operation, whatever it is.
  mutating func answer(_ view: OperationView) -> ClientAnswer {
    let before = last
    expire()
    let name = Name(map: [UInt8](view.record.map), key: [UInt8](view.record.key))
    var answer: ClientAnswer
    switch view.operation {
    case .increment, .append, .pointerSet, .pointerRemove, .mergePatch, .jsonPatch:
      let isChecked = checkedMaps.contains(name.map)
      answer = isChecked ? refusal(409, "Workers check this map, and see whole values only.") : execute(view, name)
    case .list, .listValues: answer = list(name, view)
    case .readChanges: answer = readChanges(name, view)
    case .appendMessage: answer = appendMessage(name.key, view)
    case .readMessages: answer = readMessages(name.key, view)
    case .batch: answer = batch(name.map, view.record.value)
    case .takeJob: answer = takeJob(name.map, type: name.key)
    case .finishJob: answer = finishJob(view)
    default: answer = execute(view, name)
    }
    answer.cluster = MemoryData.cluster
    if last != before { wake() }
    return answer
  }

  /// What a key has now.
  func item(_ name: Name) -> Item? {
    guard let item = items[name], item.value != nil else { return nil }
    return item
  }

  func revision(_ name: Name, _ offset: UInt64) -> Revision {
    Revision(partition: name.partition, epoch: Epoch(1), offset: Offset(offset))
  }

  /// Executes an operation on a key.
  mutating func execute(_ view: OperationView, _ name: Name) -> ClientAnswer {
    let old = item(name)
    if let wanted = view.revision, !isMet(wanted, name, old) {
      return refusal(412, "The key has another revision.")
    }
    let body = [UInt8](view.record.value)
    switch view.operation {
    case .get: return old.map { found($0, name) } ?? refusal(404, "There is no such key.")
    case .put: return put(name, body, view, old, type: view.record.contentTypeCode)
    case .delete: return delete(name, view, old)
    case .append: return put(name, (old?.value ?? []) + body, view, old, type: old?.contentType ?? 0)
    case .increment: return increment(name, view, old)
    case .touch: return touch(name, view, old)
    case .pointerGet, .pointerSet, .pointerRemove, .mergePatch, .jsonPatch:
      do throws(JSONEditError) {
        return try edit(name, view, old)
      } catch {
        return refusal(MemoryData.status(of: error, view.operation), error.sentence)
      }
    default: return refusal(400, "A client in memory can't do this.")
    }
  }

  func refusal(_ status: Int, _ sentence: String) -> ClientAnswer {
    ClientAnswer(status: status, bytes: Array(sentence.utf8))
  }

  private func isMet(_ wanted: Revision, _ name: Name, _ old: Item?) -> Bool {
    if wanted == FrameRevision.absent { return old == nil }
    if wanted == FrameRevision.present { return old != nil }
    return old.map { revision(name, $0.offset) } == wanted
  }

  private func found(_ item: Item, _ name: Name) -> ClientAnswer {
    var answer = ClientAnswer(status: 200, bytes: item.value ?? [])
    answer.revision = revision(name, item.offset)
    answer.expiry = item.expiry
    return answer
  }

  /// Gives a key a value, or with nil removes it.
  mutating func store(_ value: [UInt8]?, _ name: Name, type: UInt8 = 0, expiry: UInt64 = 0) {
    last += 1
    items[name] = Item(value: value, contentType: type, expiry: expiry, offset: last, place: last)
    if expiry > 0 { soonest = min(soonest, expiry) }
  }

  private mutating func put(
    _ name: Name, _ value: [UInt8], _ view: OperationView, _ old: Item?, type: UInt8
  ) -> ClientAnswer {
    var expiry = view.operation == .put ? 0 : old?.expiry ?? 0
    if view.record.expiry > 0, old == nil || view.bounds?.keepsExpiry != true {
      expiry = MemoryData.now() + view.record.expiry
    }
    store(value, name, type: type, expiry: expiry)
    var answer = ClientAnswer(status: old == nil ? 201 : 200)
    if view.bounds?.returnsOld == true { answer.bytes = old?.value ?? [] }
    answer.revision = revision(name, last)
    return answer
  }

  private mutating func delete(_ name: Name, _ view: OperationView, _ old: Item?) -> ClientAnswer {
    guard let old else { return refusal(404, "There is no such key.") }
    store(nil, name)
    let isShown = view.bounds?.returnsOld == true
    var answer = ClientAnswer(status: isShown ? 200 : 204, bytes: isShown ? old.value ?? [] : [])
    answer.revision = revision(name, last)
    return answer
  }

  private mutating func touch(_ name: Name, _ view: OperationView, _ old: Item?) -> ClientAnswer {
    guard var item = old else { return refusal(404, "There is no such key.") }
    last += 1
    item.expiry = MemoryData.now() + view.record.expiry
    item.place = last
    items[name] = item
    soonest = min(soonest, item.expiry)
    return found(item, name)
  }

  private mutating func increment(_ name: Name, _ view: OperationView, _ old: Item?) -> ClientAnswer {
    let value = view.record.value
    let delta = value.count == 8 ? Int64(littleEndian: value.loadUnaligned(as: Int64.self)) : 1
    var text = old?.value ?? []
    if let pointer = view.pointer, let value = old?.value {
      text = value.withUnsafeBytes { MemoryData.part(of: $0, at: pointer) } ?? []
    }
    guard let number = text.isEmpty ? 0 : Int64(String(decoding: text, as: UTF8.self)) else {
      return refusal(409, "The value isn't a number.")
    }
    let (sum, overflows) = number.addingReportingOverflow(delta)
    guard !overflows, view.bounds?.permit(sum, by: delta) != false else {
      return refusal(409, "The counter would leave its bounds; it was not changed.")
    }
    var stored = Array("\(sum)".utf8)
    if let pointer = view.pointer {
      do throws(JSONEditError) {
        stored = try MemoryData.set(stored, at: pointer, in: old?.value)
      } catch {
        return refusal(MemoryData.status(of: error, view.operation), error.sentence)
      }
    }
    var answer = put(name, stored, view, old, type: view.pointer == nil ? ContentType.plainText : ContentType.json)
    answer.bytes = Array("\(sum)".utf8)
    return answer
  }

  // MARK: - JSON

  private mutating func edit(
    _ name: Name, _ view: OperationView, _ old: Item?
  ) throws(JSONEditError) -> ClientAnswer {
    let text = old?.value
    if view.operation == .pointerGet {
      guard let old, let part = old.value!.withUnsafeBytes({ MemoryData.part(of: $0, at: view.pointer!) }) else {
        return refusal(404, "There is nothing at this JSON Pointer.")
      }
      var answer = found(old, name)
      answer.bytes = part
      return answer
    }
    if text == nil, view.operation == .pointerRemove || view.operation == .jsonPatch {
      return refusal(404, "There is no such key.")
    }
    let body = [UInt8](view.record.value)
    let edited: [UInt8]
    switch view.operation {
    case .pointerSet: edited = try MemoryData.set(body, at: view.pointer!, in: text)
    case .pointerRemove:
      let pointer = try JSONPointer(view.pointer!)
      edited = try MemoryData.edit(text, body) { (old, _, output) throws(JSONEditError) in
        try JSONEdit.remove(pointer, from: old!, into: &output)
      }
    case .mergePatch:
      edited = try MemoryData.edit(text, body) { (old, patch, output) throws(JSONEditError) in
        try JSONMergePatch.apply(patch, to: old, into: &output)
      }
    default:
      edited = try MemoryData.edit(text, body) { (old, patch, output) throws(JSONEditError) in
        try JSONPatch.apply(patch, to: old!, into: &output)
      }
    }
    return put(name, edited, view, old, type: ContentType.json)
  }

  private static func set(
    _ value: [UInt8], at pointer: UnsafeRawBufferPointer, in text: [UInt8]?
  ) throws(JSONEditError) -> [UInt8] {
    let pointer = try JSONPointer(pointer)
    return try edit(text, value) { (old, value, output) throws(JSONEditError) in
      try JSONEdit.set(pointer, in: old, to: value, into: &output)
    }
  }

  /// What `body` makes of a text, if there is one, and of what a request brings.
  private static func edit(
    _ text: [UInt8]?, _ change: [UInt8],
    _ body: (UnsafeRawBufferPointer?, UnsafeRawBufferPointer, inout [UInt8]) throws(JSONEditError) -> Void
  ) throws(JSONEditError) -> [UInt8] {
    var output: [UInt8] = []
    var failure: JSONEditError?
    change.withUnsafeBytes { change in
      (text ?? []).withUnsafeBytes { old in
        do throws(JSONEditError) { try body(text == nil ? nil : old, change, &output) } catch { failure = error }
      }
    }
    if let failure { throw failure }
    return output
  }

  private static func part(of text: UnsafeRawBufferPointer, at pointer: UnsafeRawBufferPointer) -> [UInt8]? {
    guard let pointer = try? JSONPointer(pointer), let document = try? JSONValue(validating: text) else { return nil }
    return document.value(at: pointer).map { [UInt8]($0.bytes) }
  }

  private static func status(of error: JSONEditError, _ operation: FrameOperation) -> Int {
    switch error.cause {
    case .request, .malformed: 400
    case .missing: operation == .jsonPatch ? 409 : 404
    case .document, .conflict, .testFailed: 409
    case .limit: 413
    }
  }
}
