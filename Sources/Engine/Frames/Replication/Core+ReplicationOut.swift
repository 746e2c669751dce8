import Wire

// What goes to other members at the end of a turn: at most one frame to each, unless it would be too long.
extension Core {
  /// Bytes that may wait for a link before followers behind it are left behind.
  private static var congestion: Int { 1 << 20 }
  /// The same for those that are being brought in step: they leave room for what writes wait for.
  private static var catchUpCongestion: Int { 256 << 10 }
  /// Bytes of records that a follower which lags gets in one turn.
  private static var catchUp: Int { 128 << 10 }
  /// The same for one that is being brought in step, and what a turn without answers sends of it at all: as little as
  /// is worth a turn, for a request that comes meanwhile waits until it went.
  private static var catchUpPiece: Int { 16 << 10 }
  /// What it takes to look at a partition, as if so many bytes of it were sent.
  private static var catchUpLook: Int { 1 << 10 }

  /// Says what the partitions have to say, and answers what may be answered.
  mutating func turnReplication() {
    if replication.hasLinkNews { noteLinks() }
    assert(replication.peers.indices.allSatisfy { linkNews($0) == nil }, "a link changed and owners weren't told")
    if monotonic >= replication.nextTick, !mayWait(since: replication.nextTick) { tickReplication() }
    if shard.store.updateShortage(time: wall) { tellShortage() }
    var parts: [Int] = []
    swap(&parts, &replication.spareParts)
    shard.store.takeTouched(&parts)
    if !parts.isEmpty {
      for part in parts { replication.touchWritten(part) }
      parts.removeAll(keepingCapacity: true)
    }
    if !replication.backlog.isEmpty || !replication.stalled.isEmpty { replication.touchUnfinished() }
    replication.takeDirty(&parts)
    for part in parts { say(part) }
    parts.removeAll(keepingCapacity: true)
    swap(&parts, &replication.spareParts)
    if replication.isCatchingUp { catchUp() }
    replication.keptUntil = .max
    let count = replication.peers.count
    for place in replication.foremost..<replication.foremost + count {
      endFrame(to: place < count ? place : place - count)
    }
  }

  /// Whether work that no client waits for is left to a turn that has no answers, lest they go out after it: for a
  /// millisecond from when it was due, since a busy core has no such turn.
  private func mayWait(since due: UInt64) -> Bool { shard.metrics.hasTurn && monotonic < due + ReplicationState.leave }

  /// Tells the owners of all that is copied here that memory is short, or isn't any more: at once, since they send more
  /// meanwhile.
  private mutating func tellShortage() {
    for peer in replication.peers { peer?.pointee.isAwaited = true }
    for part in 0..<shard.partitions.count where !replication.parts![part].leads {
      replication.parts![part].replica.acknowledgeAgain()
      replication.touch(part)
    }
  }

  // MARK: Bringing in step

  /// Sends to followers that are behind, one partition after the other, what links and credit allow. It takes turns, so
  /// that the memory it needs and the time it takes are those of some frames, however much there is to send.
  private mutating func catchUp() {
    reckonCredit()
    var waits = false
    defer { replication.nextCatchUp = waits ? 0 : nextCatchUp() }
    let goesOn = replication.catchUpRound > 0 || replication.hasNewCatchUp
    guard replication.peers.indices.contains(where: { (goesOn || hasBehind($0)) && mayCatchUp($0) }) else { return }
    if replication.catchUpDue == 0 { replication.catchUpDue = monotonic }
    waits = mayWait(since: replication.catchUpDue)
    if waits { return }
    replication.catchUpDue = 0
    // A round ends, so followers that nobody sends anything don't keep it going.
    if replication.catchUpRound == 0 {
      for slot in replication.peers.indices { replication.peers[slot]?.pointee.hasBehind = false }
      replication.catchUpRound = replication.catchingUpCount
      replication.hasNewCatchUp = false
    }
    // Where all turns have answers one takes all there is credit for: the next one that may is a millisecond away.
    replication.catchUpLeft = shard.metrics.hasTurn ? .max : Core.catchUpPiece
    while replication.catchUpRound > 0, replication.catchUpLeft > 0,
      replication.peers.indices.contains(where: { mayCatchUp($0) })
    {
      replication.catchUpRound -= 1
      replication.catchUpLeft -= Core.catchUpLook
      let part = replication.takeCatchingUp()
      if bringInStep(part) { replication.catchUpAgain(part) }
    }
  }

