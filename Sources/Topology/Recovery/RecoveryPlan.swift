import ServerWire
import Wire

/// Decides from the offers which partitions can continue, and what they may have lost. The leader of a running cluster
/// and the restorer of a new one both use it.
package struct RecoveryPlan {
  /// The partitions that continue.
  package private(set) var resolution: Recovery.Resolution = Recovery.Resolution()
  /// The steps that must precede the resolution, unless an operator forces it.
  package private(set) var preparation: [Recovery.Step] = []
  /// Why only an operator can let a new cluster continue; nil if it may do so by itself.
  package private(set) var obstacle: String?
  /// Whether every member of the previous cluster is accounted for.
  package private(set) var hasEverybody: Bool = true
  /// The roster that a new cluster inherits; empty if it has no quorum of that, and so starts a branch.
  package private(set) var roster: Roster = Roster()

  /// Lets the counted partitions of a topology continue.
  ///
  /// - Parameter now: the generation and time at which they do.
  package init(_ tallies: [RecoveryTally], of topology: Topology, now: SnapshotRank) {
    for tally in tallies { tally.add(to: &resolution) }
    resolution.rollbacks = topology.recovery.rollbacks.adding(starts: tallies.compactMap(\.rollbackStart), end: now)
  }

  /// Lets a new cluster continue all partitions of the newest manifest.
  ///
  /// - Parameter mayBranch: see `StartSurvey.mayBranch`.
  package init(resuming previous: Topology, in topology: Topology, offers: [Recovery.Offer], mayBranch: Bool) {
    let holders: [RecoveryTally.Holder] = Self.holders(previous, topology, offers)
    let tallies: [RecoveryTally] = previous.partitions.indices.map { RecoveryTally($0, in: previous, holders) }
    self.init(tallies, of: previous, now: SnapshotRank(generation: topology.generation, time: 0))
    let unproven: [RecoveryTally] = tallies.filter { $0.hasDiskSet ? !$0.hasSyncedWrites : $0.witnesses == 0 }
    let unsaved: Int = unproven.count { tally in
      tally.lost > 0 || !offers.contains { $0.loaded.contains(tally.partition) }
    }
    let absent: [Member] = holders.indices.map(MemberSlot.init)
      .filter { holders[Int($0)] == .absent && (previous.holdsPartitions($0) || previous.needsDisk(of: $0)) }
      .map { previous.members[Int($0)]! }
    let (hasQuorum, unpromised): (Bool, [Roster.Seat]) = Self.quorum(of: previous, in: topology, absent: absent)
    if hasQuorum, topology.permits(.diskSets) { roster = previous.disks.roster }
    hasEverybody = unproven.isEmpty && absent.isEmpty && hasQuorum
    if hasQuorum, let step: Recovery.Step = Self.keepAbsent(previous, topology, holders) { preparation.append(step) }
    if let step: Recovery.Step = Self.supersede(previous, topology, holders) { preparation.append(step) }
    if !roster.isEmpty, previous.disks.isComplete { preparation += withdrawals(of: offers, previous, topology) }
    let mayResume: Bool = hasQuorum || mayBranch
    // The missing directories may have continued any partition.
    if !mayResume { (resolution.interrupted, resolution.uncertain) = (.all, .all) }
    let awaited: AwaitedMembers = AwaitedMembers(holders, in: previous)
    let isDelayed: Bool = tallies.contains { !$0.isSettled || $0.hasDiskSet && !mayBranch && awaited.delays($0) }
    guard unsaved > 0 || !mayResume || isDelayed else { return }
    func nodes(_ condition: Recovery.Offer.Condition) -> String? {
      Self.names(offers.filter { $0.condition == condition }.compactMap { topology.member($0.node)?.label })
    }
    let partitions: String = unsaved == 1 ? "1 partition" : "\(unsaved) partitions"
    let cause: String =
      if let names = nodes(.outOfMemory) {
        "The journal does not fit into the memory of \(names): restart with a larger --memory"
      } else if let names = Self.names(absent.map(\.label)) {
        "Newer data may be on \(names): start each with its --data-dir"
      } else if unsaved == 0, let names = Self.names(unpromised.map(\.name)) {
        "The restart needs an intact, writable --data-dir on \(names): check the disks"
      } else if let names = nodes(.damaged) {
        "The journal of \(names) is damaged in \(partitions): start nodes with other copies"
      } else {
        "The running nodes have too few copies of \(partitions): start the nodes that had them"
      }
    obstacle = cause + ", or run kvd recover to use the available journals and snapshots."
  }

  /// Withdraws the copies that the previous cluster had done without. One of them may end in an unconfirmed record of a
  /// later epoch, and would then displace records that synced responses have relied on ★ (Disks.tla).
  private func withdrawals(of offers: [Recovery.Offer], _ previous: Topology, _ topology: Topology) -> [Recovery.Step] {
    offers.filter { $0.rank.generation < previous.foundingGeneration }.compactMap { offer in
      var rest: Recovery.Offer = offer
      rest.loaded = PartitionSet(offer.loaded.all(sharedWith: resolution.uncertain))
      return rest == offer ? nil : .offer(round: topology.recovery.round, rest)
    }
  }

  /// Whether enough directories have abandoned the previous run, and the seats of its roster that have not.
  private static func quorum(of previous: Topology, in topology: Topology, absent: [Member])
    -> (isReached: Bool, unpromised: [Roster.Seat])
  {
    guard let rank: SnapshotRank = previous.manifestRank, topology.permits(.diskSets) else {
      // A manifest of 0.4.0 may predate a move, so the absent nodes must not be a majority of any set of copies.
      let zones: Set<String> = Set(previous.members.compactMap { $0?.zone })
      return (absent.count <= Int(previous.copies) / 2 || zones.count > 2 && Set(absent.map(\.zone)).count == 1, [])
    }
    // A directory with a newer manifest cannot vouch for this one ★ (Disks.tla).
    func hasPromised(_ seat: Roster.Seat) -> Bool {
      topology.disks.report(of: seat.journal).map { $0.inherited <= rank } ?? false
    }
    return (previous.disks.roster.isQuorum(hasPromised), previous.disks.roster.allSeats.filter { !hasPromised($0) })
  }

  /// Silence never takes a cluster below three members or below its write floor, also across a restart. Nor does
  /// it move copies to members that would evict keys for them.
  private static func keepAbsent(_ previous: Topology, _ topology: Topology, _ holders: [RecoveryTally.Holder])
    -> Recovery.Step?
  {
    let staying: [Member] = previous.members.compactMap { $0 }.staying.filter { $0.state != .joining }
    let minimum: Int = staying.count >= 3 ? 3 : Int(previous.writeFloor)
    let isTooSmall: Bool = topology.members.count { $0 != nil && $0?.state != .joining } < minimum
    let mayEvict: Bool = topology.permits(.diskSets) && staying.count > previous.copies
    let absent: Member? = staying.first { former in
      holders[Int(previous.slot(of: former.id)!)] == .absent
        && (isTooSmall || mayEvict && former.evicts && former.state != .down)
        && !topology.members.contains { $0?.journal == former.journal }
    }
    guard var absent else { return nil }
    (absent.advertised, absent.storage) = (AdvertisedAddresses(), MemberStorage(directory: absent.storage.directory))
    // If addresses were reassigned, a process at its former one would not prove that it is gone.
    let areAddressesKept: Bool = topology.members.allSatisfy { member in
      member == nil || staying.contains { $0.journal == member?.journal && $0.peer == member?.peer }
    }
    if !areAddressesKept { (absent.peer, absent.http) = (.none, .none) }
    return .keepAbsent(absent)
  }

  /// A member of the previous cluster may still be running, even one that was removed before the manifest was written.
  private static func supersede(_ previous: Topology, _ topology: Topology, _ holders: [RecoveryTally.Holder])
    -> Recovery.Step?
  {
    let lacksMember: Bool = zip(previous.members, holders).contains { $0 != nil && ($1 == .absent || $1 == .lost) }
    let newest: Recovery.Predecessor = Recovery.Predecessor(
      previous.cluster, generation: previous.generation, lastIndex: lacksMember ? nil : previous.index)
    let latest: [Recovery.Predecessor] = (previous.recovery.superseded + [newest])
      .filter { $0.lastIndex == nil || topology.permits(.diskSets) }.suffix(Recovery.maximumSuperseded)
    return latest == topology.recovery.superseded ? nil : .supersede(latest)
  }

  /// At most 80 bytes; nil without labels.
  private static func names(_ labels: [String]) -> String? {
    var text = labels.sorted().joined(separator: ", ")
    guard text.utf8.count > 80 else { return labels.isEmpty ? nil : text }
    while text.utf8.count > 77 { text.removeLast() }
    return text + "..."
  }

  private static func holders(_ previous: Topology, _ topology: Topology, _ offers: [Recovery.Offer])
    -> [RecoveryTally.Holder]
  {
    // A node that returns without a journal stands for one of its name, whose disk was replaced. Addresses are reused.
    var blank = offers.filter { $0.rank == .none && $0.condition != .unresponsive }.map { topology.member($0.node)! }
    return previous.members.map { member in
      guard let member, member.journal != .none else { return .lost }
      if var offer = topology.offer(for: member, among: offers) {
        if offer.rank.generation < (previous.disks.isComplete ? previous.foundingGeneration : previous.generation) {
          offer.current = PartitionSet()
        }
        return .offered(offer)
      }
      guard let index = blank.firstIndex(where: { $0.name == member.name }) else {
        return .absent
      }
      blank.remove(at: index)
      return .lost
    }
  }
}

extension [Member] {
  /// Those that are not leaving; or all if nobody can leave, because the others would have no majority.
  package var staying: [Member] {
    count { $0.state == .active } > count { $0.state == .down } ? filter { $0.state != .leaving } : self
  }
}
