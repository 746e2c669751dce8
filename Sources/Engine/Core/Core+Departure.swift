import Wire

// What would be lost if a node that leaves ended now.
extension Core {
  /// Between two reports of what is at stake, in nanoseconds.
  private static var departureInterval: UInt64 { 250_000_000 }

  /// What this core has at stake while its node leaves; nil if it was asked a moment ago.
  package mutating func takeDeparture() -> Departure? {
    guard shard.cluster.isLeaving, monotonic >= shutdown.nextReport else { return nil }
    shutdown.nextReport = monotonic + Core.departureInterval
    var sum = Departure()
    sum.askedAt = shutdown.askedAt
    guard let view = shard.cluster.view, let topology = view.topology, let own = topology.slot(of: view.identity.id) else {
      return sum
    }
    let unhealthy = view.health.filter { $0.state == .unhealthy }.map(\.id)
    let stays = topology.members.map { member in
      member.map { $0.state == .active && $0.id != view.identity.id && !unhealthy.contains($0.id) } ?? false
    }
    topology.partitions.withUnsafeBufferPointer { entries in
      for partition in shard.partitions where entries[partition].synced.contains(own) {
        let id = PartitionID(UInt16(partition))
        let keys = shard.store.count(of: id)
        guard keys > 0, entries[partition].synced.count(where: { stays[Int($0)] }) < entries[partition].promisesNeeded
        else { continue }
        sum.partitions += 1
        sum.keys += keys
        sum.bytes += untaken(shard.store.liveBytes(of: id), partition - shard.partitions.lowerBound, stays, &sum.isRoomShort)
      }
    }
    return sum
  }

  /// Of a partition's bytes those that the member which has most of them lacks. Records are counted for that, whatever
  /// their sizes; a node that isn't the owner doesn't know how far others are.
  private func untaken(_ bytes: Int, _ part: Int, _ stays: [Bool], _ isRoomShort: inout Bool) -> Int {
    guard shard.isReplicated, let owner = shard.replicas![part].owner else { return bytes }
    let last = shard.replicas![part].replica.last.rawValue
    var taken: UInt64 = 0
    for follower in owner.followers where Int(follower.slot) < stays.count && stays[Int(follower.slot)] {
      taken = max(taken, follower.acked.rawValue)
      if follower.isShort { isRoomShort = true }
    }
    return last == 0 ? bytes : bytes - Int(Double(bytes) * Double(min(taken, last)) / Double(last))
  }
}
