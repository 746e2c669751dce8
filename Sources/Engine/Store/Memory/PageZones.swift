import Basics

/// The pages of one core: one zone for tables and segments that many records share, and optionally one for extents of
/// large values.
///
/// A value of more than 256 KiB takes an aligned hole of the next power of two, whose rest often stays free. So the
/// zone of extents gets no huge pages, and those rests cost only address space.
struct PageZones: ~Copyable {
  private let anchor = Anchor()
  private let base: UnsafeMutableRawPointer
  private var small: PageAllocator
  private let large: UnsafeMutablePointer<PageAllocator>?
  /// Pages of each zone that were freed since `takeHole` went through, and probably not used again.
  private var freedSmallPages = 0
  private var freedExtentPages = 0
  /// Pages that were freed since the start.
  private(set) var freedTotal = 0
  /// The page from which `takeHole` goes on; nil when it has found all.
  private(set) var nextHole: Int?

  /// - Parameter extents: bytes from the process-wide base for large values; nil to take them from `range` too.
  init(base: UnsafeMutableRawPointer, range: Range<Int>, extents: Range<Int>?) {
    self.base = base
    small = PageAllocator(range: range)
    if let extents {
      large = .allocate(capacity: 1)
      large?.initialize(to: PageAllocator(range: extents))
      large?.pointee.beginPacking()
    } else {
      large = nil
    }
  }

  deinit {
    large?.deinitialize(count: 1)
    large?.deallocate()
  }

  /// Pages in both zones, and of these handed out now.
  var pageCount: Int { small.pageCount + (large?.pointee.pageCount ?? 0) }
  @inline(__always) var usedPages: Int { small.usedPages &+ (large?.pointee.usedPages ?? 0) }

  /// 2-MiB areas that were used since they were last given back to the kernel.
  var dirtyAreas: Int { small.dirtyAreas + (large?.pointee.dirtyAreas ?? 0) }

  /// Pages that are probably resident but not in use.
  @inline(__always) var surplusPages: Int {
    let freed = min(freedSmallPages, small.surplusPages) + min(freedExtentPages, large?.pointee.surplusPages ?? 0)
    return min(freed, residentPages - usedPages)
  }

  /// Pages that the kernel has had to provide, used or not.
  @inline(__always) var residentPages: Int { small.resident.pages &+ (large?.pointee.resident.pages ?? 0) }

  /// See `PageAllocator.freeRun`.
  func freeRun(from page: Int) -> Range<Int>? { small.freeRun(from: page) ?? large?.pointee.freeRun(from: page) }

  /// Notes that free pages go back to the kernel. Returns whether any of them was resident.
  mutating func markReturned(_ run: Range<Int>) -> Bool {
    guard !small.owns(page: run.lowerBound), let large else {
      return small.resident.remove(run.lowerBound - small.firstPage..<run.upperBound - small.firstPage)
    }
    let first = large.pointee.firstPage
    return large.pointee.resident.remove(run.lowerBound - first..<run.upperBound - first)
  }

  /// Makes all free pages visible to `freeRun`.
  mutating func flushRecent() {
    forgetRecent()
    large?.pointee.flushRecent()
  }

  /// Whether this process-wide page is of one of the zones.
  func owns(page: Int) -> Bool { small.owns(page: page) || large?.pointee.owns(page: page) == true }

  /// A run for tables and shared segments; see `PageAllocator.allocate`.
  mutating func allocate(atLeast minimum: Int, preferring preferred: Int) -> Range<Int>? {
    guard let run = small.allocate(atLeast: minimum, preferring: preferred) else { return nil }
    Poison.unpoison(base + run.lowerBound << PageAllocator.pageShift, count: run.count << PageAllocator.pageShift)
    freedSmallPages = max(0, freedSmallPages &- run.count)
    return run
  }

  /// Exactly `count` pages for a large value.
  mutating func allocateExtent(_ count: Int) -> Int? {
    guard let page = large == nil ? small.allocate(count) : large!.pointee.allocate(count) else { return nil }
    Poison.unpoison(base + page << PageAllocator.pageShift, count: count << PageAllocator.pageShift)
    freedExtentPages = max(0, freedExtentPages - count)
    return page
  }

  /// Takes back any run of pages that are handed out.
  mutating func free(_ page: Int, count: Int) {
    Poison.poison(base + page << PageAllocator.pageShift, count: count << PageAllocator.pageShift)
    freedTotal &+= count
    if small.owns(page: page) {
      small.free(page, count: count)
      freedSmallPages &+= count
    } else {
      large!.pointee.free(page, count: count)
      freedExtentPages &+= count
    }
  }

  /// See `PageAllocator.takeDiscardable`.
  mutating func takeDiscardable() -> Range<Int>? { small.takeDiscardable() ?? large?.pointee.takeDiscardable() }

  /// Lets `takeHole` go through what lies beyond the compacted runs.
  mutating func beginHoles() {
    flushRecent()
    nextHole = small.firstPage + small.usedPages
  }

  /// The next free bytes between tables or large values, from the process-wide base. These are never moved, so their
  /// areas may never be empty.
  mutating func takeHole() -> Range<Int>? {
    guard let from = nextHole else { return nil }
    guard let run = freeRun(from: from) else {
      (nextHole, freedSmallPages, freedExtentPages) = (nil, 0, 0)
      return nil
    }
    nextHole = run.upperBound
    _ = markReturned(run)
    return run.lowerBound << PageAllocator.pageShift..<run.upperBound << PageAllocator.pageShift
  }

  /// Calls of `takeDiscardable` that find all that there is.
  var discardSteps: Int { dirtyAreas + 2 * (pageCount >> PageAllocator.areaShift / 64 + 2) }

  /// The page before which the runs that are in use would end if they lay close together.
  var compactEnd: Int { small.firstPage + small.usedPages + small.usedPages / 64 }

  /// See `PageAllocator.beginPacking`.
  mutating func beginPacking() { small.beginPacking() }

  /// Makes the next run the lowest that is free, instead of the one that came back last.
  mutating func forgetRecent() { small.flushRecent() }

  /// See `PageAllocator.takeWanted`; for the zone that has huge pages.
  @inline(__always) mutating func takeWanted() -> Range<Int>? { small.takeWanted() }

  /// The first thing that is wrong, or nil.
  func checkInvariants() -> String? { small.checkInvariants() ?? large?.pointee.checkInvariants() }
}
