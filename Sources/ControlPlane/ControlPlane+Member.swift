import Basics
import ServerWire
import Topology
import Wire

// A member's share: what it does with datagrams, and what it asks of the leader.

extension ControlPlane {
  /// Takes a datagram as a member.
  func participate(_ beacon: Beacon, _ address: PeerAddress, _ now: UInt64, _ chance: inout Chance) {
    switch beacon.body {
    case .hello(let hello): return receive(hello, beacon, address, now)
    case .propose(let founding):
      // This node has a cluster: the seekers should join it.
      let reply = FoundingReply(ballot: founding.ballot, cluster: founding.cluster)
      return send(.decline(reply), cluster: .none, to: beacon.source, at: address)
    case .promise, .decline, .abandon, .founded: return
    default: break
    }
    guard beacon.cluster == cluster else {
      return ignore(.foreign, address, now)
    }
    guard !isExcluded(beacon.source) else { return refuse(excluded: beacon, address, now) }
    if case .join(let join) = beacon.body { return receive(join, beacon.source, address, now) }
    let isDistrusted: Bool = distrusts(beacon, isMember: isMember(beacon.source), now)
    if case .evicted(let eviction) = beacon.body { return isDistrusted ? () : receive(eviction, now) }
    guard admit(beacon, address, now), !isDistrusted else { return }
    noteAddress(of: beacon.source, address, now)
    timers.noteHeard(beacon.source)
    observeTime(of: beacon, now)
    if isMember(beacon.source) { successors.note(participant: beacon.source) }
    switch beacon.body {
    case .election(.voteRequest) where hasYielded && !parts.raft.voters.contains(beacon.source): break
    case .election(let message): parts.raft.receive(message, from: beacon.source, now, &chance)
    case .ping(let probe) where parts.hasMembership:
      parts.membership.receive(ping: probe, from: beacon.source, address)
    case .acknowledgement(let probe) where parts.hasMembership:
      parts.membership.receive(acknowledgement: probe, from: beacon.source)
    case .probeRequest(let probe) where parts.hasMembership:
      parts.membership.receive(request: probe, from: beacon.source, address)
    case .probeReport(let probe) where parts.hasMembership: parts.membership.receive(report: probe, from: beacon.source)
    case .request(.drain) where beacon.source == leader: failover.reporter.drain(settings, now)
    case .request(let request): receive(request, beacon.source, address, now)
    default: break
    }
  }

  /// Whether a sender may be a member; one that isn't any more is told so.
  ///
  /// A node whose own log lags behind can't tell a newcomer from one that was removed: it says at which entry it
  /// stands, and the receiver, which stands later, ignores it.
  private func admit(_ beacon: Beacon, _ address: PeerAddress, _ now: UInt64) -> Bool {
    let source = beacon.source
    if isMember(source) { return true }
    if parts.hasTopology, parts.topology.slot(of: source) == nil {
      sendEviction(to: source, at: address)
      // A lagging node must hear its leader even if it doesn't know it yet.
      // A ping is answered all the same: it may come from a newcomer of whom only the log of this node doesn't know.
      switch beacon.body {
      case .election: break
      case .ping: return true
      default:
        ignore(.stranger, address, now)
        return false
      }
    }
    // The latest address counts: the first datagram may have been somebody else's copy.
    if self.address(of: source) != address {
      parts.news.heard.removeAll { $0.id == source }
      if parts.news.heard.count == ClusterLimits.heard { parts.news.heard.removeFirst() }
      parts.news.heard.append((source, address))
    }
    return true
  }

  /// Notes where a member is heard. If that isn't where the topology has it, and nothing comes from there for a while,
  /// a leader corrects the log: somebody else's copy of its JOIN came first, or it moved.
  private func noteAddress(of node: NodeID, _ address: PeerAddress, _ now: UInt64) {
    if !successors.isEmpty { successors.forget(node, now) }
    guard let home = home(of: node) else { return }
    let known = parts.news.roamers.firstIndex { $0.id == node }
    if home == address {
      guard let known else { return }
      parts.news.roamers.remove(at: known)
      return pointPings(at: node)
    }
    guard let place = known else {
      let forgotten = parts.news.roamers.count == ClusterLimits.heard ? parts.news.roamers.removeFirst().id : nil
      parts.news.roamers.append((node, address, now))
      if let forgotten { pointPings(at: forgotten) }
      return pointPings(at: node)
    }
    if parts.news.roamers[place].address != address {
      parts.news.roamers[place].address = address
      pointPings(at: node)
    }
    guard parts.raft.isSettled, now >= parts.news.roamers[place].since + 4 * settings.heartbeat,
      var member = topology?.member(node),
      member.peer == home
    else { return }
    planner.newcomers.removeAll { $0.id == node }
    guard planner.newcomers.count < ClusterLimits.newcomers else { return }
    if member.http.high == home.high, member.http.low == home.low {
      member.http = PeerAddress(high: address.high, low: address.low, port: member.http.port)
    }
    member.peer = address
    planner.newcomers.append(member)
  }

