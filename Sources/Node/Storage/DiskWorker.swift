import Basics
import ControlPlane
import Journal
import KVClientCore
import ServerWire
import Topology
import Wire

/// Carries out a node's disk jobs. File operations may block, so the server runs it on a thread of its own.
///
/// Snapshots move between the file and the cluster over an internal connection to one of the node's cores, which no
/// client limit applies to. Each method returns what the worker needs next. `wall` is the machine's time, in
/// milliseconds since 1970.
package final class DiskWorker {
  /// What the worker is started with.
  package struct Options: Sendable {
    /// The path of `--data-dir`.
    package var dataDirectory: String?
    /// The file of `--restore`.
    package var restore: String?
    package var clusterName = ""
    /// `--snapshot-keep`; at least 1.
    package var keptSnapshots: Int = 2
    /// A random number other than 0, for a directory that has no id yet.
    package var newDirectoryID: UInt64
    /// An admin token, if the node requires tokens.
    package var token: [UInt8] = []
    package var bug: StorageBug?
    /// For the journal in `dataDirectory`.
    package var journal: (options: JournalWorker.Options, channel: any JournalChannel)?
    fileprivate let node: NodeID

    package init(node: NodeID) { (self.node, newDirectoryID) = (node, node.low | 1) }
  }

  /// What the driver is to do. Any step but `receive` ends the previous connection.
  package enum Step: Equatable {
    /// Wait for a command.
    case idle
    /// Open a connection, send these bytes, and pass the response to `receive`.
    case send([UInt8])
    case receive
    /// Call `resume` after so many nanoseconds.
    case sleep(UInt64)
  }

  private struct Save {
    let generation: UInt32
    let isFinal: Bool
    /// Whether the newest snapshot will do if the data is unchanged.
    let isOptional: Bool
    let startedAt: UInt64
  }

  private struct VerifiedDraft {
    let draft: any Draft
    let info: SnapshotInfo
    let entry: DataDirectory.Entry
    let duplicate: DataDirectory.Entry?
    /// Nanoseconds for which it has waited for the journal.
    var waited: UInt64 = 0
  }

  private enum Transfer {
    /// Without a draft, the data is only compared with the newest snapshot.
    case save(Save, (any Draft)?)
    case commit(VerifiedDraft)
    case restore
  }

  /// It shares the directory, and is run on another thread.
  package let journal: JournalWorker?
  private let options: Options
  private let files: any FileSystem
  private let report: (DiskEvent) -> Void
  private let directory: DataDirectory?
  /// The verified snapshot that the node offers to restore.
  private var snapshot: SnapshotFile?
  private var transfer: Transfer?
  private var loader: SnapshotLoader?
  private var response = HTTPResponse()
  private var framing = SnapshotFraming()
  private var fingerprint = SnapshotFingerprint()
  /// The snapshot that this process saved last.
  private var lastSaved: (entry: DataDirectory.Entry, fingerprint: UInt64)?
  /// Whether the last save found no changes. The next one then compares before it writes.
  private var wasUnchanged: Bool = false
  private var unsyncedBytes = 0
  /// Nanoseconds for which the current request of a restore has been retried.
  private var retriedFor: UInt64 = 0
  private var hasWarned = false

  /// Syncing in steps keeps each one well below `NodeSettings.diskTimeout`.
  private static var syncBytes: Int { 64 << 20 }
  /// How long a cluster may be unavailable before the operator is told that the restore waits.
  private static var warningDelay: UInt64 { 30_000_000_000 }
  /// A healthy journal is at most this far behind.
  private static var journalLag: UInt64 { 1_000_000_000 }

  /// Opens the data directory.
  ///
  /// - Throws: `StorageError` if it cannot be used.
  package init(_ options: Options, files: any FileSystem, report: @escaping (DiskEvent) -> Void) throws(StorageError) {
    (self.options, self.files, self.report) = (options, files, report)
    directory = try options.dataDirectory.map { (path) throws(StorageError) in
      try DataDirectory(path, options, files) { report(.log($0)) }
    }
    let names = directory?.names ?? []
    journal = options.journal.map { JournalWorker($0.options, files: files, names: names, channel: $0.channel) }
    directory?.readLastWrite = { [unowned self] in try? verify($0, wall: 0).info.lastWrite }
  }

  /// For `Node.init`.
  package var inventory: OpenedDisk {
    var saved = directory?.saved(isVerified: false) ?? Inventory()
    if options.restore != nil, saved.unread == nil { saved.unread = .importFile }
    let newest = directory?.entries.first
    return OpenedDisk(
      saved: saved, newestSnapshot: newest?.rank ?? .none, newestTime: newest?.time,
      hasStoredID: directory?.hasStoredID == true,
      journal: journal.map { ($0.id, $0.generation, $0.wasSealed, options.journal!.channel) })
  }

  // MARK: Inputs

  /// Takes a command of the node.
  package func handle(_ command: DiskCommand, wall: UInt64) -> Step {
    guard case .start(let job) = command else { return transfer == nil ? .idle : finish(.failed("cancelled")) }
    return attempt { () throws(StorageError) in try start(job, wall: wall) }
  }

  /// Takes bytes of the response; none if the connection has ended or could not be opened.
  package func receive(_ bytes: [UInt8], wall: UInt64) -> Step {
    heartbeat()
    let isIntact = (try? bytes.isEmpty ? response.receiveEnd() : response.receive(bytes)) != nil
    return attempt { () throws(StorageError) in
      guard case .save(let save, let draft) = transfer else {
        return isIntact && !response.isComplete ? .receive : try continueRestore(hasResponse: isIntact, wall: wall)
      }
      guard isIntact else { throw StorageError("the transfer from the cluster was interrupted") }
      if response.status == 200 { try write(to: draft) }
      guard response.isComplete else { return .receive }
      guard response.status == 200 else { throw StorageError(problemDetail(response.body)) }
      guard framing.isComplete else { throw StorageError("the transfer from the cluster was interrupted") }
      return try complete(save, draft, wall: wall)
    }
  }

  /// Continues after `Step.sleep`.
  package func resume(wall: UInt64) -> Step {
    attempt { () throws(StorageError) in
      if case .commit(let draft) = transfer { return try commit(draft) }
      return try sendNextRequest(wall: wall)
    }
  }

  /// Tells the node that the disk is not the reason for a delay. The driver calls it while it waits for a response.
  package func heartbeat() { report(.progress(percent: loader?.percent ?? 0)) }

  // MARK: Jobs

  private func attempt(_ body: () throws(StorageError) -> Step) -> Step {
    do { return try body() } catch { return finish(.failed(error.description)) }
  }

  private func finish(_ event: DiskEvent) -> Step {
    (transfer, loader, response) = (nil, nil, HTTPResponse())
    report(event)
    return .idle
  }

  private func start(_ job: DiskJob, wall: UInt64) throws(StorageError) -> Step {
    switch job {
    case .verify: return finish(try verifyAll(wall: wall))
    case .release: snapshot = nil
    case .dropSnapshot(let keepsNewest): try directory!.dropOldest(keepsNewest: keepsNewest)
    case .record(let record, let time): try directory!.follow(record, time: time)
    case .save(let record, let time, let isFinal):
      try directory!.follow(record, time: time)
      let generation: UInt32 = record.run.generation
      let hasCurrent: Bool = directory!.entries.first.map { directory!.isCurrent($0, generation: generation) } ?? false
      let isOptional: Bool = hasCurrent && !isFinal && !record.reliesOnSnapshots
      return try begin(Save(generation: generation, isFinal: isFinal, isOptional: isOptional, startedAt: wall))
    case .restore(let filter):
      let info = snapshot!.info
      // The previous cluster cannot have used more epochs than its time allowed, even for keys that it had deleted.
      let epoch = max(info.highestEpoch, Epoch(at: info.origin.time) ?? Epoch(0))
      loader = try SnapshotLoader(snapshot!, above: epoch, replaces: false, isFounding: true, filter: filter)
      (transfer, retriedFor, hasWarned) = (.restore, 0, false)
      return try sendNextRequest(wall: wall)
    }
    return finish(.done)
  }

  private func verify(_ path: String, wall: UInt64) throws(StorageError) -> SnapshotFile {
    try SnapshotFile(verifying: files.map(path), name: path == "-" ? "standard input" : path, now: wall) { _ in
      heartbeat()
    }
  }

  private func verifyAll(wall: UInt64) throws(StorageError) -> DiskEvent {
    let named = try options.restore.map { (path) throws(StorageError) in try verify(path, wall: wall) }
    let own = directory?.openNewest { (path) throws(StorageError) in try verify(path, wall: wall) }
    var saved = directory?.saved(isVerified: true) ?? Inventory()
    // The directory comes first, so that `--restore` can stay among the options.
    if own == nil, let named {
      saved.file = SnapshotRank(generation: 0, time: max(1, min(named.info.origin.time, .max - 1)))
    } else if named != nil {
      let message = "--restore is ignored, since --data-dir has a snapshot"
      report(.log(LogLine(level: .warning, message: message, type: "RESTORE")))
    }
    snapshot = own ?? named
    return .verified(saved, snapshot?.info, isOwn: own != nil, hasStoredID: directory?.storeID() == true)
  }

  private func send(_ method: String, _ target: String, fields: [String] = [], body: [UInt8]? = nil) -> Step {
    var request = HTTPRequest(method, target, host: "localhost", token: options.token)
    // With this field a request passes while clients are kept out.
    request.fields += ["Kvd-Node: \(options.node)"] + fields
    response = HTTPResponse()
    return .send(request.bytes(body: body))
  }

  // MARK: Saving

  private func begin(_ save: Save) throws(StorageError) -> Step {
    transfer = .save(save, save.isOptional && wasUnchanged ? nil : try directory!.createDraft())
    (framing, fingerprint, unsyncedBytes) = (SnapshotFraming(), SnapshotFingerprint(), 0)
    return send("GET", "/v1/snapshot")
  }

  private func complete(_ save: Save, _ draft: (any Draft)?, wall: UInt64) throws(StorageError) -> Step {
    let duplicate: (entry: DataDirectory.Entry, isIntact: Bool)? = findDuplicate(wall: wall)
    wasUnchanged = duplicate?.isIntact == true
    if wasUnchanged, save.isOptional { return finish(.unchanged(time: save.startedAt)) }
    guard let draft else { return try begin(save) }
    let info: SnapshotInfo = try verify(draft.path, wall: wall).info
    let entry = DataDirectory.Entry(generation: save.generation, time: info.origin.time, isFinal: save.isFinal)
    return try commit(VerifiedDraft(draft: draft, info: info, entry: entry, duplicate: duplicate?.entry))
  }

  /// Waits for the journal to reach the snapshot's last write. After a crash, a snapshot that is ahead is set aside.
  private func commit(_ verified: VerifiedDraft) throws(StorageError) -> Step {
    var isAhead: Bool = false
    if !verified.entry.isFinal, verified.waited < Self.journalLag {
      options.journal?.channel.update { queue in
        queue.awaitedStamp = verified.info.lastWrite
        isAhead = queue.isOpen && queue.status.stamp < queue.awaitedStamp
      }
    }
    guard !isAhead else {
      var waiting: VerifiedDraft = verified
      waiting.waited += Self.journalLag / 20
      transfer = .commit(waiting)
      return .sleep(waiting.waited - verified.waited)
    }
    try directory!.commit(verified.draft, as: verified.entry, replacing: verified.duplicate)
    lastSaved = (verified.entry, fingerprint.value)
    return finish(.saved(verified.info))
  }

  /// The newest snapshot, if it was saved with the data that was just received.
  private func findDuplicate(wall: UInt64) -> (entry: DataDirectory.Entry, isIntact: Bool)? {
    guard let newest = directory!.entries.first else { return nil }
    let known: UInt64? = lastSaved?.entry == newest ? lastSaved?.fingerprint : nil
    guard known == nil || known == fingerprint.value else { return nil }
    guard let file = try? verify(directory!.path(of: newest), wall: wall) else {
      return known == nil ? nil : (newest, false)
    }
    return file.fingerprint(progress: heartbeat) == fingerprint.value ? (newest, true) : nil
  }

  private func write(to draft: (any Draft)?) throws(StorageError) {
    defer { response.body.removeAll(keepingCapacity: true) }
    framing.consume(response.body)
    response.body.withUnsafeBytes { fingerprint.consume($0) }
    guard let draft else { return }
    try draft.write(response.body)
    unsyncedBytes += response.body.count
    guard unsyncedBytes >= Self.syncBytes else { return }
    try draft.sync()
    unsyncedBytes = 0
  }

  // MARK: Restoring

  private func sendNextRequest(wall: UInt64) throws(StorageError) -> Step {
    guard let request = try loader!.request(now: wall) else {
      return finish(.restored(summary: loader!.summary, isComplete: loader!.failed == 0))
    }
    return send(request.method, request.target, fields: request.fields, body: request.body)
  }

  /// Waits for as long as it takes while the cluster is unavailable or full.
  private func continueRestore(hasResponse: Bool, wall: UInt64) throws(StorageError) -> Step {
    if hasResponse, loader!.handle(status: response.status, body: response.body) {
      for warning in exchange(&loader!.warnings, with: []) { warn(warning) }
      (retriedFor, hasWarned) = (0, false)
      return try sendNextRequest(wall: wall)
    }
    guard !hasResponse || response.status >= 500 else { throw StorageError(problemDetail(response.body)) }
    let isTransient = !hasResponse || response.status == 503 || response.status == 504
    if !hasWarned, !isTransient || retriedFor >= Self.warningDelay {
      hasWarned = true
      let remedy: String = response.status == 507 ? " Add nodes, or restart with a larger --memory." : ""
      let reason = hasResponse ? problemDetail(response.body) : "this node does not respond."
      warn("the restore is waiting: \(reason)\(remedy)")
    }
    // The pauses double from 20 ms to a second.
    let pause = isTransient ? min(retriedFor + 20_000_000, 1_000_000_000) : 1_000_000_000
    retriedFor += pause
    return .sleep(pause)
  }

  private func warn(_ message: String) {
    report(.log(LogLine(level: .error, message: message, type: "RESTORE", fields: [("file", snapshot!.info.name)])))
  }
}
