import Topology
import Wire

/// Replaces the cores of a node where a control plane runs alone, in simulations and tests.
///
/// It makes the partition requests of cores whose logs are all empty, and therefore always in sync.
package enum CoreStub {
  /// The current requests of a node, for `ControlPlane.setPartitionRequests`.
  package static func requests(of node: NodeID, in topology: Topology) -> [PartitionRequest] {
    guard let own: MemberSlot = topology.slot(of: node) else { return [] }
    let states: [MemberState] = topology.members.map { $0?.state ?? .down }
    let factor: UInt8 = max(UInt8(clamping: topology.possibleCopies), topology.writeFloor)
    var requests: [PartitionRequest] = []
    topology.partitions.withUnsafeBufferPointer { entries in
      for index in entries.indices where !entries[index].isActive || entries[index].owner == own {
        let entry: PartitionEntry = entries[index]
        let change: PartitionChange? =
          entry.isActive ? rebalance(entry, own, states, factor) : failOver(entry, own, states, factor)
        guard let change else { continue }
        requests.append(PartitionRequest(partition: PartitionID(UInt16(index)), epoch: entry.epoch, change: change))
      }
    }
    return requests
  }

  /// The holders of a fenced partition promise, and the chosen candidate asks for activation.
  private static func failOver(
    _ entry: PartitionEntry, _ own: MemberSlot, _ states: [MemberState], _ factor: UInt8
  ) -> PartitionChange? {
    guard entry.isHeld(by: own) || entry.isSurveyed else { return nil }
    guard let candidate: MemberSlot = entry.candidate else { return .promise(LogEnd(epoch: Epoch(0), offset: .none)) }
    guard candidate == own else { return nil }
    let synced: SlotList = entry.holders.filter { $0 == own || states[Int($0)] != .down }
    return .activate(replicationFactor: max(factor, UInt8(synced.count)), synced: synced)
  }

  /// An owner moves the synced set to the assigned replicas, and then hands over to the first of them.
  private static func rebalance(
    _ entry: PartitionEntry, _ own: MemberSlot, _ states: [MemberState], _ factor: UInt8
  ) -> PartitionChange? {
    let wanted: SlotList = entry.replicas.filter { states[Int($0)] == .active }
    var synced: SlotList = entry.holders.filter { $0 == own || states[Int($0)] != .down }
    for replica in wanted where !synced.contains(replica) {
      if synced.isFull { synced.removeAll { $0 != own && !wanted.contains($0) } }
      synced.append(replica)
    }
    for slot in synced where !wanted.isEmpty && synced.count > Int(factor) && slot != own && !wanted.contains(slot) {
      synced.removeAll { $0 == slot }
    }
    let newFactor: UInt8 = max(factor, UInt8(synced.count))
    if synced != entry.synced
      || newFactor != entry.replicationFactor && (entry.eligible.isEmpty || newFactor < entry.replicationFactor)
    {
      return .resize(version: entry.version, replicationFactor: newFactor, synced: synced)
    }
    guard let successor: MemberSlot = wanted.first, successor != own else { return nil }
    return .handOver(version: entry.version, to: successor)
  }
}
