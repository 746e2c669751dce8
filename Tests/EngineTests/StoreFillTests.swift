import Testing
import Wire

@testable import ClusterTestSupport
@testable import Engine
@testable import EngineTestSupport

/// A store most of whose memory is alive, while values are replaced again and again.
@Suite struct StoreFillTests {
  /// 40 KiB for each partition, as a core has with `--memory 40MiB`.
  private static let partitions = 0..<64
  private static let memory = 64 * 40 << 10

  enum Values: String, CaseIterable {
    case tiny, small, page, long, mixed, pinned

    /// Keys of which one in so many is replaced; the others stay.
    var replaced: Int { self == .pinned ? 16 : 1 }

    func size(_ random: inout TestRandom, _ key: Int) -> Int {
      switch self {
      case .tiny: 1
      case .small: 100
      case .page: 1 << 10
      case .long: 10 << 10
      case .mixed: 1 << random.below(16)
      case .pinned: key % 16 == 0 ? 20 + random.below(6000) : 1
      }
    }
  }

  /// Keys of the partitions that these tests have, one after the other.
  private struct Keys {
    var map = ""
    var last = 0

    mutating func next() -> String {
      while true {
        last += 1
        let name = "key-\(last)"
        let names = Array((map + name).utf8)
        let partition = PartitionID(hash: keyHash(names, count: names.count, mapCount: map.utf8.count))
        if partitions.contains(Int(partition.rawValue)) { return name }
      }
    }
  }

  /// Writes twice as much as a cache holds, and maintains it as a core does. Returns the peak of its resident pages.
  private func churn(_ harness: inout StoreHarness, _ keys: inout Keys, size: Int) throws -> Int {
    let value = [UInt8](repeating: 1, count: size)
    var peak = 0
    for _ in 0..<2 * harness.store.sharePages * PageAllocator.pageSize / size {
      _ = try harness.put(keys.next(), value)
      harness.settle()
      while harness.store.hasExcess { _ = harness.store.takeExcess() }
      harness.store.chargeFragments()
      peak = max(peak, harness.store.pages.residentPages)
    }
    return peak
  }

  @Test("a cache evicts to make up for free pages that it cannot return to the kernel", arguments: [8_300, 10_500])
  func fragments(size: Int) throws {
    var harness = StoreHarness(memory: 64 << 20, eviction: .lru, partitions: Self.partitions)
    var keys = Keys()
    let peak = try churn(&harness, &keys, size: size)
    // Free pages are returned whenever a 64th of the memory has been freed.
    let limit = harness.store.sharePages + harness.store.overdraftPages + harness.store.sharePages / 64
    let live = harness.store.liveBytes
    #expect(peak <= limit && live > 48 << 20)
    harness.expectSound()
  }

  @Test("those pages take no space from keys that must not be evicted")
  func fragmentsYield() throws {
    var harness = StoreHarness(memory: 64 << 20, eviction: .lru, partitions: Self.partitions)
    var keys = Keys()
    _ = try churn(&harness, &keys, size: 10_500)
    let charged = harness.store.trim.chargedPages << PageAllocator.pageShift
    #expect(charged > 3 << 20)
    var policy = MapPolicy()
    policy.evicts = false
    harness.store.setPolicies([(Array("kept".utf8), policy)])
    keys.map = "kept"
    let value = [UInt8](repeating: 1, count: 100_000)
    for _ in 0..<(61 << 20) / value.count { _ = try harness.put(keys.next(), value, map: keys.map) }
    harness.expectSound()
  }

  @Test("growing logs and tables leave few holes", arguments: [100, 300, 1000, 3000])
  func holes(size: Int) throws {
    var harness = StoreHarness(memory: 1 << 30, partitions: Self.partitions, space: 1 << 30)
    var keys = Keys()
    let value = [UInt8](repeating: 1, count: size)
    for _ in 0..<min(64_000, 20_000_000 / size) { _ = try harness.put(keys.next(), value) }
    var end = 0
    for id in 1..<Int(harness.store.segmentCount) {
      end = max(end, harness.store.segments[id].page + Int(harness.store.segments[id].pages))
    }
    let used = harness.store.countedPages
    #expect(end < used + used / 16)
  }

