import Testing

@testable import ClusterTestSupport
@testable import Engine
@testable import EngineTestSupport

@Suite("The choice of keys to evict")
struct EvictionTests {
  /// A cache of about 3,400 keys that stores each key that it misses.
  private struct Cache: ~Copyable {
    var harness = StoreHarness(memory: 16 << 20, eviction: .lru, space: 64 << 20)
    let value = bytes(4_000)

    mutating func hits(_ key: String) throws -> Bool {
      if harness.record(key) != nil { return true }
      _ = try harness.put(key, value)
      harness.settle()
      return false
    }
  }

  @Test("a scan as large as the cache does not displace keys that were used often")
  func scan() throws {
    var cache = Cache()
    for step in 0..<8_000 { _ = try (cache.hits("hot\(step % 500)"), cache.hits("cold\(step)")) }
    for step in 0..<3_500 { _ = try cache.hits("scan\(step)") }
    let kept = (0..<500).count { cache.harness.record("hot\($0)") != nil }
    #expect(kept > 450)
    cache.harness.expectSound()
  }

  @Test("keys that are read once, long after they were written, are kept until then")
  func delayedReads() throws {
    var cache = Cache()
    var hits = 0
    for step in 0..<14_000 {
      _ = try cache.hits("key\(step)")
      if step >= 1_500, try cache.hits("key\(step - 1_500)"), step >= 10_000 { hits += 1 }
    }
    #expect(hits > 3_800)
  }
}
