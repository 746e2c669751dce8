import Basics
import ServerWire
import Topology
import Wire

// Updates a core's partitions in response to topology changes, timers and local writes.
extension Replicator {
  // MARK: Topology

  /// Applies a new topology in which the members or the `changed` partitions differ. A node that has always been alone
  /// does not replicate and has no replication overhead.
  mutating func replicate(
    by topology: Topology, as slot: MemberSlot?, _ changed: [Int], hasCaches: Bool, _ shard: inout Shard
  ) {
    precondition(slot.map { Int($0) < topology.members.count } ?? true, "this node's slot is not in the topology")
    for partition in shard.journalState.loading.elements where !topology.recovery.partitions.contains(partition) {
      cancelLoading(PartitionID(UInt16(partition)), &shard)
    }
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
    state.surplus.note(isDown: slot.flatMap { members[Int($0)] }?.state == .down, now: shard.monotonic)
    let isActive = members.map { $0?.state == .active }
    let factor = UInt8(clamping: max(1, min(Int(topology.copies), isActive.count { $0 })))
    let (mayHandOver, writeFloor) = (state.around.mayHandOver, state.around.writeFloor)
    state.around = Surroundings(
      replicas: [], replicationFactor: factor, isUp: members.map { $0 != nil && $0!.state != .down },
      isActive: isActive)
    state.around.mayHandOver = mayHandOver
    state.around.zones = ZoneMap(topology)
    state.around.writeFloor = topology.writeFloor
    let concernsAll = isNew || state.around.writeFloor != writeFloor
    state.updatePeers(members, own: slot, partCount: shard.partitions.count, now: shard.monotonic)
    for partition in concernsAll ? Array(shard.partitions) : changed where shard.partitions.contains(partition) {
      adopt(topology.partitions[partition], partition, slot, hasCaches: hasCaches, &shard)
    }
    shard.resumeReadsFromRefilledCopies()
    if !state.wasComplete, !changed.isEmpty { state.wasComplete = holdsItsShare(of: topology, shard) }
    handOverMore(&shard)
    reportSync(&shard)
    state.nextTick = min(state.nextTick, shard.monotonic + ReplicationState.tick)
    if isNew || state.hasOtherOwners { events.append(.ownersChanged) }
    state.hasOtherOwners = false
  }

  /// Sets the epoch of each empty partition on a single node. Later epochs are ignored, unless the log was loaded.
  private mutating func beginEpochs(_ topology: Topology, _ changed: [Int], _ shard: inout Shard) {
    for partition in changed where shard.partitions.contains(partition) {
      let id = PartitionID(UInt16(partition))
      let (entry, next) = (topology.partitions[partition], shard.store.nextOffset(of: id))
      if entry.isActive { shard.store.setPassive(false, id) }
      if entry.isActive, shard.journalState.histories[shard.part(id)] != nil {
        shard.journalState.histories[shard.part(id)]!.begin(entry.epoch, at: next)
      } else if next.previous != .none {
        continue
      }
      shard.store.setEpoch(max(shard.store.epoch(of: id), entry.epoch), of: id)
    }
  }

