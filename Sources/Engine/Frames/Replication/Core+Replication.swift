import Wire

// Replication at work in a core: what the topology, time and the core's own writes ask of its partitions. What comes
// from other nodes is in `Core+ReplicationIn`, what goes to them in `Core+ReplicationOut`.
extension Core {
  // MARK: The topology

  /// Takes the newest topology, of which the entries of these partitions, or the members, are other than they were. A
  /// node that is and was alone replicates nothing, and pays nothing for it.
  mutating func replicate(by topology: Topology, as slot: MemberSlot?, _ changed: [Int]) {
    // A node that is alone needs replication only to answer a fence, as when a restore raises the epochs.
    let isFenced = changed.contains { !topology.partitions[$0].isActive && !topology.partitions[$0].synced.isEmpty }
    guard shard.isReplicated || topology.memberCount > 1 || isFenced else {
      return beginEpochs(topology, changed)
    }
    let isNew = !shard.isReplicated
    if isNew { beginReplication() }
    replication.slot = slot
    replication.copies = Int(topology.copies)
    let members = topology.members
    let isActive = members.map { $0?.state == .active }
    let factor = UInt8(clamping: max(1, min(Int(topology.copies), isActive.count { $0 })))
    let mayHandOver = replication.around.mayHandOver
    replication.around = Surroundings(
      replicas: [], replicationFactor: factor, isUp: members.map { $0 != nil && $0!.state != .down },
      isActive: isActive)
    replication.around.mayHandOver = mayHandOver
    replication.updatePeers(members, own: slot, partCount: shard.partitions.count, now: monotonic)
    for partition in isNew ? Array(shard.partitions) : changed where shard.partitions.contains(partition) {
      adopt(topology.partitions[partition], partition, slot)
    }
    handOverMore()
    tellSync()
    replication.hasLinkNews = true
    replication.nextTick = min(replication.nextTick, monotonic + ReplicationState.tick)
    if isNew || replication.hasOtherOwners {
      resetFeed()
      moveJobs()
    }
    replication.hasOtherOwners = false
  }

  /// A node that is alone writes in the epoch that each partition has before its first record, whatever comes later: so
  /// its log is of one epoch.
  private mutating func beginEpochs(_ topology: Topology, _ changed: [Int]) {
    for partition in changed where shard.partitions.contains(partition) {
      let id = PartitionID(UInt16(partition))
      guard shard.store.nextOffset(of: id).previous == .none else { continue }
      shard.store.setEpoch(max(shard.store.epoch(of: id), topology.partitions[partition].epoch), of: id)
    }
  }

  private mutating func beginReplication() {
    replication.begin(shard.partitions.count)
    shard.replicas = UnsafePointer(replication.parts)
    for partition in shard.partitions {
      let id = PartitionID(UInt16(partition))
      let last = shard.store.nextOffset(of: id).previous
      replication.parts![partition - shard.partitions.lowerBound].replica.begin(shard.store.epoch(of: id), upTo: last)
      #if DEBUG
        replication.parts![partition - shard.partitions.lowerBound].mutation = shard.configuration.mutation
      #endif
    }
  }

  private mutating func adopt(_ entry: PartitionEntry, _ partition: Int, _ slot: MemberSlot?) {
    let part = partition - shard.partitions.lowerBound
    let id = PartitionID(UInt16(partition))
    var deposed: [UInt64] = []
    replication.around.turn(to: entry.replicas)
    let epoch = replication.parts![part].entry.epoch
    let wasOwner = replication.parts![part].isOwner
    noteOwnRecords(part)
    noteSync(entry, before: replication.parts![part].entry, partition, own: slot)
    let change = replication.parts![part].adopt(entry, slot: slot, replication.around, now: monotonic) {
      deposed.append($0)
    }
    if change.resetsLog {
      shard.store.reset(id)
    }
    if replication.parts![part].isOwner != wasOwner || entry.epoch > epoch {
      replication.hasOtherOwners = true
      // No commit will wake them here any more: they are routed again.
      operations.held.wake(id)
    }
    if entry.epoch > epoch && keyspace.maps.hasCaches { replication.caches.leftovers.append(part) }
    if change.becameOwner { replication.caches.quietUntil[part] = monotonic + UInt64(limits.cacheLease) * 1_000_000 }
    // Its followers are told all that is remembered, as streams begin.
    if change.becameOwner { replication.untold[part] = .max }
    if change.becameOwner { shard.store.setEpoch(max(shard.store.epoch(of: id), entry.epoch), of: id) }
    updatePassive(part)
    for token in deposed { concernFailed(WaitToken(rawValue: token), .ownerDeposed) }
    if replication.parts![part].leads { replication.connectFollowers(part, now: monotonic) }
    replication.touch(part)
    updatePartitionRequest(part)
  }

