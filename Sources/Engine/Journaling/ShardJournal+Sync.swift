import Basics
import Journal
import Topology
import Wire

// Finds out what the disks of a partition's synced set have: to confirm synced writes, and to delete a saved copy after
// its partition has moved.
extension ShardJournal {
  /// Has `settleSyncs` return the token once a majority of the disks has everything that the partition has now.
  mutating func awaitSync(_ token: WaitToken, _ concern: WriteConcern, in id: PartitionID, _ shard: borrowing Shard) {
    let end = shard.logEnd(of: id)
    waiters.add(SyncWaiters.Waiter(token: token, end: end, concern: concern), shard.part(id))
    beginSyncing(shard)
  }

  /// Takes a member's request, or its reply. A request for the empty log stands for all that the partition has now.
  mutating func receive(
    _ end: LogEnd, of id: PartitionID, from member: MemberSlot, isRequest: Bool, _ shard: borrowing Shard
  ) {
    guard isEnabled else { return }
    if isRequest {
      // The first image may take long, and the request will be repeated.
      guard writer.marker(of: shard.part(id)) != nil else { return }
      let end = end == .empty ? shard.logEnd(of: id) : end
      requests.add(SyncRequests.Request(part: shard.part(id), member: member, end: end), now: shard.monotonic)
    } else {
      handovers.noteSynced(end, by: member, shard.part(id), shard)
      waiters.noteSynced(
        end, by: member, shard.part(id), version: shard.cluster.routes.entries[Int(id.rawValue)].version)
    }
    beginSyncing(shard)
  }

  /// Why a synced write must be refused; nil if it can be applied.
  mutating func admit(_ operation: UnsafePointer<Operation>, _ maps: borrowing MapTable, _ shard: borrowing Shard)
    -> Problem?
  {
    guard permitsSync else { return .syncWithoutJournal }
    guard maps.clientRequiresSync(operation) else { return nil }
    if !exchange(&hasReportedSync, with: true) { channel!.update { $0.usesSync = true } }
    return shard.journalState.isUnexpectedlyAlone ? .syncAlone : nil
  }

  mutating func beginSyncing(_ shard: borrowing Shard) {
    if !exchange(&isSyncing, with: true) { nextRetry = shard.monotonic + Self.interval }
  }

  /// Starts to wait for the successors of saved copies. A node that leaves keeps them, in case it returns.
  mutating func requestReleases(of held: PartitionSet, _ shard: borrowing Shard) {
    guard !shard.cluster.isLeaving, !shard.cluster.isRestoring else { return }
    for part in 0..<shard.partitions.count where writer.marker(of: part) == nil && !waiters.waiting.contains(part) {
      guard held.contains(part + shard.partitions.lowerBound), Self.isSurplus(part, shard) else { continue }
      waiters.add(SyncWaiters.Waiter(token: .none, end: .empty), part)
      beginSyncing(shard)
    }
  }

  /// A copy that the node is about to get again stays until its new image replaces it.
  private static func isSurplus(_ part: Int, _ shard: borrowing Shard) -> Bool {
    shard.replicas![part].isSurplus && shard.continuesWithoutJournal(shard.partition(part))
  }

  /// Sends requests and replies. Returns the writes that enough disks have.
  ///
  /// - Parameter isWaiting: whether a token's response is still pending.
  mutating func settleSyncs(
    _ results: borrowing Dedup, _ replicator: inout Replicator, _ shard: inout Shard, isWaiting: (WaitToken) -> Bool
  ) -> [(partition: PartitionID, waiter: SyncWaiters.Waiter)] {
    if shard.monotonic >= nextRetry {
      (waiters.unasked, waiters.changed, nextRetry) = (
        waiters.waiting, waiters.waiting, shard.monotonic + Self.interval
      )
      handovers.retry(shard)
    }
    while let part = waiters.unasked.popFirst() ?? handovers.unasked.popFirst() {
      for member in shard.cluster.routes.entries[part + shard.partitions.lowerBound].synced {
        guard let end = waiters.wanted(part, from: member) ?? handovers.wanted(part, from: member) else { continue }
        send(SyncRequests.Request(part: part, member: member, end: end), isRequest: true, &replicator, &shard)
      }
    }
    for reply in answerRequests(results, &shard) { send(reply, isRequest: false, &replicator, &shard) }
    var synced: [(partition: PartitionID, waiter: SyncWaiters.Waiter)] = []
    while let part = waiters.changed.popFirst() { settle(part, into: &synced, shard, isWaiting) }
    if let changes: [DiskSet.Change] = handovers.takeRequests(shard) {
      channel!.update { [index = shard.index] in $0.lanes[index].diskChanges = changes }
    }
    isSyncing = requests.hasPending || requests.hasReplies || !waiters.waiting.isEmpty || !handovers.waiting.isEmpty
    return synced
  }

