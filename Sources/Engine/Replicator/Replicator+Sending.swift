import Basics
import ServerWire
import Topology
import Wire

// Sends to other members at the end of a turn: one frame to each, unless it would be too long.
extension Replicator {
  /// Unsent bytes on a link above which its followers are sent nothing more.
  private static var congestion: Int { 1 << 20 }

  /// The first step at the end of a turn: runs due timers and writes the messages of changed partitions.
  mutating func announce(_ shard: inout Shard, _ results: inout Dedup) {
    if shard.monotonic >= state.nextTick, !mayWait(since: state.nextTick, shard) { tick(&shard, &results) }
    if !shard.turn.pausesMaintenance, shard.store.updateShortage(time: shard.wall) { announceShortage(&shard) }
    if shard.store.evicts, !shard.turn.pausesMaintenance { reportReads(&shard) }
    shard.store.takeTouched { state.touchWritten($0) }
    var parts: [Int] = []
    swap(&parts, &state.spareParts)
    if !state.backlog.isEmpty || !state.stalled.isEmpty { state.touchUnfinished() }
    state.takeDirty(&parts)
    for part in parts { announce(part: part, &shard, &results) }
    parts.removeAll(keepingCapacity: true)
    swap(&parts, &state.spareParts)
  }

  /// The second step: sends records to lagging followers. The third is `endFrame` for each member.
  @inline(__always)
  mutating func continueCatchUp(_ shard: inout Shard) {
    if state.isCatchingUp { catchUp(&shard) }
    state.keptUntil = .max
  }

  /// Whether to defer background work to a turn without responses, so that it does not delay them. It is deferred for
  /// at most a millisecond, because a busy core has no such turn.
  func mayWait(since due: UInt64, _ shard: borrowing Shard) -> Bool {
    shard.metrics.hasTurn && shard.monotonic < due + ReplicationState.leave
  }

  /// Notifies the owners of all partitions replicated here that memory pressure has started or ended. This is not
  /// deferred, because they keep sending in the meantime.
  private mutating func announceShortage(_ shard: inout Shard) {
    for slot in state.peers.indices { state.expectFrame(to: slot) }
    for part in 0..<shard.partitions.count where !state[part].leads {
      state[part].replica.acknowledgeAgain()
      state.touch(part)
    }
  }

  // MARK: Partition messages

  @inline(always)
  private mutating func announce(part: Int, _ shard: inout Shard, _ results: inout Dedup) {
    let id = shard.partition(part)
    let hasNews = state.takeNews(part)
    guard state[part].leads else { return sendReply(part, id, &shard) }
    let owner = state.owner(part)
    let last = shard.store.nextOffset(of: id).previous
    state[part].appended(upTo: last)
    // Results go first, so that any follower with a record also has its result.
    let lacksResults: Bool =
      state.withNewResults.contains(part) && !sendResults(part, id, owner.pointee.epoch, &shard, &results)
    if hasNews || !owner.pointee.awaitsOthers {
      settle(part, &shard)
      if owner.pointee.owesCommit { sendCommitSoon(part, &shard) }
    } else {
      assert(state.isSettled(part), "somebody waits who could be answered")
      if !lacksResults, streamNewRecords(part, id, last: last, &shard) { return }
    }
    instructFollowers(part, id, last: last, &shard, &results)
  }

  /// Sends each follower whatever its stream needs next.
  @inline(never)
  private mutating func instructFollowers(
    _ part: Int, _ id: PartitionID, last: Offset, _ shard: inout Shard, _ results: inout Dedup
  ) {
    let owner = state.owner(part)
    let epoch = owner.pointee.epoch

    var isBehind = false
    var isStalled = false
    var index = 0
    var nearest: Int?
    var read: ReadRecords?
    while index < owner.pointee.followers.count {
      let follower = owner.pointee.followers[index]
      let slot = Int(follower.slot)
      defer { index += 1 }
      guard slot < state.peers.count, let peer = state.peers[slot], peer.pointee.isConnected else {
        continue
      }
      if let round = owner.pointee.question(index) {
        makeRoom(24, slot, &shard)
        peer.pointee.writer.pointee.round(.confirm, id, epoch, round)
      }
      if follower.lacksResults && follower.phase == .streaming
        && !sendSavedResults(part, id, epoch, index, slot, &shard, &results)
      {
        isStalled = true
        continue
      }
      let instruction = owner.pointee.instruction(index, last: last)
      switch instruction {
      case .nothing: continue
      case .open(let stream):
        makeRoom(16, slot, &shard)
        peer.pointee.writer.pointee.open(id, epoch, stream: stream)
      case .truncate(let stream, let bound):
        makeRoom(32, slot, &shard)
        peer.pointee.writer.pointee.mark(.truncate, id, epoch, stream: stream, at: bound.epoch, bound.offset)
      case .start(let stream, let resets, let next):
        makeRoom(40 + 16 * EpochHistory.maximumCount, slot, &shard)
        let epochs = state[part].replica.history.entries.map { (epoch: $0.epoch, first: $0.first) }
        // From now on, tombstones are retained until they have been sent to this follower.
        shard.updateTombstoneFloor(of: shard.partition(part))
        let forgotten = shard.cluster.permits(.messages) ? shard.store.removalsKept(from: id).previous : nil
        peer.pointee.writer.pointee.start(
          id, epoch, stream: stream, resets: resets, next: next, epochs: epochs, forgotten: forgotten)
      case .append(let stream, let from):
        guard owner.pointee.isUrgent(index) else {
          state.catchUp(part)
          continue
        }
        if nearest == nil { nearest = state.nearest(part) }
        let isFirst = nearest! < 0 || nearest! == index || isRare(slot, &shard)
        let isLeft = sendRecords(
          part, id, epoch, stream, index, slot, from: from, last: last, &read, isUrgent: true, isFirst: isFirst, &shard)
        if isLeft {
          if mayTake(slot, part) { isBehind = true } else { isStalled = true }
        }
        continue
      }
      // The records that follow a start can be sent without delay.
      if case .start = instruction { isBehind = true }
    }
    owner.pointee.closeRound()
    shard.store.noteScanned(id)
    if isBehind { state.backlog.append(part) }
    if isStalled { state.stalled.append(part) }
  }

