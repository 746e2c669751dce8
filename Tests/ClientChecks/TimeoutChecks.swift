import Dispatch
import KVClient
import Synchronization

// Checks that wait for a timeout of up to 10 seconds.
extension Checks {
  static func timeouts(_ kv: KVClient) async throws {
    let numbers = kv.map("late", of: Int.self)
    async let concern: Void = expectTimeout { try await numbers.update("c", to: 1, concern: .nodes(2)) }
    async let check: Void = expectTimeout { try await kv.map("unchecked").update("c", to: 1) }
    async let ack: Void = expectUnavailable {
      try await numbers.send("n", "unserved", 1, answer: .ack, timeout: .seconds(2))
    }
    async let send: Void = sendTimeout(numbers)
    try await stuckWorker(numbers)
    _ = await (concern, check, ack, send)
    expect(try await numbers["c"] == nil)
    expect(try await kv.map("unchecked", of: Int.self)["c"] == nil)
  }

  /// A write that is retried until the client's timeout has an unknown outcome if its last attempt is still in flight.
  private static func expectTimeout<Result>(line: Int = #line, _ body: () async throws -> Result) async {
    await expectError(
      line: line, matching: { KVError.Code.unavailable ~= $0 || KVError.Code.unknownOutcome ~= $0 }, body)
  }

  /// The client's own timeout of 10 seconds isn't added to that of the request.
  static func sendTimeout(_ numbers: KVMap<Int>) async {
    let start = ContinuousClock.now
    await expectUnavailable { try await numbers.send("t", "unserved", 1, timeout: .seconds(2)) as Void }
    let elapsed = ContinuousClock.now - start
    if elapsed < .milliseconds(1900) || elapsed > .seconds(10) { fail("send with a timeout of 2 s took \(elapsed)") }
  }

  /// A job goes to another worker after 10 seconds. A request without a worker doesn't block its key.
  private static func stuckWorker(_ numbers: KVMap<Int>) async throws {
    let calls = Atomic<Int>(0)
    let worker = Task {
      try await numbers.handle("stuck", of: Int.self, concurrency: 2) { request in
        if calls.add(1, ordering: .relaxed).oldValue == 0 { await untilCancelled() }
        request.value = (request.value ?? 0) + 1
      }
    }
    defer { worker.cancel() }
    try await numbers.send("k", "unserved", 1, answer: .none, timeout: .seconds(60))
    try await numbers.send("k", "stuck", 1, timeout: .seconds(30)) as Void
    expect(try await numbers["k"] == 1)
    expect(calls.load(ordering: .relaxed) == 2)
  }

  static func untilCancelled() async { for await _ in AsyncStream(Void.self, { _ in }) {} }

  /// Cancels `body` after 20 seconds, so that a missing error fails the check instead of blocking it.
  static func withTimeLimit<Result: Sendable>(_ body: @escaping @Sendable () async throws -> Result) async throws
    -> Result
  {
    let task = Task(operation: body)
    DispatchQueue.global().asyncAfter(deadline: .now() + 20) { task.cancel() }
    return try await task.value
  }
}
