import Testing

@testable import Basics
@testable import ClusterTestSupport
@testable import ControlPlane
@testable import ServerWire
@testable import Topology
@testable import Wire

@Suite("Paused nodes and scaled timeouts")
struct PauseTests {
  /// A cluster that node 0 leads, with one node for each scale.
  private func cluster(_ scales: [Int], level: UInt8 = FeatureLevel.current) -> ControlGroup {
    var group = ControlGroup()
    for scale in scales { group.start(level: level, timeoutScale: scale) }
    #expect(group.run { $0.active().count == scales.count })
    group.run(milliseconds: 12_000)
    #expect(group.nodes[0].leads(group.now))
    group.events = scales.map { _ in [] }
    return group
  }

  private func pause(_ nodes: Set<Int>, _ milliseconds: Int, _ group: inout ControlGroup, stopsClock: Bool = false) {
    group.dead = nodes
    group.run(milliseconds: milliseconds)
    group.dead = []
    for node in nodes where stopsClock { group.missed[node] += UInt64(milliseconds) * 1_000_000 }
  }

  private func hasFailedOver(_ group: ControlGroup) -> Bool {
    group.events.joined().contains { event in
      switch event {
      case .leader, .memberState: true
      default: false
      }
    }
  }

  @Test(
    "a node whose monotonic clock stopped holds no lease until its time is right",
    arguments: [[0], [1], [0, 1]] as [Set<Int>], [300, 12_000])
  func stoppedClock(nodes: Set<Int>, milliseconds: Int) {
    var group = cluster([1, 1, 1])
    pause(nodes, milliseconds, &group, stopsClock: true)
    for _ in 0..<500 {
      group.run(milliseconds: 10)
      for node in nodes where group.nodes[node].holdsLease(group.monotonic(node)) {
        #expect(group.time(node) == group.clock(node))
      }
    }
    for node in 0..<3 { #expect(group.nodes[node].holdsLease(group.monotonic(node))) }
  }

  @Test(
    "if the machine's clock stopped too, the next message corrects the time", arguments: [0, 1], [3, 4] as [UInt8])
  func allClocksStopped(node: Int, level: UInt8) {
    var group = cluster([1, 1, 1], level: level)
    pause([node], 12_000, &group, stopsClock: true)
    group.ahead[node] = -12_000
    group.run(milliseconds: level == 4 ? 200 : 1100)
    #expect(group.clock(2) - group.time(node) <= 2)
  }

  @Test("the cluster time stands still while all monotonic clocks do", arguments: [1, 3])
  func wholeClusterStopped(size: Int) {
    var group = cluster(Array(repeating: 1, count: size))
    let before = group.time(0)
    pause(Set(0..<size), 12_000, &group, stopsClock: true)
    group.run(milliseconds: 1000)
    for node in 0..<size {
      #expect(group.time(node) == before + 1000 && group.nodes[node].holdsLease(group.monotonic(node)))
    }
    #expect(!hasFailedOver(group))
  }

  @Test(
    "a node that was cut off while the others were paused does not shorten times to live when it returns",
    arguments: [2, 3, 5], [(0, 300, false), (0, 5000, false), (3000, 300, false), (3000, 300, true), (0, 5000, true)])
  func returnWithLaterTime(size: Int, outage: (before: Int, after: Int, stopsWallClock: Bool)) {
    var group = cluster(Array(repeating: 1, count: size))
    let others = 0..<size - 1
    pause([size - 1], outage.before, &group)
    pause(Set(0..<size), 12_000, &group)
    for node in others {
      group.missed[node] += 12_000_000_000
      if outage.stopsWallClock { group.ahead[node] = -12_000 }
    }
    pause([size - 1], outage.after, &group)
    #expect(group.nodes[0].holdsLease(group.monotonic(0)))
    let granted = group.time(0)
    for elapsed in stride(from: UInt64(10), through: 12_000, by: 10) {
      group.run(milliseconds: 10)
      let holders = (0..<size).filter { group.nodes[$0].holdsLease(group.monotonic($0)) }
      guard holders.allSatisfy({ group.time($0) == granted + elapsed }), elapsed < 12_000 || holders.count == size
      else {
        Issue.record("after \(elapsed) ms, the nodes \(holders) count \(holders.map { group.time($0) - granted })")
        break
      }
    }
  }

  @Test("no lease begins after a pause until a majority has joined a new timeline", arguments: [3, 5])
  func timelineSurvivesLeader(size: Int) {
    var group = cluster(Array(repeating: 1, count: size))
    let (nodes, before) = (group.nodes, group.nodes[0].clock.timeline)
    pause(Set(0..<size), 12_000, &group, stopsClock: true)
    var joined: [Int] = []
    group.observer = { node in
      if node.standing.hasLease, node.clock.timeline > before {
        joined.append(nodes.count { $0.clock.timeline > before })
      }
    }
    group.run(milliseconds: 1000)
    #expect(joined.min() ?? 0 > size / 2)
  }

  @Test("survivors that took the paused nodes for dead cannot evict one of them during an election")
  func evictionDuringElection() {
    var group = cluster([1, 1, 1])
    group.dead = [0, 2]
    #expect(group.run { $0.nodes[1].leader == nil })
    for expected in [nil, RestartReason.evicted] {
      let (sender, notice) = (group.nodes[2], EvictionNotice(index: LogIndex(1_000_000)))
      sender.send(.evicted(notice), cluster: sender.cluster, to: group.nodes[1].id, at: ControlGroup.address(1))
      group.dead = [0]
      group.carryOut(2)
      #expect(group.nodes[1].restart == expected)
      pause([0, 2], 2000, &group)
    }
  }

  @Test("a member that only hears the others does not join their timeline")
  func mutedMember() {
    var group = cluster([1, 1, 1])
    group.muted = [2]
    group.run(milliseconds: 5000)
    #expect(group.nodes[2].topology?.member(group.nodes[2].id)?.state == .down)
    #expect(group.nodes[2].clock.timeline < group.nodes[0].clock.timeline)
    #expect(group.nodes[1].clock.timeline == group.nodes[0].clock.timeline)
  }

  @Test("a pause of all nodes causes no failover, whichever resumes first", arguments: [700, 3000, 60_000], [0, 1])
  func commonPause(milliseconds: Int, first: Int) {
    var group = cluster([1, 1, 1])
    pause([0, 1, 2], milliseconds, &group)
    #expect(!group.nodes[0].holdsLease(group.now))
    pause(Set(0..<3).subtracting([first]), 100, &group)
    group.run(milliseconds: 3000)
    #expect(!hasFailedOver(group))
  }

  @Test("nodes that stall repeatedly still detect a dead one", arguments: [0, 2])
  func repeatedStalls(dead: Int) {
    var group = cluster([1, 1, 1])
    for _ in 0..<12 {
      pause([0, 1, 2], 500, &group)
      pause([dead], 300, &group)
    }
    #expect(!group.active(by: 1).contains(dead))
  }

  @Test("a larger scale tolerates a longer pause", arguments: [1, 5], [0, 1])
  func scaledPause(scale: Int, node: Int) {
    var group = cluster([scale, scale, scale])
    pause([node], 2000, &group)
    #expect(group.nodes[node].holdsLease(group.now) == (scale == 5))
    group.run(milliseconds: 1000)
    #expect(hasFailedOver(group) == (scale == 1))
  }

  @Test(
    "with different scales, no node is replaced while it holds a lease",
    arguments: [[10, 1, 1, 1, 1], [1, 10, 1, 1, 1], [10, 10, 1, 1, 1], [2, 3, 10, 1, 4]], [[0], [1], [0, 1]])
  func mixedScales(scales: [Int], cutOff: [Int]) {
    var group = cluster(scales)
    group.dead = Set(cutOff)
    for _ in 0..<2500 {
      group.run(milliseconds: 10)
      let now = group.now
      #expect(group.nodes.count { $0.leads(now) } <= 1)
      for node in cutOff where group.nodes[node].holdsLease(now) { #expect(group.active(by: 4).contains(node)) }
    }
    #expect(group.active(by: 4).count == 5 - cutOff.count)
  }

  @Test("a lease does not grow while an older node could lead")
  func olderLeader() {
    let group = cluster([1, 10, 10], level: 3)
    #expect(group.nodes[1].leaseEnd(group.now) <= group.now + ClusterSettings().lease)
  }
}
