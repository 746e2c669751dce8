import Basics
import Engine

/// `POST /v1/batch`: submits each operation as if it had come alone, or all as one if the batch is atomic.
final class BatchTask: HTTPTask, RequestTask {
  /// Until `start`.
  private var request: BatchRequest?
  private var isAtomic: Bool = false
  private var results: BatchResults = BatchResults(count: 0)
  private let bodyBytes: Int
  /// What `/v1/top` shows of failed operations. Copying their keys would cost too much.
  private var map: RequestTarget = RequestTarget(mapOf: nil)
  /// Whether its results can be much larger than its body.
  private var readsValues: Bool = false
  /// `Limits.batchAnswer`. Reading it from the context copies all limits.
  private var responseLimit: Int = 0
  /// Bytes of results that its reservation covers. In the pool of pages, that is the largest response.
  private var capacity: Int { reservation.pool == .pages ? .max : reservation.granted }
  /// Values beyond that, which stay pinned in their logs until there is memory.
  private var deferred: [PinnedResult] = []
  /// Adds large values in later turns, if there are any.
  var encoder: BatchEncoder?

  /// The cores that had too much mail at the start. Refusing only half of a batch would help nobody.
  private var overloaded: [Int] = []

  init(_ entry: BatchEntry, _ request: BatchRequest, bodyBytes: Int) {
    self.bodyBytes = bodyBytes
    self.request = request
    super.init(entry)
  }

  func start(_ context: inout some TaskHost) {
    guard var request = request.take() else { preconditionFailure("a batch starts once") }
    context.connections.memory.takeGrant(in: .batches, for: .connection(connection), into: &reservation)
    let cost: Int = request.items.count * (TurnBudget.parsingCost + TurnBudget.pendingCost)
    context.turn.inputBudget.charge(cost)
    entry.connection.pointee.isBulk = cost > TurnBudget.stepCost
    // Once the batch is pending itself, earlier writes would seem to be.
    if !request.isComplete { entry.connection.expireWrites() }
    let next: Int = request.isComplete ? begin(&request, &context) : 0
    guard next < request.items.count else { return }
    suspend(&context)
    BatchRemainder(of: self, consume request, from: next, bodyBytes: bodyBytes).start(&context)
  }

  /// Submits the first operations of a batch that was read completely, and returns the index of the next one.
  func begin(_ request: inout BatchRequest, _ context: inout some TaskHost) -> Int {
    readsValues = request.items.readsValues
    map = RequestTarget(mapOf: request.items.keyInCommonMap)
    isAtomic = request.atomic != nil
    results = BatchResults(count: isAtomic ? 0 : request.items.count, isBinary: request.isBinary)
    responseLimit = context.limits.batchAnswer
    if let atomic = request.atomic {
      request.items = BatchItems(maximumCount: 1)
      request.items.append(atomic)
    }
    guard request.items.count > 0 else {
      respond(results.finish(context.shard.configuration), &context)
      return 0
    }
    if !readsValues { context.connections.memory.shrink(&reservation, to: CoreLedger.overhead(ofBatch: bodyBytes)) }
    overloaded = (0..<context.shard.coreCount).filter { $0 != context.index && context.shard.isOverloaded($0) }
    let next: Int = submit(request.items, from: 0, &context)
    if next < request.items.count { results.reserveCapacity(limit: responseLimit) }
    return next
  }

  /// Submits one turn's operations, and returns the index of the next one.
  func submit(_ items: borrowing BatchItems, from start: Int, _ context: inout some TaskHost) -> Int {
    let end: Int = min(items.count, start + BatchRequest.sliceCount(&context))
    let fastLimit: Int = min(responseLimit, capacity, results.byteCount + spareBytes(&context))
    let lastByte: Int = results.byteCount + context.shard.configuration.turnBudget
    defer { countResults(&context) }
    let client: UnsafeMutablePointer<Connection>? = context.connections.find(connection)
    var cursor: BatchCursor = BatchCursor(at: start)
    while cursor.index < end {
      if let client {
        context.runFastPath(
          items, &cursor, upTo: end, from: client, addingTo: &results, limit: fastLimit, pauseAfter: lastByte)
        if cursor.index == items.count, results.isComplete { complete(&context) }
      }
      guard cursor.index < end, results.byteCount <= lastByte else { break }
      cursor.load(items)
      if let problem: Problem = cursor.problem {
        add(OperationResult(problem), cursor.index, &context)
      } else {
        submit(&cursor.operation, at: cursor.index, &context)
      }
      cursor.index += 1
    }
    return cursor.index
  }

  private func submit(_ operation: UnsafePointer<Operation>, at index: Int, _ context: inout some TaskHost) {
    if !overloaded.isEmpty, overloaded.contains(context.destination(of: operation)) {
      add(OperationResult(.overloaded), index, &context)
    } else if let result = submit(operation, element: index, &context),
      !add(result, index, mayDefer: result.isInLog, &context)
    {
      deferred.append((result, context.shard.pin(result.value), index))
    }
  }

  func receive(_ result: OperationResult, pin: Pin, element: Int, _ context: inout some TaskHost) {
    if result.delay != .none { delay = result.delay }
    didReceiveElement(&context)
    if pin.kind == .none { add(result, element, &context) } else { addWithinBudget((result, pin, element), &context) }
  }

  private func addWithinBudget(_ pinned: PinnedResult, _ context: inout some TaskHost) {
    // Only a value in the log can wait without taking memory.
    guard context.turn.budget.isSpent, pinned.pin.kind == .segment else { return add(pinned, &context) }
    let task: BatchEncoder = encoder ?? BatchEncoder(of: self)
    if exchange(&encoder, with: task) == nil { task.start(&context) }
    task.results.append(pinned)
  }

