import Basics
import ServerWire
import Topology
import Wire

// The owner's side of cache coherence; `Core+Cache` describes the protocol.
extension Replicator {
  /// Handles an invalidation from a key's owner, which is about to acknowledge a write.
  mutating func invalidate(_ section: SectionView, _ slot: MemberSlot, _ shard: inout Shard) {
    events.append(.invalidated(hash: section.hash))
    guard state.peers[Int(slot)]?.pointee.isConnected == true else { return }
    makeRoom(24, Int(slot), &shard)
    state.peers[Int(slot)]!.pointee.writer.pointee.round(
      .invalidated, section.partition, section.epoch, section.round)
  }

  /// Grants a lease to a node that is sent a value it may cache.
  mutating func lease(_ partition: PartitionID, to slot: MemberSlot, _ shard: inout Shard) {
    let until = shard.monotonic + UInt64(shard.limits.cacheLease) * 1_000_000
    // A pending operation does not record its sender, so every peer gets a lease.
    let slots = slot == .max ? state.peers.indices.map { MemberSlot($0) } : [slot]
    for slot in slots where state.peers[Int(slot)] != nil {
      state.caches.leases[shard.part(partition), default: [:]][slot] = until
    }
  }

  /// The nodes that may cache a partition's values, and the deadline until which a write waits for them.
  func readers(of part: Int, _ shard: borrowing Shard) -> (slots: [MemberSlot], until: UInt64) {
    var slots: [MemberSlot] = []
    var until = state.caches.quietUntil[part] ?? 0
    for (slot, end) in state.caches.leases[part] ?? [:] where end > shard.monotonic {
      slots.append(slot)
      until = max(until, end)
    }
    return (slots, until)
  }

  /// Whether a write to a cached key must wait until its copies are invalidated.
  func mustInvalidate(_ result: OperationResult, _ partition: PartitionID, _ shard: borrowing Shard) -> Bool {
    !result.status.isError && result.hasRevision && readers(of: shard.part(partition), shard).until > shard.monotonic
  }

  private mutating func sendInvalidation(_ invalidation: Invalidation, _ shard: inout Shard) {
    let id = PartitionID(UInt16(invalidation.part + shard.partitions.lowerBound))
    for slot in invalidation.slots {
      guard Int(slot) < state.peers.count, state.peers[Int(slot)]?.pointee.isConnected == true else {
        continue
      }
      makeRoom(32, Int(slot), &shard)
      state.peers[Int(slot)]!.pointee.writer.pointee.invalidate(
        id, shard.store.epoch(of: id), number: invalidation.number, hash: invalidation.hash)
    }
  }

  /// Handles a node's confirmation that it dropped its copy.
  mutating func invalidated(_ number: UInt64, by slot: MemberSlot, _ shard: inout Shard) {
    guard let index = state.caches.pending.firstIndex(where: { $0.number == number }) else { return }
    state.caches.pending[index].slots.removeAll { $0 == slot }
    let pending = state.caches.pending[index]
    guard pending.slots.isEmpty, (state.caches.quietUntil[pending.part] ?? 0) <= shard.monotonic else { return }
    state.caches.pending.remove(at: index)
    events.append(.durable(pending.token))
  }

  /// Completes the invalidations whose leases have expired and resends the others.
  mutating func tickCaches(_ shard: inout Shard) {
    // A few at a time: each is a pass over a partition's table.
    for part in state.caches.leftovers.prefix(4) {
      state.caches.leftovers.removeFirst()
      let id = shard.partition(part)
      if !shard.store.forgetCached(id, before: state[part].entry.epoch) {
        state.caches.leftovers.append(part)
      }
    }
    guard !state.caches.pending.isEmpty || !state.caches.leases.isEmpty else { return }
    let all = state.caches.pending
    state.caches.pending = []
    for invalidation in all {
      let isQuiet = (state.caches.quietUntil[invalidation.part] ?? 0) <= shard.monotonic
      if invalidation.until <= shard.monotonic || (invalidation.slots.isEmpty && isQuiet) {
        events.append(.durable(invalidation.token))
      } else {
        state.caches.pending.append(invalidation)
        sendInvalidation(invalidation, &shard)
      }
    }
    for (part, slots) in state.caches.leases {
      let left = slots.filter { $0.value > shard.monotonic }
      state.caches.leases[part] = left.isEmpty ? nil : left
    }
  }

  /// Invalidates a key's copies, and reports the token as durable once they are dropped or their leases expire.
  mutating func notifyInvalidated(_ token: WaitToken, _ key: KeyRef, _ shard: inout Shard) {
    let part = shard.part(key.partition)
    let readers = readers(of: part, shard)
    state.caches.number += 1
    let invalidation = Invalidation(
      part: part, number: state.caches.number, hash: key.hash, token: token, slots: readers.slots,
      until: readers.until)
    state.caches.pending.append(invalidation)
    sendInvalidation(invalidation, &shard)
    state.nextTick = min(state.nextTick, shard.monotonic + ReplicationState.tick)
  }
}
