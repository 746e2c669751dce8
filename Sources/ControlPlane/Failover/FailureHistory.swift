import Topology
import Wire

/// How often each member has been down recently. Every node keeps it, so that it outlasts a change of leader.
struct FailureHistory: Sendable {
  private struct Entry: Sendable {
    var count: Int
    /// When the member's state last changed.
    var changedAt: UInt64
  }

  private var entries: [NodeID: Entry] = [:]

  /// Records a change of a member's state. Its failures are forgotten once it has been up for `failureMemory`.
  mutating func note(_ state: MemberState, of node: NodeID, _ settings: ClusterSettings, _ now: UInt64) {
    guard state == .down else {
      entries[node]?.changedAt = now
      return
    }
    let earlier = entries[node].flatMap { now < $0.changedAt + settings.failureMemory ? $0.count : nil } ?? 0
    entries[node] = Entry(count: earlier + 1, changedAt: now)
  }

  /// Forgets former members.
  mutating func keep(_ isMember: (NodeID) -> Bool) { entries = entries.filter { isMember($0.key) } }

  func failures(of node: NodeID) -> Int { entries[node]?.count ?? 0 }

  /// How long a member must work without a fault before it is active again: hardly at all after its first failure,
  /// then 2, 4, 8 seconds and so on.
  func returnDelay(of node: NodeID, _ settings: ClusterSettings) -> UInt64 {
    let count = failures(of: node)
    guard count > 1, !settings.has(.returnsAtOnce) else { return settings.minimumReturnDelay }
    return min((1000 * ClusterSettings.millisecond) << min(count - 1, 20), settings.maximumReturnDelay)
  }
}
