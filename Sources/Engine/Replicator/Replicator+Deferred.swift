import Wire

// What another node needs, but nobody waits for, is kept for a moment and leaves with something else, instead of
// costing both nodes a turn for each write. That is
//
// - a new record, for all followers but one, where one and the owner are a majority (`Core.nearest`);
// - the acknowledgement of a record that nobody waits for: the owner says so (`Owner.isAwaited`), for one, of a write
//   that a member of S may answer by itself (`Core.grantAnswer`);
// - the result of such a write, once the owner has that member's acknowledgement.
extension Replicator {
  /// How long the first of them waits at most, in nanoseconds. Not until nothing more comes: that would have each write
  /// set another deadline.
  static var patience: UInt64 { 2_000_000 }
  /// Records further apart than this don't wait: too few would leave together to be worth that others may die with the
  /// only copies.
  private static var rarity: UInt64 { 1_000_000 }

  // MARK: Records

  /// Whether the last record for this member that could wait came long ago.
  mutating func isRare(_ slot: Int, _ shard: inout Shard) -> Bool {
    let peer = state.peers[slot].unsafelyUnwrapped
    defer { peer.pointee.patientAt = shard.monotonic }
    return shard.monotonic > peer.pointee.patientAt + Replicator.rarity
  }

  /// A client of another node wrote here, and may read its write there: if that has a copy, it gets the record at once.
  mutating func expectRecord(of operation: UnsafePointer<Operation>, _ shard: inout Shard) {
    let source = Int(operation.pointee.source)
    guard operation.pointee.isRelayed, source < state.peers.count else { return }
    state.peers[source]?.pointee.isAwaited = true
  }

  // MARK: Frames

  /// Hands over what is to go to a member when the turn ends, or keeps it if none of it is awaited and nothing else
  /// goes there now.
  mutating func endFrame(to slot: Int, isLinkBusy: Bool, _ shard: inout Shard) {
    guard let peer = state.peers[slot] else { return }
    let isAwaited = peer.pointee.isAwaited
    peer.pointee.isAwaited = false
    if !isAwaited, !peer.pointee.writer.pointee.isEmpty, !shard.isShuttingDown, !isLinkBusy {
      if peer.pointee.keptUntil == .max { peer.pointee.keptUntil = shard.monotonic + Replicator.patience }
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
    state[shard.part(revision.partition)].owner?.grant(revision.offset, concern, to: slot) == true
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
    guard let owner = state[part].owner else { return false }
    return owner.held(by: slot, last: state[part].replica.last) >= revision.offset
  }
}
