import Engine
import Reactor
import Synchronization

/// The `BufferLedger` of a node with several cores.
final class LockedBufferLedger: SharedBufferLedger {
  private let ledger: Mutex<BufferLedger>
  private let data: any MemoryBudget
  private let wakers: [Waker]

  init(memory: Int, data: any MemoryBudget, wakers: [Waker]) {
    ledger = Mutex(BufferLedger(memory: memory))
    self.data = data
    self.wakers = wakers
  }

  func update(_ body: (inout BufferLedger) -> Void) {
    let ready: [Int] = ledger.withLock { ledger in
      ledger.freeBytes = MemoryQuota.bytes(pages: data.unclaimed)
      body(&ledger)
      return BufferPool.allCases.compactMap { ledger.readyCore(for: $0) }
    }
    for core in ready { wakers[core].wake() }
  }
}