  /// Adds a result and releases its pin, unless it has to wait for memory.
  func add(_ pinned: PinnedResult, _ context: inout some TaskHost) {
    let before: Int = results.byteCount
    guard add(pinned.result, pinned.index, mayDefer: pinned.pin.kind == .segment, &context) else {
      return deferred.append(pinned)
    }
    context.turn.budget.charge(max(0, results.byteCount - before))
    context.release(pinned.pin, of: pinned.result.value)
  }

  func receive(_ result: OperationResult, element: Int, _ context: inout some TaskHost) {
    receive(result, pin: .none, element: element, &context)
  }

  /// Returns false if the caller must keep the result in `deferred`.
  @discardableResult
  private func add(_ result: OperationResult, _ index: Int, mayDefer: Bool = false, _ context: inout some TaskHost)
    -> Bool
  {
    if isAtomic {
      if result.status.isError {
        finish(SavedFailure(result), &context)
      } else {
        respond([UInt8](result.value), &context)
      }
      return true
    }
    if result.status.isServerError {
      context.recordFailure(result, on: map, inBatchOf: connection, since: entry.started)
    }
    let progress: BatchResults.Progress = results.collect(
      result, at: index, reserved: capacity, limit: responseLimit, spare: spareBytes(&context))
    switch progress {
    case .added: countResults(&context)
    case .complete: complete(&context)
    case .needsMemory:
      if mayDefer, mustDefer(result, &context) { return false }
      let fits: Bool = mayDefer || extendReservation(for: result, tolerance: context.limits.batchAnswer, &context)
      add(fits ? result : OperationResult(.overloaded), index, &context)
    }
    return true
  }

  /// Bytes by which the results may grow before this core's buffers reach their limit.
  private func spareBytes(_ context: inout some TaskHost) -> Int {
    context.connections.memory.capacity - (results.byteCount - reservation.used)
  }

  /// Complete results count as the response instead.
  private func countResults(_ context: inout some TaskHost) {
    context.connections.memory.use(results.isComplete ? 0 : results.byteCount, of: &reservation)
  }

  /// Whether a value has to wait for memory. Batches that waited for their own pool could deadlock, so this one moves
  /// to the pool of pages.
  @inline(never)
  private func mustDefer(_ result: OperationResult, _ context: inout some TaskHost) -> Bool {
    guard deferred.isEmpty else { return true }
    if extendReservation(for: result, tolerance: 0, &context) { return false }
    suspend(&context)
    let (now, limits): (UInt64, Limits) = (context.monotonicMilliseconds, context.limits)
    context.connections.memory.wait(for: limits.batchAnswer, in: .pages, as: .task(id), now: now, limits)
    return true
  }

  /// Adds the deferred values, or refuses them if the wait has timed out.
  func resume(_ context: inout some TaskHost) {
    let isGranted: Bool = context.connections.memory.takeGrant(in: .pages, for: .task(id), into: &reservation)
    for pinned in exchange(&deferred, with: []) {
      if isGranted {
        addWithinBudget(pinned, &context)
      } else {
        add(OperationResult(.overloaded), pinned.index, &context)
        context.release(pinned.pin, of: pinned.result.value)
      }
    }
  }

  /// Returns false if the pool is more than `tolerance` bytes above its limit.
  @inline(never)
  private func extendReservation(for result: OperationResult, tolerance: Int, _ context: inout some TaskHost) -> Bool {
    let (needed, limit): (Int, Int) = (results.byteCount + result.value.count, context.limits.batchAnswer)
    context.connections.memory.recordBatch(body: bodyBytes, response: limit / 2)
    return context.connections.memory.extend(&reservation, in: .batches, to: needed + needed / 8, tolerance: tolerance)
  }

  /// Responds with all results.
  private func complete(_ context: inout some TaskHost) {
    countResults(&context)
    guard results.responseCount > max(Limits.largeValue, context.shard.configuration.turnBudget) else {
      return respond(results.finish(context.shard.configuration), &context)
    }
    if readsValues { context.connections.memory.recordBatch(body: bodyBytes, response: results.responseCount) }
    suspend(&context)
    BatchResponse(of: self, exchange(&results, with: BatchResults(count: 0))).start(&context)
  }

  private func respond(_ response: consuming [UInt8], _ context: inout some TaskHost) {
    if readsValues { context.connections.memory.recordBatch(body: bodyBytes, response: response.count) }
    finish(response, contentType: results.contentType, &context)
  }
}

extension BatchResults {
  fileprivate enum Progress { case added, complete, needsMemory }

  /// Adds a result within the limits on memory, unless it needs a larger reservation.
  fileprivate mutating func collect(
    _ result: OperationResult, at index: Int, reserved: Int, limit: Int, spare: Int
  ) -> Progress {
    // A value is omitted if it would make this response, or all that are being built, too large. The sum of a
    // counter, at most 20 bytes, always fits.
    let before = byteCount
    let inResponse = limit - before
    let capacity = result.status.isError || result.value.count <= 20 ? Int.max : min(inResponse, spare)
    if before &+ result.value.count > reserved, capacity != .max, result.value.count <= capacity {
      return .needsMemory
    }
    if !add(result, at: index, capacity: capacity) {
      add(OperationResult(spare < inResponse ? .overloaded : .batchAnswerTooLarge), at: index)
    }
    return isComplete ? .complete : .added
  }
}
