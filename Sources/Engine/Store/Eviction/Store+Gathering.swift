import Wire

// A full cache frees the memory for a large value over many turns. Evicting it all at once takes up to 17 ms per MiB.
// A core without partitions has nothing to evict, and gets its memory back as the shards take earlier values.
extension Store {
  enum Gathering {
    case complete, advancing
    /// Other nodes have to commit evictions first, or other cores have to take values.
    case waiting
    /// Nothing is left to evict.
    case impossible
  }

  /// Pages that one step frees.
  private static var gatheringStep: Int { PageAllocator.pages(64 << 10) }

  /// The size in pages from which a replicated cache refuses a value that needs eviction, since each replica would have
  /// to evict as much while the record is in transit.
  var largestEvictingValue: Int { sharePages / 8 }

  /// Whether large values wait for memory here. They also do in a cache that has nothing to evict because it is new.
  var queuesUploads: Bool { isEvicting || evictsByDefault && PageAllocator.pages(liveBytes) < sharePages / 2 }

  /// The pages for a value of so many bytes. Nil if waiting cannot help it.
  func pagesToGather(forValue bytes: Int) -> Int? {
    // Including the record's head and key.
    let count: Int = PageAllocator.pages(bytes + 4096)
    if partitionTotal == 0 { return count < quota?.allowance ?? 0 ? count : nil }
    let limit: Int = isReplicated ? largestEvictingValue : max(limitPages, sharePages) - reservePages
    return queuesUploads && count < limit ? count : nil
  }

  /// Whether so many pages are free, or are few enough to be freed at once.
  mutating func hasGathered(_ count: Int, time: UInt64) -> Bool {
    if partitionTotal > 0, count <= 3 * Self.gatheringStep { return !isReplicated || makeRoom(count, time: time) }
    if !fits(count) { extendQuota(by: count, for: .write) }
    return fits(count)
  }

  /// The pages that uploads in progress share with the evictable keys.
  private var uploadSpace: Int {
    max(sharePages / 8, sharePages - PageAllocator.pages(max(0, liveBytes - victimBytes - evictableBytes)))
  }

  /// Whether uploads in progress, which cannot be evicted, leave too little for another of so many pages. The smaller
  /// it is, the more they may take, so that large and slow ones do not delay it.
  func isCrowded(by count: Int, ignoring ignored: Int) -> Bool {
    stagedPages - lentPages - ignored > max(uploadSpace / 8, uploadSpace / 4 * 3 - 16 * count)
  }

  /// The same limit for the pages of chunked uploads. It is lower, since they need more memory before they can finish.
  func chunkedLimit(growingTo count: Int) -> Int { max(uploadSpace / 8, uploadSpace / 4 - 16 * count) }

  /// Whether they leave too little even for an upload that can wait no longer. The rest is for keys and small uploads.
  func isOvercrowded(by count: Int, ignoring ignored: Int) -> Bool {
    isCrowded(by: count, ignoring: ignored) && stagedPages - lentPages - ignored + count > uploadSpace / 3 * 2
  }

  /// Frees the next few of `count` pages. They count as used until `gatheredPages` is reset.
  mutating func gather(_ count: Int, time: UInt64) -> Gathering {
    if partitionTotal == 0 { return hasGathered(count, time: time) ? .complete : .waiting }
    if fits(count - gatheredPages) { return .complete }
    guard makeRoom(Self.gatheringStep, time: time) else { return isReplicated ? .waiting : .impossible }
    gatheredPages += Self.gatheringStep
    return .advancing
  }
}
