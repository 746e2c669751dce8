import Basics
import ControlPlane
import Journal
import ServerWire
import Topology
import Wire

/// The files of `--data-dir`: the newest snapshots, `state` and `lineage`.
///
/// A snapshot is deleted only when a newer one is known to contain its data. Any other is renamed, and left to the
/// operator: `.damaged`, `.ignored` if the cluster does not descend from it, or `.before-loss`.
final class DataDirectory {
  /// A snapshot in it: `snapshot-GENERATION-TIME.kvd`, or `snapshot-GENERATION-TIME-final.kvd`.
  struct Entry: Equatable {
    let generation: UInt32
    let time: UInt64
    var isFinal: Bool

    var rank: SnapshotRank { SnapshotRank(generation: generation, time: isFinal ? .max : time) }
    var began: SnapshotRank { SnapshotRank(generation: generation, time: time) }
    var name: String { "snapshot-\(generation)-\(time)\(isFinal ? "-final" : "").kvd" }
  }

  private let path: String
  private let files: any FileSystem
  private let clusterName: UInt64
  private let keptSnapshots: Int
  private let bug: StorageBug?
  private let log: (LogLine) -> Void
  private var state = DirectoryState()
  private var lineage = Lineage()
  /// The files that it had when it was opened.
  let names: [String]
  private(set) var hasStoredID = false
  /// The snapshots that are not known to be damaged, the newest first.
  private(set) var entries: [Entry] = []
  private var damaged: [Entry] = []
  /// The highest rank that should be there and cannot be read.
  private var lost = SnapshotRank.none
  private var isStateDamaged: Bool = false
  /// Those of the cluster that may concern the snapshots, and the times of the last writes in the files that were read.
  private var rollbacks: [Rollback] = []
  private var lastWrites: [String: UInt64] = [:]
  /// Reads the time of the last write in a snapshot; nil if the file is unreadable.
  var readLastWrite: (String) -> UInt64? = { _ in nil }

  private static var lossWarning: String { "this snapshot may have data that the cluster has lost, and is set aside" }

  /// Opens the directory, or creates it, and locks it until the process ends.
  ///
  /// - Throws: `StorageError` if it cannot be written, or if another node uses it.
  init(_ path: String, _ options: DiskWorker.Options, _ files: any FileSystem, log: @escaping (LogLine) -> Void)
    throws(StorageError)
  {
    (self.path, self.files, self.log, bug) = (path, files, log, options.bug)
    clusterName = Array(options.clusterName.utf8).withUnsafeBytes { xxh3($0.baseAddress, count: $0.count, seed: 0) }
    keptSnapshots = options.keptSnapshots
    state.directory = options.newDirectoryID
    names = try files.open(directory: path)
    entries = Self.entries(named: names)
    if names.contains(Lineage.name) {
      lineage = files.read("\(path)/\(Lineage.name)").flatMap(Lineage.init) ?? Lineage()
      if lineage.history.runs.isEmpty { warn("\(path)/\(Lineage.name) is damaged, and will be replaced.") }
    }
    guard names.contains(DirectoryState.name) else { return }
    if let stored = files.read("\(path)/\(DirectoryState.name)").flatMap(DirectoryState.init) {
      (state, hasStoredID) = (stored, true)
      if stored.newest > entries.first?.rank ?? .none { lost = stored.newest }
    } else {
      warn("\(path)/state is damaged: this node can't tell whether other nodes have newer snapshots.")
      isStateDamaged = true
    }
  }

  /// The snapshots among some files, the newest first.
  static func entries(named names: [String]) -> [Entry] {
    names.compactMap(Entry.init).sorted { ($0.rank, $0.time) > ($1.rank, $1.time) }
  }

  private func warn(_ message: String, file: String? = nil) {
    log(LogLine(level: .error, message: message, type: "SNAPSHOT", fields: file.map { [("file", $0)] } ?? []))
  }

  func path(of entry: Entry) -> String { "\(path)/\(entry.name)" }

  // MARK: Starting

