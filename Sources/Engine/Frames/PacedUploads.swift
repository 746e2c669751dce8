import Basics
import Wire

// A replicated cache stores large values only as fast as it evicts, so it passes the delay back to the clients:
//
// 1. A complete value counts against the pools of bodies and frames until its owner has executed it; see
//    `MemoryUsage.unstored`.
// 2. While many do, further uploads stay unread until they get memory in a pool, or their turn in the `UploadLine`.
// 3. An owner without memory for a value refuses it, and the node that still has the value sends it again. Later
//    operations on its key wait behind it.
extension LinkTable {
  /// Whether an operation that has to wait for a partition does so because of load, and not because of a failure. Only
  /// then may it delay the uploads for other partitions.
  func reachesOwner(of partition: PartitionID, _ shard: borrowing Shard) -> Bool {
    let owner: Int16 = shard.cluster.routes.table[Int(partition.rawValue)].owner
    return shard.cluster.hasLease && (owner == Routes.own || owner >= 0 && isResponsive(Int(owner), shard))
  }

  /// About the bytes of the long values that responsive nodes have yet to answer.
  @inline(never)
  func congestedBytes(_ shard: borrowing Shard) -> Int {
    var bytes: Int = 0
    for index in all.indices where valueBytes > 0 && isResponsive(index, shard) { bytes += all[index].pointee.bytes }
    return min(bytes, valueBytes)
  }

  private func isResponsive(_ index: Int, _ shard: borrowing Shard) -> Bool {
    all[index].pointee.state == .up
      && shard.monotonicMilliseconds < all[index].pointee.heard + UInt64(shard.limits.linkGrace)
  }
}

extension Shard {
  /// Up to which size of the queue, and which percentage of the transit account, an operation may be held. A value that
  /// another node can send again leaves room for those of this node's clients.
  func holdingLimit(for operation: UnsafePointer<Operation>) -> (bytes: Int, percent: Int) {
    guard pacesUploads, operation.pointee.kind == .put, operation.pointee.body.count > Limits.largeValue else {
      return (limits.linkBytes, 100)
    }
    return operation.pointee.isRelayed ? (limits.linkBytes / 2, 33) : (limits.linkBytes + configuration.plan.pool, 100)
  }
}

extension ResultView {
  /// Whether the owner has refused a write that would have waited there, had there been memory for its value.
  var lacksMemory: Bool {
    status == Status.unavailable.rawValue
      && [Problem.makingRoom, .awaitingCommits, .fenced, .overloaded].contains { body.elementsEqual($0.message) }
  }
}
