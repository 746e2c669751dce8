import Testing

@testable import Server

@Suite struct ConnectionPlanTests {
  private func counts(threads: Int, weight: Int, from first: UInt32 = 0) -> [Int] {
    let plan = ConnectionPlan(shards: 2, threads: threads, shardWeight: weight)
    return (UInt32(0)..<840).reduce(into: Array(repeating: 0, count: 8)) { $0[plan.core(for: first &+ $1)] += 1 }
  }

  @Test("the shards serve all connections while no other core has a thread", arguments: [1, 2])
  func compact(threads: Int) { #expect(counts(threads: threads, weight: 0) == [420, 420, 0, 0, 0, 0, 0, 0]) }

  @Test("two threads get equally many connections, although one of them has two shards")
  func fewerThreadsThanShards() {
    let plan = ConnectionPlan(shards: 3, threads: 2, shardWeight: 0)
    #expect((UInt32(0)..<600).count { plan.core(for: $0) % 2 == 0 } == 300)
  }

  @Test("connections are spread over the running threads by weight", arguments: [0, 12345, UInt32.max - 400])
  func spread(first: UInt32) {
    for (threads, weight, shard, other) in [(8, 0, 0, 140), (8, 32, 60, 120), (8, 64, 105, 105), (4, 32, 140, 280)] {
      let expected = (0..<8).map { $0 < 2 ? shard : $0 < threads ? other : 0 }
      let found = counts(threads: threads, weight: weight, from: first)
      #expect(zip(found, expected).allSatisfy { abs($0 - $1) <= $1 / 20 }, "\(found)")
    }
  }

  /// The weight after a second, if storage and connections take these percentages of a processor.
  private func balanced(storage: Int, connections: Int, from weight: Int) -> Int {
    var (balancer, plan) = (ShardBalancer(), ConnectionPlan(shards: 2, threads: 8, shardWeight: weight))
    var times = [UInt64](repeating: 0, count: 8)
    for step in UInt64(0)...10 {
      plan.shardWeight = balancer.review(plan, threadTimes: times, now: step * 100_000_000)
      for (core, count) in counts(threads: 8, weight: plan.shardWeight).enumerated() {
        times[core] += UInt64(connections * count * 1_000_000 / 840 + (core < 2 ? storage * 500_000 : 0))
      }
    }
    return plan.shardWeight
  }

  @Test("the shards get as many connections as their other work leaves room for", arguments: [0, 64])
  func balance(start: Int) {
    #expect(balanced(storage: 180, connections: 300, from: start) == 0)
    #expect((29...35).contains(balanced(storage: 100, connections: 700, from: start)))
    #expect(balanced(storage: 2, connections: 10, from: start) == start)
  }

  @Test("a lasting difference of 2 % changes the weight, and an alternating one does not")
  func smallDifference() {
    func weight(_ shardLoad: (UInt64) -> UInt64) -> Int {
      var (balancer, plan) = (ShardBalancer(), ConnectionPlan(shards: 1, threads: 2, shardWeight: 32))
      var times: [UInt64] = [0, 0]
      for step in UInt64(0)...10 {
        plan.shardWeight = balancer.review(plan, threadTimes: times, now: step * 100_000_000)
        times = [times[0] + shardLoad(step) * 500_000, times[1] + 50_000_000]
      }
      return plan.shardWeight
    }
    #expect(weight { _ in 98 } == 38)
    #expect(weight { $0 % 2 == 0 ? 98 : 102 } == 32)
  }
}
