/// Says on which core a busy HTTP connection belongs.
///
/// While the shards alone have threads, they serve all connections, which saves a core's turn and most of its mail.
/// With more threads, the connections are spread over one core per thread.
struct ConnectionPlan: Equatable {
  let shards: Int
  let threads: Int
  /// How many connections a shard serves while another core serves `fullWeight`.
  var shardWeight: Int

  static var fullWeight: Int { 64 }

  /// Changing the weight moves only the connections that it must.
  ///
  /// - Parameter ticket: connections are numbered in the order in which they become busy.
  func core(for ticket: UInt32) -> Int {
    guard threads > shards else { return Int(ticket) % (threads == 1 ? shards : threads) }
    let (ofShards, ofOthers) = (shards * shardWeight, (threads - shards) * Self.fullWeight)
    // Multiples of the golden ratio spread any run of tickets evenly (Fibonacci hashing).
    let place: Int = (Int(ticket &* 0x9E37_79B9) * (ofShards + ofOthers)) >> 32
    return place < ofShards ? Int(ticket) % shards : shards + Int(ticket) % (threads - shards)
  }
}

/// Adjusts `ConnectionPlan.shardWeight` until the shards' threads are as busy as the others.
///
/// Pipelined writes keep the shards busy, so that they serve no connection. Reads leave them room for many.
struct ShardBalancer {
  private var last: (now: UInt64, threads: Int, threadTimes: [UInt64])?
  /// The fraction of a step that rounding has left. It adds up, so small but lasting differences are corrected too.
  private var remainder: Double = 0

  /// Nanoseconds.
  private static var interval: UInt64 { 100_000_000 }
  /// The percentage of a processor below which the load of all threads together says nothing.
  private static var leastLoad: Int { 25 }

  func isDue(now: UInt64) -> Bool { last.map { now >= $0.now + Self.interval } ?? true }

  /// Returns the new weight.
  ///
  /// - Parameter threadTimes: the processor time of each thread so far.
  mutating func review(_ plan: ConnectionPlan, threadTimes: [UInt64], now: UInt64) -> Int {
    guard let last = exchange(&last, with: (now, plan.threads, threadTimes)), last.threads == plan.threads,
      plan.threads > plan.shards
    else { return plan.shardWeight }
    let loads: [Int] = (0..<plan.threads).map { Int(threadTimes[$0] - last.threadTimes[$0]) }
    let (ofShards, ofOthers) = (loads[..<plan.shards].reduce(0, +), loads[plan.shards...].reduce(0, +))
    guard (ofShards + ofOthers) * 100 > Int(now - last.now) * Self.leastLoad else { return plan.shardWeight }
    let (shard, other) = (ofShards / plan.shards, ofOthers / (plan.threads - plan.shards))
    // Half of the difference is corrected at a time.
    remainder += Double((other - shard) * ConnectionPlan.fullWeight) / Double(2 * max(shard, other))
    let step = Int(remainder)
    remainder -= Double(step)
    // A shard's own keys need no mail, so under reads it can serve more connections than another core.
    return min(max(plan.shardWeight + step, 0), 2 * ConnectionPlan.fullWeight)
  }
}
