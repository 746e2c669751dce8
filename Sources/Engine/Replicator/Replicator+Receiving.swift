import Basics
import ServerWire
import Topology
import Wire

// Handles sections from other members, for this core's partitions or another core's.
extension Replicator {
  /// See `SectionGroup.Entry.prefetched`.
  typealias Prefetched = UnsafeBufferPointer<RecordFetch>

  /// Reads the next sections of a REPLICATE frame. Those for other cores are forwarded, and grants are set aside.
  /// Returns the rest, prefetched, for `apply`: valid until the next call, and empty at the end of the frame.
  mutating func takeSections(_ cursor: inout SectionCursor, from slot: MemberSlot, _ shard: inout Shard)
    -> UnsafeBufferPointer<SectionGroup.Entry>
  {
    precondition(state.parts != nil, "sections arrived before replication began")
    state.incoming.removeAll()
    while !state.incoming.isFull, let section = cursor.take() {
      let isGrant = section.isGrant
      let core = isGrant ? Int(section.session % UInt64(shard.coreCount)) : shard.core(of: section.partition)
      if core != shard.index {
        guard mayPass(section, to: core, &shard) else { continue }
        let payload = shard.outboxes[core].begin(.replicate, 8 + section.length)
        payload.storeBytes(of: UInt64(slot), as: UInt64.self)
        (payload + 8).copyMemory(from: section.base, byteCount: section.length)
      } else if isGrant {
        state.grants.append(section)
      } else {
        let records: SectionView? = section.isResult ? cursor.takeAppend(to: section.partition) : nil
        state.incoming.append(records ?? section, after: records == nil ? nil : section, shard.store)
        let part = shard.part(section.partition)
        if section.isAppend || section.isResult { state.fetchReplica(part) } else { state.fetchOwner(part) }
      }
    }
    state.incoming.prefetch(shard.store) { state.fetchFollowers(shard.part($0)) }
    return state.incoming.entries
  }

  /// The grants that `takeSections` has set aside. After the frame's records, they can be answered at once.
  @inline(__always) mutating func nextGrant() -> SectionView? { state.grants.pop() }

  /// Whether a section may be forwarded to its partition's core. If that core is overloaded, the section is dropped and
  /// requested again later. Records must not arrive without the results that precede them, so after a result is
  /// dropped, records and results are dropped until the owner opens a new stream, which resends all results first.
  mutating func mayPass(_ section: SectionView, to core: Int, _ shard: inout Shard) -> Bool {
    let partition = section.partition.rawValue
    if shard.outboxes[core].count > shard.limits.linkBytes {
      shard.metrics.count(.overloaded)
      if section.kind == .result { state.deaf.insert(partition) }
      return false
    }
    guard !state.deaf.isEmpty else { return true }
    if section.kind == .open { state.deaf.remove(partition) }
    return !(section.kind == .append || section.kind == .delta || section.kind == .result)
      || !state.deaf.contains(partition)
  }

  /// Prefetches the replication state that operations on this core's partitions will need.
  func fetchParts(
    _ operations: UnsafePointer<Operation>, _ fetches: UnsafePointer<Fetch>, _ count: Int, _ shard: borrowing Shard
  ) {
    guard shard.isReplicated, count > 1 else { return }
    for index in 0..<count where fetches[index].partition != nil && operations[index].kind.isWrite {
      state.fetchOwner(shard.part(operations[index].key.partition))
    }
    for index in 0..<count where fetches[index].partition != nil && operations[index].kind.isWrite {
      state.fetchFollowers(shard.part(operations[index].key.partition))
    }
  }

  /// Applies an entry that `takeSections` has returned.
  @inline(always)
  mutating func apply(_ entry: SectionGroup.Entry, from slot: MemberSlot, _ shard: inout Shard, _ results: inout Dedup)
  {
    if let result: SectionView = entry.result { applyResult(result, shard, &results) }
    apply(entry.section, from: slot, prefetched: entry.prefetched, &shard, &results)
  }

  /// Applies a section of one of this core's partitions.
  @inline(__always)
  mutating func apply(
    _ section: SectionView, from slot: MemberSlot, prefetched: Prefetched = Prefetched(start: nil, count: 0),
    _ shard: inout Shard, _ results: inout Dedup
  ) {
    if section.isAppend { return applyAppend(section, from: slot, prefetched, &shard) }
    if section.isAcknowledgement { return applyAcknowledgement(section, from: slot, &shard) }
    applyOther(section, from: slot, &shard, &results)
  }

