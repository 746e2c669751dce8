import Topology
import Wire

/// The leader's decisions about members that it hears, but whose links or cores do not work: which to take out of
/// service, and which may return.
struct FailoverPlan: Sendable {
  private let topology: Topology
  private let graph: FaultGraph
  /// By slot: whether the leader hears the member, and whether it also is active or has work to do before it leaves.
  private let isHeard: [Bool]
  private let isServing: [Bool]
  private let servingCount: Int
  /// The members in the graph: those that serve, and those that are down but heard.
  private let included: [Int]
  /// The active members that work, and reach all that serve.
  private let bridges: [Int]

  /// - Parameters:
  ///   - isHeard: by slot; true for the leader itself.
  ///   - slowLinks: the links of each member that have recently been slow or lossy.
  init(_ topology: Topology, _ reports: FaultReports, isHeard: [Bool], slowLinks: [NodeID: [NodeID]] = [:]) {
    self.topology = topology
    self.isHeard = isHeard
    let members = topology.members
    // A stop waits for every keeper's final snapshot, so one that cannot save it must make way for the others.
    let keepers = topology.isClosing && topology.keepers.count > 1 ? topology.keepers.map(\.id) : []
    let isServing = members.indices.map { slot in
      guard isHeard[slot], let member = members[slot] else { return false }
      guard member.state == .leaving else { return member.state == .active }
      return topology.holdsPartitions(MemberSlot(slot)) || keepers.contains(member.id)
    }
    self.isServing = isServing
    servingCount = isServing.count { $0 }
    let includes = members.indices.map { isServing[$0] || isHeard[$0] && members[$0]?.state == .down }
    included = includes.indices.filter { includes[$0] }
    let slowReports: [FaultReport?] = members.map { member in
      member.flatMap { slowLinks[$0.id] }.map { FaultReport(suspected: $0.compactMap(topology.slot(of:))) }
    }
    // If every majority has a slow link, a failover only moves the load from one slow member to another.
    let slow: [Int] = FaultGraph(slowReports, includes: includes).cover { _ in 0 }
    let graph = FaultGraph(
      members.map { $0.flatMap { reports[$0.id] } }, includes: includes,
      toleratesCongestion: 2 * slow.count >= included.count)
    self.graph = graph
    bridges = members.indices.filter { slot in
      isServing[slot] && members[slot]?.state == .active && !graph.isStalled[slot]
        && !graph.neighbours[slot].contains { isServing[$0] }
    }
  }

  /// The number of a member's links that are suspected or have failed.
  func linkFaults(of slot: Int) -> Int { graph.neighbours[slot].count }

  /// Whether one of the member's cores has stopped.
  func hasStalledCore(_ slot: Int) -> Bool { graph.isStalled[slot] }

  /// The members to which a member's links have failed.
  func unreachable(from slot: Int) -> [NodeID] { graph.failed[slot].map { topology.members[$0]!.id } }

  /// The members to take out of service now. None, unless a majority that reaches each other remains.
  ///
  /// - Parameters:
  ///   - canResign: whether another voter could lead instead of `leader`.
  ///   - record: how suspect a member's past makes it, in 16 bits.
  func victims(leader: Int, canResign: Bool, record: (NodeID) -> Int) -> [Int] {
    var isPresent = isServing
    // If all others leave, a member that is down is the only one that can keep the data. They make way for it.
    let needsHeir = topology.needsHeir
    func isHeir(_ slot: Int) -> Bool {
      needsHeir && topology.members[slot]?.state == .down && topology.members[slot]?.hasAskedToLeave == false
    }
    func canSpare(_ slot: Int) -> Bool {
      guard slot != leader || canResign else { return false }
      return topology.canSpare(MemberSlot(slot), present: isPresent) || isUseless(slot, present: isPresent)
    }
    // Suspected links choose the victim, but only a failed one between serving members is a reason to act.
    func isAtFault(_ slot: Int) -> Bool {
      isPresent[slot] && (graph.isStalled[slot] || graph.failed[slot].contains { isPresent[$0] || isHeir($0) })
    }
    guard isServing.indices.contains(where: isAtFault) else { return [] }
    let cover = graph.cover { slot in
      let member = topology.members[slot]!
      let reasons = [!isServing[slot] && !isHeir(slot), canSpare(slot), member.state == .leaving]
      let rank = reasons.reduce(0) { 2 * $0 + ($1 ? 1 : 0) }
      return (rank << 16 + record(member.id)) * 2 + (slot == leader ? 0 : 1)
    }
    let counted = isServing.indices.filter {
      isServing[$0] || topology.members[$0]?.state == .active || topology.members[$0]?.state == .down
    }
    guard 2 * counted.count(where: { isHeard[$0] && !cover.contains($0) }) > counted.count else { return [] }
    var victims: [Int] = []
    func takeOut(_ slots: [Int]) {
      for slot in slots where isAtFault(slot) && canSpare(slot) {
        victims.append(slot)
        isPresent[slot] = false
      }
    }
    takeOut(cover.filter { !works($0) })
    let working = cover.filter(works)
    var remaining = isPresent
    for slot in working { remaining[slot] = false }
    // A cut between two groups is bridged instead, if partitions would stall without one of them.
    let isSpare = working.allSatisfy { topology.canSpare(MemberSlot($0), present: remaining) }
    if isSpare || stranded.isEmpty { takeOut(working) }
    return victims
  }