  /// A store that is filled with keys, and now and then a copy of it.
  private struct Filled: ~Copyable {
    var random = TestRandom(seed: 7)
    var harness = StoreHarness(memory: memory, partitions: partitions, space: 4 * memory)
    var copy = StoreHarness(memory: memory, partitions: partitions, space: 4 * memory)
    var names: [String] = []
    var sizes: [Int] = []
    /// Writes that the copy has and of which it hasn't said so yet.
    var underWay: [Revision] = []
    let isReplicated: Bool
    let map: String
    /// A search for something to clean isn't repeated at once.
    var time: UInt64 = 1000

    init(isReplicated: Bool, map: String) {
      self.isReplicated = isReplicated
      self.map = map
      guard isReplicated else { return }
      for partition in partitions {
        harness.store.setReplicated(PartitionID(UInt16(partition)), isPassive: false)
        copy.store.setReplicated(PartitionID(UInt16(partition)), isPassive: true)
      }
    }

    /// Gives a key another value, here and at the copy.
    mutating func write(_ index: Int) throws {
      if index % 16 == 0 { time += 1 }
      _ = try harness.put(names[index], bytes(sizes[index], index), map: map, time: time)
      guard isReplicated, let record = harness.record(names[index], map: map) else { return }
      let id = PartitionID(hash: record.hash)
      copy.store.commit(id, upTo: Offset(harness.store.partition(id).pointee.committed))
      try copy.store.append(record, to: id, time: time)
      underWay.append(Revision(partition: id, epoch: record.epoch, offset: record.offset))
      if underWay.count > 16 { commit(underWay.removeFirst()) }
    }

    /// A majority has a record, and the copy is told so at once if it replaced much.
    private mutating func commit(_ revision: Revision) {
      guard harness.store.commit(revision.partition, upTo: revision.offset) else { return }
      copy.store.commit(revision.partition, upTo: revision.offset)
    }

    mutating func maintain() {
      _ = harness.store.maintain(now: time, budget: 64 << 10)
      _ = copy.store.maintain(now: time, budget: 64 << 10)
    }
  }

  @Test(
    "three quarters of a store, and of its copy, may be alive while values are replaced",
    arguments: Values.allCases, [(false, ""), (true, ""), (false, "map"), (true, "map")])
  func overwriting(values: Values, form: (isReplicated: Bool, map: String)) throws {
    var filled = Filled(isReplicated: form.isReplicated, map: form.map)
    var keys = Keys(map: form.map)
    while filled.harness.store.liveBytes + 8 * filled.harness.store.count < Self.memory * 3 / 4 {
      filled.sizes.append(values.size(&filled.random, filled.names.count))
      filled.names.append(keys.next())
      try filled.write(filled.names.count - 1)
      filled.maintain()
    }
    var written = 0
    while written < Self.memory {
      let index = filled.random.below(filled.names.count / values.replaced) * values.replaced
      try filled.write(index)
      written += filled.sizes[index] + 40
      if filled.random.chance(8) { filled.maintain() }
    }
    filled.harness.expectSound()
    filled.copy.expectSound()
    #expect(filled.harness.store.count == filled.names.count)
  }

  @Test("a small value behind a large one doesn't keep the memory of that one")
  func behindLarge() throws {
    var harness = StoreHarness(memory: 16 << 20, partitions: Self.partitions, space: 64 << 20)
    var keys = Keys()
    for _ in 0..<400 {
      // Both in one partition, the small one in the rest of the large one's last page.
      let large = keys.next()
      _ = try harness.put(large, bytes(100_000))
      let partition = Array(large.utf8).withUnsafeBytes { KeyRef($0).partition }
      var small = keys.next()
      while Array(small.utf8).withUnsafeBytes({ KeyRef($0).partition }) != partition { small = keys.next() }
      _ = try harness.put(small, [1])
      _ = try harness.remove(large)
    }
    harness.expectSound()
    #expect(harness.store.count == 400)
  }
}
