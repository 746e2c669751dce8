import Basics

/// A core's access to the node's `MemoryLedger`, and its requests that wait for memory.
package struct CoreLedger {
  /// Who needs memory: the next request of a connection, or a task by its id.
  package enum Owner: Equatable {
    case connection(ConnectionID)
    case task(UInt32)
  }

  private struct Claim {
    let owner: Owner
    let pool: BufferPool
    var bytes: Int
    /// When it is refused (monotonic milliseconds).
    let deadline: UInt64
    var isBrief: Bool = false
    /// When the client's own `timeout` ends.
    var expiry: UInt64 = .max
  }

  private let core: Int
  private let shared: (any SharedLedger)?
  /// Used if there is no shared ledger.
  private var local: MemoryLedger
  /// By pool, oldest first.
  private var waiting: [ArraySlice<Claim>] = BufferPool.allCases.map { _ in [] }
  /// Memory that is reserved, but that its owner has not taken yet. It is released unless that happens at once.
  private var grant: Claim?
  /// When `takeNext` is due (monotonic nanoseconds); `.max` while there is no claim.
  private(set) var deadline: UInt64 = .max
  /// No `Claim.expiry` is earlier.
  private var nextExpiry: UInt64 = .max
  /// Bytes of response that are expected for each byte of a batch; nil until one that reads has finished.
  private var expansion: Int?
  /// The most that one body reserves, so that a few slow uploads cannot block all others.
  let largestBodyClaim: Int

  var buffers: BufferTotal
  /// What the ledger knows of this core.
  private(set) var reported: MemoryUsage = MemoryUsage()
  /// Its limits as of that report.
  package private(set) var limits: MemoryUsage

  /// Smaller changes of the transit account are not reported, so that ordinary requests take no lock.
  static var granularity: Int { 64 << 10 }

  init(_ plan: BudgetPlan, core: Int = 0, shared: (any SharedLedger)? = nil, bufferLimit: Int = .max) {
    buffers = BufferTotal(limit: bufferLimit)
    self.core = core
    self.shared = shared
    local = MemoryLedger(plan)
    limits = local.limits(forCoreUsing: reported)
    largestBodyClaim = plan.pool / 4
  }

  @inline(__always)
  private mutating func update(_ body: (inout MemoryLedger) -> Void) {
    if let shared { shared.update(body) } else { body(&local) }
  }

  /// Whether so many values wait for their owners that further ones have to reserve memory.
  var isCongested: Bool { limits.unstored < 0 }

  func hasWaiters(for pool: BufferPool) -> Bool { !waiting[pool.rawValue].isEmpty }

  func inspect<Value>(_ read: (MemoryLedger) -> Value) -> Value {
    guard let shared else { return read(local) }
    var result: Value?
    shared.update { result = read($0) }
    return result!
  }

  /// Replaces this core's part of the ledger, and updates `limits`.
  mutating func report(_ usage: MemoryUsage) {
    let old: MemoryUsage = exchange(&reported, with: usage)
    var granted: MemoryUsage = limits
    update {
      $0.usage.replace(old, with: usage)
      granted = $0.limits(forCoreUsing: usage)
    }
    limits = granted
    if usage.total < old.total || usage.unstored < old.unstored, deadline != .max { deadline = 0 }
  }

  /// Reserves bytes for `takeGrant`. If it returns false, the caller must `wait`.
  package mutating func request(_ bytes: Int, in pool: BufferPool, for owner: Owner) -> Bool {
    if let held = grant, held.owner == owner, held.pool == pool {
      adjust(pool, by: bytes - held.bytes)
      grant?.bytes = bytes
      return true
    }
    releaseGrant()
    deadline = 0
    return waiting[pool.rawValue].isEmpty && reserve(Claim(owner: owner, pool: pool, bytes: bytes, deadline: 0))
  }

  /// Queues a request. Its owner resumes with a grant, or without one after half of `Limits.bodyTimeout`.
  ///
  /// - Parameter isBrief: it goes ahead of long requests, unless these have waited for half of their time.
  package mutating func wait(
    for bytes: Int, in pool: BufferPool, as owner: Owner, isBrief: Bool = false, now: UInt64, _ limits: Limits
  ) {
    let claim: Claim = Claim(
      owner: owner, pool: pool, bytes: bytes, deadline: now + UInt64(limits.bodyTimeout / 2), isBrief: isBrief)
    let overdue: UInt64 = now + UInt64(limits.bodyTimeout / 4)
    let previous: Int? = waiting[pool.rawValue].lastIndex { !isBrief || $0.isBrief || $0.deadline <= overdue }
    waiting[pool.rawValue].insert(claim, at: previous.map { $0 + 1 } ?? waiting[pool.rawValue].startIndex)
    deadline = 0
  }

  /// Ends the wait that an owner has just begun at this time at the latest (monotonic milliseconds).
  package mutating func limitWait(of owner: Owner, in pool: BufferPool, to expiry: UInt64) {
    guard let index: Int = waiting[pool.rawValue].lastIndex(where: { $0.owner == owner }) else { return }
    (waiting[pool.rawValue][index].expiry, nextExpiry) = (expiry, min(nextExpiry, expiry))
  }

  /// Returns the bytes that were just granted to an owner, for its `Reservation`; 0 if there are none.
  mutating func takeGrant(in pool: BufferPool, for owner: Owner) -> Int {
    guard let held = grant, held.owner == owner, held.pool == pool else { return 0 }
    grant = nil
    return held.bytes
  }

  /// Undoes `takeGrant`, for an owner that parses its request again.
  mutating func restoreGrant(_ bytes: Int, in pool: BufferPool, for owner: Owner) {
    releaseGrant()
    (grant, deadline) = (Claim(owner: owner, pool: pool, bytes: bytes, deadline: 0), 0)
  }

  /// Changes a pool's total regardless of its limit.
  mutating func adjust(_ pool: BufferPool, by bytes: Int) {
    guard bytes != 0 else { return }
    update { $0.adjust(pool, by: bytes) }
    if bytes < 0, deadline != .max { deadline = 0 }
  }

  /// Adds to a pool's total, unless that exceeds its limit by more than `tolerance` bytes.
  mutating func extend(_ pool: BufferPool, by bytes: Int, tolerance: Int) -> Bool {
    var fits: Bool = false
    update {
      fits = $0.excess(of: pool) <= tolerance
      if fits { $0.adjust(pool, by: bytes) }
    }
    return fits
  }

  private mutating func reserve(_ claim: Claim) -> Bool {
    var isGranted: Bool = false
    update { [core] in isGranted = $0.reserve(claim.bytes, in: claim.pool, core: core) }
    if isGranted { grant = claim }
    return isGranted
  }

  private mutating func releaseGrant() {
    if let held = grant.take() { adjust(held.pool, by: -held.bytes) }
  }

  private mutating func moveExpiredToFront(now: UInt64) {
    nextExpiry = .max
    for index in waiting.indices {
      let rest: [Claim] = waiting[index].filter { $0.expiry > now }
      nextExpiry = rest.reduce(nextExpiry) { min($0, $1.expiry) }
      waiting[index] = (waiting[index].filter { $0.expiry <= now } + rest)[...]
    }
  }

  /// The next owner to resume: it has a grant, or has waited too long. `now` is in monotonic milliseconds.
  mutating func takeNext(now: UInt64) -> (owner: Owner, pool: BufferPool, isLate: Bool)? {
    releaseGrant()
    if now >= nextExpiry { moveExpiredToFront(now: now) }
    deadline = .max
    for index in waiting.indices {
      guard let claim = waiting[index].first else { continue }
      let isGranted: Bool = reserve(claim)
      guard isGranted || now >= min(claim.deadline, claim.expiry) else {
        // Nothing signals that the store has freed memory.
        deadline = min(deadline, min(claim.deadline, nextExpiry, now + 250) * 1_000_000)
        continue
      }
      waiting[index].removeFirst()
      if !isGranted, waiting[index].isEmpty { update { [core] in $0.stopWaiting(for: claim.pool, core: core) } }
      return (claim.owner, claim.pool, !isGranted)
    }
    return nil
  }
}

