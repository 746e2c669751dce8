import ServerWire
import Topology
import Wire

extension Departure {
  /// The interval between two reports of a leaving core, in nanoseconds.
  static var interval: UInt64 { 250_000_000 }

  /// Measures the data of a shard that would be at risk if its node stopped now.
  init(_ shard: borrowing Shard, askedAt: UInt64) {
    self.init()
    self.askedAt = askedAt
    guard let view = shard.cluster.view, let topology = view.topology, let own = topology.slot(of: view.identity.id)
    else { return }
    let unhealthy = view.health.filter { $0.state == .unhealthy }.map(\.id)
    let stays = topology.members.map { member in
      member.map { $0.state == .active && $0.id != view.identity.id && !unhealthy.contains($0.id) } ?? false
    }
    for partition in shard.partitions where topology.partitions[partition].isHeld(by: own) {
      let (id, entry) = (PartitionID(UInt16(partition)), topology.partitions[partition])
      let count = shard.store.count(of: id)
      guard count > 0, !entry.hasFenceQuorum(among: { stays[Int($0)] }) else { continue }
      partitions += 1
      keys += count
      let missing = missingBytes(of: id, shard, stays)
      bytes += missing
    }
  }

  /// Estimates, from record counts, how many bytes of a partition the most advanced remaining member lacks. Only the
  /// owner knows the followers' progress; other nodes count the whole partition. Sets `isRoomShort`.
  private mutating func missingBytes(of id: PartitionID, _ shard: borrowing Shard, _ stays: [Bool]) -> Int {
    let bytes = shard.store.liveBytes(of: id)
    guard let replicas = shard.replicas, let owner = shard.owner(of: id) else { return bytes }
    let last = replicas[shard.part(id)].replica.last.rawValue
    var taken: UInt64 = 0
    for follower in owner.followers where Int(follower.slot) < stays.count && stays[Int(follower.slot)] {
      taken = max(taken, follower.acked.rawValue)
      if follower.isShort { isRoomShort = true }
    }
    return last == 0 ? bytes : bytes - Int(Double(bytes) * Double(min(taken, last)) / Double(last))
  }
}
