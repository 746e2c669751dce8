import Wire

extension Store {
  /// No later than the earliest expiry of any record; milliseconds since 1970, `UInt64.max` for
  /// none. When `maintain` has something to do.
  package var nextExpiry: UInt64 { isPassive ? .max : due[1] }

  /// Notes that a record with this expiry became alive. `isKnown`: it replaces one that would have expired no later,
  /// whose entry serves it too. So renewing a time to live does not touch the heap.
  @inline(never)
  mutating func addExpiry(_ p: UnsafeMutablePointer<Partition>, _ expiry: UInt64, _ hash: UInt64, isKnown: Bool) {
    p.pointee.expiring += 1
    guard !isKnown else { return }
    // Only if needed, because the heap's root and the tree are rarely in the CPU cache.
    if p.pointee.heap.push(ExpiryEntry(expiry: expiry, tag: UInt32(TableLayout.tag(hash)))) { updateDue(p) }
    tidyHeap(p)
  }

  /// Notes that a record with an expiry died; its entry stays behind.
  @inline(never)
  mutating func removeExpiry(_ p: UnsafeMutablePointer<Partition>) {
    p.pointee.expiring -= 1
    tidyHeap(p)
  }

  /// Keeps the heap within twice the live entries and a constant, a few entries at a time: when it has more, it becomes
  /// the old heap, whose leaves move to a fresh one, four with every change. Only one entry of a tag is kept, and
  /// only if the tag has a record that expires.
  private mutating func tidyHeap(_ p: UnsafeMutablePointer<Partition>) {
    if p.pointee.oldHeap.count == 0 {
      guard p.pointee.heap.count > 2 * p.pointee.expiring + 2 * ExpiryHeap.entriesPerPage else { return }
      let entries = p.pointee.expiring + p.pointee.heap.count / 4 + 2
      guard let fresh = newHeap(pages: entries / ExpiryHeap.entriesPerPage + 1) else { return }
      p.pointee.oldHeap = p.pointee.heap
      p.pointee.heap = fresh
    }
    // The entries' slots, and then their records, so that the cache misses of `earliestExpiry` overlap.
    let next = max(0, p.pointee.oldHeap.count - 4)..<p.pointee.oldHeap.count
    for index in next { prefetch(p.pointee.table.home(of: UInt64(p.pointee.oldHeap[index].tag))) }
    for index in next {
      prefetchRecord(of: p.pointee.table.firstSlot(tag: UInt64(p.pointee.oldHeap[index].tag)).pointee)
    }
    for _ in 0..<4 where p.pointee.oldHeap.count > 0 {
      // One place stays free for the push that may be under way.
      if p.pointee.heap.count + 1 >= p.pointee.heap.capacity { break }
      let tag: UInt32 = p.pointee.oldHeap.popLeaf().tag
      guard let expiry = earliestExpiry(p, tag: tag, after: 0), !p.pointee.oldHeap.mark(tag) else { continue }
      p.pointee.heap.push(ExpiryEntry(expiry: expiry, tag: tag))
    }
    if p.pointee.oldHeap.count == 0 { freeOldHeap(p) }
    updateDue(p)
  }

  private mutating func freeOldHeap(_ p: UnsafeMutablePointer<Partition>) {
    freeHeap(p.pointee.oldHeap)
    p.pointee.oldHeap = ExpiryHeap()
  }

  /// The earliest expiry after a time among the records of a tag.
  private func earliestExpiry(_ p: UnsafeMutablePointer<Partition>, tag: UInt32, after time: UInt64) -> UInt64? {
    var earliest: UInt64?
    var slot = p.pointee.table.firstSlot(tag: UInt64(tag))
    while slot.pointee != 0 && TableLayout.tag(of: slot.pointee) == UInt64(tag) {
      let expiry: UInt64 = leases.expiry(of: record(of: slot.pointee), in: id(p), now: time)
      if expiry > time { earliest = min(earliest ?? .max, expiry) }
      slot += 1
    }
    return earliest
  }

  private mutating func newHeap(pages count: Int) -> ExpiryHeap? {
    var heap = ExpiryHeap()
    guard fits(count, for: .removal) else { return nil }
    while heap.pages < count {
      guard grow(&heap, adding: count - heap.pages) else {
        freeHeap(heap)
        return nil
      }
    }
    return heap
  }