  /// One partition's turn; whether it needs another one.
  private mutating func bringInStep(_ part: Int) -> Bool {
    guard let owner = replication.parts![part].owner else { return false }
    let id = shard.partition(part)
    let last = replication.parts![part].replica.last
    var isBehind = false
    for (place, follower) in owner.followers.enumerated() where !owner.isUrgent(place) {
      let slot = Int(follower.slot)
      guard follower.phase == .streaming, slot < replication.peers.count,
        replication.peers[slot]?.pointee.isConnected == true,
        case .append(let stream, let from) = replication.parts![part].owner!.instruction(place, last: last)
      else { continue }
      if follower.lacksResults || !mayCatchUp(slot)
        || sendPaced(part, id, owner.epoch, stream, place, slot, from: from, last: last)
      {
        replication.peers[slot]!.pointee.hasBehind = true
        isBehind = true
      }
    }
    return isBehind
  }

  /// Sends records to a follower that is behind; whether some are left.
  private mutating func sendPaced(
    _ part: Int, _ id: PartitionID, _ epoch: Epoch, _ stream: UInt32, _ place: Int, _ slot: Int, from: Offset,
    last: Offset
  ) -> Bool {
    let credit = replication.peers[slot]!.pointee.credit
    var read: ReadRecords?
    let isBehind = sendRecords(part, id, epoch, stream, place, slot, from: from, last: last, &read, isUrgent: false)
    let end = replication.parts![part].owner!.followers[place].next.previous
    let bytes = credit - replication.peers[slot]!.pointee.credit
    replication.peers[slot]!.pointee.pace.sent(part, upTo: end.rawValue, bytes: bytes, now: monotonic)
    replication.catchUpLeft -= bytes
    return isBehind
  }

  /// Gives each member the credit of the time that went by, up to that of some milliseconds.
  private mutating func reckonCredit() {
    for slot in replication.peers.indices {
      guard let peer = replication.peers[slot], monotonic > peer.pointee.creditAt else { continue }
      replication.peers[slot]!.pointee.pace.expire(now: monotonic)
      let microseconds = min(monotonic - peer.pointee.creditAt, 1_000_000_000) / 1000
      let earned = limits.catchUpRate * Int(microseconds) / 1_000_000
      guard earned > 0 else { continue }
      replication.peers[slot]!.pointee.credit = min(peer.pointee.credit + earned, Core.catchUp)
      replication.peers[slot]!.pointee.creditAt = monotonic
    }
  }

  private func hasBehind(_ slot: Int) -> Bool { replication.peers[slot]?.pointee.hasBehind == true }

  private func mayCatchUp(_ slot: Int) -> Bool {
    guard let peer = replication.peers[slot], peer.pointee.credit > 0, peer.pointee.pace.hasRoom,
      let connection = replicationConnection(slot)
    else {
      return false
    }
    return connection.pointee.output.unsent < Core.catchUpCongestion
  }

  /// When followers that are behind get more: as soon as there is credit; a link that gets room makes a turn by itself.
  private func nextCatchUp() -> UInt64 {
    guard replication.isCatchingUp else { return .max }
    var next = UInt64.max
    let goesOn = replication.catchUpRound > 0 || replication.hasNewCatchUp
    for slot in replication.peers.indices where (goesOn || hasBehind(slot)) && replicationConnection(slot) != nil {
      if mayCatchUp(slot) { return 0 }
      let peer = replication.peers[slot]!
      if peer.pointee.credit <= 0 {
        // Rounded up: then there is credit, or this would ask for turns that have nothing to do.
        let microseconds = ((1 - peer.pointee.credit) * 1_000_000 + limits.catchUpRate - 1) / limits.catchUpRate
        next = min(next, peer.pointee.creditAt + UInt64(microseconds) * 1000)
      }
    }
    return next
  }

  // MARK: What partitions say

