import Testing

@testable import ClusterTestSupport
@testable import ControlPlane
@testable import ServerWire
@testable import Topology

/// The time by which values expire, on machines whose clocks are wrong.
@Suite struct ClusterClockTests {
  /// A cluster of three nodes, the second of which is ten minutes ahead.
  private func three(level: UInt8 = 1) -> ControlGroup {
    var group = ControlGroup()
    for ahead in [0, 600_000, 0] { group.start(level: level, ahead: ahead) }
    #expect(group.run { $0.active().count == 3 })
    group.run(milliseconds: 2000)
    return group
  }

  /// Whether all nodes that are there agree, but for what a founding takes.
  private func agree(_ group: ControlGroup) -> Bool {
    let times = group.nodes.indices.filter { !group.dead.contains($0) }.map { group.time($0) }
    return times.max()! - times.min()! <= 1000
  }

  @Test("nodes agree on a time although their clocks don't, and who is far from it is told")
  func founding() {
    var group = three()
    #expect(agree(group))
    let errors = group.nodes.map { ClusterView($0).clockError }
    #expect(errors.count { $0 != 0 } == 1 && errors[1] >= 599 || errors.count { $0 <= -599 } == 2)
    // A newcomer has it before it holds anything, whatever its own clock says.
    group.start(ahead: 7_200_000)
    #expect(group.run { $0.active().count == 4 })
    #expect(agree(group) && ClusterView(group.nodes[3]).clockError != 0)
  }