  /// Has a member pinged where it is reached now. Pings that went on to where it was heard once, when it had long been
  /// heard from home again, would keep it unhealthy for good.
  private func pointPings(at node: NodeID) {
    guard parts.hasMembership, let address = address(of: node) else { return }
    parts.membership.setAddress(address, of: node)
  }

  /// Whether the topology has this node, with an address.
  private func isMember(_ node: NodeID) -> Bool { home(of: node) != nil }

  private func receive(_ eviction: EvictionNotice, _ now: UInt64) {
    // Only an entry that this node hasn't applied can have removed it. A newcomer may have a snapshot of the time
    // before it was added, and others too: to it, this says nothing.
    guard let topology, topology.slot(of: id) != nil, eviction.index > topology.index else { return }
    guard accepts(eviction) else { return }
    begin(anew: isLeaving ? .left : .evicted)
  }

  /// Stops for good: the owner starts a new node in this one's place.
  func begin(anew reason: RestartReason) {
    guard restart == nil else { return }
    restart = reason
    parts.news.effects.append(.event(.restarting(reason)))
    parts.news.effects.append(.restart(reason))
  }

  // MARK: Beacons

  /// Says that this cluster is there. The larger the cluster, the seldomer each member does.
  func announce(_ now: UInt64) {
    // Of a cluster without a leader few may be left, and whoever starts must hear them.
    let size = parts.hasRaft && parts.raft.leader != nil ? activeCount : 1
    nextHello = now + settings.memberHello * UInt64(max(1, (size + 9) / 10))
    rivals.forget(now)
    discovery.outsiders.refresh(now)
    guard let hello = ownHello(now) else { return }
    send(.hello(hello), cluster: cluster, to: .none, at: nil)
    // The leader may not hear what is sent to everybody.
    if isAheadOfCluster, let leader, leader != id, let address = address(of: leader) {
      send(.hello(hello), cluster: cluster, to: leader, at: address)
    }
  }

  /// This member's beacon; nil when nobody should join by it.
  func ownHello(_ now: UInt64) -> Hello? {
    guard let topology, topology.dissolved == nil else { return nil }
    let leader = self.leader ?? .none
    return Hello(
      nameHash: discovery.nameHash, isMember: true, isWritten: topology.isWritten || heardOfWrite,
      expect: UInt8(clamping: settings.expect), size: UInt16(clamping: topology.memberCount), index: topology.index,
      leader: leader, leaderAddress: leader == id ? .none : address(of: leader) ?? .none, seen: [],
      notes: helloNotes(now))
  }

  private func receive(_ hello: Hello, _ beacon: Beacon, _ address: PeerAddress, _ now: UInt64) {
    if let isSenior: Bool = isSeniorBranch(hello, beacon, now) {
      if hello.leader == .none { correct(hello, beacon.source, address) }
      let seniority: Seniority = parts.topology.seniority(ofBranch: isSenior)
      return noteRival(cluster.branch(isSenior: isSenior), seniority, hello, beacon, address, now)
    }
    if beacon.cluster == cluster, !successors.isEmpty, !isExcluded(beacon.source) {
      successors.forget(beacon.source, now)
    }
    witness(hello, beacon, address, now)
    if !hello.isMember {
      seekerHeard = now
      if let offer: SnapshotOffer = hello.notes.offer, let topology,
        let rival: ClusterID = rivals.note(offer, beside: topology, address, now)
      {
        parts.news.effects.append(.event(.rival(rival, address)))
      }
      noteLevel(hello, of: beacon.source)
      guard answers(beacon.source), let own = ownHello(now) else { return }
      return send(.hello(own), cluster: cluster, to: beacon.source, at: address)
    }
    if beacon.cluster == cluster {
      noteLevel(hello, of: beacon.source)
      observeTime(of: beacon, now)
      if hello.isWritten { heardOfWrite = true }
      if hello.notes.isLeaving, isMember(beacon.source) { stopping.insert(beacon.source) }
      return correct(hello, beacon.source, address)
    }
    guard beacon.cluster != .none, !evictsPredecessor(hello, beacon, address, now) else { return }
    noteRival(beacon.cluster, Seniority(beacon.cluster, hello, time: clock.time(now)), hello, beacon, address, now)
  }

