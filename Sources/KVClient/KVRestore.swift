import KVClientCore
import Synchronization
import Wire

extension KVClient {
  /// The map that has the lock, and the mark that the cluster was filled.
  private static var marks: String { "kvd.restore" }

  /// Fills a cluster that is new, for example from a backup or a database. All clients may call it when they start: it
  /// returns when the cluster was filled, by whoever it was.
  ///
  /// ```swift
  /// try await kv.restoreIfNew { kv in
  ///   for user in try await loadUsers() { try await kv.map("users").update(user.id, to: user, if: .absent) }
  /// }
  /// ```
  ///
  /// A cluster is new if nothing was written to it before the first call, so call this before any other write. In any
  /// other cluster, including one that was restored from a snapshot, `fill` doesn't run.
  ///
  /// One client at a time runs `fill`. If it ends in the middle, or throws, another one begins anew, so `fill` must
  /// bear that. Once it has run to its end, it never runs again in this cluster. A process that was stopped for longer
  /// than 10 seconds may still be writing when the next one begins.
  ///
  /// - Returns: whether this call has filled it.
  @discardableResult
  public func restoreIfNew(_ fill: @escaping @Sendable (KVClient) async throws -> Void) async throws -> Bool {
    let marks = map(KVClient.marks, of: String.self)
    while try await marks.get("done", read: .linearizable) == nil {
      guard try await wasNew(marks) else { return false }
      guard let lock = try await RestoreLock(marks) else {
        try await marks.wait(for: "done", .seconds(1))
        continue
      }
      // The one before may have finished just now.
      let isFilled = try await marks.get("done", read: .linearizable) != nil
      let hasFilled = isFilled ? false : try await lock.hold { try await fill(self) }
      if hasFilled { try await marks.update("done", to: lock.name) }
      await lock.release()
      if hasFilled { return true }
    }
    return false
  }

  /// Whether the cluster was empty when a client first asked. The verdict is stored, so that all clients agree on it
  /// and an interrupted fill is repeated.
  private func wasNew(_ marks: KVMap<String>) async throws -> Bool {
    while true {
      if let verdict = try await marks.get("verdict", read: .linearizable) { return verdict.value == "new" }
      // Clients of version 0.2.0 take the lock without storing a verdict.
      var isNew = try await !hasRecords()
      if !isNew { isNew = try await marks.get("lock", read: .linearizable) != nil }
      do {
        try await marks.update("verdict", to: isNew ? "new" : "used", if: .absent)
        return isNew
      } catch let error as KVError where error.isConflict {}
    }
  }

  /// Whether anything was ever written. A watch of any map reports the end of every partition's log.
  private func hasRecords() async throws -> Bool {
    let watch = ClientWatch(map: Array(KVClient.marks.utf8), prefix: [], offsets: KVCursor.now.places)
    let reader = ChangeReader(self, watch, nil)
    let deadline = Driver.now() + timeout
    while !reader.isWhole {
      guard Driver.now() < deadline else { throw KVError.unavailable(reason: "Some partitions have no owner.") }
      _ = try await reader.page()
    }
    return reader.hasRecords
  }
}

/// The right to fill a cluster. It ends when nobody says any more that its owner is at work.
private final class RestoreLock: Sendable {
  /// How long others wait for an owner that is silent, and how often it says that it isn't.
  private static var time: Duration { .seconds(10) }
  private static var interval: Duration { .seconds(2) }

  private let marks: KVMap<String>
  /// Nobody else has it.
  let name: String
  private let revision: Mutex<KVRevision>

  /// Nil if somebody else has the lock.
  init?(_ marks: KVMap<String>) async throws {
    self.marks = marks
    name = "\(UInt64.random(in: 0 ... .max))"
    do {
      revision = Mutex(try await marks.update("lock", to: name, if: .absent, ttl: RestoreLock.time))
    } catch let error as KVError where error.isLostClaim {
      return nil
    }
  }

  /// Runs `body` and keeps the lock meanwhile. Returns false if that was lost, and `body` cancelled.
  func hold(while body: @escaping @Sendable () async throws -> Void) async throws -> Bool {
    try await withThrowingTaskGroup(of: Bool.self) { group in
      group.addTask {
        try await body()
        return true
      }
      group.addTask {
        while try await self.renew() { try await Task.sleep(for: RestoreLock.interval) }
        return false
      }
      defer { group.cancelAll() }
      do {
        return try await group.next()!
      } catch {
        await release()
        throw error
      }
    }
  }

  /// Returns false if somebody else has the lock.
  private func renew() async throws -> Bool {
    do {
      let known = revision.withLock { $0 }
      let next = try await marks.update("lock", to: name, if: .revision(known), ttl: RestoreLock.time)
      revision.withLock { $0 = next }
      return true
    } catch let error as KVError {
      return !error.isLostClaim
    }
  }

  /// Lets others have it at once. Without this they wait until its time is over.
  func release() async {
    let known = revision.withLock { $0 }
    _ = try? await marks.remove("lock", if: .revision(known))
  }
}

extension KVMap {
  /// Waits until a key has a value, for so long at most.
  fileprivate func wait(for key: String, _ time: Duration) async throws {
    var terms = ClientTerms()
    terms.range = FrameRange()
    terms.concern = FrameConcern(read: .committed, timeout: UInt32(time.milliseconds))
    let question: ClientOperation
    do throws(ClientFailure) {
      question = try ClientOperation(.get, map: map, key: Array(key.utf8), terms: terms)
    } catch {
      throw error.error
    }
    _ = try client.check(await client.patientCall(question, wait: time))
  }
}
