import Journal
import ServerWire
import Topology
import Wire

/// A member's part in the `DiskLayout`. It reports what its journal has saved, and forwards the requests of its shards.
struct DiskReporter {
  /// The last report and the last changes of disk sets, which are not repeated until their deadlines.
  private var reported: (report: DiskLayout.Report, until: UInt64)?
  private var requested: (changes: [DiskSet.Change], until: UInt64) = ([], 0)

  private static var retryInterval: UInt64 { 200_000_000 }
  /// How many entries of the log a step asks for at most.
  private static var maximumEntries: Int { 6 }

  /// Returns the steps to request from the leader.
  mutating func steps(_ topology: Topology, _ journal: JournalKeeper, node: NodeID, now: UInt64) -> [DiskLayout.Step] {
    guard topology.permits(.diskSets) else { return [] }
    var (changes, usesSync): ([DiskSet.Change], Bool) = ([], false)
    var steps: [DiskLayout.Step] = []
    journal.channel.update { queue in
      (changes, usesSync) = (queue.lanes.flatMap(\.diskChanges), queue.usesSync)
      if topology.isClosing, !topology.isClosed { steps = queue.lanes.compactMap(\.closing) }
    }
    steps += entries(for: changes, topology, now: now).map(DiskLayout.Step.change)
    let usedSync: Bool = journal.isAncestor == true && journal.contents?.manifest?.topology.disks.usesSync == true
    if usesSync || usedSync, !topology.disks.usesSync { steps.append(.useSync) }
    // An owner whose own disk fails still moves its partitions to the other disks.
    guard journal.hasPromised(topology), let id: NodeID = topology.member(node)?.journal, id != .none else {
      return steps
    }
    let report = DiskLayout.Report(journal: id, inherited: journal.inheritedRank, index: journal.status.manifestIndex)
    if isNeeded(report, topology.disks), report != reported?.report || now >= reported!.until {
      reported = (report, now + Self.retryInterval)
      steps.append(.report(report, generation: topology.generation))
    }
    return steps
  }

  /// Each report causes another manifest, so only those that change a decision are sent.
  private func isNeeded(_ report: DiskLayout.Report, _ layout: DiskLayout) -> Bool {
    guard let known: LogIndex = layout.report(of: report.journal)?.index else { return true }
    guard report.index > known else { return false }
    return known == LogIndex(0)
      || layout.roster.contains(report.journal) && max(known, layout.durableIndex) < layout.requiredIndex
  }

  private mutating func entries(for changes: [DiskSet.Change], _ topology: Topology, now: UInt64) -> [[DiskSet.Change]]
  {
    func isOpen(_ change: DiskSet.Change) -> Bool {
      topology.partitions[Int(change.partition.rawValue)].version == change.version
    }
    guard now >= requested.until || !requested.changes.contains(where: isOpen) else { return [] }
    var (entries, free): ([[DiskSet.Change]], Int) = ([], 0)
    for change in changes where isOpen(change) {
      if change.encodedSize > free {
        guard entries.count < Self.maximumEntries else { break }
        entries.append([])
        free = LogEntry.maximumPayload - 4
      }
      entries[entries.count - 1].append(change)
      free -= change.encodedSize
    }
    requested = (entries.flatMap(\.self), now + Self.retryInterval)
    return entries
  }
}
