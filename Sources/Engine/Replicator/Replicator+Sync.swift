import Wire

// SYNC: the log lines that say that a node has received what it should hold.

extension Replicator {
  /// An entry made this node a member of a partition's synced set; what it holds of it came from the owner. That was
  /// the one before, if this node has become the owner since: a slow node may learn of both at once.
  mutating func noteSync(
    _ entry: PartitionEntry, before: PartitionEntry, _ partition: Int, own: MemberSlot?, _ shard: inout Shard
  ) {
    guard let own, let owner = entry.owner == own ? before.owner : entry.owner, owner != own, entry.isActive,
      before.isActive, entry.synced.contains(own), !before.synced.contains(own)
    else { return }
    let id = PartitionID(UInt16(partition))
    let place: Int
    if let known = state.syncNews.firstIndex(where: { $0.owner == owner }) {
      place = known
    } else {
      place = state.syncNews.count
      state.syncNews.append(SyncNews(owner: owner))
    }
    state.syncNews[place].partitions += 1
    state.syncNews[place].records += shard.store.count(of: id)
    state.syncNews[place].bytes += shard.store.liveBytes(of: id)
    if state.syncSince == 0 { state.syncSince = shard.monotonic }
  }

  /// Tells what was received: one line for each owner, once nothing is missing, and every few seconds as long as
  /// something is. So there are no more lines than members in that time.
  mutating func tellSync(_ shard: inout Shard) {
    guard !state.syncNews.isEmpty, let own = state.slot else { return }
    let missing = shard.partitions.count {
      let entry = state[$0 - shard.partitions.lowerBound].entry
      return entry.replicas.contains(own) && !entry.synced.contains(own)
    }
    guard missing == 0 || shard.monotonic >= state.syncSince + ReplicationState.syncInterval else { return }
    for news in state.syncNews where shard.configuration.logLevel <= .notice { logSync(news, missing: missing, &shard) }
    state.syncNews.removeAll(keepingCapacity: true)
    state.syncSince = 0
  }

  private mutating func logSync(_ news: SyncNews, missing: Int, _ shard: inout Shard) {
    let members = shard.cluster.view?.topology?.members ?? []
    let owner = Int(news.owner) < members.count ? members[Int(news.owner)] : nil
    let (node, core) = (shard.configuration.name, shard.index)
    shard.log(.notice, "received copies", type: "SYNC") {
      $0.add("from", owner?.label ?? "?")
      $0.add("node", node)
      $0.add("core", core)
      $0.add("partitions", news.partitions)
      $0.add("records", news.records)
      $0.add("bytes", news.bytes)
      $0.add("missing", missing)
    }
  }
}
