import Topology
import Wire

// What zones promise. These checks go by the zones' names, and share no code with the engine's placement.
extension Checker {
  /// Describes voters or copies that share a zone although another zone has a free member and two fewer of them.
  static func crowding(in topology: Topology) -> String? {
    guard topology.hasZones else { return nil }
    let zones = topology.members.map { $0.map { $0.zone.isEmpty ? "\($0.id)" : $0.zone } }
    let active = zones.indices.filter { topology.members[$0]?.state == .active }
    func isCrowded(_ slots: [Int]) -> Bool {
      func share(_ slot: Int) -> Int { slots.count { zones[$0] == zones[slot] } }
      let most = slots.map(share).max() ?? 0
      return most > 1 && active.contains { !slots.contains($0) && share($0) + 1 < most }
    }
    if isCrowded(topology.voters.map { Int(topology.slot(of: $0)!) }) {
      return "the voters aren't spread over the zones"
    }
    return topology.partitions.firstIndex { isCrowded($0.replicas.map(Int.init)) }
      .map { "partition \($0) isn't spread over the zones" }
  }

  /// Describes a partition whose writes one zone could confirm alone; nil if there is none.
  static func exposure(in topology: Topology) -> String? {
    let names = topology.members.map { $0?.zone }
    let zones = names.map { names.firstIndex(of: $0)! }
    for (partition, entry) in topology.partitions.enumerated() {
      for slot in entry.synced {
        let share = entry.synced.count { zones[Int($0)] == zones[Int(slot)] }
        guard share >= WriteConcern.majority.nodes(copies: Int(entry.replicationFactor)) else { continue }
        return
          "zone \(names[Int(slot)]!) has a majority of partition \(partition): \(share) of \(entry.replicationFactor)"
      }
    }
    return nil
  }
}
