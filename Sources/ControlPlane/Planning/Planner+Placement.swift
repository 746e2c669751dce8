import Topology
import Wire

// Who should hold which partition: the ring's word, and who stands in for those that are down.

/// What decides where partitions should be; as long as it is the same, so are they.
struct Placing: Equatable, Sendable {
  /// The ring's members by their ids: those that are active, and those that are down and may come back.
  var members: [RingMember]
  /// Copies that are wanted.
  var copies: UInt8
  /// How many partitions each member has memory for, as in `HashRing.assignment`.
  var room: [Int] = []
  /// Members of the ring that are down; and those of them that others stand in for.
  var down: [NodeID] = []
  var replaced: [NodeID] = []
  /// Whether all that are down are only late (`Topology.isLate`), so that a majority of the copies will do.
  var awaitsLateMembers: Bool = false

  /// Who should hold each partition, the wanted owner first. Those that are down keep their places; but where they are
  /// missed, others stand behind them, so that there are as many copies as members permit.
  func replicas(_ slot: (NodeID) -> MemberSlot) -> [SlotList] {
    let ring = HashRing(members)
    let assignment = ring.assignment(copies: Int(copies), room: room)
    let slots = ring.members.map { slot($0.id) }
    var replicas = (0..<partitionCount).map { partition in SlotList(assignment[partition].map { slots[Int($0)] }) }
    guard !down.isEmpty, down.count < members.count else { return replicas }
    let rest = withoutDown
    // Copies that stand in take memory, too. Only one ring at a time keeps to what members have room for, so where that
    // is little those that are missed lose their places.
    if !room.isEmpty, rest.members.count <= Int(copies) || !replaced.isEmpty { return rest.replicas(slot) }
    let standIns = rest.replicas(slot)
    let isDown = ring.members.map { down.contains($0.id) }
    let wanted = ring.zones.quorumSize(
      atMost: min(Int(copies), rest.members.count), among: isDown.indices.filter { !isDown[$0] })
    let places = Dictionary(uniqueKeysWithValues: slots.enumerated().map { ($1, UInt16($0)) })
    let isReplaced = ring.members.map { replaced.contains($0.id) }
    for partition in replicas.indices {
      let holders = assignment[partition]
      var present = holders.filter { !isDown[Int($0)] }
      // Where all must hold everything there is nothing to choose, and where a majority is missing nothing is written.
      let isUrgent = rest.members.count <= Int(copies) && !awaitsLateMembers || 2 * present.count <= wanted
      guard present.count < wanted, isUrgent || holders.contains(where: { isReplaced[Int($0)] }) else { continue }
      func share(_ member: UInt16) -> Int { ring.zones.count(inZoneOf: member, among: present) }
      let candidates = standIns[partition].map { places[$0]! }
      while present.count < wanted,
        let standIn = candidates.filter({ !present.contains($0) }).min(by: { share($0) < share($1) })
      {
        replicas[partition].append(slots[Int(standIn)])
        present.append(standIn)
      }
    }
    return replicas
  }

  /// Places fewer copies in the two zones that are active. A third zone that is down keeps its places until stand-ins
  /// would be chosen.
  mutating func limit(to copies: UInt8) {
    if Set(members.map(\.zone)).count > 2 {
      guard !replaced.isEmpty else { return }
      self = withoutDown
    }
    self.copies = copies
  }

  /// The same without those that are down.
  private var withoutDown: Placing {
    let left = members.indices.filter { !down.contains(members[$0].id) }
    var rest = Placing(members: left.map { members[$0] }, copies: copies)
    // Whoever has most of those that are left can hold as many as any.
    let most = room.isEmpty ? 0 : left.map { room[$0] }.max()!
    if !room.isEmpty { rest.room = left.map { room[$0] == most ? .max : room[$0] } }
    return rest
  }
}

/// How much data there is, in steps, so that partitions keep their places while it grows a little.
struct DataSize: Equatable, Sendable {
  /// MiB of one copy of everything, rounded up; 0 as long as nothing is known.
  private(set) var mebibytes = 0

  /// Takes what was measured; returns whether that is another step. It goes down only when much is gone.
  mutating func note(_ measured: Int) -> Bool {
    guard measured > mebibytes || measured < mebibytes / 2 else { return false }
    var step = 8
    while step < measured { step += max(1, step / 8) }
    defer { mebibytes = step }
    return step != mebibytes
  }
}