  /// What the node announces to other nodes that seek a cluster.
  func saved(isVerified: Bool) -> Inventory {
    var saved = Inventory()
    (saved.directory, saved.keepers, saved.known) = (state.directory, state.keepers, state.known)
    let newest = entries.first?.rank ?? .none
    if isVerified { saved.file = newest }
    let unread: SnapshotRank = isVerified ? lost : max(newest, lost)
    if unread > .none { saved.unread = isVerified ? .damaged(unread) : .snapshot(unread) }
    if isStateDamaged { saved.unread = .damagedState }
    guard newest > .none else { return saved }
    saved.history = lineage.history.ancestry(of: newest.generation)
    saved.unverifiedTime = isVerified ? 0 : newest.time
    saved.isForeign = saved.history.runs[0].id != 0 && lineage.cluster != clusterName
    return saved
  }

  /// Verifies the snapshots, and returns the newest one that is intact.
  func openNewest(_ verify: (String) throws(StorageError) -> SnapshotFile) -> SnapshotFile? {
    while let entry = entries.first {
      do { return try verify(path(of: entry)) } catch {
        warn("\(error)")
        lost = max(lost, entry.rank)
        damaged.append(entries.removeFirst())
      }
    }
    return nil
  }

  /// Writes the state of a new directory, and returns whether the id is on the disk. A damaged state stays until the
  /// node is in a cluster, and a failure is reported by then too.
  func storeID() -> Bool {
    guard !hasStoredID, !isStateDamaged else { return hasStoredID }
    hasStoredID = (try? store(&state, force: true) { $0.newest = max(lost, entries.first?.rank ?? .none) }) != nil
    return hasStoredID
  }

  // MARK: Following the cluster

  /// Records the cluster that the node is in. The order of the steps keeps the directory valid after a crash.
  ///
  /// - Parameter time: the cluster's.
  func follow(_ record: RunRecord, time: UInt64) throws(StorageError) {
    while let entry = damaged.last {
      try files.rename(path(of: entry), to: path(of: entry) + ".damaged")
      damaged.removeLast()
    }
    let history = record.history.extended(by: lineage.history)
    let known: [Entry] = entries.prefix(max(2, keptSnapshots)).filter { $0.rank <= state.newest }
    // The others were applied in an earlier run, and may have grown by merging since.
    rollbacks = record.rollbacks.filter { $0.end.generation >= state.known.generation }
    for entry in entries {
      let rank = SnapshotRank(
        generation: entry.generation, time: entry.generation > record.journalGeneration ? entry.rank.time : 0)
      if !isContained(rank, in: history, isKnown: known.contains(entry)) {
        try setAside(entry, ".ignored", "the cluster was not founded with this node's snapshot, which is set aside")
      } else if rollbacks.contains(where: { $0.contains(entry.began) }), isAhead(entry) {
        try setAside(entry, ".before-loss", Self.lossWarning)
      }
    }
    let now = SnapshotRank(generation: record.run.generation, time: time)
    try store(&lineage) {
      $0.adopt(history, losses: record.losses, now: now)
      $0.cluster = clusterName
    }
    if record.revokesFinal { try revokeFinal(of: record.run.generation) }
    try store(&state, force: !hasStoredID) {
      if $0.keepers != record.keepers || $0.known.generation != now.generation { $0.known = now }
      ($0.directory, $0.keepers, $0.newest) = (record.directory, record.keepers, entries.first?.rank ?? .none)
    }
    hasStoredID = true
  }

  /// Whether a snapshot has writes that the journals lacked when the cluster recovered from them.
  private func isAhead(_ entry: Entry) -> Bool {
    guard let start: SnapshotRank = rollbacks.first(where: { entry.began <= $0.end })?.start,
      entry.generation >= start.generation, !bug.is(.ignoresRollback)
    else { return false }
    let time: UInt64 = lastWrites[entry.name] ?? readLastWrite(path(of: entry)) ?? entry.time
    lastWrites[entry.name] = time
    return SnapshotRank(generation: entry.generation, time: time) > start
  }

  /// Whether the cluster is known to have a snapshot's data. One that began before a rollback may have ended after it.
  private func mayDelete(_ entry: Entry) -> Bool { entry.began > lineage.history.lastLoss && !isAhead(entry) }

