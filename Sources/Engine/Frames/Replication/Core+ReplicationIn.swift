import Wire

// What comes from other members: sections for this core's partitions, or for another core's.
extension Core {
  /// Takes a REPLICATE frame whose checksum fits; false if it isn't sound.
  mutating func receiveReplication(_ frame: FrameView, from peer: UnsafeMutablePointer<PeerState>) -> Bool {
    guard let cursor = try? SectionCursor(frame.payload) else { return false }
    runBatch()
    let slot = !shard.isReplicated ? .max : slot(of: peer)
    guard slot != .max else { return true }
    var rest = cursor
    let sections = replication.sections!
    while true {
      var count = 0
      while count < ReplicationState.sectionsTogether, let section = rest.take() {
        let isGrant = section.kind == .grant
        let core = isGrant ? Int(section.session % UInt64(shard.coreCount)) : shard.core(of: section.partition)
        if core == index {
          if isGrant {
            receiveGrant(section, from: slot)
            continue
          }
          (sections + count).initialize(to: section)
          count += 1
        } else if mayPass(section, to: core) {
          let payload = shard.outboxes[core].begin(.replicate, 8 + section.length)
          payload.storeBytes(of: UInt64(slot), as: UInt64.self)
          (payload + 8).copyMemory(from: section.base, byteCount: section.length)
        }
      }
      guard count > 0 else { return true }
      fetch(sections, count)
      for index in 0..<count { receive(sections[index], from: slot) }
    }
  }

  /// Whether a section may go to the core that has its partition. If that doesn't keep up, it may not; what is lost on
  /// the way is asked for again. Records must not come without results that were lost before them: so none goes there
  /// until its owner begins a new stream, in which all results come first.
  mutating func mayPass(_ section: SectionView, to core: Int) -> Bool {
    let partition = section.partition.rawValue
    if shard.outboxes[core].count > limits.linkBytes {
      shard.metrics.count(.overloaded)
      if section.kind == .result { replication.deaf.insert(partition) }
      return false
    }
    guard !replication.deaf.isEmpty else { return true }
    if section.kind == .open { replication.deaf.remove(partition) }
    return !(section.kind == .append || section.kind == .result) || !replication.deaf.contains(partition)
  }

  /// Fetches what sections will need: each follows some dependent loads, and theirs are independent of each other.
  private func fetch(_ sections: UnsafeMutablePointer<SectionView>, _ count: Int) {
    guard count > 1 else { return }
    for index in 0..<count {
      let id = sections[index].partition
      if sections[index].isAppend { replication.fetchReplica(shard.part(id)) } else { replication.fetchOwner(shard.part(id)) }
      shard.store.prefetchReplicated(id)
    }
    for index in 0..<count {
      let section = sections[index]
      if section.isAppend {
        replication.hashes![index] = shard.store.prefetchAppend(section.partition, section.payload)
      } else {
        replication.fetchFollowers(shard.part(section.partition))
      }
      shard.store.prefetchFirstVictim(section.partition)
    }
    for index in 0..<count {
      let section = sections[index]
      let replaces = section.isAppend && section.hasRecords
      replication.replaced![index] =
        replaces ? shard.store.prefetchReplaced(section.partition, replication.hashes![index]) : 0
      if replaces { shard.store.forLaterHashes(in: section.payload) { _ = shard.store.prefetchReplaced(section.partition, $0) } }
      shard.store.prefetchVictimPage(section.partition)
    }
    for index in 0..<count {
      shard.store.prefetchSegment(replication.replaced![index])
      shard.store.prefetchVictimSegment(sections[index].partition)
    }
  }

  /// Fetches what operations on replicated partitions of this core will need beside the store.
  func fetchParts(_ operations: UnsafePointer<Operation>, _ fetches: UnsafePointer<Fetch>, _ count: Int) {
    guard shard.isReplicated, count > 1 else { return }
    for index in 0..<count where fetches[index].partition != nil && operations[index].kind.isWrite {
      replication.fetchOwner(shard.part(operations[index].key.partition))
    }
    for index in 0..<count where fetches[index].partition != nil && operations[index].kind.isWrite {
      replication.fetchFollowers(shard.part(operations[index].key.partition))
    }
  }