  private mutating func applyAppend(
    _ section: SectionView, from slot: MemberSlot, _ prefetched: Prefetched, _ shard: inout Shard
  ) {
    let (part, end, committed) = (shard.part(section.partition), section.end, section.committed)
    state.touchWritten(part)
    if section.flags & SectionLayout.isUnawaited == 0 { state.expectFrame(to: Int(slot)) }
    // Records may depose an owner. On a running stream they only need to be the next ones.
    guard !state[part].leads, state[part].replica.isStarted else {
      return handle(.append(first: section.offset, end: end, committed: committed), section, slot, part, &shard)
    }
    let verdict = state[part].replica.accept(
      section.epoch, stream: section.stream, first: section.offset, end: end, committed: committed)
    if verdict == .take { append(section, from: slot, prefetched, part, &shard) }
  }

  private mutating func applyAcknowledgement(_ section: SectionView, from slot: MemberSlot, _ shard: inout Shard) {
    let (part, offset) = (shard.part(section.partition), section.offset)
    state.schedule.noteWrite(part)
    let isShort = section.flags & SectionLayout.isShort != 0
    if let peer = state.peers[Int(slot)] {
      peer.pointee.isShort = isShort
      if isShort { peer.pointee.shortUntil = shard.monotonic + 500_000_000 }
      if !peer.pointee.deltas.isEmpty { peer.pointee.deltas.acknowledge(part, upTo: offset) }
      if peer.pointee.pace.underWay > 0 {
        peer.pointee.pace.acknowledged(part, upTo: offset.rawValue, now: shard.monotonic)
      }
    }
    guard state[part].leads else { return }
    let (owner, last) = (state.owner(part), shard.store.nextOffset(of: section.partition).previous)
    state[part].appended(upTo: last)
    let moves =
      owner.pointee.epoch == section.epoch
      && owner.pointee.receive(
        acknowledgement: offset, from: slot, stream: section.stream, isShort: isShort,
        isExhausted: section.flags & SectionLayout.isExhausted != 0, last: last, now: shard.monotonic)
    // A second acknowledgement changes nothing if the first was sufficient.
    if moves, offset > state[part].replica.committed || state.hasNews[part] || !owner.pointee.awaitsOthers {
      settle(part, after: slot, &shard)
    }
    if owner.pointee.owesCommit { state.touch(part) }
    if !owner.pointee.isActive || owner.pointee.successor != nil { updatePartitionRequest(part, &shard) }
  }

  @inline(never)
  private mutating func applyOther(
    _ section: SectionView, from slot: MemberSlot, _ shard: inout Shard, _ results: inout Dedup
  ) {
    guard section.kind != .grant else { return events.append(.granted(section, slot)) }
    guard !takeJournalMessage(section, from: slot) else { return }
    let part = shard.part(section.partition)
    let kind = section.kind
    switch kind {
    case .reads, .confirm, .confirmed: break
    case .result, .delta, .invalidate, .invalidated: state.touchWritten(part)
    default: state.touch(part)
    }
    if kind == .start { state.expectFrame(to: Int(slot)) }
    switch kind {
    case .open:
      state.surplus.cancel(part)
      if shard.journalState.loading.contains(Int(section.partition.rawValue)),
        section.epoch >= state[part].replica.promised
      {
        cancelLoading(section.partition, &shard)
      }
      handle(.open, section, slot, part, &shard)
    case .truncate:
      handle(.truncate(LogEnd(epoch: section.markEpoch, offset: section.markOffset)), section, slot, part, &shard)
    case .start:
      let entries = (0..<section.epochCount).map {
        EpochHistory.Entry(epoch: section.epoch($0).epoch, first: section.epoch($0).first)
      }
      guard let history = EpochHistory(entries) else { return }
      let resets = section.flags & SectionLayout.resets != 0
      let wasStarted = state[part].replica.isStarted
      handle(.start(resets: resets, next: section.offset, history), section, slot, part, &shard)
      if let forgotten = section.forgotten, !wasStarted, state[part].replica.isStarted {
        shard.store.forget(upTo: forgotten, of: section.partition)
      }
    case .position:
      discardOutdatedCopies(ifRefused: section, by: slot, part, &shard)
      answered(.position(LogEnd(epoch: section.markEpoch, offset: section.markOffset)), section, slot, part, &shard)
    case .refuse: answered(.refuse(section.markEpoch), section, slot, part, &shard)
    case .delta: events.append(.delta(DeltaSection(section), slot))
    case .result: applyResult(section, shard, &results)
    case .reads:
      for index in 0..<section.tagCount { shard.store.markRead(tag: section.tag(index), in: section.partition) }
    case .confirm: confirm(section, slot, part, &shard)
    case .invalidate: invalidate(section, slot, &shard)
    case .invalidated: invalidated(section.round, by: slot, &shard)
    case .append, .acknowledge, .grant: preconditionFailure("handled before")
    case .confirmed: confirmed(section, slot, part, &shard)
    }
  }

