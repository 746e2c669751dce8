import Wire

// What another node needs, but nobody waits for, is kept for a moment and leaves with something else, instead of
// costing both nodes a turn for each write. That is
//
// - a new record, for all followers but one, where one and the owner are a majority (`Core.nearest`);
// - the acknowledgement of a record that nobody waits for: the owner says so (`Owner.isAwaited`), for one, of a write
//   that a member of S may answer by itself (`Core.grantAnswer`);
// - the result of such a write, once the owner has that member's acknowledgement.
extension Core {
  /// How long the first of them waits at most, in nanoseconds. Not until nothing more comes: that would have each write
  /// set another deadline.
  static var patience: UInt64 { 2_000_000 }
  /// Records further apart than this don't wait: too few would leave together to be worth that others may die with the
  /// only copies.
  private static var rarity: UInt64 { 1_000_000 }

  // MARK: Records

  /// Whether the last record for this member that could wait came long ago.
  mutating func isRare(_ slot: Int) -> Bool {
    let peer = replication.peers[slot].unsafelyUnwrapped
    defer { peer.pointee.patientAt = monotonic }
    return monotonic > peer.pointee.patientAt + Core.rarity
  }

  /// A client of another node wrote here, and may read its write there: if that has a copy, it gets the record at once.
  mutating func expectRecord(of operation: UnsafePointer<Operation>) {
    let source = Int(operation.pointee.source)
    guard operation.pointee.isRelayed, source < replication.peers.count else { return }
    replication.peers[source]?.pointee.isAwaited = true
  }

  // MARK: Frames

  /// Hands over what is to go to a member when the turn ends, or keeps it if none of it is awaited and nothing else
  /// goes there now.
  mutating func endFrame(to slot: Int) {
    guard let peer = replication.peers[slot] else { return }
    let isAwaited = peer.pointee.isAwaited
    peer.pointee.isAwaited = false
    if !isAwaited, !peer.pointee.writer.pointee.isEmpty, !isShuttingDown, !isAddressed(slot) {
      if peer.pointee.keptUntil == .max { peer.pointee.keptUntil = monotonic + Core.patience }
      if monotonic < peer.pointee.keptUntil {
        replication.keptUntil = min(replication.keptUntil, peer.pointee.keptUntil)
        return
      }
    }
    peer.pointee.keptUntil = .max
    sendFrame(to: slot)
  }

  /// Whether something else goes to a member when this turn ends.
  private func isAddressed(_ slot: Int) -> Bool {
    guard let connection = replicationConnection(slot) else { return true }
    return connection.pointee.isDirty || !links[shard.cluster.routes.linkOfSlot[slot]].pointee.queue.isEmpty
  }

  // MARK: Results

  /// Says that a write is done with the record itself, in the same frame: so both arrive together. False where that
  /// can't be, and a REPLY must do.
  mutating func grant(_ result: OperationResult, _ target: ReplyTarget, to slot: MemberSlot) -> Bool {
    guard case .frame(let id, let request, let element) = target, let peer = connections.find(id)?.pointee.peer,
      peer.pointee.session > 0
    else { return false }
    replication.foremost = Int(slot)
    makeRoom(SectionLayout.grantCount, Int(slot))
    replication.peers[Int(slot)]!.pointee.writer.pointee.grant(
      result.revision, session: peer.pointee.session, request: peer.pointee.pending[request].id,
      index: Int(element.index), status: result.status.rawValue)
    return true
  }

  /// A write that this core sent on is done: its answer waits for the record alone. One that isn't known any more, or
  /// contradicts itself, is left to the result proper.
  mutating func receiveGrant(_ section: SectionView, from slot: MemberSlot) {
    guard Int(slot) < replication.peers.count, let node = replication.peers[Int(slot)]?.pointee.node,
      let link = links.all.first(where: { $0.pointee.session == section.session && $0.pointee.state == .up }),
      link.pointee.node == node, let request = link.pointee.frame(section.request),
      section.index < request.pointee.count, !request.pointee.entries[section.index].isDone
    else { return }
    let token = request.pointee.entries[section.index].token
    guard let answer = operations.postponed.find(token), answer.pointee.kind.isWrite,
      answer.pointee.partition == section.partition
    else { return }
    var result = OperationResult(status: Status(rawValue: section.status))
    result.hasRevision = true
    result.revision = section.granted
    answerWhenHeld(token, result)
  }

  /// Whether the result of a write of this core's partition may come later: the node that asked for it has the record.
  func hasTime(_ token: WaitToken, _ part: Int) -> Bool {
    guard let answer = operations.postponed.find(token), answer.pointee.grantee != .max,
      answer.pointee.target.core == index,
      !isShuttingDown, let owner = replication.parts![part].owner
    else { return false }
    let offset = answer.pointee.result.revision.offset
    return owner.held(by: answer.pointee.grantee, last: replication.parts![part].replica.last) >= offset
  }
}