  private mutating func beginReplication(_ shard: inout Shard) {
    state.begin(shard.partitions.count)
    defer { (shard.replicas, shard.journalState.histories) = (UnsafePointer(state.parts), [:]) }
    for partition in shard.partitions {
      let id = PartitionID(UInt16(partition))
      let last = shard.store.nextOffset(of: id).previous
      state[partition - shard.partitions.lowerBound].replica.restore(shard.history(of: id), upTo: last)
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
    var deposed: [DeposedWait] = []
    state.around.turn(to: entry)
    let epoch = state[part].entry.epoch
    let wasOwner = state[part].isOwner
    noteOwnRecords(part, &shard)
    noteSync(entry, before: state[part].entry, partition, own: slot, &shard)
    let change = state[part].adopt(entry, slot: slot, state.around, now: shard.monotonic) {
      deposed.append($0)
    }
    state[part].owner?.limitWanted(to: state.copies)
    if change.resetsLog { shard.emptyCopy(of: id) }
    if state[part].isOwner != wasOwner || entry.epoch > epoch {
      state.hasOtherOwners = true
      // No further commit will wake pending operations here, so they are routed again.
      events.append(.ownerChanged(id))
    }
    if entry.epoch > epoch && hasCaches { state.caches.leftovers.append(part) }
    if change.becameOwner {
      state.caches.quietUntil[part] = shard.monotonic + UInt64(shard.limits.cacheLease) * 1_000_000
    }
    // Followers receive all saved results when their streams start.
    if change.becameOwner { state.withNewResults.remove(part) }
    if change.becameOwner { shard.store.setEpoch(max(shard.store.epoch(of: id), entry.epoch), of: id) }
    updatePassive(part, &shard)
    for wait in deposed { events.append(Event(wait)) }
    if state[part].leads { state.connectFollowers(part, now: shard.monotonic) }
    state.touch(part)
    updatePartitionRequest(part, &shard)
  }

  /// Updates the replica state with records that the owner appended since it last sent, such as expirations and cached
  /// values. If it lost the partition with a longer log than that state says, it would append at the wrong offsets.
  @inline(__always)
  mutating func noteOwnRecords(_ part: Int, _ shard: inout Shard) {
    guard state[part].leads else { return }
    let id = shard.partition(part)
    state[part].appended(upTo: shard.store.nextOffset(of: id).previous)
  }

  // MARK: Links

  /// Notifies owned partitions that a member's link is up (with its session number) or down. Does nothing if unchanged.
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

  /// Why a write with this concern must be refused now; nil if it can be applied.
  mutating func refusal(of concern: WriteConcern, in partition: PartitionID, _ shard: inout Shard) -> Problem? {
    guard shard.cluster.hasLease else { return shard.noLease }
    let part = shard.part(partition)
    guard let owner = state[part].owner, owner.isActive else {
      return shard.cluster.isStalled(partition) ? .stalled : .fenced
    }
    if owner.successor != nil { return .fenced }
    // `majority` and `all` need enough copies in sync now. A numeric concern may wait, provided that many copies are
    // configured.
    let isNumber = concern != .majority && concern != .all
    if isNumber ? concern.nodes(copies: 0) > max(state.copies, owner.synced.count) : !owner.canReach(concern) {
      return isNumber ? .concernUnreachable : concern == .all ? .notAllInSync : .notInSync
    }
    // The count may include abandoned waiters, which are removed when they reach the front.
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

  /// Whether a revision is replicated as the concern requires.
  mutating func isDurable(_ revision: Revision, _ concern: WriteConcern, _ shard: inout Shard) -> Bool {
    let part = shard.part(revision.partition)
    guard state[part].leads else { return false }
    let owner = state.owner(part)
    guard revision.epoch <= owner.pointee.epoch else { return false }
    let last = shard.store.nextOffset(of: revision.partition).previous
    state[part].appended(upTo: last)
    return owner.pointee.isHeld(revision.offset, concern, last: last)
  }

  /// Reports the token once the revision is durable. `isAwaited` is false if another node may answer by itself.
  mutating func notify(
    _ token: WaitToken, _ revision: Revision, _ concern: WriteConcern, isAwaited: Bool = true, _ shard: inout Shard
  ) {
    let part = shard.part(revision.partition)
    precondition(part >= 0 && part < state.count, "the partition is not replicated by this core")
    guard state[part].leads else {
      return events.append(.deposed(token))
    }
    let owner = state.owner(part)
    owner.pointee.waiters.add(concern, revision.offset, token.rawValue)
    if isAwaited { owner.pointee.expect(revision.offset) }
    state.touchWritten(part)
    // A new owner may know that the revision is committed before any follower acknowledges it, so don't wait for one.
    if revision.offset <= owner.pointee.committed { state.hasNews[part] = true }
  }

  /// Stops waiting for a token.
  mutating func cancel(_ token: WaitToken, in partition: PartitionID, _ shard: inout Shard) {
    guard shard.isReplicated else { return }
    precondition(shard.partitions.contains(Int(partition.rawValue)), "the partition is another core's")
    state[shard.part(partition)].owner?.waiters.remove(token.rawValue)
    state[shard.part(partition)].owner?.readers.removeAll { $0.token == token.rawValue }
    if !state.caches.pending.isEmpty { state.caches.pending.removeAll { $0.token == token } }
  }

  /// The fast check of whether the partition accepts a plain put. If it returns false, `refusal` decides.
  @inline(__always)
  func takesPuts(in partition: PartitionID, _ shard: borrowing Shard) -> Bool {
    let part = shard.part(partition)
    guard state[part].leads else { return false }
    let owner = state.owner(part)
    return owner.pointee.takesPuts && shard.store.uncommitted(partition) < shard.limits.uncommitted
      && owner.pointee.waiters.count < shard.limits.uncommitted
  }

  // MARK: Timers

  /// Performs periodic work, such as retrying unresponsive followers and updating control plane requests.
  mutating func tick(_ shard: inout Shard, _ results: inout Dedup) {
    if shard.monotonic - state.nextTick > Owner.stuckAfter / 3 {
      for part in 0..<shard.partitions.count where state[part].leads {
        state.owner(part).pointee.excuseAll(now: shard.monotonic)
      }
    }
    state.nextTick = TimerGrid.next(after: shard.monotonic, period: ReplicationState.tick)
    if !shard.store.isEvicting {
      if shard.store.isShort { shard.noteFull(shard.cluster.node) }
      for case let peer? in state.peers where peer.pointee.isShort { shard.noteFull(peer.pointee.node) }
    } else {
      // A full member may own nothing to evict. Its copies and uploads must complete even if no write here needs room.
      for case let peer? in state.peers
      where peer.pointee.isShort && max(peer.pointee.fullUntil, peer.pointee.shortUntil) > shard.monotonic {
        shard.store.evictForCopy(time: shard.wall)
      }
    }
    tickCaches(&shard)
    state.retained.remove { shard.hasReached($0) }
    reportSync(&shard)
    dropReleasedCopies(&shard, &results)
    shard.resumeReadsFromRefilledCopies()
    if shard.monotonic >= state.nextReview, let own = state.slot {
      state.nextReview = shard.monotonic + SurplusCopies.interval
      requestReleases(own, &shard, &results)
    }
    var parts: [Int] = []
    swap(&parts, &state.spareParts)
    if shard.monotonic >= state.nextFloor {
      state.nextFloor = shard.monotonic + ReplicationState.floorInterval
      state.schedule.takeChanged(into: &parts)
      for part in parts { shard.updateTombstoneFloor(of: shard.partition(part)) }
      parts.removeAll(keepingCapacity: true)
    }
    state.schedule.takeDue(into: &parts)
    for position in parts.indices {
      // Prefetch: the per-partition state is large and mostly not in the CPU cache.
      if position + 4 < parts.count { state.fetchOwner(parts[position + 4]) }
      if position + 2 < parts.count { state.fetchFollowers(parts[position + 2]) }
      let part = parts[position]
      let last = state[part].replica.last
      let leads = state[part].leads
      let isSettled = !leads || state.owner(part).pointee.isSettled(last: last)
      if !isSettled {
        state.excuseCongested(part, now: shard.monotonic)
        state.owner(part).pointee.retry(after: ReplicationState.patience, last: last, now: shard.monotonic)
        state.owner(part).pointee.askAgain()
        state.connectFollowers(part, now: shard.monotonic)
        sendCommit(part, last, &shard)
        state.touchWritten(part)
      }
      // A follower's request changes only with its entry or its stream, and then it is not calm.
      if leads || !state.schedule.isCalm(part) || !state.partitionRequests.isEmpty {
        updatePartitionRequest(part, &shard)
      }
      let partitionRequests = state.partitionRequests[part] != nil
      let isCalm = leads ? state.owner(part).pointee.isCalm(last: last) : !partitionRequests
      state.schedule.noteCheck(of: part, isSettled: isSettled && !partitionRequests, isCalm: isCalm)
    }
    parts.removeAll(keepingCapacity: true)
    swap(&parts, &state.spareParts)
    handOverMore(&shard)
  }

  /// Whether this core has a log, keys or saved results for one of its partitions.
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
      guard !copy.pointee.entry.synced.contains(own), state.surplus.mayReview(now: shard.monotonic),
        holdsData(of: part + shard.partitions.lowerBound, shard, results),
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
      shard.emptyCopy(of: id)
      state[part].replica.reset()
      results.forget(id)
      shard.updateTombstoneFloor(of: shard.partition(part))
    }
  }

