import Basics
import ServerWire
import Topology
import Wire

// What owners and replicas need to know of each other's memory.
extension Replicator {
  /// Tells owners which of their keys were read here, so that they don't evict them. Reports may be lost.
  @inline(never)
  mutating func reportReads(_ shard: inout Shard) {
    shard.store.balance.hasOlderMembers = !shard.cluster.permits(.readReports)
    var tags: [UInt32] = []
    for _ in 0..<partitionCount / 16 {
      guard let id = shard.store.takeReads(into: &tags) else { return }
      guard !tags.isEmpty, !shard.store.balance.hasOlderMembers, let owner = state[shard.part(id)].replica.source,
        state.isConnected(owner), mayTake(Int(owner))
      else { continue }
      makeRoom(SectionLayout.headCount + FrameLayout.padded(4 * tags.count), Int(owner), isAwaited: false, &shard)
      state.peers[Int(owner)]!.pointee.writer.pointee.reads(id, tags: tags)
    }
  }

  /// Whether this core has all partitions that were placed on it, and placing is not just beginning.
  func holdsItsShare(of topology: Topology, _ shard: borrowing Shard) -> Bool {
    guard let ownSlot else { return false }
    let placed = topology.partitions[shard.partitions].filter { $0.replicas.contains(ownSlot) }
    let share = shard.partitions.count * Int(state.around.replicationFactor) / topology.memberCount
    return 2 * placed.count > share && placed.allSatisfy { $0.synced.contains(ownSlot) }
  }

  /// Whether a partition that is being copied here has to pause, because the node is full. Otherwise the copies of a
  /// dead member's partitions would take the memory that overwrites need. A node that joins may use all of it, since
  /// its share must fit even if the others are in their overdraft.
  @inline(never)
  mutating func lacksRoomForNewCopy(_ part: Int, bytes: Int, _ shard: inout Shard) -> Bool {
    guard state.wasComplete, !shard.store.isEvicting, let ownSlot, !state[part].entry.isHeld(by: ownSlot) else {
      return false
    }
    return !shard.store.makeRoom(PageAllocator.pages(bytes), for: .newCopy, time: shard.wall)
  }

  /// If a member's position shows that it had no memory for records, resets its outdated copies of this core's
  /// partitions. The deletes that would free its memory may come after new data, in any of them.
  @inline(never)
  mutating func discardOutdatedCopies(
    ifRefused position: SectionView, by slot: MemberSlot, _ part: Int, _ shard: inout Shard
  ) {
    let lacksMemory = position.flags & SectionLayout.lacksMemory != 0
    if lacksMemory { state.peers[Int(slot)]?.pointee.fullUntil = shard.monotonic + Owner.stuckAfter }
    guard let owner = state[part].owner, owner.epoch == position.epoch,
      owner.wasRefused(by: slot, stream: position.stream, at: position.markOffset, lacksMemory: lacksMemory)
    else { return }
    for part in 0..<shard.partitions.count where state[part].leads {
      let last = state[part].replica.last
      let bytes: Int = shard.store.liveBytes(of: shard.partition(part))
      if state.owner(part).pointee.discardOutdatedCopy(of: slot, last: last, liveBytes: bytes, now: shard.monotonic) {
        state.touch(part)
      }
    }
  }

  /// Tells a cache about records that it receives for a partition that is being copied here.
  @inline(never)
  func noteCopied(_ part: Int, bytes: Int, _ shard: inout Shard) {
    guard let ownSlot, !state[part].entry.synced.contains(ownSlot) else { return }
    shard.store.raiseEvictionBound(forCopied: bytes)
  }

  /// Whether a replica of the write's partition is full, but has space for the write if it adds no data.
  mutating func takesOnlyReplacements(_ operation: UnsafePointer<Operation>, _ shard: borrowing Shard) -> Bool {
    switch operation.pointee.kind {
    case .put, .touch, .increment, .pointerSet, .pointerRemove, .mergePatch, .jsonPatch, .batch, .setLog: break
    default: return false
    }
    let part = shard.part(operation.pointee.key.partition)
    guard hasShortCopy(part), !shard.store.isEvicting, !operation.pointee.key.isCached,
      shard.cluster.permits(.overdrafts), let owner = state[part].owner
    else { return false }
    return !owner.followers.contains { $0.isShort && $0.isExhausted && owner.synced.contains($0.slot) }
  }
}
