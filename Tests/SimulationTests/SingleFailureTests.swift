import Testing

@testable import ControlPlane
@testable import Journal
@testable import Simulator
@testable import Topology

/// One node of a cluster with data directories crashes, and further restarts follow.
@Suite struct SingleFailureTests {
  @Test("a write that only a silent node still has survives", arguments: [UInt64](1...4))
  func promises(seed: UInt64) {
    let report = World.run(.singleFailure(seed))
    #expect(report.violation == nil && report.convergence != nil)
  }

  @Test(
    "a stop of all nodes does not wait for a crashed process whose successor is active", arguments: [(3, 3), (5, 2)])
  func stopAfterCrash(size: Int, copies: UInt8) {
    var options = SimulationOptions.singleFailure(1)
    (options.hosts, options.settings, options.node.snapshotInterval) = (size + 1, .init(), 60_000)
    options.settings.copies = .init(copies)
    var world = World(options, pool: MemoryPool(), trace: false)
    for host in world.hosts.indices {
      (world.hosts[host].incarnation, world.hosts[host].disk, world.hosts[host].expect) = (1, SimulatedDisk(), size)
    }
    world.startCluster(withDiskFault: false)
    world.writeKeys(milliseconds: 3000)
    let victim = (world.leader! + 1) % size
    world.crash(victim)
    world.start(victim)
    let isReplaced = world.wait(seconds: 5) { world in
      let states = world.hosts[world.leader!].control!.topology!.members.compactMap { $0?.state }
      return states.contains(.down) && states.count { $0 == .active } == size
    }
    #expect(isReplaced)
    for host in world.members { world.signal(host) }
    #expect(world.wait(seconds: 15) { $0.hosts.allSatisfy { !$0.isUp } })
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
