extension Core {
  /// What the store does once per turn: a slice of maintenance.
  mutating func turnStore() {
    // Watchers hear of removals before these are cleaned away, and of what expires.
    if operations.feed.isUsed { advanceFeed() }
    turn.hasMaintenance = store.maintain(now: wall, budget: 256 << 10) || store.compactIfIdle(now: wall)
    if operations.feed.isUsed { advanceFeed() }
    if coreCount > 1 { releaseForeign() }
  }

  /// Gives memory that went out of use back to the kernel, a few areas per turn, when it is much; and asks for some.
  mutating func balanceMemory() {
    let limit = store.isReturningMemory ? 0 : configuration.surplusLimit
    if store.isReturningMemory || store.surplusBytes > limit { discardSurplus(beyond: limit) }
    store.updateQuota()
    if let range = store.takeWanted() { effects.append(.populate(range)) }
  }

  @inline(never)
  private mutating func discardSurplus(beyond limit: Int) {
    if store.isReturningMemory { connections.chunks.shrink() }
    var left = 4
    while left > 0, store.surplusBytes > limit, let range = store.takeDiscardable() {
      effects.append(.discard(range))
      left -= 1
    }
    while left > 0, store.isReturningMemory, let range = store.pages.takeHole() {
      effects.append(.discard(range))
      left -= 1
    }
  }
}
