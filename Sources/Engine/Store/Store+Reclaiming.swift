import Wire

// Near the memory limit, cleaning is not a matter of how much of a log is dead but of what the writes need: some free
// pages ahead of them, from wherever they cost least.
extension Store {
  /// Frees memory until `count` more pages fit: expires what is due, then evicts or cleans. The work is bounded by what
  /// is asked for. False if it did not suffice.
  mutating func makeRoom(_ count: Int, for claim: Claim = .write, mayEvictAhead: Bool = true, time: UInt64) -> Bool {
    requestedPages = max(count, requestedPages - requestedPages >> 6)
    if !fits(count, for: claim) { extendQuota(by: count, for: claim) }
    if fits(count, for: claim) { return true }
    makeRoomForRestore(count, for: claim, time: time)
    guard count <= max(limitPages, sharePages) - reservePages else { return fits(count, for: claim) }
    _ = expireDue(now: time, budget: 64 << 10)
    if isEvicting && !isReplicated {
      var work = 0
      let bound = 4 << 20 + 16 * count << PageAllocator.pageShift
      // The hand may have to pass a large map that does not evict.
      let most = 2 * bound + (policies.isEmpty ? 0 : liveBytes)
      while lacks(count, for: claim) && work < most {
        let step = evict(isForced: work >= bound, time: time)
        if step == 0 { break }
        work += step
      }
      yieldFragmentCharge(until: count, for: claim)
    } else {
      var left = (claim == .write ? 1 << 18 : 4 << 20) + 8 * count << PageAllocator.pageShift
      while left > 0 && !fits(count, for: claim) && mayReclaim(time) { left -= reclaim(time: time) }
      // What goes is free once a majority has heard of it.
      if !fits(count, for: claim), mayEvictAhead { evictAhead(count << PageAllocator.pageShift, time: time) }
      yieldIndexes(until: count, for: claim)
      yieldFragmentCharge(until: count, for: claim)
      if !isEvicting { loseIndexes(until: count, for: claim) }
    }
    return fits(count, for: claim)
  }

  /// Whether cleaning has to go on for the free pages that are kept ahead of the writes: a 64th of the memory, and what
  /// the largest of them lately took.
  @inline(__always)
  func lacksSpare(_ time: UInt64) -> Bool {
    (isReplicated || !isEvicting) && !fits(sparePages) && mayReclaim(time)
  }

  @inline(__always) var sparePages: Int {
    sharePages / 64 + min(requestedPages, sharePages / 32) + (isEvicting ? copyPages : 0)
  }

  /// Whether a search for something to clean may find anything: until some more has died, or some time went by, looking
  /// again would be in vain.
  func mayReclaim(_ time: UInt64) -> Bool {
    deadBytes >= barrenUntil || time &- vainSince >= Store.barrenFor
  }

  /// One step of cleaning the partition that has most to gain for its size, of a few. Answers the work done.
  mutating func reclaim(time: UInt64) -> Int {
    if reclaimed < 0 {
      reclaimed = mostWasteful()
      if reclaimed < 0 {
        barrenUntil = deadBytes + sharePages << PageAllocator.pageShift / 1024
        vainSince = time
        return 64 * max(partitionTotal, 1)
      }
      hasReclaimed = false
    }
    let p = partitions + reclaimed
    let step = sweep(p, thorough: true)
    switch step {
    case .worked(let work), .finished(let work): if work > 64 { hasReclaimed = true }
    case .stuck: break
    }
    if case .worked(let work) = step { return work }
    // What died meanwhile is found again, unless nothing was gained at all.
    let waste = p.pointee.waste
    p.pointee.settledWaste = hasReclaimed ? min(waste, (p.pointee.used - p.pointee.reclaimable) / 16) : waste
    reclaimed = -1
    if case .finished(let work) = step { return work + 256 }
    return 256
  }

