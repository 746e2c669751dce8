import Testing
import Wire

@testable import ControlPlane
@testable import ServerWire
@testable import Topology

@Suite struct FailoverTests {
  private let settings = ClusterSettings()
  private let second = 1000 * ClusterSettings.millisecond
  private let a = NodeID(high: 1, low: 1)
  private let b = NodeID(high: 2, low: 2)

  private func cover(_ count: Int, _ edges: [(Int, Int)], stalled: Int? = nil) -> Set<Int> {
    var reports = [FaultReport?](repeating: FaultReport(), count: count)
    for (from, to) in edges { reports[from]!.failed.append(MemberSlot(to)) }
    if let stalled { reports[stalled]!.hasStalledCore = true }
    return Set(FaultGraph(reports, includes: [Bool](repeating: true, count: count)).cover { -$0 })
  }

  @Test("the fewest members are blamed")
  func covers() {
    #expect(cover(3, []) == [])
    #expect(cover(3, [(1, 2)]) == [1])
    #expect(cover(3, [(1, 2)], stalled: 2) == [2])
    #expect(cover(4, [(0, 3), (3, 1), (2, 3)]) == [3])
    // In this path the middle member has the highest blame, and taking it first would cost three members.
    #expect(cover(5, [(1, 2), (2, 0), (0, 3), (3, 4)]) == [2, 3])
    #expect(cover(7, [0, 1, 2].flatMap { [($0, 3), ($0, 4)] }) == [3, 4])
  }

