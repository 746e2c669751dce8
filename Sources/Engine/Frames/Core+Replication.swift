import Basics
import ServerWire
import Topology
import Wire

// Connects the replicator to links and to pending operations.
extension Core {
  /// Handles the replicator's events.
  @inline(__always)
  mutating func drainReplicator() {
    if !replicator.events.isEmpty { handleReplicatorEvents() }
  }

  @inline(never)
  private mutating func handleReplicatorEvents() {
    while let event = replicator.events.pop() { handle(event) }
  }

  @inline(__always)
  private mutating func handle(_ event: Replicator.Event) {
    switch event {
    case .frame(let slot, let page, let length, let sections): send(page, length: length, sections: sections, to: slot)
    case .longRecord(let slot, let long): send(long, to: slot)
    case .durable(let token): respondDurable(token)
    case .deposed(let token): concernFailed(token, .ownerDeposed)
    case .readInterrupted(let token): repeatRead(token)
    case .committed(let partition): wakeReaders(partition)
    case .ownerChanged(let partition): operations.readers.wakeAll(of: partition)
    case .ownersChanged:
      operations.lines.noteOwnersChanged()
      resetFeed()
      moveJobs()
    case .delta(let change, let slot):
      replicator.apply(change, relayed: link(to: Int(slot))?.value(of: change.delta.base), from: slot, &shard)
    case .granted(let section, let slot): receiveGrant(section, from: slot)
    case .journal(let partition, let end, let slot, let isRequest):
      journal.receive(end, of: partition, from: slot, isRequest: isRequest, shard)
    case .invalidated(let hash):
      #if DEBUG
        if shard.configuration.mutation == .keepsCopies { return }
      #endif
      keyspace.cachedCopies.invalidate(hash, now: monotonicMilliseconds)
    }
  }

  @inline(__always)
  private mutating func respondDurable(_ token: WaitToken) {
    guard let pending = operations.postponed.find(token) else { return }
    if pending.pointee.isPlain { return respondReplicated(token) }
    // The node that relayed the write has the record and answers by itself, so the result can wait for other traffic.
    if pending.pointee.grantee != .max, pending.pointee.target.core == index, !isShuttingDown,
      replicator.isAcknowledged(pending.pointee.result.revision, by: pending.pointee.grantee, shard)
    {
      return operations.giveLater(token, due: monotonic + Replicator.deferral)
    }
    concernMet(token)
  }

  /// Sends what the partitions have to send in this turn: one frame to each member, unless it would be too long.
  mutating func turnReplication() {
    let checksAll = links.hasChanged || replicator.isTickDue(now: monotonic)
    for position in 0..<(checksAll ? replicator.slotCount : replicator.activeCount) {
      let slot = checksAll ? position : replicator.activeSlot(position)
      if links.hasChanged { replicator.setLink(slot, session: link(to: slot)?.pointee.session, &shard) }
      assert(replicator.linkSession(slot) == link(to: slot)?.pointee.session, "the replicator missed a link's change")
      let connection = connection(to: slot)
      let records = connection?.pointee.peer.unsafelyUnwrapped.pointee.interleaver.recordCount
      replicator.setUnsent(connection?.pointee.output.unsent, interleavedRecords: records ?? 0, to: slot)
      guard checksAll else { continue }
      replicator.setCongested(link(to: slot)?.pointee.isCongested(limits, now: monotonicMilliseconds) == true, slot)
    }
    links.hasChanged = false
    replicator.announce(&shard, &keyspace.results)
    drainReplicator()
    replicator.continueCatchUp(&shard)
    drainReplicator()
    replicator.orderActiveSlots()
    for position in 0..<replicator.activeCount {
      let slot = replicator.activeSlot(position)
      let hasFrame = replicator.hasFrame(for: slot)
      let connection = hasFrame ? connection(to: slot) : nil
      let isLinkBusy = hasFrame && isLinkBusy(slot, connection)
      let isDue = isLinkBusy || hasFrame && replicator.isFrameAwaited(by: MemberSlot(slot))
      if isDue, links.cork.holds(framesFor: connection) { continue }
      replicator.endFrame(to: slot, isLinkBusy: isLinkBusy, &shard)
    }
    replicator.pruneActiveSlots()
    drainReplicator()
  }

