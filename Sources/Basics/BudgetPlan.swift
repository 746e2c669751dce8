import Wire

/// A use of memory. Every core reports how much it holds in each account.
package enum MemoryAccount: Int, CaseIterable, Sendable {
  /// The resident pages of the stores, including the overdraft and values that are being received.
  case data
  /// What the stores keep on the heap about their pages, maps and logs.
  case metadata
  /// The saved results of writes with an idempotency key.
  case results
  /// Bodies, large responses, jobs and queued operations.
  case transit
  /// The chunks of small and pending responses.
  case output
  /// The pages that carry replies of frames, replication and coalesced responses.
  case pages
  /// Requests and results on their way between cores.
  case mail
  /// Requests that were received but not parsed.
  case input
  /// The state of connections, pending operations, long polls and watchers.
  case clients
  /// Events that are retained for watchers.
  case history
  /// Copies of cached values that another node owns.
  case cachedCopies

  /// Whether its contents can be discarded. Such an account shrinks before any request has to wait.
  package var isDiscardable: Bool { self == .history || self == .cachedCopies }
}

/// Divides a node's memory bound among the accounts. All sizes are in bytes.
///
/// Each account has a minimum that it always gets, and the minimums fit into the bound. An account may grow up to its
/// maximum while the others leave memory unused.
package struct BudgetPlan: Sendable {
  /// `--memory`.
  package let memory: Int
  package let layout: CoreLayout
  private let hasJournal: Bool

  package init(memory: Int, _ layout: CoreLayout, hasJournal: Bool = false) {
    (self.memory, self.layout, self.hasJournal) = (memory, layout, hasJournal)
  }

  /// The most resident memory that the manual promises.
  package var bound: Int { memory + memory * 15 / 100 + 64 << 20 }

  /// The fixed buffers and all minimums. It exceeds `bound` only if very many shards have too little for their mail.
  package var committed: Int {
    let extraMail: Int = max(0, mailBytes * mailboxCount - memory / 128)
    return MemoryAccount.allCases.reduce(fixedBytes + extraMail) { $0 + minimum(of: $1) }
  }

  /// What an account gets whatever the others use.
  package func minimum(of account: MemoryAccount) -> Int {
    switch account {
    case .data: memory + Self.overdraft(share: memory, partitions: partitionCount)
    case .metadata: memory / 80
    case .results: Self.resultAllowance(share: memory, partitions: partitionCount)
    case .transit: 8 * Self.minimumPool
    case .clients: 6 << 20 + memory / 256
    case .output, .pages, .mail, .input, .history, .cachedCopies: 1 << 20
    }
  }

  /// The most that one core may use of an account. Nil if the account is not divided among the cores.
  package func maximumPerCore(of account: MemoryAccount) -> Int? {
    switch account {
    case .output, .pages, .mail: pool / layout.cores
    case .input: pool / layout.cores / 2
    case .history: memory / 16 / layout.shards + 512 << 10
    case .cachedCopies: pool / layout.shards
    case .data, .metadata, .results, .transit, .clients: nil
    }
  }

  /// The minimum of one kind of large buffer, and its maximum in a full node.
  package static var minimumPool: Int { 1 << 20 }
  package var pool: Int { 6 << 20 + memory / 64 }

  // MARK: Beyond a store's share of `memory`

  /// For writes that add no data.
  package static func overdraft(share: Int, partitions: Int) -> Int { min(share / 8, share / 16 + 4096 * partitions) }

  /// For saved results. Further results count as data.
  package static func resultAllowance(share: Int, partitions: Int) -> Int {
    Limits.resultBytesPerPartition &* partitions &+ share / 64
  }

  /// For the descriptors of logs and maps; see `Store.balanceDescriptors`.
  package static func descriptorAllowance(share: Int, partitions: Int) -> Int { (16 << 10) * partitions + share / 32 }

  /// For the values that cores without partitions receive. A shard makes room only when a whole value has arrived.
  package func stagingAllowance(largestValue: Int) -> Int {
    max(memory / 10, min(memory / 2, largestValue + largestValue / 8))
  }

  // MARK: Fixed buffers

  /// The program, the free blocks of its heap, and the buffers that are sized once.
  package var fixedBytes: Int {
    let program: Int = 20 << 20 + layout.cores * (384 << 10)
    return program + memory / 128 + receiveBytes * layout.cores + (hasJournal ? Self.journalQueue(memory: memory) : 0)
  }

  /// The entries that may wait for the disk.
  package static func journalQueue(memory: Int) -> Int { min(max(memory / 64, 4 << 20), 64 << 20) }

  /// The part of a mailbox that is in regular use, and what an empty outbox keeps.
  package var mailBytes: Int { max(8 << 10, memory / 128 / mailboxCount) }
  /// Nearly all mail is to or from a shard.
  private var mailboxCount: Int { 2 * layout.shards * layout.cores }
  /// A loop's full-sized receive buffers.
  package var receiveBytes: Int { (1 << 20 + memory / 128) / layout.cores }
  /// Heap blocks from this size on go back to the kernel when they are freed. A thread retains twice as much.
  package var largeBlockBytes: Int { min(2 << 20, max(128 << 10, memory / 128 / layout.cores)) }
}
