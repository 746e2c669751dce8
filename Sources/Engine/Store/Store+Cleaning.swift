import Wire

extension Store {
  /// What one step of a sweep came to.
  enum SweepStep {
    /// So many bytes of work.
    case worked(Int)
    /// The same, and it was the last of the log.
    case finished(Int)
    /// There is not even memory for what survives.
    case stuck
  }

  // MARK: The queue of partitions to clean

  /// A death made more of the log dead than is tolerated: queues the partition if that is worth a sweep.
  @inline(never)
  mutating func considerCleaning(_ p: UnsafeMutablePointer<Partition>) {
    let reclaimable = p.pointee.reclaimable
    let segment = segmentPages(p, room: 0) << PageAllocator.pageShift
    if reclaimable * cleaningFactor > p.pointee.used && reclaimable > segment { enqueue(p) }
  }

  mutating func enqueue(_ p: UnsafeMutablePointer<Partition>) {
    guard !p.pointee.isQueued else { return }
    p.pointee.isQueued = true
    p.pointee.nextQueued = 0
    let number = UInt32(p - partitions + 1)
    if queueTail == 0 { queueHead = number } else { partitions[Int(queueTail) - 1].nextQueued = number }
    queueTail = number
  }

  private mutating func dequeue() {
    let p = partitions + (Int(queueHead) - 1)
    queueHead = p.pointee.nextQueued
    if queueHead == 0 { queueTail = 0 }
    p.pointee.isQueued = false
  }

  /// Has `maintain` compact the partition's table and index.
  @inline(never)
  mutating func scheduleCompaction(_ p: UnsafeMutablePointer<Partition>) {
    if !compactions.contains(p - partitions) { compactions.append(p - partitions) }
  }

  /// Background work in bounded slices: expires what is due, evicts ahead of the writes, cleans. A slice exceeds
  /// `budget`, in bytes of log passed, by at most one segment. Answers whether more work waits.
  @inline(__always)
  package mutating func maintain(now: UInt64, budget: Int) -> Bool {
    // What a sweep copies to gain a byte is live/dead: two bytes at a third dead, one at a half (Rosenblum and
    // Ousterhout 1992). Memory that nobody else wants yet is spent to halve the work. And where a partition has few
    // keys, most segments die by themselves before there is much to clean.
    let isPlenty = countedPages * 2 < limitPages
    cleaningFactor = isPlenty ? 2 : 3
    toleratedDead = isPlenty ? mostToleratedDead : Store.leastSegment
    if evicts { updateIsEvicting() }
    let isOverQuota = !policies.isEmpty && enforcePolicies(time: now)
    let isIndexing: Bool = now >= ordered.deadline && maintainIndexes(now: now)
    return needsMaintenance(now) && work(now: now, budget: budget) || isOverQuota || isIndexing
  }

  /// Whether there is anything to do for `maintain`; most turns have nothing.
  @inline(__always)
  private func needsMaintenance(_ now: UInt64) -> Bool {
    queueHead != 0 || !compactions.isEmpty || nextExpiry <= now || mustEvict || lacksSpare(now)
  }

  /// Whether eviction has to go on for so many pages to fit.
  func lacks(_ count: Int, for claim: Claim = .write) -> Bool { isEvicting && !fits(count, for: claim) }

  /// Whether eviction has something to do ahead of the writes.
  @inline(__always)
  private var mustEvict: Bool { isReplicated ? isOverfull : lacks(headroomPages) }

  @inline(never)
  private mutating func work(now: UInt64, budget: Int) -> Bool {
    var left = budget - expireDue(now: now, budget: budget)
    var evictionIsStuck = false
    while left > 0 && !evictionIsStuck && mustEvict {
      let work = evict(time: now)
      evictionIsStuck = work == 0
      left -= work
    }
    // With a budget of its own: a table that is loaded in listing order splits as fast as keys arrive.
    var compacted = 0
    while compacted < budget, let part = compactions.last {
      let work = compactTable(partitions + part) ?? compactIndex(partitions + part)
      if let work { compacted += work } else { compactions.removeLast() }
    }
    while left > 0 && queueHead != 0 {
      switch sweep(partitions + (Int(queueHead) - 1), thorough: false) {
      case .worked(let work): left -= work
      case .finished(let work):
        left -= work + 64
        dequeue()
      case .stuck:
        left -= 64
        dequeue()
      }
    }
    while left > 0 && lacksSpare(now) { left -= reclaim(time: now) }
    return queueHead != 0 || !compactions.isEmpty || nextExpiry <= now || (!evictionIsStuck && mustEvict)
      || lacksSpare(now)
  }

