import ControlPlane
import Testing
import Wire

import struct Engine.Core

@testable import enum Engine.ReplicationMutation
@testable import Simulator
@testable import enum Topology.Mutation

@Suite struct MixedModeTests {
  /// The invariants for which `plantedViolation` breaks a cluster behind the back of the fault ledger.
  static let catchers: [Violation.Invariant] = [
    .keepsConfirmedWrites, .keepsSyncedWrites, .readyNodesHaveData, .readyNodesServe, .recoversUnaided,
    .recoversFromMassCrash, .recoversWithOperator, .staysReady,
  ]

  static let otherCatchers: [Violation.Invariant] = [
    .returnsMemory, .completeListings, .deliversMessages, .oneWorkerAtATime, .mutualExclusion, .appliesOnce,
    .freesDeletedData, .ignoresLateDeletions,
  ]

  @Test(
    "planted bugs in groups and locks are caught",
    arguments: [
      (nil, nil), (.forgetsDeliveries, .deliversMessages), (.deliversHeldMessages, .oneWorkerAtATime),
      (.grantsHeldLocks, .mutualExclusion),
    ] as [(ReplicationMutation?, Violation.Invariant?)])
  func queues(_ mutation: ReplicationMutation?, _ invariant: Violation.Invariant?) {
    var (world, run): (World, MixedRun) = cluster([.queues], mutation)
    world.advance(20_000)
    world.drainQueue(run)
    #expect(world.checker.violation?.invariant == invariant)
    #expect(mutation != nil || run.queues.acknowledgedAt.count > 10)
  }

  @Test(
    "planted bugs in retries and deltas are caught",
    arguments: [(nil, nil), (.ignoresSessionFloors, .appliesOnce), (.appliesToWrongBase, .answersMakeSense)]
      as [(ReplicationMutation?, Violation.Invariant?)])
  func retries(_ mutation: ReplicationMutation?, _ invariant: Violation.Invariant?) {
    var (world, run): (World, MixedRun) = cluster([.retries], mutation)
    world.advance(20_000)
    #expect(world.checker.violation?.invariant == invariant)
    #expect(mutation != nil || run.retries.confirmed.count > 10 && run.retries.lateDuplicates > 5)
  }

  @Test("a late duplicate of a deletion that is applied again is caught", arguments: [false, true])
  func lateDeletion(isPlanted: Bool) {
    var (world, run): (World, MixedRun) = cluster([.deletions], isPlanted ? .ignoresSessionFloors : nil)
    world.advance(10_000)
    #expect(world.checker.violation?.invariant == (isPlanted ? .ignoresLateDeletions : nil))
    #expect(isPlanted || run.deletions.round > 3 && run.deletions.duplicates > 5)
  }

  @Test("a listing that lacks a confirmed key is caught")
  func incompleteListing() {
    var (world, run): (World, MixedRun) = cluster()
    world.sendListings(to: 0, run)
    world.advance(1000)
    #expect(world.checker.violation == nil)
    run.audit.confirmed += (0..<20).map { Audit.Write(key: "w-never-\($0)", isSynced: false, node: "", time: 0) }
    world.sendListings(to: 0, run)
    world.advance(1000)
    #expect(world.checker.violation?.invariant == .completeListings)
  }

  /// Three ready nodes with some confirmed keys.
  private func cluster(_ features: Set<Feature> = [], _ mutation: ReplicationMutation? = nil) -> (World, MixedRun) {
    var options: SimulationOptions = .mixed(1, with: features, without: Set(Feature.allCases).subtracting(features))
    (options.hosts, options.latecomers) = (3, Deployment.addresses - 3)
    options.replicationMutation = mutation
    var world: World = World(options, pool: MemoryPool(), trace: false)
    let run: MixedRun = world.mixed!
    world.startMixed(run)
    return (world, run)
  }

  @Test("a reservation that is never returned is caught")
  func leakedReservation() {
    var (world, _): (World, MixedRun) = cluster()
    world.workload.isOver = true
    world.expectReturnedMemory()
    #expect(world.checker.violation == nil)
    world.hosts[0].machine!.cores[0].connections.memory.adjust(.pages, by: 1)
    world.expectReturnedMemory()
    #expect(world.checker.violation?.invariant == .returnsMemory)
  }