  private mutating func send(
    _ message: SyncRequests.Request, isRequest: Bool, _ replicator: inout Replicator, _ shard: inout Shard
  ) {
    let id = shard.partition(message.part)
    guard message.member != shard.journalState.slot else {
      return receive(message.end, of: id, from: message.member, isRequest: isRequest, shard)
    }
    replicator.send(isRequest ? .confirm : .confirmed, synced: message.end, of: id, to: message.member, &shard)
  }

  /// Submits the partitions that were asked for, and returns the replies whose batches are synced.
  private mutating func answerRequests(_ results: borrowing Dedup, _ shard: inout Shard) -> [SyncRequests.Request] {
    guard requests.hasPending || requests.hasReplies else { return [] }
    let (index, now) = (shard.index, shard.monotonic)
    var (submitted, synced, free): (UInt64, UInt64, Int) = (0, 0, 0)
    var limit: SpaceLimit?
    channel!.update { queue in
      (queue.lanes[index].isWaiting, limit) = (true, queue.spaceLimit)
      guard queue.status.hasManifest || queue.status.promise != nil, !queue.lanes[index].hasLostImages else { return }
      (submitted, synced) = (queue.lanes[index].submitted, queue.lanes[index].synced)
      free = min(queue.freeCapacity, 16 * Self.slice)
    }
    writer.limit = limit
    if requests.hasPending, free > 0, !writer.owesCheckpoint || shard.isShuttingDown {
      let hasNew = requests.prepareReplies(batch: submitted + 1, now: now) { part in
        if writer.batch.bytes.count < free { _ = writer.visit(part, budget: free, results, &shard) }
        return writer.marker(of: part)
      }
      var batch = exchange(&writer.batch, with: JournalQueue.Batch())
      if hasNew || !batch.bytes.isEmpty {
        let keys: Int = shard.store.count
        channel!.update { queue in
          queue.submit(&batch, shard: index, now: now)
          (queue.lanes[index].isWaiting, queue.lanes[index].keys) = (true, keys)
          queue.expedite()
        }
      }
      writer.batch = batch
    }
    return requests.takeReplies(synced: synced)
  }

  private mutating func settle(
    _ part: Int, into synced: inout [(partition: PartitionID, waiter: SyncWaiters.Waiter)], _ shard: borrowing Shard,
    _ isWaiting: (WaitToken) -> Bool
  ) {
    let id = shard.partition(part)
    let entry = shard.cluster.routes.entries[Int(id.rawValue)]
    let majority = WriteConcern.majority.nodes(copies: max(Int(entry.replicationFactor), entry.synced.count))
    let set: DiskSet? = shard.journalState.disks?[Int(id.rawValue)]
    let (next, areSettingsDurable): (SlotList?, Bool) = (
      handovers.nextSet(of: part), shard.journalState.disks?.areSettingsDurable == true
    )
    let needsOneCopy: Bool = shard.configuration.journalBug.is(.syncsOneCopy)
    func isQuorum(_ disks: SlotList) -> Bool {
      guard let set, !needsOneCopy else { return disks.count >= (needsOneCopy ? 1 : majority) }
      return areSettingsDurable && set.isQuorum(disks.contains) && next?.hasMajority(disks.contains) != false
    }
    var isReleased = false
    waiters.settle(part, entry) { waiter, disks in
      guard waiter.token != .none else {
        guard Self.isSurplus(part, shard) else { return true }
        let journals = entry.synced.count { shard.cluster.routes.members[Int($0)]?.journal != NodeID.none }
        isReleased = disks.count >= (journals < entry.synced.count ? min(journals, majority) : majority)
        return isReleased
      }
      guard isWaiting(waiter.token) else { return true }
      guard isQuorum(disks) else { return false }
      synced.append((id, waiter))
      return true
    }
    if isReleased { EntryHeader(.release, partition: Int(id.rawValue)).append(to: &writer.batch.bytes) }
  }
}

extension Problem {
  static var syncAlone: Problem {
    Problem(
      .unavailable, "Not applied: sync needs a second node, since --expect is above 1. Start one, or run kvd recover.")
  }
  package static var syncWithoutJournal: Problem {
    Problem(.conflict, "Not applied: sync needs --data-dir on every node.")
  }
}
