import Endpoints
import Journal
import ServerWire
import Topology
import Wire

/// Chooses one source for each partition among the journals and snapshots of some directories.
///
/// A partition is never merged from two sources: that would bring deleted keys back, and tear atomic batches.
struct MergePlan {
  /// Why a partition may lack writes.
  private enum Gap: CaseIterable { case missing, fromSnapshot, damaged, behindSnapshot, unconfirmed }

  private let directories: [SavedDirectory]
  /// The newest manifest, unless some snapshot is from a later run.
  private let manifest: Manifest?
  /// The generation of the newest data.
  private let generation: UInt32
  private var gaps: [Gap: Int] = [:]
  /// The newest intact snapshot.
  let snapshot: SavedSnapshot?
  /// The partitions that come from each directory's journal, and from that snapshot.
  private(set) var fromJournals: [[Int]]
  private(set) var fromSnapshot: [Int] = []

  /// - Throws: `StorageError` if the directories have no data, or different histories.
  init(_ directories: [SavedDirectory]) throws {
    let history: DataHistory = try Self.commonHistory(directories)
    self.directories = directories
    generation = history.runs[0].generation
    manifest = directories.compactMap(\.journal.contents.manifest)
      .filter { $0.topology.generation == history.runs[0].generation }.max { $0.topology.index < $1.topology.index }
    snapshot = directories.compactMap(\.snapshots.first).filter {
      history.contains(SnapshotRank(generation: $0.rank.generation, time: 0), run: $0.history.runs[0].id) != false
    }.max { $0.rank < $1.rank }
    fromJournals = directories.map { _ in [] }
    let ends: [LogEnd]? = try snapshot?.ends()
    for partition in 0..<partitionCount {
      if let gap = choose(partition, snapshotEnd: ends?[partition] ?? .empty) { gaps[gap, default: 0] += 1 }
    }
  }

  /// The history of the newest data, which must descend from the data of every other directory.
  private static func commonHistory(_ directories: [SavedDirectory]) throws -> DataHistory {
    let filled: [SavedDirectory] = directories.filter { $0.head != nil }
    guard let newest = filled.max(by: { $0.head!.rank < $1.head!.rank }) else {
      throw StorageError("found no intact data in \(directories.map(\.path).joined(separator: ", ")).")
    }
    let history: DataHistory = newest.head!.history
    for other in filled {
      let (rank, run): (SnapshotRank, UInt32) = (other.head!.rank, other.head!.history.runs[0].id)
      // Directories of 0.3.0 have no lineage, but those of one cluster name the same keepers.
      let sharesKeeper: Bool =
        history.runs[0].id == 0 && !other.listing.keepers.isDisjoint(with: newest.listing.keepers)
      guard history.contains(rank, run: run) ?? sharesKeeper else {
        throw StorageError(
          "\(newest.path) and \(other.path) have different histories, and cannot be merged. "
            + "Compare them with kvd inspect, and save a separate snapshot of each history.")
      }
    }
    return history
  }

  // MARK: Choosing

  private mutating func choose(_ partition: Int, snapshotEnd: LogEnd) -> Gap? {
    let isConfirmed: Bool = hasQuorum(partition)
    let isFinal: Bool = snapshot?.rank == SnapshotRank(generation: generation, time: .max)
    if let (index, copy) = furthestCopy(partition), isConfirmed || !isFinal,
      isConfirmed || copy.isCurrent || !isSnapshotNewer(than: copy, in: directories[index], end: snapshotEnd)
    {
      fromJournals[index].append(partition)
      if snapshot?.rank.generation == generation, snapshotEnd > copy.end { return .behindSnapshot }
      return isConfirmed ? nil : copy.isCurrent ? .unconfirmed : .damaged
    }
    guard snapshot != nil else { return .missing }
    fromSnapshot.append(partition)
    return isFinal ? nil : .fromSnapshot
  }

  private func copy(of partition: Int, in directory: SavedDirectory) -> JournalArchive.Copy? {
    let own: UInt32 = directory.journal.contents.rank.generation
    guard own >= manifest?.topology.journalBase ?? 0, var copy = directory.journal.copies[partition] else { return nil }
    if own < generation { copy.isCurrent = false }
    return copy
  }

  private func furthestCopy(_ partition: Int) -> (index: Int, copy: JournalArchive.Copy)? {
    var best: (index: Int, copy: JournalArchive.Copy)?
    for index in directories.indices {
      guard let copy = copy(of: partition, in: directories[index]) else { continue }
      if let other = best?.copy, copy.end < other.end || copy.end == other.end && other.isCurrent { continue }
      best = (index, copy)
    }
    return best
  }

