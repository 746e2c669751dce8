/// Hands out runs of pages of one core's byte range of the process-wide region, lowest address first.
///
/// A binary buddy system (Knuth, TAOCP 1, 2.5) whose state is a complete binary tree of one byte per node instead of
/// free lists: a node holds 1 + the order of the largest free aligned block below it, 0 when there is none. Allocation
/// walks to the leftmost block that is large enough; so memory stays compact at low addresses and free pages are never
/// touched. Freeing sets the node and repairs the path to the root, which merges buddies. Both take one walk of at most
/// 28 steps per aligned block, and a run of n pages decomposes into at most 2 log2(n) blocks.
///
/// A node that is wholly free or wholly used says so for its whole subtree; the bytes below it are stale until a walk
/// passes through and pushes the state down. That is why the tree needs no initialisation and a region of any size
/// costs only what is used of it.
///
/// A page has 512 bytes: tables and log segments are sized in pages, and of 40 MiB each of 1024 partitions has but
/// 40 KiB, of which pages of 2 KiB left a tenth empty.
struct PageAllocator: ~Copyable {
  static var pageShift: Int { 9 }
  static var pageSize: Int { 1 << pageShift }
  /// Runs of multiples of so many pages take fewer splits and merges.
  static var grain: Int { 4 }
  /// Pages of an area that can be given back to the kernel: 2 MiB.
  static var areaShift: Int { 21 - pageShift }

  /// The process-wide number of this core's first page.
  let firstPage: Int
  let pageCount: Int
  private let topOrder: Int
  private let tree: UnsafeMutablePointer<UInt8>
  /// Which areas were used since they were last given back: a bit each.
  private let dirty: UnsafeMutablePointer<UInt64>
  private let areaCount: Int
  private var areaHand = 0
  /// Areas that were looked at in vain, one after another, since pages came back last.
  private(set) var barrenAreas = 0
  /// How many those are.
  private(set) var dirtyAreas = 0
  /// The untouched area that will be needed next and was not reported yet, and the one that was reported last.
  private var wantedArea: Int? = 0
  private var reportedArea = 0
  /// No page from this one on was ever handed out.
  private var frontier: Int
  /// Pages handed out now.
  private(set) var usedPages = 0
  /// By page number within the range.
  var resident = ResidentBlocks()
  /// The pages that were freed since `beginPacking`.
  private var holes: HoleIndex?
  /// Runs that came back last. They count as used in the tree.
  private var recent: RecentRuns = RecentRuns()

  /// `range` is in bytes from the process-wide base and in whole pages. Page 0 of the process is never handed out, so
  /// that no record has position 0.
  init(range: Range<Int>) {
    precondition(range.lowerBound % Self.pageSize == 0 && range.upperBound % Self.pageSize == 0, "\(range)")
    precondition(!range.isEmpty && range.upperBound <= 1 << 39, "36 bits of 8-byte units address 512 GiB")
    firstPage = range.lowerBound >> Self.pageShift
    pageCount = range.count >> Self.pageShift
    frontier = firstPage == 0 ? 1 : 0
    topOrder = Self.order(pageCount)
    tree = .allocate(capacity: 2 << topOrder)
    areaCount = (pageCount >> Self.areaShift) + 1
    dirty = .allocate(capacity: areaCount / 64 + 1)
    dirty.initialize(repeating: 0, count: areaCount / 64 + 1)
    tree[1] = Self.full(topOrder)
    set(pageCount, count: (1 << topOrder) - pageCount, free: false)
    if firstPage == 0 { set(0, count: 1, free: false) }
  }

  deinit {
    tree.deallocate()
    dirty.deallocate()
  }

  /// Pages that the kernel may have given beyond those in use: areas that went out of use, and the rests of areas.
  var surplusPages: Int { dirtyAreas << Self.areaShift - usedPages }

  /// The smallest order whose block has at least `pages` pages.
  static func order(_ pages: Int) -> Int { pages <= 1 ? 0 : Int.bitWidth - (pages - 1).leadingZeroBitCount }

  /// Pages that hold `bytes` bytes.
  static func pages(_ bytes: Int) -> Int { (bytes &+ pageSize &- 1) >> pageShift }

  /// What a wholly free node of this order holds.
  private static func full(_ order: Int) -> UInt8 { UInt8(truncatingIfNeeded: order &+ 1) }

  /// Whether these process-wide pages are this core's.
  func owns(page: Int) -> Bool { page >= firstPage && page < firstPage + pageCount }

  /// Exactly `pages` pages, or nil when no aligned block is large enough. Answers the process-wide number of the first.
  mutating func allocate(_ pages: Int) -> Int? { allocate(atLeast: pages, preferring: pages)?.lowerBound }

