import Topology
import Wire

extension ControlPlane {
  /// Notes which of the partitions that were just given a candidate had too few copies left for that.
  func noteRemnants(_ choices: [TopologyCommand.Choice], previous: Topology) {
    let before = remnants.count
    var count = 0
    for choice in choices {
      let entry = previous.partitions[Int(choice.partition.rawValue)]
      let chosen: MemberSlot? = parts.topology.partitions[Int(choice.partition.rawValue)].candidate
      guard entry.epoch == choice.epoch, chosen == choice.candidate, previous.isStalled(entry) else {
        continue
      }
      remnants.removeAll { $0.partition == choice.partition }
      remnants.append(Remnant(partition: choice.partition, before: choice.epoch))
      count += 1
    }
    if count > 0 { parts.news.effects.append(.event(.remnants(count))) }
    assert(remnants.count >= before && remnants.count <= partitionCount)
  }

  /// After survivors have elected a leader, notes the partitions that the dead members could have continued alone.
  ///
  /// The survivors' topology may be older than the one that died, in which they may have left the synced set. Their
  /// promises then prove nothing. This concerns only partitions where both sides can answer a fence, such as those with
  /// two copies; `noteRemnants` reports the ones that stall.
  func noteUncertainPartitions() {
    let topology = parts.topology
    guard topology.isWritten else { return }
    let deadSlots = topology.members.map { member in member.map { $0.id != id && isDead($0, topology) } ?? false }
    // Neither of two voters can commit anything alone, unless the other has asked to leave.
    let stayingVoters: [MemberSlot] = topology.voters.compactMap(topology.slot).filter {
      !deadSlots[Int($0)] && !topology.members[Int($0)]!.hasAskedToLeave
    }
    if topology.recordedFloor > 1, topology.voters.count == 2, !stayingVoters.isEmpty { return }
    var count = 0
    for (index, entry) in topology.partitions.enumerated() {
      guard entry.hasFenceQuorum(among: { deadSlots[Int($0)] }), entry.hasFenceQuorum(among: { !deadSlots[Int($0)] })
      else { continue }
      let partition = PartitionID(UInt16(index))
      remnants.removeAll { $0.partition == partition }
      remnants.append(Remnant(partition: partition, before: entry.epoch))
      count += 1
    }
    if count > 0 { parts.news.effects.append(.event(.remnants(count))) }
  }
}
