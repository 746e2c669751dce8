import Testing

@testable import ClusterTestSupport
@testable import Engine

/// A budget that another core may take from between a look and a claim.
private final class TestBudget: MemoryBudget, @unchecked Sendable {
  var unclaimed: Int

  init(_ pages: Int) { unclaimed = pages }

  func claim(_ pages: Int) -> Int {
    unclaimed -= pages
    return unclaimed
  }
}

/// How cores divide the memory of a node.
@Suite struct MemoryQuotaTests {
  private static let share = 1 << 16
  private let budget = TestBudget(4 * share)

  private func quotas(ceiling: Int = 4 * share) -> [MemoryQuota] {
    let shift = PageAllocator.pageShift
    return Array(
      repeating: MemoryQuota(budget, cores: 4, share: Self.share << shift, ceiling: ceiling << shift), count: 4)
  }

  @Test("cores that use the same have an equal share", arguments: [0, 1024, 60_032])
  func balanced(used: Int) {
    var quotas = quotas()
    for _ in 0..<2 { for core in 0..<4 { quotas[core].update(used: used, resident: used) } }
    #expect(quotas.allSatisfy { $0.limit == Self.share && $0.margin(using: used) == 0 })
  }

  @Test("freed pages stay claimed while they are resident")
  func resident() {
    var quota = quotas()[0]
    quota.update(used: 3 * Self.share + 40_960, resident: 4 * Self.share)
    quota.update(used: 1024, resident: 4 * Self.share)
    #expect(budget.unclaimed == Self.share - 40_960 && quota.isHoarding(using: 1024))
    quota.update(used: 1024, resident: 2048)
    #expect(budget.unclaimed == 4 * Self.share - 2048 && !quota.isHoarding(using: 1024))
  }

  @Test("in a full node, a nearly empty core keeps less freed memory than a full one", arguments: [1024, share])
  func hoarding(used: Int) {
    var quotas = quotas()
    quotas[0].update(used: used + Self.share / 10, resident: used + Self.share / 10)
    quotas[1].update(used: budget.unclaimed, resident: budget.unclaimed)
    quotas[0].update(used: used, resident: used + Self.share / 10)
    #expect(quotas[0].isHoarding(using: used) == (used == 1024))
  }

  @Test("of two cores that want the same pages at once, only one gets them")
  func race() {
    var quotas = quotas()
    for core in 0..<2 { quotas[core].extend(to: 3 * Self.share, leaving: 128) }
    #expect(quotas[0].limit > 3 * Self.share && quotas[1].limit < Self.share)
    #expect(budget.unclaimed == Self.share)
  }

  @Test("a core stays within its address range")
  func ceiling() {
    var quota = quotas(ceiling: 2 * Self.share)[0]
    quota.extend(to: 2 * Self.share + 1, leaving: 0)
    #expect(quota.limit == Self.share)
    quota.update(used: 2 * Self.share - 128, resident: 2 * Self.share)
    #expect(quota.limit == 2 * Self.share)
  }

  @Test("the limits that cores read at one moment never exceed the memory", arguments: 1...20 as ClosedRange<UInt64>)
  func withinMemory(seed: UInt64) {
    var (quotas, used, random) = (quotas(), [0, 0, 0, 0], TestRandom(seed: seed))
    for _ in 0..<500 {
      let core = min(random.below(4), random.below(4))
      let wanted = max(0, used[core] + random.below(Self.share / 2) - Self.share / 6)
      quotas[core].update(used: used[core], resident: used[core])
      quotas[core].extend(to: wanted, leaving: 128)
      if wanted + 128 <= quotas[core].limit || wanted < used[core] { used[core] = wanted }
      for _ in 0..<2 { for each in 0..<4 { quotas[each].update(used: used[each], resident: used[each]) } }
      #expect(quotas.map(\.limit).reduce(0, +) <= 4 * Self.share)
      #expect((0..<4).allSatisfy { used[$0] <= quotas[$0].limit })
    }
    #expect(used.reduce(0, +) > 2 * Self.share)
  }
}