  private mutating func say(_ part: Int) {
    let id = shard.partition(part)
    let hasNews = replication.takeNews(part)
    guard replication.parts![part].leads else { return answer(part, id) }
    let owner = replication.owner(part)
    let last = shard.store.nextOffset(of: id).previous
    replication.parts![part].appended(upTo: last)
    if hasNews || !owner.pointee.awaitsOthers {
      settle(part)
    } else {
      assert(replication.isSettled(part), "somebody waits who could be answered")
    }
    let epoch = owner.pointee.epoch
    // Whoever has a record has its result, so results go first.
    if replication.untold[part] != .max { sendResults(part, id, epoch) }
    var isBehind = false
    var isStalled = false
    var place = 0
    var nearest: Int?
    var read: ReadRecords?
    while place < owner.pointee.followers.count {
      let follower = owner.pointee.followers[place]
      let slot = Int(follower.slot)
      defer { place += 1 }
      guard slot < replication.peers.count, let peer = replication.peers[slot], peer.pointee.isConnected else {
        continue
      }
      if let round = owner.pointee.question(place) {
        makeRoom(24, slot)
        peer.pointee.writer.pointee.round(.confirm, id, epoch, round)
      }
      if follower.lacksResults && follower.phase == .streaming && !sendRemembered(part, id, epoch, place, slot) {
        isStalled = true
        continue
      }
      let instruction = owner.pointee.instruction(place, last: last)
      switch instruction {
      case .nothing: continue
      case .open(let stream):
        makeRoom(16, slot)
        peer.pointee.writer.pointee.open(id, epoch, stream: stream)
      case .truncate(let stream, let bound):
        makeRoom(32, slot)
        peer.pointee.writer.pointee.mark(.truncate, id, epoch, stream: stream, at: bound.epoch, bound.offset)
      case .start(let stream, let resets, let next):
        makeRoom(40 + 16 * EpochHistory.maximumCount, slot)
        let epochs = replication.parts![part].replica.history.entries.map { (epoch: $0.epoch, first: $0.first) }
        // From now on removals are kept until it was sent them.
        shard.updateTombstoneFloor(of: shard.partition(part))
        let forgotten = shard.cluster.permits(.messages) ? shard.store.removalsKept(from: id).previous : nil
        peer.pointee.writer.pointee.start(
          id, epoch, stream: stream, resets: resets, next: next, epochs: epochs, forgotten: forgotten)
      case .append(let stream, let from):
        guard owner.pointee.isUrgent(place) else {
          replication.catchUp(part)
          continue
        }
        if nearest == nil { nearest = replication.nearest(part) }
        let isFirst = nearest! < 0 || nearest! == place || isRare(slot)
        let isLeft = sendRecords(
          part, id, epoch, stream, place, slot, from: from, last: last, &read, isUrgent: true, isFirst: isFirst)
        if isLeft {
          if mayTake(slot) { isBehind = true } else { isStalled = true }
        }
        continue
      }
      // What follows it needn't wait for the next turn.
      if case .start = instruction { isBehind = true }
    }
    owner.pointee.closeRound()
    shard.store.noteScanned(id)
    if isBehind { replication.backlog.append(part) }
    if isStalled { replication.stalled.append(part) }
  }

  /// Sends records to a follower; whether some are left. `read` are those that were read last in this turn of the
  /// partition: most followers get the same.
  private mutating func sendRecords(
    _ part: Int, _ id: PartitionID, _ epoch: Epoch, _ stream: UInt32, _ place: Int, _ slot: Int, from: Offset,
    last: Offset, _ read: inout ReadRecords?, isUrgent: Bool, isFirst: Bool = true
  ) -> Bool {
    guard mayTake(slot) else { return true }
    let owner = replication.owner(part)
    let isAwaited = !isUrgent || owner.pointee.isAwaited(from: from)
    let committed = replication.parts![part].replica.committed
    let most = isUrgent || shard.metrics.hasTurn ? Core.catchUp : Core.catchUpPiece
    if read?.from != from { read = readRecords(of: id, from: from, maximumBytes: most) }
    let (count, next) = (read!.count, read!.next)
    var covered = from
    var together = 0
    for index in 0..<count {
      let record = replication.records[index]
      if record.isContinued && index >= together {
        let run = replication.records.run(from: index)
        // The last one asks for a section's head again.
        makeRoom(2 * SectionLayout.appendCount + run.room, slot, isAwaited: isFirst)
        together = run.end
      }
      guard shard.store.isNeeded(record, of: id) else { continue }
      let length = record.length
      if record.room > min(shard.store.largestShared, ReplicationPeer.copiedRecord) && index >= together {
        sendLong(record, from: covered, id, epoch, stream, committed: committed, to: slot)
        if !isUrgent { replication.peers[slot]!.pointee.credit -= length }
        covered = record.offset.next
        owner.pointee.didSend(place, upTo: record.offset, now: monotonic)
        if record.offset < last, !(isUrgent ? mayTake(slot) : mayCatchUp(slot)) { return true }
        continue
      }
      makeRoom(SectionLayout.appendCount + FrameLayout.padded(length), slot, isAwaited: isFirst)
      replication.peers[slot]!.pointee.writer.pointee.append(
        record, from: covered, id, epoch, stream: stream, committed: committed, isAwaited: isAwaited)
      covered = record.offset.next
      if !isUrgent { replication.peers[slot]!.pointee.credit -= length }
    }
    let end = next?.previous ?? last
    if covered <= end {
      makeRoom(SectionLayout.appendCount, slot, isAwaited: isFirst)
      replication.peers[slot]!.pointee.writer.pointee.cover(
        from: covered, to: end, id, epoch, stream: stream, committed: committed, isAwaited: isAwaited)
    }
    owner.pointee.didSend(place, upTo: end, now: monotonic)
    if next == nil && !owner.pointee.followers[place].isKeptUp {
      owner.pointee.followers[place].isKeptUp = true
      replication.wake(part)
    }
    return next != nil
  }

