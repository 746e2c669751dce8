import KVClientCore
import Wire

extension KVClient {
  /// Further callers poll for their lock. Otherwise the waiters of one lock could keep its holder from taking another.
  private static var maximumWaitingWrites: Int { 2048 }

  /// Whether another caller may wait for a lock at a node. Concurrent callers can exceed the limit slightly.
  var canWaitAtNode: Bool { waitingWrites.load(ordering: .relaxed) < Self.maximumWaitingWrites }

  /// What ends a waiting put. Both operations have its idempotency key.
  struct Withdrawal: Sendable {
    /// The put without a wait. It saves a result, which the node replays to later attempts.
    let put: ClientOperation
    /// The put with a wait of 0. It gives up the place in the line, so that the pending attempt ends now.
    let lastAttempt: ClientOperation
  }

  /// Executes an operation that obtains a lock or a job. The wait is added to the client's timeout.
  ///
  /// No frame cancels an operation. So if the caller is cancelled, the call continues, and `undo` gets its result.
  ///
  /// - Parameter withdrawal: nil to let the wait run out.
  func claimingCall(
    _ operation: ClientOperation, wait: Duration, withdrawal: Withdrawal? = nil,
    undo: @escaping @Sendable (ClientAnswer) async throws -> Void
  ) async -> Result<ClientAnswer, ClientFailure> {
    guard !Task.isCancelled else { return .failure(.cancelled) }
    let (finished, signal) = AsyncStream<Void>.makeStream()
    let isCounted: Bool = operation.writeWait != nil
    if isCounted { waitingWrites.add(1, ordering: .relaxed) }
    let call: Task<Result<ClientAnswer, ClientFailure>, Never> = Task {
      defer {
        if isCounted { self.waitingWrites.subtract(1, ordering: .relaxed) }
        signal.finish()
      }
      return await patientCall(operation, wait: wait)
    }
    for await _ in finished {}
    guard Task.isCancelled else { return await call.value }
    let withdrawing: Task<Void, any Error>? = withdrawal.map { withdrawal in
      Task {
        // An attempt may obtain the lock, so only the pauses between attempts can be cancelled.
        while await !Task(operation: { await withdraw(withdrawal, undo: undo) }).value {
          try await Task.sleep(for: .seconds(1))
        }
        call.cancel()
      }
    }
    Task {
      let result: Result<ClientAnswer, ClientFailure> = await call.value
      withdrawing?.cancel()
      try? await undo(check(result))
    }
    return .failure(.cancelled)
  }

  /// Returns whether a node has saved a result, which ends the wait.
  private func withdraw(_ withdrawal: Withdrawal, undo: (ClientAnswer) async throws -> Void) async -> Bool {
    guard case .success(let reply) = await patientCall(withdrawal.put, wait: .zero) else { return false }
    if !reply.isFailure { try? await undo(reply) }
    guard !reply.isFailure || reply.status == 412 else { return false }
    // The in-memory client saves no results, so it may grant this attempt.
    if case .success(let last) = await patientCall(withdrawal.lastAttempt, wait: .zero), !last.isFailure {
      try? await undo(last)
    }
    return true
  }

  /// Executes a put that waits for its key to be absent, or a take that waits for a message: see `claimingCall`.
  func waitingCall(
    _ kind: FrameOperation, map: [UInt8], key: String, value: [UInt8], terms: ClientTerms, wait: Duration?,
    undo: @escaping @Sendable (ClientAnswer) async throws -> Void
  ) async throws -> ClientAnswer {
    var terms: ClientTerms = terms
    let operation: ClientOperation
    var withdrawal: Withdrawal?
    do throws(ClientFailure) {
      let waits: Bool = wait ?? .zero > .zero
      if kind == .put, waits {
        terms.once = ordinaryKey()
        let put: ClientOperation = try ClientOperation(kind, map: map, key: key, value: value, terms: terms)
        terms.range = FrameRange(from: 0)
        withdrawal = Withdrawal(
          put: put, lastAttempt: try ClientOperation(kind, map: map, key: key, value: value, terms: terms))
      } else {
        terms.once = kind == .put && wait != nil ? .session : retryKey(waits: waits)
      }
      terms.range = wait.map { FrameRange(from: UInt64(max(0, $0.milliseconds))) }
      operation = try ClientOperation(kind, map: map, key: key, value: value, terms: terms)
    } catch {
      throw error.error
    }
    return try check(await claimingCall(operation, wait: wait ?? .zero, withdrawal: withdrawal, undo: undo))
  }
}