  /// Sends records to a follower and returns whether more remain. `read` caches the partition's last read in this turn,
  /// since most followers need the same records.
  mutating func sendRecords(
    _ part: Int, _ id: PartitionID, _ epoch: Epoch, _ stream: UInt32, _ follower: Int, _ slot: Int, from: Offset,
    last: Offset, _ read: inout ReadRecords?, isUrgent: Bool, isFirst: Bool = true, _ shard: inout Shard
  ) -> Bool {
    state.peers[slot]?.pointee.deltas.expire(now: shard.monotonic)
    guard mayTake(slot, part) else { return true }
    let owner = state.owner(part)
    defer { if owner.pointee.followers[follower].finishesCatchUp(last: last) { state.schedule.wake(part) } }
    let isAwaited = !isUrgent || owner.pointee.isAwaited(from: from)
    let committed = state[part].replica.committed
    let most = isUrgent || shard.metrics.hasTurn ? Replicator.catchUp : Replicator.catchUpChunk
    if read?.from != from { read = readRecords(of: id, from: from, maximumBytes: most, &shard) }
    let (count, next) = (read!.count, read!.next)
    var covered = from
    var together = 0
    for index in 0..<count {
      let record = state.records[index]
      if record.isContinued && index >= together {
        let run = state.records.run(from: index)
        // The last record reserves a section header again.
        makeRoom(2 * SectionLayout.appendCount + run.room, slot, isAwaited: isFirst, &shard)
        together = run.end
      }
      guard shard.store.isNeeded(record, of: id) || owner.pointee.edits.isIntermediate(record.offset, for: follower)
      else { continue }
      if !owner.pointee.edits.isEmpty { owner.pointee.edits.noteSent(record.offset, to: follower) }
      let length = record.length
      if length > DeltaTable.valueCounts.lowerBound, index >= together,
        sendDelta(of: record, from: covered, part, follower: follower, isAwaited: isAwaited, isFirst: isFirst, &shard)
      {
        covered = record.offset.next
        owner.pointee.didSend(follower, upTo: record.offset, now: shard.monotonic)
        if record.offset < last, !mayTake(slot, part) { return true }
        continue
      }
      if record.room > min(shard.store.largestShared, ReplicationPeer.copiedRecord) && index >= together {
        sendLong(record, from: covered, id, epoch, stream, committed: committed, to: slot, &shard)
        if !isUrgent { state.peers[slot]!.pointee.credit -= length }
        covered = record.offset.next
        owner.pointee.didSend(follower, upTo: record.offset, now: shard.monotonic)
        if record.offset < last, !(isUrgent ? mayTake(slot, part) : mayCatchUp(slot)) { return true }
        continue
      }
      makeRoom(SectionLayout.appendCount + FrameLayout.padded(length), slot, isAwaited: isFirst, &shard)
      state.peers[slot]!.pointee.writer.pointee.append(
        record, from: covered, id, epoch, stream: stream, committed: committed, isAwaited: isAwaited)
      covered = record.offset.next
      if !isUrgent { state.peers[slot]!.pointee.credit -= length }
    }
    let end = next?.previous ?? last
    if covered <= end {
      makeRoom(SectionLayout.appendCount, slot, isAwaited: isFirst, &shard)
      state.peers[slot]!.pointee.writer.pointee.cover(
        from: covered, to: end, id, epoch, stream: stream, committed: committed, isAwaited: isAwaited)
    }
    owner.pointee.didSend(follower, upTo: end, now: shard.monotonic)
    return next != nil
  }

