import Testing

@testable import ControlPlane
@testable import Journal
@testable import Simulator
@testable import Topology

/// One node of a cluster with data directories crashes, and further restarts follow.
@Suite struct SingleFailureTests {
  @Test("a write that only a silent node still has survives", arguments: [UInt64]([1, 2, 3, 46]))
  func promises(seed: UInt64) {
    let report = World.run(.singleFailure(seed))
    #expect(report.violation == nil && report.convergence != nil)
  }

  /// A world with empty data directories and default settings, in which no node runs yet.
  private func world(hosts: Int, expecting size: Int, copies: UInt8) -> World {
    var options = SimulationOptions.singleFailure(1)
    (options.hosts, options.settings, options.node.snapshotInterval) = (hosts + 1, .init(), 60_000)
    options.settings.copies = .init(copies)
    var world = World(options, pool: MemoryPool(), trace: false)
    for host in world.hosts.indices {
      (world.hosts[host].incarnation, world.hosts[host].disk, world.hosts[host].expect) = (1, SimulatedDisk(), size)
    }
    return world
  }

  // After 700 ms the successor is a member, and starts to leave before the crashed process is marked as down.
  @Test(
    "a stop of all nodes does not wait for a crashed process that has a successor",
    arguments: [(3, 3), (5, 2)], [UInt64]([700, 1000]))
  func stopAfterCrash(cluster: (size: Int, copies: UInt8), delay: UInt64) {
    var world = world(hosts: cluster.size, expecting: cluster.size, copies: cluster.copies)
    world.startCluster(withDiskFault: false)
    world.writeKeys(milliseconds: 3000)
    let victim = (world.leader! + 1) % cluster.size
    world.crash(victim)
    world.start(victim)
    world.advance(delay)
    for host in world.members { world.signal(host) }
    #expect(world.wait(seconds: 6) { $0.hosts.allSatisfy { !$0.isUp } })
  }

  /// How a cluster on copied data directories meets the running original.
  enum Encounter: CaseIterable {
    /// The original has no leader when the two first hear each other.
    case duringElection
    /// The copy has no writes, so it dissolves and its nodes wait.
    case withWaitingNodes
    /// One directory was not copied, so the copy takes its node for a leftover.
    case withPartialCopy
  }

  @Test("nodes on copied data directories do not harm the original when it is split", arguments: Encounter.allCases)
  func copiedCluster(encounter: Encounter) {
    var world = world(hosts: 6, expecting: 3, copies: 3)
    let (originals, copies) = (0..<3, encounter == .withPartialCopy ? 3..<5 : 3..<6)
    for host in originals { world.start(host) }
    #expect(world.wait(seconds: 30) { originals.allSatisfy($0.isReady) })
    #expect(world.call(0, "PUT", "/shared", body: []) == 201)
    world.advance(3000)
    let processes = originals.map { world.hosts[$0].control?.id }
    let cut = world.network.begin(originals.flatMap { one in copies.flatMap { [(one, $0), ($0, one)] } }, .all)
    for (original, copy) in zip(originals, copies) {
      world.hosts[copy].disk = world.hosts[original].disk!.clone()
      world.start(copy)
    }
    #expect(world.wait(seconds: 60) { copies.allSatisfy($0.isReady) })
    if encounter != .withWaitingNodes { #expect(world.call(3, "PUT", "/shared", body: []) == 200) }
    #expect(world.call(0, "PUT", "/original", body: []) == 201)
    world.network.end(cut)
    if encounter != .duringElection { world.advance(15_000) }

    let split = world.network.begin(originals.flatMap { one in originals.map { (one, $0) } }, .all)
    world.advance(8000)
    world.network.end(split)
    world.advance(5000)
    #expect(originals.map { world.hosts[$0].control?.id } == processes)
    for host in originals { #expect(world.call(host, "PUT", "/original", body: []) == 200) }
  }

  #if DEBUG
    @Test("a seal on the copies of a crashed predecessor is found")
    func plantedSeal() {
      expectCaught("sealsInheritedCopies", by: [.keepsConfirmedWrites], seeds: 1..<200) { seed in
        var options = SimulationOptions.singleFailure(seed)
        options.node.bug = .sealsInheritedCopies
        return options
      }
    }

    @Test("two crashes of one node that count as two failed nodes are found")
    func plantedCount() {
      expectCaught("countsRepeatedCrashes", by: [.keepsConfirmedWrites], seeds: 1..<200) { seed in
        var options = SimulationOptions.singleFailure(seed)
        options.settings.mutation = .countsRepeatedCrashes
        return options
      }
    }
  #endif
}
