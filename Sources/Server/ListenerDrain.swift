import Reactor

/// Closes a core's listeners without resetting a connection that its client considers established.
///
/// Closing a listener resets the connections in its accept queue and those in the middle of their handshake. A proxy
/// can't retry a POST that it sent on one of these, whereas it can always retry after a refused connection. So the
/// listeners first ignore new attempts, and close once the earlier ones have been accepted.
struct ListenerDrain {
  /// Until when handshakes may complete (monotonic nanoseconds); nil before the first call.
  private var handshakesEnd: UInt64?
  /// Whether the current turn began after that, and has accepted nothing so far.
  private var isQueueEmpty = false
  /// Bounds the wait if the kernel doesn't support socket filters.
  private var turnsLeft = 256

  /// Nanoseconds for handshakes to complete: several round trips within a region.
  private static var handshakeTime: UInt64 { 20_000_000 }

  /// When the next turn is due (monotonic nanoseconds).
  var deadline: UInt64 { handshakesEnd ?? .max }

  mutating func noteAccepted() { isQueueEmpty = false }

  /// Called after the events of each turn. Returns whether the listeners may be closed.
  mutating func advance(_ loop: inout Loop, now: UInt64) -> Bool {
    guard let handshakesEnd else {
      loop.ignoreNewConnections()
      handshakesEnd = now + Self.handshakeTime
      return false
    }
    guard now >= handshakesEnd else { return false }
    defer { isQueueEmpty = true }
    turnsLeft -= 1
    return isQueueEmpty || turnsLeft <= 0
  }
}