  /// Sends a replica's reply to its owner.
  @inline(__always)
  private mutating func sendReply(_ part: Int, _ id: PartitionID, _ shard: inout Shard) {
    guard let source = state[part].replica.source, Int(source) < state.peers.count,
      let peer = state.peers[Int(source)], peer.pointee.isConnected
    else { return }
    let (epoch, stream) = (state[part].replica.streamEpoch, state[part].replica.stream)
    guard let reply = state[part].replica.takeReply() else { return }
    makeRoom(32, Int(source), isAwaited: false, &shard)
    switch reply {
    case .position(let end):
      peer.pointee.isAwaited = true
      let lacksMemory = state.progress.lacksMemory(part, last: end.offset) && shard.cluster.permits(.overdrafts)
      peer.pointee.writer.pointee.mark(
        .position, id, epoch, stream: stream, at: end.epoch, end.offset,
        flags: lacksMemory ? SectionLayout.lacksMemory : 0)
    case .acknowledge(let offset):
      peer.pointee.writer.pointee.acknowledge(
        id, epoch, stream: stream, offset, isShort: shard.store.isShort,
        isExhausted: shard.store.isExhausted ? shard.cluster.permits(.overdrafts) : false)
    case .refuse(let promised):
      peer.pointee.isAwaited = true
      peer.pointee.writer.pointee.refuse(id, epoch, stream: stream, promised: promised)
    }
  }

  /// Completes the waiters whose writes are replicated to enough members.
  mutating func settle(_ part: Int, _ shard: inout Shard) {
    guard state[part].leads else { return }
    let owner = state.owner(part)
    // Fast path: there is usually one waiter, which needs no array.
    if owner.pointee.waiters.count <= 1, owner.pointee.readers.isEmpty {
      var answered = WaitToken.none
      let moved = owner.pointee.settle(&state[part].replica) { answered = WaitToken(rawValue: $0) }
      if moved { noteCommitted(part, &shard) }
      if answered != .none { events.append(.durable(answered)) }
      return
    }
    var answered: [UInt64] = []
    swap(&answered, &state.spareTokens)
    if state[part].settle({ answered.append($0) }) { noteCommitted(part, &shard) }
    for token in answered { events.append(.durable(WaitToken(rawValue: token))) }
    answered.removeAll(keepingCapacity: true)
    swap(&answered, &state.spareTokens)
  }

  /// Handles an advance of the partition's commit offset.
  private mutating func noteCommitted(_ part: Int, _ shard: inout Shard) {
    let id = shard.partition(part)
    if shard.store.commit(id, upTo: state[part].replica.committed) { sendCommitSoon(part, &shard) }
    events.append(.committed(id))
  }

  // MARK: Frames

  /// Whether a member's link has capacity for more.
  @inline(__always)
  func mayTake(_ slot: Int) -> Bool { state.peers[slot]?.pointee.unsent ?? .max < Replicator.congestion }

  /// The same for records of a partition, which must not overtake one that is being interleaved.
  @inline(__always) private func mayTake(_ slot: Int, _ part: Int) -> Bool {
    mayTake(slot) && !state.peers[slot].unsafelyUnwrapped.pointee.interleaved.contains(part)
      && !state.peers[slot].unsafelyUnwrapped.pointee.deltas.isFull
  }

  /// Finishes the member's current frame, unless it is empty, and hands over its page.
  @inline(never)
  mutating func sendFrame(to slot: Int, _ shard: inout Shard) {
    guard let peer = state.peers[slot], !peer.pointee.writer.pointee.isEmpty else { return }
    let writer = peer.pointee.writer
    peer.pointee.unsent? += writer.pointee.count
    events.append(
      .frame(
        MemberSlot(slot), page: writer.pointee.base, length: writer.pointee.count, sections: writer.pointee.sections))
    writer.pointee.move(to: shard.pages.take())
  }

  /// Sends a record in its own frame, after everything already written for the member. The value is not copied.
  private mutating func sendLong(
    _ record: RecordView, from first: Offset, _ id: PartitionID, _ epoch: Epoch, _ stream: UInt32, committed: Offset,
    to slot: Int, _ shard: inout Shard
  ) {
    sendFrame(to: slot, &shard)
    if record.value.count > shard.limits.uninterruptedValue {
      state.peers[slot]!.pointee.interleaved.append(shard.part(id))
    } else {
      state.peers[slot]!.pointee.unsent? += FrameLayout.headCount + SectionLayout.appendCount + record.length
    }
    state.activate(slot)
    let long = OutgoingRecord(
      record: record, first: first, committed: committed, epoch: epoch, stream: stream,
      segment: shard.store.pin(record), partition: id)
    events.append(.longRecord(MemberSlot(slot), long))
  }

  /// Ensures that the current frame has space for a section of `count` bytes. If the section is awaited, the frame is
  /// sent in this turn.
  @inline(__always)
  mutating func makeRoom(_ count: Int, _ slot: Int, isAwaited: Bool = true, _ shard: inout Shard) {
    let peer = state.peers[slot]!
    if peer.pointee.writer.pointee.room < count { sendFrame(to: slot, &shard) }
    if isAwaited { peer.pointee.isAwaited = true }
    if !peer.pointee.isActive { state.activate(slot) }
  }
}
