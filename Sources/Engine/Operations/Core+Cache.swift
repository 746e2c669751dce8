import Wire

// Maps in mode `cache`: a value is in the log of its owner alone, and nodes that read it keep copies for a while.
//
// Coherence is by leases (Gray and Cheriton 1989). A copy is good for seven eighths of `limits.cacheLease`, counted by
// the reader's clock from when it asked; the owner counts a whole one from when it answered, so the clocks' rates may
// differ by an eighth. A write is answered when every node that may have a good copy in the key's partition has dropped
// that of the key, or its lease is over: from then on nobody answers with an older value. A new owner doesn't know the
// leases of the one before, and waits for as long as they can last.
//
// A cached record is good in the epoch in which it was written, at the owner of that epoch: when the partition gets
// another owner, its cached values are gone. Followers never get them; the streams leave gaps there.
extension Core {
  // MARK: At a reader

  /// Where a cached key is read: where the copy is, which only the partition's core of this node knows.
  func cachedPlace(_ operation: UnsafePointer<Operation>, owner: Int16) -> Int {
    let partition = operation.pointee.key.partition
    // Another node asks the owner, not a copy: what it is told it may keep, by the owner's leave.
    if operation.pointee.isRelayed { return Destination(owner: owner).rawValue }
    if operation.pointee.hasOptions && operation.pointee.options.redirects { return Destination(owner: owner).rawValue }
    let home = shard.core(of: partition)
    if home != index { return home }
    let isLocal = !operation.pointee.hasOptions || operation.pointee.options.readLevel == .local
    if isLocal, keyspace.cachedCopies.find(operation.pointee.key, monotonic: monotonic, wall: wall) != nil {
      return index
    }
    return Destination(owner: owner).rawValue
  }

  /// A read of a cached key that another core mailed here, since the copy would be here: it isn't, so the owner is
  /// asked. False if it is. The same for a read that was routed by an older topology to a copy that has been dropped.
  mutating func relayCached(_ operation: UnsafePointer<Operation>, for target: Requester) -> Bool {
    guard shard.cluster.routes.isRouted, !operation.pointee.kind.isWrite else { return false }
    let (kind, partition) = (operation.pointee.kind, Int(operation.pointee.key.partition.rawValue))
    let readsDropped =
      (kind == .get || kind == .pointerGet || kind == .list || kind == .listValues) && shard.partitions.contains(partition)
      && replication.surplus.dropped.contains(partition - shard.partitions.lowerBound)
    guard readsDropped || (operation.pointee.key.isCached && !operation.pointee.isRelayed) else { return false }
    let place = Destination(rawValue: destination(of: operation))
    guard place.rawValue < 0 else { return false }
    if let refusal = refusal(place, operation) {
      deliver(target, refusal)
    } else {
      relay(operation, over: place.link!, for: target)
    }
    return true
  }

  /// Keeps a copy of a record that its owner has sent.
  mutating func keepCopy(
    _ prefix: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer, _ answer: UnsafePointer<PostponedOperation>
  ) {
    let record = RecordView(prefix.baseAddress!)
    let (partition, since) = (answer.pointee.partition, answer.pointee.since)
    guard answer.pointee.kind == .get, KeyRef.isCache(record.map), PartitionID(hash: record.hash) == partition,
      shard.core(of: partition) == index
    else { return }
    let lease = UInt64(limits.cacheLease) * 1_000_000
    keyspace.cachedCopies.keep(
      prefix, value, record.hash, asked: since, until: since * 1_000_000 + lease - lease / 8, limit: limits.cacheBytes,
      monotonic: monotonic)
  }

  /// The owner of a key is about to answer a write of it.
  mutating func invalidate(_ section: SectionView, _ slot: MemberSlot) {
    #if DEBUG
      if shard.configuration.mutation != .keepsCopies {
        keyspace.cachedCopies.invalidate(section.hash, now: monotonicMilliseconds)
      }
    #else
      keyspace.cachedCopies.invalidate(section.hash, now: monotonicMilliseconds)
    #endif
    guard replication.peers[Int(slot)]?.pointee.isConnected == true else { return }
    makeRoom(24, Int(slot))
    replication.peers[Int(slot)]!.pointee.writer.pointee.round(
      .invalidated, section.partition, section.epoch, section.round)
  }

  // MARK: At the owner

  /// Why a cached key can't be read here now: whoever is cut off, or gives the partition away, may be out of date.
  func cacheRefusal(_ partition: PartitionID) -> Problem? {
    guard shard.cluster.routes.owns(partition) else { return nil }
    guard shard.cluster.hasLease else { return .readOnlyRead }
    guard let owner = replication.parts?[shard.part(partition)].owner else { return nil }
    return owner.isActive && owner.successor == nil ? nil : .notConfirmable
  }

