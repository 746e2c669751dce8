import Wire

// What the topology, time and the core's own writes mean for its partitions.
extension Replicator {
  // MARK: The topology

  /// Takes the newest topology, of which the entries of these partitions, or the members, are other than they were. A
  /// node that is and was alone replicates nothing, and pays nothing for it.
  mutating func replicate(
    by topology: Topology, as slot: MemberSlot?, _ changed: [Int], hasCaches: Bool, _ shard: inout Shard
  ) {
    // A node that is alone needs replication only to answer a fence, as when a restore raises the epochs.
    let isFenced = changed.contains { !topology.partitions[$0].isActive && !topology.partitions[$0].synced.isEmpty }
    guard shard.isReplicated || topology.memberCount > 1 || isFenced else {
      return beginEpochs(topology, changed, &shard)
    }
    let isNew = !shard.isReplicated
    if isNew { beginReplication(&shard) }
    state.slot = slot
    state.copies = Int(topology.copies)
    let members = topology.members
    let isActive = members.map { $0?.state == .active }
    let factor = UInt8(clamping: max(1, min(Int(topology.copies), isActive.count { $0 })))
    let mayHandOver = state.around.mayHandOver
    state.around = Surroundings(
      replicas: [], replicationFactor: factor, isUp: members.map { $0 != nil && $0!.state != .down },
      isActive: isActive)
    state.around.mayHandOver = mayHandOver
    state.updatePeers(members, own: slot, partCount: shard.partitions.count, now: shard.monotonic)
    for partition in isNew ? Array(shard.partitions) : changed where shard.partitions.contains(partition) {
      adopt(topology.partitions[partition], partition, slot, hasCaches: hasCaches, &shard)
    }
    handOverMore(&shard)
    tellSync(&shard)
    state.nextTick = min(state.nextTick, shard.monotonic + ReplicationState.tick)
    if isNew || state.hasOtherOwners { events.append(.ownersChanged) }
    state.hasOtherOwners = false
  }

  /// A node that is alone writes in the epoch that each partition has before its first record, whatever comes later: so
  /// its log is of one epoch.
  private mutating func beginEpochs(_ topology: Topology, _ changed: [Int], _ shard: inout Shard) {
    for partition in changed where shard.partitions.contains(partition) {
      let id = PartitionID(UInt16(partition))
      guard shard.store.nextOffset(of: id).previous == .none else { continue }
      shard.store.setEpoch(max(shard.store.epoch(of: id), topology.partitions[partition].epoch), of: id)
    }
  }

  private mutating func beginReplication(_ shard: inout Shard) {
    state.begin(shard.partitions.count)
    shard.replicas = UnsafePointer(state.parts)
    for partition in shard.partitions {
      let id = PartitionID(UInt16(partition))
      let last = shard.store.nextOffset(of: id).previous
      state[partition - shard.partitions.lowerBound].replica.begin(shard.store.epoch(of: id), upTo: last)
      #if DEBUG
        state[partition - shard.partitions.lowerBound].mutation = shard.configuration.mutation
      #endif
    }
  }

  private mutating func adopt(
    _ entry: PartitionEntry, _ partition: Int, _ slot: MemberSlot?, hasCaches: Bool, _ shard: inout Shard
  ) {
    let part = partition - shard.partitions.lowerBound
    let id = PartitionID(UInt16(partition))
    var deposed: [UInt64] = []
    state.around.turn(to: entry.replicas)
    let epoch = state[part].entry.epoch
    let wasOwner = state[part].isOwner
    noteOwnRecords(part, &shard)
    noteSync(entry, before: state[part].entry, partition, own: slot, &shard)
    let change = state[part].adopt(entry, slot: slot, state.around, now: shard.monotonic) {
      deposed.append($0)
    }
    if change.resetsLog {
      shard.store.reset(id)
    }
    if state[part].isOwner != wasOwner || entry.epoch > epoch {
      state.hasOtherOwners = true
      // No commit will wake them here any more: they are routed again.
      events.append(.ownerChanged(id))
    }
    if entry.epoch > epoch && hasCaches { state.caches.leftovers.append(part) }
    if change.becameOwner {
      state.caches.quietUntil[part] = shard.monotonic + UInt64(shard.limits.cacheLease) * 1_000_000
    }
    // Its followers are told all that is remembered, as streams begin.
    if change.becameOwner { state.untold[part] = .max }
    if change.becameOwner { shard.store.setEpoch(max(shard.store.epoch(of: id), entry.epoch), of: id) }
    updatePassive(part, &shard)
    for token in deposed { events.append(.deposed(WaitToken(rawValue: token))) }
    if state[part].leads { state.connectFollowers(part, now: shard.monotonic) }
    state.touch(part)
    updatePartitionRequest(part, &shard)
  }

