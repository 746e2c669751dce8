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

  /// Whether the result of another write can be kept. One partition gets half of the budget, because its buffer is
  /// copied when it grows.
  @inline(__always)
  func hasCapacityForResult(in partition: PartitionID, _ shard: borrowing Shard) -> Bool {
    let limit = shard.store.resultLimit
    return results.footprint < limit && results.footprint(of: partition) < min(limit / 2, Limits.partitionResultBytes)
  }

  /// Forgets old results if they take much memory, and charges the store for the rest.
  @inline(never)
  mutating func balanceResults(_ shard: inout Shard) {
    let allowance: Int = shard.store.resultAllowance
    if results.footprint < min(allowance / 2, Limits.partitionResultBytes) {
      nextResultTrim = .max
    } else if nextResultTrim == .max || shard.monotonic >= nextResultTrim {
      let share = results.footprint > shard.store.resultLimit / 8 * 7 ? 0 : shard.limits.idempotencyKeys
      let isDone = results.trim(to: share, now: shard.wall, limits: shard.limits)
      nextResultTrim = shard.monotonic + (isDone ? Self.resultTrimInterval : 0)
    }
    shard.store.charge(bytes: max(0, results.footprint - allowance))
  }
}

extension Problem {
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
