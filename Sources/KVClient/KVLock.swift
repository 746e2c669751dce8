import KVClientCore
import Wire

extension KVMap {
  /// A lock that is stored in a key of this map. Its value is text, whatever the map's type.
  ///
  /// - Parameters:
  ///   - key: exists while the lock is held.
  ///   - ttl: how long the lock outlives a holder that no longer renews it.
  ///   - holder: a name that others can read, of at most 4 KiB.
  ///   - sync: whether its writes wait for the disk, as with ``KVConcern/synced``.
  public func lock(_ key: String, ttl: Duration = .seconds(10), holder: String = "", sync: Bool = false) -> KVLock {
    KVLock(map: client.map(name), key: key, ttl: min(ttl, .never), name: holder, concern: sync ? .synced : .majority)
  }

  /// Returns the value of a key. If there is none, one caller computes and stores it, and the others wait.
  ///
  /// The next caller takes over if `compute` throws or its process dies. The lock is the same key in the map
  /// `NAME.locks`.
  ///
  /// - Parameters:
  ///   - key: needn't exist.
  ///   - ttl: how long a computed value lives; nil for as long as the map's settings say.
  ///   - compute: returns the value. A value that was stored meanwhile takes precedence.
  public func getOrCompute(_ key: String, ttl: Duration? = nil, _ compute: () async throws -> Value) async throws
    -> Value
  {
    if let value: Value = try await self[key] { return value }
    let locks: KVMap<String> = client.map((name.isEmpty ? "default" : name) + ".locks")
    return try await locks.lock(key).acquire().releasing {
      if let entry: KVEntry<Value> = try await get(key, read: .linearizable) { return entry.value }
      let value: Value = try await compute()
      do {
        try await update(key, to: value, if: .absent, ttl: ttl)
      } catch let error as KVError where error.isLostClaim {
        if let entry: KVEntry<Value> = try await get(key, read: .linearizable) { return entry.value }
      }
      return value
    }
  }
}

/// A lock that is granted first come, first served, and renewed in the background. It is not reentrant.
///
/// With nodes before 0.5.0, waiters poll and have no order. So do those beyond 2,048 in one client.
public struct KVLock: Sendable {
  /// The lock was lost while its holder was working.
  public struct Lost: Error, Hashable {
    /// The key of the lock.
    public let key: String
  }

  let map: KVMap<String>
  let key: String
  let ttl: Duration
  let name: String
  let concern: KVConcern

  /// The longest wait that nodes accept.
  private static var maximumWait: Duration { .seconds(3600) }

  /// Returns the name of the current holder; nil if the lock is free.
  public func holder() async throws -> String? { try await map.get(key, read: .linearizable)?.value }

  /// Waits for the lock, runs `body`, and releases the lock.
  ///
  /// - Throws: ``Lost`` if the lock is lost before `body` returns. `body` is cancelled then.
  public func withLock<Result: Sendable>(_ body: @escaping @Sendable (KVLease) async throws -> Result) async throws
    -> Result
  {
    let lease: KVLease = try await acquire()
    return try await lease.releasing {
      try await withThrowingTaskGroup(of: Result.self) { group in
        defer { group.cancelAll() }
        group.addTask { try await body(lease) }
        group.addTask {
          try await lease.waitUntilLost()
          throw Lost(key: key)
        }
        let result: Result = try await group.next()!
        guard lease.isHeld else { throw Lost(key: key) }
        return result
      }
    }
  }

  /// Waits for the lock until the task is cancelled.
  public func acquire() async throws -> KVLease {
    while true {
      if let lease: KVLease = try await acquire(wait: Self.maximumWait) { return lease }
    }
  }

  /// Waits for the lock; nil if it is not granted in time.
  public func acquire(wait: Duration) async throws -> KVLease? {
    let start: ContinuousClock.Instant = .now
    guard ttl > .zero else { throw KVError.refused(status: 400, reason: "The ttl of a lock must be positive.") }
    var polls: Bool = false
    // The first attempt does not wait, so that a free lock needs only a session key. It cannot overtake waiters.
    var isFirst: Bool = true
    while true {
      let remaining: Duration = min(wait - start.duration(to: .now), Self.maximumWait)
      let waitsAtNode: Bool = !polls && map.client.canWaitAtNode
      let time: Duration = exchange(&isFirst, with: false) ? .zero : remaining
      do {
        if let lease: KVLease = try await attempt(wait: waitsAtNode ? time : nil) { return lease }
      } catch KVError.refused(let status, _) where waitsAtNode && (status == 400 || status == 503) {
        polls = true
        continue
      } catch let error as KVError where error.isLostClaim {}
      guard start.duration(to: .now) < wait else { return nil }
      // Callers beyond the limit are many, so they poll less often.
      let pause: ClosedRange<Int> = polls ? 25...100 : 250...1000
      if !waitsAtNode { try await Task.sleep(for: min(remaining, .milliseconds(Int.random(in: pause)))) }
    }
  }

  /// Returns nil if the lock was granted, but has expired since.
  private func attempt(wait: Duration?) async throws -> KVLease? {
    var terms: ClientTerms = map.terms(.absent, concern)
    (terms.contentType, terms.timeToLive) = (ContentType.plainText, map.timeToLive(ttl))
    var sent: KVLease.Confirmation = KVLease.Confirmation(map.client)
    let reply: ClientAnswer = try await map.client.waitingCall(
      .put, map: map.map, key: key, value: Array(name.utf8), terms: terms, wait: wait
    ) { if let revision: Revision = $0.revision { _ = try await remove(KVRevision(revision)) } }
    guard let revision: KVRevision = reply.revision.map(KVRevision.init) else { throw KVError(unusable: reply) }
    // The time to live started at an unknown moment of the wait, in any of the clusters. A renewal makes both known.
    if sent.time.duration(to: .now) > ttl / 3 || !sent.isOfCurrentCluster(map.client) {
      sent = KVLease.Confirmation(map.client)
      do {
        guard try await renew(revision) else { return nil }
      } catch {
        Task { try? await remove(revision) }
        throw error
      }
    }
    return KVLease(self, revision, since: sent)
  }

  /// Returns false if the key no longer has this revision.
  func renew(_ revision: KVRevision) async throws -> Bool {
    var terms: ClientTerms = map.terms(.revision(revision), concern)
    (terms.once, terms.timeToLive) = (nil, map.timeToLive(ttl))
    do {
      return try await map.client.call(.touch, map: map.map, key: key, terms: terms).status != 404
    } catch KVError.Code.conditionFailed { return false }
  }

  /// Returns false if the key no longer had this revision.
  func remove(_ revision: KVRevision) async throws -> Bool {
    do {
      return try await map.remove(key, if: .revision(revision), concern: concern)
    } catch KVError.Code.conditionFailed { return false }
  }
}
