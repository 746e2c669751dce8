import Wire

/// Where the messages of one ordered log are in its partition's log.
///
/// Positions have no gaps, so the index is an array of what a table's slots would point to, in pages of the store. It
/// grows by a page at a time, whatever the log has, and whoever reads on finds the next message beside the last.
struct MessageLog {
  /// Its name, which it owns.
  let name: UnsafeMutableRawBufferPointer
  /// A partition's logs form a digital search tree by the hashes of their names, which never needs a rebuild.
  let hash: UInt64
  var children: InlineArray<4, UnsafeMutablePointer<MessageLog>?> = InlineArray(repeating: nil)
  /// The position of the first message that is there, and the one that comes next.
  private(set) var first: UInt64
  private(set) var end: UInt64
  /// Bytes of the messages' records.
  var bytes = 0
  /// Its entries in the `TrimSchedule`.
  var isTrimDue: Bool = false
  var trimSecond: UInt64 = 0
  /// A first position that applies once its settings record is committed. In a busy log, the newest one never is.
  var pendingFirst: (position: UInt64, record: Revision)?
  /// The removals of its settings record. Each deletes the messages before `end`, unless it is taken back.
  var removals: [(offset: Offset, end: UInt64)] = []
  /// The index's pages by their number in the process; those before `head` are given back. The page at `head` begins
  /// with position `start`.
  private var pages: [UInt32] = []
  private var head = 0
  private var start: UInt64

  /// Messages that a page of the index tells the places of.
  static var perPage: UInt64 { UInt64(PageAllocator.pageSize / 8) }

  /// An empty log that goes on at a position.
  init(name: UnsafeRawBufferPointer, at position: UInt64) {
    self.name = .allocate(byteCount: name.count, alignment: 1)
    self.name.copyMemory(from: name)
    hash = Self.hash(of: name)
    first = position
    end = position
    start = position
  }

  static func hash(of name: UnsafeRawBufferPointer) -> UInt64 { xxh3(name.baseAddress, count: name.count, seed: 1) }

  /// Bytes on the heap, including the allocator's headers and a short list of pages.
  var footprint: Int { MemoryLayout<Self>.stride + name.count + 96 }
  /// How many messages there are.
  var count: Int { Int(end - first) }
  /// The fewest messages whose removal is worth a settings record.
  var trimStep: UInt64 { UInt64(min(1024, max(1, count / 16))) }
  /// Pages of the index.
  var pageCount: Int { pages.count - head }
  /// Whether the next message needs another page.
  var needsPage: Bool { end - start == UInt64(pageCount) * MessageLog.perPage }

  /// Takes over a page for the next messages.
  mutating func add(page: Int) { pages.append(UInt32(page)) }

  /// Where the index has a message, which must be from `start` on and have its page.
  @inline(__always)
  func entry(_ position: UInt64, _ base: UnsafeMutableRawPointer) -> UnsafeMutablePointer<UInt64> {
    let (page, place) = (position &- start).quotientAndRemainder(dividingBy: MessageLog.perPage)
    let address = base + Int(pages[head &+ Int(page)]) << PageAllocator.pageShift
    return address.assumingMemoryBound(to: UInt64.self) + Int(place)
  }

  /// One more message, whose record is at `record`.
  mutating func append(_ record: UInt64, room: Int, _ base: UnsafeMutableRawPointer) {
    entry(end, base).pointee = record
    end += 1
    bytes += room
  }

  /// The last message is gone.
  mutating func removeLast(room: Int) {
    end -= 1
    bytes -= room
  }

  /// The first message is gone.
  mutating func removeFirst(room: Int) {
    first += 1
    bytes -= room
  }

  /// A page that tells of no message any more, which the caller gives back; nil if there is none.
  mutating func takeFreePage() -> Int? {
    guard pageCount > 0, first - start >= MessageLog.perPage || first == end else { return nil }
    let page = Int(pages[head])
    head += 1
    start = pageCount == 0 ? end : start + MessageLog.perPage
    if head > 512, head * 2 > pages.count {
      pages.removeFirst(head)
      head = 0
    }
    return page
  }

  /// All its pages, of a log that ends.
  mutating func removePages() -> [Int] {
    defer { pages = [] }
    return pages[head...].map { Int($0) }
  }

  /// An empty log without pages goes on at another position.
  mutating func restart(at position: UInt64) {
    precondition(first == end && pageCount == 0, "messages are left")
    (first, end, start) = (position, position, position)
  }
}

extension UnsafeMutablePointer where Pointee == MessageLog {
  /// Searches the tree of which this is the root. Most partitions have one log, which is found without hashing.
  @inline(__always)
  func find(_ name: UnsafeRawBufferPointer) -> Self? { has(name) ? self : findDescendant(name) }

  /// Adds a log to the tree of which this is the root.
  func insert(_ log: Self) {
    var (parent, path): (Self, UInt64) = (self, log.pointee.hash)
    while let child: Self = parent.pointee.children[Int(path & 3)] { (parent, path) = (child, path >> 2) }
    parent.pointee.children[Int(path & 3)] = log
  }

  /// Removes a log from the tree of which this is the root, and returns the new root. Any leaf below can take its
  /// place.
  func removing(_ log: Self, depth: Int = 0) -> Self? {
    guard self == log else {
      let branch: Int = Int(log.pointee.hash >> (2 * depth) & 3)
      pointee.children[branch] = pointee.children[branch]!.removing(log, depth: depth + 1)
      return self
    }
    let leaf: Self? = takeLeaf()
    leaf?.pointee.children = pointee.children
    return leaf
  }

  private func takeLeaf() -> Self? {
    guard let branch: Int = pointee.children.indices.first(where: { pointee.children[$0] != nil }) else { return nil }
    return pointee.children[branch]!.takeLeaf() ?? pointee.children[branch].take()
  }

  /// Visits the logs of the tree of which this is the root, each after those below it.
  func visit(_ body: (Self) -> Void) {
    for branch in pointee.children.indices { pointee.children[branch]?.visit(body) }
    body(self)
  }

  func destroy() {
    pointee.name.deallocate()
    deinitialize(count: 1)
    deallocate()
  }

  @inline(never)
  private func findDescendant(_ name: UnsafeRawBufferPointer) -> Self? {
    let hash: UInt64 = MessageLog.hash(of: name)
    var (parent, path): (Self, UInt64) = (self, hash)
    while let child: Self = parent.pointee.children[Int(path & 3)] {
      if child.pointee.hash == hash, child.has(name) { return child }
      (parent, path) = (child, path >> 2)
    }
    return nil
  }

  @inline(__always)
  private func has(_ name: UnsafeRawBufferPointer) -> Bool {
    pointee.name.count == name.count && bytesEqual(pointee.name.baseAddress!, name.baseAddress!, name.count)
  }
}