  @Test("a copy that never learns of a commit is caught", arguments: [false, true])
  func withheldCommits(isPlanted: Bool) {
    var (world, _): (World, MixedRun) = cluster([], isPlanted ? .withholdsCommits : nil)
    world.workload.isOver = true
    world.expectCommittedCopies()
    #expect(world.checker.violation?.invariant == (isPlanted ? .freesDeletedData : nil))
  }

  @Test("a crash within the promise passes the audit, and a second one is not injected")
  func singleCrash() {
    var (world, run): (World, MixedRun) = cluster()
    let injected: [Bool] = (0..<2).map { world.injectCrash($0, losesMachine: true, run) }
    world.settle(run)
    world.auditReadyNodes(run)
    #expect(injected == [true, false] && world.checker.violation == nil)
    #expect(run.deployment.desired == [1, 2, 3] && run.ledger.toleratesCrash && run.audit.confirmed.count > 5)
  }

  @Test("the checker finds what the injected faults do not explain", arguments: catchers)
  func plantedViolation(_ invariant: Violation.Invariant) {
    var (world, run): (World, MixedRun) = cluster()
    if [.keepsSyncedWrites, .recoversFromMassCrash, .recoversWithOperator].contains(invariant) {
      for _ in 0..<2 { run.ledger.recordCrash(staying: 3, now: world.now) }
    }
    switch invariant {
    case .keepsConfirmedWrites, .keepsSyncedWrites:
      run.audit.confirmed.append(Audit.Write(key: "unwritten", isSynced: true, node: "n0.1", time: 0))
      world.auditReadyNodes(run)
    case .readyNodesHaveData:
      run.deployment.processes[0]!.mayBeRival = true
      run.deployment.processes[0]!.hasOrigin = false
      world.intervene(run)
    case .readyNodesServe:
      world.hosts[0].stuckCore = 0
      world.auditReadyNodes(run)
    default:
      if invariant == .recoversWithOperator { run.ledger.recordRemoval(wasOrderly: false, now: world.now) }
      world.hosts[0].stuckCore = 0
      if invariant == .staysReady { world.expectStability(run) } else { world.settle(run) }
    }
    #expect(world.checker.violation?.invariant == invariant)
  }

  @Test("restarts in turn beside a crashed member keep the data, even before a leaver would yield")
  func restartsInTurn() {
    var (world, run): (World, MixedRun) = cluster()
    world.injectCrash(0, losesMachine: false, run)
    run.deployment.startAt[0] = world.now + 25 * World.second
    for host in 1...2 {
      world.advance(3000)
      world.terminate(host, run)
    }
    let hasExited: Bool = world.wait(seconds: 40) { _ in run.deployment.exits > 0 }
    for host in 1...2 { run.deployment.startAt[host] = world.now + World.second }
    world.settle(run)
    world.auditReadyNodes(run)
    #expect(hasExited && world.checker.violation == nil && run.checksOrigin)
  }

  @Test("kvd recover on a node that is only cut off does not harm the majority", arguments: [0, 400, 1000, 8000])
  func mistakenRecovery(millisecondsUntilHealed: UInt64) {
    var world: World = cluster().0
    (world.workload.isOver, world.checker.allowsSplit) = (true, true)
    let ids = (0..<3).map { world.hosts[$0].control!.id }
    let cut: Int = world.network.begin([(0, 1), (1, 0), (0, 2), (2, 0)])
    world.advance(5000)
    for id in ids[1...] { world.hosts[0].control!.giveUp(id, now: world.hosts[0].clock(world.now)) }
    let leadsAlone: Bool = world.wait(seconds: 10) { $0.hosts[0].control?.leader == ids[0] }
    world.advance(millisecondsUntilHealed)
    #expect(leadsAlone && (millisecondsUntilHealed < 8000 || world.isReady(0)))
    world.network.end(cut)
    world.advance(12_000)
    #expect((0..<3).map { world.hosts[$0].control?.id } == ids && (0..<3).map(world.isReady) == [false, true, true])
  }

