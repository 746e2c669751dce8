import Basics
import Wire

/// Whether a node that has joined is ready: a load balancer may send it requests, and an orchestrator may stop the next
/// node without endangering data.
package struct Readiness: Equatable, Sendable {
  /// Why the next node must not stop yet, although this one has the copies that are assigned to it.
  enum Obstacle: Equatable, Sendable {
    /// So many partitions lack a copy because this node has no memory for it.
    case tooSmall(partitions: Int)
    /// The data would not fit on the other members if this one left.
    case cannotTakeOver(from: String)
    /// So many partitions lack copies, which these members have yet to receive.
    case missingCopies(partitions: Int, members: [String])
    /// The voters could not lose another one and keep a majority.
    case missingVoters
    /// A vote is due to this node, but it is not a voter yet.
    case missingVote
  }

  /// Partitions that the node should hold, and those whose synced set it is in.
  private(set) var wanted = 0
  private(set) var inSync = 0
  /// Other members that own partitions, and those to which a link is up.
  private(set) var owners = 0
  private(set) var reachable = 0
  /// Partitions that have no owner now.
  private(set) var ownerless = 0
  /// Those of them that cannot get one.
  package let stalled: Int
  private(set) var obstacle: Obstacle?

  /// - Parameters:
  ///   - readyCopies: see `Limits.readyCopies`.
  ///   - partitionBytes: the median size of the partitions that this node holds; nil if it is unknown.
  package init(
    _ topology: Topology, own: MemberSlot, readyCopies: Int, isVoteDue: Bool, partitionBytes: Int?,
    isLinked: (NodeID) -> Bool
  ) {
    stalled = topology.stalledCount
    var isOwner = [Bool](repeating: false, count: topology.members.count)
    for entry in topology.partitions {
      if entry.replicas.contains(own) {
        wanted += 1
        if entry.synced.contains(own) { inSync += 1 }
      }
      if let owner = entry.owner, entry.isActive { isOwner[Int(owner)] = true } else { ownerless += 1 }
    }
    for slot in isOwner.indices where isOwner[slot] && slot != Int(own) {
      owners += 1
      if let owner = topology.members[slot], isLinked(owner.id) { reachable += 1 }
    }
    obstacle =
      Readiness.copyObstacle(topology, own, readyCopies)
      ?? (hasCopies ? Readiness.takeOverObstacle(topology, own, partitionBytes) : nil)
      ?? (topology.hasBrittleMajority ? .missingVoters : isVoteDue ? .missingVote : nil)
  }

  /// Every partition must have all its copies, unless placement gave it fewer because members are too small. That is
  /// acceptable if this node holds the partition, since an update to more memory must be able to replace the small
  /// members, or if enough large members hold it.
  private static func copyObstacle(_ topology: Topology, _ own: MemberSlot, _ readyCopies: Int) -> Obstacle? {
    let isActive = topology.members.map { $0?.state == .active }
    let active = isActive.count { $0 }
    let isLate: [Bool] = topology.members.map { $0.map(topology.isLate) ?? false }
    let copies = topology.affordableCopies
    let small = topology.smallMembers.compactMap { topology.slot(of: $0.id) }
    let hasEnoughLarge = active - small.count >= min(copies, readyCopies)
    var (unplaced, missing) = (0, 0)
    var lacking: Set<MemberSlot> = []
    for entry in topology.partitions {
      var required = copies
      if !small.isEmpty, entry.replicas.count < copies {
        if entry.replicas.contains(own) {
          required = entry.replicas.count
        } else if small.contains(own) {
          required = max(entry.replicas.count, min(copies, readyCopies))
          if !hasEnoughLarge { unplaced += 1 }
        }
      }
      let late: Int = entry.replicas.count { isLate[Int($0)] }
      if late > 0 { required = min(required, entry.replicas.count - late) }
      guard entry.synced.count(where: { isActive[Int($0)] }) < required else { continue }
      missing += 1
      for slot in entry.replicas where !entry.synced.contains(slot) { lacking.insert(slot) }
    }
    if unplaced > 0 { return .tooSmall(partitions: unplaced) }
    guard missing > 0 else { return nil }
    let members = lacking.compactMap { topology.members[Int($0)]?.label }
    return .missingCopies(partitions: missing, members: members.sorted())
  }

  /// If a larger member may be the next to stop, and it is the last large one or has the only copies, the others must
  /// have memory for everything.
  private static func takeOverObstacle(
    _ topology: Topology, _ own: MemberSlot, _ partitionBytes: Int?
  ) -> Obstacle? {
    let active = topology.members.compactMap { $0 }.filter { $0.state == .active }
    guard topology.copies == 1 || topology.smallMembers.count == active.count - 1,
      active.allSatisfy({ $0.memory > 0 }), let largest = active.max(by: { $0.memory < $1.memory }),
      let memory = topology.members[Int(own)]?.memory, memory < largest.memory
    else { return nil }
    let rest = (active.reduce(0) { $0 + Int($1.memory) } - Int(largest.memory)) << 20
    // The median, because one atomic map or log says nothing about the other partitions. Without any sample, assume
    // that the largest member is full.
    let copies = min(Int(topology.copies), active.count - 1)
    let needed = partitionBytes.map { $0 * partitionCount * copies * 4 / 3 } ?? Int(largest.memory) << 20
    return needed <= rest ? nil : .cannotTakeOver(from: largest.label)
  }

  private var hasCopies: Bool { wanted > 0 && inSync == wanted }
  var reachesOwners: Bool { reachable == owners && ownerless == 0 }
  /// Whether the node reaches the owners of all partitions that are not stalled.
  package var reachesPossibleOwners: Bool { reachable == owners && ownerless == stalled }

  /// The response of `/readyz`; nil if the node is ready.
  package var problem: Problem? {
    switch obstacle {
    case .tooSmall, .cannotTakeOver:
      return Problem(
        .unavailable, "The node has too little memory for the data. Do not stop another node: see /readyz?verbose.")
    case _ where stalled > 0:
      return Problem(.unavailable, "Some partitions wait for nodes that are down: see /readyz?verbose.")
    case _ where !hasCopies: return Problem(.unavailable, "The node is still receiving its copies of the data.")
    case _ where !reachesOwners: return Problem(.unavailable, "The node can't reach the owners of all partitions yet.")
    case .missingCopies: return Problem(.unavailable, "Other nodes still lack copies of the data: see /readyz?verbose.")
    case .missingVoters: return Problem(.unavailable, "The cluster is still replacing a lost node.")
    case .missingVote: return Problem(.unavailable, "The node is waiting to become a voter.")
    case nil: return nil
    }
  }

  /// Explains the obstacle; nil if there is none, or if the node is merely still receiving its copies.
  package func warning(node: String) -> (reason: String, text: String)? {
    func warning(_ reason: String, _ text: String) -> (String, String) {
      (reason, "\(node) is not ready: \(text)")
    }
    let remedy = "Restart it with more --memory, or add nodes, before you stop another node."
    switch obstacle {
    case .tooSmall(let count):
      return warning("memory", "it has too little memory for \(count) partitions that need another copy. \(remedy)")
    case .cannotTakeOver(let member):
      return warning("memory", "without \(member) there would be too little memory for the data. \(remedy)")
    case .missingCopies(let count, let members) where hasCopies:
      let location = members.isEmpty ? "" : " on \(members.joined(separator: ", "))"
      return warning("copies", "copies are missing\(location) (partitions: \(count)). Do not stop another node.")
    case .missingVoters where hasCopies:
      return warning("voters", "the cluster would not tolerate the loss of another voter.")
    case .missingVote where hasCopies: return warning("voters", "it is waiting to become a voter.")
    default: return nil
    }
  }

  /// The checks of `NodeStatus`. Once the node has been ready, they only warn.
  func checks(wasReady: Bool) -> [NodeStatus.Check] {
    let failure: NodeStatus.Verdict = if !wasReady, let problem { .failed(problem) } else { .warning }
    let unowned = ownerless == 0 ? "" : ", \(ownerless) partitions without an owner"
    var checks: [NodeStatus.Check] = [
      .init(.replicas, hasCopies ? .ok : failure, "\(inSync) of \(wanted) in sync"),
      .init(
        .owners, reachesOwners && stalled == 0 ? .ok : failure, "\(reachable) of \(owners) others reachable\(unowned)"),
    ]
    if obstacle != nil, !wasReady { checks.append(.init(.redundancy, failure, "no other node may stop yet")) }
    return checks
  }
}
