import Basics
import Engine
import Reactor
import Synchronization

/// The `MemoryLedger` that the node's threads share.
final class LockedLedger: SharedLedger {
  private let ledger: Mutex<MemoryLedger>
  private let wakers: [Waker]

  init(_ plan: BudgetPlan, wakers: [Waker]) {
    ledger = Mutex(MemoryLedger(plan))
    self.wakers = wakers
  }

  func update(_ body: (inout MemoryLedger) -> Void) {
    let ready: [Int] = ledger.withLock { ledger in
      body(&ledger)
      return BufferPool.allCases.compactMap { ledger.readyCore(for: $0) }
    }
    for core in ready { wakers[core].wake() }
  }
}
