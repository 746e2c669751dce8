import Basics
import Wire

extension Store {
  /// Bytes that saved results may take even in a full store.
  @inline(__always) fileprivate var resultAllowance: Int {
    let whole: Int = BudgetPlan.resultAllowance(
      share: sharePages << PageAllocator.pageShift, partitions: partitionTotal)
    return max(whole / 4, whole &- excessMapBytes)
  }

  /// Bytes that they may take now, including pages that the store lends.
  @inline(__always) fileprivate var resultLimit: Int {
    let share: Int = sharePages << PageAllocator.pageShift
    // The margin lets clients get 503, which ends by itself, before results make the store refuse them with 507.
    let lendable: Int = (chargedPages &+ freePages) << PageAllocator.pageShift &- share / 16
    return resultAllowance &+ min(share / 2, max(lendable, isEvicting ? share / 4 : 0))
  }
}

extension Keyspace {
  /// Nanoseconds between two passes over the results.
  private static var resultTrimInterval: UInt64 { 250_000_000 }
  /// Bytes of results up to which a session that has acknowledged none counts as a quiet client.
  private static var firstResultBytes: Int { 256 }

  /// Whether the write's result can be kept. The clients that use the most memory are refused first. One partition or
  /// session gets half of the budget, because its buffer is copied when it grows.
  @inline(always)
  mutating func admitsResult(of operation: UnsafePointer<Operation>, _ shard: borrowing Shard) -> Bool {
    results.footprint < min(shard.store.resultAllowance &>> 2, Limits.partitionResultBytes / 2)
      || isWithinShare(operation, shard)
  }

  @inline(never)
  private mutating func isWithinShare(_ operation: UnsafePointer<Operation>, _ shard: borrowing Shard) -> Bool {
    let sixteenth: Int = shard.store.resultLimit / 16
    var bytes: Int = results.bytes(of: operation.pointee.key.partition)
    var share: Int = 15 - Int(operation.pointee.options.keyRate.rawValue)
    if let key: SessionKey = SessionKey(operation.pointee.options.idempotencyKey) {
      let session: UnsafeMutablePointer<SessionResults.Session>? = results.sessions.find(key)
      if let session { results.sessions.acknowledge(below: key.floor, in: session) }
      bytes = session?.pointee.results.bytes ?? 0
      // A client that writes once and exits never acknowledges its results, so new sessions get less.
      let hasAcknowledged: Bool = session?.pointee.results.hasForgotten == true
      let isLarge: Bool = bytes > (hasAcknowledged ? sixteenth / 2 : Self.firstResultBytes)
      share = isLarge ? min(share, 14) : hasAcknowledged ? 16 : share
    }
    return results.footprint < share * sixteenth && bytes < share * min(sixteenth / 2, Limits.partitionResultBytes / 16)
  }

  /// Counts a write that `admitsResult` has refused, and logs a warning at most once a minute.
  @inline(never)
  mutating func reportResultShortage(_ shard: inout Shard) {
    shard.metrics.count(.overloaded)
    shard.metrics.count(.refusedKeys)
    guard shard.monotonic >= nextResultWarning else { return }
    nextResultWarning = shard.monotonic + 60_000_000_000
    shard.log(.warning, "no memory for more idempotency keys", type: "MEMORY") {
      $0.add(
        "help",
        "Writes of the busiest clients get 503. Use session keys, as the current libraries do, or raise --memory.")
    }
  }

  /// Forgets old results if they take much memory, and charges the store for the rest.
  @inline(never)
  mutating func balanceResults(_ shard: inout Shard) {
    let allowance: Int = shard.store.resultAllowance
    if results.footprint < min(allowance / 2, Limits.partitionResultBytes) {
      nextResultTrim = .max
    } else if nextResultTrim == .max || shard.monotonic >= nextResultTrim {
      let share = results.footprint > shard.store.resultLimit / 4 * 3 ? 0 : shard.limits.idempotencyKeys
      let isDone = results.trim(to: share, sessionBytes: allowance / 2, now: shard.wall, limits: shard.limits)
      nextResultTrim = shard.monotonic + (isDone ? Self.resultTrimInterval : 0)
    }
    shard.store.charge(bytes: max(0, results.footprint - allowance))
  }
}

extension Problem {
  static var acknowledged: Problem {
    Problem(.keyReused, "This Idempotency-Key was acknowledged by its session. Use a new key for a new request.")
  }
  static var tooManyResults: Problem {
    Problem(
      .unavailable,
      """
      Not applied: there is no memory to keep the result of another write with an idempotency key. Try again \
      shortly, or raise --memory.
      """
    )
  }
}