  @Test("nothing happens to the cluster's time when clocks are set, nor when another node leads")
  func steps() {
    var group = three()
    let (before, began) = (group.time(0), group.now)
    group.ahead = [3_600_000, 0, 50]
    group.run(milliseconds: 3000)
    group.dead = [group.nodes.firstIndex { $0.leader == $0.id }!]
    let rest = group.nodes.indices.filter { !group.dead.contains($0) }
    #expect(group.run { group in rest.contains { group.nodes[$0].leader == group.nodes[$0].id } })
    group.run(milliseconds: 20_000)
    #expect(agree(group))
    let passed = (group.now - began) / ClusterSettings.millisecond
    for node in rest { #expect(abs(Int(group.time(node) - before) - Int(passed)) <= 1000) }
  }

  @Test("a newcomer that reads a backlog of messages ends with the cluster's time", arguments: [0, 7_200_000])
  func backlog(ahead: UInt64) {
    let (time, now): (UInt64, UInt64) = (1_800_000_000_000, 5_000_000_000)
    var clock = ClusterClock(wall: time + ahead, now: now)
    for age in [2711, 1642, 1711, 636, 3, 40] as [UInt64] {
      clock.observe((time - age) * 1_000_000, of: ControlGroup.id(0), now: now)
    }
    #expect(clock.time(now) == time - 3)
  }

  @Test("a clock steps back only to a newer timeline, and only if the report cannot have been delayed that much")
  func timelines() {
    let (time, second, cluster) = (UInt64(1_800_000_000_000_000_000), UInt64(1_000_000_000), ControlGroup.id(0))
    let now = 5 * second
    var clock = ClusterClock(wall: 0, now: now)
    clock.observe(time, timeline: 1, of: cluster, now: now)
    let before = clock
    clock.observe(time + second, timeline: 0, of: cluster, now: now)
    clock.observe(time - second, timeline: 1, of: cluster, sentAfter: now, now: now)
    clock.observe(time - second, timeline: 2, of: cluster, now: now)
    #expect(clock == before)
    clock.observe(time - second / 4, timeline: 2, of: cluster, sentAfter: now - second / 2, now: now)
    #expect(clock.nanoseconds(now) == time && clock.timeline == 2)
    clock.observe(time - second, timeline: 3, of: cluster, sentAfter: now - second / 2, now: now)
    #expect(clock.nanoseconds(now) == time - second && clock.timeline == 3)
  }

  @Test("a cluster resumes with the time of the newest journal, whoever proposes it", arguments: 0..<3, [false, true])
  func resumedTime(outdated: Int, hasMissedTimeline: Bool) throws {
    let earlier = try #require(three().nodes[0].topology)
    var later = earlier
    later.applyNothing(at: earlier.index.next)
    let stale = JournalTime(hasMissedTimeline ? later : earlier, timeline: 1, clockError: 0)
    let newest = JournalTime(
      hasMissedTimeline ? earlier : later, timeline: hasMissedTimeline ? 2 : 1, clockError: 60_000)
    var group = ControlGroup()
    for node in 0..<3 {
      group.start()
      group.nodes[node].resumeTime(node == outdated ? stale : newest, notBefore: 0, now: group.now)
    }
    #expect(group.run { $0.active().count == 3 })
    for node in 0..<3 { #expect(abs(Int(group.clock(node) - group.time(node)) - 60_000) <= 1000) }
  }

  @Test("one wrong clock does not decide the time of a restart", arguments: 0..<3, [3_600_000, -3_600_000])
  func wrongClock(wrong: Int, ahead: Int) throws {
    let journal = JournalTime(try #require(three().nodes[0].topology), timeline: 1, clockError: 0)
    var group = ControlGroup()
    for node in 0..<3 {
      group.start(ahead: node == wrong ? ahead : 0)
      group.nodes[node].resumeTime(journal, notBefore: group.wall - 600_000, now: group.now)
    }
    #expect(group.run { $0.active().count == 3 })
    for node in 0..<3 { #expect(abs(Int(group.time(node)) - Int(group.clock((wrong + 1) % 3))) <= 1000) }
  }

  @Test("a clock that is corrected while the nodes wait does not move the time of a restart", arguments: 0..<3)
  func correctedClock(wrong: Int) throws {
    let journal = JournalTime(try #require(three().nodes[0].topology), timeline: 1, clockError: 0)
    var group = ControlGroup()
    for node in 0..<3 {
      group.start(ahead: node == wrong ? -3_600_000 : 0)
      group.nodes[node].resumeTime(journal, notBefore: group.wall - 600_000, now: group.now)
    }
    group.ahead[wrong] = 0
    #expect(group.run { $0.active().count == 3 })
    for node in 0..<3 { #expect(abs(Int(group.time(node)) - Int(group.clock(node))) <= 1000) }
  }

  @Test("a single node follows a clock that is set back before it resumes", arguments: [false, true])
  func clockSetBack(isScanned: Bool) throws {
    let journal = JournalTime(try #require(three().nodes[0].topology), timeline: 1, clockError: 0)
    var group = ControlGroup()
    group.start(ahead: 3_600_000)
    if isScanned { group.nodes[0].resumeTime(journal, notBefore: group.wall, now: group.now) }
    group.ahead[0] = 0
    group.run(milliseconds: 50)
    if !isScanned { group.nodes[0].resumeTime(journal, notBefore: group.wall, now: group.now) }
    #expect(group.run { $0.active().count == 1 })
    #expect(abs(Int(group.time(0)) - Int(group.clock(0))) <= 1000)
  }

  @Test("the median of the estimates decides, within the bounds that the newest journals set")
  func combinedEstimates() {
    func estimate(_ time: UInt64, timeline: UInt32, index: UInt64, savedUntil: UInt64) -> TimeEstimate {
      TimeEstimate(time: time, rank: TimeRank(timeline: timeline, index: index), savedUntil: savedUntil, now: 0)
    }
    func combine(newest: [UInt64], older: [UInt64] = [], outdated: [UInt64] = []) -> UInt64? {
      var estimates = newest.map { estimate($0, timeline: 2, index: 2, savedUntil: min($0, 50)) }
      estimates += older.map { estimate($0, timeline: 2, index: 1, savedUntil: 10) }
      estimates += outdated.map { estimate($0, timeline: 1, index: 3, savedUntil: $0) }
      return TimeEstimate.combine(estimates, now: 0)?.time(0)
    }
    #expect(combine(newest: []) == nil)
    #expect(combine(newest: [900, 100]) == 100)
    #expect(combine(newest: [100, 101], older: [900]) == 100)
    #expect(combine(newest: [900], older: [100, 101]) == 101)
    #expect(combine(newest: [100], older: [900, 901]) == 100, "the older ones may have missed a pause")
    #expect(combine(newest: [900], older: [100], outdated: [500]) == 100)
    #expect(combine(newest: [900], outdated: [100]) == 100)
    #expect(combine(newest: [100], older: [20]) == 50)
    #expect(combine(newest: [100, 20]) == 50)
  }

  @Test("an upgrade to level 4 begins the first timeline")
  func firstTimeline() {
    var group = ControlGroup()
    for level in [4, 4, 4, 3] as [UInt8] { group.start(level: level) }
    #expect(group.run { $0.active().count == 4 && $0.nodes[0].topology?.level == 3 })
    group.nodes[3].leave()
    #expect(group.run { $0.nodes[0].topology?.level == 4 })
    group.run(milliseconds: 1000)
    #expect(group.nodes[..<3].allSatisfy { $0.clock.timeline > 0 })
  }

  @Test("nodes do not push each other's time forward", arguments: [3, 4] as [UInt8])
  func noFeedback(level: UInt8) {
    var group = three(level: level)
    let latest = group.nodes.map(\.clock.offset).max()
    group.run(milliseconds: 20_000)
    #expect(group.nodes.map(\.clock.offset).max() == latest)
  }

  @Test("beside nodes that don't know of it each goes by its own clock, as they do")
  func released() {
    var group = three(level: 0)
    #expect(group.time(1) - group.time(0) == 600_000)
    group.ahead[1] = 5
    group.run(milliseconds: 100)
    #expect(group.time(1) - group.time(0) == 5 && ClusterView(group.nodes[1]).clockError == 0)
  }

  @Test("an impossible time is ignored")
  func impossible() {
    var clock = ClusterClock(wall: 1_800_000_000_000, now: 0)
    for time in [UInt64.max, UInt64.max / 2 + 1] { clock.observe(time, of: ControlGroup.id(0), now: 0) }
    #expect(clock.time(0) == 1_800_000_000_000)
  }
}
