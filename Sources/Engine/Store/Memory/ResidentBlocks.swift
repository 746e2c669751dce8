import Basics

/// Which 4-KiB blocks of a zone have been handed out since they were last returned to the kernel: one bit each.
struct ResidentBlocks {
  private static var pagesPerBlock: Int { 8 }

  /// It grows with the highest page that was used.
  private var words: [UInt64] = []
  /// Pages of all marked blocks.
  private(set) var pages = 0

  /// Marks the blocks that overlap these pages.
  mutating func insert(_ run: Range<Int>) {
    let blocks = run.lowerBound / Self.pagesPerBlock..<(run.upperBound + Self.pagesPerBlock - 1) / Self.pagesPerBlock
    while words.count * 64 < blocks.upperBound { words.append(0) }
    pages += words.setBits(blocks, to: true) * Self.pagesPerBlock
  }

  /// Unmarks the blocks of an aligned run. Returns whether any was marked.
  @discardableResult
  mutating func remove(_ run: Range<Int>) -> Bool {
    let blocks = run.lowerBound / Self.pagesPerBlock..<run.upperBound / Self.pagesPerBlock
    let removed = words.setBits(blocks.clamped(to: 0..<words.count * 64), to: false)
    pages -= removed * Self.pagesPerBlock
    return removed > 0
  }
}

/// The search for free pages to return to the kernel, because the store's resident memory exceeds its limit.
///
/// Freed pages are normally reused. They are not when the sizes of values change, or when another core takes over the
/// capacity.
struct ResidentTrim {
  /// The page at which the search continues; nil between rounds.
  fileprivate var cursor: Int?
  /// `PageZones.freedTotal` at the start of the round.
  fileprivate var freedBefore = 0
  /// The free pages that the last round could not return, because they share their blocks with used ones.
  fileprivate var fragmentPages: Int = 0
  /// Those of them that count against the store's limit; see `Store.chargeFragments`.
  fileprivate(set) var chargedPages: Int = 0
  /// Whether the process needs the memory, so that free pages are returned even below the limit.
  var isUrgent: Bool = false
}

extension Store {
  /// Pages that are resident but not in use.
  var idlePages: Int { pages.residentPages &- pages.usedPages }

  /// Bytes on the heap. Each page has a segment number and two bytes of the allocator's tree.
  var metadataBytes: Int {
    let descriptors: Int = Int(segmentCount) * MemoryLayout<Segment>.stride
    return 6 * (pages.dirtyAreas << PageAllocator.areaShift) + descriptors + mapCounts.footprint + logBytes
      + ordered.footprint
  }

  /// Charges the descriptors beyond their allowance to other accounts. Those of maps are bounded, and displace saved
  /// results, so that as much data fits as without them. Those of logs are not, and count as data.
  mutating func balanceDescriptors() {
    let allowance: Int = BudgetPlan.descriptorAllowance(
      share: sharePages << PageAllocator.pageShift, partitions: partitionTotal)
    // A cache makes room for its maps instead.
    let mapBytes: Int = isEvicting ? 0 : mapCounts.footprint
    excessMapBytes = max(0, mapBytes - allowance)
    excessLogPages = PageAllocator.pages(max(0, logBytes - max(0, allowance - mapBytes)))
  }

  /// Counts a cache's fragments against its limit, as far as they exceed the overdraft, so that it evicts to make up
  /// for them. The charge takes only some of the free pages at a time, so no write has to wait for it, and only some
  /// of the space of the evictable keys.
  mutating func chargeFragments() {
    trim.fragmentPages = min(trim.fragmentPages, idlePages)
    let excess: Int = isEvicting && restoreLimit == .max ? max(0, trim.fragmentPages - overdraftPages) : 0
    let most: Int = PageAllocator.pages(max(0, evictableBytes)) / 4
    trim.chargedPages = min(excess, most, trim.chargedPages + max(0, freePages) / 4)
  }

  /// Reduces that charge until so many pages fit, so that it is never the reason for a refusal.
  mutating func yieldFragmentCharge(until count: Int, for claim: Claim) {
    let missing: Int = countedPages + count + keptPages(from: claim) - limitPages
    trim.chargedPages -= min(trim.chargedPages, max(0, missing))
  }

  /// Whether `takeExcess` has work to do.
  @inline(__always) var hasExcess: Bool {
    // A replicated cache keeps these pages free for bursts, so they need not be resident.
    let spare = isReplicated && isEvicting ? sparePages : 0
    let unused = partitionTotal == 0 || trim.isUrgent ? 0 : max(0, limitPages &- countedPages &- spare)
    guard idlePages > unused &+ max(sharePages / 64, 1024) else { return false }
    return trim.cursor != nil || pages.freedTotal &- trim.freedBefore > sharePages / 64
  }

  /// Free bytes to return to the kernel before anything else is allocated; nil if a bounded search found none.
  mutating func takeExcess() -> Range<Int>? {
    if trim.cursor == nil {
      pages.flushRecent()
      (trim.cursor, trim.freedBefore) = (0, pages.freedTotal)
    }
    for _ in 0..<8 {
      guard let from = trim.cursor, let run = pages.freeRun(from: from) else {
        (trim.cursor, trim.fragmentPages) = (nil, idlePages)
        return nil
      }
      let part = run.prefix(1 << PageAllocator.areaShift)
      trim.cursor = part.upperBound
      if pages.markReturned(part) {
        return part.lowerBound << PageAllocator.pageShift..<part.upperBound << PageAllocator.pageShift
      }
    }
    return nil
  }
}
