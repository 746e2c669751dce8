import ServerWire
import Topology
import Wire

// Keeps the replication state in line with loaded logs, and carries messages between journals.
extension Replicator {
  // MARK: Loading

  /// Empties a partition, so that its saved copy can be loaded.
  mutating func beginLoading(_ id: PartitionID, _ shard: inout Shard) {
    cancelLoading(id, &shard)
    shard.store.setPassive(true, id)
    shard.store.beginStream(id, isCopy: false)
    shard.journalState.loading.insert(Int(id.rawValue))
  }

  /// Drops a copy that was loaded in part.
  mutating func cancelLoading(_ id: PartitionID, _ shard: inout Shard) {
    shard.store.reset(id)
    shard.journalState.loading.remove(Int(id.rawValue))
    shard.journalState.histories[shard.part(id)] = nil
    if shard.isReplicated { state[shard.part(id)].replica.reset() }
  }

  /// Notes that the log has grown. Its history is empty until it is complete.
  mutating func didLoad(_ id: PartitionID, _ history: EpochHistory, _ shard: inout Shard) {
    let last = shard.store.nextOffset(of: id).previous
    var history = history
    history.truncate(to: last)
    if shard.isReplicated {
      state[shard.part(id)].replica.restore(history, upTo: last)
      shard.updateTombstoneFloor(of: id)
    } else if !history.entries.isEmpty {
      shard.journalState.histories[shard.part(id)] = history
    }
  }

  // MARK: Messages

  /// The round of a CONFIRM or CONFIRMED section with these two highest bits is an offset in a journal.
  private static var journalRound: UInt64 { 1 << 62 }

  /// Asks a member to sync its journal up to a position (`confirm`), or reports how far this one is synced
  /// (`confirmed`). It is dropped if the link is down or congested.
  mutating func send(
    _ kind: SectionKind, synced end: LogEnd, of id: PartitionID, to slot: MemberSlot, _ shard: inout Shard
  ) {
    guard state.isConnected(slot), mayTake(Int(slot)) else { return }
    makeRoom(24, Int(slot), &shard)
    state.peers[Int(slot)]!.pointee.writer.pointee.round(kind, id, end.epoch, Self.journalRound | end.offset.rawValue)
  }

  /// Returns whether the section is such a message.
  mutating func takeJournalMessage(_ section: SectionView, from slot: MemberSlot) -> Bool {
    guard section.kind == .confirm || section.kind == .confirmed, section.round >> 62 == 1 else { return false }
    let end = LogEnd(epoch: section.epoch, offset: Offset(section.round - Self.journalRound))
    events.append(.journal(section.partition, end, from: slot, isRequest: section.kind == .confirm))
    return true
  }
}
