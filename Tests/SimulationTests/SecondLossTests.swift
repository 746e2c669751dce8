import Testing

@testable import ControlPlane
@testable import Endpoints
@testable import Engine
@testable import Simulator
@testable import Topology

/// Two things that go wrong one after the other.
@Suite struct SecondLossTests {
  /// A calm cluster in which one key was written, and hosts on which nothing runs yet.
  private struct Cluster {
    var world: World

    init(_ hosts: Int, spare: Int = 0, seed: UInt64 = 1) {
      var options = SimulationOptions.calmWhole(hosts: hosts, seconds: 1000, clients: 1, seed: seed)
      options.latecomers = spare
      options.keys = 1
      world = World(options, pool: MemoryPool(), trace: true)
      world.workload.isOver = true
      world.advance(4000)
      #expect(world.ask(0, .put("v")).hasPrefix("201"))
      world.advance(1000)
    }

    var alive: [Int] { world.hosts.indices.filter { world.hosts[$0].isUp } }
    /// One that is there and doesn't lead.
    var follower: Int { alive.first { $0 != world.leader }! }

    /// Whether `/readyz` of a host would say 200.
    func isReady(_ host: Int) -> Bool {
      guard let machine = world.hosts[host].machine else { return false }
      let core = machine.cores
      guard core[0].shard.cluster.view?.isForming == false, core[0].hasLease else { return false }
      return core[0].probes.isReady
    }

    /// Milliseconds until the node of a host is ready; nil if that takes longer than permitted.
    mutating func awaitReady(_ host: Int, within limit: Int = 20_000) -> Int? {
      for milliseconds in 0..<limit {
        if isReady(host) { return milliseconds }
        world.advance(1)
      }
      return nil
    }

    /// Has each node that is there take a write of the key within 5 s, and sees to it that no partition is left behind.
    /// A client may be asked to send it again, where a partition moves twice in a row.
    mutating func expectService(_ what: String) {
      // A write that is relayed before the crashed node's connections are reset has an unknown result.
      world.advance(50)
      for host in alive {
        let began = world.now
        var told = ""
        repeat {
          told = world.ask(host, .put("w\(host)"), "timeout=5s")
        } while told.hasPrefix("503")
          && told.contains("Try again") && world.now - began < 5 * World.second
        #expect(told.hasPrefix("20"), "\(what): n\(host) says \(told)")
        #expect(world.now - began < 5 * World.second)
      }
      world.advance(4000)
      let topology = world.hosts[world.leader!].control!.topology!
      let isThere = topology.members.map { member in
        alive.contains { world.hosts[$0].control!.id == member?.id }
      }
      let stuck = topology.partitions.count { entry in
        !entry.isActive || 2 * entry.synced.count { isThere[Int($0)] } <= Int(entry.replicationFactor)
      }
      #expect(stuck == 0, "\(what): \(stuck) partitions take no writes")
      #expect(world.checker.violation == nil)
    }
  }

  @Test("when a newcomer is ready the next node may go, the leader too", arguments: 1...4 as ClosedRange<UInt64>)
  func replaced(seed: UInt64) throws {
    var cluster = Cluster(3, spare: 1, seed: seed)
    cluster.world.crash(cluster.follower)
    cluster.world.advance(500)
    cluster.world.start(3)
    let ready = cluster.awaitReady(3)
    let time = try #require(ready)
    #expect(time < 5000)
    let leader = try #require(cluster.world.leader)
    cluster.world.crash(leader)
    cluster.expectService("after the second loss")
  }

  @Test("of five nodes three may go one after the other")
  func three() throws {
    var cluster = Cluster(5)
    for number in 1...3 {
      let leader = try #require(cluster.world.leader)
      cluster.world.crash(number == 2 ? cluster.follower : leader)
      cluster.expectService("after loss \(number)")
    }
  }

  @Test("a newcomer may be lost at any moment", arguments: 0..<8)
  func newcomer(step: UInt64) {
    var cluster = Cluster(3, spare: 1)
    cluster.world.crash(cluster.follower)
    cluster.world.advance(1500)
    cluster.world.start(3)
    cluster.world.advance(100 + 150 * step)
    cluster.world.crash(3)
    cluster.expectService("without the newcomer")
  }

  @Test("a leader may be lost while a member comes or goes", arguments: 0..<8, [true, false])
  func leader(step: UInt64, isJoining: Bool) throws {
    var cluster = Cluster(4, spare: 1)
    if isJoining {
      cluster.world.start(4)
    } else {
      cluster.world.signal(cluster.follower)
    }
    cluster.world.advance(50 + 100 * step)
    let leader = try #require(cluster.world.leader)
    cluster.world.crash(leader)
    cluster.world.advance(5000)
    cluster.expectService("without the leader")
  }
}
