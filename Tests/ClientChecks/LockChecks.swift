import Foundation
import KVClient

extension Checks {
  static func locks(_ kv: KVClient) async throws {
    let map: KVMap<String> = kv.map("locked")
    async let renewal: Void = renewal(map)
    try await cancelledWaiter(map)
    let isLoss: (any Error) -> Bool = { $0 is KVLock.Lost }
    await expectError(matching: isLoss) {
      try await map.lock("stolen", ttl: .seconds(2)).withLock { _ in
        try await map.update("stolen", to: "thief")
        await untilCancelled()
        try Task.checkCancellation()
      }
    }
    expect(try await map["stolen"] == "thief")
    try await computeOnce(kv.map("computed"))
    try await failingRenewals()
    try await extremeTimes(map)
    try await renewal
  }

  private static func extremeTimes(_ map: KVMap<String>) async throws {
    expect(try await map.lock("endless", ttl: .seconds(UInt64.max)).withLock { $0.isHeld })
    await expectRefusal(400) { try await map.lock("endless", ttl: .zero).acquire() }
    try await map.update("lasting", to: "", ttl: .seconds(UInt64.max))
    try await map.update("expired", to: "", ttl: .seconds(Int.min))
    try await withTimeLimit { while try await map["expired"] != nil {} }
    expect(try await map["lasting"] == "")
  }

  private static func renewal(_ map: KVMap<String>) async throws {
    let lock: KVLock = map.lock("renewed", ttl: .seconds(2), holder: "ada")
    let lease: KVLease = try await lock.acquire()
    async let next: String? = map.lock("renewed", ttl: .seconds(2), holder: "bob").withLock { _ in
      try await lock.holder()
    }
    expect(try await lock.acquire(wait: .zero) == nil)
    expect(try await lock.acquire(wait: .milliseconds(2200)) == nil)
    expect(try await lock.holder() == "ada" && lease.isHeld)
    expect(try await lease.release() && !lease.isHeld)
    expect(try await next == "bob")
    expect(try await !lease.release())
    expect(try await lock.holder() == nil)
  }

  private static func cancelledWaiter(_ map: KVMap<String>) async throws {
    let lock: KVLock = map.lock("cancelled", ttl: .seconds(600))
    let lease: KVLease = try await lock.acquire()
    let waiter: Task<KVLease, any Error> = Task { try await lock.acquire() }
    expect(try await lock.acquire(wait: .milliseconds(50)) == nil)
    waiter.cancel()
    await expectError(matching: { $0 is CancellationError }, { try await waiter.value })
    try await lease.release()
    let next: KVLease? = try await lock.acquire(wait: .seconds(20))
    expect(try await next?.release() == true)
    expect(lease.revision < next!.revision)
    expect(KVRevision("1-9-10")! < KVRevision("1-10-9")!)
  }

  /// Cancels 20 waiters of the lock `door` when a line arrives on the standard input, and exits after another line.
  static func cancelWaiters(_ address: String, isIdempotent: Bool) async throws {
    var configuration: KVClient.Configuration = KVClient.Configuration(join: [address])
    configuration.isIdempotent = isIdempotent
    let kv: KVClient = try await KVClient(configuration: configuration)
    let lock: KVLock = kv.map("locks", of: String.self).lock("door")
    let waiters: [Task<KVLease, any Error>] = (0..<20).map { _ in Task { try await lock.acquire() } }
    await nextLine()
    for waiter in waiters { waiter.cancel() }
    await nextLine()
    kv.close()
  }

  private static func nextLine() async {
    await withCheckedContinuation { continuation in
      Thread.detachNewThread {
        _ = readLine()
        continuation.resume()
      }
    }
  }

  private static func failingRenewals() async throws {
    let kv: KVClient = KVClient.inMemory()
    let lease: KVLease = try await kv.map("locked", of: String.self).lock("k", ttl: .milliseconds(100)).acquire()
    kv.close()
    try await lease.waitUntilLost()
    expect(!lease.isHeld)
  }

  /// The first computation fails, and the second one serves all other callers.
  private static func computeOnce(_ map: KVMap<Int>) async throws {
    struct Failure: Error {}
    let callers: [Task<Int, any Error>] = (0..<8).map { _ in
      Task {
        try await map.getOrCompute("value") {
          let calls: Int = try await map.increment("calls")
          if calls == 1 { throw Failure() }
          return calls
        }
      }
    }
    var values: [Int] = []
    for caller in callers { values.append((try? await caller.value) ?? 0) }
    expect(values.sorted() == [0, 2, 2, 2, 2, 2, 2, 2])
    expect(try await map["calls"] == 2)
  }
}
