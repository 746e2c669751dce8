/// Decides on how many threads a node's cores run. With `n` threads, core `c` runs on thread `c % n`.
///
/// Each thread has a scaler, and doubles the number when it is saturated. The first thread also reduces it. Load is
/// measured in processor time, so threads that compete for one processor do not look busy. Times are nanoseconds.
struct ThreadScaler {
  enum Policy {
    case auto
    /// One thread per core.
    case all
    /// Cores and connections move all the time. For tests.
    case stress
  }

  struct Reading {
    let now: UInt64
    let threadTime: UInt64
  }

  private let cores: Int
  private var windowStart: Reading?
  private var lastReview: (now: UInt64, threadTimes: [UInt64])?

  /// Percentages of a processor above which a thread is saturated, and below which merged threads must stay.
  private static var saturatedLoad: UInt64 { 85 }
  private static var mergedLoad: UInt64 { 60 }
  /// A move takes longer the more sockets a thread has.
  private static var connectionsPerThread: Int { 4096 }
  private static var reviewInterval: UInt64 { 900_000_000 }

  init(cores: Int) { self.cores = cores }

  /// Takes a reading of this thread. Returns the new number of threads if more are needed.
  mutating func grow(from threads: Int, _ reading: Reading) -> Int? {
    guard let start = windowStart else {
      windowStart = reading
      return nil
    }
    // The first step ignores short bursts. Later ones are quick, so that 64 threads run within 100 ms.
    let elapsed = reading.now - start.now
    guard elapsed >= (threads == 1 ? 20_000_000 : 8_000_000) else { return nil }
    windowStart = reading
    let isSaturated = (reading.threadTime - start.threadTime) * 100 > elapsed * Self.saturatedLoad
    return isSaturated && threads < cores ? min(2 * threads, cores) : nil
  }

  /// Forgets the load so far, since the thread's cores have changed.
  mutating func restart() { windowStart = nil }

  func isReviewDue(now: UInt64) -> Bool { lastReview.map { now >= $0.now + Self.reviewInterval } ?? true }

  /// Makes the next review only start a measurement, since the number of threads has changed.
  mutating func postponeReview() { lastReview = nil }

  /// Returns the fewest threads that would have carried the load since the last review.
  ///
  /// - Parameter threadTimes: the processor time of each thread so far.
  mutating func review(threads: Int, threadTimes: [UInt64], connections: Int, now: UInt64) -> Int {
    guard let last = exchange(&lastReview, with: (now, threadTimes)) else { return threads }
    func fits(_ count: Int) -> Bool {
      var loads = [UInt64](repeating: 0, count: count)
      for thread in threadTimes.indices { loads[thread % count] += threadTimes[thread] - last.threadTimes[thread] }
      return loads.allSatisfy { $0 * 100 < (now - last.now) * Self.mergedLoad }
    }
    var count = 1
    while count * Self.connectionsPerThread < connections || count < threads && !fits(count) { count *= 2 }
    return min(count, cores)
  }
}