extension ControlPlane {
  /// Compares the ring with what the topology has. While more and more members come, it waits for a moment, so that
  /// partitions move once and not with each of them.
  func place(_ topology: Topology, _ plan: inout PartitionPlan, _ now: UInt64) {
    var present = topology.members.compactMap { $0 }
      .filter { $0.state == .active || $0.state == .down && isAwaited($0, topology) }
    // A node that restarts with its journal gets the same partitions again, unless the journal was cloned.
    let users = Dictionary(present.map { ($0.journal, 1) }, uniquingKeysWith: +)
    func position(_ member: Member) -> NodeID {
      member.journal != .none && users[member.journal] == 1 ? member.journal : member.id
    }
    present.sort { position($0) < position($1) }
    let members = present.map {
      RingMember(
        $0.id, weight: $0.weight, zone: settings.has(.placesWithoutZones) ? "" : $0.zone, position: position($0))
    }
    guard !members.isEmpty else { return }
    guard mayPlace(members, now) else {
      plan.isWaiting = true
      return
    }
    var placing = Placing(members: members, copies: topology.copies)
    placing.room = ControlPlane.room(present.map(\.memory), for: planner.data.mebibytes)
    placing.down = present.filter { $0.state == .down }.map(\.id)
    placing.awaitsLateMembers = present.allSatisfy { $0.state != .down || topology.isLate($0) }
    placing.replaced =
      placing.awaitsLateMembers ? [] : placing.down.filter { timers.timeInState(of: $0) >= settings.standInAfter }
    if placing.replaced != placing.down { plan.isWaiting = true }
    if let copies = CopyBudget(topology, dataMebibytes: planner.data.mebibytes).limit { placing.limit(to: copies) }
    if planner.ring?.placing != placing {
      planner.ring = (placing, placing.replicas { topology.slot(of: $0)! })
      planner.placedVersion = 0
    }
    var assignment = planner.ring!.assignment
    if !placing.room.isEmpty { raiseToFloor(&assignment, topology) }
    placeOnLeaver(&assignment, topology)
    let cut = settings.has(.bridgesWithoutStandIns) ? nil : planner.bridgedCut
    if let cut {
      for partition in assignment.indices {
        for slot in cut.standIns(for: partition, wanted: assignment[partition]) where !assignment[partition].isFull {
          assignment[partition].append(slot)
          plan.isWaiting = true
        }
      }
      planner.placedVersion = 0
    }
    guard planner.placedVersion != topology.version else { return }
    topology.partitions.withUnsafeBufferPointer { entries in
      for partition in entries.indices where entries[partition].replicas != assignment[partition] {
        plan.placements.append(.init(partition: PartitionID(UInt16(partition)), replicas: assignment[partition]))
      }
    }
    if plan.placements.isEmpty, cut == nil { planner.placedVersion = topology.version }
  }

  /// Partitions that members with so much memory can hold of so much data (MiB, 0 for unknown). Nodes that have less
  /// than three quarters of what the largest has may be filled by so much of it; all others count as equal, and are
  /// full together.
  static func room(_ memory: [UInt32], for data: Int) -> [Int] {
    guard let largest = memory.max(), largest > 0, data > 0 else { return [] }
    let room = memory.map { memory in
      guard memory > 0, 4 * UInt64(memory) < 3 * UInt64(largest) else { return Int.max }
      let count = partitionCount * Int(memory) * 3 / (4 * data)
      return count < partitionCount ? count : .max
    }
    return room.allSatisfy { $0 == .max } ? [] : room
  }

  /// Reckons how much data there is from what this leader has of it, and has partitions placed anew where that matters.
  func measureData(_ topology: Topology) {
    guard storedBytes > 0, let own = topology.slot(of: id) else { return }
    if planner.held.version != topology.version {
      planner.held = (topology.partitions.count { $0.synced.contains(own) }, topology.version)
    }
    let held: Int = planner.held.count
    var size = 0
    if held >= partitionCount / 32 {
      size = (storedBytes / held * partitionCount) >> 20
    } else if planner.data.mebibytes == 0, let memory = topology.member(id)?.memory {
      // Of a few partitions little is to be learned about all; but that they are few is what an earlier leader made of
      // it.
      let named = topology.partitions.count { $0.replicas.contains(own) }
      size = partitionCount * Int(memory) * 3 / (4 * max(1, named))
    }
    if size > 0, planner.data.note(size) { planner.idleVersion = 0 }
  }

  /// Whether a member that is down keeps its place in the ring, since it may come back with all it has. Not for as long
  /// as it stays a member: where one partition can't do without it, all others would be a copy short. One that no
  /// partition is meant for any more has lost its place, as an earlier leader saw.
  private func isAwaited(_ member: Member, _ topology: Topology) -> Bool {
    guard !member.hasAskedToLeave, !isExpired(member, topology), let slot = topology.slot(of: member.id) else {
      return false
    }
    return topology.isLate(member) || topology.partitions.contains { $0.replicas.contains(slot) }
  }

  /// Gives partitions a second copy that the ring has no memory for, but that the write floor requires. A full node
  /// then refuses writes, instead of a single node confirming them.
  private func raiseToFloor(_ assignment: inout [SlotList], _ topology: Topology) {
    let active: [MemberSlot] = topology.members.indices.filter { topology.members[$0]?.state == .active }.map(
      MemberSlot.init)
    for (partition, entry) in topology.partitions.enumerated()
    where assignment[partition].count < min(topology.writeFloor, entry.replicationFactor) {
      let others: [MemberSlot] = active.filter { !assignment[partition].contains($0) }
      if !others.isEmpty { assignment[partition].append(others[partition % others.count]) }
    }
  }

  /// If too few members are active for the write floor, a leaver receives the second copy of partitions that have lost
  /// theirs. It cannot exit before another member is active anyway.
  private func placeOnLeaver(_ assignment: inout [SlotList], _ topology: Topology) {
    guard topology.members.count(where: { $0?.state == .active }) == 1, topology.writeFloor > 1,
      let leaver: Int = topology.members.firstIndex(where: { $0?.state == .leaving })
    else { return }
    for (partition, entry) in topology.partitions.enumerated()
    where entry.isActive && !entry.synced.contains(where: { topology.members[Int($0)]?.state == .leaving }) {
      if !assignment[partition].isFull { assignment[partition].append(MemberSlot(leaver)) }
    }
  }

  /// Whether the ring may be computed for these members now: not while newcomers keep coming.
  private func mayPlace(_ members: [RingMember], _ now: UInt64) -> Bool {
    guard let known = planner.ring?.placing.members, known != members,
      members.contains(where: { !known.contains($0) })
    else {
      planner.newcomersSince = nil
      return true
    }
    var since = planner.newcomersSince ?? (members, first: now, last: now)
    if since.members != members { since = (members, first: since.first, last: now) }
    planner.newcomersSince = since
    guard now >= min(since.last + settings.placementDelay, since.first + 6 * settings.placementDelay) else {
      return false
    }
    planner.newcomersSince = nil
    return true
  }
}
