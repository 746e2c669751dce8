import Wire

// A full cache frees the memory for a large value over many turns. Evicting it all at once takes up to 17 ms per MiB.
extension Store {
  enum Gathering { case complete, advancing, stalled }

  /// Pages that one step frees.
  private static var gatheringStep: Int { PageAllocator.pages(64 << 10) }

  /// The size in pages from which a replicated cache refuses a value that needs eviction, since each replica would have
  /// to evict as much while the record is in transit.
  var largestEvictingValue: Int { sharePages / 8 }

  /// The pages for a value of so many bytes, if it needs several steps of eviction and may fit after them.
  mutating func pagesToGather(forValue bytes: Int) -> Int? {
    guard isEvicting, PageAllocator.pages(bytes) > 2 * Self.gatheringStep else { return nil }
    // Including the record's head and key.
    let count: Int = PageAllocator.pages(bytes + 4096)
    guard count < (isReplicated ? largestEvictingValue : max(limitPages, sharePages) - reservePages) else { return nil }
    if !fits(count) { extendQuota(by: count, for: .write) }
    return fits(count) ? nil : count
  }

  /// Frees the next few of `count` pages. They count as used until `gatheredPages` is reset.
  mutating func gather(_ count: Int, time: UInt64) -> Gathering {
    if fits(count - gatheredPages) { return .complete }
    guard makeRoom(Self.gatheringStep, time: time) else { return .stalled }
    gatheredPages += Self.gatheringStep
    return .advancing
  }
}