  // MARK: As a replica

  /// Whether the record is the next one of its partition, which belongs to this core.
  func isExpected(_ section: SectionView, _ shard: borrowing Shard) -> Bool {
    let part = shard.part(section.partition)
    return state[part].replica.isListening(section.epoch, stream: section.stream)
      && section.offset == state[part].replica.last.next
  }

  /// Applies a long record, whose value is staged.
  mutating func applyLong(_ section: SectionView, _ staged: StagedValue, from slot: MemberSlot, _ shard: inout Shard) {
    let part = shard.part(section.partition)
    state.touch(part)
    state.expectFrame(to: Int(slot))
    let message = ReplicationMessage.append(first: section.offset, end: section.end, committed: section.committed)
    guard receive(message, section.epoch, section.stream, slot, part, &shard) == .append else {
      return shard.discard(staged)
    }
    shard.store.commit(section.partition, upTo: min(section.committed, section.end))
    do throws(StoreError) {
      if shard.store.isShort, lacksRoomForNewCopy(part, bytes: 0, &shard),
        shard.store.addsData(section.record, to: section.partition)
      {
        throw .full
      }
      if shard.store.isEvicting { noteCopied(part, bytes: staged.filled, &shard) }
      try shard.store.append(section.record, value: staged, to: section.partition, time: shard.wall)
      if shard.logsRequests { shard.logReplicated(section.record, in: section.partition, from: slot) }
    } catch {
      shard.discard(staged)
      fallShort(of: section.end, part, error, &shard)
    }
  }

  @inline(never)
  private mutating func handle(
    _ message: ReplicationMessage, _ section: SectionView, _ slot: MemberSlot, _ part: Int, _ shard: inout Shard
  ) {
    let action = receive(message, section.epoch, section.stream, slot, part, &shard)
    if action == .append { append(section, from: slot, Prefetched(start: nil, count: 0), part, &shard) }
  }

  @inline(__always)
  private mutating func append(
    _ section: SectionView, from slot: MemberSlot, _ prefetched: Prefetched, _ part: Int, _ shard: inout Shard
  ) {
    append(section, prefetched, part, &shard)
    if shard.logsRequests { shard.logReplicated(section.payload, in: section.partition, from: slot) }
  }

  /// Processes a message from an owner and applies its effect on the log, except for appending records.
  mutating func receive(
    _ message: ReplicationMessage, _ epoch: Epoch, _ stream: UInt32, _ slot: MemberSlot, _ part: Int,
    _ shard: inout Shard
  ) -> PartitionReplication.Action {
    let id = shard.partition(part)
    var deposed: [DeposedWait] = []
    noteOwnRecords(part, &shard)
    let wasStarted = state[part].replica.isStarted
    let action = state[part].receive(message, epoch, stream: stream, from: slot) { deposed.append($0) }
    for wait in deposed { events.append(Event(wait)) }
    if !state[part].leads { shard.store.setReplicated(id, isPassive: true) }
    switch action {
    case .nothing, .append: break
    case .reset:
      shard.emptyCopy(of: id)
    case .truncate(let offset):
      truncate(id, behind: offset, part, &shard)
    }
    // An ignored start must not affect a running stream.
    if case .start(_, let next, _) = message, !wasStarted, state[part].replica.isStarted {
      shard.store.beginStream(id, isCopy: next == Offset.none.next)
    }
    return action
  }

