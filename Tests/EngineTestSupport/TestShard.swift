@testable import Basics
@testable import Endpoints
@testable import Engine
@testable import Wire

/// A `Shard` with memory of its own and all partitions, for tests of a single part of a core.
final class TestShard {
  private static let share = 32 << 20
  private let memory = UnsafeMutableRawPointer.allocate(byteCount: 2 * share, alignment: 4096)
  private let pointer = UnsafeMutablePointer<Shard>.allocate(capacity: 1)

  var shard: Shard {
    unsafeAddress { UnsafePointer(pointer) }
    unsafeMutableAddress { pointer }
  }

  init(limits: Limits = Limits(), id: (UInt64, UInt64) = (1, 7)) {
    let share = TestShard.share
    let configuration = CoreConfiguration(
      index: 0, count: 1, limits: limits, name: "n", version: "0.0.0", logLevel: .info, eviction: .none, memory: memory,
      memoryCount: 2 * share, memoryRange: 0..<share, extents: share..<2 * share, memoryLimit: share / 2, nodeID: id)
    pointer.initialize(to: Shard(configuration))
    shard.turn.wall = 1_800_000_000_000
    shard.turn.monotonic = 5_000_000_000
  }

  deinit {
    pointer.deinitialize(count: 1)
    pointer.deallocate()
    memory.deallocate()
  }

  /// Moves both clocks.
  func advance(_ milliseconds: UInt64) {
    shard.turn.wall += milliseconds
    shard.turn.monotonic += milliseconds * 1_000_000
  }

  /// Stores a value in the map "default".
  func put(_ key: String, _ value: String) throws -> Revision {
    let now = shard.wall
    return try Array(key.utf8).withUnsafeBytes { key in
      try Array(value.utf8).withUnsafeBytes { value in
        try shard.store.put(KeyRef(key), value, contentType: RecordContentType(), expiry: 0, time: now)
          .revision(in: KeyRef(key).partition)
      }
    }
  }

  /// Where the value of a key of the map "default" lies in the log.
  func value(of key: String) -> UnsafeRawBufferPointer? {
    Array(key.utf8).withUnsafeBytes { shard.store.find(KeyRef($0), now: shard.wall)?.value }
  }
}

extension Tasks {
  /// Those that a client waits for.
  var requestCount: Int { all.values.count { $0 is HTTPTask || $0 is MapSettingsTask } }
}
