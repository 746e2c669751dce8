import Wire

extension Store {
  /// The first thing that is wrong, or nil: allocator, logs, tables, heaps, sums, checksums. Reads everything.
  package func checkInvariants() -> String? {
    if let wrong = pages.checkInvariants() { return "pages: \(wrong)" }
    var sums = Sums()
    for index in 0..<partitionTotal {
      let p = partitions + index
      settle(p)
      if let wrong = checkLog(p, &sums) ?? checkTable(p, &sums) ?? checkHeap(p, &sums) ?? checkIndex(p) ?? checkUsage(p)
      {
        return "partition \(id(p).rawValue): \(wrong)"
      }
    }
    for id in 1..<max(Int(segmentCount), 1) where segments[id].flags.contains(.zombie) {
      if segments[id].pins == 0 { return "zombie \(id) has no pins" }
      sums.addPages(of: segments[id], to: pages)
    }
    if sums.keys != count { return "\(sums.keys) keys, counted \(count)" }
    if sums.live != liveBytes { return "\(sums.live) live bytes, counted \(liveBytes)" }
    var messages: Int = 0
    for index in 0..<partitionTotal { partitions[index].logs?.visit { messages += $0.pointee.bytes } }
    if messages != messageBytes { return "\(messages) bytes of messages, counted \(messageBytes)" }
    if sums.dead != deadBytes { return "\(sums.dead) dead bytes, counted \(deadBytes)" }
    if sums.victims != victimBytes { return "\(sums.victims) bytes of victims, counted \(victimBytes)" }
    if sums.pages + stagedPages + hand.historyPages + ordered.pages != pages.usedPages {
      return "\(sums.pages) pages described and \(stagedPages) staged, \(pages.usedPages) used"
    }
    if let wrong = checkOrderedIndexes() { return wrong }
    let indexed = (0..<partitionTotal).reduce(0) { $0 + indexes[$1].pages }
    if indexed != indexPages { return "\(indexed) pages of indexes, counted \(indexPages)" }
    let earliest = (0..<partitionTotal).map { due[dueLeaves + $0] }.min() ?? .max
    return earliest == due[1] ? nil : "the tournament's minimum is \(due[1])"
  }

  private func checkUsage(_ p: UnsafeMutablePointer<Partition>) -> String? {
    guard !mapCounts.hasOverflowed else { return nil }
    var sums: [UnsafeMutablePointer<MapUsage>?: Int] = [:]
    for word in p.pointee.table.slots() {
      sums[mapCounts.usage(of: record(of: word).map), default: 0] += record(of: word).room
    }
    let index = p - partitions
    return sums.allSatisfy { $0.key?.pointee.bytes(partition: index) == $0.value }
      ? nil : "a map's bytes are miscounted"
  }

  private struct Sums {
    var keys = 0
    var live = 0
    var dead = 0
    var victims = 0
    var pages = 0

    mutating func addPages(of segment: Segment, to allocator: borrowing PageZones) {
      if allocator.owns(page: segment.page) { pages += Int(segment.pages) }
    }
  }

  private func checkLog(_ p: UnsafeMutablePointer<Partition>, _ sums: inout Sums) -> String? {
    var (used, dead, tombstones, logPages, lastOffset) = (0, 0, 0, 0, UInt64(0))
    var previous: Segment.ID = 0
    var id = p.pointee.head
    while id != 0 {
      let segment = segments[Int(id)]
      let name = "segment \(id)"
      if !segment.flags.contains(.exists) || segment.flags.contains(.zombie) { return "\(name) is not a segment" }
      if segment.previous != previous || segment.partition != p - partitions { return "\(name) is linked wrongly" }
      let isBusy = id == p.pointee.open || id == p.pointee.sweepOutput
      if segment.flags.contains(.busy) != isBusy { return "\(name) busy: \(!isBusy)" }
      if segment.used > segment.capacity { return "\(name) is overfull" }
      if segment.firstOffset <= lastOffset && segment.used > 0 { return "\(name) starts before its predecessor ends" }
      var (live, stones) = (0, 0)
      if let wrong = checkRecords(p, id, &live, &stones, &lastOffset) { return "\(name): \(wrong)" }
      let victims = victims(p, in: id)
      if segment.victims != victims { return "\(name): \(victims) victims, counted \(segment.victims)" }
      if live + Int(segment.dead) != segment.used {
        return "\(name): \(live) live, \(segment.dead) dead of \(segment.used)"
      }
      if stones != segment.tombstones { return "\(name): \(stones) bytes of tombstones, counted \(segment.tombstones)" }
      if !isBusy && !p.pointee.isQueued && reclaimable(p, id) == segment.used { return "\(name) is dead but not freed" }
      used += Int(segment.used)
      dead += Int(segment.dead)
      tombstones += stones
      sums.live += live
      logPages += Int(segment.pages)
      sums.addPages(of: segment, to: pages)
      previous = id
      id = segment.next
    }
    sums.dead += dead
    let victims = self.victimBytes(p)
    if victims != p.pointee.victimBytes { return "\(victims) bytes of victims, counted \(p.pointee.victimBytes)" }
    sums.victims += victims
    if p.pointee.tail != previous { return "the tail is \(p.pointee.tail), the last segment \(previous)" }
    if p.pointee.open != 0 && p.pointee.open != p.pointee.tail { return "the open segment is not the last" }
    if lastOffset >= p.pointee.nextOffset { return "offset \(lastOffset) is beyond the next" }
    if logPages != p.pointee.logPages { return "\(logPages) pages of segments, counted \(p.pointee.logPages)" }
    if used != p.pointee.used || dead != p.pointee.dead || tombstones != p.pointee.tombstones {
      return "\(used) used, \(dead) dead, \(tombstones) tombstones; counted \(p.pointee)"
    }
    return nil
  }

