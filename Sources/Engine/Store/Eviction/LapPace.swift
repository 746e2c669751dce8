/// Keeps the eviction hand of a replicated store from running many laps at once.
///
/// Laps measure time by writes. But a node also evicts for copies that it receives, and for replicas that are short of
/// memory. If it owns little, it would then evict everything before the next read could protect a key.
struct LapPace {
  /// Milliseconds for which a new record is not evicted. The hand pauses for half as long after a lap that evicted much
  /// more than was written.
  let minimumAge: UInt64

  /// Bytes of new records that the hand has passed in this lap, and bytes that it has evicted.
  var writtenBytes: Int = 0
  var evictedBytes: Int = 0
  private var pausedSince: UInt64?

  /// A small store gets less time, so that it can still take about a gigabyte per second.
  init(memory: Int) { minimumAge = UInt64(min(100, memory / 1_250_000)) }

  /// Whether the next lap has to wait. Times are in milliseconds.
  func isPaused(at time: UInt64) -> Bool { pausedSince.map { time &- $0 < minimumAge / 2 } ?? false }

  mutating func endLap(at time: UInt64) {
    pausedSince = 4 * writtenBytes <= evictedBytes ? time : nil
    (writtenBytes, evictedBytes) = (0, 0)
  }
}
