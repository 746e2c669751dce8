import Testing
import Topology
import Wire

@testable import ClusterTestSupport
@testable import Engine
@testable import EngineTestSupport

@Suite("Ordered indexes")
struct OrderedIndexTests {
  private func partition(of name: [UInt8]) -> Int { name.reduce(7) { ($0 * 31 + Int($1)) % partitionCount } }

  @Test(
    "a tree equals a sorted array while it grows and shrinks, and returns all its pages", arguments: [0, 1, 200, 5000])
  func sortedArray(padding: Int) throws {
    var random = TestRandom(seed: UInt64(padding))
    var harness = StoreHarness(memory: 64 << 20)
    let (tree, steps) = (KeyTree(), padding < 100 ? 4000 : 300)
    func name() -> [UInt8] {
      let short = (0...random.below(12)).map { _ in [UInt8(0), 1, 97, 255][random.below(4)] }
      return short.prefix(2) + [UInt8](repeating: 97, count: random.below(3) * padding) + short.dropFirst(2)
    }
    var model: Set<[UInt8]> = []
    var sorted: [[UInt8]] = []
    for round in 0..<10 {
      for _ in 0..<(round < 4 ? steps : steps / 50) {
        let new = name()
        model.insert(new)
        try new.withUnsafeBytes { try tree.insert($0, partition: partition(of: new), &harness.store) }
      }
      for old in round == 9 ? Array(model) : sorted.filter({ _ in random.below(10) < round + 1 }) + [name()] {
        model.remove(old)
        old.withUnsafeBytes { tree.remove($0, partition: partition(of: old), &harness.store) }
      }
      sorted = model.sorted { $0.lexicographicallyPrecedes($1) }
      for query in 0..<8 {
        let prefix = Array(name().prefix(query % 3))
        let (above, below) = (query % 4 < 2 ? nil : name(), query < 4 ? nil : name())
        let expected = sorted.filter {
          $0.starts(with: prefix) && above?.lexicographicallyPrecedes($0) != false
            && below.map($0.lexicographicallyPrecedes) != false
        }
        let ranks = tree.ranks(prefix: prefix, above: above, below: below)
        var found: [[UInt8]] = []
        tree.forEach(in: ranks, isReversed: query % 2 == 1) { name, _ in
          found.append(Array(name))
          return true
        }
        let isEqual = found == (query % 2 == 1 ? expected.reversed() : expected)
        #expect(isEqual, "round \(round), query \(query)")
        let some = PartitionSet((0..<partitionCount).filter { _ in random.below(3) == 0 })
        let count = expected.count { some.contains(partition(of: $0)) }
        #expect(tree.count(ranks, in: some) == count)
      }
    }
    let pages = harness.store.ordered.pages
    #expect(pages == 0)
  }

  @Test("positions sort like their numbers")
  func numbers() {
    let texts = [
      "-1e300", "-9223372036854775808", "-9223372036854775807", "-0.5", "0", "1e-300", "9007199254740992",
      "9007199254740993", "9223372036854775807", "1e19",
    ]
    func position(_ text: String, _ order: KeyOrder) -> [UInt8] {
      order.position(Array(text.utf8).withUnsafeBytes { ListingNumber($0)! }, key: [])
    }
    for (low, high) in zip(texts, texts.dropFirst()) {
      #expect(position(low, .ascendingNumber).lexicographicallyPrecedes(position(high, .ascendingNumber)))
      #expect(position(high, .descendingNumber).lexicographicallyPrecedes(position(low, .descendingNumber)))
    }
    #expect(position("-0.0", .ascendingNumber) == position("0", .ascendingNumber))
  }

  private func size(_ order: KeyOrder, _ harness: inout StoreHarness) -> Int? {
    let state = Array("m".utf8).withUnsafeBytes {
      harness.store.orderedIndex(of: $0, order, covering: .all, mayBuild: true, now: 1000)
    }
    return if case .ready(let tree) = state { tree.count } else { nil }
  }

  @Test(
    "indexes follow writes, expiry, rollbacks and resets, also while they are built",
    arguments: [KeyOrder.hash, .key, .descendingNumber])
  func followsTables(order: KeyOrder) throws {
    var random = TestRandom(seed: UInt64(order.rawValue))
    var harness = StoreHarness(memory: 64 << 20)
    let ids = (0..<partitionCount).map { PartitionID(UInt16($0)) }
    for key in 0..<3000 { _ = try harness.put("k\(key)", [48], map: "m") }
    for id in ids { harness.store.setReplicated(id, isPassive: false) }
    for round: UInt64 in 0..<30 {
      _ = size(order, &harness)
      for _ in 0..<100 {
        _ = try harness.remove("k\(random.below(4000))", map: "m")
        let expiry = random.below(5) == 0 ? 1002 + round : 0
        _ = try harness.put("k\(random.below(4000))", Array("\(random.below(50))".utf8), map: "m", expiry: expiry)
      }
      for id in ids {
        switch random.below(200) {
        case 0:
          harness.store.reset(id)
          harness.store.setTombstoneFloor(Offset(1), of: id)
        case ..<40: _ = harness.store.truncate(id, behind: Offset(harness.store.committedOffset(of: id))) { _ in }
        default: harness.store.commit(id, upTo: harness.store.nextOffset(of: id).previous)
        }
      }
      _ = harness.store.maintain(now: 1000 + round, budget: 100_000)
      let fault = harness.store.checkOrderedIndexes()
      #expect(fault == nil)
    }
    harness.settle()
    let (indexed, stored) = (size(order, &harness), harness.store.count)
    #expect(indexed == stored)
    harness.expectSound()
    harness.settle(now: 4_000_000)
    let pages = harness.store.ordered.pages
    #expect(pages == 0, "an unused index is freed")
  }

  @Test("an index gives its memory up for data")
  func yields() {
    let capacities = [false, true].map { isIndexed in
      var random = TestRandom(seed: 1)
      var harness = StoreHarness(memory: 8 << 20)
      if isIndexed { _ = size(.key, &harness) }
      while (try? harness.put("\(random.below(1 << 60))-\(random.below(1 << 60))", bytes(40), map: "m")) != nil {}
      harness.expectSound()
      return harness.store.count
    }
    #expect(capacities[1] > capacities[0] * 98 / 100)
  }
}
