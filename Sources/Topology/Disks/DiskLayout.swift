import ServerWire
import Wire

/// Which disks a restart needs, and how much of the topology is on them (Disks.tla).
///
/// Members save the topology as the *manifest* of their journals, and report its index. An index is *durable* once a
/// quorum of the roster has reported it. Every restart then reads a manifest that is at least as new.
package struct DiskLayout: Equatable, Sendable {
  /// What a directory has reported to this cluster.
  package struct Report: Equatable, Sendable {
    /// See `Member.journal`.
    package let journal: NodeID
    /// The rank of its newest manifest from before this cluster.
    package var inherited: SnapshotRank
    /// The index of its newest manifest of this cluster; 0 if it has only promised the generation.
    package var index: LogIndex

    package init(journal: NodeID, inherited: SnapshotRank, index: LogIndex) {
      (self.journal, self.inherited, self.index) = (journal, inherited, index)
    }
  }

  /// A change, as an entry of the log. Each may be applied twice.
  package enum Step: Equatable, Sendable {
    /// A directory has promised this generation, and may have saved a manifest.
    case report(Report, generation: UInt32)
    /// A directory has promised this generation to another run, so the cluster needs a higher one.
    case exceed(generation: UInt32)
    /// A cluster that is starting takes the roster of its predecessor, or an empty one if it starts a branch.
    case inherit(Roster)
    /// Most of the roster is lost for good, so the voters' directories start a new one.
    case resetRoster
    case change([DiskSet.Change])
    /// A client has asked for a synced write.
    case useSync
    /// The cluster is stopping, and every synced copy of these partitions has all their writes.
    case close(PartitionSet, generation: UInt32)
  }

  /// The directories that decide what is durable.
  package internal(set) var roster: Roster = Roster()
  /// By partition; empty until the first one has been saved.
  var sets: [DiskSet] = []
  /// Those of the members and of the roster.
  package internal(set) var reports: [Report] = []
  /// The last entry that changed the roster, and the last that changed a map or allowed clients to write.
  var rosterIndex: LogIndex = LogIndex(0)
  var settingsIndex: LogIndex = LogIndex(0)
  /// The last entry that has to become durable, and the last one that is.
  package internal(set) var requiredIndex: LogIndex = LogIndex(0)
  package internal(set) var durableIndex: LogIndex = LogIndex(0)
  /// The cluster's previous generation, until a quorum of the roster has promised the raised one; otherwise 0. Until
  /// then another run may have replaced this one, so no manifest is written and no journal is opened ★.
  package internal(set) var raisedFrom: UInt32 = 0
  /// Whether a client has asked for a synced write.
  package internal(set) var usesSync: Bool = false
  /// See `Step.close`. A cluster that continues begins a new run, which empties the set.
  package internal(set) var closed: PartitionSet = PartitionSet()

  package init() {}

  /// The disk set of a partition.
  package subscript(partition: Int) -> DiskSet { sets.isEmpty ? DiskSet() : sets[partition] }

  /// Whether every restart has the current map settings.
  package var areSettingsDurable: Bool { settingsIndex <= durableIndex }
  /// Whether every partition has a disk set.
  package var isComplete: Bool { !sets.isEmpty && sets.allSatisfy { !$0.members.isEmpty } }

  /// What a directory has reported; nil if it has not promised the generation.
  package func report(of journal: NodeID) -> Report? { reports.first { $0.journal == journal } }

  /// Advances `durableIndex`, and completes the changes that have become durable.
  fileprivate mutating func advance() {
    if roster.isEmpty || roster.isQuorum({ report(of: $0.journal)?.inherited.generation ?? .max <= raisedFrom }) {
      raisedFrom = 0
    }
    guard raisedFrom == 0 else { return }
    let saved: LogIndex? = reports.map(\.index).filter { index in
      index > durableIndex && roster.isQuorum { report(of: $0.journal)?.index ?? LogIndex(0) >= index }
    }.max()
    guard let saved else { return }
    durableIndex = saved
    for partition in sets.indices where sets[partition].isChanging && sets[partition].changedAt <= saved {
      (sets[partition].former, sets[partition].changedAt) = ([], LogIndex(0))
    }
  }
}

extension Topology {
  /// Whether disk sets confirm synced writes. In a cluster with members of 0.4.0, the synced sets do.
  package var usesDiskSets: Bool { permits(.diskSets) && !hasVolatileMembers }

  /// Whether the cluster's data belongs on the disks, so that the layout follows the members.
  package var maintainsDiskSets: Bool { isWritten && !isRestoring && usesDiskSets }

  /// Orders the topologies in manifests by generation and index; nil without a roster.
  package var manifestRank: SnapshotRank? {
    disks.roster.isEmpty ? nil : SnapshotRank(generation: generation, manifest: index)
  }

  /// Whether the cluster has stopped, and each synced copy is complete by itself.
  package var isClosed: Bool { disks.closed == .all }

  /// Whether a member may have writes that no other member has, even if it is down or leaving.
  package func holdsOpenPartitions(_ slot: MemberSlot) -> Bool {
    partitions.indices.contains { !disks.closed.contains($0) && partitions[$0].isHeld(by: slot) }
  }

  /// Whether a journal that was sealed with this manifest has all data of the cluster.
  package func isClosed(in journal: NodeID?) -> Bool {
    guard isClosed, let slot: Int = members.firstIndex(where: { $0?.journal == journal && $0?.state == .leaving })
    else {
      return false
    }
    return partitions.allSatisfy { $0.synced.contains(MemberSlot(slot)) }
  }

