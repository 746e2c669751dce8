import Testing
import Wire

@testable import ClusterTestSupport
@testable import Engine
@testable import EngineTestSupport

@Suite struct StoreListingTests {
  @Test("a key that exists throughout a listing comes exactly once, whatever is written meanwhile", arguments: [1, 2])
  func exactlyOnce(seed: UInt64) throws {
    var random = TestRandom(seed: seed)
    var harness = StoreHarness(memory: 64 << 20)
    for index in 0..<2000 { _ = try harness.put("stays-\(index)", bytes(20)) }
    for index in 0..<1000 { _ = try harness.put("goes-\(index)", bytes(20)) }
    var names: [String] = []
    var cursor: ListCursor? = ListCursor(partition: PartitionID(0), tag: 0)
    var step = 0
    while let from = cursor {
      cursor = harness.list(from: from, page: 1 + random.below(40), slots: 1 + random.below(400), into: &names)
      for _ in 0..<100 {
        step += 1
        switch random.below(4) {
        case 0: _ = try harness.remove("goes-\(random.below(1000))")
        case 1: _ = try harness.put("stays-\(random.below(2000))", bytes(random.below(100)))
        default: _ = try harness.put("new-\(step)", bytes(20))
        }
      }
      _ = harness.store.maintain(now: 1000, budget: 100_000)
    }
    let stays = names.filter { $0.hasPrefix("stays-") }
    #expect(stays.count == 2000 && Set(stays).count == 2000)
    #expect(Set(names).count == names.count)
    harness.expectSound()
  }

  @Test("a listing has a map, a prefix, a bound of work, and no expired keys")
  func filters() throws {
    var harness = StoreHarness(memory: 64 << 20)
    for index in 0..<300 {
      _ = try harness.put("a-\(index)", [1])
      _ = try harness.put("b-\(index)", [1], map: "m")
      _ = try harness.put("a-\(index)", [1], map: "m", expiry: index < 100 ? 500 + 1000 : 0)
    }
    #expect(harness.keys(prefix: "b").isEmpty)
    #expect(harness.keys(map: "m", prefix: "b-").count == 300)
    #expect(harness.keys(map: "m", prefix: "a-", now: 1499).count == 300)
    #expect(harness.keys(map: "m", prefix: "a-", now: 1500).count == 200)
    #expect(harness.keys(map: "m", prefix: "a-29", page: 1, slots: 1).count == 11)
    var names: [String] = []
    let next = harness.list(
      prefix: "nothing", from: ListCursor(partition: PartitionID(0), tag: 0), page: 10, slots: 30, into: &names)
    #expect(names.isEmpty && next != nil && next!.partition < PartitionID(200))
  }

  /// Slots that are visited for all keys of a map.
  private func cost(_ harness: inout StoreHarness, map: String, keys: Int) -> Int {
    var list = RecordList()
    let name = Array(map.utf8)
    let next = name.withUnsafeBytes {
      harness.store.list(
        map: $0, prefix: UnsafeRawBufferPointer(start: nil, count: 0),
        from: ListCursor(partition: PartitionID(0), tag: 0), maximumKeys: 100_000, maximumSlots: 1_000_000, now: 1000,
        into: &list)
    }
    #expect(next == nil && list.count == keys)
    return list.slots
  }

  @Test("what a listing costs depends on the map, not on the others")
  func costOfMap() throws {
    var harness = StoreHarness(memory: 64 << 20)
    _ = try harness.put("key", [1], map: "one")
    for index in 0..<20_000 { _ = try harness.put("\(index)", [1], map: "m\(index % 5000)") }
    #expect(cost(&harness, map: "one", keys: 1) < 80)
    #expect(cost(&harness, map: "none", keys: 0) < 80)
    #expect(cost(&harness, map: "", keys: 0) < 80)
    for index in 0..<20_000 { _ = try harness.put("\(index)", [1]) }
    #expect(cost(&harness, map: "one", keys: 1) < 80)
    #expect(cost(&harness, map: "m77", keys: 4) < 80)
    // Nor on those that it had.
    for index in 0..<30_000 { _ = try harness.put("\(index)", [1], map: "jobs") }
    for index in 0..<30_000 { _ = try harness.remove("\(index)", map: "jobs") }
    #expect(cost(&harness, map: "jobs", keys: 0) < 31_000)
    #expect(cost(&harness, map: "jobs", keys: 0) < 80 + 16 * partitionCount)
    harness.expectSound()
  }

  @Test("maps are listed right whatever comes and goes, also where memory is short", arguments: [160, 4000])
  func index(kilobytes: Int) throws {
    var random = TestRandom(seed: UInt64(kilobytes))
    var harness = StoreHarness(memory: kilobytes << 10, partitions: 0..<64, maximumValue: 4096)
    var twin: [String: Set<String>] = [:]
    var step = 0
    var refused = 0
    while step < 12_000 {
      let map = ["", "a", "b", "user-\(random.below(40))"][random.below(4)]
      let key = "\(random.below(step < 6_000 ? 20_000 : 4_000))"
      let hash = harness.withKey(key, map) { _, key in key.hash }
      guard PartitionID(hash: hash) < PartitionID(64) else { continue }
      step += 1
      if random.below(step % 4_000 < 2_000 ? 4 : 2) == 0 {
        _ = try harness.remove(key, map: map)
        twin[map]?.remove(key)
      } else {
        do {
          _ = try harness.put(key, bytes(random.below(60)), map: map)
          twin[map, default: []].insert(key)
        } catch StoreError.full { refused += 1 }
      }
      if step % 512 == 0 {
        for map in ["", "a", "b", "user-\(random.below(40))"] {
          #expect(harness.keys(map: map, page: 50, slots: 200).sorted() == (twin[map] ?? []).sorted())
        }
        harness.expectSound()
        _ = harness.store.maintain(now: 1000, budget: 100_000)
      }
    }
    #expect((refused > 0) == (kilobytes == 160))
    for (map, keys) in twin { for key in keys { _ = try harness.remove(key, map: map) } }
    harness.settle()
    harness.expectSound()
  }
}
