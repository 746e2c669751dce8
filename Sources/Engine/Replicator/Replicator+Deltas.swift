import Basics
import ServerWire
import Topology
import Wire

// Sends a record without the bytes that a follower has: those of the value that an edit has changed, or the whole value
// of a put that the follower has relayed. A follower that cannot rebuild the record restarts its stream, and then gets
// it whole.
extension Replicator {
  /// Notes a write that has just changed part of the key's value.
  @inline(never)
  mutating func noteEdit(of key: KeyRef, _ revision: Revision, _ shard: borrowing Shard) {
    guard let record: RecordView = shard.store.peek(key), DeltaTable.valueCounts.contains(record.value.count),
      record.offset == revision.offset, let old: RecordView = shard.store.replaced(by: record, in: key.partition),
      shard.cluster.permits(.deltas)
    else { return }
    let (delta, part): (Delta, Int) = (Delta(from: old, to: record), shard.part(key.partition))
    guard state[part].leads, delta.length(for: record) <= min(record.length, ReplicationPeer.copiedRecord) else {
      return
    }
    let owner: UnsafeMutablePointer<Owner> = state.owner(part)
    owner.pointee.edits.add(delta, at: record.offset, followers: owner.pointee.followers)
  }

  /// Notes a put whose value a member keeps until it gets the reply.
  mutating func noteRelayed(
    _ base: Delta.Base, bytes: Int, _ revision: Revision, by slot: MemberSlot, _ shard: borrowing Shard
  ) {
    guard shard.cluster.permits(.deltas) else { return }
    state.deltas.insert(
      DeltaTable.Entry(
        revision: revision, delta: Delta(base: base, prefix: bytes, suffix: 0), holder: (slot, shard.monotonic)))
  }

  /// Keeps the value of a relayed put that has its reply, if this core's copy has yet to get the record.
  @inline(never)
  mutating func retain(_ value: UnsafeRawBufferPointer, for revision: Revision, _ shard: borrowing Shard) {
    let partition: Int = Int(revision.partition.rawValue)
    guard shard.isReplicated, shard.partitions.contains(partition), shard.cluster.routes.table[partition].isReadable,
      shard.cluster.permits(.deltas), !shard.hasReached(revision)
    else { return }
    state.retained.insert(value, for: revision)
  }

  /// Returns false, and sends nothing, if the follower needs the whole record.
  @inline(never)
  mutating func sendDelta(
    of record: RecordView, from first: Offset, _ part: Int, follower index: Int, isAwaited: Bool, isFirst: Bool,
    _ shard: inout Shard
  ) -> Bool {
    let (id, owner): (PartitionID, UnsafeMutablePointer<Owner>) = (shard.partition(part), state.owner(part))
    let slot: MemberSlot = owner.pointee.followers[index].slot
    guard
      let delta: Delta = owner.pointee.edits.take(record.offset, for: index)
        ?? (owner.pointee.followers[index].isKeptUp ? relayedDelta(of: record, in: id, by: slot, shard) : nil)
    else { return false }
    let peer: UnsafeMutablePointer<ReplicationPeer> = state.peers[Int(slot)]!
    let isLarge: Bool = record.value.count > DeltaWindow.smallValue
    makeRoom(delta.length(for: record), Int(slot), isAwaited: isFirst || isLarge, &shard)
    peer.pointee.writer.pointee.append(
      record, as: delta, from: first, id, owner.pointee.epoch, stream: owner.pointee.followers[index].stream,
      committed: state[part].replica.committed, isAwaited: isAwaited || isLarge)
    if isLarge { peer.pointee.deltas.add(record, of: part, now: shard.monotonic) }
    shard.metrics.count(.deltas)
    return true
  }

  /// Returns nil unless this member has relayed the record's value, and is certain to still have it.
  private func relayedDelta(of record: RecordView, in id: PartitionID, by slot: MemberSlot, _ shard: borrowing Shard)
    -> Delta?
  {
    guard let entry: DeltaTable.Entry = state.deltas.find(record.revision(in: id)),
      entry.holder == (slot, shard.monotonic), entry.delta.prefix == record.value.count,
      entry.delta.length(for: record) <= ReplicationPeer.copiedRecord
    else { return nil }
    return entry.delta
  }

  /// - Parameter relayed: the value that the section names, if this node has relayed it and still has it.
  mutating func apply(
    _ change: DeltaSection, relayed: UnsafeRawBufferPointer?, from slot: MemberSlot, _ shard: inout Shard
  ) {
    let (section, record): (SectionView, RecordView) = (change.section, change.record)
    let (id, part): (PartitionID, Int) = (section.partition, shard.part(section.partition))
    if section.flags & SectionLayout.isUnawaited == 0 { state.expectFrame(to: Int(slot)) }
    guard isExpected(section, shard) else {
      let message: ReplicationMessage = .append(first: section.offset, end: section.offset.previous, committed: .none)
      _ = receive(message, section.epoch, section.stream, slot, part, &shard)
      return
    }
    if relayed == nil, case .relayed = change.delta.base,
      let retained: [UInt8] = state.retained.take(record.revision(in: id))
    {
      return retained.withUnsafeBytes { apply(change, relayed: $0, from: slot, &shard) }
    }
    guard let value: SplicedValue = rebuild(change, relayed: relayed, shard) else {
      shard.metrics.count(.failedDeltas)
      return state[part].replica.open(section.epoch, stream: section.stream, from: slot)
    }
    guard
      state[part].replica.accept(
        section.epoch, stream: section.stream, first: section.offset, end: section.end, committed: section.committed)
        == .take
    else { return }
    shard.store.commit(id, upTo: min(section.committed, section.end))
    shard.turn.inputBudget.charge(record.length)
    if shard.store.isShort, lacksRoomForNewCopy(part, bytes: record.room, &shard), shard.store.addsData(record, to: id)
    {
      return fallShort(of: section.end, part, .full, &shard)
    }
    if shard.store.isEvicting { noteCopied(part, bytes: record.room, &shard) }
    do throws(StoreError) {
      try shard.store.append(record, value: value, to: id, time: shard.wall)
      if shard.logsRequests { shard.logReplicated(record, in: id, from: slot) }
    } catch {
      fallShort(of: section.end, part, error, &shard)
    }
  }

  /// Returns nil unless this node has the base, and the result has the record's checksum.
  private func rebuild(_ change: DeltaSection, relayed: UnsafeRawBufferPointer?, _ shard: borrowing Shard)
    -> SplicedValue?
  {
    let (delta, record): (Delta, RecordView) = (change.delta, change.record)
    var base: UnsafeRawBufferPointer? = relayed
    if case .stored(let offset) = delta.base, let old: RecordView = shard.store.peek(KeyRef(record, hash: record.hash)),
      old.offset == offset
    {
      base = old.value
      #if DEBUG
        if shard.configuration.mutation == .appliesToWrongBase {
          return SplicedValue(delta, of: old.bytes, change.inserted)
        }
      #endif
    }
    guard let base, delta.fits(baseCount: base.count) else { return nil }
    let value: SplicedValue = SplicedValue(delta, of: base, change.inserted)
    let checksum: UInt64 = xxh3(record.base + 8, count: record.valueStart - 8, seed: value.hash)
    return UInt32(truncatingIfNeeded: checksum) == record.checksum ? value : nil
  }
}
