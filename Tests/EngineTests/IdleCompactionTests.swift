import Testing
import Wire

@testable import ClusterTestSupport
@testable import Engine
@testable import EngineTestSupport

/// What a store does with its memory once it is no longer written to.
@Suite struct IdleCompactionTests {
  private static let keys = 60_000

  private func value(_ key: Int, _ round: Int) -> [UInt8] { [UInt8](repeating: UInt8((key + round) % 251), count: 100) }

  /// As many keys in each partition as a million have in 1024. Returns the round of each key's last write.
  private func overwrite(_ harness: inout StoreHarness, _ names: [String], now: UInt64) throws -> [Int] {
    var rounds = [Int](repeating: 0, count: names.count)
    var random = TestRandom(seed: now)
    for step in 0..<5 * names.count {
      let key = step < names.count ? step : random.below(names.count)
      rounds[key] += 1
      _ = try harness.put(names[key], value(key, rounds[key]))
      if step % 64 == 0 { turn(&harness, now: now) }
    }
    return rounds
  }

  /// What a core does at the end of a turn. Returns whether it wants another one at once.
  @discardableResult
  private func turn(_ harness: inout StoreHarness, now: UInt64) -> Bool {
    let hasWork = harness.store.maintain(now: now, budget: 256 << 10) || harness.store.compactIfIdle(now: now)
    if harness.store.isReturningMemory { _ = harness.store.takeDiscardable() ?? harness.store.pages.takeHole() }
    return hasWork
  }

  private func names(_ harness: inout StoreHarness) -> [String] {
    Array(
      (0...).lazy.map { "key-\($0 + 100_000_000_000)" }.filter { name in
        Array(name.utf8).withUnsafeBytes { KeyRef($0).partition.rawValue < 64 }
      }.prefix(Self.keys))
  }

  @Test("it returns what overwriting has left, keeps every value, and then wants no more turns")
  func returnsMemory() throws {
    var harness = StoreHarness(memory: 256 << 20, partitions: 0..<64)
    let names = names(&harness)
    var now: UInt64 = 10_000
    let rounds = try overwrite(&harness, names, now: now)
    let before = harness.store.pages.dirtyAreas << 21
    for _ in 0..<5 where harness.store.nextIdleLook != .max {
      now = max(now, harness.store.nextIdleLook)
      while turn(&harness, now: now) {}
    }
    let (after, live) = (harness.store.pages.dirtyAreas << 21, harness.store.liveBytes)
    #expect(before > 2 * live && after <= live + live / 4 + 2 << 20)
    #expect(harness.store.nextIdleLook == .max && now <= 20_000)
    #expect(names.indices.allSatisfy { harness.get(names[$0]) == value($0, rounds[$0]) })
    #expect(harness.store.checkInvariants() == nil)
  }

  @Test("it doesn't begin while many writes arrive")
  func waitsForQuiet() throws {
    var harness = StoreHarness(memory: 256 << 20, partitions: 0..<64)
    let names = names(&harness)
    _ = try overwrite(&harness, names, now: 10_000)
    for second in 11..<20 as Range<UInt64> {
      for name in names.prefix(5000) { _ = try harness.put(name, value(0, 0)) }
      harness.settle(now: second * 1000)
      #expect(harness.store.nextIdleLook != .max)
      let hasBegun = harness.store.compactIfIdle(now: second * 1000)
      #expect(!hasBegun)
    }
  }
}
