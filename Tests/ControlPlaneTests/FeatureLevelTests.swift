import Testing
import Wire

@testable import Basics
@testable import ClusterTestSupport
@testable import ControlPlane
@testable import ServerWire
@testable import Topology

/// Nodes of several versions in one cluster.
@Suite struct FeatureLevelTests {
  private func group(_ levels: [UInt8]) -> ControlGroup {
    var group = ControlGroup()
    for level in levels { group.start(level: level) }
    return group
  }

  @Test("a cluster of nodes that all understand a level begins with it, and they tell of themselves")
  func founding() {
    var group = group([1, 1, 2])
    let isDone = group.run { group in
      group.nodes.allSatisfy { $0.topology?.members.count { $0?.version.isEmpty == false } == 3 }
    }
    #expect(isDone)
    let topology = group.nodes[0].topology!
    #expect(topology.level == 1 && topology.permits(.memberDetails))
    #expect(topology.members.map { $0?.version } == ["1.0", "1.1", "1.2"] && topology.members[2]?.memory == 64)
    #expect(topology.cluster.foundingTime.map { $0 / 100_000 } == 18_000_000)
    #expect(!group.events.joined().contains { if case .level = $0 { true } else { false } })
  }

  @Test("a cluster that is founded anew begins with later epochs, also where no clock was set")
  func epochs() throws {
    func first(_ wall: UInt64, seed: UInt64 = 1) throws -> Epoch {
      var group = ControlGroup()
      group.wall = wall
      group.chance = Chance(seed: seed)
      group.start()
      #expect(group.run { $0.nodes[0].topology?.partitions.allSatisfy(\.isActive) == true })
      let epochs = group.nodes[0].topology!.partitions.map(\.epoch)
      #expect(epochs.allSatisfy { $0 == epochs[0] })
      return epochs[0]
    }
    let (now, later) = (try first(1_800_000_000_000), try first(1_800_000_000_250))
    #expect(later > now)
    #expect(try first(0) != first(0, seed: 2))
    let released = ClusterID(high: 1, low: 2)
    #expect(released.firstEpoch == Epoch(1) && released.foundingLevel == 0)
  }

  @Test("the level rises when the last node that doesn't understand it is gone for good, not while it is down")
  func rising() throws {
    var group = group([1, 0, 1, 1])
    #expect(group.run { $0.active().count == 4 })
    group.run(milliseconds: 3000)
    #expect(group.nodes[0].topology?.level == 0)
    group.dead = [1]
    #expect(group.run { $0.nodes[0].topology?.member(ControlGroup.id(1))?.state == .down })
    group.run(milliseconds: 5000)
    #expect(group.nodes[0].topology?.level == 0)
    #expect(group.run { $0.nodes[0].topology?.member(ControlGroup.id(1)) == nil })
    #expect(group.run { group in [0, 2, 3].allSatisfy { group.nodes[$0].topology?.level == 1 } })
    #expect(group.events[0].contains(.level(1)))
    #expect(group.run { $0.nodes[0].topology?.members.allSatisfy { $0?.version.isEmpty != true } == true })
  }

  @Test("a node that joins an upgraded cluster encrypts its links while it replays the log from before the upgrade")
  func joiningAfterUpgrade() {
    var group = group([2, 1, 2])
    #expect(group.run { $0.active().count == 3 })
    #expect(!ClusterView(group.nodes[0]).permitsEncryptedLinks)
    group.nodes[1].leave()
    #expect(group.run { $0.nodes[0].topology?.level == 2 })
    var replayed: [Bool] = []
    group.observer = { node in
      guard node.id == ControlGroup.id(3), node.topology?.level == 1 else { return }
      replayed.append(ClusterView(node).permitsEncryptedLinks)
    }
    group.start()
    #expect(group.run { $0.active().contains(3) })
    #expect(Set(replayed) == [true])
  }

  @Test("a leader that heard nothing of a member's level doesn't raise the cluster's")
  func unheard() {
    var group = group([1, 0, 1])
    #expect(group.run { $0.active().count == 3 })
    let leader = group.nodes.firstIndex { $0.leader == $0.id }!
    group.nodes[leader].announcedLevels = AnnouncedLevels()
    group.nodes[leader].planLevel(group.nodes[leader].topology!, group.now)
    group.run(milliseconds: 5000)
    #expect(group.nodes.allSatisfy { $0.topology?.level == 0 })
  }