  @Test("links to the reporter itself and to unknown slots are ignored")
  func strayEdges() { #expect(cover(3, [(1, 1), (1, 700)]) == []) }

  @Test("a report survives encoding, and fits a datagram with its failed links first")
  func encoding() throws {
    let report = FaultReport(
      hasStalledCore: true, suspected: [7], failed: [1, 258], behind: [8], delayed: [9], isSaturated: true, totalRate: 5
    )
    #expect(report.encoded().prefix(13) == [3, 5, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0])
    #expect(report.encoded().dropFirst(13) == [2, 0, 1, 0, 2, 1, 0, 0, 1, 0, 7, 0, 1, 0, 8, 0, 1, 0, 9, 0])
    #expect(try FaultReport(decoding: report.encoded()) == report)
    #expect(throws: BeaconError.self) { try FaultReport(decoding: report.encoded().dropLast()) }
    let large = FaultReport(suspected: Array(0..<600), failed: Array(600..<1000)).encoded()
    let decoded = try FaultReport(decoding: large)
    #expect(large.count < 1024 && decoded.failed.count == 400 && decoded.suspected.count == 90)
  }

  @Test("the back-off doubles up to a minute, and ten minutes of service reset it")
  func backoff() {
    var history = FailureHistory()
    var delays: [UInt64] = []
    for round in 0..<8 as Range<UInt64> {
      history.note(.down, of: a, settings, round * 100 * second)
      delays.append(history.returnDelay(of: a, settings) / ClusterSettings.millisecond)
      history.note(.active, of: a, settings, (round * 100 + 70) * second)
    }
    #expect(delays == [300, 2000, 4000, 8000, 16_000, 32_000, 60_000, 60_000])
    history.note(.down, of: a, settings, 1371 * second)
    #expect(history.failures(of: a) == 1 && history.failures(of: b) == 0)
  }

  @Test("of the two ends of a bad link, the one that has recently had another bad link is the suspect")
  func recentFaults() {
    let members = (1...3).map { Member(id: NodeID(high: $0, low: $0), peer: .none) }
    let topology = Topology(founding: a, copies: 3, members: members, voters: [a], index: LogIndex(1))
    var recent = RecentFaults()
    recent.note(FaultReport(suspected: [1]), of: a, topology, second)
    recent.note(FaultReport(failed: [1, 700]), of: members[2].id, topology, 30 * second)
    #expect(members.map { recent.peers(of: $0.id, 30 * second) } == [1, 2, 1])
    #expect(members.map { recent.peers(of: $0.id, 70 * second) } == [0, 1, 1])
    var reports = FaultReports()
    reports.note(FaultReport(failed: [1]), of: members[2].id, settings, 30 * second)
    let plan = FailoverPlan(topology, reports, isHeard: [true, true, true])
    #expect(plan.victims(leader: 0, canResign: true) { _ in 0 } == [2])
    #expect(plan.victims(leader: 0, canResign: true) { recent.peers(of: $0, 30 * second) } == [1])
  }

  @Test("a slow link causes no failover while every majority has recently had one")
  func twoSlowMembers() {
    let members = (1...3).map { Member(id: NodeID(high: $0, low: $0), peer: .none) }
    let topology = Topology(founding: a, copies: 3, members: members, voters: [a], index: LogIndex(1))
    func victims(earlier: FaultReport, current: FaultReport, at time: UInt64) -> [Int] {
      var (recent, reports) = (RecentFaults(), FaultReports())
      recent.note(earlier, of: b, topology, second)
      recent.note(current, of: a, topology, time * second)
      reports.note(current, of: a, settings, time * second)
      let slowLinks = recent.slowLinks(time * second)
      let plan = FailoverPlan(topology, reports, isHeard: [true, true, true], slowLinks: slowLinks)
      let victims = plan.victims(leader: 0, canResign: true) { _ in 0 }
      #expect(!victims.isEmpty || plan.stranded.isEmpty)
      return victims
    }
    let (both, third) = (FaultReport(slow: [0, 2]), FaultReport(slow: [2]))
    #expect(victims(earlier: both, current: third, at: 20) == [])
    #expect(victims(earlier: both, current: third, at: 40) == [2])
    #expect(victims(earlier: both, current: FaultReport(failed: [2]), at: 20) == [2])
    #expect(victims(earlier: FaultReport(slow: [0, 2], isSaturated: true), current: third, at: 20) == [2])
  }

  @Test("a cut between two groups is bridged if each has most copies of a partition")
  func cutBetweenGroups() {
    let members = (1...5).map { Member(id: NodeID(high: $0, low: $0), peer: .none) }
    var topology = Topology(founding: a, copies: 3, members: members, voters: [a], index: LogIndex(1))
    var reports = FaultReports()
    for slot in [1, 2] { reports.note(FaultReport(failed: [3, 4]), of: members[slot].id, settings, second) }
    func plan(_ sets: [SlotList]) -> FailoverPlan {
      for (partition, synced) in sets.enumerated() {
        (topology.partitions[partition].synced, topology.partitions[partition].replicationFactor) = (synced, 3)
      }
      return FailoverPlan(topology, reports, isHeard: [Bool](repeating: true, count: 5))
    }
    #expect(Set(plan([[0, 1, 3], [1, 2, 4]]).victims(leader: 0, canResign: true) { _ in 0 }) == [3, 4])
    let bridged = plan([[0, 1, 3], [1, 2, 4], [2, 3, 4], [1, 3]])
    #expect(bridged.victims(leader: 0, canResign: true) { _ in 0 } == [] && bridged.stranded == [1, 2, 3, 4])
    #expect(topology.partitions.prefix(4).map(bridged.connectedCopies) == [[0, 1, 3], [1, 2], [3, 4], nil])
    (topology.partitions[3].isActive, topology.partitions[3].owner) = (true, 1)
    #expect(plan([]).standIns(for: 3, wanted: [1, 3, 4]) == [2])
    #expect(plan([]).standIns(for: 3, wanted: [1, 3, 0]) == [])
  }

  @Test("a group that most members cannot reach stays in service only while a bridge reaches it")
  func smallGroup() {
    let members = (1...7).map { Member(id: NodeID(high: $0, low: $0), peer: .none) }
    var topology = Topology(founding: a, copies: 3, members: members, voters: [a], index: LogIndex(1))
    (topology.partitions[0].synced, topology.partitions[0].replicationFactor) = ([1, 2, 3], 3)
    func victims(cutFrom others: [MemberSlot]) -> Set<Int> {
      var reports = FaultReports()
      for slot in [1, 2] { reports.note(FaultReport(failed: others), of: members[slot].id, settings, second) }
      let plan = FailoverPlan(topology, reports, isHeard: [Bool](repeating: true, count: 7))
      return Set(plan.victims(leader: 0, canResign: true) { _ in 0 })
    }
    #expect(victims(cutFrom: [3, 4, 5, 6]) == [] && victims(cutFrom: [0, 3, 4, 5, 6]) == [1, 2])
  }

  @Test("links to a member that was unreachable altogether get time to reconnect")
  func reconnectGrace() {
    var reporter = FaultReporter()
    reporter.observed = LocalFaults(links: [.init(node: a, isFailed: true)])
    let isDueInOutage = reporter.update(settings, second) { _ in true }
    #expect(!isDueInOutage && reporter.current.isEmpty)
    _ = reporter.update(settings, 2 * second) { _ in false }
    #expect(reporter.current.links == [.init(node: a, isFailed: false)])
    _ = reporter.update(settings, 4 * second) { _ in false }
    #expect(reporter.current.unreachable == [a])
  }

  @Test("a link that times out has failed if it also delays pings, unless its member was unreachable altogether")
  func lossyLink() {
    var reporter = FaultReporter()
    func failed(at time: UInt64, delayed: [NodeID] = [], timedOut: [NodeID] = [], isPaused: Bool = false) -> [NodeID] {
      (reporter.observed.traffic.delayed, reporter.observed.traffic.timedOut) = (delayed, timedOut)
      _ = reporter.update(settings, time * second) { _ in isPaused }
      return reporter.current.unreachable
    }
    #expect(failed(at: 1, delayed: [b], timedOut: [a]) == [])
    #expect(failed(at: 3, delayed: [a], timedOut: [b]) == [a, b] && failed(at: 4) == [])
    #expect(failed(at: 20, delayed: [a, b]) == [])
    #expect(failed(at: 21, timedOut: [a], isPaused: true) == [] && failed(at: 22, timedOut: [a]) == [])
    #expect(failed(at: 26, delayed: [a]) == [])
  }

  @Test("congested links fail at a member that is far slower than the others, and not because of overload")
  func congestion() {
    func failed(_ reports: FaultReport...) -> [[Int]] { FaultGraph(reports, includes: [true, true, true]).failed }
    let other = FaultReport(behind: [0], totalRate: 60, timelyRate: 50)
    #expect(failed(FaultReport(behind: [1], isSaturated: true, totalRate: 20), other, other) == [[1, 2], [0], [0]])
    #expect(failed(FaultReport(behind: [1], isSaturated: true, totalRate: 30), other, other) == [[], [], []])
    let receiver = FaultReport(behind: [0], totalRate: 60, timelyRate: 50, delayedRate: 15)
    #expect(failed(FaultReport(behind: [1], totalRate: 1), receiver, receiver) == [[], [], []])
    let starved = FaultReport(slow: [0])
    #expect(failed(FaultReport(), starved, FaultReport()) == [[1], [0], []])
    #expect(failed(FaultReport(isSaturated: true, totalRate: 30), starved, other) == [[], [], []])
    #expect(failed(FaultReport(failed: [1], isSaturated: true), FaultReport(), other) == [[1], [0], []])
  }

  @Test("a link has failed if it has on any core that still runs")
  func merging() {
    let merged = LocalFaults(merging: [
      LocalFaults(links: [.init(node: a, isFailed: false)], stalledCores: [2]),
      LocalFaults(links: [.init(node: a, isFailed: true)]),
      LocalFaults(links: [.init(node: b, isFailed: true)], stalledCores: [0]),
    ])
    #expect(merged == LocalFaults(links: [.init(node: a, isFailed: true)], stalledCores: [2]))
  }
}