  /// Sends the commit offset to the followers of an idle partition.
  private mutating func sendCommit(_ part: Int, _ last: Offset, _ shard: inout Shard) {
    guard state.owner(part).pointee.isResting(last: last) else { return }
    sendCommit(part, upTo: last, isAwaited: true, &shard)
  }

  /// Notifies followers that the last record is committed, unless a later record will. Used when a commit frees so much
  /// memory that the partitions cannot all wait until they are idle.
  @inline(never)
  mutating func sendCommitSoon(_ part: Int, _ shard: inout Shard) {
    let last = state[part].replica.last
    state[part].owner?.owesCommit = true
    guard state[part].owner?.committed == last else { return }
    sendCommit(part, upTo: last, isAwaited: false, &shard)
  }

  private mutating func sendCommit(_ part: Int, upTo last: Offset, isAwaited: Bool, _ shard: inout Shard) {
    // It would overtake the record. The next acknowledgement or tick tries again.
    guard !state.activeSlots.contains(where: { state.peers[$0]!.pointee.interleaved.contains(part) }) else { return }
    state[part].owner!.told = last
    state[part].owner!.owesCommit = false
    #if DEBUG
      if shard.configuration.mutation == .withholdsCommits { return }
    #endif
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

  /// Updates the partition's request to the control plane. Once a handover starts, nothing may be appended, not even by
  /// the store itself: the successor must have the entire log ★ (Slot.tla: `StopRule`).
  mutating func updatePartitionRequest(_ part: Int, _ shard: inout Shard) {
    // A follower requests something only during a fence.
    if !state[part].leads, state[part].entry.isActive, state.partitionRequests.isEmpty {
      return state.handOvers.note(part, isUnderWay: false, waits: false)
    }
    noteOwnRecords(part, &shard)
    state.around.turn(to: state[part].entry)
    state.around.mayHandOver = state.handOvers.hasRoom
    let owner = state[part].leads ? state.owner(part) : nil
    if state.partitionRequests.isEmpty, owner?.pointee.needsNoChange(state.around, now: shard.monotonic) == true {
      return state.handOvers.note(part, isUnderWay: false, waits: false)
    }
    state.around.disks = shard.journalState.disks?[part + shard.partitions.lowerBound]
    let now: UInt64 = shard.monotonic
    state.around.full = state[part].entry.replicas.filter { now < state.peers[Int($0)]?.pointee.fullUntil ?? 0 }
    let wasHandingOver = owner?.pointee.successor != nil
    let wasResizing: Bool = owner?.pointee.pending != nil
    let change = state[part].change(state.around, now: shard.monotonic).map {
      PartitionRequest(
        partition: shard.partition(part), epoch: state[part].entry.epoch,
        change: $0)
    }
    if state.partitionRequests[part] != change {
      state.partitionRequests[part] = change
      state.hasNewPartitionRequests = true
    }
    // Writes that waited only for the new set can be answered when the owner has given up a resize.
    if wasResizing, owner?.pointee.pending == nil { state.touch(part) }
    let isHandingOver = owner?.pointee.successor != nil
    if isHandingOver != wasHandingOver { updatePassive(part, &shard) }
    state.handOvers.note(part, isUnderWay: isHandingOver, waits: owner?.pointee.awaitsHandOver == true)
  }

  /// Lets the store expire and evict keys only if this node owns the partition and is not handing it over.
  private mutating func updatePassive(_ part: Int, _ shard: inout Shard) {
    let decides = state[part].isOwner && !state[part].isHandingOver
    shard.store.setReplicated(shard.partition(part), isPassive: !decides)
  }

  /// Starts queued handovers.
  mutating func handOverMore(_ shard: inout Shard) {
    while let part = state.handOvers.next() { updatePartitionRequest(part, &shard) }
  }
}

extension Problem {
  static var notInSync: Problem { Problem(.unavailable, tooFewCopies, isTransient: true) }
  /// Not transient, because one of the copies may be down.
  static var notAllInSync: Problem { Problem(.unavailable, tooFewCopies) }
  private static var tooFewCopies: StaticString {
    "Not applied: too few copies of this key's partition are in sync with its owner. Try again shortly, or use w=1."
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