// The size of a batch's response is unknown until it has run, so it is estimated from the batches before it.
extension CoreLedger {
  /// Bytes that the operations of a batch take while they are pending.
  package static func overhead(ofBatch body: Int) -> Int { 8 * body }

  /// Bytes to reserve for a batch with a body of this size.
  func estimate(ofBatch body: Int, _ limits: Limits) -> Int {
    Self.overhead(ofBatch: body) + min(limits.batchAnswer, body * (expansion ?? limits.batchAnswer))
  }

  /// Records the sizes of a batch that has read values. The estimate rises at once and falls slowly.
  package mutating func recordBatch(body: Int, response: Int) {
    expansion = max(128, 2 * response / max(1, body), (expansion ?? 0) / 8 * 7)
  }
}

extension Connections {
  /// Reserves memory for a connection's next request. Returns true if the connection has been blocked instead.
  mutating func mustWait(
    _ connection: UnsafeMutablePointer<Connection>, for bytes: Int, in pool: BufferPool, isBrief: Bool = false,
    _ shard: inout Shard
  ) -> Bool {
    let owner: CoreLedger.Owner = .connection(connection.pointee.id)
    if memory.request(bytes, in: pool, for: owner) { return false }
    memory.wait(for: bytes, in: pool, as: owner, isBrief: isBrief, now: shard.monotonicMilliseconds, shard.limits)
    if connection.pointee.body == nil { enter(connection, .idle, &shard) }
    block(connection, &shard)
    connection.pointee.isQueued = true
    return true
  }

  /// Lets a connection that has left its queue parse again.
  mutating func dequeue(_ connection: UnsafeMutablePointer<Connection>) {
    (connection.pointee.isQueued, connection.pointee.isBlocked) = (false, false)
    blocked.append(connection.pointee.id.index)
  }
}