  // MARK: Sweeping a log

  /// One step of the partition's sweep, from its log's oldest segment to its newest: the survivors of a segment go to
  /// the output segment, which stands right before it in the log, and the segment is freed.
  ///
  /// Neighbouring segments are moved together, if that gains an eighth of what survives;
  /// `thorough`, when memory is short, a 32nd. What lives long so comes to lie together at the log's front, in segments
  /// that are full and passed over.
  mutating func sweep(_ p: UnsafeMutablePointer<Partition>, thorough: Bool) -> SweepStep {
    if p.pointee.sweepNext == 0 {
      // The last sweep may have ended by the death of the segment it was at.
      closeOutput(p)
      p.pointee.sweepNext = p.pointee.head
      fetchForSweep(p)
    }
    let id = p.pointee.sweepNext
    guard id != 0 else { return finishSweep(p, 0) }
    let segment = segments + Int(id)
    if id == p.pointee.open {
      settle(p)
      let gain = reclaimable(p, id)
      let isWorth = gain * 3 > Int(segment.pointee.used)
      guard isWorth || isEvacuated(id) else { return finishSweep(p, 0) }
      sealOpen(p)
      if p.pointee.sweepNext != id { return finishSweep(p, 64) }
    }
    var wanted = 0
    if !joinsOutput(p, id) {
      // Else the output's rest is filled before the next one begins.
      if isTight { closeOutput(p) }
      guard let survivors = survivorsAhead(p, id, thorough: thorough) else {
        closeOutput(p)
        return goOn(p, from: segment.pointee.next, 64)
      }
      wanted = idle.evacuatesFrom == nil ? survivors : denseSegmentBytes(p, survivors)
    }
    let isLarge = segment.pointee.flags.contains(.large)
    let work = Int(isLarge ? segment.pointee.used - segment.pointee.dead : segment.pointee.used) + 512
    guard moveSurvivors(p, id, wanted: wanted) else { return .stuck }
    return goOn(p, from: p.pointee.sweepNext, work)
  }

  private func isEvacuated(_ id: Segment.ID) -> Bool { segments[Int(id)].page >= idle.evacuatesFrom ?? .max }

  /// A size of output that leaves no holes: the allocator aligns runs to powers of two. What isn't filled goes back.
  private func denseSegmentBytes(_ p: UnsafeMutablePointer<Partition>, _ survivors: Int) -> Int {
    1 << PageAllocator.order(max(survivors, segmentPages(p, room: 0) << PageAllocator.pageShift))
  }

  /// Whether the segment is one of those that the sweep's output was made for.
  private func joinsOutput(_ p: UnsafeMutablePointer<Partition>, _ id: Segment.ID) -> Bool {
    let segment = segments + Int(id)
    guard p.pointee.sweepOutput != 0, !isFixed(p, id) else { return false }
    return Int(segment.pointee.used) - reclaimable(p, id) <= outputRoom(p)
  }

  /// Whether a sweep leaves the segment where it is: a large record is alive in it, or so many
  /// records may be taken back that to find the ones which these replaced would take long.
  private func isFixed(_ p: UnsafeMutablePointer<Partition>, _ id: Segment.ID) -> Bool {
    let segment = segments + Int(id)
    // Small records that were written behind a large one are in its last page, and would keep all of it.
    if segment.pointee.flags.contains(.large), Int(segment.pointee.used - segment.pointee.dead) > largestShared {
      return true
    }
    return segment.pointee.victims > 0 && p.pointee.nextOffset &- p.pointee.committed > 64
  }

  private mutating func goOn(_ p: UnsafeMutablePointer<Partition>, from next: Segment.ID, _ work: Int) -> SweepStep {
    p.pointee.sweepNext = next
    return next == 0 ? finishSweep(p, work) : .worked(work)
  }

