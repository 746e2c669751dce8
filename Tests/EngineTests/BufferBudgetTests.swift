import Testing

@testable import Basics
@testable import Engine

private final class TestLedger: SharedBufferLedger, @unchecked Sendable {
  var ledger: BufferLedger = BufferLedger(memory: 0)

  func update(_ body: (inout BufferLedger) -> Void) { body(&ledger) }
}

extension BufferBudget {
  /// Requests a whole pool for a task, and waits if that fails.
  fileprivate mutating func claim(_ task: UInt32, _ pool: BufferPool = .pages) -> Bool {
    if request(Limits.bufferBytes, in: pool, for: .task(task)) { return takeGrant(in: pool, for: .task(task)) > 0 }
    wait(for: Limits.bufferBytes, in: pool, as: .task(task), now: 0, Limits())
    return false
  }
}

@Suite("Memory for buffers") struct BufferBudgetTests {
  private let shared: TestLedger = TestLedger()

  @Test("cores take turns, and an unused grant is released")
  func turns() {
    var cores: [BufferBudget] = (0..<2).map { BufferBudget(core: $0, shared: shared) }
    let granted: [Bool] = [cores[0].claim(1), cores[1].claim(2), cores[1].claim(3), cores[0].claim(4)]
    #expect(granted == [true, false, false, false])
    cores[0].adjust(.pages, by: -Limits.bufferBytes)
    #expect(shared.ledger.readyCore(for: .pages) == 1)
    let owners: [BufferBudget.Owner?] = [0, 1, 1, 0, 0, 1, 1].map { cores[$0].takeNext(now: 1)?.owner }
    #expect(owners == [nil, .task(2), nil, .task(4), nil, .task(3), nil])
    #expect(shared.ledger.isEmpty && cores.allSatisfy { $0.deadline == .max })
  }

  @Test("a request that has waited too long is refused, and its core leaves the queue")
  func timeout() {
    var core: BufferBudget = BufferBudget(shared: shared)
    let granted: [Bool] = [core.claim(1), core.claim(2), core.claim(3, .bodies)]
    #expect(granted == [true, false, true])
    let late: [Bool?] = [core.takeNext(now: 14_999)?.isLate, core.takeNext(now: 15_000)?.isLate]
    #expect(late == [nil, true])
    for pool: BufferPool in [.pages, .bodies] { core.adjust(pool, by: -Limits.bufferBytes) }
    #expect(shared.ledger.isEmpty)
  }

  @Test("the reserve of a full cache is not lent to buffers")
  func reserve() {
    var ledger: BufferLedger = BufferLedger(memory: 256 << 20)
    let full: Int = ledger.excess(of: .batches)
    ledger.freeBytes = 40 << 20
    #expect(ledger.excess(of: .batches) == full)
    ledger.freeBytes = 256 << 20
    #expect(ledger.excess(of: .batches) == full - 32 << 20)
  }

  @Test("bytes in transit hold up bodies, but reservations alone never reach their limit")
  func transit() {
    var ledger: BufferLedger = BufferLedger(memory: 0)
    ledger.heldBytes = 3 * Limits.bufferBytes
    #expect(ledger.excess(of: .bodies) == 0 && ledger.excess(of: .pages) < 0 && ledger.shortage.isHeapShort)
    ledger.adjust(.batches, by: 4 * Limits.bufferBytes)
    #expect(ledger.excess(of: .bodies) < 0 && !ledger.shortage.isHeapShort)
  }

  @Test("binary connections share a window, in operations of their own size")
  func windows() {
    var windows: FrameWindows = FrameWindows(limit: 100_000)
    var (large, small) = (FrameWindow(), FrameWindow())
    var count: Int = 0
    while !windows.isFull(large) {
      windows.begin(&large, valueBytes: 9744)
      count += 1
    }
    #expect(count == 10)
    for _ in 0..<200 {
      windows.begin(&small, valueBytes: 0)
      windows.end(&small, resultBytes: 244)
    }
    windows.begin(&small, valueBytes: 0)
    #expect(windows.fits(99, in: small) && !windows.fits(100, in: small))
    windows.close(large)
    #expect(windows.fits(199, in: small))
  }

  @Test("pipelines resume in order, even if the responses before them never come")
  func pipelines() {
    var connections: Connections = Connections(capacity: 20)
    connections.pipelines = PipelineQueue(chunkLimit: 0)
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
