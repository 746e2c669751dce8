import Testing
import Wire

@testable import ClusterTestSupport
@testable import ControlPlane
@testable import ServerWire
@testable import Topology

/// What a starting node does, rule by rule: the first that applies counts.
@Suite("A node that starts") struct FoundingRuleTests {
  @Test("founds a cluster after 0.6 s if it hears nobody and has no list")
  func alone() throws {
    var street = Street()
    street.start()
    let time = try street.run { $0.nodes[0].hasCluster }
    #expect((600...710).contains(time))
  }

  // MARK: Clusters that are there

  @Test("joins a cluster that is led, and founds none while its leader is out of reach")
  func led() throws {
    var street = Street()
    street.start()
    try street.run { $0.areOne([0]) }
    // It isn't answered, so a beacon must come while it listens: they are a second apart.
    street.run(milliseconds: 700)
    street.start()
    street.cut = [[1, 0]]
    street.run(milliseconds: 30_000)
    #expect(!street.nodes[1].hasCluster)
    #expect(street.nodes[1].waiting == .admission(street.nodes[0].cluster, Street.address(0)))
    #expect(street.told(1).count == 1)
    street.cut = []
    let time = try street.run { $0.areOne([0, 1]) }
    #expect(time < 3000)
    #expect(street.foundings == 1 && street.nodes[1].waiting == nil)
  }

  /// Three nodes, one of which dies while the others can't hear each other: nobody leads.
  private func leaderless(isWritten: Bool) throws -> Street {
    var street = Street()
    for _ in 0..<3 { street.start() }
    try street.run { $0.areOne([0, 1, 2]) }
    if isWritten {
      street.nodes[0].markWritten()
      try street.run { street in (0..<3).allSatisfy { street.nodes[$0].isWritten == true } }
    }
    street.dead = [2]
    street.cut(0, 1)
    try street.run { $0.nodes[0].leader == nil && $0.nodes[1].leader == nil }
    return street
  }

  @Test("waits beside members that have data and no leader, however long, and joins as soon as there is one")
  func data() throws {
    var street = try leaderless(isWritten: true)
    street.start()
    street.run(milliseconds: 60_000)
    #expect(!street.nodes[3].hasCluster && street.foundings == 1)
    guard case .leader(street.nodes[0].cluster, _) = street.nodes[3].waiting else {
      Issue.record("waits for \(String(describing: street.nodes[3].waiting))")
      return
    }
    #expect(street.told(3).count == 1, "told once, not with each beacon")
    street.cut = []
    let time = try street.run { $0.areOne([0, 1, 3]) }
    #expect(time < 5000)
    #expect(street.foundings == 1)
  }

  @Test("waits for them even if most of their beacons are lost, and for abandonAfter once they are silent")
  func silence() throws {
    var street = try leaderless(isWritten: true)
    street.start()
    let cut = street.cut
    for _ in 0..<10 {
      street.run(milliseconds: 300)
      street.cut = cut.union([[0, 3], [1, 3]])
      street.run(milliseconds: 7000)
      street.cut = cut
    }
    #expect(street.foundings == 1)
    street.dead = [0, 1, 2]
    street.run(milliseconds: 590_000)
    #expect(!street.nodes[3].hasCluster)
    #expect(try street.run { $0.areOne([3]) } < 12_000)
  }

  @Test("waits for them even if it hears another cluster, which then ends")
  func twoClusters() throws {
    var street = try leaderless(isWritten: true)
    for node in [0, 1] { street.cut(node, 3) }
    street.start()
    try street.run { $0.areOne([3]) }
    street.cut.insert([4, 3])
    street.start()
    street.run(milliseconds: 5000)
    street.dead = [0, 1, 2, 3]
    street.run(milliseconds: 60_000)
    #expect(!street.nodes[4].hasCluster)
  }

  @Test("ends up in one cluster with members that have no data and lost their leader")
  func orphans() throws {
    var street = try leaderless(isWritten: false)
    street.start()
    try street.run { $0.nodes[3].hasCluster }
    let gone = try street.run { street in [0, 1].allSatisfy { street.nodes[$0].restart == .orphaned } }
    #expect(gone < 12_000 && street.nodes[3].restart == nil, "the one that can't be joined isn't dissolved into")
  }

  // MARK: Keys

  @Test("waits while it hears a cluster that it can't verify, and both sides say so", arguments: [nil, 2] as [UInt64?])
  func otherKey(_ key: UInt64?) throws {
    var street = Street()
    for _ in 0..<2 { street.start(key: 1) }
    try street.run { $0.areOne([0, 1]) }
    street.start(key: key)
    street.run(milliseconds: 30_000)
    #expect(!street.nodes[2].hasCluster)
    guard case .key = street.nodes[2].waiting else {
      Issue.record("waits for \(String(describing: street.nodes[2].waiting))")
      return
    }
    #expect(street.told(2).count == 1 && street.nodes[0].outsider == Street.address(2))
    street.dead = [0, 1]
    let time = try street.run { $0.nodes[2].hasCluster }
    #expect((3000...5000).contains(time), "the word of nobody known binds for a short time")
  }

