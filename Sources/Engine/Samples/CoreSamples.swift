import Topology
import Wire

/// The measurements that a core keeps between turns for the status pages.
struct CoreSamples: ~Copyable {
  /// The other cores that have stopped taking turns, as this one sees them.
  var stalledCores: [Int] = []
  var digests = DataDigests()
  var sweep = DigestSweep()
  var largestKeys = LargestKeys()
  var commitCount = CommitCount()
  /// What the control plane sent and received, on the core that runs it.
  var datagrams = DatagramCounts()
  /// When `advance` has work (monotonic nanoseconds). Whoever may have started a scan sets it to 0.
  var deadline = UInt64.max

  /// Continues the scans of the store. `slot` is this node's.
  @inline(never)
  mutating func advance(_ shard: inout Shard, slot: MemberSlot?) {
    if shard.monotonic >= sweep.deadline { sweep.advance(shard, slot: slot) }
    if digests.part != nil { digests.advance(&shard) }
    if largestKeys.isScanning, !shard.turn.budget.isResting {
      largestKeys.advance(shard)
      shard.turn.budget.exhaust()
    }
    deadline = digests.part != nil || largestKeys.isScanning ? 0 : sweep.deadline
  }

  /// Returns this core's encoded `ActivityReport` for an encoded `SummaryRequest`.
  mutating func activity(_ query: [UInt8], _ shard: borrowing Shard, _ connections: borrowing Connections) -> [UInt8] {
    guard let request = query.withUnsafeBytes({ try? SummaryRequest(decoding: $0) }) else { return [] }
    return ActivityReport(request, shard, connections, &largestKeys).encoded(rows: request.limit)
  }
}
