import Topology
import Wire

/// A member as the ring sees it.
package struct RingMember: Equatable, Sendable {
  /// Who it is.
  package let id: NodeID
  /// Its share in per cent of a plain member's: 1 to 1000, 100 by default.
  package let weight: UInt16
  /// Its zone; empty for none.
  package let zone: String
  /// What its places on the circle are computed from; by default its id.
  let position: NodeID

  package init(_ id: NodeID, weight: UInt16 = 100, zone: String = "", position: NodeID? = nil) {
    self.position = position ?? id
    self.id = id
    self.zone = zone
    self.weight = min(max(weight, 1), 1000)
  }
}

/// The consistent hash ring (Karger et al. 1997) with bounded loads: which members hold which partition.
///
/// Every member stands at 200 places of a circle, given by XXH3 of its id; every partition at one. A partition belongs
/// to the next member clockwise, and its replicas are the next ones that differ. With as few partitions as 1024, chance
/// alone would give some of 50 members twice their share. So each member has a capacity, a quarter above its share, and
/// a partition passes by members that are full: Mirrokni, Thorup and Zadimoghaddam, "Consistent Hashing with Bounded
/// Loads", 2016. Owners and copies (owner and replicas together) are bounded each.
///
/// The result depends on the set of members alone: not on their order, nor on what was assigned before. When a member
/// joins or leaves, its own share moves and, where that fills or frees others, a few partitions more.
///
/// Members may have room for less than their share. Partitions pass them by when they are full, the others take more,
/// and where nobody has room left a partition gets fewer copies.
///
/// Zones come before balance: each copy goes to a zone that has the fewest copies of its partition so far.
package struct HashRing: Sendable {
  /// Places on the circle of a member of weight 100.
  package static let virtualNodes = 200

  /// The members in the order of their positions; an assignment speaks of them by their place here.
  package let members: [RingMember]
  /// Their zones, by their place in `members`.
  package let zones: ZoneMap
  private let points: [Point]

  private struct Point: Sendable {
    let place: UInt64
    let member: UInt16
  }

  /// The ring of these members, whatever their order; a member named twice counts once. At most 65535 members.
  package init(_ members: [RingMember]) {
    var sorted = members.sorted { $0.position < $1.position }
    var kept = 0
    for index in sorted.indices where kept == 0 || sorted[kept - 1].id != sorted[index].id {
      sorted[kept] = sorted[index]
      kept += 1
    }
    sorted.removeSubrange(kept...)
    precondition(sorted.count <= Int(UInt16.max), "a ring of more than 65535 members")
    self.members = sorted
    zones = ZoneMap(sorted.map(\.zone))
    points = HashRing.points(of: sorted)
  }

  /// The places of all members in clockwise order; of two at one place, the lower member comes first.
  private static func points(of members: [RingMember]) -> [Point] {
    var points: [Point] = []
    points.reserveCapacity(members.count * virtualNodes)
    for (index, member) in members.enumerated() {
      for number in 0..<max(1, virtualNodes * Int(member.weight) / 100) {
        points.append(Point(place: place(member.position, UInt64(number)), member: UInt16(index)))
      }
    }
    points.sort { $0.place == $1.place ? $0.member < $1.member : $0.place < $1.place }
    return points
  }

  /// XXH3 of 24 bytes: the id's halves, then the number, little-endian each.
  private static func place(_ id: NodeID, _ number: UInt64) -> UInt64 {
    var words = (id.high.littleEndian, id.low.littleEndian, number.littleEndian)
    return withUnsafeBytes(of: &words) { xxh3($0.baseAddress, count: $0.count, seed: 0) }
  }

  /// Who holds which partition, by places in `members`.
  package struct Assignment: Equatable, Sendable {
    /// Copies of each partition: what was asked for, or as many as members and zones permit. Fewer where room lacks.
    package let copies: Int
    /// Behind those that hold a partition: nobody.
    fileprivate(set) var holders: [UInt16]
    fileprivate static var nobody: UInt16 { .max }

    /// The members that hold a partition, its owner first.
    package subscript(partition: Int) -> ArraySlice<UInt16> {
      let places = holders[partition * copies..<(partition + 1) * copies]
      return places.last == Assignment.nobody ? places.prefix { $0 != Assignment.nobody } : places
    }

    /// The member that should own a partition.
    package func owner(_ partition: Int) -> UInt16 { holders[partition * copies] }
  }

  /// Assigns every partition to `copies` distinct members, or to all if there are fewer. Uses fewer copies if one zone
  /// would otherwise have half of them: see `ZoneMap.quorumSize`.
  ///
  /// - Parameter room: how many partitions each member can hold at most, by its place in `members`; `.max` for one that
  ///   can hold as many as any, of which there must be one. Empty if all can.
  package func assignment(copies: Int, room: [Int] = []) -> Assignment {
    let copies = zones.quorumSize(atMost: min(max(copies, 1), members.count), among: members.indices)
    var result = Assignment(
      copies: copies, holders: [UInt16](repeating: Assignment.nobody, count: partitionCount * copies))
    guard copies > 0 else { return result }
    let room = room.isEmpty ? [Int](repeating: .max, count: members.count) : room
    precondition(room.count == members.count && room.contains(.max), "nobody has room for every partition")
    var loads = [Int](repeating: 0, count: members.count)
    let starts = (0..<partitionCount).map { firstPoint(from: HashRing.place(.none, UInt64($0))) }
    // Round by round: first every partition gets its owner, then its first replica, and so on, so that each round can
    // keep its own bound.
    for round in 0..<copies {
      let capacities = self.capacities(
        partitionCount * (round + 1), room: room.map { $0 == .max ? .max : $0 * (round + 1) / copies })
      for partition in 0..<partitionCount {
        let start = partition * copies
        guard
          let member = next(
            clockwiseFrom: starts[partition], avoiding: result.holders[start..<start + round],
            loads: loads, capacities: capacities, room: room)
        else { continue }
        result.holders[start + round] = member
        loads[Int(member)] += 1
      }
    }
    return result
  }

  /// What each member may hold of `total`: a quarter above its share, rounded down, but never less than the share
  /// rounded up, so that there is room for all. Those that have no room for their share hold what they can, and the
  /// others share the rest.
  private func capacities(_ total: Int, room: [Int]) -> [Int] {
    var capacities = room
    var sharing = Array(members.indices)
    var total = total
    while true {
      let weights = sharing.reduce(0) { $0 + Int(members[$1].weight) }
      let full = sharing.filter { room[$0] < total * Int(members[$0].weight) / weights }
      guard !full.isEmpty else {
        for index in sharing {
          let share = total * Int(members[index].weight)
          capacities[index] = min(room[index], max(share * 5 / (weights * 4), (share + weights - 1) / weights))
        }
        return capacities
      }
      total -= full.reduce(0) { $0 + room[$1] }
      sharing.removeAll { full.contains($0) }
    }
  }

  /// The first point clockwise from `place`; the number of points when it is the first one of all.
  private func firstPoint(from place: UInt64) -> Int {
    var low = 0
    var high = points.count
    while low < high {
      let middle = (low + high) / 2
      if points[middle].place < place { low = middle + 1 } else { high = middle }
    }
    return low
  }

  /// The next holder of a partition, among the members with room in the zones that have the fewest of its `holders`:
  /// the first one clockwise that is below its capacity, or else the first one. Nil if no member has room.
  ///
  /// The members are inspected first. Walking the whole circle for each partition that nobody has room for would keep a
  /// leader from leading.
  private func next(
    clockwiseFrom low: Int, avoiding holders: ArraySlice<UInt16>, loads: [Int], capacities: [Int], room: [Int]
  ) -> UInt16? {
    func share(_ member: UInt16) -> Int { zones.isEmpty ? 0 : zones.count(inZoneOf: member, among: holders) }
    var fewest = Int.max
    var hasCapacity = false
    for member in members.indices where loads[member] < room[member] && !holders.contains(UInt16(member)) {
      let share = share(UInt16(member))
      if share < fewest { (fewest, hasCapacity) = (share, false) }
      if share == fewest, loads[member] < capacities[member] { hasCapacity = true }
      if fewest == 0, hasCapacity { break }
    }
    guard fewest != .max else { return nil }
    let most = hasCapacity ? capacities : room
    for step in 0..<points.count {
      let index = low + step
      let member = points[index < points.count ? index : index - points.count].member
      if loads[Int(member)] < most[Int(member)], !holders.contains(member), share(member) == fewest { return member }
    }
    preconditionFailure("a member without a place on the circle")
  }
}
