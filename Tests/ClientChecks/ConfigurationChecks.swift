import Foundation
import KVClient
import Synchronization

// Options of a client, error codes, and the state of replicas.
extension Checks {
  /// The client writes dates in ISO 8601.
  static func isoDates(_ kv: KVClient) async throws {
    let (events, texts) = (kv.map("iso", of: Event.self), kv.map("iso", of: String.self))
    let event = Event(at: Date(timeIntervalSince1970: 1_800_000_000.123))
    let json = #"{"at":"2027-01-15T08:00:00.123Z"}"#
    try await events.update("single", to: event)
    try await events.update(["bulk": event])
    try await events.update("pointer", at: "/at", to: event.at)
    try await events.merge("merge", event)
    try await texts.update("patch", to: "{}")
    try await events.patch("patch", [.add("/at", event.at)])
    try await events.update("again", to: events["single"]!)
    let stored = try await texts.values(for: ["single", "bulk", "pointer", "merge", "patch", "again"])
    expect(stored.allSatisfy { $0 == json })
    try await kv.log("iso").append(event)
    expect(try await kv.log("iso", of: String.self).messages().first { _ in true }?.value == json)
  }

  static func errorCodes(_ kv: KVClient) async throws {
    let numbers = kv.map("coded", of: Int.self)
    func isInvalidState(_ error: any Error) -> Bool { KVError.Code.invalidState ~= error }
    await expectError(matching: isInvalidState) { try await numbers.increment("k", max: 0) }
    do {
      try await numbers.update("k", to: 1, if: .present)
      expect(false)
    } catch KVError.Code.tooLarge {
      expect(false)
    } catch KVError.Code.conditionFailed {}
    expect(KVError(.permissionDenied, reason: "No.") == .refused(status: 403, reason: "No."))
    expect(KVError(.unavailable, reason: "No.") == .unavailable(reason: "No."))
  }

  static func skipping(_ kv: KVClient) async throws {
    let skipped = Mutex<[String]>([])
    let numbers = kv.map("skipped", of: Int.self).skippingUndecodableValues { key, _ in
      skipped.withLock { $0.append(key) }
    }
    try await kv.map("skipped").update(["a": "1", "odd": "x", "large": text(100_000), "z": "2"])
    expect(try await numbers.items(order: .key).reduce(into: []) { $0.append($1.value) } == [1, 2])
    expect(skipped.withLock { $0 } == ["large", "odd"])
    let live = try await numbers.replica()
    expect(live.dictionary == ["a": 1, "z": 2] && live.undecodableKeys == ["large", "odd"])
    try await numbers.remove("large")
    await eventually { live.undecodableKeys == ["odd"] }

    skipped.withLock { $0 = [] }
    let reader = Task { try await numbers.changes(prefix: "odd").first { _ in true }?.value }
    await eventually { skipped.withLock { $0 == ["odd"] } }
    try await numbers.update("odd", to: 3)
    expect(try await reader.value == 3)
  }

  /// Closes the client.
  static func staleReplica(_ kv: KVClient) async throws {
    let live = try await kv.map("stale", of: Int.self).replica()
    expect(!live.isStale && live.lastError == nil)
    kv.close()
    await eventually { live.isStale }
    expect((live.lastError as? KVError)?.code == .unavailable)
  }

  /// Reports what it notices while its only node is stopped and a new cluster starts at the same address.
  static func outliveCluster(_ address: String) async throws {
    var configuration = KVClient.Configuration(join: [address])
    configuration.timeout = .seconds(1)
    configuration.onClusterChange = { old, new in say("\(old) \(new)") }
    let live = try await KVClient(configuration: configuration).map("default", of: String.self).replica()
    say(live["k"] ?? "")
    await eventually { live.isStale && live.lastError != nil }
    say("stale")
    await eventually { !live.isStale && live.lastError == nil && live["k"] == "new" }
  }

  /// Waits up to 30 seconds for a condition.
  static func eventually(file: String = #fileID, line: Int = #line, _ condition: () -> Bool) async {
    let end = ContinuousClock.now + .seconds(30)
    while !condition() {
      expect(ContinuousClock.now < end, file: file, line: line)
      await withCheckedContinuation { waiter in
        DispatchQueue.global().asyncAfter(deadline: .now() + .milliseconds(5)) { waiter.resume() }
      }
    }
  }
}