  /// What this core's partitions request of the control plane; nil if that hasn't changed. It is for
  /// `ControlPlane.setPartitionRequests`, together with the requests of the other cores.
  package mutating func takePartitionRequests() -> [PartitionRequest]? { replicator.takePartitionRequests() }

  // MARK: Links

  /// A member's link, if it is up.
  @inline(__always)
  private func link(to slot: Int) -> UnsafeMutablePointer<Link>? {
    guard let node = replicator.node(at: slot), slot < shard.cluster.routes.linkOfSlot.count else { return nil }
    let index = shard.cluster.routes.linkOfSlot[slot]
    guard index >= 0, links[index].pointee.state == .up, links[index].pointee.node == node else { return nil }
    return links[index]
  }

  private func connection(to slot: Int) -> UnsafeMutablePointer<Connection>? {
    guard let id = link(to: slot)?.pointee.connection, replicator.linkSession(slot) != nil,
      let connection = connections.find(id), connection.pointee.state == .open
    else { return nil }
    return connection
  }

  /// Whether something else goes to a member at the end of this turn.
  private func isLinkBusy(_ slot: Int, _ connection: UnsafeMutablePointer<Connection>?) -> Bool {
    guard let connection else { return true }
    return connection.pointee.isDirty || !links[shard.cluster.routes.linkOfSlot[slot]].pointee.queue.isEmpty
  }

  // MARK: Sending

  @inline(never)
  private mutating func send(_ page: UnsafeMutableRawPointer, length: Int, sections: Int, to slot: MemberSlot) {
    guard let connection = connection(to: Int(slot)) else { return shard.pages.give(page) }
    if replies.isOpen(on: connection) { replies.sealReply(&connections, &shard) }
    FrameLayout.seal(
      page, length: length, .replicate, count: min(sections, Int(UInt16.max)), id: 0,
      connection.pointee.peer!.pointee.outgoing)
    // A small frame is copied. Of a larger one only the head is, and the rest is sent from its page.
    let copied = length <= limits.copiedValue ? length : FrameLayout.headCount
    let chunk = connections.reserve(connection, copied)
    chunk.end.copyMemory(from: page, byteCount: copied)
    connections.didWriteFrame(connection, chunk, copied, &shard)
    guard copied < length else { return shard.pages.give(page) }
    let rest = UnsafeRawBufferPointer(start: page + copied, count: length - copied)
    connections.setTail(chunk, rest, Pin(kind: .frameRest, core: 0, segment: 0), connection)
  }

  @inline(never)
  private mutating func send(_ long: OutgoingRecord, to slot: MemberSlot) {
    let pin = Pin(kind: .segment, core: UInt16(index), segment: long.segment)
    guard let connection = connection(to: Int(slot)) else { return shard.unpin(pin) }
    if replies.isOpen(on: connection) { replies.sealReply(&connections, &shard) }
    let length = long.frameLength
    if connections.interleaves(long.record.value.count, on: connection, shard) {
      var head = [UInt8](repeating: 0, count: length)
      head.withUnsafeMutableBytes { long.writeFrame(to: $0.baseAddress!, connection.pointee.peer!.pointee.outgoing) }
      let value = Interleaver.Value(head: head, bytes: long.record.value, pin: pin, isRecord: true)
      return connections.interleave(value, on: connection, &shard)
    }
    // With a long key, what precedes the value doesn't fit a chunk.
    let isShort = length <= Chunk.capacity / 2
    var chunk = connections.reserve(connection, isShort ? length : FrameLayout.headCount)
    let frame = isShort ? chunk.end : .allocate(byteCount: length, alignment: 16)
    long.writeFrame(to: frame, connection.pointee.peer!.pointee.outgoing)
    if !isShort { chunk.end.copyMemory(from: frame, byteCount: FrameLayout.headCount) }
    connections.didWriteFrame(connection, chunk, isShort ? length : FrameLayout.headCount, &shard)
    var value = long.record.value
    if !isShort {
      let rest = length - FrameLayout.headCount
      frame.copyMemory(from: frame + FrameLayout.headCount, byteCount: rest)
      connections.setTail(chunk, UnsafeRawBufferPointer(start: frame, count: rest), .heap, connection)
      // A send starts with bytes of a chunk.
      let lead = UnsafeRawBufferPointer(rebasing: value.prefix(8))
      connections.write(lead.bytes, to: connection)
      chunk = connection.pointee.output.last!
      value = UnsafeRawBufferPointer(rebasing: value[lead.count...])
    }
    if value.isEmpty { shard.unpin(pin) } else { connections.setTail(chunk, value, pin, connection) }
  }