  private mutating func truncate(_ id: PartitionID, behind offset: Offset, _ part: Int, _ shard: inout Shard) {
    let now = shard.wall
    var ledger = LossLedger()
    swap(&ledger, &state.ledger)
    let before = ledger.total
    let epoch = state[part].replica.promised
    let owner = state[part].replica.source.flatMap { state.peers[Int($0)]?.pointee.node } ?? .none
    let isDone = shard.store.truncate(id, behind: offset) { record in
      if record.flags & Replicator.unsafelyAnswered != 0 { ledger.note(record, id, by: epoch, of: owner, now: now) }
    }
    swap(&ledger, &state.ledger)
    for entry in state.ledger.newest(Int(min(state.ledger.total - before, 100))) {
      shard.log(.warning, "acknowledged write lost", type: "LOST") {
        $0.add("key", String(decoding: entry.key, as: UTF8.self))
        $0.add("map", String(decoding: entry.map, as: UTF8.self))
        $0.add("revision", entry.revision)
        $0.add("written", entry.written)
      }
    }
    // Out of memory even for truncation: fetch the whole partition again. The owner detects this from the position.
    if !isDone {
      shard.emptyCopy(of: id)
      state[part].replica.reset()
    }
  }

  /// The record flag of a write that was answered before a majority held it.
  static var unsafelyAnswered: UInt8 { 0x08 }

  /// Appends accepted records, stopping at the first one that there is no memory for.
  @inline(__always)
  private mutating func append(_ section: SectionView, _ prefetched: Prefetched, _ part: Int, _ shard: inout Shard) {
    let (id, payload, end) = (section.partition, section.payload, section.end)
    shard.store.commit(id, upTo: min(section.committed, end))
    if shard.store.isShort, !payload.isEmpty, lacksRoomForNewCopy(part, bytes: payload.count, &shard),
      shard.store.addsData(records: payload, to: id)
    {
      return fallShort(of: RecordView(payload.baseAddress!).offset, part, .full, &shard)
    }
    if shard.store.isEvicting { noteCopied(part, bytes: payload.count, &shard) }
    var (record, index) = (section.record, 0)
    let sectionEnd = section.base + section.length
    while record.base < sectionEnd {
      if record.isContinued {
        let rest = UnsafeRawBufferPointer(start: record.base, count: sectionEnd - record.base)
        guard let taken = appendTogether(rest, part, &shard) else { return }
        (record, index) = (RecordView(record.base + taken), prefetched.count)
        continue
      }
      do {
        let fetch = index < prefetched.count ? prefetched.baseAddress.unsafelyUnwrapped + index : nil
        try shard.store.append(record, to: id, time: shard.wall, prefetched: fetch)
      } catch {
        return fallShort(of: record.offset, part, error, &shard)
      }
      (record, index) = (RecordView(record.base + record.room), index &+ 1)
    }
    shard.store.cover(id, upTo: end)
  }

  /// Ends the log before an accepted record that could not be stored. The owner gets no reply and retries.
  mutating func fallShort(of offset: Offset, _ part: Int, _ error: StoreError, _ shard: inout Shard) {
    shard.metrics.count(.overloaded)
    // The store must end at the same offset as the replica state, including offsets skipped by compaction.
    shard.store.cover(shard.partition(part), upTo: offset.previous)
    state[part].replica.didTruncate(to: offset.previous)
    state[part].replica.stopListening()
    state.noteFailure(StallReason(error), part)
  }

  // MARK: As an owner

  /// Settles a partition after a follower's progress.
  @inline(__always)
  private mutating func settle(_ part: Int, after slot: MemberSlot, _ shard: inout Shard) {
    let committed = state[part].replica.committed
    settle(part, &shard)
    if state[part].replica.committed > committed { state.peers[Int(slot)]!.pointee.committedAt = shard.monotonic }
  }

  private mutating func answered(
    _ message: ReplicationMessage, _ section: SectionView, _ slot: MemberSlot, _ part: Int, _ shard: inout Shard
  ) {
    let id = section.partition
    state[part].appended(ifOwner: shard.store.nextOffset(of: id).previous)
    let moves = state[part].receive(
      answer: message, section.epoch, stream: section.stream, from: slot, keepsFrom: shard.store.removalsKept(from: id),
      now: shard.monotonic)
    if moves { settle(part, after: slot, &shard) }
    // Retain the tombstones promised by `removalsKept` until the follower has them, even if compaction runs this turn.
    if case .position = message { shard.updateTombstoneFloor(of: shard.partition(part)) }
    guard state[part].leads else { return }
    let owner = state.owner(part)
    if !owner.pointee.isActive || owner.pointee.successor != nil { updatePartitionRequest(part, &shard) }
  }
}
