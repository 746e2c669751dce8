import Wire

extension Store {
  // MARK: Memory

  /// What memory is wanted for: the worse it would be to have none, the further it may go.
  package enum Claim: Sendable {
    /// A write that may be refused.
    case write
    /// A write that adds only an expiry or a counter's digit to an existing record.
    case adjustment
    /// A write that is no larger than what it replaces.
    case replacement
    /// What another node has taken already: refused, it would hold up everything behind it, removals too.
    case copy
    /// The same for a partition that does not depend on this node yet. It leaves room for replacements.
    case newCopy
    /// A removal, or what gives memory back in the end.
    case removal
  }

  /// Whether `count` more pages are within the limit.
  @inline(__always) func fits(_ count: Int, for claim: Claim = .write) -> Bool {
    countedPages &+ count &+ keptPages(from: claim) <= limitPages
  }

  /// Pages below the limit that are kept for others: the reserve for removals, and from writes also what copies of
  /// other nodes' writes, a restore and the other cores may need. Negative if the claim may exceed the limit.
  @inline(__always) func keptPages(from claim: Claim) -> Int {
    switch claim {
    case .removal: return -overdraftPages
    case .copy: return reservePages &- overdraftPages
    case .newCopy: return reservePages &+ copyPages &- overdraftPages / 2
    case .replacement, .adjustment:
      let overdraft = claim == .replacement ? overdraftPages : overdraftPages / 4 &* 3
      return reservePages &+ (isReplicated ? copyPages : 0) &- overdraft
    case .write: break
    }
    // A restore must accept all that an earlier version has stored.
    var kept = reservePages &+ marginPages &+ (restoreLimit == .max ? excessLogPages : 0) &- ordered.allowedPages
    if !isEvicting {
      if isReplicated { kept &+= copyPages }
      if keepsRestoreMargin { kept &+= sharePages / 32 &+ partitionTotal }
    }
    return kept
  }

  /// Pages that new data may still take; negative in the overdraft.
  @inline(__always) var freePages: Int { limitPages &- countedPages &- keptPages(from: .write) }

  /// Counts so many bytes of other memory against the limit, as far as that leaves the reserves alone.
  mutating func charge(bytes: Int) { chargedPages = min(PageAllocator.pages(bytes), chargedPages + max(0, freePages)) }

  /// What new pages add to `growthWork`. The first access to them may be a page fault.
  static var allocationWork: Int { 2 << 10 }

  /// Between `minimum` and `preferred` pages within the limit, or nil.
  mutating func takePages(atLeast minimum: Int, preferring preferred: Int, for claim: Claim) -> Range<Int>? {
    guard fits(minimum, for: claim) else { return nil }
    if isTight { pages.beginPacking() }
    growthWork += Self.allocationWork
    return pages.allocate(atLeast: minimum, preferring: fits(preferred, for: claim) ? preferred : minimum)
  }

  /// Exactly `count` pages within the limit for a record of its own, or nil.
  mutating func takeExtent(_ count: Int, for claim: Claim) -> Range<Int>? {
    guard fits(count, for: claim), let page = pages.allocateExtent(count) else { return nil }
    return page..<page + count
  }

  /// Returns pages to their allocator, which may be another core's.
  mutating func giveBack(_ page: Int, count: Int) {
    if pages.owns(page: page) {
      pages.free(page, count: count)
    } else {
      let start = page << PageAllocator.pageShift
      borrowedPages -= count
      foreignFrees.append(start..<start + count << PageAllocator.pageShift)
    }
  }

  func address(page: Int) -> UnsafeMutableRawPointer { base + page << PageAllocator.pageShift }

  /// The process-wide number of the page that has this address.
  func page(of address: UnsafeRawPointer) -> Int { (address - UnsafeRawPointer(base)) >> PageAllocator.pageShift }

  // MARK: Preparing a write

  /// The slow path of a put: makes sure that the log (if `room` > 0), the table and, if it expires, the heap have space
  /// for one record. That may clean the log, so the segments that hold the key and `arguments` stay pinned until
  /// `release`.
  @inline(never)
  mutating func prepare(
    _ p: UnsafeMutablePointer<Partition>, _ key: KeyRef, room: Int, expires: Bool, time: UInt64,
    holding arguments: (UnsafeRawPointer?, UnsafeRawPointer?, UnsafeRawPointer?) = (nil, nil, nil),
    for claim: Claim = .write
  ) throws(StoreError) -> HeldSegments {
    guard key.keyCount <= Int(UInt16.max), key.mapCount <= Int(UInt8.max), room <= Int(UInt32.max) / 2 else {
      throw .tooLarge
    }
    let held = HeldSegments(
      a: hold(arguments.0), b: hold(arguments.1), contentType: hold(arguments.2), key: hold(key.key))
    do { try repayOverdraft(before: claim, time: time) } catch {
      release(held)
      throw error
    }
    // Making room may clean this very partition and so use up what it had: look again, but not for ever.
    for _ in 0..<4 {
      let needsLog = room > 0 && remaining(p) < room
      // Nothing may be cleaned or expired between the records of a run: there `locate` grows the table if it can.
      var tablePages = isInRun ? 0 : pagesToGrow(p, for: key.hash)
      if tablePages > 0 && search(p, key) != nil { tablePages = 0 }
      let needsHeap = expires && p.pointee.heap.isFull
      var needed = tablePages + (needsLog ? PageAllocator.pages(room) : 0)
      if needsHeap { needed += grownHeapPages(p) }
      if needed > 0 && !fits(needed, for: claim) {
        if makeRoom(needed, for: claim, time: time) { continue }
        break
      }
      if tablePages > 0 {
        let chunk = p.pointee.table.chunkIndex(of: TableLayout.tag(key.hash))
        if !rebuild(p, chunk..<chunk + 1, .resize(adding: 1)) { break }
      }
      if needsHeap && !growHeap(p) { break }
      if needsLog && !openSegment(p, room: room, for: claim) { break }
      return held
    }
    release(held)
    throw .full
  }