  /// An owner that is about to lose the partition has appended records since it spoke last: removals of what expired,
  /// cached values. A log that ends behind what its replica believes would take others at the wrong places.
  @inline(__always)
  mutating func noteOwnRecords(_ part: Int, _ shard: inout Shard) {
    guard state[part].leads else { return }
    let id = shard.partition(part)
    state[part].appended(upTo: shard.store.nextOffset(of: id).previous)
  }

  // MARK: Links

  /// Tells the owners that a member's link is up, with the number of its connection, or down. Does nothing if they know.
  mutating func setLink(_ slot: Int, session: UInt64?, _ shard: inout Shard) {
    guard let peer = state.peers[slot], session != linkSession(slot) else { return }
    peer.pointee.pace.reset()
    if peer.pointee.isConnected {
      peer.pointee.writer.pointee.removeAll()
      for part in 0..<shard.partitions.count where state[part].leads {
        state[part].owner!.disconnected(MemberSlot(slot), now: shard.monotonic)
        state.touch(part)
      }
    }
    peer.pointee.isConnected = session != nil
    guard let session else { return }
    peer.pointee.session = session
    for part in 0..<shard.partitions.count {
      state[part].owner?.connected(MemberSlot(slot), now: shard.monotonic)
      state.touch(part)
    }
  }

  // MARK: Writes

  /// Why a write of this concern isn't applied now; nil if it is.
  mutating func refusal(of concern: WriteConcern, in partition: PartitionID, _ shard: inout Shard) -> Problem? {
    guard shard.cluster.hasLease else { return shard.noLease }
    let part = shard.part(partition)
    guard let owner = state[part].owner, owner.isActive else {
      return shard.cluster.isStalled(partition) ? .stalled : .fenced
    }
    if owner.successor != nil { return .fenced }
    // A majority or all copies that are in force must be there now. A number may be waited for as long as so many are
    // configured.
    let isNumber = concern != .majority && concern != .all
    if isNumber ? concern.nodes(copies: 0) > max(state.copies, owner.synced.count) : !owner.canReach(concern) {
      return isNumber ? .concernUnreachable : concern == .all ? .notAllInStep : .notInStep
    }
    // Of those who wait some may have gone: they leave the list in their turn.
    let isFull =
      shard.store.uncommitted(partition) >= shard.limits.uncommitted || owner.waiters.count >= shard.limits.uncommitted
    return isFull ? .overloaded : nil
  }

  /// Whether a write of this concern may be answered before a majority holds it.
  func isUnsafe(_ concern: WriteConcern, _ partition: PartitionID, _ shard: borrowing Shard) -> Bool {
    guard concern != .majority, let owner = state.parts?[shard.part(partition)].owner else { return false }
    let majority = WriteConcern.majority.nodes(copies: Int(owner.replicationFactor))
    return owner.nodes(concern, factor: owner.replicationFactor) < majority
  }

  /// Whether a revision is held as the concern says.
  mutating func isDurable(_ revision: Revision, _ concern: WriteConcern, _ shard: inout Shard) -> Bool {
    let part = shard.part(revision.partition)
    guard state[part].leads else { return false }
    let owner = state.owner(part)
    guard revision.epoch <= owner.pointee.epoch else { return false }
    let last = shard.store.nextOffset(of: revision.partition).previous
    state[part].appended(upTo: last)
    return owner.pointee.isHeld(revision.offset, concern, last: last)
  }

  /// Has the token answered when the revision is held. Nobody awaits that if another node may answer by itself.
  mutating func notify(
    _ token: WaitToken, _ revision: Revision, _ concern: WriteConcern, isAwaited: Bool = true, _ shard: inout Shard
  ) {
    let part = shard.part(revision.partition)
    guard state[part].leads else {
      return events.append(.deposed(token))
    }
    let owner = state.owner(part)
    owner.pointee.waiters.add(concern, revision.offset, token.rawValue)
    if isAwaited { owner.pointee.expect(revision.offset) }
    state.touchWritten(part)
    // A new owner may know that a majority has it before any follower says so: then no acknowledgement is waited for.
    if revision.offset <= owner.pointee.committed { state.hasNews[part] = true }
  }

  /// Stops waiting for a token.
  mutating func cancel(_ token: WaitToken, in partition: PartitionID, _ shard: inout Shard) {
    guard shard.isReplicated else { return }
    state[shard.part(partition)].owner?.waiters.remove(token.rawValue)
    state[shard.part(partition)].owner?.readers.removeAll { $0.token == token.rawValue }
    if !state.caches.pending.isEmpty { state.caches.pending.removeAll { $0.token == token } }
  }

