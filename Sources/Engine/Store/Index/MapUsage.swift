/// How a map's settings restrict its memory.
struct MapPolicy: Equatable {
  /// Nil to follow the node's setting.
  var evicts: Bool?
  /// Bytes in the whole cluster, for one copy; 0 for no limit.
  var quota = 0
}

/// The memory that one map takes in a store. A trivial handle; `MapCounts` owns it.
struct MapUsage {
  /// By partition index.
  let tallies: PartitionTallies
  /// The bytes of all partitions, and for a map with a policy the sum over the partitions that this node owns.
  private(set) var bytes = 0
  var ownedBytes = 0
  /// Keys that this store has evicted.
  var evictions = 0
  var policy = MapPolicy()
  /// The part of the quota for the partitions that this node owns.
  var limit = Int.max
  /// Whether it is among the maps that exceed their quota.
  var isQueued: Bool = false
  /// Where eviction for the quota continues.
  var cursor: ListCursor?

  init(_ tallies: PartitionTallies) { self.tallies = tallies }

  @inline(__always) func bytes(partition: Int) -> Int { Int(tallies[partition].words) &<< 3 }

  /// The count never falls below zero, although the map may have keys from before it was tracked.
  @inline(__always)
  mutating func add(_ change: Int, partition: Int, isOwned: Bool) {
    let before = bytes(partition: partition)
    tallies[partition].words = UInt32(clamping: (before &+ change) >> 3)
    let change = bytes(partition: partition) &- before
    bytes &+= change
    if isOwned { ownedBytes &+= change }
  }
}