  private func setAside(_ entry: Entry, _ suffix: String, _ warning: String) throws(StorageError) {
    // First, so that the state never names a missing file.
    try store(&state) { $0.newest = entries.first { $0 != entry }?.rank ?? .none }
    try files.rename(path(of: entry), to: path(of: entry) + suffix)
    entries.removeAll { $0 == entry }
    warn(warning, file: path(of: entry) + suffix)
  }

  /// Whether the cluster's data includes or supersedes that of a snapshot.
  ///
  /// - Parameter isKnown: false if the state does not account for the file, so that someone has put it here.
  private func isContained(_ rank: SnapshotRank, in history: DataHistory, isKnown: Bool) -> Bool {
    func contains(_ rank: SnapshotRank) -> Bool? {
      history.contains(rank, run: lineage.history.ancestry(of: rank.generation).runs[0].id)
    }
    // A snapshot that is older than the history was checked when the node entered one of these runs.
    let entered = lineage.history.runs.map(\.generation) + [state.known.generation]
    return contains(rank) ?? (isKnown && entered.contains { contains(SnapshotRank(generation: $0, time: 0)) == true })
  }

  /// A cluster that was closing has got a new member and continues, so its final snapshot is an ordinary one. With
  /// `Feature.dataHistory` it has begun a new run instead.
  private func revokeFinal(of generation: UInt32) throws(StorageError) {
    while let entry = entries.first(where: { $0.isFinal && $0.generation == generation }) {
      let ordinary = Entry(generation: generation, time: entry.time, isFinal: false)
      try store(&state) { $0.newest = ordinary.rank }
      try files.rename(path(of: entry), to: path(of: ordinary))
      entries = entries.map { $0 == entry ? ordinary : $0 }
    }
  }

  /// Replaces a file atomically, if `change` makes a difference.
  private func store<File: DirectoryFile>(_ file: inout File, force: Bool = false, _ change: (inout File) -> Void)
    throws(StorageError)
  {
    var next = file
    change(&next)
    guard next != file || force else { return }
    try files.replace("\(path)/\(File.name)", with: next.bytes)
    file = next
  }

  // MARK: Saving

  func createDraft() throws(StorageError) -> any Draft { try files.createDraft("\(path)/snapshot") }

  /// Deletes the oldest snapshot whose data the cluster is known to have.
  func dropOldest(keepsNewest: Bool) throws(StorageError) {
    let contained = entries.dropFirst(keepsNewest ? 1 : 0).last(where: mayDelete)
    guard let contained else { return }
    files.remove(path(of: contained))
    entries.removeAll { $0 == contained }
    warn("this snapshot is deleted, since the journal needs its disk space", file: path(of: contained))
    try store(&state) { $0.newest = entries.first?.rank ?? .none }
  }

  /// Whether a snapshot can stand in for a periodic one of this run that has the same data.
  func isCurrent(_ entry: Entry, generation: UInt32) -> Bool {
    entry.generation == generation && !entry.isFinal && entry.began > lineage.history.lastLoss
  }

  /// Makes a verified draft the newest snapshot, and only then retires the oldest one.
  ///
  /// - Parameter duplicate: a snapshot with the same data, which is retired instead.
  func commit(_ draft: any Draft, as entry: Entry, replacing duplicate: Entry? = nil) throws(StorageError) {
    if !bug.is(.skipsSync) { try draft.sync() }
    try files.rename(draft.path, to: path(of: entry))
    entries.removeAll { $0 == entry }
    entries.insert(entry, at: 0)
    try store(&state) { $0.newest = entry.rank }
    if let duplicate, duplicate != entry {
      files.remove(path(of: duplicate))
      entries.removeAll { $0 == duplicate }
    }
    while entries.count > keptSnapshots, let oldest = entries.last {
      if mayDelete(oldest) || bug.is(.rotatesAfterLoss) {
        files.remove(path(of: entries.removeLast()))
      } else {
        try setAside(oldest, ".before-loss", Self.lossWarning)
      }
    }
  }
}

extension DataDirectory.Entry {
  fileprivate init?(_ name: String) {
    let parts = name.dropLast(4).split(separator: "-")
    guard parts.count >= 3, let generation = UInt32(parts[1]), let time = UInt64(parts[2]) else { return nil }
    self.init(generation: generation, time: time, isFinal: parts.count > 3)
    guard self.name == name else { return nil }
  }
}