  /// Has followers remember the result of a write that had an idempotency key, so that a retry gets it after a
  /// failover.
  ///
  /// - Parameter number: as `Dedup.remember` gives it.
  mutating func replicateResult(_ number: Int, in partition: PartitionID) {
    let part = shard.part(partition)
    guard replication.parts![part].leads else { return }
    replication.untold[part] = min(replication.untold[part], number)
    replication.touchWritten(part)
  }

  /// Sends what was written in this turn; a follower whose link takes nothing now gets all that is remembered later.
  private mutating func sendResults(_ part: Int, _ id: PartitionID, _ epoch: Epoch) {
    let first = replication.untold[part]
    replication.untold[part] = .max
    for place in replication.parts![part].owner!.followers.indices {
      let follower = replication.parts![part].owner!.followers[place]
      guard follower.phase == .streaming, !follower.lacksResults else { continue }
      if mayTake(Int(follower.slot)) {
        sendResults(from: first, id, epoch, follower.stream, Int(follower.slot))
      } else {
        replication.parts![part].owner!.followers[place].lacksResults = true
      }
    }
  }

  /// Sends all remembered results to a follower; false if its link takes nothing now.
  private mutating func sendRemembered(
    _ part: Int, _ id: PartitionID, _ epoch: Epoch, _ place: Int, _ slot: Int
  ) -> Bool {
    var oldest = 0
    guard mayTake(slot) || keyspace.results.next(&oldest, of: id, now: wall) == nil else { return false }
    let stream = replication.parts![part].owner!.followers[place].stream
    sendResults(from: 0, id, epoch, stream, slot)
    replication.parts![part].owner!.followers[place].lacksResults = false
    return true
  }

  /// Sends what is remembered from a number on. Not the results of writes that were taken back: an offset alone would
  /// tell the follower nothing of that, and it may have another record there.
  private mutating func sendResults(from first: Int, _ id: PartitionID, _ epoch: Epoch, _ stream: UInt32, _ slot: Int) {
    var number = first
    while let saved = keyspace.results.next(&number, of: id, now: wall) {
      if shard.stillHas(saved.basis) { send(saved, id, epoch, stream, slot) }
    }
  }

  /// What followers are told of a fingerprint: as long as one of them may be a released node, what that would make of a
  /// retry.
  private func told(_ fingerprint: Fingerprint) -> UInt64 {
    shard.cluster.hasExactFingerprints ? fingerprint.value : fingerprint.released
  }

  private mutating func send(
    _ saved: ResultWindow.Entry, _ id: PartitionID, _ epoch: Epoch, _ stream: UInt32, _ slot: Int
  ) {
    let outcome = saved.result
    guard outcome.value.count <= limits.copiedValue else { return }
    makeRoom(FrameLayout.padded(SectionLayout.resultCount + saved.key.count + outcome.value.count), slot)
    replication.peers[slot]!.pointee.writer.pointee.result(
      id, epoch, stream: stream, offset: saved.basis.offset, fingerprint: told(saved.fingerprint),
      time: saved.end - UInt64(limits.idempotencyWindow), status: outcome.status.rawValue, record: outcome.form.flags,
      key: saved.key, value: outcome.value)
  }

  /// A replica's answer to its owner.
  private mutating func answer(_ part: Int, _ id: PartitionID) {
    guard let source = replication.parts![part].replica.source, Int(source) < replication.peers.count,
      let peer = replication.peers[Int(source)], peer.pointee.isConnected
    else { return }
    let (epoch, stream) = (replication.parts![part].replica.streamEpoch, replication.parts![part].replica.stream)
    guard let reply = replication.parts![part].replica.takeReply() else { return }
    makeRoom(32, Int(source), isAwaited: peer.pointee.isAwaited)
    switch reply {
    case .position(let end):
      peer.pointee.isAwaited = true
      peer.pointee.writer.pointee.mark(.position, id, epoch, stream: stream, at: end.epoch, end.offset)
    case .acknowledge(let offset):
      peer.pointee.writer.pointee.acknowledge(id, epoch, stream: stream, offset, isShort: shard.store.isShort)
    case .refuse(let promised):
      peer.pointee.isAwaited = true
      peer.pointee.writer.pointee.refuse(id, epoch, stream: stream, promised: promised)
    }
  }

