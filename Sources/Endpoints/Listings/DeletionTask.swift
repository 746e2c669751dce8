import Basics
import Engine
import Topology
import Wire

/// Lists keys at their owners, and deletes them like a client would. So watchers, workers and copies see ordinary
/// deletions.
///
/// A synced request also relies on the keys that it did not find, so it ends with a `SyncBarrier`. One with an
/// idempotency key checks its `RetryFence` after each page, and deletes only the revisions that it has listed.
final class DeletionTask: RangeClient {
  private enum Step {
    /// The keys that are stored under this name.
    case keys([UInt8])
    case settings
  }

  var id: UInt32 = 0
  var replyTo: ReplyTarget = .nobody
  private var request: DeletionRequest
  private let steps: [Step]
  private var reader: RangeReader?
  private var nextElement: Int = DeletionTask.fenceElement + 1
  /// The keys to delete next, from `offset` on.
  private var page: RangePage = RangePage()
  private var offset: Int = 0
  private var (listed, pending, deleted): (Int, Int, Int) = (0, 0, 0)
  private var failure: SavedFailure?
  /// Nil unless the request is synced.
  private var barrier: SyncBarrier?
  private var hasResetSettings: Bool = false
  /// The request as it came, and as it was before the current page with the keys listed by then.
  private let original: DeletionRequest
  private var beforePage: (request: DeletionRequest, listed: Int)
  /// Whether a key of the page has changed since it was listed, and how often in a row a page was listed again.
  private var isPageOutdated: Bool = false
  private var relistings: Int = 0
  private var isClosingFence: Bool = false
  /// Whether another attempt of this request has finished.
  private var isDuplicate: Bool = false

  private static var writeElement: Int { 0 }
  private static var barrierElement: Int { 1 }
  private static var fenceElement: Int { 2 }
  /// After this many, a key that changes all the time is deleted without a condition.
  private static var maximumRelistings: Int { 3 }
  /// The deletions that one task has in flight, and the tasks of one core.
  private static var window: Int { 64 }
  private static var maximumTasks: Int { 128 }

  init(_ request: DeletionRequest, _ context: inout some TaskHost) throws(Problem) {
    guard context.cluster.permits(.rangeQueries) else { throw .needs(.rangeQueries) }
    guard context.state.deletions < Self.maximumTasks else { throw .overloaded }
    // Resetting the mode hides the keys that were written meanwhile, so those get a second pass.
    let modes: [Step] =
      request.map.isEmpty ? [] : [KeyRef.atomicMark, KeyRef.cacheMark].map { .keys([$0] + request.map) }
    let visible: [UInt8] = request.map.withUnsafeBytes { Array(context.maps.marked($0)) }
    steps = request.listing.prefix.isEmpty ? [.keys(request.map)] + modes + [.settings] + modes : [.keys(visible)]
    (self.request, original, beforePage) = (request, request, (request, 0))
    if request.listing.prefix.isEmpty { self.request.listing.order = .place }
    guard request.step < steps.count else { throw .badCursor }
    // The setting needs disks only for keys, so that an empty map can be deleted in a cluster without them.
    let inheritsSync: Bool =
      request.options.sync == .inherited && context.cluster.view?.topology?.usesDiskSets == true
      && request.map.withUnsafeBytes { context.maps.settings(of: $0).syncs }
    if request.options.sync == .required || inheritsSync {
      barrier = SyncBarrier(map: request.listing.prefix.isEmpty ? request.map : visible)
    }
  }

  func target(element: Int, _ context: inout some TaskHost) -> ReplyTarget {
    .task(id, element: UInt32(truncatingIfNeeded: element), client: nil)
  }

  func start(_ context: inout some TaskHost) {
    context.state.deletions += 1
    context.tasks.add(self)
    context.tasks.wake(id)
  }

  func resume(_ context: inout some TaskHost) {
    if let reader { return handle(reader.resume(self, &context), &context) }
    guard failure == nil, !isClosingFence else { return finish(&context) }
    // The other attempt may not have closed the fence on a majority yet.
    guard !isDuplicate else { return closeFence(&context) }
    guard offset == page.records.count else { return deleteKeys(&context) }
    relistings = isPageOutdated ? relistings + 1 : 0
    if exchange(&isPageOutdated, with: false) { (request, listed) = beforePage }
    guard request.step < steps.count, listed < request.limit else {
      if barrier?.isSubmitted == false { return submitBarrier(&context) }
      return closeFence(&context)
    }
    beforePage = (request, listed)
    do { try begin(steps[request.step], &context) } catch {
      failure = SavedFailure(OperationResult(error))
      finish(&context)
    }
  }

  func receive(_ result: OperationResult, element: Int, _ context: inout some TaskHost) {
    guard element <= Self.fenceElement else {
      return handle(reader?.receive(result, element: element, self, &context), &context)
    }
    switch (element, result.status) {
    case (Self.fenceElement, _) where RetryFence.state(result) == .closed: isDuplicate = true
    case (Self.fenceElement, _) where RetryFence.state(result) == .open: break
    case (Self.barrierElement, .conditionFailed), (Self.writeElement, .notFound): break
    case (Self.writeElement, .conditionFailed) where isConditional: isPageOutdated = true
    case (_, .noContent): deleted += 1
    default: if result.status.isError, failure == nil { failure = SavedFailure(result) }
    }
    endWrite(&context)
  }

  private var isConditional: Bool { request.fence != nil && relistings < Self.maximumRelistings }

  private func closeFence(_ context: inout some TaskHost) {
    isClosingFence = true
    submitFence(&context)
  }

