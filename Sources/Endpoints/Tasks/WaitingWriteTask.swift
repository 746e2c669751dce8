import Basics
import Engine
import ServerWire
import Topology
import Wire

/// Serves a put with `wait`, an operation on a consumer group or the deletion of a log, for HTTP and frames alike.
///
/// The owner answers `accepted` when the operation should be sent again: its turn has come, an interval has passed, or
/// more dead letters are to be deleted.
///
/// The idempotency key keeps its place in the owner's `WaitLines`, and makes it safe to repeat after a failover.
final class WaitingWriteTask: RequestTask {
  var id: UInt32 = 0
  var replyTo: ReplyTarget = .nobody
  private var operation: Operation
  private var memory: Scratch = Scratch(capacity: 256)
  /// When the client's wait begins and ends, and until when failed attempts are repeated (monotonic milliseconds).
  private let since: UInt64
  private let deadline: UInt64
  private let timeout: UInt64
  private var retryDeadline: UInt64
  /// The result of an attempt that may have been applied.
  private var unknown: SavedFailure?

  /// Nanoseconds between failed attempts.
  private static var retryInterval: UInt64 { 20_000_000 }

  init(_ request: Operation, _ context: inout some TaskHost) throws(Problem) {
    guard request.kind == .setLog || context.cluster.permits(.queues) else { throw .needs(.queues) }
    guard !request.isStaged, request.body.count <= (request.kind == .put ? Limits.waitingValue : Limits.largeValue)
    else { throw .waitingValueTooLarge }
    guard !request.hasOptions || !request.options.isChecked else {
      throw Problem(.invalid, "A map in mode checked does not support PUT with wait.")
    }
    operation = request
    if !operation.hasOptions { (operation.hasOptions, operation.options) = (true, OperationOptions()) }
    since = context.monotonicMilliseconds
    deadline = since + (operation.options.range.map { WriteWait($0).milliseconds } ?? 0)
    timeout = UInt64(operation.options.timeout > 0 ? Int(operation.options.timeout) : context.limits.writeTimeout)
    retryDeadline = context.monotonicMilliseconds + timeout
    operation.copyBytes(to: &memory)
    if operation.kind.concernsGroup { operation.options.concern = .majority }
    if operation.kind == .setLog { operation.options.range = nil }
    if operation.kind == .readGroups { operation.readAtOwner() }
    if operation.kind == .takeMessages { operation.options.range = FrameRange() }
    if operation.isWaitingWrite, operation.options.idempotencyKey.isEmpty {
      operation.options.idempotencyKey = withUnsafeBytes(of: context.turn.chance.drawID()) { memory.copy($0) }
    }
    Fingerprint.assign(to: &operation)
  }

  func start(_ context: inout some TaskHost) {
    context.tasks.add(self)
    attempt(isCancelled: false, &context)
  }

  func resume(_ context: inout some TaskHost) {
    let isGone: Bool = replyTo.connection.flatMap { context.connections.find($0)?.pointee.isClosing } ?? true
    attempt(isCancelled: isGone || context.isShuttingDown, &context)
  }

  private func attempt(isCancelled: Bool, _ context: inout some TaskHost) {
    let now: UInt64 = context.monotonicMilliseconds
    let destination: Int = withUnsafePointer(to: operation) { context.destination(of: $0) }
    if operation.isWaitingWrite {
      // Only this node's cores are told when the client hangs up.
      let interval: UInt64 = destination < 0 ? RelayedPoll.interval(after: now - since, isWrite: true) : .max
      let wait: UInt64 = isCancelled ? 0 : min(interval, deadline - min(deadline, now))
      operation.options.range = WriteWait(milliseconds: wait, isCancelled: isCancelled).range
      operation.options.timeout = UInt32(wait + max(1, max(retryDeadline, min(deadline, now + timeout), now) - now))
    }
    let client: ConnectionID? = replyTo.connection
    let connection: UnsafeMutablePointer<Connection>? = client.flatMap { context.connections.find($0) }
    let result: OperationResult? = withUnsafePointer(to: operation) {
      // A result that this node has to drop would cost its messages an attempt.
      if $0.pointee.kind == .takeMessages, destination < 0, !isCancelled, !context.hasCapacity(forResponse: .max) {
        return OperationResult(.overloaded)
      }
      return context.submit($0, at: Destination(rawValue: destination), over: connection, mayQueue: false) { _ in
        .task(id, element: 0, client: client)
      }
    }
    if let result { receive(result, element: 0, &context) }
  }

  func receive(_ result: OperationResult, element: Int, _ context: inout some TaskHost) {
    let now: UInt64 = context.monotonicMilliseconds
    let wait: WriteWait? = operation.options.range.map(WriteWait.init)
    switch result.status {
    case _ where wait?.isCancelled == true:
      fail(context.isShuttingDown ? OperationResult(.goingDown) : notGranted, &context)
    case .accepted where wait?.milliseconds == 0: finish(notGranted, &context)
    case .accepted:
      (retryDeadline, unknown) = (now + timeout, nil)
      context.tasks.wake(id)
    case .unavailable, .unknownResult:
      if result.status == .unknownResult { unknown = SavedFailure(result) }
      guard wait != nil, now < max(deadline, retryDeadline), context.leaseProblem == nil else {
        return fail(result, &context)
      }
      let time: UInt64 = context.monotonic
      context.tasks.retry(id, within: Self.retryInterval, now: time)
    default: finish(result, &context)
    }
  }

  private var notGranted: OperationResult {
    guard operation.kind == .takeMessages else {
      return OperationResult(Problem(.conditionFailed, "The key did not become free for this request in time."))
    }
    let text: StaticString = "{\"messages\":[]}\n"
    var result: OperationResult = OperationResult(
      value: UnsafeRawBufferPointer(start: text.utf8Start, count: text.utf8CodeUnitCount))
    result.contentType = RecordContentType(code: ContentType.json)
    return result
  }

  private func fail(_ result: OperationResult, _ context: inout some TaskHost) {
    if let unknown { unknown.withResult { finish($0, &context) } } else { finish(result, &context) }
  }

  private func finish(_ result: OperationResult, _ context: inout some TaskHost) {
    var result: OperationResult = result
    if operation.kind.concernsGroup { result.hasRevision = false }
    context.tasks.remove(id)
    context.finish(replyTo, result, pin: .none)
  }
}
