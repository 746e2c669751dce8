import Basics
import ServerWire
import Topology
import Wire

// Replicates the results of writes with an idempotency key, each ahead of its record.
extension Replicator {
  /// Replicates the result of a write with an idempotency key, so that a retry gets it after a failover.
  mutating func replicateResult(in partition: PartitionID, _ shard: inout Shard) {
    let part = shard.part(partition)
    guard state[part].leads else { return }
    state.withNewResults.insert(part)
    state.touchWritten(part)
  }

  /// Sends the results saved in this turn. Returns false if a follower gets them later, because its link is congested.
  @inline(never)
  mutating func sendResults(
    _ part: Int, _ id: PartitionID, _ epoch: Epoch, _ shard: inout Shard, _ results: inout Dedup
  ) -> Bool {
    state.withNewResults.remove(part)
    let owner: UnsafeMutablePointer<Owner> = state.owner(part)
    if streamResults(owner, id, &shard, results) { return true }
    var isComplete: Bool = true
    for index in 0..<owner.pointee.followers.count where owner.pointee.followers[index].phase == .streaming {
      let slot: Int = Int(owner.pointee.followers[index].slot)
      if owner.pointee.followers[index].lacksResults
        || !sendSavedResults(part, id, epoch, index, slot, &shard, &results)
      {
        isComplete = false
      }
    }
    return isComplete
  }

  /// Sends the results that a follower lacks. Returns false if its link is congested before the last one.
  ///
  /// Results of truncated writes are skipped: the follower cannot detect them from the offset alone, and may have a
  /// different record there.
  @inline(never)
  mutating func sendSavedResults(
    _ part: Int, _ id: PartitionID, _ epoch: Epoch, _ index: Int, _ slot: Int, _ shard: inout Shard,
    _ results: inout Dedup
  ) -> Bool {
    let owner = state.owner(part)
    let first = owner.pointee.followers[index].nextResult
    var (cursor, unsent) = (first, first)
    while let saved = results.next(&cursor, of: id, now: shard.wall) {
      guard mayTake(slot) else {
        owner.pointee.followers[index].lacksResults = true
        owner.pointee.followers[index].nextResult = unsent
        // Results are not acknowledged. Without this, a long backlog would time out and start again.
        if unsent != first { owner.pointee.followers[index].progressAt = shard.monotonic }
        return false
      }
      if shard.stillHas(saved.basis) { send(saved, id, epoch, to: owner.pointee.followers[index], &shard) }
      unsent = cursor
    }
    owner.pointee.followers[index].nextResult = cursor
    owner.pointee.followers[index].lacksResults = false
    return true
  }

  /// Reads each result once for all followers, as long as they all lack the same ones and can take them. Returns
  /// whether it has sent them all.
  @inline(always)
  private mutating func streamResults(
    _ owner: UnsafeMutablePointer<Owner>, _ id: PartitionID, _ shard: inout Shard, _ results: borrowing Dedup
  ) -> Bool {
    let epoch: Epoch = owner.pointee.epoch
    return owner.pointee.followers.withUnsafeMutableBufferPointer { followers in
      guard var cursor: SavedCursor = followers.first?.nextResult else { return true }
      repeat {
        for follower in followers {
          guard follower.phase == .streaming, !follower.lacksResults, follower.nextResult == cursor,
            mayTake(Int(follower.slot))
          else { return false }
        }
        guard let saved: ResultWindow.Entry = results.next(&cursor, of: id, now: shard.wall) else { return true }
        // A failover truncates only records of earlier epochs.
        let isValid: Bool = saved.basis.epoch == epoch || shard.stillHas(saved.basis)
        for index in followers.indices {
          if isValid { send(saved, id, epoch, to: followers[index], &shard) }
          followers[index].nextResult = cursor
        }
      } while results.hasMore(after: cursor, of: id)
      return true
    }
  }

  @inline(always)
  private mutating func send(
    _ saved: ResultWindow.Entry, _ id: PartitionID, _ epoch: Epoch, to follower: Follower, _ shard: inout Shard
  ) {
    let (status, flags, value): (Status, UInt8, UnsafeRawBufferPointer) = saved.summary
    guard value.count <= shard.configuration.limits.copiedValue else { return }
    let length: Int = FrameLayout.padded(SectionLayout.resultCount &+ saved.key.count &+ value.count)
    // If its record follows, that decides whether the frame is urgent.
    makeRoom(length, Int(follower.slot), isAwaited: saved.basis.offset < follower.next, &shard)
    // While a follower may run an earlier release, it gets the fingerprint that this release computes for a retry.
    let fingerprint: UInt64 = shard.cluster.hasExactFingerprints ? saved.fingerprint.value : saved.fingerprint.released
    state.peers[Int(follower.slot)]!.pointee.writer.pointee.result(
      id, epoch, stream: follower.stream, offset: saved.basis.offset, fingerprint: fingerprint,
      time: saved.end - UInt64(shard.configuration.limits.idempotencyWindow), status: status.rawValue, record: flags,
      key: saved.key, value: value)
  }

  /// Saves a result that an owner has sent.
  @inline(never)
  mutating func applyResult(_ section: SectionView, _ shard: borrowing Shard, _ results: inout Dedup) {
    let (part, key): (Int, UnsafeRawBufferPointer) = (shard.part(section.partition), section.resultKey)
    guard state[part].replica.isListening(section.epoch, stream: section.stream), !key.isEmpty else { return }
    // The result may predate the stream's epoch, so look it up in the history received when the stream started.
    let epoch: Epoch = state[part].replica.history.end(at: section.offset).epoch
    let basis: Revision = Revision(partition: section.partition, epoch: epoch, offset: section.offset)
    let status: Status = Status(rawValue: section.status)
    guard status.isSuccess, section.resultValue.isEmpty, section.offset != .none else {
      return applyWholeResult(section, basis: basis, shard, &results)
    }
    results.remember(
      key, results.hash(key), Fingerprint(told: section.fingerprint), stored: status, basis, now: section.time,
      limits: shard.configuration.limits)
  }

  @inline(never)
  private func applyWholeResult(
    _ section: SectionView, basis: Revision, _ shard: borrowing Shard, _ results: inout Dedup
  ) {
    var result: OperationResult = OperationResult(status: Status(rawValue: section.status))
    if result.status.isError { result.problem = Problem(result.status) }
    result.value = section.resultValue
    if !result.value.isEmpty { result.form = OperationResult.Form(rawValue: section.flags) ?? .value }
    // A result restored from a snapshot has no record.
    if section.offset != .none, !result.status.isError { (result.hasRevision, result.revision) = (true, basis) }
    results.remember(
      section.resultKey, section.partition, Fingerprint(told: section.fingerprint), result, basis: basis,
      now: section.time, limits: shard.limits)
  }
}