  @Test("a loss that the cluster itself declares is still a violation")
  func declaredLoss() {
    var (world, run): (World, MixedRun) = cluster()
    for host in 0..<3 {
      world.stop(host)
      world.noteEnd(of: host, wasOrderly: false, run)
    }
    world.settle(run)
    #expect(world.checker.violation != nil)
  }

  #if DEBUG
    @Test("without the write floor, a crash during a rolling restart is found")
    func plantedBug() {
      let features: Set<Feature> = [.rollingRestart, .isolation, .crashes]
      expectCaught("lowersFactorToOne, mixed", by: [.keepsConfirmedWrites, .noLoneMajority], seeds: 1..<60) { seed in
        var options: SimulationOptions = .mixed(
          seed, with: features, without: Set(Feature.allCases).subtracting(features))
        options.settings.mutation = Mutation.lowersFactorToOne
        return options
      }
    }
  #endif

  @Test("a stopped monotonic clock misses the pause")
  func stoppedClock() {
    var (world, _): (World, MixedRun) = cluster()
    let before: UInt64 = world.hosts[0].clock(world.now)
    world.suspend(0, for: 2 * World.second, stopsClock: true)
    world.advance(2000)
    #expect(world.hosts[0].clock(world.now) == before)
  }

  @Test("a slow clock never runs backwards")
  func slowClock() { #expect(World.clock(0, -9000, 999_999) <= World.clock(0, -9000, 1_000_000)) }

  @Test("datagrams that wait for ARP fill the send buffer until the resolution fails")
  func sendBuffer() {
    var buffer: SendBuffer = SendBuffer()
    for count in 0..<256 { buffer.hold(100, for: count % 4, now: 0) }
    let capacities: [Bool] = [1, SendBuffer.resolutionTime].map { buffer.hasCapacity(now: $0) }
    #expect(capacities == [false, true])
  }

  @Test("a seed gives the same run each time")
  func determinism() {
    let traces: [[String]] = (0..<2).map { _ in World.run(.mixed(1, with: [.pipelining]), trace: true).trace }
    #expect(traces[0] == traces[1] && !traces[0].isEmpty)
  }

  @Test("every feature is on in some seeds and off in others")
  func swarm() {
    let seeds: [SimulationOptions] = (0..<200).map { .mixed($0) }
    for feature in Feature.allCases { #expect(Set(seeds.map { $0.has(feature) }).count == 2, "\(feature)") }
  }
}

@Suite struct PipelineOrderTests {
  static let catchers: [Violation.Invariant] = [.httpOrder, .binaryOrder, .binaryReadsFollowWrites]

  private func check(_ results: [(Int, String)], usesFrames: Bool) -> Violation.Invariant? {
    let responses: [Session.Response] = results.map { Session.Response(status: $0, body: Array($1.utf8)) }
    return Pipeline(keys: ["k"], usesFrames: usesFrames).violation(in: responses)?.invariant
  }

  @Test("each kind of reordering has its class", arguments: [false, true])
  func reordering(usesFrames: Bool) {
    let (read, write): (Violation.Invariant, Violation.Invariant) =
      usesFrames ? (.binaryReadsFollowWrites, .binaryOrder) : (.httpOrder, .httpOrder)
    #expect(check([(201, ""), (200, "1"), (200, ""), (200, "2")], usesFrames: usesFrames) == nil)
    #expect(check([(504, ""), (404, ""), (201, ""), (200, "1")], usesFrames: usesFrames) == nil)
    #expect(check([(201, ""), (404, ""), (200, ""), (200, "2")], usesFrames: usesFrames) == read)
    #expect(check([(201, ""), (200, "1"), (200, ""), (200, "1")], usesFrames: usesFrames) == read)
    #expect(check([(201, ""), (200, "2"), (200, ""), (200, "2")], usesFrames: usesFrames) == write)
    #expect(check([(200, ""), (200, "1"), (201, ""), (200, "2")], usesFrames: usesFrames) == write)
  }
}
