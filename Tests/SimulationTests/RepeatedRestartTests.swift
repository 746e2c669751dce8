import KVClientCore
import Testing

@testable import ControlPlane
@testable import Journal
@testable import Simulator
@testable import Topology
@testable import Wire

/// The owner of a key crashes before its journal has the last write, and the only other holder is paused. The owner's
/// node then restarts twice.
@Suite struct RepeatedRestartTests {
  /// How the second process on the owner's directory ends.
  enum End: CaseIterable { case stop, eviction, crash }

  /// Returns the value of the key once all nodes are back.
  private func value(after end: End, plant: (inout SimulationOptions) -> Void = { _ in }) throws -> String {
    var options = SimulationOptions.calmWhole(hosts: 6, seconds: 100_000, clients: 0, seed: 1)
    (options.restartsCluster, options.mayLoseMajority, options.settings) = (true, true, .init())
    (options.hasJournals, options.node.snapshotInterval, options.settings.copies) = (true, nil, 2)
    options.settings.evictAfter = 3 * World.second
    plant(&options)
    var world = World(options, pool: MemoryPool(), trace: false)
    for host in world.hosts.indices {
      (world.hosts[host].incarnation, world.hosts[host].disk, world.hosts[host].expect) = (1, SimulatedDisk(), 5)
    }
    world.startCluster(withDiskFault: false)
    let tag = try #require(world.request(0, "PUT", "/key", body: Array("old".utf8))?["etag"])
    let partition = try #require(Int(tag.dropFirst().prefix { $0 != "-" }))
    world.advance(3000)
    let topology = try #require(world.hosts[0].control?.topology)
    let entry = topology.partitions[partition]
    func host(_ slot: MemberSlot?) -> Int? {
      world.members.first { world.hosts[$0].control?.id == topology.members[Int(slot!)]?.id }
    }
    let owner = try #require(host(entry.owner))
    let replica = try #require(host(entry.synced.first { $0 != entry.owner }))
    let other = try #require(world.members.first { $0 != owner && $0 != replica })

    #expect(world.call(owner, "PUT", "/key", body: Array("new".utf8)) == 200)
    world.crash(owner)
    let resumption = world.now + 30 * World.second
    world.hosts[replica].pausedUntil = resumption
    world.start(owner)
    world.advance(5000)
    let second = world.hosts[owner].control?.id
    switch end {
    case .stop: world.signal(owner)
    case .eviction: world.hosts[owner].pausedUntil = world.now + 10 * World.second
    case .crash: world.crash(owner)
    }
    #expect(world.wait(seconds: 20) { $0.hosts[owner].control?.id != second })
    if end != .eviction { world.start(owner) }
    #expect(world.now + 10 * World.second < resumption)

    var response: HTTPResponse?
    _ = world.wait(seconds: 90) { world in
      world.advance(500)
      response = world.request(other, "GET", "/key?read=linearizable&timeout=300ms")
      return response?.status ?? 500 < 500
    }
    #expect(world.checker.violation == nil)
    return String(decoding: try #require(response).body, as: UTF8.self)
  }

  @Test("the partition waits for the paused holder, and keeps the write", arguments: End.allCases)
  func keepsWrite(end: End) throws {
    #expect(try value(after: end) == "new")
  }

  #if DEBUG
    @Test("a seal on inherited copies loses the write", arguments: [End.stop, .eviction])
    func plantedSeal(end: End) throws {
      #expect(try value(after: end) { $0.node.bug = .sealsInheritedCopies } == "old")
    }

    @Test("counting both crashes loses the write")
    func plantedCount() throws {
      #expect(try value(after: .crash) { $0.settings.mutation = .countsRepeatedCrashes } == "old")
    }
  #endif
}
