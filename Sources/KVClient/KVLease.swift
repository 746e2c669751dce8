import Synchronization

/// One acquisition of a ``KVLock``. It is renewed until it is released, lost, or no longer referenced.
public final class KVLease: Sendable {
  /// The revision of the lock's key, which can serve as a fencing token.
  public let revision: KVRevision
  private let lock: KVLock
  private let state: Mutex<State>

  /// When a request that sets the time to live was sent, and to which cluster.
  struct Confirmation {
    let time: ContinuousClock.Instant = .now
    private let clusterChanges: Int

    init(_ client: KVClient) { clusterChanges = client.eventList.clusterChanges }

    func isOfCurrentCluster(_ client: KVClient) -> Bool { clusterChanges == client.eventList.clusterChanges }
  }

  private struct State {
    /// The key cannot expire before this time.
    var deadline: ContinuousClock.Instant
    /// The last request that succeeded.
    var confirmation: Confirmation
    var renewal: Task<Void, any Error>?
    /// The timers of `waitUntilLost`.
    var timers: Set<Task<Void, any Error>> = []
  }

  /// How soon a change of the cluster causes a renewal.
  private static var checkInterval: Duration { .milliseconds(500) }

  init(_ lock: KVLock, _ revision: KVRevision, since start: Confirmation) {
    (self.lock, self.revision) = (lock, revision)
    state = Mutex(State(deadline: start.time + lock.ttl, confirmation: start))
    let renewal: Task<Void, any Error> = Task.detached { [weak self] in
      var next: ContinuousClock.Instant? = start.time + lock.ttl / 3
      while let time: ContinuousClock.Instant = next {
        try await Task.sleep(until: min(time, .now + Self.checkInterval))
        if .now >= time || self?.isHeld != true { next = await self?.renew() }
      }
    }
    state.withLock { $0.renewal = renewal }
  }

  deinit { end() }

  /// False once the lock was released, its key was changed, or no renewal has succeeded within its time to live. Also
  /// false after a change of the cluster, until the new cluster has confirmed the lock.
  public var isHeld: Bool {
    let (deadline, confirmation): (ContinuousClock.Instant, Confirmation) = state.withLock {
      ($0.deadline, $0.confirmation)
    }
    return .now < deadline && confirmation.isOfCurrentCluster(lock.map.client)
  }

  private var hasEnded: Bool { state.withLock { .now >= $0.deadline } }

  /// Returns when the lock is lost or released.
  ///
  /// - Throws: `CancellationError`.
  public func waitUntilLost() async throws {
    while !hasEnded {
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
    guard !hasEnded else { return nil }
    let sent: Confirmation = Confirmation(lock.map.client)
    guard let isRenewed: Bool = try? await lock.renew(revision) else { return .now + lock.ttl / 10 }
    if !isRenewed { end() }
    return state.withLock { state in
      // A loss is final, even if a late renewal succeeds.
      guard .now < state.deadline else { return nil }
      (state.deadline, state.confirmation) = (sent.time + lock.ttl, sent)
      return sent.time + lock.ttl / 3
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
