import ServerWire
import Topology
import Wire

// The steady state of an owner, in which all followers lack the same few records. This writes the same sections as
// `instructFollowers`, without searching the log or considering each follower's phase.
extension Replicator {
  /// Sends this turn's records to all followers. Returns false, and changes nothing, outside the steady state.
  ///
  /// - Precondition: `Owner.awaitsOthers`.
  @inline(never)
  mutating func streamNewRecords(_ part: Int, _ id: PartitionID, last: Offset, _ shard: inout Shard) -> Bool {
    #if DEBUG
      if shard.configuration.mutation == .splitsBatches { return false }
    #endif
    let owner = state.owner(part)
    guard let from = owner.pointee.steadyOffset,
      let records = shard.store.newRecords(of: id, from: from, maximumBytes: ReplicationPeer.copiedRecord),
      let nearest = nearestSteadyFollower(of: owner, sectionBytes: SectionLayout.appendCount &+ records.count)
    else { return false }
    let mayBeDelta: Bool =
      records.count > DeltaTable.valueCounts.lowerBound && !(state.deltas.isEmpty && owner.pointee.edits.isEmpty)
    if mayBeDelta, from < last || records.count > DeltaWindow.smallValue, hasDeltas(in: records, of: id, owner) {
      return false
    }
    let (isAwaited, committed) = (owner.pointee.isAwaited(from: from), state[part].replica.committed)
    for index in 0..<owner.pointee.followers.count {
      let (slot, stream) = (Int(owner.pointee.followers[index].slot), owner.pointee.followers[index].stream)
      let peer = state.peers[slot].unsafelyUnwrapped
      if index == nearest || isRare(slot, &shard) { peer.pointee.isAwaited = true }
      if !peer.pointee.isActive { state.activate(slot) }
      if !mayBeDelta
        || !sendDelta(
          of: RecordView(records.baseAddress.unsafelyUnwrapped), from: from, part, follower: index,
          isAwaited: isAwaited, isFirst: false, &shard)
      {
        peer.pointee.writer.pointee.append(
          records: records, from: from, to: last, id, owner.pointee.epoch, stream: stream, committed: committed,
          isAwaited: isAwaited)
      }
      owner.pointee.didSend(index, upTo: last, now: shard.monotonic)
    }
    owner.pointee.closeRound()
    shard.store.noteScanned(id)
    return true
  }

  @inline(never)
  private func hasDeltas(in records: UnsafeRawBufferPointer, of id: PartitionID, _ owner: UnsafeMutablePointer<Owner>)
    -> Bool
  {
    var record: RecordView = RecordView(records.baseAddress!)
    while record.base < records.baseAddress! + records.count {
      if record.length > DeltaTable.valueCounts.lowerBound,
        state.deltas.find(record.revision(in: id)) != nil || owner.pointee.edits.contains(record.offset)
      {
        return true
      }
      record = RecordView(record.base + record.room)
    }
    return false
  }

  /// As `ReplicationState.nearest`, but nil unless each follower's link and current frame can take the section.
  @inline(__always)
  private func nearestSteadyFollower(of owner: UnsafeMutablePointer<Owner>, sectionBytes: Int) -> Int? {
    var (best, bestRank) = (0, UInt64(0))
    for index in 0..<owner.pointee.followers.count {
      let slot = Int(owner.pointee.followers[index].slot)
      guard slot < state.peers.count, let peer = state.peers[slot], peer.pointee.isConnected, mayTake(slot),
        peer.pointee.interleaved.isEmpty, peer.pointee.writer.pointee.room >= sectionBytes
      else { return nil }
      if peer.rank > bestRank { (best, bestRank) = (index, peer.rank) }
    }
    return best
  }
}