  /// The lowest free run of at least `minimum` pages, up to `preferred` of them where it has so many: what lets holes
  /// be filled rather than passed over.
  mutating func allocate(atLeast minimum: Int, preferring preferred: Int) -> Range<Int>? {
    precondition(minimum > 0 && minimum <= preferred)
    if let page = recent.pop(preferred) {
      usedPages &+= preferred
      return page..<page &+ preferred
    }
    if let hole = holes?.first(atLeast: minimum) { return take(hole.lowerBound, count: min(preferred, hole.count)) }
    let wanted = Self.full(Self.order(minimum))
    if tree[1] < wanted {
      flushRecent()
      guard tree[1] >= wanted else { return nil }
    }
    var node = 1
    var order = topOrder
    while tree[node] != Self.full(order) {
      node &*= 2
      order &-= 1
      if tree[node] < wanted { node &+= 1 }
    }
    var start = (node << order) &- (1 << topOrder)
    var count = min(preferred, 1 << order)
    if minimum < preferred || holes != nil && minimum <= HoleIndex.longest, start &+ 1 << order > frontier {
      // In new memory one such run follows the other. Aligned, each would leave a hole too small for the next.
      start = min(start, (frontier &+ Self.grain &- 1) & ~(Self.grain &- 1))
      count = min(preferred, pageCount &- start)
    }
    guard start &+ count > frontier, !recent.isEmpty else { return take(start, count: count) }
    // Runs of other sizes must not lie unused while new memory is touched.
    flushRecent()
    return allocate(atLeast: minimum, preferring: preferred)
  }

  /// From now on, allocations fill unaligned holes too, which takes more time.
  mutating func beginPacking() {
    guard holes == nil else { return }
    holes = HoleIndex()
    flushRecent()
  }

  /// Hands out free pages, given by their number within the range.
  private mutating func take(_ start: Int, count: Int) -> Range<Int> {
    if start > frontier { holes?.insert(frontier..<start) }
    holes?.remove(start..<start &+ count)
    frontier = max(frontier, start &+ count)
    set(start, count: count, free: false)
    usedPages &+= count
    resident.insert(start..<start &+ count)
    for area in start >> Self.areaShift...(start &+ count &- 1) >> Self.areaShift {
      let bit = 1 << UInt64(area & 63) as UInt64
      if dirty[area >> 6] & bit == 0 {
        // Not `|=`: with -sanitize=thread the compiler (6.3) makes invalid code of that on an element.
        dirty[area >> 6] = dirty[area >> 6] | bit
        dirtyAreas &+= 1
      }
    }
    lookAhead(behind: start &+ count)
    return start &+ firstPage..<start &+ firstPage &+ count
  }

  /// Wants the area that follows when half of the one before the page `end` was passed: growth goes from low addresses
  /// to high ones, and giving an area its memory takes the kernel longer than a turn may last.
  @inline(__always)
  private mutating func lookAhead(behind end: Int) {
    let next = (end &+ 1 << (Self.areaShift &- 1)) >> Self.areaShift
    guard next != reportedArea, next > (end &- 1) >> Self.areaShift, next < pageCount >> Self.areaShift,
      dirty[next >> 6] & 1 << UInt64(next & 63) == 0
    else { return }
    wantedArea = next
  }

  /// The 2-MiB area, in bytes from the process-wide base, that will probably be used next and has no memory yet.
  /// Reported once; nil when there is none.
  @inline(__always) mutating func takeWanted() -> Range<Int>? { wantedArea == nil ? nil : takeWantedArea() }

  @inline(never)
  private mutating func takeWantedArea() -> Range<Int>? {
    guard let area = wantedArea else { return nil }
    wantedArea = nil
    reportedArea = area
    guard area < pageCount >> Self.areaShift else { return nil }
    let start = (firstPage + area << Self.areaShift) << Self.pageShift
    return start..<start + 1 << 21
  }

  /// Takes back any run of pages that are handed out, whole allocations or parts of them.
  mutating func free(_ page: Int, count: Int) {
    precondition(owns(page: page) && page &+ count <= firstPage &+ pageCount && count > 0, "\(page) \(count)")
    usedPages &-= count
    barrenAreas = 0
    holes?.insert(page &- firstPage..<page &- firstPage &+ count)
    guard holes == nil, RecentRuns.keeps(count) else { return set(page &- firstPage, count: count, free: true) }
    while let old: Range<Int> = recent.makeRoom(for: count) { release(old) }
    recent.push(page, count: count)
  }

  /// A 2-MiB area, in bytes from the process-wide base, that holds nothing but may still cost memory; it is reported
  /// once until it is used again. Looks at no more than 64 areas per call, and at none when it has gone around in vain
  /// since pages came back last; nil when none of them is such.
  mutating func takeDiscardable() -> Range<Int>? {
    let whole = pageCount >> Self.areaShift
    // Twice: what is used again soon comes back to the tree in the middle of a round.
    guard barrenAreas < 2 * whole else { return nil }
    for _ in 0..<min(whole, 64) {
      let area = areaHand
      if area == 0 { flushRecent() }
      areaHand = areaHand &+ 1 < whole ? areaHand &+ 1 : 0
      barrenAreas &+= 1
      guard dirty[area >> 6] & 1 << UInt64(area & 63) != 0, isFree(area << Self.areaShift, order: Self.areaShift)
      else { continue }
      dirty[area >> 6] = dirty[area >> 6] & ~(1 << UInt64(area & 63))
      dirtyAreas -= 1
      resident.remove(area << Self.areaShift..<(area + 1) << Self.areaShift)
      if area == reportedArea { reportedArea = 0 }
      let start = (firstPage + area << Self.areaShift) << Self.pageShift
      return start..<start + 1 << 21
    }
    return nil
  }

