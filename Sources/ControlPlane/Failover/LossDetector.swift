import Topology
import Wire

/// Recognises lossy links. They time out now and then, and work again once they have reconnected. Unlike a connection
/// that was merely dropped, they also delay pings before or after that.
struct LossDetector: Sendable {
  private var delayedAt: [NodeID: UInt64] = [:]
  private var timedOutAt: [NodeID: UInt64] = [:]

  /// How far apart a timeout and a delay may be.
  private static var window: UInt64 { 8000 * ClusterSettings.millisecond }

  /// Returns the members whose links count as failed for as long as the cores report these events.
  mutating func update(delayed: [NodeID], timedOut: [NodeID], now: UInt64) -> [NodeID] {
    delayedAt = delayedAt.filter { now < $0.value + Self.window }
    timedOutAt = timedOutAt.filter { now < $0.value + Self.window }
    for node in delayed { delayedAt[node] = now }
    for node in timedOut { timedOutAt[node] = now }
    return Set(delayed + timedOut).filter { delayedAt[$0] != nil && timedOutAt[$0] != nil }.sorted()
  }
}
