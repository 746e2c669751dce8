import KVClientCore
import Wire

extension KVClient {
  /// Further callers poll for their lock. Otherwise the waiters of one lock could keep its holder from taking another.
  private static var maximumWaitingWrites: Int { 2048 }

  /// Whether another caller may wait for a lock at a node. Concurrent callers can exceed the limit slightly.
  var canWaitAtNode: Bool { waitingWrites.load(ordering: .relaxed) < Self.maximumWaitingWrites }

  /// Executes a write that waits at the node. The wait is added to the client's timeout.
  ///
  /// No frame cancels such a write. If the caller is cancelled, it continues, and `undo` gets its result.
  func waitingCall(
    _ kind: FrameOperation, map: [UInt8], key: String, value: [UInt8], terms: ClientTerms, wait: Duration?,
    undo: @escaping @Sendable (ClientAnswer) async throws -> Void
  ) async throws -> ClientAnswer {
    try Task.checkCancellation()
    var terms: ClientTerms = terms
    terms.once = retryKey(waits: wait != nil)
    terms.range = wait.map { FrameRange(from: UInt64(max(0, $0.milliseconds))) }
    let operation: ClientOperation
    do throws(ClientFailure) {
      operation = try ClientOperation(kind, map: map, key: key, value: value, terms: terms)
    } catch {
      throw error.error
    }
    let (finished, signal) = AsyncStream<Void>.makeStream()
    if wait != nil { waitingWrites.add(1, ordering: .relaxed) }
    let call: Task<ClientAnswer, any Error> = Task {
      defer {
        if wait != nil { self.waitingWrites.subtract(1, ordering: .relaxed) }
        signal.finish()
      }
      return try check(await patientCall(operation, wait: wait ?? .zero))
    }
    for await _ in finished {}
    guard Task.isCancelled else { return try await call.value }
    Task { try? await undo(call.value) }
    throw CancellationError()
  }
}
