import Engine
import Synchronization

/// The memory that the threads of a node share.
final class AtomicMemoryBudget: MemoryBudget {
  private let pages: Atomic<Int>

  init(bytes: Int) { pages = Atomic(MemoryQuota.pages(bytes: bytes)) }

  var unclaimed: Int { pages.load(ordering: .relaxed) }

  func claim(_ count: Int) -> Int { pages.subtract(count, ordering: .relaxed).newValue }
}
