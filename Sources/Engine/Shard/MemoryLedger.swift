import Basics

/// A kind of large buffer outside the store. Each has its own limit, so a request that holds one kind can wait for
/// another without deadlock.
package enum BufferPool: Int, CaseIterable, Sendable {
  /// Request bodies that are being received, except those of batches.
  case bodies
  /// Batches in progress, and their unsent responses.
  case batches
  /// Pages of listings and logs, and batches that are much larger than estimated.
  case pages
  /// Large frames that are being received. They do not queue behind bodies, which may be much longer.
  case frames
  /// The bodies of batches. They are kept while their batches wait, which must not hold up other uploads.
  case batchBodies

  /// Whether it holds requests that clients are still sending.
  var holdsUploads: Bool { self != .batches && self != .pages }
}

/// Which buffers of stalled clients a node needs back.
struct BufferShortage {
  /// Bytes in transit are near their limit.
  var isHeapShort: Bool
  /// Removed values that are still being sent take much of a full store.
  var isStoreShort: Bool
  /// Bodies or frames wait for their pool.
  var areUploadsWaiting: Bool
}

/// Bytes by account.
package struct MemoryUsage: Sendable {
  private var bytes: InlineArray<11, Int> = InlineArray(repeating: 0)
  /// Of the data, removed values that are still being sent.
  var pinned: Int = 0
  /// In a replicated cache, the values that have been received and that their owners have yet to execute.
  var unstored: Int = 0

  /// The bytes of one account.
  package subscript(account: MemoryAccount) -> Int {
    get { bytes[account.rawValue] }
    set { bytes[account.rawValue] = newValue }
  }

  var total: Int { bytes.indices.reduce(0) { $0 + bytes[$1] } }

  /// Replaces a part of this sum.
  mutating func replace(_ old: MemoryUsage, with new: MemoryUsage) {
    for index in bytes.indices { bytes[index] += new.bytes[index] - old.bytes[index] }
    pinned += new.pinned - old.pinned
    unstored += new.unstored - old.unstored
  }
}

/// The memory that all cores of a node use and have reserved. Every limit on buffers follows from it.
///
/// A reservation of any size succeeds while its pool is below the limit, so one reservation per pool can exceed it.
package struct MemoryLedger: Sendable {
  let plan: BudgetPlan
  var usage: MemoryUsage = MemoryUsage()
  /// By how much the resident memory differed from the accounts at the last sample.
  private var untracked: Int = 0
  /// By pool.
  private var reserved: SIMD8<Int> = .zero
  /// By pool, in the order of their turns.
  private var waitingCores: [[Int]] = BufferPool.allCases.map { _ in [] }

  package init(_ plan: BudgetPlan) { self.plan = plan }

  /// Whether nothing is reserved and no core waits.
  var isEmpty: Bool { reserved == .zero && waitingCores.allSatisfy(\.isEmpty) }

  /// The memory of the whole process.
  package var usedBytes: Int { plan.fixedBytes + usage.total + untracked }

  /// Corrects the total by the kernel's count.
  package mutating func noteResident(_ bytes: Int) { untracked = bytes - plan.fixedBytes - usage.total }

  /// Without that count, assumes that small buffers fragment the heap by a quarter of their size.
  package mutating func estimateResident() { untracked = (usage[.input] + usage[.clients] + usage[.transit]) / 4 }

  /// What is neither used nor reserved. Discardable accounts stop growing at high `MemoryPressure`, and the others
  /// halfway between that and the critical level.
  private func available(to account: MemoryAccount) -> Int {
    let margin: Int = MemoryPressure.highMargin(memory: plan.memory) / (account.isDiscardable ? 1 : 2)
    let unfilled: Int = max(0, reserved.wrappedSum() - usage[.transit])
    return MemoryPressure.criticalBytes(memory: plan.memory) - margin - usedBytes - unfilled
  }

  /// The limits of a core that uses so much, for the accounts that are divided among the cores. Its `unstored` is
  /// how much more the node may have before uploads are paced.
  func limits(forCoreUsing own: MemoryUsage) -> MemoryUsage {
    var limits: MemoryUsage = MemoryUsage()
    limits.unstored = plan.pool / 2 - usage.unstored
    let cores: Int = plan.layout.cores
    for account in MemoryAccount.allCases {
      guard let maximum: Int = plan.maximumPerCore(of: account) else { continue }
      // Several accounts may grow before the next report, so each gets only half of what is left.
      let share: Int = own[account] + available(to: account) / (2 * cores)
      limits[account] = min(maximum, max(plan.minimum(of: account) / cores, share))
    }
    return limits
  }

  /// Bytes by which a pool exceeds its limit; negative if it has capacity.
  func excess(of pool: BufferPool) -> Int {
    let bytes: Int = reserved[pool.rawValue]
    let own: Int = bytes - min(maximumPool, max(BudgetPlan.minimumPool, bytes + available(to: .transit)))
    guard pool.holdsUploads else { return own }
    let paced: Int = max(own, bytes + usage.unstored - maximumPool)
    // A body may cause a response that cannot wait, as a worker's reply does.
    return pool == .frames ? paced : max(paced, usage[.transit] - transitLimit)
  }

  /// What each pool may take of `--memory` while the data is far from needing it.
  private var borrowedBytes: Int { max(0, plan.memory / 4 * 3 - usage[.data]) / 6 }
  private var maximumPool: Int { plan.pool + borrowedBytes }

  /// The limit of the transit account. Reservations alone never reach it.
  var transitLimit: Int {
    let sum: Int = reserved.wrappedSum()
    let minimum: Int = sum + plan.minimum(of: .transit) - waitingCores.count * BudgetPlan.minimumPool
    let maximum: Int = max(3 * maximumPool, sum + maximumPool)
    return min(maximum, max(minimum, max(sum, usage[.transit]) + available(to: .transit)))
  }

  var shortage: BufferShortage {
    BufferShortage(
      // Reservations have limits of their own.
      isHeapShort: usage[.transit] * 4 > transitLimit * 3 && usage[.transit] > reserved.wrappedSum(),
      isStoreShort: usage.pinned > plan.memory / 8 && borrowedBytes == 0,
      areUploadsWaiting: BufferPool.allCases.contains { $0.holdsUploads && !waitingCores[$0.rawValue].isEmpty })
  }

  /// Reserves bytes, or else queues the core until it succeeds or calls `stopWaiting`.
  mutating func reserve(_ bytes: Int, in pool: BufferPool, core: Int) -> Bool {
    let first: Int? = waitingCores[pool.rawValue].first
    guard excess(of: pool) < 0, first ?? core == core else {
      if !waitingCores[pool.rawValue].contains(core) { waitingCores[pool.rawValue].append(core) }
      return false
    }
    if first != nil { waitingCores[pool.rawValue].removeFirst() }
    adjust(pool, by: bytes)
    return true
  }

  /// Changes a reservation regardless of the limit.
  mutating func adjust(_ pool: BufferPool, by bytes: Int) { reserved[pool.rawValue] += bytes }

  mutating func stopWaiting(for pool: BufferPool, core: Int) { waitingCores[pool.rawValue].removeAll { $0 == core } }

  /// The waiting core whose reservation would succeed now.
  package func readyCore(for pool: BufferPool) -> Int? {
    waitingCores[pool.rawValue].first.flatMap { excess(of: pool) < 0 ? $0 : nil }
  }
}

/// A `MemoryLedger` that several threads use.
package protocol SharedLedger: AnyObject, Sendable {
  /// Runs `body` with exclusive access, and then wakes the cores that are ready.
  func update(_ body: (inout MemoryLedger) -> Void)
}
