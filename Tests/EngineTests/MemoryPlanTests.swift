import Basics
import Testing

@testable import Engine

@Suite struct MemoryPlanTests {
  @Test("every shard has room for its share", arguments: [1, 2, 3, 8, 32, 256], [4 << 30, 64 << 30, 256 << 30])
  func zones(cores: Int, memory: Int) {
    let layout = CoreLayout(cores: cores)
    let plan = MemoryPlan(memory: memory, layout)
    #expect(plan.count <= 512 << 30)
    #expect((0..<layout.shards).allSatisfy { plan.records($0).count > memory / layout.shards })
    #expect((0..<cores).allSatisfy { plan.extents($0).count >= 2 * Limits().value })
    guard memory <= 64 << 30 else { return }
    #expect((0..<layout.shards).allSatisfy { plan.extents($0).count >= 2 * memory / layout.shards })
    #expect(layout.httpCores.reduce(0) { $0 + plan.extents($1).count } >= 2 * memory)
  }

  @Test("a third of the cores are shards, which accept HTTP connections only if there are few others")
  func layouts() {
    let layouts = [1, 2, 4, 5, 6, 7, 8, 16, 32].map { CoreLayout(cores: $0) }
    #expect(layouts.map(\.shards) == [1, 2, 2, 2, 2, 2, 3, 5, 11])
    #expect(layouts.map(\.httpCores.lowerBound) == [0, 0, 0, 0, 2, 2, 3, 5, 11])
  }

  @Test("a node's total limits do not depend on the number of shards", arguments: [1, 2, 8])
  func limits(shards: Int) {
    let limits = CoreLayout(cores: 8, shards: shards).limits(of: 0, Limits())
    #expect(limits.catchUpRate * shards == Limits().catchUpRate * 8)
    #expect(limits.waitingAnswers * shards == Limits().waitingAnswers * 8)
  }
}
