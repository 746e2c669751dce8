import Testing
import Wire

@testable import ServerWire
@testable import Topology

/// Five members with data directories. The first three vote, and hold partition 0.
private struct Cluster {
  var topology: Topology

  static func id(_ number: Int) -> NodeID { NodeID(high: UInt64(2 * number + 1), low: 7) }

  init() throws {
    let members = (0..<5).map { number in
      var member = Member(id: Self.id(number), name: "n\(number)", peer: .none)
      (member.journal, member.storage.directory) = (member.id, UInt64(number + 1))
      return member
    }
    let id = ClusterID(level: 4, wall: 1_800_000_000_000, random: (0, 0))
    topology = Topology(founding: id, copies: 3, members: members, voters: (0..<3).map(Self.id), index: LogIndex(1))
    try apply(
      .activate([
        .init(
          partition: PartitionID(0), epoch: Epoch(0), owner: 0, replicationFactor: 3, isLoss: false, synced: [0, 1, 2])
      ]))
    try apply(.markWritten)
    try save(0, 1, 2, 3, 4)
    try change(to: [0, 1, 2])
    try save(0, 1)
  }

  var set: DiskSet { topology.disks[0] }
  var seats: [String] { topology.disks.roster.allSeats.map(\.name).sorted() }

  @discardableResult mutating func apply(_ command: TopologyCommand) throws -> Bool {
    let changed = topology.apply(try TopologyCommand(decoding: command.encoded()), at: topology.index.next)
    #expect(try Topology(decoding: topology.encoded()) == topology)
    return changed
  }

  /// These members save the current topology.
  mutating func save(_ numbers: Int..., inherited: SnapshotRank = .none) throws {
    let index = topology.index
    for number in numbers {
      try apply(
        .disks(
          .report(.init(journal: Self.id(number), inherited: inherited, index: index), generation: topology.generation))
      )
    }
  }

  @discardableResult mutating func change(to members: SlotList) throws -> Bool {
    try apply(
      .disks(.change([.init(partition: PartitionID(0), version: topology.partitions[0].version, members: members)])))
  }

  mutating func vote(_ numbers: Int...) { topology.apply(voters: numbers.map(Self.id), at: topology.index.next) }
}

@Suite struct DiskLayoutTests {
  @Test("synced writes need both disk sets until a majority of the roster has saved the change")
  func jointSets() throws {
    var cluster = try Cluster()
    try cluster.change(to: [0, 3, 4])
    try cluster.save(0, 3, 4)
    #expect(!cluster.set.isQuorum(of: [3, 4]) && !cluster.set.isQuorum(of: [1, 2]))
    #expect(cluster.set.isQuorum(of: [0, 1, 3]) && cluster.topology.needsDisk(of: 2))
    #expect(try !cluster.change(to: [3, 4]), "one change at a time")
    try cluster.save(1)
    #expect(cluster.set.isQuorum(of: [3, 4]) && !cluster.topology.needsDisk(of: 2))
  }

  @Test("a disk set takes only disks with the whole log, and keeps a disk until its replacement has it")
  func successors() throws {
    let set = try Cluster().set
    #expect(set.successor(wanted: [0, 1, 3], saved: [0, 1], floor: 2) == nil)
    #expect(set.successor(wanted: [0, 1, 3], saved: [3], floor: 2) == nil)
    #expect(set.successor(wanted: [0, 1, 3], saved: [0, 3], floor: 2) == [0, 1, 3])
    #expect(set.successor(wanted: [0, 1], saved: [0], floor: 2) == nil)
    #expect(set.successor(wanted: [0], saved: [0], floor: 2) == nil)
    #expect(set.successor(wanted: [0], saved: [0], floor: 1) == [0])
  }

  @Test("a roster changes through a majority of the old seats and of the new ones")
  func jointRosters() throws {
    var cluster = try Cluster()
    cluster.vote(0, 3, 4)
    try cluster.save(3, 4, 0)
    #expect(cluster.seats.count == 5 && !cluster.topology.hasDiskShare(3))
    try cluster.save(1)
    try cluster.save(3, 4)
    #expect(cluster.seats == ["n0", "n3", "n4"] && cluster.topology.hasDiskShare(3))
  }

