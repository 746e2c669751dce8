import ServerWire
import Topology
import Wire

/// What the leader wants to change: from the topology, the members' leases and their health to the next commands.
///
/// It plans only on a settled log (everything in it is applied), so that each plan sees the outcome of the last one,
/// and a new leader begins with what its predecessors left. Every command is conditional, so a plan that was overtaken
/// does nothing.
struct Planner: Sendable {
  /// Nodes that asked to be members, or told their name and addresses.
  var newcomers: [Member] = []
  /// Members with journals that have asked to leave, and when that is proposed. If all members are stopping, their
  /// requests then take effect together: no copy moves, and each journal stays complete.
  var leavers: (ids: [NodeID], due: UInt64)?
  /// The term in which this node began to plan.
  var term = Term(0)
  /// Members that this leader has seen with all their copies.
  var established: Set<NodeID> = []
  /// Members that are down, and since when they have worked without a fault.
  var workingSince: [NodeID: UInt64] = [:]
  /// The current plan, while members stay in service although links between them have failed.
  var bridgedCut: FailoverPlan?
  /// Since when this leader holds everything, and all other members have asked to leave.
  var loneSince: UInt64?
  /// What decided where partitions should be, and where that is, so that it isn't computed without need.
  var ring: (placing: Placing, assignment: [SlotList])?
  /// How much data the cluster has, by what this leader holds.
  var data = DataSize()
  /// The number of partitions that this leader holds, at a version of the topology.
  var held: (count: Int, version: UInt64) = (0, 0)
  /// The topology's version at which everything was placed by that ring.
  var placedVersion: UInt64 = 0
  /// Members with some that the ring doesn't know yet, since when there are some, and since when it is these.
  var newcomersSince: (members: [RingMember], first: UInt64, last: UInt64)?
  /// The topology's version at which nothing was left to do for partitions.
  var idleVersion: UInt64 = 0
  /// The topology's version that was planned for last; what waits is looked at again with the members.
  var plannedVersion: UInt64 = 0
  /// The last entry that was applied when the leader last looked.
  var seenIndex = LogIndex(0)
  /// When the members are looked at again.
  var nextLook: UInt64 = 0
  /// The cluster is over: since when the leader waits for all to know.
  var dissolvedSince: UInt64?

  /// Partitions of whose synced set members are gone: since when, at this version of the entry.
  var stuck: [Int: (version: UInt32, since: UInt64)] = [:]

  /// Since when this leader has seen the current round of the recovery.
  var recoverySince: (round: UInt32, time: UInt64)?

  /// What the nodes want for their partitions, and whether any of it is new.
  var partitionRequests = PartitionRequestBook()
  var hasPartitionRequests = false

  /// How many members vote: the largest odd number of them, at most 5.
  static func voterCount(_ members: Int) -> Int { min(5, max(1, members - (1 - members % 2))) }
}

extension ControlPlane {
  /// A leader's share of every step.
  func lead(_ now: UInt64) {
    if planner.term != parts.raft.term {
      let newcomers = planner.newcomers
      planner = Planner()
      planner.newcomers = newcomers
      planner.term = parts.raft.term
      parts.raft.setLearners(parts.news.addresses.map(\.id).filter { $0 != id }, now)
      barDownMembers()
    }
    let isTime = now >= planner.nextLook
    guard
      isTime || planner.hasPartitionRequests || !planner.newcomers.isEmpty || planner.seenIndex != parts.raft.applied
    else {
      return
    }
    guard parts.raft.isSettled, parts.raft.applied == parts.raft.lastIndex, parts.hasTopology else { return }
    planner.seenIndex = parts.raft.applied
    if let other = parts.topology.dissolved { return conclude(other, now) }
    if !planner.newcomers.isEmpty { admitNewcomers(parts.topology, now) }
    if isTime {
      planner.nextLook = now + settings.heartbeat
      if let (ids, due) = planner.leavers, now >= due {
        planner.leavers = nil
        for node in ids where parts.topology.member(node)?.state == .active { propose(.setState(node, .leaving), now) }
        return applyCommitted(now)
      }
      planRoster(parts.topology, now)
      planMembers(parts.topology, now)
      measureData(parts.topology)
      planCopies(parts.topology, now)
      planLevel(parts.topology, now)
      if let successor { propose(.dissolve(successor), now) }
    } else if parts.raft.voters.count % 2 == 0 {
      // Half-way through a replacement one loss more may cost the majority: the other half doesn't wait for its time.
      planVoters(parts.topology, now)
    }
    let version = parts.topology.version
    let isAnew = version != planner.plannedVersion
    let wants = planner.hasPartitionRequests || (version != planner.idleVersion && (isTime || isAnew))
    if wants, parts.raft.bulkRoom(now) >= Int(settings.bulkRate / 4) {
      planner.hasPartitionRequests = false
      planner.plannedVersion = version
      planPartitions(parts.topology, now)
    }
    // What was proposed may be committed at once, by a leader that is the only voter.
    applyCommitted(now)
  }