  /// Takes a section that another core received.
  mutating func receiveReplication(_ payload: UnsafeRawPointer) {
    guard shard.isReplicated else { return }
    let slot = MemberSlot(payload.load(as: UInt64.self))
    let section = SectionView(checked: payload + 8)
    section.kind == .grant ? receiveGrant(section, from: slot) : receive(section, from: slot)
  }

  private mutating func receive(_ section: SectionView, from slot: MemberSlot) {
    let part = shard.part(section.partition)
    let kind = section.kind
    switch kind {
    case .acknowledge: replication.touchAcknowledged(part)
    case .append, .result, .invalidate, .invalidated: replication.touchWritten(part)
    case .open, .truncate, .start, .position, .refuse, .confirm, .confirmed, .grant: replication.touch(part)
    }
    if kind == .start || kind == .append && section.flags & SectionLayout.isUnawaited == 0 {
      replication.peers[Int(slot)]?.pointee.isAwaited = true
    }
    switch kind {
    case .open:
      replication.surplus.cancel(part)
      handle(.open, section, slot, part)
    case .truncate:
      handle(.truncate(LogEnd(epoch: section.markEpoch, offset: section.markOffset)), section, slot, part)
    case .start:
      let entries = (0..<section.epochCount).map {
        EpochHistory.Entry(epoch: section.epoch($0).epoch, first: section.epoch($0).first)
      }
      guard let history = EpochHistory(entries) else { return }
      let resets = section.flags & SectionLayout.resets != 0
      let wasStarted = replication.parts![part].replica.isStarted
      handle(.start(resets: resets, next: section.offset, history), section, slot, part)
      if let forgotten = section.forgotten, !wasStarted, replication.parts![part].replica.isStarted {
        shard.store.forget(upTo: forgotten, of: section.partition)
      }
    case .append:
      handle(
        .append(first: section.offset, end: section.end, committed: section.committed), section, slot, part)
    case .position:
      answered(.position(LogEnd(epoch: section.markEpoch, offset: section.markOffset)), section, slot, part)
    case .acknowledge:
      let isShort = section.flags & SectionLayout.isShort != 0
      replication.peers[Int(slot)]?.pointee.isShort = isShort
      if replication.parts![part].leads {
        replication.owner(part).pointee.note(isShort: isShort, slot, section.epoch, stream: section.stream)
      }
      if replication.peers[Int(slot)]?.pointee.pace.underWay ?? 0 > 0 {
        replication.peers[Int(slot)]!.pointee.pace.acknowledged(part, upTo: section.offset.rawValue, now: monotonic)
      }
      answered(.acknowledge(section.offset), section, slot, part)
    case .refuse: answered(.refuse(section.markEpoch), section, slot, part)
    case .result: remember(section, slot, part)
    case .confirm: confirm(section, slot, part)
    case .invalidate: invalidate(section, slot)
    case .invalidated: invalidated(section.round, by: slot)
    case .grant: preconditionFailure("a grant is a request's, not a partition's")
    case .confirmed:
      if let reply = SurplusCopies.Ticket(round: section.round) {
        return replication.surplus.receive(reply: reply, part)
      }
      guard replication.parts![part].owner?.epoch == section.epoch else { return }
      if replication.parts![part].owner!.confirmed(section.round, by: slot) { settle(part) }
    }
  }

  // MARK: As a replica

  private mutating func handle(
    _ message: ReplicationMessage, _ section: SectionView, _ slot: MemberSlot, _ part: Int
  ) {
    let action = receive(message, section.epoch, section.stream, slot, part)
    guard action == .append else { return }
    append(section.payload, upTo: section.end, committed: section.committed, part)
  }

