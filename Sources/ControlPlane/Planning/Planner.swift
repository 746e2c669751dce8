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
  /// The term in which this node began to plan.
  var term = Term(0)
  /// Members that are down, and since when this leader sees them so.
  var downSince: [(id: NodeID, time: UInt64)] = []
  /// Members that are down, and since when they have worked without a fault.
  var workingSince: [NodeID: UInt64] = [:]
  /// The current plan, while members stay in service although links between them have failed.
  var bridgedCut: FailoverPlan?
  /// Since when at most one member is active.
  var loneSince: UInt64?
  /// What decided where partitions should be, and where that is, so that it isn't computed without need.
  var ring: (placing: Placing, assignment: [SlotList])?
  /// How much data the cluster has, by what this leader holds.
  var data = DataSize()
  /// The topology's version at which everything was placed by that ring.
  var placedVersion: UInt64 = 0
  /// Members with some that the ring doesn't know yet, since when there are some, and since when it is these.
  var newcomersSince: (members: [RingMember], first: UInt64, last: UInt64)?
  /// The version of each partition's entry at which it was where it should be, as long as `settledBy` doesn't change; 0
  /// for those that must be looked at.
  var settled: [UInt32] = []
  /// Some of those wait for members that are down.
  var awaits = false
  /// What decides where partitions should be, at the last plan.
  var settledBy: ControlPlane.View.Decisive?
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
    for var newcomer in planner.newcomers where understandsCluster(newcomer, topology) {
      let known = topology.member(newcomer.id)
      newcomer.state = known?.state ?? .joining
      if let known { (newcomer.details, newcomer.storage) = (known.details, known.storage) }
      if known != newcomer { propose(.addMember(newcomer), now) }
    }
    planner.newcomers = []
  }

  // MARK: Members

  /// Moves members between joining, active, down and gone, and the votes with them.
  private func planMembers(_ topology: Topology, _ now: UInt64) {
    planner.downSince = planner.downSince.filter { down in
      guard let member = topology.member(down.id) else { return false }
      return member.state == .down || (member.state == .joining && !isHeard(down.id, now))
    }
    planner.workingSince = planner.workingSince.filter { topology.member($0.key)?.state == .down }
    planner.bridgedCut = nil
    let plan = failoverPlan(topology, now)
    if resignIfCutOff(plan, topology, now) { return }
    // Who leads is there, whatever an earlier leader thought.
    if topology.member(id)?.state == .joining { propose(.setState(id, .active), now) }
    if let plan { takeOutOfService(by: plan, topology, now) }
    var size = nominalSize(topology)
    for case (let slot, let member?) in topology.members.enumerated() where member.id != id {
      switch member.state {
      case .joining:
        if isInStep(member.id, now), !awaitsDetails(of: member, topology),
          !awaitsPredecessor(of: member, topology, now)
        {
          propose(.setState(member.id, .active), now)
        } else if !isHeard(member.id, now), hasExpired(member, topology, now) {
          // It never came, or went again before it was active: it holds nothing.
          release(member, topology, now)
        }
      case .active, .leaving: if isLost(member.id, now) { markDown(member, now) }
      case .down:
        let isResponsive = isHeard(member.id, now) && health(of: member.id) == .healthy
        if hasRecovered(slot, member.id, isResponsive: isResponsive, plan!, now), isBack(member.id, now) {
          propose(.setState(member.id, .active), now)
        } else if hasExpired(member, topology, now), mayEvict(member, size: size, topology, now) {
          if release(member, topology, now), !isDead(member, topology) { size -= 1 }
        }
      }
      if member.state == .leaving { release(member, topology, now) }
    }
    if let plan, topology.member(id)?.state == .down { returnOrResign(plan, topology, now) }
    planVoters(topology, now)
  }

  /// The size of the cluster as its users see it: members that are active, or down without proof that they are dead.
  func nominalSize(_ topology: Topology) -> Int {
    topology.members.count { $0?.state == .active || $0?.state == .down && !isDead($0!, topology) }
  }

  /// Whether a member that has been down for long may be removed. Silence alone never takes a cluster below three
  /// members, nor a partition to a single copy: the rest would then accept writes that one more failure loses.
  private func mayEvict(_ member: Member, size: Int, _ topology: Topology, _ now: UInt64) -> Bool {
    if isDead(member, topology) || settings.has(.evictsToOne) { return true }
    guard !isHeard(member.id, now) else { return false }
    return topology.voters.count == 1
      || size > 3 && !topology.partitions.contains { $0.replicas.count == 1 && $0.replicationFactor > 1 }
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
    guard isInStep(node, now) else { return false }
    return planner.downSince.first { $0.id == node }.map { now >= $0.time + settings.downGrace } ?? true
  }

  /// Returns whether the entry was proposed.
  @discardableResult
  func markDown(_ member: Member, _ now: UInt64) -> Bool {
    guard let index = propose(.setState(member.id, .down), now) else { return false }
    parts.raft.withholdLease(member.id, until: index)
    planner.downSince.append((member.id, now))
    return true
  }

  /// Whether a member has been down for long, or its address has another process now. Starts the clock if necessary.
  private func hasExpired(_ member: Member, _ topology: Topology, _ now: UInt64) -> Bool {
    guard let since = planner.downSince.first(where: { $0.id == member.id })?.time else {
      planner.downSince.append((member.id, now))
      return false
    }
    // One that joins may have come to the address of one that is dead, which the log doesn't have yet.
    let isLast =
      member.state == .down
      || topology.members.contains {
        $0?.state == .active && $0?.id != member.id && $0?.peer == member.peer && isHeard($0!.id, now)
      }
    guard now >= since + settings.evictAfter || isLast && isReplaced(member, topology) else { return false }
    // Whether it goes or stays, the ring does without it from now on.
    if topology.isNamed(topology.slot(of: member.id)!) { planner.idleVersion = 0 }
    return true
  }

  /// Whether a member that is down was replaced: another node, which is active, has its address, so its process is gone
  /// for good, and partitions need not wait for it to get their copies back. The same where one that seeks a cluster is
  /// heard there, and where an operator gave it up.
  func isReplaced(_ member: Member, _ topology: Topology) -> Bool {
    successors.prove(member.id)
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
    guard !isHeard(member.id, now), member.journal == .none else { return false }
    let patience = max(settings.evictAfter, settings.abandonAfter)
    return planner.downSince.first { $0.id == member.id }.map { now >= $0.time + patience } ?? false
  }

  /// Removes a member that owns nothing, is in no synced set and doesn't vote. Returns whether that was proposed.
  @discardableResult
  private func release(_ member: Member, _ topology: Topology, _ now: UInt64) -> Bool {
    guard !topology.voters.contains(member.id), !holdsPartitions(member.id, topology) else { return false }
    // The leader may end before a member has heard of its removal, which would then wait for the final snapshot.
    guard !topology.isClosing else { return false }
    return propose(.removeMember(member.id), now) != nil
  }

  func holdsPartitions(_ node: NodeID, _ topology: Topology) -> Bool {
    topology.slot(of: node).map(topology.holdsPartitions) ?? false
  }

  /// Whether a member has been down for so long that the cluster does without it, or its process was replaced.
  func isExpired(_ member: Member, _ topology: Topology, _ now: UInt64) -> Bool {
    guard let since = planner.downSince.first(where: { $0.id == member.id })?.time else { return false }
    return now >= since + settings.evictAfter || member.state == .down && isReplaced(member, topology)
  }

  // MARK: Voters

  /// Changes the voters by one where that is called for: replaces those that are down or leaving, and keeps their
  /// number the largest odd one, at most 5. Spreads them over the zones: see `VoterZones`.
  private func planVoters(_ topology: Topology, _ now: UInt64) {
    guard parts.raft.mayChangeVoters else { return }
    let voters = parts.raft.voters
    let tiebreaker = tiebreaker(topology)
    func state(_ node: NodeID) -> MemberState? { node == tiebreaker ? .active : topology.member(node)?.state }
    let fit = voters.filter { state($0) == .active && !isSilent($0, now) }
    let members = topology.members.compactMap { $0 }
    let zones = VoterZones(topology, fit: fit)
    let healthy = members.filter {
      $0.state == .active && !voters.contains($0.id) && isHeard($0.id, now) && health(of: $0.id) == .healthy
    }
    // One without bad links may have to lead, if it alone reaches both sides of a cut.
    let candidates = zones.preferred(healthy).filter { isInStep($0.id, now) }
      .sorted { failover.reports[$0.id] == nil && failover.reports[$1.id] != nil }
    let expired = members.filter { isExpired($0, topology, now) }.map(\.id)
    let expected = members.count { $0.state == .active || $0.state == .down && !expired.contains($0.id) }
    let keepsThree =
      topology.lacksVoters || voters.count > 1 && nominalSize(topology) >= 3 && !settings.has(.evictsToOne)
    let wanted = tiebreaker == nil ? max(zones.voterCount(atMost: Planner.voterCount(expected)), keepsThree ? 3 : 1) : 3

    if topology.member(id)?.state == .leaving, let successor = fit.first(where: { $0 != id && $0 != tiebreaker }) {
      return parts.raft.transfer(to: successor, now)
    }
    let staying = voters.count { state($0) != .leaving }
    if fit.count < wanted, staying < wanted, let candidate = candidates.first {
      return change(voters: voters + [candidate.id], now)
    }
    // The unfit go when there are fit ones enough, or one that can take their place: first they go and then it comes,
    // so that no majority becomes larger. Those that have expired or leave go for good.
    // Those that are silent go before those that still answer. Where the next loss would cost the majority although
    // those that are there could do without the others, these go at once.
    let present = Planner.voterCount(members.count { $0.state == .active })
    let isBrittle = present >= 3 && fit.count >= present && fit.count < voters.count / 2 + 2
    let unfit =
      voters.filter { !fit.contains($0) && $0 != id && isSilent($0, now) }
      + voters.filter { !fit.contains($0) && $0 != id && !isSilent($0, now) }
    // One that leaves is still there: it stays a voter until another can take its place, if there is any.
    let hasReserve = members.contains { $0.state == .active && !voters.contains($0.id) }
    // When one that is there goes without a successor, those that are down go before it.
    let shrinks = !hasReserve && voters.contains { state($0) == .leaving }
    let isShrinkDue = mayShrinkVoters(topology, now)
    // Silence alone never leaves fewer than three voters, except for the moment in which one is replaced.
    let removable = unfit.filter { voter in
      guard voters.count <= 3 else { return true }
      guard keepsThree else { return isShrinkDue }
      let isSilenced = topology.member(voter).map { $0.state != .leaving && !isDead($0, topology) } ?? false
      return voters.count == 3 && (!isSilenced || !candidates.isEmpty)
    }
    if let gone = removable.first(where: {
      fit.count >= wanted || (state($0) == .leaving && !hasReserve) || state($0) == nil || expired.contains($0)
        || (state($0) == .down && (!candidates.isEmpty || shrinks || isBrittle))
    }) {
      return change(voters: voters.filter { $0 != gone }, now)
    }
    if fit.count > wanted, let surplus = zones.surplus(leader: id) {
      change(voters: voters.filter { $0 != surplus }, now)
    } else if fit.count == wanted, voters.count == wanted, let candidate = candidates.first(where: zones.isImproved) {
      // The next plan removes a voter of the fullest zone.
      change(voters: voters + [candidate.id], now)
    }
  }

  /// Whether three voters may become fewer after members have left or died. Not while all members are stopping, and not
  /// while one is silent: the remaining member would confirm writes alone.
  private func mayShrinkVoters(_ topology: Topology, _ now: UInt64) -> Bool {
    let active = topology.members.count { $0?.state == .active && !($0?.id == id && isLeaving) }
    guard active < 2, !settings.has(.evictsToOne) else {
      planner.loneSince = nil
      return true
    }
    let since = planner.loneSince ?? now
    planner.loneSince = since
    let isSilenced = topology.members.contains { $0?.state == .down && !isDead($0!, topology) && !hasExited($0!.id) }
    if isSilenced, topology.isWritten, !settings.has(.leavesBesideSilence) { return false }
    return active == 1 && (parts.raft.voters.count < 3 || now >= since + settings.loneVoterDelay)
  }

  /// A voter that leaves, but votes until others have its data. Two members that stay can't lose one and keep a
  /// majority, without which nobody could take that data over. With one more vote any of the three may fail.
  private func tiebreaker(_ topology: Topology) -> NodeID? {
    guard topology.members.count(where: { $0?.state == .active }) == 2 else { return nil }
    return parts.raft.voters.first { topology.member($0)?.state == .leaving && holdsPartitions($0, topology) }
  }

  private func isSilent(_ node: NodeID, _ now: UInt64) -> Bool { node != id && !isHeard(node, now) }

  /// Proposes other voters, unless so many of them were silent of late that they might not make a majority.
  private func change(voters: [NodeID], _ now: UInt64) {
    let live = voters.count { voter in
      voter == id || parts.raft.heard(voter).map { now < $0 + settings.heartbeat * 3 / 2 } == true
    }
    guard live > voters.count / 2 else { return }
    do throws(Raft.Refusal) { _ = try parts.raft.propose(voters: voters, now) } catch { return }
  }
}