  /// The cluster that this one should dissolve into, since it has nothing to lose.
  private var successor: ClusterID? {
    if parts.topology.hasOnlyRestoredData { return rivals.successor(ofRestored: cluster) }
    return parts.topology.isWritten ? nil : rivals.successor(of: cluster)
  }

  /// The cluster has dissolved: once every member that can know does, so does the leader.
  private func conclude(_ other: ClusterID, _ now: UInt64) {
    guard let since = planner.dissolvedSince else {
      planner.dissolvedSince = now
      return
    }
    let lagging = parts.topology.members.compactMap { $0 }.contains {
      $0.state != .down && !parts.raft.hasApplied($0.id, parts.topology.index)
    }
    if !lagging || now >= since + settings.joinTimeout { begin(anew: .dissolved(other)) }
  }

  private func admitNewcomers(_ topology: Topology, _ now: UInt64) {
    let isOutranked: Bool = rivals.hasSenior(to: topology)
    for newcomer in planner.newcomers where understandsCluster(newcomer, topology) {
      guard !isOutranked || topology.slot(of: newcomer.id) != nil else { continue }
      var changed: Topology = topology
      if changed.change(.addMember(newcomer)) { propose(.addMember(newcomer), now) }
    }
    planner.newcomers = []
  }

  // MARK: Members

  /// Moves members between joining, active, down and gone, and the votes with them.
  private func planMembers(_ topology: Topology, _ now: UInt64) {
    planner.workingSince = planner.workingSince.filter { topology.member($0.key)?.state == .down }
    planner.bridgedCut = nil
    let plan = failoverPlan(topology, now)
    if resignIfCutOff(plan, topology, now) { return }
    // Who leads is there, whatever an earlier leader thought.
    if topology.member(id)?.state == .joining { propose(.setState(id, .active), now) }
    if let plan { takeOutOfService(by: plan, topology, now) }
    var size = topology.members.count { $0.map { isStaying($0, topology) } ?? false }
    for case (let slot, let member?) in topology.members.enumerated() where member.id != id {
      switch member.state {
      case .joining:
        if isInStep(member.id, now), !awaitsDetails(of: member, topology),
          !awaitsPredecessor(of: member, topology, now)
        {
          propose(.setState(member.id, .active), now)
        } else if hasFailedToJoin(member, topology, now) {
          // It never came, or went again before it was active: it holds nothing.
          release(member, topology, now)
        }
      case .active, .leaving: if isLost(member.id, now) { markDown(member, now) }
      case .down:
        let isResponsive = isHeard(member.id, now) && health(of: member.id) == .healthy
        if hasRecovered(slot, member.id, isResponsive: isResponsive, plan!, now), isBack(member.id, now) {
          markUp(member, now)
        } else if mayEvict(member, size: size, topology, now), release(member, topology, now) {
          if isStaying(member, topology) { size -= 1 }
        } else if isExpired(member, topology), topology.isNamed(MemberSlot(slot)) {
          // The ring does without it from now on.
          planner.idleVersion = 0
        }
      }
      if member.state == .leaving { release(member, topology, now) }
    }
    if let plan, topology.member(id)?.state == .down { returnOrResign(plan, topology, now) }
    planVoters(topology, now)
  }

  /// Whether a member counts towards the size of the cluster: it is active, or it is down and may return.
  private func isStaying(_ member: Member, _ topology: Topology) -> Bool {
    member.state == .active || member.state == .down && !member.hasAskedToLeave && !isDead(member, topology)
  }

  /// Whether a member that is down may be removed. Silence never takes a cluster below three members, nor a crash below
  /// its floor: the last member would appear to be the result of scaling in.
  private func mayEvict(_ member: Member, size: Int, _ topology: Topology, _ now: UInt64) -> Bool {
    if member.hasAskedToLeave || successors.givenUp.contains(member.id) { return true }
    if isDead(member, topology) { return size >= topology.writeFloor }
    guard isSilent(member.id, for: expiry(of: member, topology), now) else { return false }
    return size > 3 || topology.voters.count == 1 && topology.writeFloor == 1
  }

  /// Whether a member that is down or joining has sent nothing for so long. A new leader first gives it time to answer,
  /// since in a large cluster a follower hears only some of the members.
  func isSilent(_ node: NodeID, for duration: UInt64, _ now: UInt64) -> Bool {
    timers.silence(of: node) >= duration && now >= parts.raft.electedAt + settings.lease
  }

