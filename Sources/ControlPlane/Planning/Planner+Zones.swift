import Topology
import Wire

/// Chooses voters so that a majority of them is outside each zone. Without zones it has no preferences.
struct VoterZones {
  private let topology: Topology
  private let zones: ZoneMap
  /// The slots of the voters that are active and respond.
  private let fit: [MemberSlot]

  init(_ topology: Topology, fit: [NodeID]) {
    self.topology = topology
    zones = ZoneMap(topology)
    self.fit = fit.compactMap(topology.slot)
  }

  /// The number of fit voters in a member's zone.
  private func share(_ member: Member) -> Int { zones.count(inZoneOf: topology.slot(of: member.id)!, among: fit) }

  /// How many members should vote. It is three instead of five if one zone would have three of five.
  func voterCount(atMost wanted: Int) -> Int {
    guard !zones.isEmpty else { return wanted }
    let active = topology.members.indices.filter { topology.members[$0]?.state == .active }
    return Planner.voterCount(zones.quorumSize(atMost: wanted, among: active))
  }

  /// The candidates whose zones have the fewest voters.
  func preferred(_ candidates: [Member]) -> [Member] {
    guard !zones.isEmpty else { return candidates }
    let fewest = candidates.map(share).min()
    return candidates.filter { share($0) == fewest }
  }

  /// Whether the voters are spread more evenly if this candidate replaces one of the fullest zone.
  func isImproved(by candidate: Member) -> Bool {
    !zones.isEmpty && share(candidate) + 1 < zones.largestShare(of: fit)
  }

  /// The voter to remove if there are too many: the newest of the fullest zone, but never the leader.
  func surplus(leader: NodeID) -> NodeID? {
    let others = fit.map { topology.members[Int($0)]! }.filter { $0.id != leader }
    let most = others.map(share).max()
    return others.last { share($0) == most }?.id
  }
}

extension ControlPlane {
  /// Whether the cluster uses zones, and a member has yet to say if it has one. Until then it would count as a zone of
  /// its own, and get copies and a vote that belong elsewhere. The zone arrives in one command with the version.
  func awaitsDetails(of member: Member, _ topology: Topology) -> Bool {
    guard member.version.isEmpty else { return false }
    return topology.permits(.zones) && (!identity.zone.isEmpty || topology.hasZones)
      || topology.permits(.journals) && journal != .none
  }

  /// Whether the first placement waits for the zones of the founders, which are active from the start.
  func awaitsFoundersZones(_ topology: Topology) -> Bool {
    topology.partitions[0].owner == nil && topology.partitions[0].replicas.isEmpty
      && topology.members.contains { $0.map { $0.state == .active && awaitsDetails(of: $0, topology) } ?? false }
  }
}
