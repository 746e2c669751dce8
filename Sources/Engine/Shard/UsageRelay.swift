import Basics

/// Passes the request counts of cores without partitions to core 0. Other nodes address cores by partition, so
/// `/v1/usage` could not ask those cores.
struct UsageRelay {
  struct Counts: Equatable, BitwiseCopyable {
    var reads: UInt64 = 0
    var writes: UInt64 = 0
    var logRequests: UInt64 = 0
  }

  /// The sum of what other cores have sent.
  private(set) var received = Counts()
  private var sent = Counts()
  /// When new counts are sent (monotonic nanoseconds); `.max` while there are none.
  private(set) var deadline = UInt64.max

  private static var delay: UInt64 { 20_000_000 }

  mutating func receive(_ counts: Counts) {
    received.reads += counts.reads
    received.writes += counts.writes
    received.logRequests += counts.logRequests
  }

  /// Call at the end of each turn of a core without partitions.
  static func endTurn(_ shard: inout Shard) {
    let isDue = shard.monotonic >= shard.usage.deadline
    guard isDue || shard.usage.deadline == .max else { return }
    let total = Counts(shard.metrics)
    let sent = shard.usage.sent
    guard isDue else {
      if total != sent { shard.usage.deadline = shard.monotonic + delay }
      return
    }
    let added = Counts(
      reads: total.reads - sent.reads, writes: total.writes - sent.writes,
      logRequests: total.logRequests - sent.logRequests)
    shard.outboxes[0].post(.usage, added)
    (shard.usage.sent, shard.usage.deadline) = (total, .max)
  }
}

extension UsageRelay.Counts {
  /// One core's counts so far.
  init(_ metrics: borrowing Metrics) {
    let counters = metrics.values
    func requests(_ route: Route) -> UInt64 { (1...5).reduce(0) { $0 + counters[Metrics.requestIndex(route, $1)] } }
    reads = requests(.get) + requests(.list)
    writes = requests(.put) + requests(.delete) + requests(.patch) + requests(.batch)
    logRequests = requests(.log)
  }
}
