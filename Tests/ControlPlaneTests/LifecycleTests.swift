import Testing
import Wire

@testable import ClusterTestSupport
@testable import ControlPlane
@testable import ServerWire
@testable import Topology

@Suite("Votes, departures and the write floor")
struct LifecycleTests {
  /// Nodes 0 and 1, which remain of three.
  private func pair() throws -> Street {
    var street = try Street.written(3)
    street.nodes[2].leave()
    try street.run { $0.nodes[2].restart == .left }
    street.dead = [2]
    return street
  }

  /// Node 2 is silent, and node 1 has yielded to node 0.
  private func yielded() throws -> Street {
    var street = try Street.written(3)
    street.dead = [2]
    street.nodes[1].leave()
    #expect(try street.run { $0.nodes[1].voters == [Street.id(0)] } >= 10_000)
    return street
  }

  @Test("neither of two nodes that remain of three continues alone")
  func pairNeedsBoth() throws {
    var street = try pair()
    street.cut(0, 1)
    street.run(milliseconds: 40_000)
    for node in street.nodes.prefix(2) { #expect(!node.holdsLease(street.now) && node.topology?.writeFloor == 2) }
  }

  @Test("a pair survives the restart of either node, and reports no loss", arguments: 0...1)
  func pairRestarts(crashed: Int) throws {
    var street = try pair()
    street.dead.insert(crashed)
    street.start(at: crashed)
    try street.run {
      $0.areOne([1 - crashed, 3]) && $0.nodes[3].topology?.memberCount == 2 && $0.nodes[3].voters.count == 2
    }
    let survivor = street.nodes[1 - crashed]
    #expect(
      survivor.topology?.writeFloor == 2 && survivor.topology!.partitions.allSatisfy { $0.losses == 0 }
        && survivor.remnants.isEmpty)
  }

  @Test("the floor falls when the other node leaves or is given up", arguments: [true, false])
  func scalesToOne(isOrderly: Bool) throws {
    var street = try pair()
    if isOrderly {
      street.nodes[1].leave()
    } else {
      street.dead.insert(1)
      street.nodes[0].giveUp(Street.id(1), now: street.now)
    }
    try street.run { $0.nodes[0].topology?.memberCount == 1 }
    #expect(street.nodes[0].topology!.partitions.allSatisfy { $0.isActive && $0.replicationFactor == 1 })
  }

  @Test("after a yield the sole voter keeps the floor, and admits replacements although the leaver was killed")
  func yields() throws {
    var street = try yielded()
    street.dead.insert(1)
    street.run(milliseconds: 40_000)
    #expect(street.nodes[0].topology!.partitions.allSatisfy { $0.isActive && !$0.hasWriteQuorum })
    #expect(!NodeStatus(ClusterView(street.nodes[0]), hasLease: true, hasStalledCore: false).canServe)
    for _ in 0..<2 { street.start() }
    try street.run { $0.areOne([0, 3, 4]) && $0.nodes[0].topology?.memberCount == 3 && $0.nodes[0].voters.count == 3 }
  }

  @Test("a yielder takes part in an election of survivors only at an operator's request")
  func yielderRefuses() throws {
    var street = try yielded()
    street.dead = [0]
    street.start(at: 0)
    street.run(milliseconds: 15_000)
    #expect(street.nodes[1].leader == nil && street.nodes[2].leader == nil)
    for node in street.nodes[1...2] { node.giveUp(Street.id(0), now: street.now) }
    try street.run { $0.areOne([2, 3]) }
  }

  @Test("a leaver that is cut off from the members that stay does not exit")
  func cutOffLeaver() throws {
    var street = try Street.written(3)
    for other in 1...2 { street.cut(0, other) }
    var watch = LeaveWatch(now: street.now, delay: 0)
    if watch.begins(now: street.now) { street.nodes[0].leave() }
    watch.note(Departure(), now: street.now)
    #expect(throws: Street.TooLong.self) { try street.run { watch.isOver($0.nodes[0], now: $0.now) } }
    street.cut = []
    try street.run { $0.nodes[0].restart == .left }
  }

  @Test("clients do not postpone the departure of a node that has to yield", arguments: [true, false])
  func busyLeaver(isThirdDown: Bool) throws {
    var street = try Street.written(3)
    var watch = LeaveWatch(now: street.now, delay: 5000)
    if isThirdDown { street.dead = [2] }
    street.run(milliseconds: 6000)
    var departure = Departure()
    departure.askedAt = street.now
    watch.note(departure, now: street.now)
    let begins = watch.begins(street.nodes[0].topology, now: street.now)
    #expect(begins == isThirdDown)
  }

  @Test("a silent member is removed in time although the leader keeps changing")
  func evictsDespiteElections() throws {
    var street = try Street.written(4)
    street.dead = [3]
    for round in 0..<8 {
      for node in street.nodes.prefix(3) { node.parts.raft.transfer(to: Street.id(round % 3), street.now) }
      street.run(milliseconds: 5000)
    }
    #expect(street.nodes[0].standing.term > Term(7) && street.nodes[0].topology?.memberCount == 3)
  }

  @Test("seekers that have heard a cluster with data found another only after proof", arguments: [true, false])
  func silentCluster(isReplaced: Bool) throws {
    var street = try Street.written(1)
    for seeker in 1...2 {
      street.start(expect: 2)
      street.cut.insert([seeker, 0])
      street.run(milliseconds: 2000)
    }
    street.dead = [0]
    street.run(milliseconds: 60_000)
    #expect(street.nodes[1].waiting == .silentMembers(street.nodes[0].cluster, Street.address(0)))
    if isReplaced { street.start(at: 0) } else { street.nodes[1].stopWaitingForData(now: street.now) }
    try street.run { $0.areOne([1, 2]) }
  }
}