  @Test("a node that takes the address of one that was just killed stays a member though it answers late")
  func successor() {
    var group = group([1, 1, 1])
    #expect(group.run { $0.active().count == 3 })
    group.run(milliseconds: 1000)
    let killed = group.nodes.firstIndex { $0.leader != $0.id }!
    let other = (killed + 1) % 3
    group.dead = [killed]
    group.start(on: killed)
    let new = ControlGroup.id(3)
    #expect(group.run { $0.nodes[other].topology?.member(new) != nil })
    #expect(group.nodes[other].topology?.member(ControlGroup.id(killed))?.state == .active)
    group.dead.insert(3)
    group.run(milliseconds: 700)
    group.dead.remove(3)
    #expect(group.run { $0.nodes[other].topology?.member(new)?.state == .active })
    #expect(!group.events.joined().contains(.memberRemoved(new)))
  }

  @Test("a cluster lets nobody in who is too old for its level, and tells of it once")
  func refusal() {
    var group = group([1, 1, 1])
    #expect(group.run { $0.active().count == 3 })
    let (old, cluster) = (ControlGroup.id(7), group.nodes[0].cluster)
    let hello = Hello(
      nameHash: group.nodes[0].discovery.nameHash, isMember: false, isWritten: false, expect: 1, size: 0,
      index: LogIndex(0), leader: .none, leaderAddress: .none, seen: [])
    let join = Join(http: .none, receiver: .none, weight: 100, name: "old")
    let leader = group.nodes.firstIndex { $0.leader == $0.id }!
    for round in 0..<5 {
      let bodies: [(ClusterID, BeaconBody)] = [(.none, .hello(hello)), (cluster, .join(join))]
      for (place, (cluster, body)) in bodies.enumerated() {
        let beacon = Beacon(
          cluster: cluster, source: old, destination: group.nodes[leader].id, sequence: UInt64(2 * round + place + 1),
          body: body)
        group.nodes[leader].receive(beacon.encoded(), from: ControlGroup.address(7), group.now, &group.chance)
        group.carryOut(leader)
      }
      group.run(milliseconds: 200)
    }
    #expect(group.nodes[0].topology?.memberCount == 3)
    let told = group.events.joined().filter { if case .refused(old, "old", _) = $0 { true } else { false } }
    #expect(told.count == 1)
  }

  @Test("a node that is too old for the cluster that it hears says so, and founds none")
  func outdated() {
    var group = group([2, 2, 2])
    #expect(group.run { $0.active().count == 3 })
    group.start(level: 1)
    group.run(milliseconds: 15_000)
    #expect(group.nodes[3].cluster == .none && group.nodes[0].topology?.memberCount == 3)
    #expect(group.events[3] == [.outdated(2)])
    #expect(ClusterView(group.nodes[3]).isOutdated)
    // Where the cluster is gone, it may found its own.
    group.dead = [0, 1, 2]
    #expect(group.run { $0.nodes[3].hasCluster })
    #expect(!ClusterView(group.nodes[3]).isOutdated)
  }

  @Test("what older nodes can't read is in a topology's bytes only from its level on, and a level never falls")
  func bytes() throws {
    let member = Member(id: ControlGroup.id(0), name: "n", peer: ControlGroup.address(0))
    var topology = Topology(
      founding: ClusterID(high: 1, low: 2), copies: 3, members: [member], voters: [member.id], index: LogIndex(1))
    let details = TopologyCommand.Details(memory: 1024, replicas: 2, version: "0.2.0")
    #expect(topology.apply(.describe(member.id, details), at: LogIndex(2)) == false)
    #expect(topology.encoded()[0] == 1)
    let count = topology.encoded().count
    #expect(topology.apply(.setLevel(1), at: LogIndex(3)) == true)
    #expect(topology.apply(.describe(member.id, details), at: LogIndex(4)) == true)
    #expect(topology.apply(.setLevel(0), at: LogIndex(5)) == false && topology.level == 1)
    // Its name and addresses come anew, and leave the rest as it is.
    var moved = member
    moved.name = "m"
    #expect(topology.apply(.addMember(moved), at: LogIndex(6)) == true)
    #expect(topology.members[0]?.memory == 1024 && topology.members[0]?.version == "0.2.0")
    let bytes = topology.encoded()
    #expect(bytes[0] == 2 && bytes.count == count + 1 + 4 + 1 + 6)
    #expect(try Topology(decoding: bytes) == topology)
    for command in [TopologyCommand.setLevel(3), .describe(member.id, details)] {
      #expect(try TopologyCommand(decoding: command.encoded()) == command)
    }
    #expect(TopologyCommand.setLevel(3).encoded() == [13, 3])
  }
}
