import Wire

/// The state of the compaction that a store does when it is hardly written to.
///
/// Under load, cleaning tolerates half a log of dead records, and freed pages lie between used ones. Once the load has
/// gone, one pass drops the dead records, a second one moves what is left to low addresses, and then the areas above go
/// back to the kernel.
struct IdleCompaction {
  fileprivate enum Phase: Equatable {
    case waiting
    case cleaning(partition: Int)
    case evacuating(partition: Int)
    case returning(steps: Int)
  }

  /// Pages that writes have taken since the last look.
  var writtenPages = 0
  /// While this is the one that sweeps: the page from which on segments are moved, even if nothing in them is dead.
  fileprivate(set) var evacuatesFrom: Int?
  fileprivate var phase = Phase.waiting
  fileprivate var bound = Int.max
  /// When the rate of writes is looked at next, in milliseconds since 1970, and whether it was low last time.
  fileprivate var nextLook: UInt64 = 0
  fileprivate var isQuiet = false
  /// What the last compaction couldn't gain, in bytes.
  fileprivate var settledWaste = 0

  /// Milliseconds between two looks.
  fileprivate static var interval: UInt64 { 2_000 }
  /// Bytes of log that one turn passes: less than under load, since nothing waits for the memory.
  fileprivate static var budget: Int { 64 << 10 }
}

extension Store {
  private var waste: Int { surplusBytes &+ deadBytes }

  /// Bytes that aren't worth a compaction: fewer where the other cores of a small node may need them.
  private var leastWaste: Int { quota == nil ? 4 << 20 : min(4 << 20, sharePages << PageAllocator.pageShift / 16) }

  /// Whether a compaction is under way, or would gain enough.
  @inline(__always)
  private var wantsCompaction: Bool {
    let tolerated = idle.settledWaste &+ leastWaste &+ liveBytes / 8
    return idle.phase != .waiting || hasSurplus(beyond: tolerated &- deadBytes)
  }

  /// When `compactIfIdle` has to be called even if nothing happens, in milliseconds since 1970.
  var nextIdleLook: UInt64 { wantsCompaction ? idle.nextLook : .max }

  /// Whether all areas that hold nothing are to go back to the kernel now.
  var isReturningMemory: Bool { if case .returning = idle.phase { true } else { false } }

  /// Does a slice of the compaction, if it is time for one. Returns whether more work waits.
  @inline(__always)
  mutating func compactIfIdle(now: UInt64) -> Bool {
    if idle.settledWaste > 0 { idle.settledWaste = min(idle.settledWaste, waste) }
    return wantsCompaction && compact(now: now)
  }

  @inline(never)
  private mutating func compact(now: UInt64) -> Bool {
    if now >= idle.nextLook {
      // A look after a long pause has counted the writes of another time than its interval.
      let isTimely = now < idle.nextLook &+ IdleCompaction.interval
      idle.isQuiet = isTimely && idle.writtenPages << PageAllocator.pageShift <= 256 << 10 + liveBytes / 64
      (idle.nextLook, idle.writtenPages) = (now + IdleCompaction.interval, 0)
    }
    // Once it has begun for the other cores' sake, it goes on until they have the memory.
    if quota?.isHoarding(using: countedPages) == true { idle.isQuiet = true }
    guard idle.isQuiet else { return false }
    switch idle.phase {
    case .waiting: (idle.phase, idle.bound) = (.cleaning(partition: 0), .max)
    case .cleaning(partitionTotal):
      (idle.phase, idle.bound) = (.evacuating(partition: 0), pages.compactEnd)
    case .cleaning(let partition): idle.phase = .cleaning(partition: sweepSlice(from: partition))
    case .evacuating(partitionTotal):
      idle.phase = .returning(steps: pages.discardSteps)
      pages.beginHoles()
    case .evacuating(let partition): idle.phase = .evacuating(partition: sweepSlice(from: partition))
    case .returning(0) where pages.nextHole != nil: break
    case .returning(0): (idle.phase, idle.settledWaste, idle.isQuiet) = (.waiting, waste, false)
    case .returning(let steps): idle.phase = .returning(steps: steps - 1)
    }
    return idle.phase != .waiting
  }

  /// Sweeps partitions from one on. Returns the one to go on with.
  private mutating func sweepSlice(from first: Int) -> Int {
    idle.evacuatesFrom = idle.bound
    defer { idle.evacuatesFrom = nil }
    var (partition, left) = (first, IdleCompaction.budget)
    while left > 0, partition < partitionTotal {
      // Or the pages that were just vacated would be the next to be filled.
      pages.forgetRecent()
      switch sweep(partitions + partition, thorough: true) {
      case .worked(let work): left -= work
      case .finished(let work): (partition, left) = (partition + 1, left - work - 64)
      case .stuck: (partition, left) = (partition + 1, left - 64)
      }
    }
    return partition
  }
}
