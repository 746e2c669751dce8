import Basics
import ServerWire
import Topology
import Wire

// Applies committed entries and snapshots, and reports what they change.

extension ControlPlane {
  /// Applies what was committed.
  func applyCommitted(_ now: UInt64) {
    if let piece = parts.raft.takeSnapshot() { restore(piece, now) }
    guard parts.raft.applied < parts.raft.commit, parts.hasTopology else { return }
    var hasChanged = false
    while let (index, entry) = parts.raft.takeCommitted() {
      switch entry.kind {
      case .nothing: parts.topology.applyNothing(at: index)
      case .voters:
        parts.topology.apply(voters: RaftLog.voters(entry.payload), at: index)
        parts.news.effects.append(.event(.voters(parts.topology.voters)))
        hasChanged = true
      case .command:
        // A command of a later version of kvd changes nothing here.
        guard let command = try? TopologyCommand(decoding: entry.payload) else {
          parts.topology.applyNothing(at: index)
          continue
        }
        let previous: Topology? = if case .choose = command { parts.topology } else { nil }
        guard parts.topology.apply(command, at: index) else { continue }
        hasChanged = true
        tell(command)
        if case .choose(let choices) = command, let previous { noteRemnants(choices, previous: previous) }
        if case .setState(let node, let state) = command { failover.history.note(state, of: node, settings, now) }
        if case .setState(_, .down) = command { beginTimeline(now) }
        if case .recover(.resolve) = command { beginTimeline(now) }
        if case .setState(_, .active) = command { mayServeAlone = false }
        // Whatever follows, this node has been removed, and others have taken over what it had.
        if command == .removeMember(id) { return begin(anew: isLeaving ? .left : .evicted) }
        if case .removeMember(let node) = command, parts.raft.role == .leader { dismiss(node) }
      }
    }
    if parts.raft.wantsSnapshot { parts.raft.compact(parts.topology.encoded()) }
    guard hasChanged else { return }
    parts.news.effects.append(.topologyChanged)
    pendingCommand = nil
    forgetObsoleteRequests()
    mayWantRequest = true
    adoptMembers(now)
    barDownMembers()
    tellStalled()
    tellCopies()
    if let other = parts.topology.dissolved, parts.raft.role != .leader { begin(anew: .dissolved(other)) }
  }

  /// Tells a former member of its removal, since it receives the log no longer.
  private func dismiss(_ node: NodeID) {
    planner.partitionRequests.keep(parts.topology.members)
    if let address = address(of: node) { sendEviction(to: node, at: address) }
  }

  private func restore(_ piece: SnapshotPiece, _ now: UInt64) {
    guard let topology = try? Topology(decoding: piece.bytes), topology.index == piece.index,
      topology.cluster == cluster
    else {
      return ignore(.malformed, .none, now)
    }
    // A snapshot without this node is as good a proof as any, if it was a member before.
    guard topology.slot(of: id) != nil || self.topology?.slot(of: id) == nil else {
      return begin(anew: isLeaving ? .left : .evicted)
    }
    parts.raft.restore(topology, from: piece, now)
    parts.place(topology)
    forgetObsoleteRequests()
    if !parts.hasMembership { parts.place(Membership(id, cluster: cluster, settings: settings)) }
    parts.news.effects.append(.topologyChanged)
    mayWantRequest = true
    adoptMembers(now)
    tellStalled()
    tellCopies()
    if let other = topology.dissolved { begin(anew: .dissolved(other)) }
  }

  /// Tells the parts who the members are.
  func adoptMembers(_ now: UInt64) {
    #if DEBUG
      if parts.hasTopology { parts.topology.mutation = settings.mutation }
    #endif
    guard parts.hasTopology else { return }
    let members = parts.topology.members.compactMap { $0 }
    let updated = members.map { (id: $0.id, address: $0.peer) }.sorted { $0.id < $1.id }
    defer { markUnreachable(members) }
    timers.update(members)
    for member in members where member.state == .down && member.id != id && health(of: member.id) != .healthy {
      let hasSuccessor: Bool = members.contains { [.active, .leaving].contains($0.state) && $0.peer == member.peer }
      if hasSuccessor, member.peer != .none { successors.confirm(member.id) }
    }
    stopping = Set(members.filter { $0.hasAskedToLeave || stopping.contains($0.id) }.map(\.id))
    guard !updated.elementsEqual(parts.news.addresses, by: ==) else { return }
    parts.news.addresses = updated
    successors.keep { node in updated.contains { $0.id == node } }
    failover.recent.keep { node in updated.contains { $0.id == node } }
    failover.history.keep { node in updated.contains { $0.id == node } }
    parts.news.heard.removeAll { node in members.contains { $0.id == node.id && $0.peer != .none } }
    parts.news.roamers.removeAll { node in home(of: node.id).map { $0 == node.address } ?? true }
    let reachable = updated.map { (id: $0.id, address: address(of: $0.id) ?? .none) }
    if parts.hasMembership { parts.membership.setMembers(reachable, now) }
    // A member that a cold start has kept may have no address at which it could be missed.
    if parts.hasMembership, parts.topology.isFoundedFromJournals {
      for member in members where member.state == .down && member.peer == .none {
        parts.membership.markUnhealthy(member.id)
      }
    }
    parts.raft.setLearners(updated.map(\.id).filter { $0 != id }, now)
  }

  private func tell(_ command: TopologyCommand) {
    switch command {
    case .addMember(let member): parts.news.effects.append(.event(.memberAdded(member.id, name: member.name)))
    case .setState(let id, let state): parts.news.effects.append(.event(.memberState(id, state)))
    case .removeMember(let id): parts.news.effects.append(.event(.memberRemoved(id)))
    case .place(let items): parts.news.effects.append(.event(.partitions(.placed, items.count)))
    case .fence(let items): parts.news.effects.append(.event(.partitions(.fenced, items.count)))
    case .skipEpochs:
      parts.news.effects.append(.event(.partitions(.fenced, partitionCount)))
      noteUncertainPartitions()
    case .activate(let items):
      parts.news.effects.append(.event(.partitions(.activated, items.count)))
      let losses = items.reduce(0) { $1.isLoss ? $0 + 1 : $0 }
      if losses > 0 { parts.news.effects.append(.event(.lost(losses))) }
    case .resize(let items): parts.news.effects.append(.event(.partitions(.resized, items.count)))
    case .choose(let items): parts.news.effects.append(.event(.partitions(.chosen, items.count)))
    case .handOver(let items): parts.news.effects.append(.event(.partitions(.handedOver, items.count)))
    case .setLevel(let level): parts.news.effects.append(.event(.level(level)))
    case .setCopies(let copies): parts.news.effects.append(.event(.copies(copies)))
    case .raiseEpochs: parts.news.effects.append(.event(.partitions(.fenced, partitionCount)))
    case .recover(.resolve(_, let resolution)): noteRemnants(resolution)
    case .markWritten, .dissolve, .setMap, .describe, .recover, .setStorage, .setFloor, .requestLeave,
      .survey, .disks, .exclude:
      break
    }
  }

  /// Says how many partitions wait for members that are down, when that changes.
  private func tellStalled() {
    guard parts.hasTopology, stalled > 0 || parts.topology.members.contains(where: { $0?.state == .down }) else {
      return
    }
    let count = parts.topology.stalledCount
    if count != stalled { parts.news.effects.append(.event(.stalled(count))) }
    stalled = count
  }
}
