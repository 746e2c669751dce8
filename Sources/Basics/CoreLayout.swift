/// The roles of a node's cores. The first ones are shards, which store and replicate partitions. The others only serve
/// connections.
///
/// Each shard replicates over its own links, so every additional shard makes all batches smaller.
package struct CoreLayout: Equatable, Sendable {
  /// The number of all cores, and of those that are shards.
  package let cores: Int
  package let shards: Int

  /// By default a third of the cores are shards, but at least two: fewer would limit the rate of writes.
  package init(cores: Int, shards: Int? = nil) {
    self.cores = cores
    self.shards = min(cores, shards ?? max(2, (cores + 1) / 3))
  }

  /// The cores that accept HTTP connections. Shards are left out if there are enough others.
  package var httpCores: Range<Int> { (cores - shards >= shards + 2 ? shards : 0)..<cores }

  /// The limits of a core. Those on work that only shards do are scaled, so that the node's total does not depend on
  /// the number of shards.
  package func limits(of core: Int, _ limits: Limits) -> Limits {
    guard core < shards else { return limits }
    let paths: [WritableKeyPath<Limits, Int>] = [
      \.waitingAnswers, \.heldOperations, \.jobs, \.jobBytes, \.linkBytes, \.catchUpRate, \.longRecordBytes,
      \.cacheBytes,
    ]
    var scaled = limits
    for limit in Limits.named where paths.contains(limit.path) {
      scaled[keyPath: limit.path] = min(limits[keyPath: limit.path] * cores / shards, limit.range.upperBound)
    }
    return scaled
  }
}