  private mutating func freeHeap(_ heap: ExpiryHeap) {
    for block in heap.blocks { pages.free(page(of: block.start), count: block.pages) }
    heap.deallocate()
  }

  /// Pages that `growHeap` takes.
  func grownHeapPages(_ p: UnsafeMutablePointer<Partition>) -> Int {
    p.pointee.heap.nextBlockPages(adding: max(1, p.pointee.heap.pages / 4))
  }

  /// Grows the heap by a quarter or by one block; false without memory.
  mutating func growHeap(_ p: UnsafeMutablePointer<Partition>) -> Bool {
    grow(&p.pointee.heap, adding: max(1, p.pointee.heap.pages / 4))
  }

  private mutating func grow(_ heap: inout ExpiryHeap, adding wanted: Int) -> Bool {
    let count = heap.nextBlockPages(adding: wanted)
    guard let run = takePages(atLeast: count, preferring: count, for: .removal) else { return false }
    let block = address(page: run.lowerBound).bindMemory(
      to: ExpiryHeap.Cell.self, capacity: count * ExpiryHeap.entriesPerPage)
    if let old = heap.grow(into: block, pages: count) { pages.free(page(of: old.start), count: old.pages) }
    return true
  }

  /// Forgets all expiries: the partition is emptied.
  mutating func clearExpiries(_ p: UnsafeMutablePointer<Partition>) {
    p.pointee.expiring = 0
    freeHeap(p.pointee.heap)
    p.pointee.heap = ExpiryHeap()
    freeOldHeap(p)
    updateDue(p)
  }

  /// Writes the partition's earliest expiry into the tournament: none if it is passive.
  func updateDue(_ p: UnsafeMutablePointer<Partition>) {
    var node = dueLeaves + (p - partitions)
    var earliest = p.pointee.isPassive ? .max : min(p.pointee.heap.earliest, p.pointee.oldHeap.earliest)
    while node >= 1 && due[node] != earliest {
      due[node] = earliest
      if node == 1 { return }
      earliest = min(earliest, due[node ^ 1])
      node >>= 1
    }
  }

  /// Removes expired keys, with tombstones, until none is left or `budget` bytes of work are done. Answers the work.
  mutating func expireDue(now: UInt64, budget: Int) -> Int {
    var work = 0
    while nextExpiry <= now && work < budget {
      var node = 1
      while node < dueLeaves { node = due[2 * node] <= due[2 * node + 1] ? 2 * node : 2 * node + 1 }
      work += expireFirst(partitions + (node - dueLeaves), now: now)
    }
    return work
  }

  /// Takes the partition's earliest entry, which is due, and expires the keys of its tag that are. If others
  /// expire later, the entry is put back for them.
  private mutating func expireFirst(_ p: UnsafeMutablePointer<Partition>, now: UInt64) -> Int {
    let takesOld = p.pointee.oldHeap.earliest < p.pointee.heap.earliest
    let entry = takesOld ? p.pointee.oldHeap[0] : p.pointee.heap[0]
    let later: UInt64? = earliestExpiry(p, tag: entry.tag, after: now)
    if takesOld { p.pointee.oldHeap.postponeFirst(to: later) } else { p.pointee.heap.postponeFirst(to: later) }
    if p.pointee.oldHeap.count == 0 { freeOldHeap(p) }
    // A removal costs more to replicate than to make.
    var work: Int = isReplicated ? 2048 : 128
    var slot = p.pointee.table.firstSlot(tag: UInt64(entry.tag))
    while slot.pointee != 0 && TableLayout.tag(of: slot.pointee) == UInt64(entry.tag) {
      let record = self.record(of: slot.pointee)
      guard record.hasExpiry, leases.expiry(of: record, in: id(p), now: now) <= now else {
        slot += 1
        continue
      }
      work += record.room
      // Only where tombstones must be kept and even the reserve is gone; reads treat it as absent all the same.
      do { _ = try drop(p, slot, record, kind: .expire, time: now) } catch { slot += 1 }
    }
    if p.pointee.expiring == 0 {
      freeHeap(p.pointee.heap)
      p.pointee.heap = ExpiryHeap()
      freeOldHeap(p)
    }
    updateDue(p)
    return work
  }
}
