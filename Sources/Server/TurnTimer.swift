import Reactor

/// Measures the most processor time that one turn of a thread's loop has taken.
///
/// Elapsed time would also count sleeping and other processes. Reading the thread's clock is a system call, so it is
/// read at most once per millisecond, and the result may include up to a millisecond of the turns before.
struct TurnTimer {
  /// In nanoseconds.
  private(set) var longest: UInt64 = 0
  /// The latest reading of both clocks, until it is taken.
  var reading: ThreadScaler.Reading?
  private var nextSample: UInt64 = 0
  private var lastThreadTime: UInt64?

  private static var interval: UInt64 { 1_000_000 }

  /// Call it at the start of each turn, on the core's thread.
  @inline(__always)
  mutating func beginTurn(now: UInt64) { if now >= nextSample { sample(now) } }

  @inline(never)
  private mutating func sample(_ now: UInt64) {
    let threadTime = Clock.threadTime()
    if let lastThreadTime { longest = max(longest, threadTime - lastThreadTime) }
    lastThreadTime = threadTime
    reading = ThreadScaler.Reading(now: now, threadTime: threadTime)
    nextSample = now + Self.interval
  }
}
