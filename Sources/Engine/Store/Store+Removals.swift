import Wire

/// Removals that a partition keeps for somebody who reads it slowly.
struct RemovalHold {
  let partition: PartitionID
  /// The first of them.
  let first: Offset
  /// The hold is over when the log has more bytes of removals.
  let maximumBytes: Int
  /// When it is over in any case (monotonic nanoseconds).
  var deadline: UInt64
}

// Which removals a log has: whoever missed one would keep a key that is gone.
extension Store {
  /// Bytes of removals that a hold keeps at most, and holds at a time.
  private static var heldBytes: Int { 8 << 20 }
  private static var maximumHolds: Int { 4 }

  /// The log has every removal from this offset on.
  package func removalsKept(from id: PartitionID) -> Offset { Offset(partition(id).pointee.forgotten + 1) }

  /// The offset from which on a partition's log has as many removals as are always kept, once anybody may need some: a
  /// 64th of the memory has room for those of all partitions. The segment that is begun with them counts as a whole.
  func latestRemovals(of id: PartitionID) -> Offset {
    let p = partition(id)
    let bytes = min(4 << 10, (sharePages << PageAllocator.pageShift) / (64 * partitionTotal))
    guard p.pointee.tombstones > bytes else { return Offset(1) }
    let first = startOfLatestRemovals(p, bytes: bytes)
    let held = removalHolds.isEmpty ? nil : heldRemovals(of: id)
    return held.map { min($0, first) } ?? first
  }

  /// The first offset of the fewest last segments that hold so many bytes of tombstones. The result is cached: every
  /// acknowledgement asks for it, and a large map with few removals has thousands of segments to walk.
  private func startOfLatestRemovals(_ p: UnsafeMutablePointer<Partition>, bytes: Int) -> Offset {
    let cursors = scanCursors + (p - partitions)
    if let known = cursors.pointee.latestRemovals, known.tombstones == p.pointee.tombstones { return known.offset }
    var (segment, sum) = (p.pointee.tail, 0)
    while segment != 0 {
      sum += Int(segments[Int(segment)].tombstones)
      if sum >= bytes { break }
      segment = segments[Int(segment)].previous
      cursors.pointee.steps &+= 1
    }
    let first = Offset(segment == 0 ? 1 : max(1, segments[Int(segment)].firstOffset))
    cursors.pointee.latestRemovals = (p.pointee.tombstones, first)
    p.pointee.hasScanCursors = true
    return first
  }

  /// Of removals up to this offset some are gone where the log comes from; all others come with it.
  mutating func forget(upTo offset: Offset, of id: PartitionID) {
    let p = partition(id)
    p.pointee.isCopy = false
    p.pointee.forgotten = max(p.pointee.forgotten, offset.rawValue)
  }

  // MARK: Slow readers

  /// The first removal that is kept for somebody who reads the partition slowly; nil if there is nobody, or there were
  /// too many removals since.
  func heldRemovals(of id: PartitionID) -> Offset? {
    removalHolds.first { $0.partition == id && partition(id).pointee.tombstones <= $0.maximumBytes }?.first
  }

  /// Keeps all removals from now on for a while, or goes on to do so.
  mutating func holdRemovals(of id: PartitionID, until deadline: UInt64) {
    if heldRemovals(of: id) != nil, let index = removalHolds.firstIndex(where: { $0.partition == id }) {
      removalHolds[index].deadline = deadline
      return
    }
    releaseRemovals(of: id)
    guard removalHolds.count < Store.maximumHolds else { return }
    let bytes = min(Store.heldBytes, (sharePages << PageAllocator.pageShift) / 64)
    removalHolds.append(
      RemovalHold(
        partition: id, first: nextOffset(of: id), maximumBytes: partition(id).pointee.tombstones + bytes,
        deadline: deadline))
  }

  /// Nobody reads the partition slowly any more.
  mutating func releaseRemovals(of id: PartitionID) { removalHolds.removeAll { $0.partition == id } }
}
