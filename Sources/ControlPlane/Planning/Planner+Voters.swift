import ServerWire
import Topology
import Wire

// The leader's plans for the voters and the write floor.

extension ControlPlane {
  /// Takes the next step of the `VoterPlan`, and lowers the floor of a cluster that was scaled to one node.
  func planVoters(_ topology: Topology, _ now: UInt64) {
    guard parts.raft.mayChangeVoters, parts.raft.applied == parts.raft.lastIndex else { return }
    let voters: [NodeID] = parts.raft.voters
    let members: [Member] = topology.members.compactMap(\.self)
    guard members.count > 1 || topology.recordedFloor > 1 else { return }
    let absent: [Member]? = absentPeersOfSoleHolder(members, topology)
    // Signals arrive unevenly, so the last member may be about to stop as well.
    planner.loneSince = absent?.isEmpty == true ? planner.loneSince ?? now : nil
    let isScaledToOne: Bool = planner.loneSince.map { now >= $0 + settings.loneVoterDelay } ?? false
    let isRestartingInTurn: Bool = mayBeRestartingInTurn(topology)
    let isSoleVoterDue: Bool =
      isScaledToOne || isRestartingInTurn || absent.map { leaversYield(to: $0, members, topology, now) } == true
    noteEstablished(members, topology)
    // A member without bad links may have to lead, if it alone reaches both sides of a cut.
    var contenders: [VoterPlan.Contender] = members.map { contender($0, voters, topology, now) }
      .sorted { failover.reports[$0.member.id] == nil && failover.reports[$1.member.id] != nil }
    if isRestartingInTurn, let own: Int = contenders.firstIndex(where: { $0.member.id == id }) {
      contenders[own].claim = .active
    }
    switch VoterPlan(topology, leader: id, contenders, isSoleVoterDue: isSoleVoterDue).nextStep {
    case .add(let node): change(voters: voters + [node], now)
    case .remove(let node): change(voters: voters.filter { $0 != node }, now)
    case .transferLeadership(let node): parts.raft.transfer(to: node, now)
    case nil: break
    }
    // In the same step as the last vote, so that no member is admitted in between.
    if isScaledToOne, parts.raft.voters == [id], topology.recordedFloor > 1 { propose(.setFloor(1), now) }
  }

  /// If this leader is the only active member and holds every partition: the other members that have neither asked to
  /// leave, nor been given up by an operator, nor restarted as another member. Otherwise nil.
  private func absentPeersOfSoleHolder(_ members: [Member], _ topology: Topology) -> [Member]? {
    guard !isLeaving, members.allSatisfy({ ($0.state == .active) == ($0.id == id) }), let own = topology.slot(of: id),
      topology.partitions.allSatisfy({ $0.synced.contains(own) || $0.synced.isEmpty })
    else { return nil }
    guard !settings.has(.leavesBesideSilence) else { return [] }
    return members.filter { member in
      let hasRestarted: Bool =
        isDead(member, topology)
        && members.contains { $0.id != member.id && $0.state != .down && $0.peer == member.peer }
      return member.id != id && !member.hasAskedToLeave && !hasRestarted && !successors.givenUp.contains(member.id)
    }
  }

  /// Whether the leavers give up their votes because the absent members are silent. The leader can then admit
  /// replacements even if the leavers are killed. Nodes with a data directory can return, so they keep their votes.
  private func leaversYield(to absent: [Member], _ members: [Member], _ topology: Topology, _ now: UInt64) -> Bool {
    let leavers: [Member] = members.filter(\.hasAskedToLeave)
    return topology.permits(.writeFloor) && !absent.isEmpty && !leavers.isEmpty
      && leavers.allSatisfy { $0.journal == .none }
      && absent.allSatisfy { $0.state == .down && isSilent($0.id, for: settings.yieldAfter, now) }
  }

  /// Whether all running members are leaving, but one had already been waiting beside a member that is down. That looks
  /// like restarts in turn rather than a stop, so the others yield to this leader, which can admit their successors.
  func mayBeRestartingInTurn(_ topology: Topology) -> Bool {
    guard isLeaving, leader == id, topology.isWritten, topology.permits(.writeFloor), topology.writeFloor > 1 else {
      return false
    }
    let members: [Member] = topology.members.compactMap(\.self)
    let waits: [UInt64] = members.filter { $0.state == .leaving }.map { timers.timeInState(of: $0.id) }
    guard let (shortest, longest) = waits.min().map({ ($0, waits.max()!) }),
      longest >= shortest + settings.loneVoterDelay,
      members.allSatisfy({ $0.journal == .none && ($0.state == .leaving || $0.state == .down) }),
      members.contains(where: { !$0.hasAskedToLeave }), let own: MemberSlot = topology.slot(of: id)
    else { return false }
    return topology.partitions.allSatisfy { $0.synced.contains(own) }
  }

  /// Records the members that have received all copies that the ring assigns to them.
  private func noteEstablished(_ members: [Member], _ topology: Topology) {
    guard members.contains(where: { $0.state == .active && !planner.established.contains($0.id) }) else { return }
    var isPlaced: [Bool] = topology.members.map { _ in false }
    var lacksCopies: [Bool] = isPlaced
    for entry in topology.partitions {
      for slot in entry.replicas {
        isPlaced[Int(slot)] = true
        if !entry.synced.contains(slot) { lacksCopies[Int(slot)] = true }
      }
    }
    // The ring may assign nothing to a member with very little memory.
    let ring: [RingMember] = planner.placedVersion == topology.version ? planner.ring?.placing.members ?? [] : []
    planner.established.formIntersection(members.map(\.id))
    for case (let slot, let member?) in topology.members.enumerated() where !lacksCopies[slot] {
      if isPlaced[slot] || ring.contains(where: { $0.id == member.id }) { planner.established.insert(member.id) }
    }
  }

  private func contender(_ member: Member, _ voters: [NodeID], _ topology: Topology, _ now: UInt64)
    -> VoterPlan.Contender
  {
    let claim: VoterPlan.Claim =
      switch member.state {
      case .active: .active
      case .leaving: holdsPartitions(member.id, topology) ? .leavingWithData : .leaving
      // `returnOrResign` decides about a leader that is down.
      case _ where member.id == id: .active
      case .down: member.hasAskedToLeave || isDead(member, topology) ? .unfit : .down
      case .joining: .unfit
      }
    let isVoter: Bool = voters.contains(member.id)
    return VoterPlan.Contender(
      member: member, claim: claim, isVoter: isVoter,
      isHeard: member.id == id || isHeard(member.id, now) && (isVoter || health(of: member.id) == .healthy),
      isCaughtUp: parts.raft.hasApplied(member.id, parts.raft.applied),
      isEstablished: planner.established.contains(member.id), isExpired: isExpired(member, topology),
      timeInState: timers.timeInState(of: member.id))
  }

  /// Proposes other voters, provided that a majority of them has answered the last heartbeat.
  private func change(voters: [NodeID], _ now: UInt64) {
    let live: Int = voters.count { voter in
      voter == id || parts.raft.heard(voter).map { now < $0 + settings.heartbeat * 3 / 2 } == true
    }
    if live > voters.count / 2 { _ = try? parts.raft.propose(voters: voters, now) }
  }
}
