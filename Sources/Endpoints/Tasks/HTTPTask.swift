import Basics
import Engine
import Wire

/// What all tasks for an HTTP request have. One that finishes in its first turn is never registered and needs no gap.
class HTTPTask {
  final var id: UInt32 = 0
  /// Its pointers are only valid in the turn in which the request arrived.
  final let entry: BatchEntry
  final let connection: ConnectionID
  fileprivate final var gap: ReplyTarget?
  /// What its last slow operation waited for.
  final var delay = Delay.none
  /// Memory that is reserved until it finishes. A large response then stays in the pool until it is sent.
  final var reservation: Reservation = Reservation()
  /// Whether `reservePage` has queued it.
  fileprivate(set) final var awaitsMemory: Bool = false

  init(_ entry: BatchEntry) {
    self.entry = entry
    connection = entry.connection.pointee.id
  }
}

extension RequestTask where Self: HTTPTask {
  /// Registers the task and reserves the position of its response. It must be called in the task's first turn if the
  /// task outlives that.
  func suspend(_ context: inout some TaskHost) {
    guard id == 0 else { return }
    context.tasks.add(self)
    gap = context.openGap(entry)
  }

  /// Where a result for this task goes.
  func target(element: Int = 0, _ context: inout some TaskHost) -> ReplyTarget {
    suspend(&context)
    return .task(id, element: UInt32(truncatingIfNeeded: element), client: connection)
  }

  /// Submits an operation for the client. Returns its result, or nil if `receive` gets that later.
  func submit(_ operation: Operation, _ context: inout some TaskHost) -> OperationResult? {
    let client = context.connections.find(connection)
    return withUnsafePointer(to: operation) { operation in
      let destination = Destination(rawValue: context.destination(of: operation))
      return context.submit(operation, at: destination, over: client, mayQueue: false) { target(&$0) }
    }
  }

  /// Submits one of many operations, which are queued however busy their cores are. One that is pending counts in the
  /// connection's `elements` until `didReceiveElement`.
  func submit(_ operation: UnsafePointer<Operation>, element: Int, _ context: inout some TaskHost) -> OperationResult? {
    let client = context.connections.find(connection)
    let destination = Destination(rawValue: context.destination(of: operation))
    return context.submit(operation, at: destination, over: client, mayQueue: true) {
      client?.pointee.elements += 1
      return target(element: element, &$0)
    }
  }

  func submit(_ operation: Operation, element: Int, _ context: inout some TaskHost) -> OperationResult? {
    withUnsafePointer(to: operation) { submit($0, element: element, &context) }
  }

  func didReceiveElement(_ context: inout some TaskHost) { context.connections.find(connection)?.pointee.elements -= 1 }

  func receive(_ result: OperationResult, pin: Pin, element: Int, _ context: inout some TaskHost) {
    if result.delay != .none { delay = result.delay }
    receive(result, element: element, &context)
    context.release(pin, of: result.value)
  }

  /// Reserves memory for a page, unless the task has some. If it returns false, the task resumes later.
  func reservePage(bytes: Int, _ context: inout some TaskHost) -> Bool {
    guard reservation.pool == nil else { return true }
    if context.connections.memory.request(bytes, in: .pages, for: .task(id)) { return takePage(&context) }
    suspend(&context)
    let (now, limits): (UInt64, Limits) = (context.monotonicMilliseconds, context.limits)
    context.connections.memory.wait(for: bytes, in: .pages, as: .task(id), now: now, limits)
    awaitsMemory = true
    return false
  }

  /// Takes the memory that the task has waited for. Without it, or without a client, it finishes and returns false.
  func takePage(_ context: inout some TaskHost) -> Bool {
    let isGranted: Bool = context.connections.memory.takeGrant(in: .pages, for: .task(id), into: &reservation)
    let isAbandoned: Bool = awaitsMemory && context.connections.find(connection) == nil
    awaitsMemory = false
    if isGranted, !isAbandoned { return true }
    finish(OperationResult(.overloaded), &context)
    return false
  }

  /// Responds, and ends the task.
  func finish(_ result: OperationResult, pin: Pin = .none, _ context: inout some TaskHost) {
    context.connections.memory.release(&reservation)
    guard let gap else { return context.respond(entry, result, pin: pin) }
    context.tasks.remove(id)
    var result = result
    if result.delay == .none { result.delay = delay }
    context.finish(gap, result, pin: pin)
  }

  /// Responds with a body.
  func finish(
    _ body: consuming [UInt8], contentType: RecordContentType = RecordContentType(code: ContentType.json),
    staleness: Staleness = .none,
    _ context: inout some TaskHost
  ) {
    var result = OperationResult(status: .ok)
    result.contentType = contentType
    result.staleness = staleness
    guard reservation.pool != nil, body.count > Limits.largeValue else {
      return body.withUnsafeBytes {
        result.value = $0
        finish(result, &context)
      }
    }
    result.value = body.withUnsafeBytes { $0.heapCopy() }
    _ = consume body
    finish(block: result, &context)
  }

  /// Responds with a heap block, which stays in the reservation's pool until it is sent.
  func finish(block result: OperationResult, _ context: inout some TaskHost) {
    finish(result, pin: context.connections.memory.adopt(result.value, in: reservation.pool), &context)
  }

  func finish(_ failure: SavedFailure, _ context: inout some TaskHost) {
    failure.withResult { finish($0, &context) }
  }
}

/// A failed result that can be kept beyond the turn.
struct SavedFailure {
  let status: Status
  fileprivate let problem: Problem
  fileprivate let message: [UInt8]

  init(_ result: OperationResult) {
    (status, problem, message) = (result.status, result.problem, [UInt8](result.message))
  }

  func withResult(_ body: (OperationResult) -> Void) {
    message.withUnsafeBytes {
      var result: OperationResult = OperationResult(problem)
      (result.status, result.value) = (status, $0)
      body(result)
    }
  }
}
