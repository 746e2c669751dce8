import Testing
import Wire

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

  @Test("small keys that are no longer used make way for large ones")
  func shift() throws {
    var cache = Cache()
    for key in 0..<10_000 { _ = try cache.harness.put("small\(key)", bytes(100)) }
    for step in 0..<16_000 { _ = try cache.hits("large\(step)") }
    let kept = (0..<10_000).count { cache.harness.record("small\($0)") != nil }
    #expect(kept < 500)
  }

  @Test("a shortage that lasts while a node owns nothing costs one step of eviction, however long it lasts")
  func shortageOfReplica() throws {
    var harness = StoreHarness(memory: 16 << 20, eviction: .lru, space: 64 << 20)
    for key in 0..<2_000 { _ = try harness.put("key\(key)", bytes(4_000)) }
    let partitions = (0..<harness.store.partitionTotal).map { PartitionID(UInt16($0)) }
    for partition in partitions { harness.store.setReplicated(partition, isPassive: true) }
    for time in stride(from: 2_000 as UInt64, to: 2_500, by: 10) { harness.store.evictForCopy(time: time) }
    for partition in partitions { harness.store.setPassive(false, partition) }
    for time in stride(from: 3_000 as UInt64, to: 4_000, by: 50) { harness.settle(now: time) }
    let kept = (0..<2_000).count { harness.record("key\($0)") != nil }
    #expect((1_900..<2_000).contains(kept))
  }

  @Test("two seconds after a copy was short of memory, a quiet cache can be filled again")
  func afterShortage() throws {
    var harness = StoreHarness(memory: 16 << 20, eviction: .lru, space: 64 << 20)
    for partition in 0..<harness.store.partitionTotal {
      harness.store.setReplicated(PartitionID(UInt16(partition)), isPassive: false)
    }
    harness.store.evictForCopy(time: 2_000)
    for time in stride(from: 2_000 as UInt64, through: 4_000, by: 50) { _ = harness.store.updateShortage(time: time) }
    for key in 0..<2_000 { _ = try harness.put("key\(key)", bytes(4_000)) }
    #expect(harness.store.count == 2_000 && harness.store.isOverfull == false)
  }

  @Test("keys whose popularity declines with age are valued by it, however they were used")
  func age() {
    var model = ReuseModel()
    for (age, reuses) in [(1, 600), (6, 100)] {
      let access = AccessClass(uses: 2, idle: 1, age: age)
      for _ in 0..<1_000 { model.countLap(of: access) }
      for _ in 0..<reuses { model.countReuse(of: access) }
    }
    model.update()
    let (young, old) = (AccessClass(uses: 2, idle: 0, age: 1), AccessClass(uses: 2, idle: 0, age: 6))
    #expect(model.value(of: young) > 3 * model.value(of: old))
  }

  @Test("a key that was used often outlives unused ones, however long it has been idle")
  func longIdle() {
    var model = ReuseModel()
    let (once, often) = (AccessClass(uses: 1, idle: 99, age: 99), AccessClass(uses: 4, idle: 99, age: 99))
    for lap in 0..<1_000 {
      for access in [once, often] { model.countLap(of: access) }
      if lap % 10 == 0 { model.countReuse(of: often) }
    }
    model.update()
    #expect(model.value(of: often) > 10 * model.value(of: once))
  }

  @Test("a node that must evict all that it owns spares new keys, and those that are read every 20 ms")
  func replicatedStorm() throws {
    var harness = StoreHarness(memory: 128 << 20, eviction: .lru, partitions: 0..<partitionCount)
    let (partitions, value) = ((0..<partitionCount).map { PartitionID(UInt16($0)) }, bytes(1_000))
    for id in partitions { harness.store.setReplicated(id, isPassive: false) }
    for number in 0..<2_000 { _ = try harness.put("old\(number)", value) }
    harness.store.evictionBound = 0
    for step in 1...100 {
      let now = UInt64(2_000 + 20 * step)
      _ = try harness.put("new\(step)", value, time: now)
      #expect((0..<50).allSatisfy { harness.record("old\($0)", now: now) != nil })
      for id in partitions { harness.store.commit(id, upTo: harness.store.nextOffset(of: id).previous) }
      harness.settle(now: now)
      if step > 4 { #expect(harness.get("new\(step - 4)", now: now) != nil) }
    }
    let count = harness.store.count
    #expect(count < 200)
  }
}
