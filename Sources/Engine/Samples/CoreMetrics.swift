import Basics
import Topology
import Wire

/// The counters and gauges of one core, or their sum over all cores, as 64-bit words.
package struct CoreMetrics {
  /// The gauges, in the order in which they are stored.
  package enum Gauge: Int, CaseIterable {
    /// The maximum over the cores, not the sum.
    case longestTurn
    /// In milliseconds; the minimum over the cores.
    case retryWindow
    case connections, keys, usedBytes, limitBytes, liveBytes, deadBytes, expired, evicted, commits
    case linksUp, linksDown, waiting, relaying, committed, lost
    case storeBytes, idleBytes, metadataBytes, resultBytes, outputBytes, collectedBytes, inputBytes
    case queuedBytes, cachedBytes
    /// Of the whole process; only core 0 sets it.
    case residentBytes
  }

  /// The values of `Metrics`, then the gauges, then the `DatagramCounts`.
  package private(set) var values = [UInt64](repeating: 0, count: CoreMetrics.wordCount)

  /// The number of words in `values`.
  package static var wordCount: Int { Metrics.valueCount + Gauge.allCases.count + DatagramCounts.words }

  /// All zeros.
  package init() {}

  /// Samples a shard and its links. The caller sets `connections`, `waiting` and `lost`.
  init(_ shard: borrowing Shard, _ links: borrowing LinkTable, _ datagrams: DatagramCounts, commits: inout CommitCount)
  {
    var datagramBytes: [UInt8] = []
    datagrams.append(to: &datagramBytes)
    let counters = UnsafeRawBufferPointer(start: shard.metrics.values, count: Metrics.valueCount * 8)
    values.withUnsafeMutableBytes {
      $0.copyMemory(from: counters)
      UnsafeMutableRawBufferPointer(rebasing: $0.suffix(datagramBytes.count)).copyBytes(from: datagramBytes)
    }
    var written: [Int] = []
    for partition in shard.partitions {
      written.append(Int(shard.store.nextOffset(of: PartitionID(UInt16(partition))).rawValue) - 1)
    }
    commits.note(written)
    set(.longestTurn, Int(shard.metrics.longestTurn))
    set(.keys, shard.store.count)
    set(.usedBytes, shard.store.usedBytes)
    set(.limitBytes, shard.configuration.dataLimit)
    set(.liveBytes, shard.store.liveBytes)
    set(.deadBytes, shard.store.deadBytes)
    set(.expired, shard.store.expiredTotal)
    set(.evicted, shard.store.evictedTotal)
    set(.commits, written.reduce(0, +))
    set(.linksUp, links.count(isUp: true))
    set(.linksDown, links.count(isUp: false))
    set(.relaying, links.all.reduce(0) { $0 + $1.pointee.operations })
    set(.committed, commits.total)
    if shard.index == 0 { set(.residentBytes, shard.configuration.residentBytes?() ?? 0) }
  }

  /// Samples the memory of each kind.
  mutating func setMemory(_ store: borrowing Store, _ connections: borrowing Connections, results: Int) {
    set(.storeBytes, store.pages.usedPages << PageAllocator.pageShift)
    set(.idleBytes, store.idlePages << PageAllocator.pageShift)
    set(.metadataBytes, store.metadataBytes)
    set(.resultBytes, results)
    set(.outputBytes, connections.chunks.footprint)
    set(.collectedBytes, connections.memory.buffers.bytes)
    set(.inputBytes, connections.high * MemoryLayout<Connection>.stride + connections.inputBytes)
  }

  /// The value of a gauge.
  package subscript(gauge: Gauge) -> UInt64 { values[Metrics.valueCount + gauge.rawValue] }

  mutating func set(_ gauge: Gauge, _ value: Int) {
    values[Metrics.valueCount + gauge.rawValue] = UInt64(truncatingIfNeeded: value)
  }

  /// The encoding that `add` takes.
  var bytes: [UInt8] { values.withUnsafeBytes { Array($0) } }

  /// Adds the `bytes` of another core's metrics.
  package mutating func add(_ bytes: RawSpan) {
    precondition(bytes.byteCount == values.count * 8, "metrics of another layout")
    for index in values.indices {
      let value = bytes.unsafeLoadUnaligned(fromByteOffset: index * 8, as: UInt64.self)
      if index == Metrics.valueCount + Gauge.retryWindow.rawValue, values[index] > 0 {
        values[index] = min(values[index], value)
        continue
      }
      let isMaximum = index == Metrics.valueCount + Gauge.longestTurn.rawValue
      values[index] = isMaximum ? max(values[index], value) : values[index] &+ value
    }
  }
}

/// Counts the writes to a core's logs by comparing their lengths between samples. The total never decreases, even if a
/// log is dropped or restarted.
struct CommitCount {
  private(set) var total = 0
  /// The length of each partition's log at the last sample.
  private var seen: [Int] = []

  mutating func note(_ commits: [Int]) {
    for (index, count) in commits.enumerated() { total += max(0, count - (index < seen.count ? seen[index] : 0)) }
    seen = commits
  }
}
