import Testing
import Wire

@testable import ClusterTestSupport
@testable import ControlPlane
@testable import ServerWire
@testable import Topology

/// What is left of a cluster when most of its members end at once (Survivors.tla).
@Suite("Survivors")
struct SurvivorTests {
  private func hasRallied(_ street: Street, _ number: Int) -> Bool {
    street.events[number].contains { if case .rallied = $0 { true } else { false } }
  }

  @Test("two of three end, and others start in their places: the third leads, and all are the same cluster")
  func twoOfThree() throws {
    var street = try Street.written(3)
    let cluster = street.nodes[0].cluster
    street.dead = [1, 2]
    street.run(milliseconds: 5000)
    #expect(street.nodes[0].leader == nil, "nothing proves that they are gone")
    for place in [1, 2] { street.start(at: place) }
    try street.run { $0.areOne([0, 3, 4]) && $0.nodes[0].topology!.memberCount == 3 }
    #expect(street.nodes[4].cluster == cluster && hasRallied(street, 0) && street.foundings == 1)
    #expect(street.nodes[0].topology!.partitions.allSatisfy { $0.isActive && $0.losses == 0 })
  }

  @Test("their replacements do not join a younger cluster, however long the survivor has had no leader")
  func besideRival() throws {
    var street = try Street.written(3)
    let cluster = street.nodes[0].cluster
    let rival = street.start()
    for number in 0..<3 { street.cut(number, rival) }
    try street.run { $0.areOne([rival]) }
    street.nodes[rival].markWritten()
    try street.run { $0.nodes[rival].isWritten == true }
    street.cut = []
    street.dead = [1, 2]
    street.run(milliseconds: 20_000)
    for place in [1, 2] { street.start(at: place) }
    try street.run { $0.areOne([0, 4, 5]) }
    #expect(street.nodes[4].cluster == cluster)
  }

  @Test("processes that a leader admitted just before it lost its majority are not waited for once they are replaced")
  func crashedTwice() throws {
    var street = try Street.written(3)
    let leader = try #require(street.nodes.firstIndex { $0.leader == $0.id })
    let places = (0..<3).filter { $0 != leader }
    street.dead = Set(places)
    for place in places { street.start(at: place) }
    try street.run { !$0.nodes[leader].pendingMembers.isEmpty }
    street.dead = Set(places + [3, 4])
    street.run(milliseconds: 2000)
    for place in places { street.start(at: place) }
    try street.run { $0.areOne([leader, 5, 6]) }
    #expect(hasRallied(street, leader) && street.foundings == 1)
  }

  @Test("one that is merely cut off is waited for, although all others are surely gone")
  func silent() throws {
    var street = try Street.written(5)
    street.dead = [2, 3, 4]
    for place in 2..<5 { street.start(at: place) }
    for other in street.nodes.indices where other != 1 { street.cut(1, other) }
    street.run(milliseconds: 20_000)
    #expect(street.nodes[0].leader == nil && street.nodes[1].leader == nil)
    street.cut = []
    try street.run { $0.areOne([0, 1, 5, 6, 7]) }
    #expect(hasRallied(street, 0) != hasRallied(street, 1) && street.foundings == 1)
  }

  @Test("a delayed beacon from before a member joined doesn't make it count as gone")
  func delayedBeacon() throws {
    var street = Street()
    for _ in 0..<3 { street.start(expect: 3) }
    street.cut(0, 1)
    try street.run { $0.beacons[1] != nil }
    let delayed = try #require(street.beacons[1])
    street.cut = []
    try street.run { $0.areOne([0, 1, 2]) && $0.nodes[0].voters.count == 3 }
    street.nodes[0].markWritten()
    try street.run { street in street.nodes.allSatisfy { $0.isWritten == true } }
    street.run(milliseconds: 2000)
    street.dead = [2]
    street.cut(0, 1)
    street.start(at: 2)
    street.run(milliseconds: 6000)
    #expect(street.nodes[0].leader == nil)
    street.cut.remove([1, 0])
    street.deliver(delayed, 1, 0)
    street.cut(0, 1)
    street.run(milliseconds: 2000)
    #expect(!hasRallied(street, 0) && street.nodes[0].leader == nil)
  }

  @Test("a member that came while this one was cut off knows more, and leads")
  func stranger() throws {
    var street = try Street.written(3)
    for other in 1...2 { street.cut(0, other) }
    street.start()
    street.cut(0, 3)
    try street.run { $0.nodes[1].topology?.member(Street.id(3))?.state == .active }
    let version = try #require(street.nodes[3].topologyVersion)
    street.dead = [1, 2]
    street.cut = []
    for place in [1, 2] { street.start(at: place) }
    try street.run { $0.areOne([0, 3, 4, 5]) }
    #expect(!hasRallied(street, 0) && street.nodes[3].topologyVersion! > version)
    #expect(!street.nodes[3].events(in: street).contains(.restarting(.evicted)))
  }

