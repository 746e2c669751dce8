import Basics
import ServerWire
import Topology
import Wire

// Messages that another node needs but nobody is waiting for are deferred briefly and piggybacked on other traffic,
// which saves both nodes a turn per write. This applies to:
//
// - a new record, for all followers but one, if that one and the owner form a majority (`ReplicationState.nearest`);
// - the acknowledgement of a record that the owner marks as not awaited (`Owner.isAwaited`), such as a write that a
//   member of the synced set may answer by itself (`Core.grantAnswer`);
// - the result of such a write, once the owner has that member's acknowledgement.
extension Replicator {
  /// Maximum delay in nanoseconds, measured from the first deferred message. Waiting for a pause in traffic instead
  /// would set a new deadline on every write.
  static var deferral: UInt64 { 2_000_000 }
  /// Records further apart than this are not deferred: too few would be batched to justify the risk that the nodes with
  /// the only copies fail.
  private static var rarity: UInt64 { 1_000_000 }

  // MARK: Records

  /// Whether the previous deferrable record for this member is older than `rarity`.
  mutating func isRare(_ slot: Int, _ shard: inout Shard) -> Bool {
    let peer = state.peers[slot].unsafelyUnwrapped
    defer { peer.pointee.deferredAt = shard.monotonic }
    return shard.monotonic > peer.pointee.deferredAt + Replicator.rarity
  }

  /// Sends a relayed write's record to the relaying node without delay, since its client may read the write there.
  mutating func expectRecord(of operation: UnsafePointer<Operation>, _ shard: inout Shard) {
    let source = Int(operation.pointee.source)
    guard operation.pointee.isRelayed, source < state.peers.count else { return }
    state.expectFrame(to: source)
  }

  // MARK: Frames

  /// Whether a frame goes to a member at the end of this turn.
  func isFrameAwaited(by slot: MemberSlot) -> Bool {
    Int(slot) < state.peers.count && state.peers[Int(slot)]?.pointee.isAwaited == true
  }

  /// Sends the member's frame at the end of the turn, or defers it if none of it is awaited and the link is idle.
  mutating func endFrame(to slot: Int, isLinkBusy: Bool, _ shard: inout Shard) {
    guard let peer = state.peers[slot] else { return }
    let isAwaited = peer.pointee.isAwaited
    peer.pointee.isAwaited = false
    if !isAwaited, !peer.pointee.writer.pointee.isEmpty, !shard.isShuttingDown, !isLinkBusy {
      if peer.pointee.keptUntil == .max { peer.pointee.keptUntil = shard.monotonic + Replicator.deferral }
      if shard.monotonic < peer.pointee.keptUntil {
        state.keptUntil = min(state.keptUntil, peer.pointee.keptUntil)
        return
      }
    }
    peer.pointee.keptUntil = .max
    sendFrame(to: slot, &shard)
  }

  // MARK: Results

  /// Whether the member that relayed a write may answer it as soon as it has the record, because it and the owner meet
  /// the concern.
  mutating func allowGrant(_ revision: Revision, _ concern: WriteConcern, to slot: MemberSlot, _ shard: inout Shard)
    -> Bool
  {
    let part = shard.part(revision.partition)
    return state[part].leads && state.owner(part).pointee.grant(revision.offset, concern, to: slot)
  }

  /// Sends the result of such a write in the same frame as its record, so that both arrive together.
  mutating func grant(
    _ result: OperationResult, session: UInt64, request: UInt64, index: Int, to slot: MemberSlot, _ shard: inout Shard
  ) {
    state.foremost = Int(slot)
    makeRoom(SectionLayout.grantCount, Int(slot), &shard)
    state.peers[Int(slot)]!.pointee.writer.pointee.grant(
      result.revision, session: session, request: request, index: index, status: result.status.rawValue)
  }

  /// Whether a follower has acknowledged a revision of a partition that this node owns.
  func isAcknowledged(_ revision: Revision, by slot: MemberSlot, _ shard: borrowing Shard) -> Bool {
    let part = shard.part(revision.partition)
    return state[part].leads
      && state.owner(part).pointee.followers.contains { $0.slot == slot && $0.acked >= revision.offset }
  }
}