  /// Looks whether memory is so short that this node's writes are refused, so that those of other nodes that it copies
  /// had better be, too; true if that changed. It lasts until some more is free than was missed. What it could evict
  /// itself doesn't count: then the others have to.
  @inline(__always)
  package mutating func updateShortage(time: UInt64) -> Bool {
    guard isReplicated, isShort || evicts || !fits(1) else { return false }
    return lookForShortage(time: time)
  }

  @inline(never)
  private mutating func lookForShortage(time: UInt64) -> Bool {
    if evicts { raiseEvictionBound(time: time) }
    let wasShort = isShort
    let ahead = isEvicting ? max(copyPages, time < demand.until ? demand.pages : 0) : 0
    isShort = !hasSpare(ahead + (wasShort ? max(1, copyPages / 4) : 1), time: time)
    // Garbage that cleaning can't free makes a store short below its eviction bound. Others can't evict what it owns.
    if !isShort || !wasShort { wasAmple = time }
    if isEvicting, time &- wasAmple >= 100 { evictForCopy(time: time) }
    let wasExhausted = isExhausted
    let transient = min(copyPages, stagedPages + replacedPages)
    isExhausted = isShort && !fits((wasExhausted ? overdraftPages / 16 : 0) - transient, for: .replacement)
    return isShort != wasShort || isExhausted != wasExhausted
  }

  /// Pages that are freed once the writes in progress are committed. Overwrites may count on no more than `copyPages`.
  var replacedPages: Int { min(copyPages, victimBytes >> PageAllocator.pageShift) }

  /// Whether so many pages are free, after cleaning if need be.
  private mutating func hasSpare(_ count: Int, time: UInt64) -> Bool {
    makeRoomForRestore(count, for: .write, time: time)
    var left = 1 << 18
    while left > 0 && !fits(count) && mayReclaim(time) { left -= reclaim(time: time) }
    yieldIndexes(until: count, for: .write)
    return fits(count)
  }

  // MARK: Holding values that a write reads from the log

  /// Pins the segment that has this address; 0 if there is none.
  private func hold(_ address: UnsafeRawPointer?) -> Segment.ID {
    guard let address, let id = segment(holding: address) else { return 0 }
    segments[Int(id)].pins += 1
    return id
  }

  mutating func release(_ held: HeldSegments) {
    if held.a != 0 { unpin(held.a) }
    if held.b != 0 { unpin(held.b) }
    if held.contentType != 0 { unpin(held.contentType) }
    if held.key != 0 { unpin(held.key) }
  }

  /// The segment that has this address in its pages, or nil: the map's entry may be stale or never written.
  func segment(holding address: UnsafeRawPointer) -> Segment.ID? {
    let distance = address - UnsafeRawPointer(base)
    let page = distance >> PageAllocator.pageShift
    guard distance >= 0 && page < processPages else { return nil }
    let id = segmentOfPage[page]
    guard id > 0 && id < segmentCount else { return nil }
    let segment = segments + Int(id)
    guard segment.pointee.flags.contains(.exists), page >= segment.pointee.page,
      page < segment.pointee.page + Int(segment.pointee.pages)
    else { return nil }
    return id
  }

  /// Keeps the record's memory from being reused until `unpin`, although the record may be superseded or moved
  /// meanwhile: for sending straight from the log.
  package mutating func pin(_ record: RecordView) -> UInt32 {
    let id = segmentOfPage[Int(position(record)) >> (PageAllocator.pageShift - 3)]
    precondition(segments[Int(id)].flags.contains(.exists) && segments[Int(id)].partition < partitionTotal)
    segments[Int(id)].pins += 1
    return id
  }

  /// Ends one `pin`.
  package mutating func unpin(_ id: UInt32) {
    let segment = segments + Int(id)
    precondition(id > 0 && id < segmentCount && segment.pointee.pins > 0, "segment \(id) is not pinned")
    segment.pointee.pins -= 1
    guard segment.pointee.pins == 0, segment.pointee.flags.contains(.zombie) else { return }
    removed.remove(id)
    recycle(id)
  }
}