  /// Answers those whose writes are held by enough members.
  mutating func settle(_ part: Int) {
    guard replication.parts![part].leads else { return }
    let owner = replication.owner(part)
    // Nearly always one waits, and needs no list.
    if owner.pointee.waiters.count <= 1, owner.pointee.readers.isEmpty {
      var answered = WaitToken.none
      let moved = owner.pointee.settle(&replication.parts![part].replica) { answered = WaitToken(rawValue: $0) }
      if moved { noteCommitted(part) }
      if answered != .none { answerWaiter(answered, part) }
      return
    }
    var answered: [UInt64] = []
    swap(&answered, &replication.spareTokens)
    if replication.parts![part].settle({ answered.append($0) }) { noteCommitted(part) }
    for token in answered { answerWaiter(WaitToken(rawValue: token), part) }
    answered.removeAll(keepingCapacity: true)
    swap(&answered, &replication.spareTokens)
  }

  /// A majority has more of a partition's log than before.
  private mutating func noteCommitted(_ part: Int) {
    let id = shard.partition(part)
    if shard.store.commit(id, upTo: replication.parts![part].replica.committed) { tellCommittedSoon(part) }
    wakeReaders(id)
  }

  /// Enough members hold what this one waits for.
  private mutating func answerWaiter(_ token: WaitToken, _ part: Int) {
    if operations.postponed.isPlain(token) {
      respondReplicated(token)
    } else if hasTime(token, part) {
      operations.giveLater(token, due: monotonic + Core.patience)
    } else {
      concernMet(token)
    }
  }

  // MARK: Frames

  /// Whether a member's link has room for more.
  private func mayTake(_ slot: Int) -> Bool {
    guard let connection = replicationConnection(slot) else { return false }
    return connection.pointee.output.unsent < Core.congestion
  }

  func replicationConnection(_ slot: Int) -> UnsafeMutablePointer<Connection>? {
    guard let peer = replication.peers[slot], peer.pointee.isConnected, slot < shard.cluster.routes.linkOfSlot.count else {
      return nil
    }
    let link = shard.cluster.routes.linkOfSlot[slot]
    guard link >= 0, links[link].pointee.state == .up, let id = links[link].pointee.connection,
      let connection = connections.find(id), connection.pointee.state == .open
    else { return nil }
    return connection
  }

  /// Sees to it that the frame being written has room for a section of `count` bytes, and leaves with this turn if that
  /// is awaited.
  mutating func makeRoom(_ count: Int, _ slot: Int, isAwaited: Bool = true) {
    if replication.peers[slot]!.pointee.writer.pointee.room < count { sendFrame(to: slot) }
    if isAwaited { replication.peers[slot]!.pointee.isAwaited = true }
  }

  /// Ends the frame that is being written to a member, if it has anything, and hands it over.
  mutating func sendFrame(to slot: Int) {
    guard let peer = replication.peers[slot], !peer.pointee.writer.pointee.isEmpty else { return }
    guard let connection = replicationConnection(slot) else { return peer.pointee.writer.pointee.removeAll() }
    if replies.isOpen(on: connection) { replies.sealReply(&connections, &shard) }
    let length = peer.pointee.writer.pointee.count
    let base = peer.pointee.writer.pointee.base
    FrameLayout.seal(
      base, length: length, .replicate, count: min(peer.pointee.writer.pointee.sections, Int(UInt16.max)), id: 0,
      connection.pointee.peer!.pointee.outgoing)
    // A small frame is copied behind what is there; of a larger one only the head is, and the rest is sent from where
    // it was written.
    let copied = length <= limits.copiedValue ? length : FrameLayout.headCount
    let chunk = connections.reserve(connection, copied)
    chunk.end.copyMemory(from: base, byteCount: copied)
    connections.didWriteFrame(connection, chunk, copied, &shard)
    guard copied < length else { return peer.pointee.writer.pointee.removeAll() }
    let rest = UnsafeRawBufferPointer(start: base + copied, count: length - copied)
    connections.setTail(chunk, rest, Pin(kind: .frameRest, core: 0, segment: 0), connection)
    peer.pointee.writer.pointee.move(to: shard.pages.take())
  }
}
