import Basics
import CommandSupport
import Journal
import ServerWire
import Topology
import Wire

/// The report of `kvd inspect`. Times are those of the machine's clock, in milliseconds since 1970.
struct Inspection {
  private var manifest: Manifest?
  private var node: String?
  private var runs: [DataHistory.Run] = []
  private var journal: (isSealed: Bool, copies: Int, intact: Int)?
  private var snapshots: [SnapshotInfo] = []
  private var counts = CountingSink(maps: [])
  private var lastWrite: UInt64?
  private var warnings: [String] = []
  private(set) var damage: [String] = []
  var setAside: [String] = []

  init(_ directory: SavedDirectory) throws {
    let copies: [JournalArchive.Copy] = directory.journal.copies.compactMap { $0 }
    (manifest, damage) = (directory.journal.contents.manifest, directory.damage)
    node = members.first { $0.journal == directory.journal.id }?.label
    runs = (directory.head?.history ?? directory.listing.history).runs.filter { $0.generation > 0 }
    snapshots = directory.snapshots.map(\.file.info)
    if manifest != nil || !copies.isEmpty {
      journal = (directory.journal.contents.isSealed, copies.count, copies.count(where: \.isCurrent))
    }
    guard directory.head != nil else { return }
    let plan = try MergePlan([directory])
    (counts, warnings) = (CountingSink(maps: try plan.settings()), plan.warnings)
    try plan.read(into: &counts)
    // The journal also has the times of deletions.
    setLastWrite(copies.reduce(counts.lastWrite) { max($0, $1.time) }, plan.origin)
  }

  init(snapshot path: String) throws {
    let contents = try MappedFile(path)
    do { _ = try SnapshotReader(contents.bytes) } catch {
      if case .foreign = error { throw StorageError("\(path) is neither a snapshot nor a journal segment.") }
      if case .version = error { throw StorageError("\(path): \(error.sentence).") }
    }
    let file: SnapshotFile
    do { file = try SnapshotFile(verifying: contents, name: path, now: 0) } catch {
      damage = [error.description]
      return
    }
    let snapshot = SavedSnapshot(file: file, rank: .none, history: DataHistory())
    (snapshots, counts) = ([file.info], CountingSink(maps: try snapshot.settings()))
    try snapshot.read(.all, clockError: snapshot.origin.clockError, into: &counts)
    setLastWrite(counts.lastWrite, snapshot.origin)
    if snapshot.origin.isPartial { warnings = ["the snapshot may lack keys and recent writes."] }
  }

  private mutating func setLastWrite(_ time: UInt64, _ origin: SnapshotOrigin) {
    if time > 0 { lastWrite = time &+ UInt64(bitPattern: origin.clockError) }
  }

  private var members: [Member] { (manifest?.topology.members ?? []).compactMap { $0 }.sorted { $0.label < $1.label } }
  private var keyCount: Int { counts.keys.values.reduce(0, +) }
  private var history: [String] { runs.map { "\($0.generation)" + ($0.id == 0 ? "" : "-\($0.id)") } }

  var text: String {
    var lines: [String] = []
    if let manifest {
      lines.append("cluster: \(manifest.clusterName) (\(manifest.topology.cluster))")
      lines.append("members: \(members.map(\.label).joined(separator: ", "))")
    }
    if let node { lines.append("node: \(node)") }
    if !runs.isEmpty { lines.append("history: \(history.joined(separator: " < "))") }
    if let journal {
      let end: String = journal.isSealed ? "clean shutdown" : "no clean shutdown"
      lines.append("journal: \(journal.copies) of \(partitionCount) partitions, \(journal.intact) current, \(end)")
    }
    lines += snapshots.map {
      "snapshot: \(splitPath($0.name).name), \(timestamp($0.origin.machineTime)), \($0.summary)"
    }
    lines += ["last write: \(lastWrite.map(timestamp) ?? "unknown")", "keys: \(keyCount)"]
    lines += counts.keys.sorted(by: <).map { "  map \($0): \($1)" }
    lines.append("messages: \(counts.messages.values.reduce(0, +))")
    lines += counts.messages.sorted(by: <).map { "  log \($0): \($1)" }
    lines += setAside.map { "set aside: \($0)" }
    lines += warnings.map { "partial: \($0)" }
    lines += (damage.isEmpty ? ["none"] : damage).map { "damage: \($0)" }
    return lines.map { escapingControlCharacters($0) + "\n" }.joined()
  }

  var json: String {
    var writer = JSONWriter()
    writer.object { json in
      json.add("cluster", manifest?.clusterName)
      json.add("cluster_id", manifest.map { "\($0.topology.cluster)" })
      json.add("members", strings: members.map(\.label))
      json.add("node", node)
      json.add("history", strings: history)
      addFiles(to: &json)
      if let lastWrite { json.add("last_write", lastWrite) } else { json.add("last_write", nil) }
      json.add("keys", keyCount)
      json.object("maps") { for (name, count) in counts.keys.sorted(by: <) { $0.add(name, count) } }
      json.object("logs") { for (name, count) in counts.messages.sorted(by: <) { $0.add(name, count) } }
      json.add("set_aside", strings: setAside)
      json.add("partial", strings: warnings)
      json.add("damage", strings: damage)
    }
    return String(decoding: writer.finish(), as: UTF8.self)
  }

  private func addFiles(to json: inout JSONWriter) {
    json.array("snapshots") { json in
      for snapshot in snapshots {
        json.object {
          $0.add("file", snapshot.name)
          $0.add("time", snapshot.origin.machineTime)
        }
      }
    }
    guard let journal else { return json.add("journal", nil) }
    json.object("journal") {
      $0.add("partitions", journal.copies)
      $0.add("current", journal.intact)
      $0.add("clean_shutdown", journal.isSealed)
    }
  }
}

extension JSONWriter {
  fileprivate mutating func add(_ name: String, strings: [String]) {
    array(name) { for string in strings { $0.add(nil, string) } }
  }
}