  /// The members that cannot serve all keys, although both ends of their failed link work and must stay in service, as
  /// with one copy per partition. None, unless another member remains for their clients.
  var stranded: [Int] {
    let working = isServing.indices.filter(works)
    let stranded = working.filter { graph.failed[$0].contains(where: works) }
    let remains = working.contains { topology.members[$0]!.state == .active && !stranded.contains($0) }
    return remains ? stranded : []
  }

  /// The members of a partition's synced set that reach a majority of its copies. Nil if they are too few to answer a
  /// fence.
  func connectedCopies(of entry: PartitionEntry) -> SlotList? { connectedCopies(of: entry, among: isServing) }

  private func connectedCopies(of entry: PartitionEntry, among present: [Bool]) -> SlotList? {
    let serving = entry.synced.filter { Int($0) < present.count && present[Int($0)] }
    let connected = serving.filter { slot in
      serving.count { !graph.neighbours[Int(slot)].contains(Int($0)) } > Int(entry.replicationFactor) / 2
    }
    return connected.count >= entry.promisesNeeded ? connected : nil
  }

  /// The members that should get a temporary copy, because the owner reaches too few of the partition's copies and no
  /// other copy could replace it. That happens if the synced set shrank just before or during the cut.
  ///
  /// - Parameter wanted: the partition's replicas according to the ring.
  func standIns(for partition: Int, wanted: SlotList) -> [MemberSlot] {
    let entry = topology.partitions[partition]
    guard entry.isActive, let owner = entry.owner.map(Int.init), connectedCopies(of: entry) == nil else { return [] }
    func isCopy(_ slot: Int) -> Bool { entry.synced.contains(MemberSlot(slot)) || wanted.contains(MemberSlot(slot)) }
    let reached = isServing.indices.filter { works($0) && !graph.neighbours[owner].contains($0) }
    let missing = Int(entry.replicationFactor) / 2 + 1 - reached.count(where: isCopy)
    guard missing > 0 else { return [] }
    // Each partition starts at another slot, which spreads the copies.
    return reached.filter { !isCopy($0) && topology.members[$0]!.state == .active }
      .sorted { ($0 + partition) % isServing.count < ($1 + partition) % isServing.count }
      .prefix(missing).map { MemberSlot($0) }
  }

  /// Whether a member serves, and reaches a bridge or most of those that serve, or would if those that are down
  /// returned.
  private func works(_ slot: Int) -> Bool {
    guard isServing[slot], !graph.isStalled[slot] else { return false }
    return isConnected(slot) || 2 * graph.neighbours[slot].count { isServing[$0] } < servingCount
  }

  /// Whether a member reaches most of the others, or a bridge.
  private func isConnected(_ slot: Int) -> Bool {
    2 * graph.neighbours[slot].count < included.count
      || bridges.contains { $0 != slot && !graph.neighbours[slot].contains($0) }
  }

  /// Whether a member that is down belongs to a group that has most copies of some partition, and whose cut can be
  /// bridged if the whole group returns.
  private func completesGroup(_ slot: Int) -> Bool {
    var present = isServing
    for other in included where !graph.isStalled[other] && isConnected(other) { present[other] = true }
    func reachesAll(_ bridge: Int) -> Bool { !graph.neighbours[bridge].contains { present[$0] } }
    guard present[slot], bridges.contains(where: reachesAll) else { return false }
    return topology.partitions.contains { entry in
      entry.synced.contains(MemberSlot(slot)) && connectedCopies(of: entry) == nil
        && connectedCopies(of: entry, among: present)?.contains(MemberSlot(slot)) == true
    }
  }

  /// Whether keeping a member in service helps none of the partitions that would stall without it, while it harms all
  /// others that it owns: most members cannot reach it, or a core has stalled and it has no partition's only copy.
  private func isUseless(_ slot: Int, present: [Bool]) -> Bool {
    if 2 * graph.failed[slot].count(where: { present[$0] }) > present.count(where: { $0 }) - 1 { return true }
    return graph.isStalled[slot] && !topology.partitions.contains { $0.synced == [MemberSlot(slot)] }
  }

  /// Whether a member that is down would disturb those that serve. If partitions are stalled without it, a few bad
  /// links are the lesser evil: it is taken out again once they have an owner.
  func isFaulty(_ slot: Int) -> Bool {
    let faults = graph.neighbours[slot].count { isServing[$0] }
    guard faults > 0, !graph.isStalled[slot] else { return graph.isStalled[slot] }
    return !completesGroup(slot) && (2 * faults >= servingCount || !endsStall(slot))
  }

  /// Whether the cluster cannot wait for a member's back-off to end.
  func isNeeded(_ slot: Int) -> Bool {
    let expected = topology.members.count { $0?.state == .active || $0?.state == .down }
    let active = topology.members.indices.count { isHeard[$0] && topology.members[$0]?.state == .active }
    return 2 * active <= expected
      || topology.partitions.contains { topology.isStalled($0) && $0.isHeld(by: MemberSlot(slot)) }
      || !graph.neighbours[slot].isEmpty && completesGroup(slot)
  }

  /// Whether a stalled partition would get an owner if this member returned.
  private func endsStall(_ slot: Int) -> Bool {
    topology.partitions.contains { entry in
      topology.isStalled(entry) && entry.hasFenceQuorum { $0 == slot || isServing[Int($0)] }
    }
  }
}
