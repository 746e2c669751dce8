import Testing

@testable import Basics
@testable import Engine
@testable import Wire

private let smallPlan: BudgetPlan = BudgetPlan(memory: 0, CoreLayout(cores: 1))

private final class TestLedger: SharedLedger, @unchecked Sendable {
  var ledger: MemoryLedger = MemoryLedger(smallPlan)

  func update(_ body: (inout MemoryLedger) -> Void) { body(&ledger) }
}

extension CoreLedger {
  /// Requests a whole pool for a task, and waits if that fails.
  fileprivate mutating func claim(_ task: UInt32, _ pool: BufferPool = .pages) -> Bool {
    if request(smallPlan.pool, in: pool, for: .task(task)) { return takeGrant(in: pool, for: .task(task)) > 0 }
    wait(for: smallPlan.pool, in: pool, as: .task(task), now: 0, Limits())
    return false
  }
}

@Suite("Memory for buffers") struct MemoryLedgerTests {
  private let shared: TestLedger = TestLedger()

  @Test("the minimums of all accounts fit the bound, for every size and number of cores")
  func fit() {
    for cores in 1...256 {
      for layout in [CoreLayout(cores: cores), CoreLayout(cores: cores, shards: cores)] {
        var memory = cores * max(16, 2 * layout.shards) << 20
        while memory <= 256 << 30 {
          let plan = BudgetPlan(memory: memory, layout, hasJournal: true)
          #expect(plan.committed <= plan.bound)
          memory += memory / 4
        }
      }
    }
  }

  @Test("accounts that all take what they are offered stay within the bound", arguments: 1...30 as ClosedRange<UInt64>)
  func greedyAccounts(seed: UInt64) {
    var chance = Chance(seed: seed)
    let plan = BudgetPlan(memory: (128 << 20) << (seed % 7), CoreLayout(cores: 1 + Int(seed % 8)), hasJournal: true)
    shared.ledger = MemoryLedger(plan)
    for account: MemoryAccount in [.data, .metadata, .results] {
      shared.ledger.usage[account] = plan.minimum(of: account)
    }
    var cores = (0..<plan.layout.cores).map { CoreLedger(plan, core: $0, shared: shared) }
    for _ in 0..<1000 {
      let core = Int(chance.below(UInt64(cores.count)))
      var usage = cores[core].reported
      cores[core].report(usage)
      let account = MemoryAccount.allCases[Int(chance.below(UInt64(MemoryAccount.allCases.count)))]
      usage[account] = max(usage[account], cores[core].limits[account])
      let pool = BufferPool.allCases[chance.below(BufferPool.allCases.count)]
      if shared.ledger.reserve(1 << 20, in: pool, core: 0) { usage[.transit] += 1 << 20 }
      if shared.ledger.usage[.transit] < shared.ledger.transitLimit { usage[.transit] += 64 << 10 }
      cores[core].report(usage)
    }
    #expect(shared.ledger.usedBytes <= plan.bound && shared.ledger.usedBytes > plan.memory * 11 / 10)
  }

  @Test("histories shrink before requests wait, and each account keeps its minimum")
  func priorities() {
    let plan = BudgetPlan(memory: 1 << 30, CoreLayout(cores: 1))
    var ledger = MemoryLedger(plan)
    ledger.usage[.history] = 50 << 20
    ledger.adjust(.pages, by: 2 << 20)
    ledger.noteResident(MemoryPressure.criticalBytes(memory: plan.memory) - 20 << 20)
    #expect(ledger.limits(forCoreUsing: ledger.usage)[.history] < 50 << 20 && ledger.excess(of: .pages) < 0)
    ledger.noteResident(2 << 30)
    #expect(ledger.limits(forCoreUsing: ledger.usage)[.history] == plan.minimum(of: .history))
    #expect(ledger.excess(of: .pages) > 0 && ledger.excess(of: .batches) < 0)
  }

  @Test("the tallies of a small map among many take memory in proportion to its keys", arguments: [1, 80, 5000])
  func sparseTallies(keys: Int) {
    var (footprint, chance, model) = (1 << 20, Chance(seed: 1), [UInt32](repeating: 0, count: 1000))
    withUnsafeMutablePointer(to: &footprint) {
      let tallies = PartitionTallies(partitions: model.count, footprint: $0)
      defer { tallies.deallocate() }
      for _ in 0..<keys {
        let partition = Int(chance.below(1000))
        tallies[partition].keys += 1
        model[partition] += 1
      }
      #expect(model.indices.map { tallies[$0].keys } == model)
    }
    #expect(footprint - 1 << 20 <= 256 + 8 * min(keys, 1024))
  }

  @Test("cores take turns, and an unused grant is released")
  func turns() {
    var cores: [CoreLedger] = (0..<2).map { CoreLedger(smallPlan, core: $0, shared: shared) }
    let granted: [Bool] = [cores[0].claim(1), cores[1].claim(2), cores[1].claim(3), cores[0].claim(4)]
    #expect(granted == [true, false, false, false])
    cores[0].adjust(.pages, by: -smallPlan.pool)
    #expect(shared.ledger.readyCore(for: .pages) == 1)
    let owners: [CoreLedger.Owner?] = [0, 1, 1, 0, 0, 1, 1].map { cores[$0].takeNext(now: 1)?.owner }
    #expect(owners == [nil, .task(2), nil, .task(4), nil, .task(3), nil])
    #expect(shared.ledger.isEmpty && cores.allSatisfy { $0.deadline == .max })
  }