  /// Resumes the task once the fence, if any, has answered.
  private func submitFence(_ context: inout some TaskHost) {
    guard let fence: RetryFence = request.fence else { return context.tasks.wake(id) }
    pending += 1
    let target: ReplyTarget = target(element: Self.fenceElement, &context)
    if let result: OperationResult = fence.submit(closes: isClosingFence, isDurable: true, replyTo: target, &context) {
      receive(result, element: Self.fenceElement, &context)
    }
  }

  private func endWrite(_ context: inout some TaskHost) {
    pending -= 1
    if pending == 0 { context.tasks.wake(id) }
  }

  private func begin(_ step: Step, _ context: inout some TaskHost) throws(Problem) {
    guard case .keys(let map) = step else { return try resetSettings(&context) }
    var query: RangeQuery = try request.listing.range(of: map, context.limits)
    (query.limit, query.bytes, query.readLevel) = (min(1024, request.limit - listed), 48 << 10, .committed)
    reader = RangeReader(query, firstElement: nextElement, &context)
    resume(&context)
  }

  private func handle(_ outcome: RangeReader.Outcome?, _ context: inout some TaskHost) {
    guard let outcome, let finished: RangeReader = reader.take() else { return }
    nextElement = finished.nextElement
    switch outcome {
    case .failure(let cause): failure = cause
    case .page(let found):
      (page, offset, listed) = (found, 0, listed + found.count)
      request.listing.after = found.next.map { request.listing.cursor(at: $0, of: finished.query) } ?? []
      if found.next == nil { request.step += 1 }
      if found.count > 0 { return submitFence(&context) }
    }
    context.tasks.wake(id)
  }

  private func deleteKeys(_ context: inout some TaskHost) {
    pending += 1
    for _ in 0..<Self.window { page.readRecord(at: &offset) { delete($0, &context) } }
    endWrite(&context)
  }

  private func delete(_ record: RecordView, _ context: inout some TaskHost) {
    var operation: Operation = Operation(kind: .delete, key: KeyRef(map: record.map, key: record.key))
    // A cache has neither copies nor a journal.
    if record.map.first != KeyRef.cacheMark {
      (operation.hasOptions, operation.options) = (true, request.options)
      if isConditional { operation.options.ifMatch = context.turn.scratch.tag(record.tag(in: operation.key.partition)) }
    }
    context.maps.noteCheck(record.map, &operation)
    send(&operation, element: Self.writeElement, &context)
  }

  private func submitBarrier(_ context: inout some TaskHost) {
    pending += 1
    for _ in 0..<Self.window {
      guard var operation: Operation = barrier?.next(&context.turn.scratch) else { break }
      send(&operation, element: Self.barrierElement, &context)
    }
    endWrite(&context)
  }

  private func send(_ operation: UnsafePointer<Operation>, element: Int, _ context: inout some TaskHost) {
    context.turn.budget.charge(TurnBudget.stepCost)
    pending += 1
    let place: Destination = Destination(rawValue: context.destination(of: operation))
    let result: OperationResult? = context.submit(operation, at: place, over: nil, mayQueue: true) {
      target(element: element, &$0)
    }
    if let result { receive(result, element: element, &context) }
  }

  private func resetSettings(_ context: inout some TaskHost) throws(Problem) {
    request.step += 1
    let name: UnsafeRawBufferPointer = context.turn.scratch.copy(request.map)
    let current: MapSettings = context.maps.settings(of: name)
    // An earlier reset may not be on the disks yet.
    guard !current.isDefault || current.version > 0 && request.options.sync == .required else {
      request.step = steps.count
      return context.tasks.wake(id)
    }
    let task: MapSettingsTask = try MapSettingsTask(name, .remove, sync: request.options.sync, &context)
    (task.fence, task.closesFence) = (request.fence, false)
    task.replyTo = target(element: Self.writeElement, &context)
    (pending, hasResetSettings) = (pending + 1, true)
    task.start(&context)
  }

  private func finish(_ context: inout some TaskHost) {
    context.state.deletions -= 1
    context.tasks.remove(id)
    // It is unknown where a limit has stopped the other attempt, so the client continues from the same cursor.
    if isDuplicate { request = original }
    let isFinished: Bool = request.step == steps.count || isDuplicate && request.limit == .max
    var json: JSONWriter = JSONWriter()
    json.object {
      $0.add("deleted", deleted)
      $0.add("next", isFinished ? nil : String(decoding: request.cursor, as: UTF8.self))
    }
    var result: OperationResult = OperationResult(value: context.turn.scratch.copy(json.finish()))
    result.contentType = RecordContentType(code: ContentType.json)
    failure?.withResult { cause in
      let progress: String = deleted > 0 ? "Stopped after deleting \(deleted) of the keys. " : ""
      // 503 would promise that nothing has changed.
      let hasChanged: Bool = deleted > 0 || hasResetSettings
      let status: Status = cause.status == .unavailable && hasChanged ? .unknownResult : cause.status
      let reason: String =
        cause.status == .unknownResult
        ? "Unknown: some deletions were not confirmed. Repeat the request."
        : String(decoding: cause.message, as: UTF8.self)
      result = OperationResult(context.turn.problem(status, progress + reason))
    }
    if failure == nil, isFinished, !isDuplicate, request.listing.prefix.isEmpty {
      context.shard.log(.notice, "the map was deleted", type: "MAP") {
        $0.add("map", request.map.isEmpty ? "default" : String(decoding: request.map, as: UTF8.self))
      }
    }
    context.finish(replyTo, result, pin: .none)
  }
}
