import Testing

@testable import Basics
@testable import ClusterTestSupport
@testable import ControlPlane
@testable import Topology
@testable import Wire

/// Nodes that are told to stop: when each may end.
@Suite("Stopping a whole cluster")
struct LeaveWatchTests {
  /// Three nodes that hold data are told to stop within a second or two, in any order. Each ends by itself: none is
  /// left behind without a majority, waiting for others to take what it has.
  @Test("all nodes end, whoever is told first", arguments: 0..<15)
  func all(seed: Int) {
    var group = ControlGroup()
    group.chance = Chance(seed: UInt64(seed))
    for _ in 0..<3 { group.start(hasData: true) }
    #expect(group.run { group in group.nodes.indices.allSatisfy { group.active(by: $0) == [0, 1, 2] } })
    let told = group.nodes.indices.map { _ in
      group.now + group.chance.below(1500) * ClusterSettings.millisecond
    }
    var watches = [LeaveWatch?](repeating: nil, count: 3)
    var departure = Departure()
    departure.partitions = 1
    for _ in 0..<3000 where group.dead.count < 3 {
      for node in group.nodes.indices where group.now >= told[node] && !group.dead.contains(node) {
        var watch = watches[node] ?? LeaveWatch(now: group.now, delay: 0)
        watch.note(departure, now: group.now)
        if watch.begins(now: group.now) { group.nodes[node].leave() }
        // The others may not know yet that this one leaves.
        let isOver = watch.isOver(group.nodes[node], now: group.now)
        watches[node] = watch
        if isOver || group.nodes[node].restart != nil { group.dead.insert(node) }
      }
      group.run(milliseconds: 10)
    }
    #expect(group.dead == [0, 1, 2], "told at \(told.map { $0 / ClusterSettings.millisecond })")
  }
}
