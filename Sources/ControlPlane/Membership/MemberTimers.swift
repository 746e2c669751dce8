import ServerWire
import Topology
import Wire

/// Measures how long members have been down, joining, leaving or silent.
///
/// Every node keeps these timers, so an election does not restart them. They run only while the node runs and has a
/// leader, because a node that is paused or cut off learns nothing about the others.
struct MemberTimers: Sendable {
  private struct Timer: Sendable {
    let state: MemberState
    let since: UInt64
    var heard: UInt64
  }

  private var timers: [NodeID: Timer] = [:]
  /// The time that has counted so far, and the node's clock at the last tick, in nanoseconds.
  private var elapsed: UInt64 = 0
  private var lastTick: UInt64

  init(now: UInt64) { lastTick = now }

  /// Leaves out a time in which this node did not run.
  mutating func discount(stall: UInt64) { lastTick += stall }

  mutating func advance(to now: UInt64, hasLeader: Bool) {
    guard now > lastTick else { return }
    if hasLeader { elapsed += now - lastTick }
    lastTick = now
  }

  /// Starts and stops timers after a change of the topology.
  mutating func update(_ members: [Member]) {
    let previous: [NodeID: Timer] = exchange(&timers, with: [:])
    for member in members where member.state != .active {
      let isUnchanged: Bool = previous[member.id]?.state == member.state
      timers[member.id] = isUnchanged ? previous[member.id] : Timer(state: member.state, since: elapsed, heard: elapsed)
    }
  }

  /// Records a datagram from a member.
  mutating func noteHeard(_ node: NodeID) { if !timers.isEmpty { timers[node]?.heard = elapsed } }

  /// How long a member has been down, joining or leaving; 0 if it is active.
  func timeInState(of node: NodeID) -> UInt64 { timers[node].map { elapsed - $0.since } ?? 0 }

  /// How much of that time has passed since its last datagram.
  func silence(of node: NodeID) -> UInt64 { timers[node].map { elapsed - $0.heard } ?? 0 }
}