  /// Of the next partitions that are worth to be cleaned the one that gains most for what has to be moved, as index; -1
  /// if there is none.
  private mutating func mostWasteful() -> Int {
    var best = -1
    var (bestGain, bestCost) = (0, 1)
    let copiedPerGain = isDeepInOverdraft ? 64 : 16
    for looked in 0..<partitionTotal {
      if looked >= 8 && best >= 0 { break }
      let p = partitions + reclaimHand
      let waste = p.pointee.waste
      if waste < p.pointee.settledWaste { p.pointee.settledWaste = waste }
      let gain = waste - p.pointee.settledWaste
      let cost = p.pointee.used - p.pointee.reclaimable + Store.leastSegment
      let pays = gain >= Store.leastSegment / 2 && gain * copiedPerGain > cost
      if pays && gain * bestCost > bestGain * cost {
        best = reclaimHand
        (bestGain, bestCost) = (gain, cost)
      }
      reclaimHand = reclaimHand + 1 < partitionTotal ? reclaimHand + 1 : 0
    }
    return best
  }

  // MARK: Evicting where others have copies

  /// Whether a replicated store has more alive than it is to keep.
  @inline(__always)
  var isOverfull: Bool {
    guard isReplicated && isEvicting else { return false }
    let bound = evictionBound &+ quotaShift
    return keptBytes > bound &- (balance.debt > 0 ? bound / (balance.hasOlderMembers ? 8 : 32) : 0)
  }

  /// What `evictionBound` limits: the records that are not on their way out, and their indexes.
  @inline(__always)
  private var keptBytes: Int {
    let overheadPages: Int =
      indexPages &+ ordered.pages &+ hand.historyPages &+ chargedPages &+ gatheredPages &+ trim.chargedPages
    return liveBytes &- victimBytes &+ overheadPages &<< PageAllocator.pageShift &+ 10 &* count
  }

  /// What the quota adds to `evictionBound`, which is for an equal share of the node's memory.
  private var quotaShift: Int { (limitPages &- marginPages &- sharePages) * PageAllocator.pageSize / 10 * 9 }

  /// Whether a write of so many bytes has room in a replicated store that evicts; if not, something is on its way out.
  package mutating func hasRoom(for bytes: Int, time: UInt64) -> Bool {
    // The table may have to grow, too.
    let count = PageAllocator.pages(bytes) + limitPages / 256
    return fits(count) || makeRoom(count, time: time)
  }

  /// Evicts until so many bytes are on their way out, or nothing is left that could be.
  private mutating func evictAhead(_ bytes: Int, time: UInt64) {
    guard isReplicated, isEvicting else { return }
    var work = 0
    while victimBytes < bytes && work < 1 << 20 + 2 * bytes {
      let step = evict(time: time)
      if step == 0 { return }
      work += step
    }
  }

  /// A copy is short of memory: evicts a 64th of the data. Calls repeat while the shortage lasts, but add up only as
  /// far as eviction has followed, which it cannot while this node owns nothing.
  package mutating func evictForCopy(time: UInt64) {
    guard time &- copyWasShort >= Store.barrenFor else { return }
    copyWasShort = time
    evictionBound = min(evictionBound, keptBytes / 64 * 63 - quotaShift)
  }

  /// A partition is being copied here. Its records are no reason to evict below the store's own limit.
  mutating func raiseEvictionBound(forCopied bytes: Int) { evictionBound = min(mostAlive, evictionBound + bytes) }

  /// Copies that had been short of memory may have more now. A second after the last shortage the bound starts to rise,
  /// and takes at most another second, however few turns the core has.
  mutating func raiseEvictionBound(time: UInt64) {
    guard evictionBound < mostAlive, time &- copyWasShort > 1000 else { return }
    let milliseconds: UInt64 = min(time &- copyWasShort - 1000, time &- exchange(&boundWasRaised, with: time), 1000)
    evictionBound = min(mostAlive, evictionBound + mostAlive / 1000 * Int(milliseconds))
  }
}
