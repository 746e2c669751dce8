import ServerWire
import Topology
import Wire

/// What a node keeps for failure detection, whether it leads or not.
struct FailoverState: Sendable {
  var reporter = FaultReporter()
  var reports = FaultReports()
  var recent = RecentFaults()
  var history = FailureHistory()
  /// Until when this node does not give up the leadership again for members that it cannot hear.
  var keepsLeadershipUntil: UInt64 = 0
}

// Failover after partial faults: members report their links and cores, and the leader takes the culprit out of service
// by marking it down. See the article on failover.
extension ControlPlane {
  /// This node's faults that count, as the status pages show them.
  package var faults: LocalFaults { failover.reporter.current }

  /// Takes what the cores have observed. Call `tick` next.
  package func setFaults(_ faults: LocalFaults) { failover.reporter.observed = faults }

  /// Sends this node's faults to the leader if that is due.
  func reportFaults(_ now: UInt64) {
    guard !failover.reporter.isIdle, parts.hasTopology else { return }
    var reporter = failover.reporter
    let isDue = reporter.update(settings, now) { health(of: $0) == .unhealthy }
    failover.reporter = reporter
    guard isDue, parts.topology.permits(.faultReports), !settings.has(.ignoresFaults), let leader else { return }
    let report = FaultReport(reporter.current, reporter.observed.traffic, in: parts.topology)
    guard leader != id else { return note(report, of: id, now) }
    send(.request(.faults(report.encoded())), cluster: cluster, to: leader, at: address(of: leader) ?? PeerAddress.none)
  }

  /// The leader takes a member's report.
  func note(_ report: FaultReport, of node: NodeID, _ now: UInt64) {
    failover.reports.note(report, of: node, settings, now)
    failover.recent.note(report, of: node, parts.topology, now)
  }

  /// Has the leader grant no lease to members that are down, which makes them read-only and unready.
  func barDownMembers() {
    guard parts.raft.role == .leader, parts.hasTopology, !settings.has(.leasesDownMembers) else { return }
    parts.raft.barLeases(of: parts.topology.members.compactMap { $0?.state == .down ? $0?.id : nil })
  }

  // MARK: The leader's decisions

  /// The plan for this look at the members; nil in the usual case that nobody reports a fault and nobody is down.
  func failoverPlan(_ topology: Topology, _ now: UInt64) -> FailoverPlan? {
    failover.reports.expire(now)
    guard !failover.reports.isEmpty || topology.members.contains(where: { $0?.state == .down }) else { return nil }
    let isHeard = topology.members.map { $0.map { $0.id == id || self.isHeard($0.id, now) } ?? false }
    let slowLinks = settings.has(.forgetsSlowLinks) ? [:] : failover.recent.slowLinks(now)
    return FailoverPlan(topology, failover.reports, isHeard: isHeard, slowLinks: slowLinks)
  }

  /// Marks the members down that the plan blames. A new leader first waits for everybody's reports.
  func takeOutOfService(by plan: FailoverPlan, _ topology: Topology, _ now: UInt64) {
    guard now >= parts.raft.electedAt + settings.minimumReturnDelay, let own = topology.slot(of: id) else { return }
    let canResign = bestSuccessor(plan, topology, now) != nil
    let victims = plan.victims(leader: Int(own), canResign: canResign) { node in
      min(failover.recent.peers(of: node, now), 255) * 256 + min(failover.history.failures(of: node), 255)
    }
    if victims.isEmpty, case let stranded = plan.stranded, !stranded.isEmpty {
      drain(stranded.map { topology.members[$0]!.id }, now)
      if !settings.has(.keepsCutOffOwners) { (planner.bridgedCut, planner.idleVersion) = (plan, 0) }
    }
    for slot in victims {
      let member = topology.members[slot]!
      guard markDown(member, now) else { return }
      parts.news.effects.append(
        .event(.outOfService(member.id, hasStalledCore: plan.hasStalledCore(slot), plan.unreachable(from: slot))))
    }
  }

  /// Makes members unready. They keep their partitions and their leases.
  private func drain(_ members: [NodeID], _ now: UInt64) {
    for member in members {
      if member == id {
        failover.reporter.drain(settings, now)
      } else {
        send(.request(.drain), cluster: cluster, to: member, at: address(of: member) ?? PeerAddress.none)
      }
    }
  }

