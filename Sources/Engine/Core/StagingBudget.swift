/// The memory in which cores without partitions receive large values: what the shards leave, and an allowance.
///
/// Only a shard can clean or evict to make room, and it does so when the whole value has arrived. The allowance holds
/// values until then.
final class StagingBudget: MemoryBudget {
  private let shards: any MemoryBudget
  private let allowance: Int

  init(beyond shards: any MemoryBudget, memory: Int, largestValue: Int) {
    self.shards = shards
    allowance = MemoryQuota.pages(bytes: max(memory / 10, min(memory / 2, largestValue + largestValue / 8)))
  }

  var unclaimed: Int { shards.unclaimed + allowance }

  func claim(_ pages: Int) -> Int { shards.claim(pages) + allowance }
}
