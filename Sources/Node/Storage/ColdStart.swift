import Journal
import ServerWire
import Topology
import Wire

/// Decides whether the journals that a new cluster has loaded suffice to continue the previous one.
struct ColdStart {
  private(set) var resolution = Recovery.Resolution()
  /// Why only an operator can let the cluster continue; nil if it may do so by itself.
  private(set) var obstacle: String?
  /// Whether every member of the previous cluster is accounted for.
  private(set) var hasEverybody = true
  /// What the topology must record before the cluster continues without the operator; nil if it has all of that.
  private(set) var preparation: Recovery.Step?

  /// The roster that the cluster inherits; empty if it has no quorum of that, and so starts a branch.
  private(set) var roster: Roster = Roster()

  /// - Parameters:
  ///   - manifest: the newest one.
  ///   - mayBranch: see `StartSurvey.mayBranch`.
  init(_ manifest: Manifest, _ topology: Topology, offers: [Recovery.Offer], mayBranch: Bool, bug: StorageBug?) {
    let previous: Topology = manifest.topology
    let holders = Self.holders(previous, topology, offers)
    if !bug.is(.forgetsAbsentMembers) { preparation = Self.keepAbsent(previous, topology, holders) }
    if !bug.is(.ignoresPredecessor), preparation == nil { preparation = Self.supersede(previous, topology, holders) }
    var (unsettled, unsaved) = (0, 0)
    var starts: [SnapshotRank] = []
    for partition in previous.partitions.indices {
      let tally = RecoveryTally(partition, in: previous, holders)
      tally.add(to: &resolution)
      if let start = tally.rollbackStart { starts.append(start) }
      if !tally.isSettled { unsettled += 1 }
      guard tally.hasDiskSet ? !tally.hasSyncedWrites : tally.witnesses == 0 else { continue }
      hasEverybody = false
      if tally.lost > 0 || !offers.contains(where: { $0.loaded.contains(partition) }) { unsaved += 1 }
    }
    let end = SnapshotRank(generation: topology.generation, time: 0)
    resolution.rollbacks = previous.recovery.rollbacks.adding(starts: starts, end: end)
    let absent = holders.indices.map(MemberSlot.init)
      .filter { holders[Int($0)] == .absent && (previous.holdsPartitions($0) || previous.needsDisk(of: $0)) }
      .map { previous.members[Int($0)]! }
    var unpromised: [Roster.Seat] = []
    let hasQuorum: Bool
    if let rank: SnapshotRank = manifest.rank, topology.permits(.diskSets) {
      // A directory with a newer manifest cannot vouch for this one ★ (Disks.tla).
      unpromised = previous.disks.roster.allSeats.filter { seat in
        topology.disks.report(of: seat.journal).map { $0.inherited > rank } ?? true
      }
      hasQuorum = previous.disks.roster.isQuorum { seat in !unpromised.contains { $0.journal == seat.journal } }
      if hasQuorum { roster = previous.disks.roster }
    } else {
      // A manifest of 0.4.0 may predate a move, so the absent nodes must not be a majority of any set of copies.
      let zones = Set(previous.members.compactMap { $0?.zone })
      hasQuorum = absent.count <= Int(previous.copies) / 2 || zones.count > 2 && Set(absent.map(\.zone)).count == 1
    }
    if !absent.isEmpty || !hasQuorum { hasEverybody = false }
    // The missing directories may have continued any partition.
    if !hasQuorum, !mayBranch { (resolution.interrupted, resolution.uncertain) = (.all, .all) }
    guard unsettled + unsaved > 0 || !hasQuorum && !mayBranch else { return }
    func nodes(_ condition: Recovery.Offer.Condition) -> String? {
      Self.names(offers.filter { $0.condition == condition }.compactMap { topology.member($0.node)?.label })
    }
    let cause: String =
      if let names = nodes(.outOfMemory) {
        "The journal does not fit into the memory of \(names): restart with a larger --memory"
      } else if let names = Self.names(absent.map(\.label)) {
        "Newer data may be on \(names): start each with its --data-dir"
      } else if unsaved == 0, let names = Self.names(unpromised.map(\.name)) {
        "The restart needs an intact, writable --data-dir on \(names): check the disks"
      } else if let names = nodes(.damaged) {
        "The journal of \(names) is damaged in \(unsaved) partitions: start nodes with other copies"
      } else {
        "The running nodes have too few copies of \(unsaved) partitions: start the nodes that had them"
      }
    obstacle = cause + ", or run kvd recover to use the available journals and snapshots."
  }

  /// Silence never takes a cluster below three members or below its write floor, also across a restart.
  private static func keepAbsent(_ previous: Topology, _ topology: Topology, _ holders: [RecoveryTally.Holder])
    -> Recovery.Step?
  {
    let staying: [Member] = previous.members.compactMap { $0 }.staying.filter { $0.state != .joining }
    let minimum: Int = staying.count >= 3 ? 3 : Int(previous.writeFloor)
    guard topology.members.count(where: { $0 != nil && $0?.state != .joining }) < minimum else {
      return nil
    }
    let absent: Member? = staying.first { former in
      holders[Int(previous.slot(of: former.id)!)] == .absent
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

  /// A former member whose journal was not offered may still be running, in a cluster that is over.
  private static func supersede(_ previous: Topology, _ topology: Topology, _ holders: [RecoveryTally.Holder])
    -> Recovery.Step?
  {
    let mayBeRunning: Bool = zip(previous.members, holders).contains { $0 != nil && ($1 == .absent || $1 == .lost) }
    var all: [Recovery.Predecessor] = previous.recovery.superseded
    if mayBeRunning { all.append(Recovery.Predecessor(previous.cluster, generation: previous.generation)) }
    let latest: [Recovery.Predecessor] = all.suffix(Recovery.maximumSuperseded)
    return latest == topology.recovery.superseded ? nil : .supersede(latest)
  }

  /// At most 80 bytes; nil without labels.
  private static func names(_ labels: [String]) -> String? {
    var text = labels.joined(separator: ", ")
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
  var staying: [Member] {
    count { $0.state == .active } > count { $0.state == .down } ? filter { $0.state != .leaving } : self
  }
}
