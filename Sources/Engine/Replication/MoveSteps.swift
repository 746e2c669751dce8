import Topology

/// Orders the steps of a partition's move so that no zone becomes a majority of its synced set on the way.
///
/// A step is *safe* if the set survives the loss of any zone afterwards (`ZoneMap.isSafe`), or did not before. Without
/// zones every step is safe, and members are taken in the order of their lists.
struct MoveSteps {
  private let zones: ZoneMap
  private let owner: MemberSlot
  private let synced: SlotList
  private let wanted: SlotList
  /// The replication factor that is wanted, and the ones after adding and after removing a member.
  private let copies: Int
  private let expandedFactor: UInt8
  private let shrunkFactor: UInt8
  /// Whether the set survives the loss of any zone now.
  private let isProtected: Bool

  /// - Parameter wanted: the active members that should hold the partition.
  init(_ owner: borrowing Owner, wanted: SlotList, _ around: Surroundings) {
    zones = around.zones
    self.owner = owner.slot
    synced = owner.synced
    self.wanted = wanted
    copies = Int(around.replicationFactor)
    expandedFactor = owner.expandedFactor(around)
    shrunkFactor = owner.shrunkFactor(around)
    isProtected = !zones.isEmpty && zones.isSafe(synced, factor: owner.replicationFactor)
  }

  func isSafe(adding member: MemberSlot) -> Bool {
    !isProtected || zones.count(inZoneOf: member, among: synced) + 1 <= Int(expandedFactor) / 2
  }

  func isSafe(removing member: MemberSlot) -> Bool {
    !isProtected || zones.isSafe(synced.filter { $0 != member }, factor: shrunkFactor)
  }

  /// Which of the learners that are ready to add: one that is safe, if there is any.
  func addition(among ready: SlotList) -> MemberSlot? { ready.first { isSafe(adding: $0) } ?? ready.first }

  /// Whether any member that is still missing could be added safely, once it is ready.
  var hasSafeAddition: Bool { wanted.contains { !synced.contains($0) && isSafe(adding: $0) } }

  /// The next member to remove: one that is not wanted and not the owner, from the zone with the most copies.
  var surplus: MemberSlot? {
    let surplus = synced.filter { $0 != owner && !wanted.contains($0) }
    guard !zones.isEmpty else { return surplus.first }
    return surplus.min { zones.count(inZoneOf: $0, among: synced) > zones.count(inZoneOf: $1, among: synced) }
  }

  /// A surplus member of a learner's zone that can go before the learner is added, without leaving too few copies.
  func surplus(makingRoomFor learner: MemberSlot) -> MemberSlot? {
    guard synced.count > copies else { return nil }
    let zone = zones.zone(of: Int(learner))
    return synced.first {
      $0 != owner && !wanted.contains($0) && zones.zone(of: Int($0)) == zone && isSafe(removing: $0)
    }
  }
}