  /// How this node sees another member by its pings; nil before there is a topology.
  func health(of node: NodeID) -> HealthState? {
    parts.hasMembership ? parts.membership.health(node)?.state : nil
  }

  func isHeard(_ node: NodeID, _ now: UInt64) -> Bool {
    parts.raft.heard(node).map { !hasRun(for: settings.replyTimeout, since: $0, now) } ?? false
  }

  /// Whether a member answers and has applied what the leader has.
  private func isInStep(_ node: NodeID, _ now: UInt64) -> Bool {
    isHeard(node, now) && parts.raft.hasApplied(node, parts.raft.applied)
  }

  /// Whether nothing keeps the leader from taking a member's partitions: it can hold no lease any more, and the others
  /// don't hear it either, or it was so for a while.
  private func isLost(_ node: NodeID, _ now: UInt64) -> Bool {
    if settings.has(.fencesEarly), !isHeard(node, now) { return true }
    guard let end = parts.raft.leaseEnd(of: node), now >= end, !isHeard(node, now) else { return false }
    return health(of: node) == .unhealthy || hasRun(for: settings.downGrace, since: end, now)
  }

  /// Whether a member that was down can be trusted again.
  private func isBack(_ node: NodeID, _ now: UInt64) -> Bool {
    isInStep(node, now) && timers.timeInState(of: node) >= settings.downGrace
  }

  /// Returns a member that is down to service.
  func markUp(_ member: Member, _ now: UInt64) {
    propose(.setState(member.id, member.hasAskedToLeave ? .leaving : .active), now)
  }

  /// Returns whether the entry was proposed.
  @discardableResult
  func markDown(_ member: Member, _ now: UInt64) -> Bool {
    guard let index = propose(.setState(member.id, .down), now) else { return false }
    parts.raft.withholdLease(member.id, until: index)
    return true
  }

  /// Whether a joining member has been silent for long, or a running member has its address.
  private func hasFailedToJoin(_ member: Member, _ topology: Topology, _ now: UInt64) -> Bool {
    guard !isHeard(member.id, now) else { return false }
    return isSilent(member.id, for: settings.evictAfter, now) || successors.givenUp.contains(member.id)
      || topology.members.contains { $0?.state == .active && $0?.peer == member.peer && isHeard($0!.id, now) }
  }

  /// Whether a member that is down was replaced: another node, which is active, has its address, so its process is gone
  /// for good, and partitions need not wait for it to get their copies back. The same where one that seeks a cluster is
  /// heard there, where an operator gave it up, and where survivors have excluded it.
  func isReplaced(_ member: Member, _ topology: Topology) -> Bool {
    successors.prove(member.id) || topology.excluded.contains(member.id)
      || member.peer != .none
        && topology.members.contains { $0?.state == .active && $0?.id != member.id && $0?.peer == member.peer }
      || member.journal != .none && member.id != id && health(of: member.id) != .healthy
        && topology.members.contains { $0?.state == .active && $0?.id != member.id && $0?.journal == member.journal }
  }

  /// Whether a member is dead, or counts as that: its process was replaced, or it has been down for so long that the
  /// partitions which it holds wait for it no longer. One that is merely cut off may come back with all it has.
  func isGone(_ member: Member, _ topology: Topology, _ now: UInt64) -> Bool {
    guard member.state == .down else { return false }
    if isReplaced(member, topology) { return true }
    // A journal outlasts any absence.
    return member.journal == .none && isSilent(member.id, for: max(settings.evictAfter, settings.abandonAfter), now)
  }

  /// Removes a member if the cluster has enough copies and voters without it. Returns whether that was proposed.
  @discardableResult
  private func release(_ member: Member, _ topology: Topology, _ now: UInt64) -> Bool {
    guard topology.canRemove(member.id) else { return false }
    // The leader may end before a member has heard of its removal, which would then wait for the final snapshot.
    guard !topology.isClosing else { return false }
    return propose(.removeMember(member.id), now) != nil
  }

  func holdsPartitions(_ node: NodeID, _ topology: Topology) -> Bool {
    topology.slot(of: node).map(topology.holdsPartitions) ?? false
  }

  /// Whether a member has been down for so long that the cluster does without it, or its process was replaced.
  func isExpired(_ member: Member, _ topology: Topology) -> Bool {
    member.state == .down
      && (timers.timeInState(of: member.id) >= expiry(of: member, topology) || isReplaced(member, topology))
  }

  private func expiry(of member: Member, _ topology: Topology) -> UInt64 {
    topology.isLate(member) ? max(settings.evictAfter, settings.abandonAfter) : settings.evictAfter
  }
}
