import Basics
import Topology
import Wire

extension OperationState {
  /// Treats a page as a read of each of its partitions, and counts those that have to wait for their copies.
  mutating func confirm(
    _ page: inout RangePage, of query: RangeQuery, for requester: Requester, _ replicator: inout Replicator,
    _ shard: inout Shard
  ) {
    guard query.readLevel != .local, shard.isReplicated, page.missing.isEmpty, page.kind != .unindexed else { return }
    let (isLinearizable, now): (Bool, UInt64) = (query.readLevel == .linearizable, shard.monotonicMilliseconds)
    query.partitions.visit { number in
      let partition: PartitionID = PartitionID(UInt16(number))
      let shown: Offset = query.map.first == KeyRef.cacheMark ? .none : shard.store.nextOffset(of: partition).previous
      guard isLinearizable || !shard.store.isCommitted(shown, in: partition),
        !replicator.mayShow(shown, in: partition, needsRound: isLinearizable, &shard)
      else { return }
      let token: WaitToken = postponed.add(
        requester, .read, .listValues, partition, deadline: now + UInt64(shard.limits.writeTimeout), now: now,
        result: OperationResult(status: .ok))
      replicator.notifyReader(token, shown, in: partition, needsRound: isLinearizable, mayRepeat: false, &shard)
      page.confirmations += 1
    }
    shard.turn.budget.charge(page.confirmations * TurnBudget.pendingCost)
  }
}
