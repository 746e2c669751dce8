import Engine
import Glibc
import Wire

/// What new keys cost the store in different orders, as a multiple of random order in the same run.
struct InsertionOrders {
  /// Keys of one atomic map, so all are in one partition.
  let count: Int

  /// No order may cost more than this many times random order.
  static var limit: Double { 2 }
  private static var keyBytes: Int { 16 }

  /// Prints a table. Returns false if an order exceeds the limit.
  func run() -> Bool {
    let random = (0..<count).map { Self.key($0) }
    let sorted = random.map { (Self.tag($0), $0) }.sorted { $0.0 < $1.0 }.map { $0.1 }
    let orders: [(name: String, keys: [[UInt8]])] = [
      ("random", random), ("ascending", sorted), ("descending", sorted.reversed()),
      ("four ascending streams", sorted.indices.map { sorted[$0 % 4 * (count / 4) + $0 / 4] }),
      ("half random, half ascending", random.filter { $0.last! % 2 == 0 } + sorted.filter { $0.last! % 2 == 1 }),
      ("last fifth ascending", random.filter { $0.last! % 5 > 0 } + sorted.filter { $0.last! % 5 == 0 }),
    ]
    var fastest = [UInt64](repeating: .max, count: orders.count)
    for _ in 0..<3 {
      for (index, order) in orders.enumerated() { fastest[index] = min(fastest[index], load(order.keys)) }
    }
    print("\(count) keys: ns per key, percent of random order")
    for (order, time) in zip(orders, fastest) {
      print("  \(order.name): \(time / UInt64(count)), \(time * 100 / fastest[0])")
    }
    return fastest.allSatisfy { Double($0) <= Self.limit * Double(fastest[0]) }
  }

  /// The map's name, then the key.
  private static func key(_ number: Int) -> [UInt8] {
    let digits = String(number)
    return [RecordLayout.atomicMark, UInt8(ascii: "m")] + repeatElement(48, count: keyBytes - 2 - digits.count)
      + digits.utf8
  }

  private static func reference(_ bytes: UnsafeRawBufferPointer) -> KeyRef {
    KeyRef(map: UnsafeRawBufferPointer(rebasing: bytes[..<2]), key: UnsafeRawBufferPointer(rebasing: bytes[2...]))
  }

  /// What listings are ordered by within a partition.
  private static func tag(_ key: [UInt8]) -> UInt64 { key.withUnsafeBytes { reference($0).hash & (1 << 27 - 1) } }

  /// Nanoseconds of CPU time to put the keys into an empty store, including its maintenance.
  private func load(_ keys: [[UInt8]]) -> UInt64 {
    let memory = (64 << 20) + count / 4096 * 4096 * 128
    let base = UnsafeMutableRawPointer.allocate(byteCount: 2 * memory, alignment: 2 << 20)
    defer { base.deallocate() }
    base.initializeMemory(as: UInt8.self, repeating: 0, count: memory)
    var store = Store(
      processBase: base, processBytes: 2 * memory, range: 0..<2 * memory, partitions: 0..<partitionCount,
      settings: StoreSettings(memory: memory))
    return Array(keys.joined()).withUnsafeBytes { all in
      let start = Self.threadTime()
      for index in 0..<count {
        let bytes = UnsafeRawBufferPointer(rebasing: all[index * Self.keyBytes..<(index + 1) * Self.keyBytes])
        do throws(StoreError) { _ = try store.put(Self.reference(bytes), bytes, time: 1) } catch {
          preconditionFailure("\(error)")
        }
        // As at the end of a turn.
        if index % 256 == 255 { _ = store.maintain(now: 1, budget: 256 << 10) }
      }
      while store.maintain(now: 1, budget: 256 << 10) {}
      return Self.threadTime() - start
    }
  }

  private static func threadTime() -> UInt64 {
    var time = timespec()
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &time)
    return UInt64(time.tv_sec) * 1_000_000_000 + UInt64(time.tv_nsec)
  }
}
