import Basics
import Engine

/// The memory reservation of one process. Its pages cost nothing until they are touched.
final class MemoryBlock {
  let count: Int
  let base: UnsafeMutableRawPointer

  init(count: Int) { (self.count, base) = (count, .allocate(byteCount: count, alignment: 4096)) }
  deinit { base.deallocate() }
}

/// Reuses the reservations of processes that have ended, which saves page faults.
package final class MemoryPool {
  private var free: [Int: [MemoryBlock]] = [:]

  package init() {}

  func take(_ count: Int) -> MemoryBlock { free[count]?.popLast() ?? MemoryBlock(count: count) }
  func give(_ block: MemoryBlock) { free[block.count, default: []].append(block) }
}

/// The server's `AtomicMemoryBudget`, for cores that share one thread.
final class SimulatedBudget: MemoryBudget, @unchecked Sendable {
  private(set) var unclaimed: Int

  init(bytes: Int) { unclaimed = MemoryQuota.pages(bytes: bytes) }

  func claim(_ pages: Int) -> Int {
    unclaimed -= pages
    return unclaimed
  }
}

/// The server's `LockedLedger`, for cores that share one thread.
final class SimulatedLedger: SharedLedger, @unchecked Sendable {
  private var ledger: MemoryLedger
  private var readyCores: [Int] = []

  init(_ plan: BudgetPlan) { ledger = MemoryLedger(plan) }

  func update(_ body: (inout MemoryLedger) -> Void) {
    body(&ledger)
    readyCores += BufferPool.allCases.compactMap { ledger.readyCore(for: $0) }
  }

  /// Returns the next core that has to be woken.
  func takeReadyCore() -> Int? { readyCores.popLast() }
}
