import Basics

extension Core {
  /// What the store does once per turn: a slice of maintenance.
  mutating func turnStore() {
    if keyspace.results.footprint > 0 || keyspace.nextResultTrim != .max { keyspace.balanceResults(&shard) }
    // Watchers hear of removals before these are cleaned away, and of what expires.
    if operations.feed.isUsed { advanceFeed() }
    if !shard.turn.pausesMaintenance {
      // Overdue work shows the outages of a lone node that `noteTurn` misses, such as a restart.
      if !shard.store.leases.isEmpty, !shard.isReplicated, !shard.turn.hasMaintenance,
        shard.store.nextExpiry < wall - 250
      {
        shard.store.leases.resumedAt = wall
      }
      // A replicated store also sends its removals in this turn.
      shard.turn.hasMaintenance =
        shard.store.maintain(now: wall, budget: shard.isReplicated ? 80 << 10 : 256 << 10)
        || shard.store.compactIfIdle(now: wall)
      if shard.turn.hasMaintenance { shard.turn.budget.exhaust() }
    }
    if operations.feed.isUsed { advanceFeed() }
    if shard.coreCount > 1 { shard.releaseForeign() }
    if shard.store.removed.isDue(now: monotonicMilliseconds), let reclaimed = ReclaimedSegments(&shard) {
      disconnectReaders(of: reclaimed)
    }
  }

  /// Gives memory that went out of use back to the kernel, a few areas per turn, when it is much; and asks for some.
  mutating func balanceMemory() {
    let limit = shard.store.isReturningMemory ? 0 : shard.configuration.surplusLimit
    if shard.store.isReturningMemory || shard.store.hasSurplus(beyond: limit) { discardSurplus(beyond: limit) }
    shard.store.updateQuota()
    connections.queuedBytes = operations.transitBytes &+ links.copiedValueBytes
    connections.unstoredBytes = shard.pacesUploads ? operations.queue.congestedBytes &+ links.congestedBytes(shard) : 0
    operations.queue.backlog.updateCapacity(connections)
    if connections.isReportDue(shard.store) { reportMemory() }
    if shard.store.hasExcess, !shard.turn.pausesMaintenance { shard.discardExcess() }
    if let range = shard.store.takeWanted() { shard.effects.append(.populate(range)) }
  }

  /// Tells the ledger what this core holds. Its owner calls this at least once in each `MemoryPressure.sampleInterval`
  /// in which the core has a turn.
  @inline(never)
  package mutating func reportMemory() {
    shard.store.balanceDescriptors()
    shard.store.chargeFragments()
    var usage: MemoryUsage = MemoryUsage()
    usage[.data] = shard.store.pages.residentPages << PageAllocator.pageShift
    usage.pinned = shard.store.removed.pages << PageAllocator.pageShift
    usage[.metadata] = shard.store.metadataBytes
    usage[.results] = keyspace.results.footprint
    usage[.cachedCopies] = keyspace.cachedCopies.bytes
    usage[.pages] = shard.pages.footprint
    usage[.mail] = shard.outboxes.reduce(0) { $0 + ($1.isEmpty ? 0 : $1.capacity) }
    usage[.clients] = operations.footprint + tasks.all.count * Tasks.bytesPerTask
    endpoints.addMemory(to: &usage)
    connections.report(adding: usage, shard)
  }

  /// Frees this core's part of the memory that the process has too much.
  package mutating func relieve(_ pressure: MemoryPressure) {
    let allowance: Int = shard.configuration.plan.minimum(of: .clients)
    shard.store.trim.isUrgent = pressure.level > .normal
    (shard.pressure, shard.longPollLimit) = (pressure.level, .max)
    guard pressure.level > .normal else { return }
    shard.pages.releaseFree()
    connections.chunks.releaseFreeSlabs()
    guard pressure.level == .critical else { return }
    // The cause may lie elsewhere, so clients keep an allowance.
    shard.longPollLimit = allowance / Limits.largeValue / shard.configuration.shardCount
    runBatch()
    let eviction: ClientEviction = ClientEviction(connections, now: monotonicMilliseconds, pressure)
    let victims: [ConnectionID] = eviction.victims(
      toFree: 2 * pressure.excess / shard.coreCount, allowance: allowance / shard.coreCount)
    // The next sample continues with the others. In an emergency, the bound matters more than latency.
    for id in victims.prefix(pressure.isEmergency ? victims.count : 4 * Turn.responses) {
      if let connection = connections.find(id) { shed(connection, .outOfHeadroom) }
    }
  }

  /// Frees removed segments of any core by ending the connections that they are being sent to.
  mutating func disconnectReaders(of reclaimed: ReclaimedSegments) {
    forEachConnection { core, connection in
      if reclaimed.isHeld(by: connection) { core.shed(connection, .outOfHeadroom) }
    }
  }

  /// The level that `relieve` was last given.
  package var memoryPressure: MemoryPressure.Level { shard.pressure }

  /// Refuses a long poll or a stream under critical `MemoryPressure`, unless this core has few connections. The shard
  /// would refuse a long poll too late, since a burst takes memory while it waits in the mailbox.
  package func admitLongRequest() throws(Problem) {
    guard shard.pressure == .critical else { return }
    let share: Int = shard.longPollLimit * shard.configuration.shardCount / shard.coreCount
    if connections.open > share { throw .outOfHeadroom }
  }

  @inline(never)
  private mutating func discardSurplus(beyond limit: Int) {
    if shard.store.isReturningMemory { connections.chunks.shrink() }
    var left = 4
    while left > 0, shard.store.surplusBytes > limit, let range = shard.store.takeDiscardable() {
      shard.effects.append(.discard(range))
      left -= 1
    }
    while left > 0, shard.store.isReturningMemory, let range = shard.store.pages.takeHole() {
      shard.effects.append(.discard(range))
      left -= 1
    }
  }
}

extension Shard {
  /// Returns a bounded number of free runs to the kernel, and asks for another turn if that was not enough.
  @inline(never)
  fileprivate mutating func discardExcess() {
    var (steps, bytes) = (0, 0)
    let slices: Int = pressure > .normal ? 8 : 1
    while steps < 16 * slices, bytes < slices * (2 << 20), store.hasExcess {
      steps += 1
      guard let range = store.takeExcess() else { continue }
      effects.append(.discard(range))
      bytes += range.count
    }
    if store.hasExcess { turn.hasMaintenance = true }
  }
}
