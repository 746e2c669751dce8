import Basics

/// Connections whose clients have closed them, or their sending half, while requests were pending.
///
/// TCP doesn't tell the two apart, so the requests aren't dropped. Their timeouts are cut to
/// `Limits.halfCloseTimeout`, on whichever core they wait. They then end as on any timeout, and the connection closes
/// after its last response.
struct HangUps {
  /// Those that all cores are notified of at the next sweep. Bounded by the connections that close between two sweeps.
  private(set) var connections: [ConnectionID] = []
  /// Whether a sweep has found any, so that the cores are notified in this turn.
  var isDue = false

  /// Milliseconds between two checks of a connection with pending requests that is paused or has hung up.
  static var interval: UInt64 { 500 }

  mutating func append(_ id: ConnectionID) { connections.append(id) }

  /// Returns the connections, and forgets them.
  mutating func take() -> [ConnectionID] {
    defer { self = HangUps() }
    return connections
  }
}

extension Limits {
  /// Milliseconds that a request waits in all once its client has hung up. Never less than the default timeout, so
  /// that ordinary requests of a client that half-closes are unaffected.
  package var waitAfterHangUp: UInt64 { UInt64(max(halfCloseTimeout, writeTimeout)) }
}