  @Test("such a member still counts when it falls silent, until it is replaced or given up", arguments: [true, false])
  func silentStranger(isReplaced: Bool) throws {
    var street = try Street.written(3)
    for other in 1...2 { street.cut(0, other) }
    street.start()
    street.cut(0, 3)
    try street.run { $0.nodes[1].topology?.member(Street.id(3))?.state == .active }
    street.dead = [1, 2]
    street.cut = []
    street.run(milliseconds: 3000)
    street.dead = [1, 2, 3]
    for place in [1, 2] { street.start(at: place) }
    street.run(milliseconds: 20_000)
    #expect(!hasRallied(street, 0) && street.nodes[0].leader == nil)
    if isReplaced { street.start(at: 3) } else { street.nodes[0].giveUp(Street.id(1), now: street.now) }
    try street.run { $0.nodes[0].leads($0.now) }
  }

  @Test("without proof an operator's word counts, until the member is heard")
  func givenUp() throws {
    var street = try Street.written(3)
    street.dead = [1, 2]
    street.run(milliseconds: 5000)
    street.nodes[0].giveUp(Street.id(1), now: street.now)
    street.run(milliseconds: 5000)
    #expect(street.nodes[0].leader == nil, "one of them may still come back")
    street.nodes[0].giveUp(Street.id(2), now: street.now)
    street.nodes[0].giveUp(Street.id(2), now: street.now)
    try street.run { $0.nodes[0].leads($0.now) && $0.nodes[0].topology!.memberCount == 1 }
    // They were only cut off: they begin anew, as others.
    street.dead = []
    try street.run { $0.nodes[1].restart == .evicted && $0.nodes[2].restart == .evicted }
    #expect(street.nodes[0].leads(street.now))
  }

  /// Cuts one of three nodes off, and lets it continue alone while the other two still run. Returns it and the others.
  private func split(_ street: inout Street, isolatesLeader: Bool) throws -> (alone: Int, others: [Int]) {
    let alone = try #require(street.nodes.firstIndex { ($0.leader == $0.id) == isolatesLeader })
    let others = (0..<3).filter { $0 != alone }
    for other in others { street.cut(alone, other) }
    street.run(milliseconds: 5000)
    for other in others { street.nodes[alone].giveUp(Street.id(other), now: street.now) }
    try street.run { $0.nodes[alone].leader == Street.id(alone) }
    return (alone, others)
  }

  @Test(
    "a majority that was given up by mistake stays a cluster of its own, however soon it is heard again",
    arguments: [0, 300, 1000, 3000], [true, false])
  func mistakenlyGivenUp(milliseconds: Int, isolatesLeader: Bool) throws {
    var street = try Street.written(3)
    let (alone, others) = try split(&street, isolatesLeader: isolatesLeader)
    let leaders = street.nodes.map(\.leader)
    street.run(milliseconds: milliseconds)
    street.cut = []
    street.run(milliseconds: 10_000)
    #expect(street.nodes.map(\.leader) == leaders && street.nodes.allSatisfy { $0.restart == nil })
    #expect(street.nodes[alone].topology!.memberCount == 1 && street.nodes[alone].rivals.all.count == 1)
    #expect(street.areOne(others) && street.nodes[others[0]].rivals.all.count == 1)
  }

  @Test("such a majority survives a crash, and remains the senior cluster", arguments: [true, false])
  func crashBesideBranch(ofLeader: Bool) throws {
    var street = try Street.written(3)
    let (alone, others) = try split(&street, isolatesLeader: false)
    street.cut = []
    street.run(milliseconds: 10_000)
    let victim = try #require(others.first { (street.nodes[$0].leader == Street.id($0)) == ofLeader })
    let survivor = try #require(others.first { $0 != victim })
    street.dead = [victim]
    street.run(milliseconds: 15_000)
    try #require(street.nodes[survivor].restart == nil)
    let replacement = street.start(at: victim)
    try street.run { $0.areOne([survivor, replacement]) && $0.nodes[replacement].leader != Street.id(alone) }
    street.run(milliseconds: 15_000)
    #expect(street.nodes[alone].topology!.memberCount == 1 && street.nodes[alone].restart == nil)
    #expect(ClusterView(street.nodes[alone]).preferredRival != nil)
    #expect(ClusterView(street.nodes[survivor]).preferredRival == nil)
  }

