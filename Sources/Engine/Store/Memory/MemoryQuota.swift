/// The pages of a node's memory that no core has claimed. All cores use it at the same time.
package protocol MemoryBudget: AnyObject, Sendable {
  /// Pages that are left.
  var unclaimed: Int { get }

  /// Atomically takes pages, or returns them if `pages` is negative. Returns how many are left.
  func claim(_ pages: Int) -> Int
}

/// One core's part of the node's memory.
///
/// A core claims the pages that it uses, and may count on an equal part of the unclaimed ones. So cores with equal data
/// have equal limits, and a core with a large map or log grows into what the others leave. Freed pages stay claimed
/// until they go back to the kernel, so that all cores together stay within the node's limit.
package struct MemoryQuota: Sendable {
  private let budget: any MemoryBudget
  private let cores: Int
  /// Pages of an equal share, and the most that the core's address range can hold.
  private let share: Int
  private let ceiling: Int
  /// Pages by which the core may overdraw the budget.
  let allowance: Int
  private var claimed = 0
  private var unclaimed: Int

  /// Claims are multiples of 64 KiB, so that most turns don't write to the budget.
  private static func rounded(_ pages: Int) -> Int { (pages + 127) & ~127 }

  /// The pages that a budget for so many bytes begins with.
  package static func pages(bytes: Int) -> Int { bytes >> PageAllocator.pageShift }

  /// `share`, `ceiling` and `allowance` are in bytes.
  package init(_ budget: any MemoryBudget, cores: Int, share: Int, ceiling: Int, allowance: Int = 0) {
    self.allowance = MemoryQuota.pages(bytes: allowance)
    self.budget = budget
    self.cores = cores
    self.share = MemoryQuota.pages(bytes: share)
    self.ceiling = MemoryQuota.pages(bytes: max(share, ceiling))
    unclaimed = budget.unclaimed + self.allowance
  }

  /// Pages that the core may use.
  var limit: Int { min(ceiling, claimed + max(0, unclaimed) / cores) }

  /// Pages that the writes of a core that uses so many leave to the cores below their share.
  func margin(using used: Int) -> Int { min(max(0, used - share), share / 16) }

  /// The same where cores evict: one that uses more than the average evicts first, so busy cores end up equal.
  func evictionMargin(using used: Int) -> Int { min(max(0, used - share + unclaimed / cores) / 2, share / 16) }

  /// Whether the core holds much freed memory while the node runs short. A core with little data may keep less,
  /// because its compaction is cheap.
  func isHoarding(using used: Int) -> Bool {
    claimed - used > share / (used < share / 2 ? 16 : 8) && unclaimed < share * cores / 4
  }

  /// Whether more is claimed than so many pages need.
  func exceeds(_ used: Int) -> Bool { claimed > MemoryQuota.rounded(used) }

  /// Adjusts the claim to the pages that are in use and those that are resident, and reads what is left.
  mutating func update(used: Int, resident: Int) {
    let wanted = MemoryQuota.rounded(max(used, min(claimed, resident)))
    unclaimed = (wanted == claimed ? budget.unclaimed : budget.claim(wanted - claimed)) &+ allowance
    claimed = wanted
  }

  /// Claims so many pages in all, if that leaves `spare` pages for every core.
  mutating func extend(to pages: Int, leaving spare: Int) {
    let more = MemoryQuota.rounded(pages) - claimed
    guard more > 0, pages + spare <= ceiling, unclaimed - more >= spare * cores else { return }
    unclaimed = budget.claim(more) + allowance
    if unclaimed >= spare * cores {
      claimed += more
    } else {
      unclaimed = budget.claim(-more) + allowance
    }
  }
}

extension Store {
  /// Tells the other cores what this one uses, and sets its limit by what they use.
  @inline(__always)
  mutating func updateQuota() {
    guard quota != nil else { return }
    // The overdraft is not claimed: that would raise the limit, and with it the overdraft's end.
    // Nor are the free pages of a cache, which would never give them up; `ResidentTrim` returns them if others grow.
    let used = min(countedPages, quota!.limit)
    let keepsFreed = !isEvicting && quota!.exceeds(used)
    quota!.update(used: used, resident: keepsFreed ? countedPages &+ pages.surplusPages : 0)
    updateLimit()
    marginPages = isEvicting ? quota!.evictionMargin(using: countedPages) : margin(using: countedPages)
  }

  /// A restore keeps none. Its data arrives in another order than it was written, perhaps on other shards.
  @inline(__always)
  private func margin(using pages: Int) -> Int { restoreLimit == .max ? quota!.margin(using: pages) : 0 }

  /// A cache also makes room for the counts of its maps. Other stores must hold all data that fitted into 0.3.0.
  @inline(__always)
  private mutating func updateLimit() {
    limitPages = min(quota!.limit, restoreLimit)
    if isEvicting { limitPages -= min(limitPages / 4, mapCounts.footprint >> PageAllocator.pageShift) }
  }

  /// Raises the limit for one large allocation, if the node as a whole has room for it.
  mutating func extendQuota(by count: Int, for claim: Claim) {
    guard quota != nil, countedPages + count < restoreLimit else { return }
    updateQuota()
    let wanted = countedPages + count
    if !isEvicting { marginPages = margin(using: wanted) }
    quota!.extend(to: wanted, leaving: max(0, keptPages(from: claim)))
    updateLimit()
  }

  /// A restore fills one core after the other. Each must pack its data as it would in a full node before it takes more
  /// than its share, or the last one would find no room.
  mutating func setRestoring(_ isRestoring: Bool) {
    restoreLimit = !isRestoring ? .max : restoreLimit == .max ? sharePages : restoreLimit
  }

  /// During a restore, frees what can be freed, and then raises the limit if so many pages still don't fit.
  mutating func makeRoomForRestore(_ count: Int, for claim: Claim, time: UInt64) {
    guard restoreLimit != .max, !fits(count, for: claim) else { return }
    sealAllOpen()
    var left = 4 << 20
    while left > 0 && !fits(count, for: claim) && mayReclaim(time) { left -= reclaim(time: time) }
    guard !fits(count, for: claim) else { return }
    // A claim that may overdraw still needs its whole size below the limit, or the quota would not be extended.
    restoreLimit = max(restoreLimit, countedPages + max(0, keptPages(from: claim)) + count + sharePages / 32)
    extendQuota(by: count, for: claim)
  }
}