  @Test("of two with different keys that start together, one founds a cluster and the other waits")
  func twoKeys() {
    var street = Street()
    street.start(key: 1)
    street.start(key: 2)
    street.run(milliseconds: 20_000)
    #expect(street.nodes.count { $0.hasCluster } == 1)
  }

  @Test("founds a cluster with another one of its own key although there is one with a different key")
  func keyOfItsOwn() throws {
    var street = Street()
    street.start(key: 1)
    try street.run { $0.areOne([0]) }
    for _ in 0..<2 { street.start(key: 2) }
    let time = try street.run { $0.areOne([1, 2]) }
    #expect(time < 3000)
    #expect(street.nodes[0].cluster != street.nodes[1].cluster)
  }

  @Test("a flood of what can't be verified is answered seldom, and one forged beacon delays a founding by seconds")
  func forged() throws {
    var street = Street()
    street.start(key: 1)
    street.start(key: 2)
    try street.run { $0.nodes[0].hasCluster }
    street.run(milliseconds: 100)
    let (member, seeker) = (try #require(street.beacons[0]), try #require(street.beacons[1]))
    var sent = 0
    for _ in 0..<10_000 {
      street.nodes[0].receive(seeker, from: Street.address(9), street.now, &street.chance)
      sent += street.nodes[0].effects.count { if case .send = $0 { true } else { false } }
      street.nodes[0].effects = []
    }
    #expect(sent <= 1)
    street.dead = [0, 1]
    let node = street.start(key: 3)
    street.run(milliseconds: 300)
    street.nodes[node].receive(member, from: Street.address(9), street.now, &street.chance)
    let time = try street.run { $0.nodes[node].hasCluster }
    #expect((3000...4500).contains(time))
  }

  // MARK: Lists

  @Test("with a list that names itself alone, founds as quickly as without one")
  func itself() throws {
    var times: [Int] = []
    for join in [nil, [0]] as [[Int]?] {
      var street = Street()
      street.start(join: join)
      times.append(try street.run { $0.nodes[0].hasCluster })
    }
    #expect(times[0] == times[1])
  }

  @Test("waits for names to have addresses, and says which have none")
  func names() throws {
    var street = Street()
    street.start()
    street.tell(0, [], unresolved: ["kvd.default.svc"])
    street.run(milliseconds: 20_000)
    #expect(!street.nodes[0].hasCluster)
    #expect(street.nodes[0].waiting?.sentence.hasPrefix("kvd.default.svc has no addresses: Name or service") == true)
    #expect(street.told(0).count == 1)
    street.tell(0, [0])
    let time = try street.run { $0.nodes[0].hasCluster }
    #expect(time < 800)
  }

  @Test("founds only where it hears more than half of the listed nodes and itself", arguments: [2, 3, 4, 5])
  func majority(_ count: Int) throws {
    var street = Street()
    let least = count / 2 + 1
    for _ in 0..<least - 1 { street.start(join: Array(0..<count)) }
    street.run(milliseconds: 20_000)
    #expect(street.foundings == 0)
    let sentence = try #require(street.nodes[0].waiting?.sentence)
    #expect(sentence.hasPrefix("\(least - 1) of \(count) nodes") && sentence.contains("\(Street.address(count - 1))"))
    street.start(join: Array(0..<count))
    let time = try street.run { $0.areOne(Array(0..<least)) }
    #expect(time < 2500)
    #expect(street.foundings == 1)
  }

  @Test("counts a node that isn't in its own list, and a range of ports once")
  func ranges() throws {
    var street = Street()
    street.start()
    let other = Street.address(1)
    street.nodes[0].setJoin(JoinList([.init(other, lastPort: 3110, isOwn: false)]), now: street.now)
    street.run(milliseconds: 5000)
    #expect(street.nodes[0].waiting == .addresses(heard: 1, of: 2, silent: [other]))
    street.start(join: [0, 1])
    try street.run { $0.areOne([0, 1]) }
    let merged = JoinList([
      .init(other, isOwn: false), .init(other, lastPort: 3110, isOwn: false), .init(other, isOwn: false),
    ])
    #expect(merged.places.count == 1 && merged.places[0].lastPort == 3110)
  }

  @Test("knows its own address when it hears itself from there")
  func hearsItself() throws {
    var street = Street()
    street.start()
    street.nodes[0].setJoin(JoinList([.init(Street.address(5), isOwn: false)]), now: street.now)
    street.run(milliseconds: 2000)
    #expect(!street.nodes[0].hasCluster)
    street.nodes[0].receive(try #require(street.beacons[0]), from: Street.address(5), street.now, &street.chance)
    // The process tells what the names stand for again and again.
    street.nodes[0].setJoin(JoinList([.init(Street.address(5), isOwn: false)]), now: street.now)
    let time = try street.run { $0.nodes[0].hasCluster }
    #expect(time < 200)
  }

  @Test("isn't held up by one that waits for what its own operator named", arguments: [0, 1])
  func heldUp(_ waiting: Int) throws {
    var street = Street()
    for number in 0..<2 {
      street.start()
      if number == waiting { street.tell(number, [], unresolved: ["nowhere"]) }
    }
    let time = try street.run { $0.areOne([0, 1]) }
    #expect(time < 2500)
    #expect(street.foundings == 1)
  }

  @Test("asks where others may be before it founds with those that it hears anyway")
  func late() throws {
    var street = Street()
    for _ in 0..<2 { street.start() }
    try street.run { $0.areOne([0, 1]) }
    // Three more hear each other, and the cluster only when they know where it is.
    for number in 2..<5 {
      street.start()
      street.tell(number, [], unresolved: ["kvd"])
      for member in 0..<2 { street.cut(number, member) }
    }
    street.run(milliseconds: 5000)
    for number in 2..<5 { street.tell(number, Array(0..<5)) }
    street.run(milliseconds: 200)
    street.cut = []
    try street.run { $0.areOne(Array(0..<5)) }
    #expect(street.foundings == 1)
  }

  @Test("waits for as many as are expected, and says how many there are")
  func expected() throws {
    var street = Street()
    for _ in 0..<2 { street.start(expect: 3) }
    street.run(milliseconds: 5000)
    #expect(street.nodes[0].waiting == .nodes(heard: 2, of: 3))
    #expect(street.nodes[0].waiting?.sentence.hasPrefix("2 of 3 nodes") == true)
    street.start(expect: 3)
    try street.run { $0.areOne([0, 1, 2]) }
  }

  // MARK: Two clusters nevertheless

  @Test("two clusters know of each other even if only one of them is heard")
  func rivals() throws {
    var street = Street()
    street.start()
    for _ in 0..<2 {
      street.start()
      street.cut(0, street.nodes.count - 1)
    }
    try street.run { $0.areOne([0]) && $0.areOne([1, 2]) }
    for number in [0, 1] { street.nodes[number].markWritten() }
    try street.run { street in street.nodes.allSatisfy { $0.isWritten == true } }
    street.cut = []
    try street.run { street in street.nodes.allSatisfy { $0.rivals.all.first?.size ?? 0 > 0 } }
    #expect(street.nodes[0].rivals.all.map(\.size) == [2] && street.nodes[1].rivals.all.map(\.size) == [1])
  }

  @Test("clients should use the older history, and within one history the cluster that has run for longer")
  func preferred() {
    var rivals = Rivals()
    func cluster(_ second: UInt64) -> ClusterID {
      ClusterID(level: 4, wall: 1_800_000_000_000 + 1000 * second, random: (0, 0))
    }
    var own = Topology(founding: cluster(5), copies: 3, members: [], voters: [], index: LogIndex(1))
    own.apply(.markWritten, at: LogIndex(2))
    func prefers(_ other: ClusterID, origin: UInt64? = nil, skew: Int64 = 0, isWritten: Bool = true, isLed: Bool = true)
      -> Bool
    {
      rivals = Rivals()
      _ = rivals.note(
        other, isWritten: isWritten, isLed: isLed, size: 9, hasOnlyRestoredData: false,
        seniority: Seniority(
          other, isWritten: isWritten, hasOnlyRestoredData: false,
          origin: origin.map { cluster($0).firstEpoch.rawValue } ?? 0, skew: skew), .none, 0)
      return Rivals.preferred(to: own, among: rivals.all) != nil
    }
    #expect(prefers(cluster(1)) && !prefers(cluster(9)))
    #expect(prefers(cluster(9), origin: 1), "it has restarted with older data")
    #expect(!prefers(cluster(9), origin: 5), "it is a later run of this history")
    #expect(!prefers(ClusterID(level: 4, wall: 1000, random: (0, 0))), "its founder's clock was not set")
    #expect(!prefers(cluster(1), skew: -60_000) && prefers(cluster(9), skew: 60_000), "its clock is wrong")
    #expect(!prefers(cluster(1), isWritten: false), "it dissolves into this one")
    #expect(!prefers(cluster(1), isLed: false), "it serves nobody")
    _ = prefers(cluster(1))
    rivals.forget(ClusterLimits.rivalLead + 1)
    #expect(rivals.all.count == 1 && !rivals.all[0].isLed)
  }
}
