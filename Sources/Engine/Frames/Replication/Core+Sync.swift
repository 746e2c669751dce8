import Wire

// SYNC: the log lines that say that a node has received what it should hold.

extension Core {
  /// An entry made this node a member of a partition's synced set; what it holds of it came from the owner. That was
  /// the one before, if this node has become the owner since: a slow node may learn of both at once.
  mutating func noteSync(_ entry: PartitionEntry, before: PartitionEntry, _ partition: Int, own: MemberSlot?) {
    guard let own, let owner = entry.owner == own ? before.owner : entry.owner, owner != own, entry.isActive,
      before.isActive, entry.synced.contains(own), !before.synced.contains(own)
    else { return }
    let id = PartitionID(UInt16(partition))
    let place: Int
    if let known = replication.syncNews.firstIndex(where: { $0.owner == owner }) {
      place = known
    } else {
      place = replication.syncNews.count
      replication.syncNews.append(SyncNews(owner: owner))
    }
    replication.syncNews[place].partitions += 1
    replication.syncNews[place].records += shard.store.count(of: id)
    replication.syncNews[place].bytes += shard.store.liveBytes(of: id)
    if replication.syncSince == 0 { replication.syncSince = monotonic }
  }

  /// Tells what was received: one line for each owner, once nothing is missing, and every few seconds as long as
  /// something is. So there are no more lines than members in that time.
  mutating func tellSync() {
    guard !replication.syncNews.isEmpty, let own = replication.slot else { return }
    let missing = shard.partitions.count {
      let entry = replication.parts![$0 - shard.partitions.lowerBound].entry
      return entry.replicas.contains(own) && !entry.synced.contains(own)
    }
    guard missing == 0 || monotonic >= replication.syncSince + ReplicationState.syncInterval else { return }
    for news in replication.syncNews where shard.configuration.logLevel <= .notice { logSync(news, missing: missing) }
    replication.syncNews.removeAll(keepingCapacity: true)
    replication.syncSince = 0
  }

  private mutating func logSync(_ news: SyncNews, missing: Int) {
    let members = shard.cluster.view?.topology?.members ?? []
    let owner = Int(news.owner) < members.count ? members[Int(news.owner)] : nil
    var line: [UInt8] = []
    appendJSON("\"message\":\"received copies\",\"type\":\"SYNC\",\"from\":", to: &line)
    appendJSONString(owner.map(\.label) ?? "?", to: &line)
    appendJSON(",\"node\":", to: &line)
    appendJSONString(shard.configuration.name, to: &line)
    for (name, number) in [
      ("core", index), ("shard.partitions", news.partitions), ("records", news.records), ("bytes", news.bytes),
      ("missing", missing),
    ] {
      appendJSON(",", to: &line)
      appendJSONString(name, to: &line)
      appendJSON(":", to: &line)
      appendJSONInteger(Int64(number), to: &line)
    }
    let text = shard.turn.messages.copy(line)
    shard.effects.append(.log(.notice, text.baseAddress!, count: text.count))
  }
}