  private func noteRival(
    _ rival: ClusterID, _ seniority: Seniority, _ hello: Hello, _ beacon: Beacon, _ address: PeerAddress, _ now: UInt64
  ) {
    let isLed = hello.leader != .none
    if rivals.note(
      rival, isWritten: hello.isWritten, isLed: isLed, size: max(1, Int(hello.size)),
      hasOnlyRestoredData: hello.notes.hasOnlyRestoredData, seniority: seniority, address, now)
    {
      parts.news.effects.append(.event(.rival(rival, address)))
    }
    // It may hear nothing of what this cluster sends to everybody. An answer isn't answered.
    if beacon.destination == .none, answers(beacon.source), let own = ownHello(now) {
      send(.hello(own), cluster: cluster, to: beacon.source, at: address)
    }
    // The leader may be unable to hear it.
    guard isLed || hello.isWritten, let leader = self.leader, leader != id,
      let leaderAddress = self.address(of: leader)
    else { return }
    let request = LeaderRequest.rival(rival, isWritten: hello.isWritten)
    send(.request(request), cluster: cluster, to: leader, at: leaderAddress)
  }

  /// A beacon of this cluster from a node that was removed: nobody it knows may be left to tell it.
  private func correct(_ hello: Hello, _ source: NodeID, _ address: PeerAddress) {
    guard let topology, hello.index < topology.index, topology.slot(of: source) == nil, answers(source) else { return }
    sendEviction(to: source, at: address)
  }

  /// Whether this member answers a beacon. In a large cluster only some do: the voters, and those whose ids end like
  /// the sender's.
  private func answers(_ source: NodeID) -> Bool {
    let share = UInt64(max(1, activeCount / 4))
    return parts.hasRaft && parts.raft.voters.contains(id) || id.low % share == source.low % share
  }

  private var activeCount: Int { parts.hasTopology ? parts.topology.members.count { $0?.state == .active } : 1 }

  /// Someone wants to be a member, or tells its name and addresses.
  private func receive(_ join: Join, _ source: NodeID, _ address: PeerAddress, _ now: UInt64) {
    guard parts.raft.isSettled, let topology, topology.dissolved == nil else {
      // Say who leads.
      guard let own = ownHello(now) else { return }
      return send(.hello(own), cluster: cluster, to: source, at: address)
    }
    if source != id, join.receiver != .none { ownAddress = join.receiver }
    var http = join.http
    if http.high == 0, http.low == 0 || http.v4 == 0 {
      http = PeerAddress(high: address.high, low: address.low, port: http.port)
    }
    let member = Member(id: source, name: join.name, peer: address, http: http, weight: min(max(join.weight, 1), 1000))
    planner.newcomers.removeAll { $0.id == source }
    guard planner.newcomers.count < ClusterLimits.newcomers else { return }
    planner.newcomers.append(member)
  }

  // MARK: Asking the leader

  /// Whether there is something to ask the leader for.
  var wantsRequest: Bool {
    guard parts.hasTopology else { return false }
    if isLeaving || pendingCommand != nil || !partitionRequests.isEmpty || !mapRequests.isEmpty { return true }
    if !successors.givenUp.isEmpty, parts.raft.role != .leader { return true }
    if abandonsRestore || wantsWritten && !parts.topology.takesWrites { return true }
    return needsDetails(parts.topology) || missingDetails(parts.topology) != nil
  }

  /// A founder is known by id and address only, until it has told the leader the rest.
  private func needsDetails(_ topology: Topology) -> Bool {
    guard let own = topology.member(id) else { return false }
    if own.peer == .none, !parts.hasRaft || parts.raft.role != .leader || ownAddress != nil { return true }
    return own.name != identity.name || own.weight != identity.weight || own.http.port != identity.http.port
  }

  func askLeader(_ now: UInt64) {
    nextRequest = now + 4 * settings.heartbeat
    guard let topology, let leader = self.leader else { return }
    let leaderAddress = leader == id ? ownAddress ?? .none : address(of: leader) ?? .none
    var requests: [BeaconBody] = []
    if needsDetails(topology) { requests.append(.join(join(leaderAddress))) }
    if let missing = missingDetails(topology) { requests.append(.request(.command(missing.encoded()))) }
    if isLeaving { requests.append(.request(.leave)) }
    if wantsWritten, !topology.takesWrites {
      requests.append(.request(.command(TopologyCommand.markWritten.encoded())))
    }
    if abandonsRestore { requests.append(.request(.command(TopologyCommand.recover(.abandon).encoded()))) }
    if let pendingCommand { requests.append(.request(.command(pendingCommand))) }
    for entry in mapRequests { requests.append(.request(.command(TopologyCommand.setMap(entry).encoded()))) }
    if leader != id {
      for member in successors.givenUp {
        requests.append(.request(.command(TopologyCommand.removeMember(member).encoded())))
      }
    }
    for bytes in PartitionRequest.encoded(partitionRequests) { requests.append(.request(.partitionRequests(bytes))) }
    for body in requests {
      if leader == id {
        ask(self: body, now)
      } else {
        send(body, cluster: cluster, to: leader, at: leaderAddress)
      }
    }
  }