  /// Whether a member that is down has worked without a fault for long enough to be active again.
  ///
  /// - Parameter isResponsive: whether it answers the leader and its observers now.
  func hasRecovered(_ slot: Int, _ node: NodeID, isResponsive: Bool, _ plan: FailoverPlan, _ now: UInt64) -> Bool {
    guard isResponsive, !plan.isFaulty(slot) else {
      planner.workingSince[node] = nil
      return false
    }
    let since = planner.workingSince[node] ?? now
    planner.workingSince[node] = since
    guard now >= since + settings.minimumReturnDelay else { return false }
    return now >= since + returnDelay(of: node, now) || plan.isNeeded(slot)
  }

  /// A lossy or slow link often looks sound for a moment once its load is gone, so it is watched for longer.
  private func returnDelay(of node: NodeID, _ now: UInt64) -> UInt64 {
    let isOnProbation = failover.recent.hasFailedLink(node, now) && !settings.has(.skipsProbation)
    let delay = failover.history.returnDelay(of: node, settings) + (isOnProbation ? settings.linkProbation : 0)
    return min(delay, settings.maximumReturnDelay)
  }

  /// A leader that is down hands over if it has faults or a back-off to serve, or is leaving. Otherwise it returns.
  func returnOrResign(_ plan: FailoverPlan, _ topology: Topology, _ now: UInt64) {
    let own = Int(topology.slot(of: id)!)
    let mustWait = returnDelay(of: id, now) > settings.minimumReturnDelay && !plan.isNeeded(own)
    if plan.isFaulty(own) || mustWait || isLeaving, let successor = bestSuccessor(plan, topology, now) {
      parts.raft.transfer(to: successor.id, now)
    } else {
      markUp(topology.members[own]!, now)
    }
  }

  /// Hands the leadership over if this node is the likelier culprit: it cannot hear several members that others hear,
  /// or one without which partitions would stall or nobody would stay. Returns whether it does.
  func resignIfCutOff(_ plan: FailoverPlan?, _ topology: Topology, _ now: UInt64) -> Bool {
    guard now >= failover.keepsLeadershipUntil, !settings.has(.keepsLeadership) else { return false }
    let members = topology.members
    let unheard = members.indices.filter { slot in
      guard let member = members[slot], member.id != id, member.state != .joining else { return false }
      // One that only others reach is suspected now and then, until one of them has pinged it.
      return !isHeard(member.id, now) && [.healthy, .suspected].contains(health(of: member.id))
    }
    let isOverdue = unheard.contains { slot in
      parts.raft.leaseEnd(of: members[slot]!.id).map { hasRun(for: settings.downGrace, since: $0, now) } ?? false
    }
    guard isOverdue else { return false }
    let present = members.map { $0?.state == .active || $0?.state == .leaving }
    guard unheard.count > 1 || topology.needsHeir || !topology.canSpare(MemberSlot(unheard[0]), present: present),
      let successor = bestSuccessor(plan, topology, now), successor.faults < max(2, unheard.count)
    else { return false }
    failover.keepsLeadershipUntil = now + settings.resignInterval
    parts.raft.transfer(to: successor.id, now)
    return true
  }

  /// Marks the down members without a known address as unhealthy, such as a founder that died before others joined.
  /// They cannot be pinged, so they would stay healthy and each leader in turn would resign for not hearing them.
  func markUnreachable(_ members: [Member]) {
    guard parts.hasMembership else { return }
    for member in members where member.state == .down && (address(of: member.id) ?? .none) == .none {
      parts.membership.markUnhealthy(member.id)
    }
  }

  /// The other voter with the fewest bad links. It is active, unless no member is.
  private func bestSuccessor(_ plan: FailoverPlan?, _ topology: Topology, _ now: UInt64) -> (id: NodeID, faults: Int)? {
    let state: MemberState = topology.members.contains { $0?.state == .active } ? .active : .leaving
    let candidates: [(id: NodeID, faults: Int)] = parts.raft.voters.compactMap { voter in
      guard voter != id, isHeard(voter, now), let slot = topology.slot(of: voter).map(Int.init),
        topology.members[slot]?.state == state, plan?.hasStalledCore(slot) != true
      else { return nil }
      return (voter, max(plan?.linkFaults(of: slot) ?? 0, failover.reports[voter]?.linkCount ?? 0))
    }
    return candidates.min { $0.faults < $1.faults }
  }
}