  @Test("such a majority survives an election as the network heals", arguments: [0, 300, 3000], [true, false])
  func electionBesideBranch(milliseconds: Int, leaderCrashes: Bool) throws {
    var street = try Street.written(5)
    let order = street.nodes.indices.sorted { street.nodes[$1].leader == Street.id($1) && $0 != $1 }
    let (minority, majority) = (Array(order.prefix(2)), Array(order.suffix(3)))
    for one in minority { for other in majority { street.cut(one, other) } }
    street.run(milliseconds: 5000)
    for one in minority { for other in majority { street.nodes[one].giveUp(Street.id(other), now: street.now) } }
    try street.run { $0.areOne(minority) }
    street.run(milliseconds: milliseconds)
    if leaderCrashes {
      street.dead = [majority[2]]
      try street.run { $0.nodes[majority[0]].leader != Street.id(majority[2]) }
    }
    street.cut = []
    street.run(milliseconds: 15_000)
    #expect(street.nodes.allSatisfy { $0.restart == nil } && street.areOne(Array(majority.prefix(2))))
    #expect(ClusterView(street.nodes[minority[0]]).preferredRival != nil)
  }

  @Test("a member that the survivors did without restarts instead of following them", arguments: [0, 300, 1000, 3000])
  func returnsAfterElection(milliseconds: Int) throws {
    var street = try Street.written(3)
    let (alone, others) = try split(&street, isolatesLeader: false)
    street.dead = [others[0]]
    street.run(milliseconds: milliseconds)
    street.cut = []
    try street.run { $0.nodes[others[1]].restart != nil || $0.nodes[others[1]].leader == Street.id(alone) }
    #expect(street.nodes[others[1]].restart == .evicted && street.nodes[alone].leader == Street.id(alone))
  }

  @Test("an exclusion is part of the snapshot, and ends with the member's removal")
  func exclusionIsReplicated() throws {
    var street = try Street.written(3)
    let (alone, others) = try split(&street, isolatesLeader: false)
    let ids = others.map(Street.id)
    let topology = try #require(street.nodes[alone].topology)
    #expect(try Topology(decoding: topology.encoded()).excluded == Set(ids))
    #expect(try TopologyCommand(decoding: TopologyCommand.exclude(ids).encoded()) == .exclude(ids))
    try street.run { $0.nodes[alone].topology!.memberCount == 1 }
    #expect(street.nodes[alone].topology!.excluded.isEmpty)
  }

  @Test("epochs that only the dead saw are skipped, unless a bug is planted", arguments: [false, true])
  func unseenEpochs(isPlanted: Bool) throws {
    var street = try Street.written(3, mutation: isPlanted ? .skipsNoEpochs : nil)
    for other in 1...2 { street.cut(0, other) }
    street.run(milliseconds: 10_000)
    let used = street.nodes[1].topology!.partitions.map(\.epoch)
    #expect(used != street.nodes[0].topology!.partitions.map(\.epoch))
    street.dead = [1, 2]
    for other in 1...2 { street.nodes[0].giveUp(Street.id(other), now: street.now) }
    try street.run { $0.nodes[0].holdsLease($0.now) }
    #expect(zip(street.nodes[0].topology!.partitions, used).allSatisfy { $0.epoch > $1 } != isPlanted)
    try street.run { $0.nodes[0].topology!.partitions.allSatisfy(\.isActive) }
  }

  @Test("no count of skipped epochs makes them run out")
  func manyEpochs() throws {
    #expect(TopologyCommand.skipEpochs(258).encoded() == [16, 2, 1, 0, 0])
    let command = try TopologyCommand(decoding: [16, 255, 255, 255, 255])
    var topology = try #require(try Street.written(3).nodes[0].topology)
    for _ in 0..<3 {
      let before = topology.partitions[0].epoch
      _ = topology.apply(command, at: topology.index.next)
      #expect(topology.partitions[0].epoch > before && !topology.partitions[0].isActive)
    }
  }

  @Test("a planted bug, that the silent count as dead, makes two groups of one", arguments: [false, true])
  func planted(isPlanted: Bool) throws {
    var street = try Street.written(3, mutation: isPlanted ? .buriesTheSilent : nil)
    for other in 1...2 { street.cut(0, other) }
    street.run(milliseconds: 10_000)
    let leaders = street.nodes.indices.filter { street.nodes[$0].leads(street.now) }
    #expect(leaders.count == (isPlanted ? 2 : 1))
  }
}

extension ControlPlane {
  fileprivate func events(in street: Street) -> [ClusterEvent] {
    street.nodes.firstIndex { $0 === self }.map { street.events[$0] } ?? []
  }
}
