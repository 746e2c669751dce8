import KVClientCore
import Logging
import Synchronization
import Wire

/// A copy of a map in the memory of this process, which follows every change. Reading a key is a look-up in a
/// hash table. Make one with ``KVMap/replica()``.
///
/// It has a change a moment after the nodes do. If the client loses them, it keeps what it has, and catches up later.
/// A key that is given a value of another type is missing here, and the client's logger gets a warning.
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
  public var dictionary: [String: Value] { copy.values.withLock { $0 }.dictionary }
}

/// What a replica has, apart from it: whoever follows the changes doesn't keep the replica alive.
private final class MapCopy<Value: Codable & Sendable>: Sendable {
  let values = Mutex(KeyTable<Value>())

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
        try? await Task.sleep(for: .milliseconds(200))
      }
    } while !Task.isCancelled && !map.client.eventList.isOver
  }

  /// Reads everything anew, puts it in the place of what was there, and then notes the changes.
  private func read(_ map: KVMap<Value>, isFirst: Bool, _ hasAll: () -> Void) async throws {
    let reader = ChangeReader(map.client, ClientWatch(map: map.map, prefix: []), nil)
    var fresh: KeyTable<Value>? = KeyTable()
    while true {
      for change in try await reader.page() {
        var value: Value?
        do {
          value = try change.value.map { try KVCoding.decode($0, as: Value.self) }
        } catch {
          // At first the caller can be told. Later, one such value must not keep all others from changing.
          if isFirst && fresh != nil { throw error }
          let (name, key) = (String(decoding: map.map, as: UTF8.self), String(decoding: change.key, as: UTF8.self))
          map.client.logger?.warning(
            "A live copy leaves out a value of another type", metadata: ["kvd.map": "\(name)", "kvd.key": "\(key)"])
        }
        if fresh == nil { values.withLock { $0[change.key] = value } } else { fresh![change.key] = value }
      }
      if reader.isWhole, let all = fresh {
        values.withLock { $0 = all }
        fresh = nil
        hasAll()
      }
    }
  }
}

extension KVMap {
  /// A copy of the map in this process, which follows every change. Returns when all that the map has is there.
  ///
  /// - Throws: ``KVError``, or `DecodingError` if the map has a value of another type.
  public func replica() async throws -> KVReplica<Value> { try await KVReplica(self) }
}