  @Test("a departed voter keeps its seat until the floor falls")
  func departedVoter() throws {
    var cluster = try Cluster()
    cluster.vote(0)
    #expect(cluster.seats.count == 3 && cluster.topology.isRosterSettled)
    try cluster.apply(.setFloor(1))
    try cluster.save(0)
    #expect(cluster.seats.count == 3)
    try cluster.save(1)
    #expect(cluster.seats == ["n0"])
  }

  @Test("a running cluster exceeds another run's generation only with a majority that has not served that run")
  func raisedGeneration() throws {
    var cluster = try Cluster()
    let other = cluster.topology.generation + 100
    try cluster.apply(.disks(.exceed(generation: other)))
    try cluster.save(0)
    try cluster.save(1, inherited: SnapshotRank(generation: other, manifest: LogIndex(9)))
    #expect(cluster.topology.generation > other && cluster.topology.disks.raisedFrom > 0)
    try cluster.save(2)
    #expect(cluster.topology.disks.raisedFrom == 0)
  }

  @Test("map settings are durable once a majority of the roster has saved them")
  func settings() throws {
    var cluster = try Cluster()
    try cluster.apply(.setMap(MapEntry(name: [0x6D], settings: MapSettings())))
    try cluster.save(0, 3)
    #expect(!cluster.topology.disks.areSettingsDurable)
    try cluster.save(2)
    #expect(cluster.topology.disks.areSettingsDurable)
  }

  @Test("one journal is complete only if its cluster was closed, and has not continued")
  func closing() throws {
    var cluster = try Cluster()
    var offer = Recovery.Offer(Cluster.id(1), .closed)
    (offer.loaded, offer.current, offer.rank.generation) = (.all, .all, cluster.topology.generation)
    func suffices() -> Bool {
      RecoveryTally(0, in: cluster.topology, [.absent, .offered(offer), .absent, .absent, .absent]).hasSyncedWrites
    }
    let close = TopologyCommand.disks(.close(.all, generation: cluster.topology.generation))
    #expect(try !cluster.apply(close) && !suffices())
    for number in 0..<5 { try cluster.apply(.setState(Cluster.id(number), .leaving)) }
    #expect(try cluster.apply(close) && suffices())
    try cluster.apply(.addMember(Member(id: Cluster.id(5), peer: .none)))
    #expect(!cluster.topology.isClosed && !suffices())
  }

  @Test("a plan to resume needs the promises of a majority, and withdraws copies that missed the previous cluster")
  func plan() throws {
    var (previous, next) = (try Cluster().topology, try Cluster())
    previous.disks.sets = Array(repeating: previous.disks[0], count: partitionCount)
    let offers = (0..<3).map { number in
      var offer = Recovery.Offer(Cluster.id(number), .crashed)
      (offer.loaded, offer.current) = (.all, .all)
      offer.rank.generation = previous.generation - (number == 2 ? 1 : 0)
      return offer
    }
    func plan() -> RecoveryPlan {
      RecoveryPlan(resuming: previous, in: next.topology, offers: offers, mayBranch: false)
    }
    next.topology.disks.reports = []
    try next.save(0)
    #expect(plan().obstacle?.contains("n1, n2") == true && plan().roster.isEmpty)
    try next.save(1)
    var withdrawn = offers[2]
    withdrawn.loaded = PartitionSet()
    #expect(plan().obstacle == nil && plan().roster == previous.disks.roster)
    #expect(plan().preparation.last == .offer(round: 0, withdrawn))
  }

  @Test("a restart counts the copies of the disk set, not those of the synced set, and a clone once")
  func witnesses() throws {
    var cluster = try Cluster()
    cluster.topology.partitions[0].synced = [0, 3, 4]
    func suffices(_ nodes: [Int?]) -> Bool {
      let holders: [RecoveryTally.Holder] = nodes.map { number in
        guard let number else { return .absent }
        var offer = Recovery.Offer(Cluster.id(number), .crashed)
        (offer.loaded, offer.current) = (.all, .all)
        return .offered(offer)
      }
      return RecoveryTally(0, in: cluster.topology, holders).hasSyncedWrites
    }
    #expect(suffices([nil, 1, 2, nil, nil]))
    #expect(!suffices([0, nil, nil, 3, 4]) && !suffices([1, 1, nil, nil, nil]))
  }
}

extension DiskSet {
  fileprivate func isQuorum(of slots: SlotList) -> Bool { isQuorum { slots.contains($0) } }
}