  /// Whether nodes without a data directory must not join, because they would stop synced writes.
  package var requiresDirectories: Bool { usesDiskSets && (disks.usesSync || maps.contains(where: \.settings.syncs)) }

  /// Whether a restart could still need a member's directory, so that the member must not be removed.
  package func needsDisk(of slot: MemberSlot) -> Bool {
    guard maintainsDiskSets, let member: Member = members[Int(slot)], member.state != .joining else { return false }
    if disks.sets.contains(where: { $0.names(slot) }) { return true }
    // Until a restored cluster has saved its data, a restart uses the manifest of its predecessor.
    let isNamedEarlier: Bool = member.state == .leaving && recovery.hasRestored && disks.durableIndex == LogIndex(0)
    guard disks.roster.contains(member.journal), !isNamedEarlier else { return isNamedEarlier }
    // The remaining members must be able to make a manifest durable.
    return !isRosterSettled
      || !disks.roster.isQuorum { seat in members.contains { $0?.journal == seat.journal && $0?.id != member.id } }
  }

  /// Whether a member has its place in the durable disk sets and roster.
  package func hasDiskShare(_ slot: MemberSlot) -> Bool {
    guard maintainsDiskSets else { return true }
    guard isRosterSettled, disks.report(of: members[Int(slot)]!.journal)?.index ?? LogIndex(0) > LogIndex(0) else {
      return false
    }
    return partitions.indices.allSatisfy { partition in
      guard partitions[partition].isActive, partitions[partition].synced.contains(slot) else { return true }
      return disks[partition].isDurable && disks[partition].members.contains(slot)
    }
  }

  /// Returns whether the step changed anything.
  mutating func take(_ step: DiskLayout.Step) -> Bool {
    guard permits(.diskSets) else { return false }
    switch step {
    case .report(let report, let promised): return promised == generation && note(report)
    case .exceed(let promised):
      guard isWritten, promised >= generation, promised < .max else { return false }
      if !isRestoring, disks.raisedFrom == 0, !disks.roster.isEmpty { disks.raisedFrom = generation }
      beginRun(after: .max, above: promised)
      disks.reports = []
    case .inherit(let roster):
      guard isRestoring || !isWritten, roster != disks.roster else { return false }
      setRoster(roster)
    case .resetRoster:
      guard maintainsDiskSets, !disks.roster.isEmpty else { return false }
      setRoster(Roster())
      beginRun(after: .max)
    case .change(let changes):
      guard maintainsDiskSets else { return false }
      return changes.count { change($0) } > 0
    case .useSync: return !exchange(&disks.usesSync, with: true)
    case .close(let partitions, let run):
      guard isClosing, run == generation, !partitions.elements.allSatisfy(disks.closed.contains) else { return false }
      disks.closed = PartitionSet(disks.closed.elements + partitions.elements)
    }
    return true
  }

  private mutating func note(_ report: DiskLayout.Report) -> Bool {
    guard disks.report(of: report.journal).map({ $0.index < report.index }) ?? true else { return false }
    let others: [DiskLayout.Report] = disks.reports.filter { other in
      other.journal != report.journal
        && (disks.roster.contains(other.journal) || members.contains { $0?.journal == other.journal })
    }
    disks.reports = others + [report]
    return true
  }

  private mutating func change(_ change: DiskSet.Change) -> Bool {
    let partition: Int = Int(change.partition.rawValue)
    let current: DiskSet = disks[partition]
    guard partitions[partition].version == change.version, partitions[partition].isActive, !current.isChanging,
      !change.members.isEmpty, isSound(change.members)
    else { return false }
    // All manifests of a stopped cluster name the same disks, so any node with a final snapshot can lead a restart.
    guard !isStopped || current.members.isEmpty else { return false }
    if disks.sets.isEmpty { disks.sets = Array(repeating: DiskSet(), count: partitionCount) }
    (disks.sets[partition].members, disks.sets[partition].former) = (change.members, current.members)
    (disks.sets[partition].changedAt, disks.requiredIndex) = (index, index)
    partitions[partition].version += 1
    changed.insert(partition)
    return true
  }

  mutating func setRoster(_ roster: Roster) {
    (disks.roster, disks.rosterIndex, disks.requiredIndex) = (roster, index, index)
  }

  /// Makes synced writes wait until the current entry is durable.
  mutating func requireDurableSettings() {
    if usesDiskSets { (disks.settingsIndex, disks.requiredIndex) = (index, index) }
  }

  /// Draws the consequences of an entry: completes durable changes, and lets the roster follow the voters.
  mutating func settleDisks() {
    guard !disks.reports.isEmpty || disks.raisedFrom > 0, isWritten, !isRestoring else { return }
    guard usesDiskSets else {
      // Manifests of the new run outrank those with the abandoned roster.
      if !disks.roster.isEmpty { beginRun(after: .max) }
      (disks.roster, disks.sets, disks.raisedFrom) = (Roster(), [], 0)
      return
    }
    disks.advance()
    guard disks.raisedFrom == 0, disks.roster.isEmpty || disks.rosterIndex <= disks.durableIndex else { return }
    var next: Roster = Roster()
    guard disks.roster.former.isEmpty else {
      next.seats = disks.roster.seats
      return setRoster(next)
    }
    guard let wanted: [Roster.Seat] = wantedSeats, wanted != disks.roster.seats, !isStopped || disks.roster.isEmpty
    else { return }
    next.seats = wanted
    guard next.isQuorum({ $0.directory != 0 && disks.report(of: $0.journal) != nil }) else { return }
    next.former = disks.roster.seats
    setRoster(next)
  }
}