  /// Whether the partition takes a plain put now. If not, `refusal` says why, or finds that it does.
  @inline(__always)
  func takesPuts(in partition: PartitionID, _ shard: borrowing Shard) -> Bool {
    let part = shard.part(partition)
    guard state[part].leads else { return false }
    let owner = state.owner(part)
    return owner.pointee.takesPuts && shard.store.uncommitted(partition) < shard.limits.uncommitted
      && owner.pointee.waiters.count < shard.limits.uncommitted
  }

  // MARK: Reads

  /// Whether a read may show the log up to an offset now. Otherwise `notifyReader` can wait for that.
  mutating func mayShow(_ offset: Offset, in partition: PartitionID, isLinearizable: Bool, _ shard: inout Shard) -> Bool
  {
    let (part, last) = (shard.part(partition), shard.store.nextOffset(of: partition).previous)
    state[part].appended(ifOwner: last)
    guard state[part].isOwner else { return true }
    let round = isLinearizable ? state[part].owner!.beginRound() : 0
    return state[part].owner!.maySee(offset, round: round, last: last)
  }

  /// Reports the token as durable when `mayShow` holds.
  ///
  /// - Precondition: this node owns the partition.
  mutating func notifyReader(
    _ token: WaitToken, _ offset: Offset, in partition: PartitionID, isLinearizable: Bool, _ shard: inout Shard
  ) {
    let part = shard.part(partition)
    let round = isLinearizable ? state[part].owner!.beginRound() : 0
    state[part].owner!.readers.append(Reader(token: token.rawValue, round: round, offset: offset))
    state[part].owner!.expect(offset)
    state.touch(part)
  }

  // MARK: Time

  /// Looks after followers that say nothing, and at what is to be asked for.
  mutating func tick(_ shard: inout Shard, _ results: inout Dedup) {
    state.nextTick = shard.monotonic + ReplicationState.tick
    if !shard.store.isEvicting {
      if shard.store.isShort { shard.noteFull(shard.cluster.node) }
      for case let peer? in state.peers where peer.pointee.isShort { shard.noteFull(peer.pointee.node) }
    }
    tickCaches(&shard)
    tellSync(&shard)
    dropReleasedCopies(&shard, &results)
    if shard.monotonic >= state.nextReview, let own = state.slot {
      state.nextReview = shard.monotonic + SurplusCopies.interval
      requestReleases(own, &shard, &results)
    }
    var parts: [Int] = []
    swap(&parts, &state.spareParts)
    if shard.monotonic >= state.nextFloor {
      state.nextFloor = shard.monotonic + ReplicationState.floorInterval
      state.takeChanged(&parts)
      for part in parts { shard.updateTombstoneFloor(of: shard.partition(part)) }
      parts.removeAll(keepingCapacity: true)
    }
    state.takeAwake(&parts)
    for position in parts.indices {
      // Much is known of each, and little of it is in the cache.
      if position + 4 < parts.count { state.fetchOwner(parts[position + 4]) }
      if position + 2 < parts.count { state.fetchFollowers(parts[position + 2]) }
      let part = parts[position]
      let last = state[part].replica.last
      let leads = state[part].leads
      let isSettled = !leads || state.owner(part).pointee.isSettled(last: last)
      if !isSettled {
        state.owner(part).pointee.retry(after: ReplicationState.patience, last: last, now: shard.monotonic)
        state.owner(part).pointee.askAgain()
        state.connectFollowers(part, now: shard.monotonic)
        tellCommitted(part, last, &shard)
        state.touchWritten(part)
      }
      updatePartitionRequest(part, &shard)
      let partitionRequests = state.partitionRequests[part] != nil
      let isCalm = leads ? state.owner(part).pointee.isCalm(last: last) : !partitionRequests
      state.looked(at: part, isSettled: isSettled && !partitionRequests, isCalm: isCalm)
    }
    parts.removeAll(keepingCapacity: true)
    swap(&parts, &state.spareParts)
    handOverMore(&shard)
  }

  /// Whether this core has a log, keys or remembered results of one of its partitions.
  func holdsData(of partition: Int, _ shard: borrowing Shard, _ results: borrowing Dedup) -> Bool {
    let id = PartitionID(UInt16(partition))
    return shard.store.nextOffset(of: id).previous > .none || shard.store.count(of: id) > 0 || results.count(of: id) > 0
  }

