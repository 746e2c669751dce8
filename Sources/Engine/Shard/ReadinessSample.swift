import Topology
import Wire

/// What a core without partitions needs to answer `/readyz` as the shards do. Core 0 sends it until the node is ready.
struct ReadinessSample: Equatable, BitwiseCopyable {
  /// The median size of the partitions that core 0 has in sync; nil if there are none.
  private(set) var partitionBytes: Int?
  private(set) var wasReady: Bool = false

  /// Call on core 0, after it has reviewed the node's health.
  static func send(from shard: inout Shard, own: MemberSlot) {
    guard !shard.readiness.wasReady else { return }
    let sizes: [Int] = shard.partitions.filter { shard.cluster.routes.entries[$0].synced.contains(own) }
      .map { shard.store.liveBytes(of: PartitionID(UInt16($0))) }.sorted()
    let sample = ReadinessSample(
      partitionBytes: sizes.isEmpty ? nil : sizes[sizes.count / 2], wasReady: shard.cluster.wasReady)
    guard exchange(&shard.readiness, with: sample) != sample else { return }
    for core in shard.configuration.shardCount..<shard.coreCount { shard.outboxes[core].post(.readiness, sample) }
  }

  func store(in shard: inout Shard) {
    shard.readiness = self
    if wasReady { shard.cluster.wasReady = true }
  }
}
