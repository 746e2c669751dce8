import Basics
import Topology
import Wire

// SYNC log lines, which report that a node has received its copies.

extension Replicator {
  /// Records that this node joined a partition's synced set, and which owner sent the data. If this node is now the
  /// owner, that is the previous owner: a slow node may learn of both changes at once.
  mutating func noteSync(
    _ entry: PartitionEntry, before: PartitionEntry, _ partition: Int, own: MemberSlot?, _ shard: inout Shard
  ) {
    guard let own, let owner = entry.owner == own ? before.owner : entry.owner, owner != own, entry.isActive,
      before.isActive, entry.synced.contains(own), !before.synced.contains(own)
    else { return }
    let id = PartitionID(UInt16(partition))
    let index: Int
    if let known = state.syncNews.firstIndex(where: { $0.owner == owner }) {
      index = known
    } else {
      index = state.syncNews.count
      state.syncNews.append(SyncNews(owner: owner))
    }
    state.syncNews[index].partitions += 1
    state.syncNews[index].records += shard.store.count(of: id)
    state.syncNews[index].bytes += shard.store.liveBytes(of: id)
    if state.syncSince == 0 { state.syncSince = shard.monotonic }
  }

  /// Logs what was received, one line per owner: when nothing is missing, and every few seconds until then. This limits
  /// the output to one line per member per interval.
  mutating func reportSync(_ shard: inout Shard) {
    guard !state.syncNews.isEmpty, let own = state.slot else { return }
    let missing = shard.partitions.count {
      let entry = state[$0 - shard.partitions.lowerBound].entry
      return entry.replicas.contains(own) && !entry.synced.contains(own)
    }
    guard missing == 0 || shard.monotonic >= state.syncSince + ReplicationState.syncInterval else { return }
    for progress in state.syncNews where shard.logLevel <= .notice {
      logSync(progress, missing: missing, &shard)
    }
    state.syncNews.removeAll(keepingCapacity: true)
    state.syncSince = 0
  }

  private mutating func logSync(_ progress: SyncNews, missing: Int, _ shard: inout Shard) {
    let members = shard.cluster.view?.topology?.members ?? []
    let owner = Int(progress.owner) < members.count ? members[Int(progress.owner)] : nil
    let (node, core) = (shard.configuration.name, shard.index)
    shard.log(.notice, "received copies", type: "SYNC") {
      $0.add("from", owner?.label ?? "?")
      $0.add("node", node)
      $0.add("core", core)
      $0.add("partitions", progress.partitions)
      $0.add("records", progress.records)
      $0.add("bytes", progress.bytes)
      $0.add("missing", missing)
    }
  }
}
