import Testing
import Wire

@testable import Basics
@testable import ClusterTestSupport
@testable import ControlPlane
@testable import Endpoints
@testable import Engine
@testable import ServerWire
@testable import Topology

/// Placement, moves, voters and warnings with zones. A layout such as "aab-" has a letter for each member's zone, and
/// a dash for a member without one.
@Suite struct ZoneTests {
  private func names(_ layout: String) -> [String] { layout.map { $0 == "-" ? "" : String($0) } }

  /// The number of `slots` in each zone, the largest first.
  private func shares(_ slots: some Sequence<MemberSlot>, _ layout: String) -> [Int] {
    let names = names(layout)
    return Dictionary(grouping: slots) { names[Int($0)].isEmpty ? "\($0)" : names[Int($0)] }.values.map(\.count)
      .sorted(by: >)
  }

  // MARK: Placement

  private func place(_ layout: String, copies: UInt8 = 3, down: [Int] = []) -> [SlotList] {
    let members = names(layout).enumerated().map { RingMember(ControlGroup.id($0), zone: $1) }
    let ids = down.map(ControlGroup.id)
    return Placing(members: members, copies: copies, down: ids, replaced: ids).replicas { MemberSlot($0.high / 2) }
  }

  @Test(
    "copies go to different zones, and none has half of them if there are three zones",
    arguments: [
      ("aabbcc", 3, [1, 1, 1]), ("abcccc", 3, [1, 1, 1]), ("aabbccdd", 3, [1, 1, 1]), ("aaa--", 3, [1, 1, 1]),
      ("aabbcc", 5, [2, 2, 1]), ("abbcccc", 5, [2, 2, 1]), ("aabbccdd", 5, [2, 1, 1, 1]), ("abcccc", 5, [1, 1, 1]),
      ("aabbcc", 4, [1, 1, 1]), ("aabbcc", 16, [2, 2, 2]), ("aaabbb", 3, [2, 1]), ("aabbcc", 2, [1, 1]),
    ] as [(String, UInt8, [Int])])
  func spread(layout: String, copies: UInt8, expected: [Int]) {
    #expect(Set(place(layout, copies: copies).map { shares($0, layout) }) == [expected])
  }

  @Test("one zone, or one for each member, places as no zones do", arguments: ["aaaaaa", "abcdef", "a-----"])
  func neutral(layout: String) { #expect(place(layout, copies: 5) == place("------", copies: 5)) }

  @Test("equal zones have equal loads, and a newcomer moves little more than its share")
  func balance() {
    let (before, after) = (place("abcabcabc"), place("abcabcabca"))
    for slot in 0..<9 as Range<MemberSlot> {
      #expect(before.count { $0.contains(slot) } <= 3 * partitionCount / 9 * 5 / 4 + 1)
      #expect(before.count { $0.first == slot } <= partitionCount / 9 * 5 / 4 + 1)
    }
    let moved = zip(before, after).reduce(0) { $0 + Set($1.1).subtracting($1.0).count }
    #expect(moved < 2 * partitionCount / 4, "\(moved) copies move")
  }

  @Test(
    "a stand-in comes from the zone with the fewest copies",
    arguments: [
      ("aabbcc", 3, [0], [1, 1, 1]), ("aabbccdd", 3, [0, 1], [1, 1, 1]), ("aaabbbccc", 5, [0], [2, 2, 1]),
      ("aabbcc", 3, [0, 1], [2, 1]),
    ] as [(String, UInt8, [Int], [Int])])
  func standIns(layout: String, copies: UInt8, down: [Int], expected: [Int]) {
    let present = place(layout, copies: copies, down: down).map { $0.filter { !down.contains(Int($0)) } }
    #expect(Set(present.map { shares($0, layout) }) == [expected])
  }

  // MARK: Moves

  /// Moves a partition step by step, with learners that become ready and placements that change at random. Returns
  /// whether a zone ever was a majority of the synced set.
  private func isExposed(copies: Int, seed: UInt64, knowsZones: Bool) -> Bool {
    let layout = "abcabcabcabc"
    var chance = Chance(seed: seed)
    func draw() -> SlotList {
      let zones = [0, 1, 2].shuffled(using: &chance).map { zone in
        (0..<4).map { 3 * $0 + zone }.shuffled(using: &chance)
      }
      return SlotList((0..<copies).map { MemberSlot(zones[$0 % 3][$0 / 3]) })
    }
    var entry = PartitionEntry()
    entry.synced = draw()
    (entry.isActive, entry.replicationFactor, entry.owner) = (true, UInt8(copies), entry.synced[0])
    let all = [Bool](repeating: true, count: layout.count)
    var around = Surroundings(replicas: [], replicationFactor: UInt8(copies), isUp: all, isActive: all)
    if knowsZones { around.zones = ZoneMap(names(layout)) }
    var isExposed = false
    for step in 0..<60 {
      if step == 0 || step < 30 && chance.permille(300) { entry.replicas = draw() }
      around.turn(to: entry)
      var owner = Owner(entry.owner!, entry, committed: .none, now: 0)
      owner.setFollowers(SlotList(Set(entry.synced).union(entry.replicas).sorted()), now: 0)
      for index in owner.followers.indices where step >= 30 || chance.permille(600) {
        owner.followers[index].phase = .streaming
      }
      switch owner.change(around, last: .none, now: 0) {
      case .resize(_, let factor, let synced): (entry.replicationFactor, entry.synced) = (factor, synced)
      case .handOver(_, let successor): entry.owner = successor
      default: break
      }
      #expect(entry.synced.count >= copies)
      if 2 * shares(entry.synced, layout)[0] > Int(entry.replicationFactor) { isExposed = true }
    }
    #expect(Set(entry.synced) == Set(entry.replicas) && entry.owner == entry.replicas[0], "the move ends")
    return isExposed
  }

  @Test("no zone becomes a majority of a synced set at any step of a move", arguments: [3, 5])
  func moves(copies: Int) {
    #expect((1...100).filter { isExposed(copies: copies, seed: $0, knowsZones: true) } == [])
    #expect((1...100).contains { isExposed(copies: copies, seed: $0, knowsZones: false) })
  }

  // MARK: Clusters

  /// A settled cluster whose members join in the order of the layout.
  private func group(_ layout: String, oldest level: UInt8 = FeatureLevel.current) -> ControlGroup {
    var group = ControlGroup()
    for (number, zone) in names(layout).enumerated() {
      group.start(level: number == 0 ? level : FeatureLevel.current, zone: zone)
      let hasJoined = group.run { $0.active().count == number + 1 }
      #expect(hasJoined)
    }
    group.run(milliseconds: 2000)
    return group
  }

  @Test(
    "voters are spread over the zones, and the operator is warned of what is missing",
    arguments: [
      ("aaabbc", [2, 2, 1], ["The zones are unequal: a (3 nodes), b (2 nodes), c (1 node). A node in c holds 1024"]),
      ("aaaabc", [1, 1, 1], ["The zones are unequal"]), ("aabbcc", [2, 2, 1], []),
      ("aab", [2, 1], ["The loss of zone a would stall all partitions", "Too few zones"]),
      ("ab-", [1, 1, 1], ["Some nodes have no zone"]), ("---", [1, 1, 1], []),
    ] as [(String, [Int], [String])])
  func voters(layout: String, expected: [Int], warnings: [String]) throws {
    let group = group(layout)
    let topology = try #require(group.nodes[0].topology)
    #expect(shares(topology.voters.map { MemberSlot($0.high / 2) }, layout) == expected)
    let messages = ZoneReport.warnings(ClusterView(group.nodes[0])).map(\.text)
    #expect(messages.count == warnings.count && zip(messages, warnings).allSatisfy { $0.hasPrefix($1) }, "\(messages)")
  }

  @Test("the warnings count the partitions at risk, and explain a lower number of copies")
  func warnings() throws {
    var topology = try #require(group("abcc").nodes[0].topology)
    topology.partitions[7].synced = [0, 2, 3]
    #expect(ZoneReport(topology).messages[0].hasPrefix("The loss of zone c would stall 1 of 1024 partitions."))
    topology.copies = 2
    for partition in topology.partitions.indices {
      (topology.partitions[partition].synced, topology.partitions[partition].replicationFactor) = ([0, 1], 2)
    }
    #expect(
      ZoneReport(topology).messages[0].hasSuffix(
        "zone b would stall 1024 of 1024 partitions. Use --replicas 3 or more."))
    topology.copies = 5
    #expect(ZoneReport(topology).messages.contains { $0.hasPrefix("Partitions have 3 copies instead of 4") })
  }

