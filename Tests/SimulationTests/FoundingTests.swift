import Testing

@testable import ControlPlane
@testable import Simulator
@testable import Topology

/// What a node does that hears a cluster and can't join it.
@Suite struct FoundingTests {
  /// A cluster of five that took a write. One of its followers has crashed, and its host reaches all but the leader.
  private struct Cluster {
    var world: World
    let leader: Int
    let outsider: Int

    init() throws {
      var options = SimulationOptions.calmWhole(hosts: 5, seconds: 1000, clients: 1)
      options.keys = 1
      world = World(options, pool: MemoryPool(), trace: true)
      world.workload.isOver = true
      world.advance(4000)
      #expect(world.ask(0, .put("v")).hasPrefix("201"))
      leader = try #require(world.leader)
      outsider = (leader + 1) % 5
      world.crash(outsider)
      _ = world.network.begin([(from: leader, to: outsider), (from: outsider, to: leader)])
      world.start(outsider)
    }

    var isMember: Bool {
      let (one, other) = (world.hosts[outsider].control!, world.hosts[(outsider + 1) % 5].control!)
      return one.hasCluster && one.topology?.member(one.id)?.state == .active && one.cluster == other.cluster
    }
  }

  @Test("it founds none beside a cluster whose leader it can't reach, and joins when it can")
  func unreachable() throws {
    var cluster = try Cluster()
    for _ in 0..<20 {
      cluster.world.advance(1000)
      #expect(!cluster.world.hosts[cluster.outsider].control!.hasCluster)
    }
    cluster.world.network.endAll()
    cluster.world.advance(3000)
    #expect(cluster.isMember)
    #expect(cluster.world.checker.violation == nil)
  }

  @Test("nor does it while the cluster elects another leader, which then takes it in")
  func election() throws {
    var cluster = try Cluster()
    cluster.world.advance(10_000)
    cluster.world.crash(cluster.leader)
    cluster.world.advance(5000)
    #expect(cluster.isMember)
    #expect(cluster.world.checker.clusters.count == 1)
    #expect(cluster.world.checker.violation == nil)
  }

  @Test("nodes that start beside the rest of a cluster with data found none, and join when it has a leader again")
  func leaderless() throws {
    var options = SimulationOptions.calmWhole(hosts: 5, seconds: 1000, clients: 1)
    options.keys = 1
    options.settings.copies = 5
    var world = World(options, pool: MemoryPool(), trace: true)
    world.workload.isOver = true
    world.advance(4000)
    #expect(world.ask(0, .put("v")).hasPrefix("201"))
    // Three are cut off from each other and the rest; two crash and start anew beside one of them.
    let links = (0..<3).flatMap { a in (0..<5).filter { $0 != a }.map { (from: a, to: $0) } }
    let cut = links.filter { $0.from != 2 || $0.to < 2 }
    for host in 3..<5 { world.crash(host) }
    let number = world.network.begin(cut + cut.map { (from: $0.to, to: $0.from) })
    for host in 3..<5 { world.start(host) }
    for _ in 0..<30 {
      world.advance(1000)
      #expect((3..<5).allSatisfy { !world.hosts[$0].control!.hasCluster })
    }
    world.network.end(number)
    world.advance(5000)
    let cluster = world.hosts[0].control!.cluster
    #expect(world.hosts.allSatisfy { $0.control!.cluster == cluster && $0.control!.leader != nil })
    #expect(world.checker.clusters.count == 1 && world.checker.violation == nil)
    #expect(world.ask(4, .get, "read=linearizable") == "200 v")
  }
}
