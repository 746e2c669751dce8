import Basics
import Topology
import Wire

/// Checksums that can be compared while writes continue.
///
/// Two copies are only comparable at the same revision. So every node scans each partition at the same instant of the
/// cluster's clock, when their logs most likely end at the same record, and keeps the checksum with that revision.
/// A sweep runs for one round over all partitions after the last request.
struct DigestSweep {
  /// The latest checksum of each part.
  private var digests: [Int: (end: LogEnd, sum: UInt64)] = [:]
  /// The cluster's clock is divided into ticks of this many milliseconds. Tick n belongs to partition n mod 1024.
  private var tickLength: UInt64 = 1
  private var nextTick: UInt64 = 0
  private var lastTick: UInt64 = 0
  /// A scan that needs more turns.
  private var scan: (end: LogEnd, tag: UInt64, sum: UInt64)?
  /// When `advance` has work (monotonic nanoseconds).
  private(set) var deadline = UInt64.max

  /// Keys per turn and per millisecond. A write between two turns voids a scan, so this is larger than other slices.
  private static var slice: Int { 16384 }

  /// Returns the checksums so far, and starts or extends the sweep.
  mutating func sample(_ shard: borrowing Shard) -> DigestTable {
    var table = DigestTable()
    guard shard.isReplicated, !shard.partitions.isEmpty else { return table }
    if deadline == .max {
      if shard.wall > lastTick * tickLength + 10_000 { digests = [:] }
      var sizes: [Int] = []
      for part in 0..<shard.partitions.count { sizes.append(shard.store.count(of: shard.partition(part))) }
      sizes = sizes.filter { $0 > 0 }.sorted()
      // Nodes have about the same median, so they nearly always arrive at the same length.
      tickLength = UInt64(floorPowerOfTwo(sizes.isEmpty ? 1 : 2 * sizes[sizes.count / 2] / Self.slice))
      (nextTick, deadline) = (shard.wall / tickLength + 1, 0)
    }
    lastTick = shard.wall / tickLength + UInt64(partitionCount)
    for (part, digest) in digests { table.set(shard.partition(part), end: digest.end, sum: digest.sum) }
    return table
  }

  /// Scans the partitions whose ticks have begun. `slot` is this node's.
  mutating func advance(_ shard: borrowing Shard, slot: MemberSlot?) {
    var left = Self.slice
    while nextTick <= lastTick, left > 0 {
      let partition = Int(nextTick % UInt64(partitionCount))
      if shard.partitions.contains(partition) {
        guard nextTick * tickLength <= shard.wall else { break }
        left -= 64
        scan(partition - shard.partitions.lowerBound, shard, slot, &left)
      }
      if scan == nil { nextTick += 1 }
    }
    let wait = max(nextTick * tickLength, shard.wall) - shard.wall
    deadline = nextTick > lastTick ? .max : (shard.monotonicMilliseconds + min(wait, 1000)) * 1_000_000
  }

  private mutating func scan(_ part: Int, _ shard: borrowing Shard, _ slot: MemberSlot?, _ left: inout Int) {
    let resumed = scan.take()
    // A copy that is catching up lacks records that were cleaned at its owner.
    guard let replicas = shard.replicas, let slot, replicas[part].entry.synced.contains(slot) else {
      digests[part] = nil
      return
    }
    let end = replicas[part].replica.end
    var state = resumed ?? (end, 0, 0)
    guard state.end == end, digests[part]?.end != end else { return }
    if let tag = shard.store.addDigest(of: shard.partition(part), from: state.tag, count: &left, to: &state.sum) {
      scan = (end, tag, state.sum)
    } else {
      digests[part] = (end, state.sum)
    }
  }
}