  /// Whether the intact copies intersect every majority of the partition's disk set, or in 0.4.0 of its holders.
  private func hasQuorum(_ partition: Int) -> Bool {
    guard let topology = manifest?.topology else { return false }
    let intact: [NodeID] = directories.filter { copy(of: partition, in: $0)?.isCurrent == true }.compactMap(
      \.journal.id)
    func isIntact(_ slot: MemberSlot) -> Bool { intact.contains(topology.members[Int(slot)]?.journal ?? .none) }
    let (entry, set): (PartitionEntry, SlotList) = (topology.partitions[partition], topology.disks[partition].members)
    guard !set.isEmpty else { return entry.holders.count(where: isIntact) >= entry.holdersNeeded }
    // Without a quorum of the roster, a later manifest may name other disks.
    let isNewest: Bool = topology.disks.roster.isQuorum { seat in
      directories.contains { $0.journal.id == seat.journal && $0.journal.contents.manifest != nil }
    }
    return isNewest && !set.hasMajority { !isIntact($0) }
  }

  /// A snapshot has no tombstones, so only its time shows that it has later deletions.
  private func isSnapshotNewer(than copy: JournalArchive.Copy, in directory: SavedDirectory, end: LogEnd) -> Bool {
    guard let snapshot else { return false }
    let generation: UInt32 = directory.journal.contents.rank.generation
    return end > copy.end
      || snapshot.rank > SnapshotRank(generation: generation, time: copy.time > 0 ? copy.time : .max)
  }

  // MARK: The result

  /// Why the result may lack acknowledged writes; empty if it is complete.
  var warnings: [String] {
    var messages: [String] = Gap.allCases.compactMap { gap in
      gaps[gap].map { "\($0) of \(partitionCount) partitions \(explain(gap))." }
    }
    if let later = directories.first(where: { $0.listing.generation > generation }) {
      messages.append("the node of \(later.path) was in a later run of the cluster, whose writes are missing.")
    }
    if manifest == nil, snapshot == nil { messages.append("the settings of maps are missing.") }
    let absent: [String] = (manifest?.topology.members ?? []).compactMap { member in
      directories.contains { $0.journal.id == member?.journal } ? nil : member?.label
    }
    if !gaps.isEmpty, !absent.isEmpty, directories.allSatisfy({ $0.journal.id != nil }) {
      messages.append("the directories of these nodes may have more: \(absent.sorted().joined(separator: ", ")).")
    }
    return messages
  }

  private func explain(_ gap: Gap) -> String {
    switch gap {
    case .missing: "are missing: they are in no journal and no snapshot"
    case .fromSnapshot:
      "have no intact journal copy, and come from \(snapshot!.file.info.name) "
        + "of \(timestamp(snapshot!.origin.machineTime))"
    case .damaged: "have only damaged or outdated copies, which may lack later writes"
    case .behindSnapshot: "have later writes in \(snapshot!.file.info.name) than in the journals"
    case .unconfirmed: "may lack recent writes: too few of their copies are known to be complete"
    }
  }

  /// The time of the newest source, by the clock that the expiries refer to.
  var origin: SnapshotOrigin {
    // A node that was cut off during a pause of the others has recorded later times than they did.
    let journals: [JournalContents] = directories.map(\.journal.contents)
    let newest: JournalTime? = journals.compactMap(\.manifest?.time).max { $0.rank < $1.rank }
    let current: [JournalContents] = journals.filter {
      $0.manifest?.time.rank.sharesTimeline(with: newest!.rank) == true
    }
    let limit: UInt64 = current.map(\.lastTime).max() ?? .max
    let error = UInt64(bitPattern: (manifest == nil ? snapshot?.origin.clockError : newest?.clockError) ?? 0)
    var time: UInt64 = fromSnapshot.isEmpty ? 0 : snapshot!.origin.machineTime &- error
    for (journal, partitions) in zip(journals, fromJournals) where !partitions.isEmpty {
      time = max(time, min(journal.lastTime, limit))
    }
    return SnapshotOrigin(time: time, machineTime: time &+ error, isPartial: !warnings.isEmpty)
  }

  /// The settings of the maps. A damaged journal may have lost its newest manifests.
  func settings() throws -> [MapDefinition] {
    let isSnapshotNewer: Bool =
      !fromSnapshot.isEmpty && directories.allSatisfy { $0.journal.contents.rank < snapshot!.rank }
    guard let manifest, !isSnapshotNewer else { return try snapshot?.settings() ?? [] }
    return manifest.topology.maps.map { ($0.name.isEmpty ? Array("default".utf8) : $0.name, $0.settings.json) }
  }

  /// Reads each partition from its source.
  func read(into sink: inout some DataSink) throws {
    let origin: SnapshotOrigin = origin
    for (directory, partitions) in zip(directories, fromJournals) {
      try directory.readCopies(partitions, now: origin.time, into: &sink)
    }
    guard !fromSnapshot.isEmpty else { return }
    try snapshot!.read(PartitionSet(fromSnapshot), clockError: origin.clockError, into: &sink)
  }
}

extension JournalContents {
  /// The latest cluster time that the journal has recorded.
  fileprivate var lastTime: UInt64 { max(rank.time, savedUntil) }
}