  private func victimBytes(_ p: UnsafeMutablePointer<Partition>) -> Int {
    guard p.pointee.committed < p.pointee.nextOffset else { return 0 }
    return (p.pointee.committed + 1..<p.pointee.nextOffset).reduce(0) { $0 + p.pointee.victims[$1].room }
  }

  private func checkRecords(
    _ p: UnsafeMutablePointer<Partition>, _ id: Segment.ID, _ live: inout Int, _ tombstones: inout Int,
    _ lastOffset: inout UInt64
  ) -> String? {
    let segment = segments[Int(id)]
    var record = self.record(segment.start)
    let end = record.base + Int(segment.used)
    while record.base < end {
      let offset = record.offset.rawValue
      if offset <= lastOffset || offset < segment.firstOffset { return "offset \(offset) after \(lastOffset)" }
      lastOffset = offset
      if record.base + record.room > end { return "record \(offset) runs over the end" }
      if !record.isIntact { return "record \(offset) has the wrong checksum" }
      if segmentOfPage[Int(position(record)) >> (PageAllocator.pageShift - 3)] != id {
        return "record \(offset) is mapped to another segment"
      }
      if record.isMessage {
        if entry(p, of: record) != nil { live += record.room }
      } else if !record.isPut {
        tombstones += record.room
      } else if slot(p, record.hash, position(record)) != nil || isVictim(p, record) {
        live += record.room
      }
      record = RecordView(record.base + record.room)
    }
    return nil
  }

  private func checkTable(_ p: UnsafeMutablePointer<Partition>, _ sums: inout Sums) -> String? {
    if let wrong = p.pointee.table.checkInvariants() { return wrong }
    sums.pages += p.pointee.table.pages + index(p).pointee.pages
    p.pointee.logs?.visit { sums.pages += $0.pointee.pageCount }
    sums.keys += p.pointee.count
    var expiring = 0
    for (index, word) in p.pointee.table.slots().enumerated() {
      let tag = TableLayout.tag(of: word)
      let record = self.record(of: word)
      let owner = segmentOfPage[Int(TableLayout.position(of: word)) >> (PageAllocator.pageShift - 3)]
      if owner == 0 || owner >= segmentCount || segments[Int(owner)].partition != p - partitions {
        return "slot \(index) points out of the log"
      }
      if !record.isPut || TableLayout.tag(record.hash) != tag
        || (PartitionID(hash: record.hash) != id(p) && !record.isBesideLog)
      {
        return "slot \(index) points to another key"
      }
      if record.hasExpiry { expiring += 1 }
    }
    if expiring != p.pointee.expiring { return "\(expiring) expiring, counted \(p.pointee.expiring)" }
    return nil
  }

  private func checkHeap(_ p: UnsafeMutablePointer<Partition>, _ sums: inout Sums) -> String? {
    let (heap, old) = (p.pointee.heap, p.pointee.oldHeap)
    sums.pages += heap.pages + old.pages
    if !heap.isOrdered || !old.isOrdered { return "a heap is out of order" }
    let earliest = p.pointee.isPassive ? UInt64.max : min(heap.earliest, old.earliest)
    if due[dueLeaves + (p - partitions)] != earliest {
      return "the earliest expiry is not noted"
    }
    var checks: [UInt64: UInt64] = [:]
    for heap in [heap, old] {
      for entry in (0..<heap.count).map({ heap[$0] }) {
        checks[UInt64(entry.tag)] = min(checks[UInt64(entry.tag)] ?? .max, entry.expiry)
      }
    }
    for (index, word) in p.pointee.table.slots().enumerated() {
      let record = self.record(of: word)
      if record.hasExpiry, !leases.covers(record.map), checks[TableLayout.tag(of: word)] ?? .max > record.expiry {
        return "slot \(index) would expire late, or never"
      }
    }
    return nil
  }
}
