import Wire

extension Topology {
  /// Checks what must hold at every index: entries name members only, and an active partition's owner is synced.
  package func checkInvariants() {
    for (partition, entry) in partitions.enumerated() {
      for slot in Array(entry.replicas) + entry.holders + (entry.owner.map { [$0] } ?? []) {
        precondition(
          Int(slot) < members.count && members[Int(slot)] != nil, "partition \(partition) names the empty slot \(slot)")
      }
      precondition(isSound(disks[partition].members), "the disk set of partition \(partition) names an empty slot")
      var alone = PartitionSet()
      alone.insert(partition)
      precondition(
        (inactive.first(sharedWith: alone) == nil) == entry.isActive, "partition \(partition) isn't where it is sought")
      if entry.isActive {
        precondition(
          entry.owner.map { entry.synced.contains($0) && members[Int($0)]!.state != .down } == true,
          "partition \(partition) is active without its owner")
        precondition(
          entry.epoch > Epoch(0) && entry.replicationFactor > 0, "partition \(partition) was never activated")
      }
    }
    precondition(!permits(.writeFloor) || voters.count < 3 || recordedFloor == 2, "three voters without a floor")
    for voter in voters {
      precondition(slot(of: voter) != nil, "the voter \(voter) is no member")
    }
  }
}
