/// The segments that no log has any longer, but from which values are still being sent, oldest first.
///
/// Each slow reader of a value that is often replaced keeps another version of it. Together they could displace all
/// data, so the store takes the oldest versions back when it needs the memory.
struct RemovedSegments {
  private struct Entry {
    let id: Segment.ID
    let pages: Int
    /// Whether it has outlasted a check, and whether its readers have been told to stop.
    var isOld: Bool = false
    var isReclaimed: Bool = false
  }

  private var entries: [Entry] = []
  private(set) var pages: Int = 0
  /// Monotonic milliseconds.
  private var nextCheck: UInt64 = 0

  /// Milliseconds between checks. A reader has at least this long after the removal.
  private static var interval: UInt64 { 125 }

  mutating func append(_ id: Segment.ID, pages count: Int) {
    entries.append(Entry(id: id, pages: count))
    pages += count
  }

  mutating func remove(_ id: Segment.ID) { pages -= entries.remove(at: entries.firstIndex { $0.id == id }!).pages }

  @inline(__always) func isDue(now: UInt64) -> Bool { pages > 0 && now >= nextCheck }

  /// Chooses the segments whose readers have to stop. The largest segment does not count as excess, so one value of
  /// any size can be read to its end.
  ///
  /// - Parameter excess: pages that removed segments take beyond their limit.
  mutating func reclaim(excess: Int, now: UInt64) -> Set<Segment.ID> {
    nextCheck = now + Self.interval
    var left: Int = excess - entries.reduce(0) { max($0, $1.pages) }
    var chosen: Set<Segment.ID> = []
    for index in entries.indices {
      // One that is still here although it was chosen is held by a link, a snapshot or a stream.
      if left > 0, entries[index].isOld, !entries[index].isReclaimed {
        chosen.insert(entries[index].id)
        left -= entries[index].pages
        entries[index].isReclaimed = true
      }
      entries[index].isOld = true
    }
    return chosen
  }
}

extension Store {
  /// Pages by which `removed` exceeds a quarter of a store that is nearly full.
  var removedExcess: Int { fits(sharePages / 4) ? 0 : removed.pages - max(sharePages, limitPages) / 4 }
}