  /// The first free run of aligned 4-KiB blocks from a process-wide page on, as far as pages have ever been used.
  func freeRun(from page: Int) -> Range<Int>? {
    guard var run = freeBlock(node: 1, order: topOrder, from: max(0, page - firstPage)), run.lowerBound < frontier
    else { return nil }
    while let next = freeBlock(node: 1, order: topOrder, from: run.upperBound), next.lowerBound == run.upperBound {
      run = run.lowerBound..<next.upperBound
    }
    return firstPage + run.lowerBound..<firstPage + min(run.upperBound, (frontier + 7) & ~7)
  }

  private func freeBlock(node: Int, order: Int, from: Int) -> Range<Int>? {
    let start = (node << order) - (1 << topOrder)
    guard start + (1 << order) > from, tree[node] >= Self.full(3) else { return nil }
    if tree[node] == Self.full(order) { return max(start, from)..<start + (1 << order) }
    return freeBlock(node: 2 * node, order: order - 1, from: from)
      ?? freeBlock(node: 2 * node + 1, order: order - 1, from: from)
  }

  /// Whether the aligned block is wholly free.
  private func isFree(_ start: Int, order wanted: Int) -> Bool {
    guard wanted <= topOrder else { return false }
    var order = topOrder
    while true {
      let value = tree[(1 << (topOrder - order)) + start >> order]
      if value == Self.full(order) { return true }
      if order == wanted || value == 0 { return false }
      order -= 1
    }
  }

  // MARK: Recently freed runs

  /// Returns them all to the tree.
  mutating func flushRecent() {
    while let run: Range<Int> = recent.popAny() { release(run) }
  }

  private func release(_ run: Range<Int>) { set(run.lowerBound &- firstPage, count: run.count, free: true) }

  // MARK: The tree

  private func set(_ start: Int, count: Int, free: Bool) {
    var low = start
    let high = start &+ count
    while low < high {
      let room = Int.bitWidth &- 1 &- (high &- low).leadingZeroBitCount
      let order = low == 0 ? room : min(low.trailingZeroBitCount, room)
      setBlock(low, order: order, free: free)
      low &+= 1 << order
    }
  }

  private func setBlock(_ start: Int, order: Int, free: Bool) {
    let node = (1 << (topOrder &- order)) &+ (start >> order)
    var above = topOrder
    while above > order {
      let ancestor = node >> (above &- order)
      let value = tree[ancestor]
      if value == 0 || value == Self.full(above) {
        let state = value == 0 ? 0 : Self.full(above &- 1)
        tree[ancestor &* 2] = state
        tree[ancestor &* 2 &+ 1] = state
      }
      above &-= 1
    }
    precondition(tree[node] == (free ? 0 : Self.full(order)), "pages handed out or taken back twice")
    tree[node] = free ? Self.full(order) : 0
    var current = node
    var level = order
    while current > 1 {
      let left = tree[current & ~1]
      let right = tree[current | 1]
      let whole = Self.full(level)
      current >>= 1
      level &+= 1
      let merged = left == whole && right == whole ? Self.full(level) : max(left, right)
      if tree[current] == merged { return }
      tree[current] = merged
    }
  }
}

extension PageAllocator {
  /// The first thing that is wrong with the tree, or nil.
  func checkInvariants() -> String? {
    var free = 0
    var wrong: String?
    visit(node: 1, order: topOrder, free: &free, wrong: &wrong)
    let reserved = firstPage == 0 ? 1 : 0
    let recent: Set<Int> = recent.pages()
    if recent.contains(where: { isFree($0 - firstPage, order: 0) }) { wrong = "a page came back twice" }
    if wrong == nil && free + recent.count + usedPages + reserved != pageCount {
      wrong = "free \(free) + recent \(recent.count) + used \(usedPages) + reserved \(reserved) != \(pageCount) pages"
    }
    return wrong
  }

  private func visit(node: Int, order: Int, free: inout Int, wrong: inout String?) {
    let value = tree[node]
    if value == 0 || wrong != nil { return }
    if value == Self.full(order) {
      free += 1 << order
      return
    }
    guard order > 0 else {
      wrong = "leaf \(node) holds \(value)"
      return
    }
    let (left, right) = (tree[2 * node], tree[2 * node + 1])
    let whole = Self.full(order - 1)
    if left > whole || right > whole || value != max(left, right) || (left == whole && right == whole) {
      wrong = "node \(node) of order \(order) holds \(value) over \(left) and \(right)"
      return
    }
    visit(node: 2 * node, order: order - 1, free: &free, wrong: &wrong)
    visit(node: 2 * node + 1, order: order - 1, free: &free, wrong: &wrong)
  }

  /// Whether this page is handed out, for checks and dumps.
  func isUsed(page: Int) -> Bool { !isFree(page - firstPage, order: 0) && !recent.pages().contains(page) }
}
