import Basics
import ServerWire
import Topology
import Wire

// Confirms for linearizable reads that an owner has not been deposed; see `Owner+Reads`.
extension Replicator {
  // MARK: As an owner

  /// Nil unless this node owns the partition and its fence has ended.
  @inline(__always)
  func activeOwner(_ part: Int) -> UnsafeMutablePointer<Owner>? {
    state[part].leads && state.owner(part).pointee.isActive ? state.owner(part) : nil
  }

  /// Whether a read has to wait for a round. It need not if the node that relayed it completes the quorum.
  @inline(__always)
  func needsRound(_ read: UnsafePointer<Operation>, _ shard: borrowing Shard) -> Bool {
    guard read.pointee.options.readLevel == .linearizable else { return false }
    guard read.pointee.isRelayed, read.pointee.options.confirmsOwner else { return true }
    return activeOwner(shard.part(read.pointee.key.partition))?.pointee.isConfirmed(by: read.pointee.source) != true
  }

  /// Whether a read may expose the log up to `offset` now. If not, `notifyReader` waits until it may.
  mutating func mayShow(_ offset: Offset, in partition: PartitionID, needsRound: Bool, _ shard: inout Shard) -> Bool {
    let (part, last): (Int, Offset) = (shard.part(partition), shard.store.nextOffset(of: partition).previous)
    state[part].appended(ifOwner: last)
    guard let owner: UnsafeMutablePointer<Owner> = activeOwner(part) else { return true }
    return owner.pointee.maySee(offset, round: needsRound ? owner.pointee.beginRound() : 0, last: last)
  }

  /// Reports the token as durable when `mayShow` holds.
  ///
  /// - Precondition: this node owns the partition.
  mutating func notifyReader(
    _ token: WaitToken, _ offset: Offset, in partition: PartitionID, needsRound: Bool, mayRepeat: Bool,
    _ shard: inout Shard
  ) {
    let part: Int = shard.part(partition)
    let owner: UnsafeMutablePointer<Owner> = state.owner(part)
    let round: UInt64 = needsRound ? owner.pointee.beginRound() : 0
    let last: Offset? = mayRepeat ? shard.store.nextOffset(of: partition).previous : nil
    owner.pointee.readers.append(Reader(token: token.rawValue, round: round, offset: offset, last: last))
    owner.pointee.expect(offset)
    state.touchWritten(part)
  }

  /// Handles a follower's reply to a round, or an owner's reply to a request to drop a copy.
  mutating func confirmed(_ section: SectionView, _ slot: MemberSlot, _ part: Int, _ shard: inout Shard) {
    if let reply: SurplusCopies.Ticket = SurplusCopies.Ticket(round: section.round) {
      state.touch(part)
      return state.surplus.receive(reply: reply, part)
    }
    guard state[part].leads else { return }
    let owner: UnsafeMutablePointer<Owner> = state.owner(part)
    guard owner.pointee.epoch == section.epoch, owner.pointee.confirmed(section.round, by: slot) else { return }
    if !owner.pointee.readers.isEmpty { settle(part, &shard) }
  }

  /// Handles a member's request to drop its copy. The member retries if it gets no reply.
  private mutating func release(
    _ ticket: SurplusCopies.Ticket, _ section: SectionView, _ slot: MemberSlot, _ part: Int, _ shard: inout Shard
  ) {
    state.touch(part)
    guard state[part].releases(slot, section.epoch, version: ticket.version) else { return }
    reply(to: section, round: ticket.grant, slot, &shard)
  }

  // MARK: As a replica

  /// Whether this core has promised no later epoch than one in which the node leads the partition.
  func confirms(_ node: NodeID, asOwnerOf partition: PartitionID, _ shard: borrowing Shard) -> Bool {
    guard shard.isReplicated, shard.partitions.contains(Int(partition.rawValue)),
      shard.cluster.permits(.confirmingReads), let source: MemberSlot = state[shard.part(partition)].replica.followed
    else { return false }
    return self.node(at: Int(source)) == node
  }

  /// Handles an owner's round, or a member's request to drop its copy.
  mutating func confirm(_ section: SectionView, _ slot: MemberSlot, _ part: Int, _ shard: inout Shard) {
    if let ticket: SurplusCopies.Ticket = SurplusCopies.Ticket(round: section.round) {
      return release(ticket, section, slot, part, &shard)
    }
    // In the epoch that is promised already, a round changes nothing here.
    guard section.epoch == state[part].replica.promised || promise(section, part, &shard) else { return }
    reply(to: section, round: section.round, slot, &shard)
  }

  /// Promises the epoch of a round. Returns false if a later one is promised.
  @inline(never)
  private mutating func promise(_ section: SectionView, _ part: Int, _ shard: inout Shard) -> Bool {
    var deposed: [DeposedWait] = []
    state.touch(part)
    noteOwnRecords(part, &shard)
    let confirms: Bool = state[part].confirms(section.epoch) { deposed.append($0) }
    for wait in deposed { events.append(Event(wait)) }
    if !state[part].leads { shard.store.setReplicated(section.partition, isPassive: true) }
    return confirms
  }

  private mutating func reply(to section: SectionView, round: UInt64, _ slot: MemberSlot, _ shard: inout Shard) {
    guard state.isConnected(slot) else { return }
    makeRoom(24, Int(slot), &shard)
    state.peers[Int(slot)]!.pointee.writer.pointee.round(.confirmed, section.partition, section.epoch, round)
  }
}