  @Test("a reservation returns what it holds, however it was resized or moved")
  func reservation() {
    var core = CoreLedger(smallPlan, shared: shared, bufferLimit: 1000)
    var reservation = Reservation()
    for pool: BufferPool in [.pages, .batches] {
      let granted =
        core.request(500, in: pool, for: .task(1)) && core.takeGrant(in: pool, for: .task(1), into: &reservation)
      #expect(granted)
    }
    core.shrink(&reservation, to: 100)
    let extended = core.extend(&reservation, in: .batches, to: 900, tolerance: 0)
    for bytes in [800, 300] { core.use(bytes, of: &reservation) }
    let block = [UInt8](repeating: 0, count: 200).withUnsafeBytes { $0.heapCopy() }
    let pin = core.adopt(block, in: reservation.pool)
    let granted = reservation.granted
    #expect(extended && granted == 900 && core.capacity == 500)
    for _ in 0..<2 { core.release(&reservation) }
    #expect(core.capacity == 800 && !shared.ledger.isEmpty)
    core.free(block, pin)
    #expect(core.capacity == 1000 && shared.ledger.isEmpty)
  }

  @Test("a brief request overtakes the long ones that are not overdue")
  func briefRequests() {
    var core = CoreLedger(smallPlan, shared: shared)
    for task: UInt32 in 1...4 {
      core.wait(for: 1, in: .batches, as: .task(task), isBrief: task > 2, now: task == 1 ? 0 : 8000, Limits())
    }
    let owners = (0..<4).map { _ in core.takeNext(now: 8000)?.owner }
    #expect(owners == [.task(1), .task(3), .task(4), .task(2)])
  }

  @Test("an explicit timeout ends a wait anywhere in the queue")
  func explicitTimeout() {
    var core = CoreLedger(smallPlan, shared: shared)
    let granted = [core.claim(1), core.claim(2), core.claim(3)]
    #expect(granted == [true, false, false])
    core.limitWait(of: .task(3), in: .pages, to: 100)
    let owners = [99, 100, 101].map { core.takeNext(now: $0)?.owner }
    #expect(owners == [nil, .task(3), nil])
  }

  @Test("a request that has waited too long is refused, and its core leaves the queue")
  func timeout() {
    var core: CoreLedger = CoreLedger(smallPlan, shared: shared)
    let granted: [Bool] = [core.claim(1), core.claim(2), core.claim(3, .bodies)]
    #expect(granted == [true, false, true])
    let late: [Bool?] = [core.takeNext(now: 14_999)?.isLate, core.takeNext(now: 15_000)?.isLate]
    #expect(late == [nil, true])
    for pool: BufferPool in [.pages, .bodies] { core.adjust(pool, by: -smallPlan.pool) }
    #expect(shared.ledger.isEmpty)
  }

  @Test("the reserve of a full cache is not lent to buffers")
  func reserve() {
    var ledger = MemoryLedger(BudgetPlan(memory: 256 << 20, CoreLayout(cores: 1)))
    ledger.usage[.data] = 256 << 20
    let full: Int = ledger.excess(of: .batches)
    ledger.usage[.data] = 216 << 20
    #expect(ledger.excess(of: .batches) == full)
    ledger.usage[.data] = 0
    #expect(ledger.excess(of: .batches) == full - 32 << 20)
  }

  @Test("bytes in transit hold up bodies, but reservations alone never reach their limit")
  func transit() {
    var ledger: MemoryLedger = MemoryLedger(smallPlan)
    ledger.noteResident(0)
    ledger.usage[.transit] = 3 * smallPlan.pool
    #expect(ledger.excess(of: .bodies) == 0 && ledger.excess(of: .pages) < 0 && ledger.shortage.isHeapShort)
    ledger.adjust(.batches, by: 3 * smallPlan.pool)
    #expect(ledger.excess(of: .bodies) < 0 && !ledger.shortage.isHeapShort)
  }

  @Test("binary connections share a window, in operations of their own size")
  func windows() {
    var windows: FrameWindows = FrameWindows()
    let limit = 100_000
    var (large, small) = (FrameWindow(), FrameWindow())
    var count: Int = 0
    while !windows.isFull(large, limit: limit) {
      windows.begin(&large, valueBytes: 9744)
      count += 1
    }
    #expect(count == 10)
    for _ in 0..<200 {
      windows.begin(&small, valueBytes: 0)
      windows.end(&small, resultBytes: 244)
    }
    windows.begin(&small, valueBytes: 0)
    #expect(windows.fits(99, in: small, limit: limit) && !windows.fits(100, in: small, limit: limit))
    windows.close(large)
    #expect(windows.fits(199, in: small, limit: limit))
  }

  @Test("pipelines resume in order, even if the responses before them never come")
  func pipelines() {
    var connections: Connections = Connections(capacity: 21)
    let hog = connections.occupy(ConnectionID(index: 20, generation: 1), now: 0)
    while !connections.isShortOfChunks { _ = connections.openGap(hog) }
    for index: UInt32 in 0..<20 {
      let connection = connections.occupy(ConnectionID(index: index, generation: 1), now: 0)
      _ = connections.openGap(connection)
      connections.resumeOrQueue(connection)
    }
    for count: UInt32 in [8, 16, 20] {
      let now: UInt64 = connections.queueDeadline
      while connections.resumeNextPipeline(now: now) {}
      let resumed: [UInt32] = connections.blocked
      #expect(resumed == Array(0..<count))
    }
    let deadline: UInt64 = connections.queueDeadline
    #expect(deadline == .max)
  }
}
