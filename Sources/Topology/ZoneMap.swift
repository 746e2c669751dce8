/// Which members share a zone. Members are numbered by their slots, or by their positions in a ring.
///
/// A member without a zone counts as a zone of its own. So zones change nothing until two members name the same one.
package struct ZoneMap: Equatable, Sendable {
  /// For each member, the first member of its zone. Empty if no member has a zone.
  private var zones: [Int] = []

  /// No member has a zone.
  package init() {}

  /// - Parameter names: each member's zone; empty for none.
  package init(_ names: [String]) {
    guard names.contains(where: { !$0.isEmpty }) else { return }
    var first: [String: Int] = [:]
    for (member, name) in names.enumerated() {
      if !name.isEmpty, first[name] == nil { first[name] = member }
      zones.append(first[name] ?? member)
    }
  }

  /// The zones of a topology's members, by slot.
  package init(_ topology: Topology) {
    self.init(topology.hasZones ? topology.members.map { $0?.zone ?? "" } : [])
  }

  /// Whether no member has a zone.
  package var isEmpty: Bool { zones.isEmpty }

  /// A number for the member's zone, below the number of members.
  package func zone(of member: Int) -> Int { member < zones.count ? zones[member] : member }

  /// How many of `members` are in the zone of `member`.
  package func count(inZoneOf member: MemberSlot, among members: some Sequence<MemberSlot>) -> Int {
    let own = zone(of: Int(member))
    return members.count { zone(of: Int($0)) == own }
  }

  /// The most of `members` that are in one zone.
  package func largestShare(of members: some Collection<MemberSlot>) -> Int {
    members.reduce(0) { max($0, count(inZoneOf: $1, among: members)) }
  }

  /// Whether a synced set survives the loss of any zone: every majority of `factor` has a member in another zone, and
  /// enough members remain to answer a fence (`PartitionEntry.promisesNeeded`). Both mean that no zone is a majority.
  package func isSafe(_ synced: SlotList, factor: UInt8) -> Bool { largestShare(of: synced) <= Int(factor) / 2 }

  /// How many of `members` should hold a partition, or vote: the largest number up to `wanted` of which a majority can
  /// be outside each zone. With fewer than three zones there is no such number, and all that are wanted are used.
  package func quorumSize(atMost wanted: Int, among members: some Sequence<Int>) -> Int {
    guard !isEmpty, wanted > 3 else { return wanted }
    var sizes: [Int: Int] = [:]
    for member in members { sizes[zone(of: member), default: 0] += 1 }
    guard sizes.count >= 3 else { return wanted }
    return (3...wanted).last { size in sizes.values.reduce(0) { $0 + min($1, (size - 1) / 2) } >= size }!
  }
}

extension Topology {
  /// Whether any member has a zone.
  package var hasZones: Bool { members.contains { $0?.zone.isEmpty == false } }

  /// The copies that each partition should have: as many as configured, unless there are too few active members, or
  /// too few outside the largest zone.
  package var possibleCopies: Int {
    let active = members.indices.filter { members[$0]?.state == .active }
    return ZoneMap(self).quorumSize(atMost: min(Int(copies), active.count), among: active)
  }

  /// `possibleCopies`, or fewer if only two zones are active and the planner has found that they lack memory for more.
  package var affordableCopies: Int {
    let zones: Set<String> = Set(members.compactMap { $0?.state == .active ? $0?.zone : nil })
    guard zones.count == 2, !zones.contains(""), let placed: Int = partitions.map(\.replicas.count).max(), placed > 1
    else { return possibleCopies }
    return min(placed, possibleCopies)
  }
}
