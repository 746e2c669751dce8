/// Decides when the event loop must read from clients in small portions.
///
/// Pausing a connection takes effect a turn later. By then a megabyte may have been read from it, which has to be kept.
package struct InputThrottle {
  /// An upper bound on the input that blocked connections have gained since the last review.
  fileprivate var added: Int = 0
  fileprivate(set) var isActive: Bool = false
  /// When `Connections.reviewInput` is due (monotonic nanoseconds).
  package fileprivate(set) var reviewTime: UInt64 = .max

  /// Notes that a blocked connection has received data, and now keeps so many bytes.
  mutating func noteKept(_ bytes: Int, limit: Int) {
    added &+= bytes
    if !isActive, added > limit / 4 { reviewTime = 0 }
  }
}

extension Connections {
  /// Returns the most bytes to read from a client in one turn; nil for no limit.
  package mutating func reviewInput(now: UInt64) -> Int? {
    let limit: Int = memory.limits[.input]
    let kept: Int = (0..<high).reduce(0) { $0 + (slots[$1].isBlocked ? slots[$1].input.count : 0) }
    throttle.isActive = throttle.isActive ? kept + throttle.added > limit / 2 : kept > limit
    throttle.added = 0
    throttle.reviewTime = throttle.isActive ? now + 250_000_000 : .max
    return throttle.isActive ? max(4 << 10, (limit - kept) / max(1, open)) : nil
  }
}
