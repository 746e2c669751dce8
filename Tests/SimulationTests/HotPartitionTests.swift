import Testing

@testable import ControlPlane
@testable import Engine
@testable import Simulator
@testable import Topology

@Suite struct HotPartitionTests {
  @Test("a node replaces a dead one while writes of one key are always in flight", arguments: [1, 2])
  func replacement(seed: UInt64) throws {
    var options = SimulationOptions.calmWhole(hosts: 3, seconds: 1000, clients: 200, seed: seed)
    (options.latecomers, options.keys, options.think, options.delay) = (1, 1, 0, 10_000...15_000)
    var world = World(options, pool: MemoryPool(), trace: false)
    world.advance(4000)
    let (owner, leader) = (try #require(world.owner), try #require(world.leader))
    let dead = try #require((0..<3).first { $0 != owner && $0 != leader })
    world.crash(dead)
    world.advance(500)
    world.start(3)
    let survivors = Set((0...3).filter { $0 != dead }.map { world.hosts[$0].control!.id })
    func isReplaced() -> Bool {
      let topology = world.hosts[leader].control!.topology!
      let copies = topology.partitions[world.workload.keys[0].partition].synced
      return Set(copies.map { topology.members[Int($0)]!.id }) == survivors
    }
    for _ in 0..<80 where !isReplaced() { world.advance(100) }
    #expect(isReplaced(), "\(world.logs)")
    #expect(world.checker.violation == nil)
  }
}