  /// Asks the owners of surplus copies for permission to drop them.
  private mutating func requestReleases(_ own: MemberSlot, _ shard: inout Shard, _ results: inout Dedup) {
    #if DEBUG
      if shard.configuration.mutation == .keepsSurplus { return }
    #endif
    for part in 0..<shard.partitions.count {
      let copy = state.parts! + part
      if copy.pointee.entry.synced.contains(own) {
        state.surplus.noteSynced(part)
        continue
      }
      guard holdsData(of: part + shard.partitions.lowerBound, shard, results),
        let ticket = state.surplus.review(part, copy),
        let owner = copy.pointee.entry.owner, state.isConnected(owner)
      else { continue }
      makeRoom(24, Int(owner), &shard)
      state.peers[Int(owner)]!.pointee.writer.pointee.round(
        .confirm, shard.partition(part), copy.pointee.entry.epoch, ticket.round)
    }
  }

  /// Drops some of the copies that their owners have released.
  private mutating func dropReleasedCopies(_ shard: inout Shard, _ results: inout Dedup) {
    var bytes = 0
    for _ in 0..<SurplusCopies.partitionsPerTick where bytes < SurplusCopies.bytesPerTick {
      guard let part = state.surplus.takeReleased(state.parts!) else { return }
      let id = shard.partition(part)
      bytes += shard.store.liveBytes(of: id)
      shard.store.reset(id)
      state[part].replica.reset()
      results.forget(id, limits: shard.limits)
      shard.updateTombstoneFloor(of: shard.partition(part))
    }
  }

  /// Tells the followers of a partition that rests how far a majority holds its log.
  private mutating func tellCommitted(_ part: Int, _ last: Offset, _ shard: inout Shard) {
    guard state.owner(part).pointee.isResting(last: last) else { return }
    tellCommitted(part, upTo: last, isAwaited: true, &shard)
  }

  /// Tells followers that a majority has the last record, unless more follows that says it: it replaced so much that
  /// all partitions together had no memory for it until they rest.
  @inline(never)
  mutating func tellCommittedSoon(_ part: Int, _ shard: inout Shard) {
    let last = state[part].replica.last
    guard state[part].owner?.committed == last else { return }
    tellCommitted(part, upTo: last, isAwaited: false, &shard)
  }

  private mutating func tellCommitted(_ part: Int, upTo last: Offset, isAwaited: Bool, _ shard: inout Shard) {
    state[part].owner!.told = last
    let id = shard.partition(part)
    let epoch = state[part].owner!.epoch
    for follower in state[part].owner!.followers
    where follower.phase == .streaming && follower.next == last.next {
      let slot = Int(follower.slot)
      guard slot < state.peers.count, let peer = state.peers[slot], peer.pointee.isConnected else {
        continue
      }
      makeRoom(SectionLayout.appendCount, slot, isAwaited: isAwaited, &shard)
      peer.pointee.writer.pointee.cover(
        from: last.next, to: last, id, epoch, stream: follower.stream, committed: last, isAwaited: isAwaited)
    }
  }

  /// Asks a partition what it asks for. Once its owner hands it over, nothing may be appended any more, not even what
  /// the store does by itself: the successor must have all of the log that is handed over ★ (Slot.tla: `StopRule`).
  mutating func updatePartitionRequest(_ part: Int, _ shard: inout Shard) {
    noteOwnRecords(part, &shard)
    state.around.turn(to: state[part].entry.replicas)
    state.around.mayHandOver = state.handOvers.hasRoom
    let owner = state[part].leads ? state.owner(part) : nil
    let wasHandingOver = owner?.pointee.successor != nil
    let change = state[part].change(state.around, now: shard.monotonic).map {
      PartitionRequest(
        partition: shard.partition(part), epoch: state[part].entry.epoch,
        change: $0)
    }
    if state.partitionRequests[part] != change {
      state.partitionRequests[part] = change
      state.hasNewPartitionRequests = true
    }
    let isHandingOver = owner?.pointee.successor != nil
    if isHandingOver != wasHandingOver { updatePassive(part, &shard) }
    state.handOvers.note(part, isUnderWay: isHandingOver, waits: owner?.pointee.awaitsHandOver == true)
  }

  /// Lets the store remove what expired or may be evicted where this node decides that.
  private mutating func updatePassive(_ part: Int, _ shard: inout Shard) {
    let decides = state[part].isOwner && !state[part].isHandingOver
    shard.store.setReplicated(shard.partition(part), isPassive: !decides)
  }

  /// Hands over those that waited for others.
  mutating func handOverMore(_ shard: inout Shard) {
    while let part = state.handOvers.next() { updatePartitionRequest(part, &shard) }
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