  /// An owner that is about to lose the partition has appended records since it spoke last: removals of what expired,
  /// cached values. A log that ends behind what its replica believes would take others at the wrong places.
  @inline(__always)
  mutating func noteOwnRecords(_ part: Int) {
    guard replication.parts![part].leads else { return }
    let id = shard.partition(part)
    replication.parts![part].appended(upTo: shard.store.nextOffset(of: id).previous)
  }

  // MARK: Connections

  /// Whether a member's link is up and the number of its connection, if that isn't what owners were told.
  func linkNews(_ slot: Int) -> (isUp: Bool, session: UInt64)? {
    guard let peer = replication.peers[slot] else { return nil }
    let link = slot < shard.cluster.routes.linkOfSlot.count ? shard.cluster.routes.linkOfSlot[slot] : -1
    let isUp = link >= 0 && links[link].pointee.state == .up && links[link].pointee.node == peer.pointee.node
    let session = isUp ? links[link].pointee.session : peer.pointee.session
    return isUp != peer.pointee.isConnected || session != peer.pointee.session ? (isUp, session) : nil
  }

  /// Tells owners which links came up or were lost since they were told.
  @inline(never)
  mutating func noteLinks() {
    replication.hasLinkNews = false
    for slot in replication.peers.indices {
      guard let peer = replication.peers[slot], let (isUp, session) = linkNews(slot) else { continue }
      peer.pointee.pace.reset()
      if peer.pointee.isConnected {
        peer.pointee.writer.pointee.removeAll()
        for part in 0..<shard.partitions.count where replication.parts![part].leads {
          replication.parts![part].owner!.disconnected(MemberSlot(slot), now: monotonic)
          replication.touch(part)
        }
      }
      peer.pointee.isConnected = isUp
      peer.pointee.session = session
      guard isUp else { continue }
      for part in 0..<shard.partitions.count {
        replication.parts![part].owner?.connected(MemberSlot(slot), now: monotonic)
        replication.touch(part)
      }
    }
  }

  // MARK: Writes

  /// Why a write of this concern isn't applied now; nil if it is.
  mutating func refusal(of concern: WriteConcern, in partition: PartitionID) -> Problem? {
    guard shard.cluster.hasLease else { return shard.noLease }
    let part = shard.part(partition)
    guard let owner = replication.parts![part].owner, owner.isActive else {
      return shard.cluster.isStalled(partition) ? .stalled : .fenced
    }
    if owner.successor != nil { return .fenced }
    // A majority or all copies that are in force must be there now. A number may be waited for as long as so many are
    // configured.
    let isNumber = concern != .majority && concern != .all
    if isNumber ? concern.nodes(copies: 0) > max(replication.copies, owner.synced.count) : !owner.canReach(concern) {
      return isNumber ? .concernUnreachable : concern == .all ? .notAllInStep : .notInStep
    }
    // Of those who wait some may have gone: they leave the list in their turn.
    let isFull = shard.store.uncommitted(partition) >= limits.uncommitted || owner.waiters.count >= limits.uncommitted
    return isFull ? .overloaded : nil
  }

  /// Whether a plain put may be done now. If not, `problem(of:)` says why, or finds that it may.
  @inline(__always)
  mutating func mayPut(_ operation: UnsafePointer<Operation>) -> Bool {
    let partition = operation.pointee.key.partition
    let part = shard.part(partition)
    guard shard.cluster.hasLease, replication.parts![part].leads, operations.held.isEmpty, !shard.store.isEvicting,
      shard.cluster.gate == .open || !(shard.cluster.isClosing || shard.cluster.gate == .holdsWrites && operation.pointee.isRelayed)
    else { return false }
    let owner = replication.owner(part)
    return owner.pointee.takesPuts && shard.store.uncommitted(partition) < limits.uncommitted
      && owner.pointee.waiters.count < limits.uncommitted
  }

  /// Whether a write of this concern may be answered before a majority holds it.
  func isUnsafe(_ concern: WriteConcern, _ partition: PartitionID) -> Bool {
    guard concern != .majority, let owner = replication.parts?[shard.part(partition)].owner else { return false }
    let majority = WriteConcern.majority.nodes(copies: Int(owner.replicationFactor))
    return owner.nodes(concern, factor: owner.replicationFactor) < majority
  }