  @Test(
    "after the loss of a zone, copies are restored only if they fit",
    arguments: [
      ("aabbcc", "c", 90, nil), ("aabbcc", "c", 110, 2), ("aabbcc", "", 190, nil), ("aabbccdd", "d", 190, nil),
      // No node would hold more than it does now.
      ("aaaabc", "c", 95, nil), ("abc", "c", 95, nil),
      // Two zones that have all copies keep them.
      ("aabb", "", 130, nil),
    ] as [(String, String, Int, UInt8?)])
  func budget(layout: String, lost: String, dataMebibytes: Int, expected: UInt8?) throws {
    var topology = try #require(group(layout).nodes[0].topology)
    for slot in topology.members.indices where topology.members[slot] != nil {
      topology.members[slot]!.memory = 100
      if topology.members[slot]!.zone == lost { topology.members[slot]!.state = .down }
    }
    #expect(CopyBudget(topology, dataMebibytes: dataMebibytes).limit == expected)
  }

  @Test("zones stay out of the topology until the last older member has gone")
  func levels() throws {
    var group = group("-abc", oldest: 1)
    #expect(group.nodes[1].topology?.level == 1 && group.nodes[1].topology?.hasZones == false)
    #expect(ZoneReport.warnings(ClusterView(group.nodes[1])).map(\.text).first?.contains("0.3.0") == true)
    group.nodes[0].leave()
    let hasZones = group.run { $0.nodes[1].topology?.members.compactMap { $0?.zone } == ["a", "b", "c"] }
    #expect(hasZones)
  }

  @Test("commands and snapshots carry zones, and are unchanged without them")
  func bytes() throws {
    var topology = try #require(group("a-b").nodes[0].topology)
    topology.level = Feature.zones.level
    let bytes = topology.encoded()
    #expect(try Topology(decoding: bytes).members == topology.members)
    #expect(throws: BeaconError.self) { try Topology(decoding: Array(bytes.dropLast(5))) }
    for slot in [0, 2] { topology.members[slot]!.zone = "" }
    #expect(bytes == [0x83] + topology.encoded().dropFirst() + [1, 97, 0, 1, 98] && topology.encoded()[0] == 3)

    var details = TopologyCommand.Details(memory: 1, replicas: 3, version: "1")
    let plain = TopologyCommand.describe(ControlGroup.id(0), details).encoded()
    details.zone = "a"
    let command = TopologyCommand.describe(ControlGroup.id(0), details)
    #expect(plain[0] == 14 && command.encoded() == [20] + plain.dropFirst() + [1, 97])
    #expect(try TopologyCommand(decoding: command.encoded()) == command)
    #expect(throws: BeaconError.malformed) { try TopologyCommand(decoding: [20] + plain.dropFirst() + [0]) }
    topology.level = 1
    let isApplied = topology.change(command)
    #expect(!isApplied)
  }
}
