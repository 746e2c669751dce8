/// Freed runs of pages, in one stack for each size that shared segments have. A log in its steady state frees and takes
/// such runs in turns. Reusing them saves two walks of the allocator's tree, and they are still in the CPU cache.
struct RecentRuns: ~Copyable {
  /// `depth` first pages for each size.
  private let stacks: UnsafeMutablePointer<UInt32> = .allocate(capacity: sizes * depth)
  private let heights: UnsafeMutablePointer<Int> = .allocate(capacity: sizes)
  private var pageCount: Int = 0

  /// The most pages in all stacks: 1.25 MiB.
  private static var pageLimit: Int { 2560 }
  /// The most pages in one stack: 256 KiB, which is what cleaning frees in a turn.
  private static var pagesPerSize: Int { 512 }
  private static var depth: Int { 128 }
  private static var longest: Int { 128 }
  private static var sizes: Int { 2 + longest / PageAllocator.grain }

  init() { heights.initialize(repeating: 0, count: Self.sizes) }

  deinit {
    stacks.deallocate()
    heights.deallocate()
  }

  var isEmpty: Bool { pageCount == 0 }

  /// Whether there is a stack for runs of this many pages.
  @inline(__always)
  static func keeps(_ count: Int) -> Bool { count <= 2 || count <= longest && count % PageAllocator.grain == 0 }

  @inline(__always)
  private static func stack(for count: Int) -> Int { count <= 2 ? count &- 1 : count / PageAllocator.grain &+ 1 }
  private static func count(in stack: Int) -> Int { stack < 2 ? stack + 1 : (stack - 1) * PageAllocator.grain }

  /// Removes the run of this size that was freed last, and returns its first page.
  @inline(__always)
  mutating func pop(_ count: Int) -> Int? {
    guard Self.keeps(count), heights[Self.stack(for: count)] > 0 else { return nil }
    let stack: Int = Self.stack(for: count)
    heights[stack] &-= 1
    pageCount &-= count
    return Int(stacks[stack &* Self.depth &+ heights[stack]])
  }

  /// Removes one of the longest runs.
  mutating func popAny() -> Range<Int>? {
    guard !isEmpty, let stack: Int = (0..<Self.sizes).last(where: { heights[$0] > 0 }) else { return nil }
    return take(Self.count(in: stack))
  }

  /// Removes a run that has to go before one of this size fits. Returns nil if it fits.
  @inline(__always)
  mutating func makeRoom(for count: Int) -> Range<Int>? {
    let height: Int = heights[Self.stack(for: count)]
    if height == Self.depth || height &* count >= Self.pagesPerSize { return take(count) }
    return pageCount &+ count > Self.pageLimit ? popAny() : nil
  }

  private mutating func take(_ count: Int) -> Range<Int>? { pop(count).map { $0..<$0 + count } }

  /// - Precondition: `keeps(count)`, and `makeRoom` has returned nil.
  @inline(__always)
  mutating func push(_ page: Int, count: Int) {
    let stack: Int = Self.stack(for: count)
    stacks[stack &* Self.depth &+ heights[stack]] = UInt32(page)
    heights[stack] &+= 1
    pageCount &+= count
  }

  /// The pages of all runs, for checks.
  func pages() -> Set<Int> {
    var pages: Set<Int> = []
    for stack in 0..<Self.sizes {
      for index in 0..<heights[stack] {
        let page: Int = Int(stacks[stack * Self.depth + index])
        pages.formUnion(page..<page + Self.count(in: stack))
      }
    }
    return pages
  }
}