  private mutating func finishSweep(_ p: UnsafeMutablePointer<Partition>, _ work: Int) -> SweepStep {
    p.pointee.sweepNext = 0
    closeOutput(p)
    shrinkTable(p)
    shrinkIndex(p)
    return .finished(work)
  }

  mutating func closeOutput(_ p: UnsafeMutablePointer<Partition>) {
    let id = p.pointee.sweepOutput
    guard id != 0 else { return }
    p.pointee.sweepOutput = 0
    close(id)
  }

  /// Bytes left in the sweep's output.
  private func outputRoom(_ p: UnsafeMutablePointer<Partition>) -> Int {
    let id = p.pointee.sweepOutput
    return id == 0 ? 0 : segments[Int(id)].capacity - Int(segments[Int(id)].used)
  }

  /// Moves what survives of a segment and frees it. All memory is taken before anything moves; false without.
  private mutating func moveSurvivors(_ p: UnsafeMutablePointer<Partition>, _ id: Segment.ID, wanted: Int) -> Bool {
    let segment = segments + Int(id)
    let floor = p.pointee.tombstoneFloor
    let keepsTombstones = segment.pointee.tombstones > 0 && offsetBound(p, id) > floor
    let needed =
      Int(segment.pointee.used - segment.pointee.dead) + (keepsTombstones ? Int(segment.pointee.tombstones) : 0)
    var spare: Range<Int>?
    if needed > outputRoom(p) {
      // Where single pages count, all that is moved together goes into one segment, or nothing would be gained.
      let (least, all) = (logPages(needed), logPages(max(needed, wanted)))
      spare =
        takePages(atLeast: isTight ? all : least, preferring: all, for: .removal)
        ?? takePages(atLeast: least, preferring: least, for: .removal)
      if spare == nil { return false }
    }
    fetchStart(segment.pointee.next)
    segment.pointee.flags.insert(.busy)
    var record = self.record(segment.pointee.start)
    let end = record.base + Int(segment.pointee.used)
    var hash = record.base < end ? record.hash : 0
    while record.base < end {
      let room = record.room
      let nextHash = fetchAhead(p, of: record, room: room, end: end)
      if record.isPut {
        if let slot = self.slot(p, hash, position(record)) {
          let copy = append(p, record, room: room, spare: &spare, before: id)
          slot.pointee = slot.pointee & ~TableLayout.positionMask | position(copy)
        } else if segment.pointee.victims > 0, let offset = replacement(p, of: record) {
          let copy = append(p, record, room: room, spare: &spare, before: id)
          p.pointee.victims[offset] = Victim(position: position(copy), room: room)
          segments[Int(p.pointee.sweepOutput)].victims += 1
          segment.pointee.victims -= 1
        }
      } else if record.isMessage {
        if let entry = entry(p, of: record) {
          entry.pointee = position(append(p, record, room: room, spare: &spare, before: id))
        }
      } else if keepsTombstones && record.offset.rawValue >= floor {
        _ = append(p, record, room: room, spare: &spare, before: id)
        countTombstone(p, p.pointee.sweepOutput, room: room)
      } else {
        p.pointee.forgotten = max(p.pointee.forgotten, record.offset.rawValue)
      }
      record = RecordView(record.base + room)
      hash = nextHash
    }
    if let spare { pages.free(spare.lowerBound, count: spare.count) }
    // The survivors' room is counted in the output; the source goes as a whole.
    let moved = Int(segment.pointee.used - segment.pointee.dead)
    segment.pointee.dead = segment.pointee.used
    p.pointee.dead += moved
    deadBytes += moved
    free(p, id, forgets: false)
    return true
  }

  /// Fetches what a sweep needs first and last, and of a small table all: a short log is swept in microseconds.
  @inline(__always)
  private func fetchForSweep(_ p: UnsafeMutablePointer<Partition>) {
    prefetch(segments + Int(p.pointee.open))
    prefetch(indexes + (p - partitions))
    let chunk = p.pointee.table[0]
    for line in 0..<min(chunk.slotCount / 8, 32) { prefetch(chunk.slots + line &* 8) }
    fetchStart(p.pointee.head)
  }

