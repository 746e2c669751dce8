import Testing
import Wire

@testable import ClusterTestSupport
@testable import Engine
@testable import EngineTestSupport
@testable import Topology

@Suite("Records that a log has all together or not at all")
struct StoreAtomicTests {
  private static let now: UInt64 = 1_000_000
  private static let keys = (0..<100_000).map { "key \($0)" }
    .filter { name in Array(name.utf8).withUnsafeBytes { KeyRef($0).partition } == PartitionID(7) }

  private func room(_ key: String, _ value: [UInt8]?, expires: Bool) -> Int {
    RecordLayout.padded(RecordLayout.headerCount + (expires ? 8 : 0) + key.utf8.count + (value?.count ?? 0))
  }

  @Test(
    "they are taken back as a whole, in a log whose records may be taken back and in one where they aren't",
    arguments: 1...8, [false, true])
  func runs(seed: Int, isReplicated: Bool) throws {
    var random = TestRandom(seed: UInt64(seed))
    let id = PartitionID(7)
    var harness = StoreHarness(memory: 4 << 20, partitions: 7..<8)
    let keys = Self.keys
    var state: [String: [UInt8]] = [:]
    if isReplicated { harness.store.setReplicated(id, isPassive: false) }
    var taken = 0
    for step in 0..<1500 {
      var wanted = state
      var writes: [(key: String, value: [UInt8]?, expiry: UInt64)] = []
      var needed = Store.RunRoom()
      for _ in 0..<1 + random.below(12) {
        let key = keys[random.below(keys.count)]
        let value = random.chance(3) ? nil : bytes(random.below(random.chance(10) ? 9000 : 300), random.below(256))
        let expiry = value != nil && random.chance(4) ? Self.now + 1 + UInt64(random.below(1000)) : 0
        writes.append((key, value, expiry))
        wanted[key] = value
        needed.add(room(key, value, expires: expiry > 0), expires: expiry > 0)
      }
      try harness.store.reserve(needed, in: id, for: .write, time: Self.now)
      let hasRoom = harness.store.hasRoom(needed, in: id)
      let before = harness.store.nextOffset(of: id)
      let run = harness.store.begin(id)
      for write in writes {
        if let value = write.value {
          _ = try harness.put(write.key, value, expiry: write.expiry, time: Self.now)
        } else {
          _ = try harness.remove(write.key, time: Self.now)
        }
      }
      if random.chance(2) {
        harness.store.end(run, of: id)
        state = wanted
      } else {
        let isDone = harness.store.takeBack(run, of: id)
        let next = harness.store.nextOffset(of: id)
        #expect(hasRoom && isDone && next == before)
        taken += 1
      }
      if isReplicated && random.chance(3) { harness.store.commit(id, upTo: harness.store.nextOffset(of: id).previous) }
      if random.chance(10) { harness.settle(now: Self.now) }
      for key in keys where harness.get(key, now: Self.now) != state[key] {
        Issue.record("\(key) differs after step \(step)")
        return
      }
      if step % 50 == 0 { harness.expectSound("step \(step)") }
    }
    #expect(taken > 300)
    harness.expectSound()
  }
}