  /// What a message of an owner means, and what it asks of the log but for records.
  mutating func receive(
    _ message: ReplicationMessage, _ epoch: Epoch, _ stream: UInt32, _ slot: MemberSlot, _ part: Int
  ) -> PartitionReplication.Action {
    let id = shard.partition(part)
    var deposed: [UInt64] = []
    noteOwnRecords(part)
    let wasStarted = replication.parts![part].replica.isStarted
    let action = replication.parts![part].receive(message, epoch, stream: stream, from: slot) { deposed.append($0) }
    for token in deposed { concernFailed(WaitToken(rawValue: token), .ownerDeposed) }
    if !replication.parts![part].leads { shard.store.setReplicated(id, isPassive: true) }
    switch action {
    case .nothing, .append: break
    case .reset:
      shard.store.reset(id)
    case .truncate(let offset):
      truncate(id, behind: offset, part)
    }
    // Not one that was ignored: a stream that goes on stays what it is.
    if case .start(_, let next, _) = message, !wasStarted, replication.parts![part].replica.isStarted {
      shard.store.beginStream(id, isCopy: next == Offset.none.next)
    }
    return action
  }

  private mutating func truncate(_ id: PartitionID, behind offset: Offset, _ part: Int) {
    let now = wall
    var ledger = LossLedger()
    swap(&ledger, &replication.ledger)
    let before = ledger.total
    let epoch = replication.parts![part].replica.promised
    let owner = replication.parts![part].replica.source.flatMap { replication.peers[Int($0)]?.pointee.node } ?? .none
    let isDone = shard.store.truncate(id, behind: offset) { record in
      if record.flags & Core.unsafelyAnswered != 0 { ledger.note(record, id, by: epoch, of: owner, now: now) }
    }
    swap(&ledger, &replication.ledger)
    for entry in replication.ledger.newest(Int(min(replication.ledger.total - before, 100))) { logLoss(entry) }
    // Without memory even for that: all is fetched again. The owner sees it by the position.
    if !isDone {
      shard.store.reset(id)
      replication.parts![part].replica.reset()
    }
  }

  private mutating func logLoss(_ entry: LossLedger.Entry) {
    var line: [UInt8] = []
    appendJSON("\"message\":\"acknowledged write lost\",\"type\":\"LOST\",\"key\":", to: &line)
    appendJSONString(String(decoding: entry.key, as: UTF8.self), to: &line)
    appendJSON(",\"map\":", to: &line)
    appendJSONString(String(decoding: entry.map, as: UTF8.self), to: &line)
    let revision = entry.revision
    appendJSON(",\"revision\":", to: &line)
    appendJSONString(
      "\(revision.partition.rawValue)-\(revision.epoch.rawValue)-\(revision.offset.rawValue)", to: &line)
    appendJSON(",\"written\":", to: &line)
    appendJSONInteger(entry.written, to: &line)
    let text = shard.turn.messages.copy(line)
    shard.effects.append(.log(.warning, text.baseAddress!, count: text.count))
  }

  /// The record flag of a write that was answered before a majority held it.
  static var unsafelyAnswered: UInt8 { 0x08 }

  /// Appends records that were accepted; if there is no memory for all of them, the log ends before.
  private mutating func append(
    _ payload: UnsafeRawBufferPointer, upTo end: Offset, committed: Offset, _ part: Int
  ) {
    let id = shard.partition(part)
    shard.store.commit(id, upTo: min(committed, end))
    var rest = payload
    while rest.count > 0 {
      let record = RecordView(rest.baseAddress!)
      if record.isContinued {
        guard let taken = appendTogether(rest, part) else { return }
        rest = UnsafeRawBufferPointer(rebasing: rest[taken...])
        continue
      }
      do {
        try shard.store.append(record, to: id, time: wall)
      } catch {
        return fallShort(of: record.offset, part, error)
      }
      rest = UnsafeRawBufferPointer(rebasing: rest[record.room...])
    }
    shard.store.cover(id, upTo: end)
  }

  /// A record that was accepted could not be stored: the log ends before it. The owner hears nothing, and asks again.
  mutating func fallShort(of offset: Offset, _ part: Int, _ error: StoreError) {
    shard.metrics.count(.overloaded)
    // It has all before, also what cleaning left nothing of: the store must end where the replica does.
    shard.store.cover(shard.partition(part), upTo: offset.previous)
    replication.parts![part].replica.didTruncate(to: offset.previous)
    replication.parts![part].replica.stopListening()
    replication.noteFailure(StallReason(error), part)
  }