  /// Whether a revision is held as the concern says.
  mutating func isHeld(_ revision: Revision, _ concern: WriteConcern) -> Bool {
    let part = shard.part(revision.partition)
    guard replication.parts![part].leads else { return false }
    let owner = replication.owner(part)
    guard revision.epoch <= owner.pointee.epoch else { return false }
    let last = shard.store.nextOffset(of: revision.partition).previous
    replication.parts![part].appended(upTo: last)
    return owner.pointee.isHeld(revision.offset, concern, last: last)
  }

  /// Has the token answered when the revision is held. Nobody awaits that if another node may answer by itself.
  mutating func notify(_ token: WaitToken, _ revision: Revision, _ concern: WriteConcern, isAwaited: Bool = true) {
    let part = shard.part(revision.partition)
    guard replication.parts![part].leads else {
      concernFailed(token, .ownerDeposed)
      return
    }
    let owner = replication.owner(part)
    owner.pointee.waiters.add(concern, revision.offset, token.rawValue)
    if isAwaited { owner.pointee.expect(revision.offset) }
    replication.touchWritten(part)
    // A new owner may know that a majority has it before any follower says so: then no acknowledgement is waited for.
    if revision.offset <= owner.pointee.committed { replication.hasNews[part] = true }
  }

  // MARK: Time

  /// Looks after followers that say nothing, and at what is to be asked for.
  mutating func tickReplication() {
    replication.nextTick = monotonic + ReplicationState.tick
    if !shard.store.isEvicting {
      if shard.store.isShort { shard.noteFull(shard.cluster.node) }
      for case let peer? in replication.peers where peer.pointee.isShort { shard.noteFull(peer.pointee.node) }
    }
    tickCaches()
    tellSync()
    dropReleasedCopies()
    if monotonic >= replication.nextReview, let own = replication.slot {
      replication.nextReview = monotonic + SurplusCopies.interval
      requestReleases(own)
    }
    var parts: [Int] = []
    swap(&parts, &replication.spareParts)
    if monotonic >= replication.nextFloor {
      replication.nextFloor = monotonic + ReplicationState.floorInterval
      replication.takeChanged(&parts)
      for part in parts { shard.updateTombstoneFloor(of: shard.partition(part)) }
      parts.removeAll(keepingCapacity: true)
    }
    replication.takeAwake(&parts)
    for position in parts.indices {
      // Much is known of each, and little of it is in the cache.
      if position + 4 < parts.count { replication.fetchOwner(parts[position + 4]) }
      if position + 2 < parts.count { replication.fetchFollowers(parts[position + 2]) }
      let part = parts[position]
      let last = replication.parts![part].replica.last
      let leads = replication.parts![part].leads
      let isSettled = !leads || replication.owner(part).pointee.isSettled(last: last)
      if !isSettled {
        replication.owner(part).pointee.retry(after: ReplicationState.patience, last: last, now: monotonic)
        replication.owner(part).pointee.askAgain()
        replication.connectFollowers(part, now: monotonic)
        tellCommitted(part, last)
        replication.touchWritten(part)
      }
      updatePartitionRequest(part)
      let partitionRequests = replication.partitionRequests[part] != nil
      let isCalm = leads ? replication.owner(part).pointee.isCalm(last: last) : !partitionRequests
      replication.looked(at: part, isSettled: isSettled && !partitionRequests, isCalm: isCalm)
    }
    parts.removeAll(keepingCapacity: true)
    swap(&parts, &replication.spareParts)
    handOverMore()
  }

  /// Whether this core has a log, keys or remembered results of one of its partitions.
  package func holdsData(of partition: Int) -> Bool {
    let id = PartitionID(UInt16(partition))
    return shard.store.nextOffset(of: id).previous > .none || shard.store.count(of: id) > 0 || keyspace.results.count(of: id) > 0
  }

  /// Asks the owners of surplus copies for permission to drop them.
  private mutating func requestReleases(_ own: MemberSlot) {
    #if DEBUG
      if shard.configuration.mutation == .keepsSurplus { return }
    #endif
    for part in 0..<shard.partitions.count {
      let copy = replication.parts! + part
      if copy.pointee.entry.synced.contains(own) {
        replication.surplus.noteSynced(part)
        continue
      }
      guard holdsData(of: part + shard.partitions.lowerBound), let ticket = replication.surplus.review(part, copy),
        let owner = copy.pointee.entry.owner, replication.isConnected(owner)
      else { continue }
      makeRoom(24, Int(owner))
      replication.peers[Int(owner)]!.pointee.writer.pointee.round(
        .confirm, shard.partition(part), copy.pointee.entry.epoch, ticket.round)
    }
  }

