import Basics
import Wire

/// The memory for a core's saved results: an allowance outside the store's limit, and pages that the store lends.
struct ResultBudget {
  /// Bytes that results may take even in a full store.
  let allowance: Int
  /// Bytes that they may take now.
  let limit: Int

  @inline(__always)
  init(_ store: borrowing Store) {
    let share = store.sharePages << PageAllocator.pageShift
    allowance = Limits.resultBytesPerPartition &* store.partitionTotal &+ share / 64
    // The margin lets clients get 503, which ends by itself, before results make the store refuse them with 507.
    let lendable = (store.chargedPages &+ store.freePages) << PageAllocator.pageShift &- share / 16
    limit = allowance &+ min(share / 2, max(lendable, store.isEvicting ? share / 4 : 0))
  }
}

extension Keyspace {
  /// Nanoseconds between two passes over the results.
  private static var resultTrimInterval: UInt64 { 250_000_000 }

  /// Whether the result of another write can be kept. One partition gets half of the budget, because its buffer is
  /// copied when it grows.
  @inline(__always)
  func hasCapacityForResult(in partition: PartitionID, _ shard: borrowing Shard) -> Bool {
    let limit = ResultBudget(shard.store).limit
    return results.footprint < limit && results.footprint(of: partition) < min(limit / 2, Limits.partitionResultBytes)
  }

  /// Forgets old results if they take much memory, and charges the store for the rest.
  @inline(never)
  mutating func balanceResults(_ shard: inout Shard) {
    let budget = ResultBudget(shard.store)
    if results.footprint < min(budget.allowance / 2, Limits.partitionResultBytes) {
      nextResultTrim = .max
    } else if nextResultTrim == .max || shard.monotonic >= nextResultTrim {
      let share = results.footprint > budget.limit / 8 * 7 ? 0 : shard.limits.idempotencyKeys
      let isDone = results.trim(to: share, now: shard.wall, limits: shard.limits)
      nextResultTrim = shard.monotonic + (isDone ? Self.resultTrimInterval : 0)
    }
    shard.store.charge(bytes: max(0, results.footprint - budget.allowance))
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
