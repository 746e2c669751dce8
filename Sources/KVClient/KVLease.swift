import Synchronization

/// One acquisition of a ``KVLock``. It is renewed until it is released, lost, or no longer referenced.
public final class KVLease: Sendable {
  /// The revision of the lock's key, which can serve as a fencing token.
  public let revision: KVRevision
  private let lock: KVLock
  private let state: Mutex<State>

  private struct State {
    /// The key cannot expire before this time.
    var deadline: ContinuousClock.Instant
    var renewal: Task<Void, any Error>?
    /// The timers of `waitUntilLost`.
    var timers: Set<Task<Void, any Error>> = []
  }

  /// - Parameter start: when the request was sent that last set the time to live.
  init(_ lock: KVLock, _ revision: KVRevision, since start: ContinuousClock.Instant) {
    (self.lock, self.revision) = (lock, revision)
    state = Mutex(State(deadline: start + lock.ttl))
    let renewal: Task<Void, any Error> = Task.detached { [weak self] in
      var next: ContinuousClock.Instant? = start + lock.ttl / 3
      while let time: ContinuousClock.Instant = next {
        try await Task.sleep(until: time)
        next = await self?.renew()
      }
    }
    state.withLock { $0.renewal = renewal }
  }

  deinit { end() }

  /// False once the lock was released, its key was changed, or no renewal has succeeded within its time to live.
  public var isHeld: Bool { state.withLock { .now < $0.deadline } }

  /// Returns when ``isHeld`` becomes false.
  ///
  /// - Throws: `CancellationError`.
  public func waitUntilLost() async throws {
    while isHeld {
      let timer: Task<Void, any Error> = state.withLock { state in
        state.timers.insert(Task { [deadline = state.deadline] in try await Task.sleep(until: deadline) })
          .memberAfterInsert
      }
      await withTaskCancellationHandler {
        _ = await timer.result
      } onCancel: {
        timer.cancel()
      }
      state.withLock { _ = $0.timers.remove(timer) }
      try Task.checkCancellation()
    }
  }

  /// Releases the lock, also in a cancelled task. Returns false if its key had expired or was changed.
  @discardableResult
  public func release() async throws -> Bool {
    end()
    return try await Task { try await lock.remove(revision) }.value
  }

  /// Runs `body` and releases the lock. A lock that cannot be released expires.
  func releasing<Value>(after body: () async throws -> Value) async throws -> Value {
    let result: Result<Value, any Error>
    do { result = .success(try await body()) } catch { result = .failure(error) }
    _ = try? await release()
    return try result.get()
  }

  /// Returns when to renew next; nil if the lock is lost.
  private func renew() async -> ContinuousClock.Instant? {
    guard isHeld else { return nil }
    let sent: ContinuousClock.Instant = .now
    guard let isRenewed: Bool = try? await lock.renew(revision) else { return .now + lock.ttl / 10 }
    if !isRenewed { end() }
    return state.withLock { state in
      // A loss is final, even if a late renewal succeeds.
      guard .now < state.deadline else { return nil }
      state.deadline = sent + lock.ttl
      return sent + lock.ttl / 3
    }
  }

  private func end() {
    let ended: State = state.withLock { state in
      state.deadline = min(state.deadline, .now)
      return state
    }
    ended.renewal?.cancel()
    for timer in ended.timers { timer.cancel() }
  }
}