  /// A member asks whether it may drop its copy. It asks again if it gets no reply.
  private mutating func release(_ ticket: SurplusCopies.Ticket, _ section: SectionView, _ slot: MemberSlot) {
    guard replication.parts![shard.part(section.partition)].releases(slot, section.epoch, version: ticket.version),
      replication.isConnected(slot)
    else { return }
    makeRoom(24, Int(slot))
    replication.peers[Int(slot)]!.pointee.writer.pointee.round(
      .confirmed, section.partition, section.epoch, ticket.grant)
  }

  /// An owner wants to know whether it still is one, for its readers.
  private mutating func confirm(_ section: SectionView, _ slot: MemberSlot, _ part: Int) {
    if let ticket = SurplusCopies.Ticket(round: section.round) { return release(ticket, section, slot) }
    var deposed: [UInt64] = []
    noteOwnRecords(part)
    let confirms = replication.parts![part].confirms(section.epoch) { deposed.append($0) }
    for token in deposed { concernFailed(WaitToken(rawValue: token), .ownerDeposed) }
    if !replication.parts![part].leads { shard.store.setReplicated(section.partition, isPassive: true) }
    guard confirms, replication.peers[Int(slot)]?.pointee.isConnected == true else { return }
    makeRoom(24, Int(slot))
    replication.peers[Int(slot)]!.pointee.writer.pointee.round(
      .confirmed, section.partition, section.epoch, section.round)
  }

  /// The result of a write with an idempotency key, which comes before its record.
  private mutating func remember(_ section: SectionView, _ slot: MemberSlot, _ part: Int) {
    guard replication.parts![part].replica.isListening(section.epoch, stream: section.stream),
      !section.resultKey.isEmpty
    else { return }
    var result = OperationResult(status: Status(rawValue: section.status))
    if result.status.isError { result.problem = Problem(result.status) }
    result.value = section.resultValue
    if !result.value.isEmpty { result.form = OperationResult.Form(rawValue: section.flags) ?? .value }
    // It may be older than the stream's epoch; the history tells, which came when the stream was started.
    let epoch = replication.parts![part].replica.history.end(at: section.offset).epoch
    let basis = Revision(partition: section.partition, epoch: epoch, offset: section.offset)
    // A result from a snapshot is based on no record.
    if section.offset != .none, !result.status.isError {
      result.hasRevision = true
      result.revision = basis
    }
    keyspace.results.remember(
      section.resultKey, section.partition, Fingerprint(told: section.fingerprint), result, basis: basis,
      now: section.time, limits: limits)
  }

  // MARK: As an owner

  private mutating func answered(
    _ message: ReplicationMessage, _ section: SectionView, _ slot: MemberSlot, _ part: Int
  ) {
    let id = section.partition
    replication.parts![part].appended(ifOwner: shard.store.nextOffset(of: id).previous)
    let moves = replication.parts![part].receive(
      answer: message, section.epoch, stream: section.stream, from: slot, keepsFrom: shard.store.removalsKept(from: id),
      now: monotonic)
    let committed = replication.parts![part].replica.committed
    var mayAnswer = moves
    // The second acknowledgement of a record that one was enough for changes nothing.
    if moves, case .acknowledge(let offset) = message, offset <= committed {
      mayAnswer = replication.hasNews[part] || !replication.owner(part).pointee.awaitsOthers
    }
    if mayAnswer {
      settle(part)
      if replication.parts![part].replica.committed > committed {
        replication.peers[Int(slot)]!.pointee.committedAt = monotonic
      }
    }
    // What it was promised by `removalsKept` must be there until it has it, also if cleaning comes by in this turn.
    if case .position = message { shard.updateTombstoneFloor(of: shard.partition(part)) }
    guard replication.parts![part].leads else { return }
    let owner = replication.owner(part)
    if !owner.pointee.isActive || owner.pointee.successor != nil { updatePartitionRequest(part) }
  }
}