  /// Fetches the slot of the next record, and some of the log behind it: segments are short, and where one begins the
  /// processor doesn't yet know which way it is read. Returns the next record's hash.
  @inline(__always)
  private func fetchAhead(
    _ p: UnsafeMutablePointer<Partition>, of record: RecordView, room: Int, end: UnsafeRawPointer
  ) -> UInt64 {
    prefetch(record.base + 512)
    prefetch(record.base + 576)
    prefetch(record.base + 640)
    let next = record.base + room
    guard next < end else { return 0 }
    let hash = RecordView(next).hash
    prefetch(p.pointee.table.home(of: TableLayout.tag(hash)))
    return hash
  }

  /// Fetches where the records of a segment start that a sweep comes to next, as far as `fetchAhead` won't, and the
  /// descriptor of the one behind it.
  @inline(__always)
  private func fetchStart(_ id: Segment.ID) {
    guard id != 0 else { return }
    let segment = segments + Int(id)
    let start = UnsafeRawPointer(base) + Int(segment.pointee.start) << 3
    for line in 0..<8 { prefetch(start + line &* 64) }
    prefetch(segments + Int(segment.pointee.next))
  }

  /// Copies a record to the output, which becomes the spare run when the record no longer fits.
  @inline(__always)
  private mutating func append(
    _ p: UnsafeMutablePointer<Partition>, _ record: RecordView, room: Int, spare: inout Range<Int>?,
    before next: Segment.ID
  ) -> RecordView {
    if outputRoom(p) < room {
      guard let run = spare, let id = newSegment() else { preconditionFailure("a sweep's output is too small") }
      spare = nil
      closeOutput(p)
      link(p, id, page: run.lowerBound, pages: run.count, lead: 0, flags: .busy, before: next)
      segments[Int(id)].firstOffset = record.offset.rawValue
      p.pointee.sweepOutput = id
    }
    let output = segments + Int(p.pointee.sweepOutput)
    let target = base + Int(output.pointee.start) << 3 + Int(output.pointee.used)
    target.copyMemory(from: record.base, byteCount: room)
    output.pointee.used += UInt32(room)
    p.pointee.used += room
    return RecordView(target)
  }

  /// Bytes that survive of this segment and the next ones that are better moved with it: the output is made as large,
  /// and longer than other segments only where single pages count. Nil if that would gain too little.
  private func survivorsAhead(_ p: UnsafeMutablePointer<Partition>, _ first: Segment.ID, thorough: Bool) -> Int? {
    let isTight = isTight
    let bound = max(segmentPages(p, room: 0) << PageAllocator.pageShift, isTight ? min(maximumSegment, 16 << 10) : 0)
    let share = !thorough ? 8 : isDeepInOverdraft ? 64 : 16
    var (survivors, pages) = (0, 0)
    var id = first
    for _ in 0..<16 where id != 0 && id != p.pointee.open && !isFixed(p, id) {
      let segment = segments + Int(id)
      let live = Int(segment.pointee.used) - reclaimable(p, id)
      let room = Int(segment.pointee.pages) << PageAllocator.pageShift
      if (room - live) * share < room && !isEvacuated(id) || (survivors > 0 && survivors + live > bound) { break }
      survivors += live
      pages += Int(segment.pointee.pages)
      id = segment.pointee.next
    }
    if !isTight || isEvacuated(first) { return pages > 0 ? survivors : nil }
    let gain = pages - PageAllocator.pages(survivors)
    return gain > 0 && gain << PageAllocator.pageShift * 2 * share >= survivors ? survivors : nil
  }

  /// The slot of this key hash that points to this position.
  func slot(
    _ p: UnsafeMutablePointer<Partition>, _ hash: UInt64, _ position: UInt64
  ) -> UnsafeMutablePointer<Slot>? {
    let tag = TableLayout.tag(hash)
    var slot = p.pointee.table.home(of: tag)
    while slot.pointee != 0 && TableLayout.tag(of: slot.pointee) <= tag {
      if TableLayout.position(of: slot.pointee) == position { return slot }
      slot += 1
    }
    return nil
  }
}