  /// The leader asks itself.
  private func ask(self body: BeaconBody, _ now: UInt64) {
    let own = ownAddress ?? topology?.member(id)?.peer ?? .none
    switch body {
    case .join(let join): receive(join, id, own, now)
    case .request(let request): receive(request, id, own, now)
    default: break
    }
  }

  private func receive(_ request: LeaderRequest, _ source: NodeID, _ address: PeerAddress, _ now: UInt64) {
    guard parts.raft.isSettled, let topology, let member = topology.member(source) else { return }
    switch request {
    case .leave where member.state == .down && topology.permits(.writeFloor):
      if !member.hasAskedToLeave { propose(.requestLeave(source), now) }
    case .leave where member.state == .active && topology.maintainsDiskSets && topology.memberCount > 1:
      if planner.leavers == nil { planner.leavers = ([], now + 2 * settings.heartbeat) }
      if !planner.leavers!.ids.contains(source) { planner.leavers!.ids.append(source) }
    case .leave:
      // Older levels cannot record the request of a member that is down, so it leaves once it holds nothing.
      let mayLeave = member.state != .down || !holdsPartitions(source, topology) && !topology.isClosing
      if member.state != .leaving, mayLeave { propose(.setState(source, .leaving), now) }
    case .drain: break
    case .faults(let bytes):
      guard let report = try? FaultReport(decoding: bytes) else { return ignore(.malformed, address, now) }
      note(report, of: source, now)
    case .rival(let cluster, let isWritten):
      guard cluster != self.cluster else { return }
      if rivals.note(cluster, isWritten: isWritten, isLed: true, size: nil, address, now) {
        parts.news.effects.append(.event(.rival(cluster, address)))
      }
    case .partitionRequests(let bytes):
      guard let requests = try? PartitionRequest.decoded(bytes), let slot = topology.slot(of: source) else {
        return ignore(.malformed, address, now)
      }
      planner.partitionRequests.note(requests, of: slot)
      planner.hasPartitionRequests = true
    case .command(let bytes):
      // Owners resize their own partitions, and members describe themselves; the first write, maps and lost members are
      // anyone's. All else is the leader's plan.
      guard let command = try? TopologyCommand(decoding: bytes) else {
        return ignore(.malformed, address, now)
      }
      switch command {
      case .markWritten, .raiseEpochs, .recover, .disks, .setStorage(source, _), .setFloor(2):
        var changed = topology
        if changed.change(command) { propose(command, now) }
      case .setMap(let entry):
        if topology.position(for: entry) != nil { propose(command, now) }
      case .removeMember(let lost): if health(of: lost) != .healthy { giveUp(lost, now: now) }
      case .resize(let items):
        if items.allSatisfy({ topology.owns($0.partition, source) }) { propose(command, now) }
      case .describe(source, let details): if topology.permits(details.feature) { propose(command, now) }
      default: ignore(.malformed, address, now)
      }
    }
  }

  /// Proposes a command; a refusal is no harm, since whoever wants it asks again.
  @discardableResult
  func propose(_ command: TopologyCommand, _ now: UInt64) -> LogIndex? {
    do throws(Raft.Refusal) { return try parts.raft.propose(command.encoded(), now) } catch { return nil }
  }

  // MARK: Leadership

  /// Says who leads and whether this node may act as an owner, when that changes.
  func tellChanges(since before: Standing) {
    if standing.role == .leader, before.role != .leader, parts.raft.wasRallied {
      parts.news.effects.append(.event(.rallied(parts.raft.voters.count)))
    }
    if standing.leader != before.leader { parts.news.effects.append(.event(.leader(standing.leader, standing.term))) }
    if standing.hasLease != before.hasLease { parts.news.effects.append(.event(.lease(standing.hasLease))) }
  }

  /// A member of a cluster never written that can't find its leader has nothing to lose: it gives up for another
  /// cluster that it hears, and for nodes that seek one, which its beacons would keep from founding theirs. A newcomer
  /// whose leader went away before it had the topology has nothing at all.
  func checkOrphan(_ now: UInt64) {
    guard restart == nil else { return }
    guard parts.raft.leader == nil else {
      leaderlessSince = nil
      return
    }
    guard let since = leaderlessSince else {
      leaderlessSince = now
      return
    }
    // In place: a copy of the topology costs more than the rest of the step.
    if !parts.hasTopology || parts.topology.slot(of: id) == nil {
      if now >= since + settings.joinTimeout { begin(anew: .orphaned) }
    } else if !parts.topology.isWritten, !heardOfWrite, now >= since + settings.orphanTimeout {
      let isSought = seekerHeard.map { now < $0 + settings.seekerSilence } ?? false
      if isSought || !rivals.all.isEmpty { begin(anew: isLeaving ? .left : .orphaned) }
    }
  }
}
