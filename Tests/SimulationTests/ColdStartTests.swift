import Glibc
import Testing
import Wire

@testable import Basics
@testable import ControlPlane
@testable import ServerWire
@testable import Simulator
@testable import Topology

/// Which file a cluster restores after all of its nodes were down, on a network with faults.
@Suite struct ColdStartTests {
  /// The data directories of a cluster whose keepers were replaced one by one, and that then crashed or closed.
  private func directories(_ chance: inout Chance) -> [Inventory] {
    var keepers = Array(0...chance.below(3))
    var states = keepers.map { _ in Inventory() }
    var now = SnapshotRank(generation: 7, time: 0)
    func save(_ number: Int) {
      now.time += 1
      states[number].file = now
    }
    func appoint(_ numbers: [Int]) {
      now.time += 1
      keepers = numbers
      for number in numbers {
        (states[number].directory, states[number].known) = (UInt64(number + 1), now)
        states[number].keepers = numbers.map { Inventory.Keeper(directory: UInt64($0 + 1), name: "n\($0)") }
      }
    }
    appoint(keepers)
    for _ in 0...chance.below(6) {
      save(keepers[chance.below(keepers.count)])
      guard chance.permille(500) else { continue }
      states.append(Inventory())
      appoint(keepers + [states.count - 1])
      save(states.count - 1)
      appoint(Array(keepers.dropFirst()))
    }
    let final = SnapshotRank(generation: 7, time: .max)
    if chance.permille(300) { for number in keepers { states[number].file = final } }
    return states
  }

  /// Hosts with these directories, whose nodes are all down.
  private func world(_ states: [Inventory], seed: UInt64) -> World {
    var options = SimulationOptions(seed: seed)
    (options.hosts, options.seconds) = (states.count, 1000)
    (options.loss, options.duplication, options.tail) = ([0, 50, 200][Int(seed % 3)], 50, 50_000)
    var world = World(options, pool: MemoryPool(), trace: false)
    for host in states.indices {
      world.hosts[host].saved = states[host]
      // Cancels its first start.
      world.hosts[host].incarnation = 1
    }
    return world
  }

  /// Lets time pass. Returns the ranks of the files that nodes would begin to restore meanwhile.
  private func claims(in world: inout World, milliseconds: Int) -> [SnapshotRank] {
    var ranks: [SnapshotRank] = []
    for _ in 0..<milliseconds / 250 {
      world.advance(250)
      for host in world.hosts {
        guard let control = host.control, control.hasCluster, let file = host.saved?.file, file > .none else {
          continue
        }
        if ClusterView(control).claim(file, SnapshotOrigin(time: 0)) != nil { ranks.append(file) }
      }
    }
    return ranks
  }

  /// `KVD_COLD_STARTS` asks for more.
  private static let seeds = 1...(getenv("KVD_COLD_STARTS").flatMap { Int(String(cString: $0)) } ?? 40)

  @Test("only the newest snapshot is restored, whenever nodes start, crash or are cut off", arguments: seeds)
  func newestWins(seed: Int) {
    var chance = Chance(seed: UInt64(seed))
    let states = directories(&chance)
    let newest = states.map(\.file).max()!
    var world = world(states, seed: UInt64(seed))
    var claimed: [SnapshotRank] = []
    for _ in 0..<3 * states.count {
      let host = chance.below(states.count)
      if !world.hosts[host].isUp {
        world.start(host)
      } else if !world.hosts[host].control!.hasCluster {
        world.crash(host)
      } else if chance.permille(300) {
        _ = world.network.begin(states.indices.flatMap { [(from: host, to: $0), (from: $0, to: host)] })
      }
      if chance.permille(400) { world.network.endAll() }
      claimed += claims(in: &world, milliseconds: chance.below(3000))
    }
    world.network.endAll()
    for host in states.indices where !world.hosts[host].isUp { world.start(host) }
    for _ in 0..<60 where claimed.isEmpty { claimed += claims(in: &world, milliseconds: 1000) }
    claimed += claims(in: &world, milliseconds: 2000)
    #expect(!claimed.isEmpty && claimed.allSatisfy { $0 == newest })
    #expect(world.checker.violation == nil)
  }

  @Test("a node that joins before the restore begins doesn't offer an older file")
  func lateWithOlderFile() {
    var (old, new) = (Inventory(), Inventory())
    (old.directory, old.file) = (1, SnapshotRank(generation: 7, time: 1))
    (new.directory, new.file) = (2, SnapshotRank(generation: 7, time: 2))
    var world = world([old, new], seed: 3)
    world.start(1)
    world.advance(3000)
    world.start(0)
    let claimed = claims(in: &world, milliseconds: 5000)
    #expect(world.hosts[0].control!.topology?.memberCount == 2)
    #expect(!claimed.isEmpty && claimed.allSatisfy { $0 == new.file })
  }
}
