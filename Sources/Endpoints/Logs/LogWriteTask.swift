import Basics
import Engine
import ServerWire
import Wire

/// An append that may be retried, or a change of a log's settings.
///
/// An append with an idempotency key is stored once, however often it is sent. So the node retries it when the owner
/// changes, can't be reached, or hears from too few nodes, until the client's timeout or until the client has gone.
/// That is how a message waits for a node that is yet to join.
final class LogWriteTask: HTTPTask, RequestTask {
  private var operation: Operation
  /// What the operation points into, once it has to outlive the turn.
  private var memory = Scratch(capacity: 512)
  /// Until when it is retried (monotonic milliseconds); 0 if it isn't.
  private var deadline: UInt64 = 0
  private var failure: SavedFailure?

  /// Milliseconds that one attempt waits for other nodes, and nanoseconds between two attempts, at most.
  private static var attemptTimeout: UInt64 { 10_000 }
  private static var retryInterval: UInt64 { 50_000_000 }

  init(_ entry: BatchEntry, _ operation: Operation) {
    self.operation = operation
    super.init(entry)
    self.operation.key = KeyRef.log(memory.copy(operation.key.name))
  }

  func start(_ context: inout some TaskHost) {
    if operation.hasOptions, context.cluster.permits(.sessions), let client = context.connections.find(connection) {
      let now: UInt64 = context.monotonicMilliseconds
      operation.options.keyRate = context.connections.keyRates.rate(
        of: operation.options.idempotencyKey, from: client.pointee.address, now: now)
    }
    if operation.kind == .appendMessage { prepareRetries(&context) }
    Fingerprint.assign(to: &operation)
    if let result = submit(operation, &context) { receive(result, element: 0, &context) }
  }

  /// An append that waits for more nodes than a majority has no default timeout, and gets a key if it has none.
  private func prepareRetries(_ context: inout some TaskHost) {
    let isUnlimited = operation.concern != .majority && operation.concern != .one
    if isUnlimited, operation.options.idempotencyKey.isEmpty {
      let drawn = context.turn.chance.drawID()
      operation.options.idempotencyKey = memory.copy(Array("\(UniqueID(high: drawn.high, low: drawn.low))".utf8))
    }
    guard !operation.options.idempotencyKey.isEmpty, context.cluster.view != nil else { return }
    let given = UInt64(operation.options.timeout)
    let timeout = given > 0 ? given : isUnlimited ? .max / 2 : UInt64(context.limits.writeTimeout)
    deadline = context.monotonicMilliseconds + timeout
    operation.options.timeout = UInt32(min(timeout, Self.attemptTimeout))
    operation.options.idempotencyKey = memory.copy(operation.options.idempotencyKey)
    operation.body = memory.copy(operation.body)
    guard let literal = operation.contentType.literal, operation.contentType.literalCount > 0 else { return }
    let type = UnsafeRawBufferPointer(start: literal, count: Int(operation.contentType.literalCount))
    operation.contentType = RecordContentType(literal: memory.copy(type))
  }

  func receive(_ given: OperationResult, element: Int, _ context: inout some TaskHost) {
    guard !given.status.isSuccess else {
      var result = OperationResult(status: given.status)
      (result.hasRevision, result.revision, result.value) = (given.hasRevision, given.revision, given.value)
      result.contentType = RecordContentType(code: ContentType.json)
      result.isReplayed = given.isReplayed
      // An owner that runs a version before 0.4.0 reports position 0 for a retry after the log was deleted.
      if result.status == .created, result.value.prefix(8).allSatisfy({ $0 == 0 }) {
        return finish(OperationResult(.appendPositionUnknown), &context)
      }
      if result.status == .created { result.describeAppend(to: operation.key.name, &context.turn.scratch) }
      return finish(result, &context)
    }
    // Once an attempt may have been applied, the result stays unknown unless another one succeeds.
    if failure?.status != .unknownResult { failure = SavedFailure(given) }
    // What was certainly not applied is the client's to retry, unless the cause ends by itself.
    guard failure!.status == .unknownResult || given.problem.isTransient, mayRetry(&context) else {
      return finish(failure!, &context)
    }
    suspend(&context)
    let now = context.monotonic
    context.tasks.retry(id, within: Self.retryInterval, now: now)
  }

  func resume(_ context: inout some TaskHost) {
    guard mayRetry(&context) else { return finish(failure!, &context) }
    operation.options.timeout = UInt32(min(deadline - context.monotonicMilliseconds, Self.attemptTimeout))
    if let result = submit(operation, &context) { receive(result, element: 0, &context) }
  }

  private func mayRetry(_ context: inout some TaskHost) -> Bool {
    guard let client = context.connections.find(connection) else { return false }
    if client.pointee.hasHungUp {
      deadline = min(deadline, entry.started / 1_000_000 + context.limits.waitAfterHangUp)
    }
    return context.monotonicMilliseconds < deadline && context.cluster.hasLease
      && !context.isShuttingDown
  }
}
