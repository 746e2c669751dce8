import KVClientCore
import Logging
import Synchronization
import Wire

/// A copy of a map in the memory of this process, which follows every change. Reading a key is a look-up in a
/// hash table. Make one with ``KVMap/replica()``.
///
/// It has a change a moment after the nodes do. If the client loses them, it keeps what it has, and catches up later.
/// ``isStale`` and ``lastError`` show when that is the case. A key whose value can't be decoded is missing here, and is
/// listed in ``undecodableKeys``. The client's logger gets a warning about both.
public final class KVReplica<Value: Codable & Sendable>: Sendable {
  private let copy = MapCopy<Value>()
  private let follower = Mutex<Task<Void, Never>?>(nil)

  /// Returns when all that the map has is here.
  init(_ map: KVMap<Value>) async throws {
    let (arrivals, arrival) = AsyncThrowingStream<Void, any Error>.makeStream()
    let task = Task { [copy] in await copy.follow(map, arrival) }
    follower.withLock { $0 = task }
    for try await _ in arrivals { return }
    throw CancellationError()
  }

  deinit { follower.withLock { $0?.cancel() } }

  /// The value of a key; nil if there is none.
  public subscript(key: String) -> Value? { copy.values.withLock { $0[Array(key.utf8)] } }

  /// All keys and values of this moment. They are copied for each call.
  ///
  /// Of keys that differ only in their Unicode normalization it has one, since Swift considers them equal.
  public var dictionary: [String: Value] { copy.values.withLock { $0 }.dictionary }

  /// Whether changes may be missing: some keys have no reachable owner, the client is closed, or no reply has confirmed
  /// the replica for 4 seconds. The time for which the process was paused or suspended counts.
  public var isStale: Bool { copy.health.withLock { Driver.now() >= $0.staleAt } }

  /// The error that interrupted the replica; nil once it has caught up. It retries until the client is closed.
  public var lastError: (any Error)? { copy.health.withLock { $0.error } }

  /// The keys that are missing because their current values can't be decoded.
  public var undecodableKeys: Set<String> { copy.health.withLock { $0.undecodableKeys } }
}

/// What a replica has, apart from it: whoever follows the changes doesn't keep the replica alive.
private final class MapCopy<Value: Codable & Sendable>: Sendable {
  let values = Mutex(KeyTable<Value>())
  let health = Mutex(Health())

  /// Milliseconds that a long poll waits, and after which the replica is stale unless the next one has returned.
  private static var pollTime: UInt32 { 2000 }
  private static var maximumAge: UInt64 { 4000 }

  struct Health {
    /// On the clock of `Driver.now`.
    var staleAt: UInt64 = 0
    var error: (any Error)?
    var undecodableKeys: Set<String> = []
  }

  /// Follows the map until the task is cancelled or the client closed. An error ends it only before everything is
  /// there for the first time.
  func follow(_ map: KVMap<Value>, _ arrival: AsyncThrowingStream<Void, any Error>.Continuation) async {
    var isComplete = false
    repeat {
      do {
        try await read(map, isFirst: !isComplete) {
          isComplete = true
          arrival.yield()
        }
      } catch {
        guard isComplete else { return arrival.finish(throwing: error) }
        guard !Task.isCancelled else { return }
        report(error, of: map)
        try? await Task.sleep(for: .milliseconds(200))
      }
    } while !Task.isCancelled && !map.client.eventList.isOver
  }

  /// Marks the replica as stale, and logs the first error of an outage.
  private func report(_ error: any Error, of map: KVMap<Value>) {
    let isFirst = health.withLock { health in
      defer { (health.staleAt, health.error) = (0, error) }
      return health.error == nil
    }
    guard isFirst, !map.client.eventList.isOver else { return }
    map.client.logger?.warning("A replica is stale", metadata: ["kvd.map": "\(map.name)", "kvd.reason": "\(error)"])
  }

  /// Reads everything anew, puts it in the place of what was there, and then notes the changes.
  private func read(_ map: KVMap<Value>, isFirst: Bool, _ hasAll: () -> Void) async throws {
    let reader = ChangeReader(map.client, ClientWatch(map: map.map, prefix: [], wait: Self.pollTime), nil)
    var fresh: KeyTable<Value>? = KeyTable()
    var undecodable: Set<String> = []
    while true {
      for change in try await reader.page() {
        var key: String { String(decoding: change.key, as: UTF8.self) }
        var value: Value?
        do {
          value = try change.value.map { try map.decoder.decode($0, key: key) as Value }
          if !undecodable.isEmpty { undecodable.remove(key) }
        } catch {
          // During the first load the caller gets the error. Later, one bad value must not block all other changes.
          if isFirst, fresh != nil, map.decoder.onSkip == nil { throw error }
          undecodable.insert(key)
          map.decoder.onSkip?(key, error)
          map.client.logger?.warning(
            "A replica skipped a value of another type", metadata: ["kvd.map": "\(map.name)", "kvd.key": "\(key)"])
        }
        if fresh == nil { values.withLock { $0[change.key] = value } } else { fresh![change.key] = value }
      }
      let isWhole = reader.isWhole
      guard isWhole || fresh == nil else { continue }
      if let all = fresh { values.withLock { $0 = all } }
      let staleAt: UInt64 = reader.currentAt.map { $0 + Self.maximumAge } ?? 0
      health.withLock { $0 = Health(staleAt: staleAt, undecodableKeys: undecodable) }
      if fresh.take() != nil { hasAll() }
    }
  }
}

extension KVMap {
  /// A copy of the map in this process, which follows every change. Returns when all that the map has is there.
  ///
  /// - Throws: ``KVError``, or `DecodingError` if the map has a value of another type. See
  ///   ``skippingUndecodableValues(_:)``.
  public func replica() async throws -> KVReplica<Value> { try await KVReplica(self) }
}