  /// Drops some of the copies that their owners have released.
  private mutating func dropReleasedCopies() {
    var bytes = 0
    for _ in 0..<SurplusCopies.partitionsPerTick where bytes < SurplusCopies.bytesPerTick {
      guard let part = replication.surplus.takeReleased(replication.parts!) else { return }
      let id = shard.partition(part)
      bytes += shard.store.liveBytes(of: id)
      shard.store.reset(id)
      replication.parts![part].replica.reset()
      keyspace.results.forget(id, limits: limits)
      shard.updateTombstoneFloor(of: shard.partition(part))
    }
  }

  /// Tells the followers of a partition that rests how far a majority holds its log.
  private mutating func tellCommitted(_ part: Int, _ last: Offset) {
    guard replication.owner(part).pointee.isResting(last: last) else { return }
    tellCommitted(part, upTo: last, isAwaited: true)
  }

  /// Tells followers that a majority has the last record, unless more follows that says it: it replaced so much that
  /// all partitions together had no memory for it until they rest.
  @inline(never)
  mutating func tellCommittedSoon(_ part: Int) {
    let last = replication.parts![part].replica.last
    guard replication.parts![part].owner?.committed == last else { return }
    tellCommitted(part, upTo: last, isAwaited: false)
  }

  private mutating func tellCommitted(_ part: Int, upTo last: Offset, isAwaited: Bool) {
    replication.parts![part].owner!.told = last
    let id = shard.partition(part)
    let epoch = replication.parts![part].owner!.epoch
    for follower in replication.parts![part].owner!.followers
    where follower.phase == .streaming && follower.next == last.next {
      let slot = Int(follower.slot)
      guard slot < replication.peers.count, let peer = replication.peers[slot], peer.pointee.isConnected else {
        continue
      }
      makeRoom(SectionLayout.appendCount, slot, isAwaited: isAwaited)
      peer.pointee.writer.pointee.cover(
        from: last.next, to: last, id, epoch, stream: follower.stream, committed: last, isAwaited: isAwaited)
    }
  }

  /// Asks a partition what it asks for. Once its owner hands it over, nothing may be appended any more, not even what
  /// the store does by itself: the successor must have all of the log that is handed over ★ (Slot.tla: `StopRule`).
  mutating func updatePartitionRequest(_ part: Int) {
    noteOwnRecords(part)
    replication.around.turn(to: replication.parts![part].entry.replicas)
    replication.around.mayHandOver = replication.handOvers.hasRoom
    let owner = replication.parts![part].leads ? replication.owner(part) : nil
    let wasHandingOver = owner?.pointee.successor != nil
    let change = replication.parts![part].change(replication.around, now: monotonic).map {
      PartitionRequest(
        partition: shard.partition(part), epoch: replication.parts![part].entry.epoch,
        change: $0)
    }
    if replication.partitionRequests[part] != change {
      replication.partitionRequests[part] = change
      replication.hasNewPartitionRequests = true
    }
    let isHandingOver = owner?.pointee.successor != nil
    if isHandingOver != wasHandingOver { updatePassive(part) }
    replication.handOvers.note(part, isUnderWay: isHandingOver, waits: owner?.pointee.awaitsHandOver == true)
  }

  /// Lets the store remove what expired or may be evicted where this node decides that.
  private mutating func updatePassive(_ part: Int) {
    let decides = replication.parts![part].isOwner && !replication.parts![part].isHandingOver
    shard.store.setReplicated(shard.partition(part), isPassive: !decides)
  }

  /// What this core's partitions want of the control plane, all of it; nil if that is no news. For
  /// `ControlPlane.setPartitionRequests`, together with what the other cores' want.
  package mutating func takePartitionRequests() -> [PartitionRequest]? {
    guard replication.hasNewPartitionRequests else { return nil }
    replication.hasNewPartitionRequests = false
    return replication.partitionRequests.sorted { $0.key < $1.key }.map(\.value)
  }

  /// Hands over those that waited for others.
  mutating func handOverMore() {
    while let part = replication.handOvers.next() { updatePartitionRequest(part) }
  }
}

extension Problem {
  static var notInStep: Problem { Problem(.unavailable, tooFewCopies, isTransient: true) }
  /// One of them may be down: that doesn't pass in a moment.
  static var notAllInStep: Problem { Problem(.unavailable, tooFewCopies) }
  private static var tooFewCopies: StaticString {
    """
    Not applied: too few copies of this key's partition are in step with its owner. Try again shortly, or ask for w=1.
    """
  }
  static var ownerDeposed: Problem {
    Problem(
      .unknownResult,
      """
      Unknown: the key's partition changed its owner before enough nodes had confirmed the write. Read the key, or \
      retry with an Idempotency-Key.
      """
    )
  }
}
