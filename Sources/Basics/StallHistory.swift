/// The recent periods in which an observer was due to run but did not, because it was paused or overloaded. It neither
/// sent nor read anything then, so failure detectors must not count that time as the silence of others (compare
/// Lifeguard; Dadgar et al., 2018). Leases do count it. Times are monotonic nanoseconds.
package struct StallHistory: Sendable {
  /// Lateness up to this is ordinary scheduling.
  private static var tolerance: UInt64 { 50_000_000 }
  /// Older stalls count as running time, so even an observer that is always late detects failures.
  private static var capacity: Int { 16 }

  private var stalls: [Range<UInt64>] = []
  private var due = UInt64.max

  package init() {}

  /// Sets when the observer must run next.
  package mutating func expect(by deadline: UInt64, now: UInt64) { due = max(deadline, now) }

  /// Notes that the observer runs. Returns the length of the stall that ends now, if there was one.
  @discardableResult @inline(__always)
  package mutating func resume(now: UInt64) -> UInt64? { now > due ? noteLateness(now) : nil }

  @inline(never)
  private mutating func noteLateness(_ now: UInt64) -> UInt64? {
    let start = max(exchange(&due, with: now), stalls.last?.upperBound ?? 0)
    guard now > start + Self.tolerance else { return nil }
    if stalls.count == Self.capacity { stalls.removeFirst() }
    stalls.append(start..<now)
    return now - start
  }

  /// For how long the observer has been stalled since `time`.
  package func total(since time: UInt64) -> UInt64 {
    var total: UInt64 = 0
    for stall in stalls.reversed() {
      guard stall.upperBound > time else { break }
      total += stall.upperBound - max(stall.lowerBound, time)
    }
    return total
  }

  /// When the observer will have run for `timeout` since `start`, unless it stalls again.
  package func deadline(_ timeout: UInt64, after start: UInt64) -> UInt64 { start + total(since: start) + timeout }
}
