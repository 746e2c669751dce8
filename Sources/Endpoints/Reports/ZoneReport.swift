import Basics
import Topology
import Wire

/// What the loss of a zone would do to a cluster, as warnings for the operator.
struct ZoneReport {
  private struct Zone {
    let name: String
    /// Its active members.
    var slots = [MemberSlot]()
  }

  private let topology: Topology
  /// In the order of their names.
  private let zones: [Zone]
  /// The labels of the active members without a zone.
  private let unzoned: [String]
  private let isActive: [Bool]

  init(_ topology: Topology) {
    self.topology = topology
    isActive = topology.members.map { $0?.state == .active }
    var zones: [String: Zone] = [:]
    var unzoned: [String] = []
    for case (let slot, let member?) in topology.members.enumerated() where member.state == .active {
      if member.zone.isEmpty {
        unzoned.append(member.label)
      } else {
        zones[member.zone, default: Zone(name: member.zone)].slots.append(MemberSlot(slot))
      }
    }
    self.zones = zones.values.sorted { $0.name < $1.name }
    self.unzoned = unzoned.sorted()
  }

  /// The zone warnings of a node. There are none if no node has a zone, or if the node is alone.
  static func warnings(_ view: ClusterView) -> [Warning] {
    guard let topology = view.topology, !view.isForming, topology.memberCount > 1 else { return [] }
    if !view.identity.zone.isEmpty, !topology.permits(.zones) {
      return [Warning(name: "zones", text: "--zone has no effect until all nodes run version 0.3.0 or later.")]
    }
    return topology.hasZones ? ZoneReport(topology).messages.map { Warning(name: "zones", text: $0) } : []
  }

  /// The number of zones whose loss would stall partitions; 0 if no node has a zone, or if the node is alone.
  static func criticalCount(_ view: ClusterView) -> Int {
    guard let topology = view.topology, !view.isForming, topology.memberCount > 1 else { return 0 }
    return ZoneReport(topology).lossEffects.count
  }

  /// The problems and their remedies, the most serious first.
  var messages: [String] {
    guard !zones.isEmpty else { return [] }
    return [lossMessage, countMessage, unzonedMessage, copiesMessage, memoryMessage, balanceMessage].compactMap { $0 }
  }

  /// Whether a member remains if this zone is lost. One that is leaving still holds its copies and may vote.
  private func survivors(of zone: Zone) -> [Bool] {
    topology.members.map { $0.map { $0.state != .down && $0.zone != zone.name } ?? false }
  }

  /// The partitions that would take no writes after a normal failover: those with too few copies left to answer a
  /// fence, or to be a majority of the copies that the remaining members should have.
  private func stalledCount(without zone: Zone) -> Int {
    let survives = survivors(of: zone)
    let remaining = zip(isActive, survives).count { $0 && $1 }
    let majority = min(topology.possibleCopies, remaining) / 2 + 1
    return topology.partitions.count { entry in
      let left = entry.synced.count { survives[Int($0)] }
      return left < entry.synced.count && left < max(entry.promisesNeeded, min(majority, entry.replicas.count / 2 + 1))
    }
  }

  private func losesMajority(without zone: Zone) -> Bool {
    let survives = survivors(of: zone)
    return topology.voters.count { topology.slot(of: $0).map { survives[Int($0)] } ?? false } <= topology.voters.count
      / 2
  }

  /// One description for each zone whose loss would stall partitions.
  private var lossEffects: [String] {
    zones.compactMap { zone -> String? in
      if losesMajority(without: zone) { return "zone \(zone.name) would stall all partitions (no majority of voters)" }
      let count = stalledCount(without: zone)
      return count == 0 ? nil : "zone \(zone.name) would stall \(count) of \(partitionCount) partitions"
    }
  }

  private var lossMessage: String? {
    let effects = lossEffects
    guard !effects.isEmpty else { return nil }
    let remedy =
      zones.count + unzoned.count < 3
      ? ""
      : topology.copies < 3
        ? " Use --replicas 3 or more." : " If this persists, check for stalled copies and small nodes."
    return "The loss of \(effects.joined(separator: "; the loss of ")).\(remedy)"
  }

  private var countMessage: String? {
    guard zones.count < 3, unzoned.isEmpty else { return nil }
    return
      "Too few zones: the active nodes are in \(sizes). Surviving the loss of a zone requires nodes in three zones."
  }

  private var unzonedMessage: String? {
    guard !unzoned.isEmpty else { return nil }
    return
      "Some nodes have no zone, so each counts as a zone of its own. Set --zone on \(unzoned.joined(separator: ", "))."
  }

  private var copiesMessage: String? {
    let (possible, wanted) = (topology.possibleCopies, min(Int(topology.copies), isActive.count { $0 }))
    guard possible < wanted else { return nil }
    return "Partitions have \(possible) copies instead of \(wanted), because one zone would have half of them or more. "
      + "The zones are \(sizes): add nodes to the small zones, and use an odd --replicas."
  }

  /// Explains the effect of `CopyBudget`.
  private var memoryMessage: String? {
    let placed: Int = topology.affordableCopies
    guard placed < topology.possibleCopies else { return nil }
    return "Partitions have \(placed) copies instead of \(topology.possibleCopies), because two zones have no memory "
      + "for more. Bring back the third zone, or add nodes."
  }

  /// Warns if the nodes of a small zone hold over 1.5 times as many copies as those of a larger one.
  private var balanceMessage: String? {
    guard unzoned.isEmpty else { return nil }
    var copies = [Int](repeating: 0, count: topology.members.count)
    for entry in topology.partitions {
      for slot in entry.replicas { copies[Int(slot)] += 1 }
    }
    func load(_ zone: Zone) -> Int { zone.slots.reduce(0) { $0 + copies[Int($1)] } }
    func isLighter(_ a: Zone, _ b: Zone) -> Bool { load(a) * b.slots.count < load(b) * a.slots.count }
    guard let light = zones.min(by: isLighter), let heavy = zones.max(by: isLighter),
      heavy.slots.count < light.slots.count, 2 * load(heavy) * light.slots.count > 3 * load(light) * heavy.slots.count
    else { return nil }
    return
      "The zones are unequal: \(sizes). A node in \(heavy.name) holds \(load(heavy) / heavy.slots.count) partitions, "
      + "and one in \(light.name) \(load(light) / light.slots.count). Add nodes to \(heavy.name)."
  }

  /// "a (2 nodes), b (1 node)".
  private var sizes: String {
    zones.map { "\($0.name) (\($0.slots.count) node\($0.slots.count == 1 ? "" : "s"))" }.joined(separator: ", ")
  }
}
