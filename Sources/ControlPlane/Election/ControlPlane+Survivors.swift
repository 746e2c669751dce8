import ServerWire
import Topology
import Wire

// What is left of a cluster of which most voters are dead for good: no majority will ever elect a leader again. So all
// members that may be alive do it together (Survivors.tla). One that is merely silent keeps them from it.
extension ControlPlane {
  /// Takes a beacon as news of those that should be at its address ★ (`ProofRule`), and of members that this node
  /// doesn't know ★ (`HearRule`).
  func witness(_ hello: Hello, _ beacon: Beacon, _ address: PeerAddress, _ now: UInt64) {
    for member in parts.news.addresses where member.address == address && member.id != beacon.source {
      successors.note(member.id, now)
    }
    let pending = parts.raft.leader == nil ? pendingMembers : []
    for member in pending where member.peer == address && member.id != beacon.source { successors.note(member.id, now) }
    if !hello.isMember, let directory = hello.notes.offer?.directory, directory != 0, parts.hasTopology {
      successors.note(directory: directory, of: beacon.source)
      for member in parts.topology.members.compactMap(\.self) + pending
      where member.id != id && member.id != beacon.source {
        let known = member.storage.directory != 0 ? member.storage.directory : successors.directory(of: member.id)
        if known == directory { successors.note(claimOn: member.id, now) }
      }
    }
    strangers.note(sender: beacon.source, at: address, now)
    guard hello.isMember else { return successors.note(seeker: beacon.source, now) }
    guard parts.hasTopology else { return }
    let isKnown: Bool = parts.topology.slot(of: beacon.source) != nil
    if beacon.cluster != cluster {
      if isKnown || pending.contains(where: { $0.id == beacon.source }) { successors.note(outsider: beacon.source) }
    } else if isKnown {
      successors.note(participant: beacon.source)
    } else if hello.index > parts.raft.applied, !pendingMembers.contains(where: { $0.id == beacon.source }) {
      strangers.note(beacon.source, at: address, index: hello.index, now)
    }
  }

  /// Whether another process has a member's address, or an operator gave it up.
  func isDead(_ member: Member, _ topology: Topology) -> Bool {
    if settings.has(.buriesTheSilent), member.id != id, !isHeard(member.id) { return true }
    return successors.prove(member.id) || member.state == .down && isReplaced(member, topology)
  }

  /// Whether a member can never vote on this node's side again.
  private func isGone(_ member: Member) -> Bool { isDead(member, parts.topology) || isOnOtherBranch(member.id) }

  private func isHeard(_ node: NodeID) -> Bool {
    parts.hasMembership && parts.membership.health(node)?.state == .healthy
  }

  /// Tells the log who is left, as long as nobody leads and most voters are dead.
  func rally(_ now: UInt64) {
    guard restart == nil, parts.raft.leader == nil, parts.hasTopology, let since = leaderlessSince,
      now >= since + settings.electionTimeout, !successors.isEmpty || settings.has(.buriesTheSilent)
    else { return parts.raft.survivors.isEmpty ? () : parts.raft.rely(on: []) }
    let survivors = survivors(now)
    // As leader, this node would commit its own removal. Without a vote, its copy of that entry never counted.
    if !survivors.isEmpty, !parts.raft.isVoter,
      let removal = pendingCommands.first(where: { $0.command == .removeMember(id) })
    {
      parts.raft.dropVoters(from: removal.index)
    }
    guard survivors != parts.raft.survivors else { return }
    let opening: [TopologyCommand] = exclusions(beside: survivors) + [skippedEpochs(now)].compactMap(\.self)
    parts.raft.rely(
      on: survivors, opening: opening.map { $0.encoded() }, minimumVoters: Int(parts.topology.writeFloor))
  }

  /// Whether this leaver may have yielded its vote ★. The sole voter may since have admitted members that no survivor
  /// knows, so this node takes part in an election of survivors only at an operator's request.
  ///
  /// The sole voter commits the leaver's removal alone, so the preceding removal of the silent voter counts already.
  var hasYielded: Bool {
    guard isLeaving, parts.hasTopology, parts.topology.recordedFloor > 1, successors.givenUp.isEmpty else {
      return false
    }
    let voters: [NodeID] = parts.raft.voters
    guard voters.count == 2, voters.contains(id), journal == .none else { return voters.count == 1 && voters != [id] }
    return parts.topology.members.contains { $0?.state == .down && !$0!.hasAskedToLeave && !voters.contains($0!.id) }
  }

  /// The commands that make the election final for the members that it takes for dead.
  private func exclusions(beside survivors: [NodeID]) -> [TopologyCommand] {
    guard parts.topology.permits(.exclusions) else { return [] }
    let dead: [NodeID] = (parts.topology.members.compactMap(\.self) + pendingMembers)
      .filter { !survivors.contains($0.id) && isGone($0) }.map(\.id)
    let limit: Int = TopologyCommand.maximumExclusions
    return stride(from: 0, to: dead.count, by: limit).map { .exclude(Array(dead[$0...].prefix(limit))) }
  }

  /// The dead may have gone on without the survivors, and given values revisions that clients still have. Those must
  /// not come again, nor lower ones.
  private func skippedEpochs(_ now: UInt64) -> TopologyCommand? {
    guard parts.topology.permits(.skippedEpochs), !settings.has(.skipsNoEpochs) else { return nil }
    let unseen = (now - leaseHeld + settings.lease) / ClusterSettings.millisecond
    let since = parts.topology.permits(.dataHistory) ? clock.time(leaseHeld) : nil
    return .skipEpochs(UInt32(clamping: unseen / Epoch.milliseconds), since: since)
  }

  /// The commands that the log has beyond the topology. They may have been committed.
  var pendingCommands: [(index: LogIndex, command: TopologyCommand)] {
    (0..<parts.raft.lastIndex.distance(from: parts.raft.applied)).compactMap { offset in
      let index: LogIndex = parts.raft.applied.advanced(by: offset + 1)
      guard let entry = parts.raft.entry(at: index), entry.kind == .command else { return nil }
      return try? (index, TopologyCommand(decoding: entry.payload))
    }
  }

  /// The members that the log adds beyond the topology.
  var pendingMembers: [Member] {
    guard parts.hasTopology else { return [] }
    var members: [Member] = []
    for case (_, .addMember(let member)) in pendingCommands where parts.topology.slot(of: member.id) == nil {
      if !members.contains(where: { $0.id == member.id }) { members.append(member) }
    }
    return members
  }

  /// All members that aren't dead, learners too, since any of them may know most; none where they needn't or mustn't go
  /// on by themselves.
  private func survivors(_ now: UInt64) -> [NodeID] {
    guard parts.topology.slot(of: id) != nil, !hasYielded else { return [] }
    var members = parts.topology.members.compactMap { $0 } + pendingMembers
    // A leaver may have learned of its removal and exited, before this node learned that the entry is committed.
    for case (_, .removeMember(let node)) in pendingCommands where node != id {
      members.removeAll { $0.id == node }
    }
    // A member that this node doesn't know knows more: it has to lead, or the one that let it in.
    if strangers.mayKnowMore(than: parts.raft.applied, members: members, now) { return [] }
    let dead = members.filter { $0.id != id && (isGone($0) || successors.isBlank($0.id, now)) }.map(\.id)
    let voters = parts.raft.voters
    guard !voters.isEmpty, 2 * voters.count(where: { !dead.contains($0) }) <= voters.count else { return [] }
    return members.map(\.id).filter { !dead.contains($0) }
  }
}