  /// Sends the result of a relayed write together with its record. Returns false if a REPLY must do instead.
  mutating func grant(_ result: OperationResult, of operation: UnsafePointer<Operation>, _ target: ReplyTarget) -> Bool
  {
    let slot: MemberSlot = operation.pointee.source
    guard case .frame(let id, let request, let element) = target, let peer = connections.find(id)?.pointee.peer,
      peer.pointee.session > 0
    else { return false }
    let bytes: Int = operation.pointee.body.count &+ (operation.pointee.staged?.filled ?? 0)
    if DeltaTable.valueCounts.contains(bytes), operation.pointee.kind == .put {
      let base: Delta.Base = .relayed(
        session: peer.pointee.session, request: peer.pointee.pending[request].id, index: element.index)
      replicator.noteRelayed(base, bytes: bytes, result.revision, by: slot, shard)
    }
    replicator.grant(
      result, session: peer.pointee.session, request: peer.pointee.pending[request].id, index: Int(element.index),
      to: slot, &shard)
    drainReplicator()
    return true
  }

  // MARK: Receiving

  /// Takes a REPLICATE frame whose checksum is correct. Returns false if it is malformed.
  mutating func receiveReplication(_ frame: FrameView, from peer: UnsafeMutablePointer<PeerState>) -> Bool {
    guard var cursor = try? SectionCursor(frame.payload) else { return false }
    runBatch()
    let slot = shard.isReplicated ? slot(of: peer) : .max
    while slot != .max {
      let sections = replicator.takeSections(&cursor, from: slot, &shard)
      if sections.isEmpty { break }
      for entry in sections {
        replicator.apply(entry, from: slot, &shard, &keyspace.results)
        // Acknowledgements only complete waits, so their events are handled together.
        if !entry.section.isAcknowledgement { drainReplicator() }
      }
      replicator.events.visit { if case .durable(let token) = $0 { operations.postponed.prefetch(token) } }
      drainReplicator()
    }
    while let grant = replicator.nextGrant() { receiveGrant(grant, from: slot) }
    return true
  }

  /// Takes a section that another core received.
  mutating func receiveReplication(_ payload: UnsafeRawPointer) {
    guard shard.isReplicated else { return }
    let slot = MemberSlot(payload.load(as: UInt64.self))
    replicator.apply(SectionView(checked: payload + 8), from: slot, &shard, &keyspace.results)
    drainReplicator()
  }

  /// A write that this core sent on is done: its answer waits for the record alone. One that isn't known any more, or
  /// contradicts itself, is left to the result proper.
  private mutating func receiveGrant(_ section: SectionView, from slot: MemberSlot) {
    guard let node = replicator.node(at: Int(slot)),
      let link = links.all.first(where: { $0.pointee.session == section.session && $0.pointee.state == .up }),
      link.pointee.node == node, let request = link.frame(section.request),
      section.index < request.pointee.count, !request.pointee.entries[section.index].isDone
    else { return }
    operations.postponed.prefetch(after: section.index, in: request)
    let token = request.pointee.entries[section.index].token
    guard let pending = operations.postponed.find(token), pending.pointee.kind.isWrite,
      pending.pointee.partition == section.partition
    else { return }
    var result = OperationResult(status: Status(rawValue: section.status))
    result.hasRevision = true
    result.revision = section.granted
    answerWhenHeld(token, result)
  }
}
