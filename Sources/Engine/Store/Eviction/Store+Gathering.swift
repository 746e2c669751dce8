import Wire

// A full cache frees the memory for a large value over many turns. Evicting it all at once takes up to 17 ms per MiB.
// A core without partitions has nothing to evict, and gets its memory back as the shards take earlier values.
extension Store {
  enum Gathering {
    case complete, advancing
    /// Earlier uploads have to finish first.
    case waiting
    /// Nothing more can be evicted now.
    case stalled
  }

  /// Pages that one step frees.
  private static var gatheringStep: Int { PageAllocator.pages(64 << 10) }

  /// The size in pages from which a replicated cache refuses a value that needs eviction, since each replica would have
  /// to evict as much while the record is in transit.
  var largestEvictingValue: Int { sharePages / 8 }

  /// The pages for a value of so many bytes, if it has to wait for them and may fit afterwards.
  mutating func pagesToGather(forValue bytes: Int) -> Int? {
    // Including the record's head and key.
    let count: Int = PageAllocator.pages(bytes + 4096)
    if partitionTotal == 0 { return count < quota?.allowance ?? 0 && !fitsQuota(count) ? count : nil }
    guard isEvicting, PageAllocator.pages(bytes) > 2 * Self.gatheringStep,
      count < (isReplicated ? largestEvictingValue : max(limitPages, sharePages) - reservePages)
    else { return nil }
    return fitsQuota(count) && !isCrowded(by: count) ? nil : count
  }

  /// Whether uploads in progress, which cannot be evicted, would take more than half of a cache.
  private func isCrowded(by count: Int) -> Bool {
    stagedPages > lentPages && stagedPages - lentPages + count > sharePages / 2
  }

  private mutating func fitsQuota(_ count: Int) -> Bool {
    if !fits(count) { extendQuota(by: count, for: .write) }
    return fits(count)
  }

  /// Frees the next few of `count` pages. They count as used until `gatheredPages` is reset.
  mutating func gather(_ count: Int, time: UInt64) -> Gathering {
    if partitionTotal == 0 { return fitsQuota(count) ? .complete : .waiting }
    if isCrowded(by: count) { return .waiting }
    if fits(count - gatheredPages) { return .complete }
    guard makeRoom(Self.gatheringStep, time: time) else { return .stalled }
    gatheredPages += Self.gatheringStep
    return .advancing
  }
}
