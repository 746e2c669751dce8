import Wire

// Which copies of a partition count for writes and for fences. Eligible copies follow Kafka's KIP-966.

extension PartitionEntry {
  /// The members whose copies a fence can use: the synced set, followed by the eligible members.
  package var holders: SlotList {
    var holders: SlotList = synced
    for slot in eligible { holders.append(slot) }
    return holders
  }

  /// Whether a member is one of the `holders`.
  package func isHeld(by slot: MemberSlot) -> Bool { synced.contains(slot) || eligible.contains(slot) }

  /// Whether the synced set is large enough to commit a write.
  package var hasWriteQuorum: Bool { synced.count > Int(replicationFactor) / 2 }

  /// Whether the leader waits for every member to report its copy, not only for the holders.
  package var isSurveyed: Bool { surveyEpoch > Epoch(0) }

  /// How many `holders` include one that has every committed write, whichever they are.
  package var holdersNeeded: Int { max(1, synced.count + eligible.count - Int(replicationFactor) / 2) }

  /// Whether one of the members that answer a fence is certain to have every committed write ★ (Slot.tla: `Choose`).
  package func hasFenceQuorum(among answers: (MemberSlot) -> Bool) -> Bool {
    let count: Int = synced.count(where: answers)
    return count >= promisesNeeded || count + eligible.count(where: answers) >= holdersNeeded
  }

  /// Replaces the synced set. If the new one cannot commit, the holders that it drops stay eligible ★.
  mutating func setSynced(_ new: SlotList, factor: UInt8, keepsEligible: Bool) {
    // With a factor of 1, no copy but the owner's is known to have every committed write.
    let dropped: SlotList = keepsEligible && replicationFactor > 1 ? holders.filter { !new.contains($0) } : []
    let previousFactor: UInt8 = replicationFactor
    (synced, eligible, replicationFactor) = (new, [], factor)
    guard !hasWriteQuorum, !dropped.isEmpty else { return }
    // A higher factor would let a fence end with fewer promises than the last commit requires.
    replicationFactor = min(factor, previousFactor)
    if !hasWriteQuorum { eligible = SlotList(dropped.prefix(SlotList.capacity - new.count)) }
  }

  /// The holder with the furthest log, once enough have promised. Among equals, the preferred owner wins.
  ///
  /// - Parameter needed: the number of promises to accept instead of a quorum.
  package func candidate(of promises: [Promise], needed: Int? = nil) -> MemberSlot? {
    let valid: [Promise] = promises.filter { isHeld(by: $0.slot) }
    let isEnough: Bool =
      needed.map { valid.count >= $0 } ?? hasFenceQuorum { slot in valid.contains { $0.slot == slot } }
    guard isEnough, let furthest: LogEnd = valid.map(\.end).max() else { return nil }
    let best: [MemberSlot] = valid.filter { $0.end == furthest }.map(\.slot)
    return replicas.first { best.contains($0) } ?? best.first
  }
}