  /// A node is sent a value that it may keep a copy of.
  mutating func lease(_ partition: PartitionID, to slot: MemberSlot) {
    let until = monotonic + UInt64(limits.cacheLease) * 1_000_000
    // An operation that waited doesn't say who sent it: any of them may have.
    let slots = slot == .max ? replication.peers.indices.map { MemberSlot($0) } : [slot]
    for slot in slots where replication.peers[Int(slot)] != nil {
      replication.caches.leases[shard.part(partition), default: [:]][slot] = until
    }
  }

  /// Those that may have copies of a partition's values, and until when an answer waits for them.
  private func readers(of part: Int) -> (slots: [MemberSlot], until: UInt64) {
    var slots: [MemberSlot] = []
    var until = replication.caches.quietUntil[part] ?? 0
    for (slot, end) in replication.caches.leases[part] ?? [:] where end > monotonic {
      slots.append(slot)
      until = max(until, end)
    }
    return (slots, until)
  }

  /// Whether the answer to a write of a cached key has to wait for copies.
  func mustInvalidate(_ result: OperationResult, _ partition: PartitionID) -> Bool {
    !result.status.isError && result.hasRevision && readers(of: shard.part(partition)).until > monotonic
  }

  /// Has copies of the key dropped, and the answer given then.
  mutating func waitForCopies(
    _ result: OperationResult, _ operation: UnsafePointer<Operation>, _ target: Requester
  ) {
    shard.metrics.count(.parked)
    let key = operation.pointee.key
    let part = shard.part(key.partition)
    let readers = readers(of: part)
    let token = operations.postponed.add(
      target, .copies, operation.pointee.kind, key.partition,
      deadline: max(deadline(of: operation), readers.until / 1_000_000 + 1), now: monotonicMilliseconds,
      result: result)
    replication.caches.number += 1
    let invalidation = Invalidation(
      part: part, number: replication.caches.number, hash: key.hash, token: token, slots: readers.slots,
      until: readers.until)
    replication.caches.pending.append(invalidation)
    say(invalidation)
    replication.nextTick = min(replication.nextTick, monotonic + ReplicationState.tick)
  }

  private mutating func say(_ invalidation: Invalidation) {
    let id = PartitionID(UInt16(invalidation.part + shard.partitions.lowerBound))
    for slot in invalidation.slots {
      guard Int(slot) < replication.peers.count, replication.peers[Int(slot)]?.pointee.isConnected == true else {
        continue
      }
      makeRoom(32, Int(slot))
      replication.peers[Int(slot)]!.pointee.writer.pointee.invalidate(
        id, shard.store.epoch(of: id), number: invalidation.number, hash: invalidation.hash)
    }
  }

  /// A node has dropped its copy.
  mutating func invalidated(_ number: UInt64, by slot: MemberSlot) {
    guard let index = replication.caches.pending.firstIndex(where: { $0.number == number }) else { return }
    replication.caches.pending[index].slots.removeAll { $0 == slot }
    let pending = replication.caches.pending[index]
    guard pending.slots.isEmpty, (replication.caches.quietUntil[pending.part] ?? 0) <= monotonic else { return }
    replication.caches.pending.remove(at: index)
    concernMet(pending.token)
  }

  /// Answers those whose leases are over, and asks the others again.
  mutating func tickCaches() {
    // A few at a time: each is a pass over a partition's table.
    for part in replication.caches.leftovers.prefix(4) {
      replication.caches.leftovers.removeFirst()
      let id = shard.partition(part)
      if !shard.store.forgetCached(id, before: replication.parts![part].entry.epoch) {
        replication.caches.leftovers.append(part)
      }
    }
    guard !replication.caches.pending.isEmpty || !replication.caches.leases.isEmpty else { return }
    let all = replication.caches.pending
    replication.caches.pending = []
    for invalidation in all {
      let isQuiet = (replication.caches.quietUntil[invalidation.part] ?? 0) <= monotonic
      if invalidation.until <= monotonic || (invalidation.slots.isEmpty && isQuiet) {
        concernMet(invalidation.token)
      } else if operations.postponed.find(invalidation.token) != nil {
        replication.caches.pending.append(invalidation)
        say(invalidation)
      }
    }
    for (part, slots) in replication.caches.leases {
      let left = slots.filter { $0.value > monotonic }
      replication.caches.leases[part] = left.isEmpty ? nil : left
    }
  }
}
