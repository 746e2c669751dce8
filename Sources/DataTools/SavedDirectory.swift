import ArgumentParser
import Engine
import Journal
import Node
import Reactor
import ServerWire
import Topology
import Wire

/// The suffixes of the files that a node has set aside.
enum SetAside: String, CaseIterable, ExpressibleByArgument {
  case ignored
  case beforeLoss = "before-loss"
  case damaged

  /// The name without this suffix; nil if it has another one.
  func original(_ name: String) -> String? {
    name.hasSuffix(".\(rawValue)") ? String(name.dropLast(rawValue.count + 1)) : nil
  }

  /// The name without any of the suffixes; nil if it has none.
  static func original(_ name: String) -> String? { allCases.lazy.compactMap { $0.original(name) }.first }
}

/// The verified files of one data directory.
final class SavedDirectory {
  let listing: DirectoryListing
  let journal: JournalArchive
  /// The intact ones, the newest first.
  private(set) var snapshots: [SavedSnapshot] = []
  /// A message for each file that is damaged or missing.
  private(set) var damage: [String]
  private let files: ReadOnlyFiles

  /// A journal is loaded in batches of partitions, each of which reads all segments again.
  private static var minimumBatchBytes: Int { 128 << 20 }
  private static var maximumBatches: Int { 8 }

  /// - Parameter verifiesAll: false to stop at the first intact snapshot.
  /// - Throws: `StorageError` if a file cannot be read. Damage is no error.
  init(_ files: ReadOnlyFiles, verifiesAll: Bool) throws {
    self.files = files
    listing = DirectoryListing(files.directory, names: files.names, files)
    journal = JournalArchive(directory: files.directory, names: files.names, files)
    try files.check()
    damage = listing.damage + files.mediumErrors.sorted()
    // Segments that were set aside or copied have neither a list nor a state.
    let needsList: Bool =
      files.locate(JournalArchive.listName) != nil || journal.contents.hasLostID && listing.generation > 0
    for name in journal.damagedSegments + (needsList && journal.id == nil ? [JournalArchive.listName] : []) {
      damage.append(files.locate(name).map { "\($0) is damaged." } ?? "\(path)/\(name) is missing.")
    }
    for (name, rank) in listing.snapshots where verifiesAll || snapshots.isEmpty {
      let contents: any FileContents = try files.map(name)
      do {
        let file = try SnapshotFile(verifying: contents, name: files.locate(name)!, now: 0)
        let known: DataHistory = listing.history.runs.isEmpty ? topology?.history ?? listing.history : listing.history
        snapshots.append(SavedSnapshot(file: file, rank: rank, history: known.ancestry(of: rank.generation)))
      } catch { damage.append(error.description) }
    }
  }

  /// - Parameter setAside: selects the files with this suffix instead of the current ones.
  convenience init(_ path: String, setAside: SetAside?, verifiesAll: Bool) throws {
    let path: String = path.count > 1 && path.hasSuffix("/") ? String(path.dropLast()) : path
    let all: [String] = try ReadOnlyFiles.list(path)
    let current = ReadOnlyFiles(path, names: Dictionary(zip(all, all)) { first, _ in first })
    let files: ReadOnlyFiles = try setAside.map { try Self.select($0, among: current) } ?? current
    guard files.names.contains(where: DirectoryListing.isDataFile) else {
      if let setAside { throw StorageError("\(path) has no files named *.\(setAside.rawValue).") }
      let hasOthers: Bool = all.contains { SetAside.original($0) != nil }
      throw StorageError("\(path) has no data files of kvd\(hasOthers ? " except those that --set-aside reads" : "").")
    }
    try self.init(files, verifiesAll: verifiesAll)
  }

  private static func select(_ suffix: SetAside, among current: ReadOnlyFiles) throws -> ReadOnlyFiles {
    var names: [String: String] = [:]
    if suffix == .beforeLoss, let list = current.read(JournalArchive.listName) {
      for name in JournalArchive.segmentsBeforeLoss(list: list) where current.locate(name) != nil { names[name] = name }
    }
    try current.check()
    for name in current.names { if let original = suffix.original(name) { names[original] = name } }
    let numbers: [UInt32] = names.keys.compactMap(JournalArchive.number)
    guard Set(numbers).count == numbers.count else {
      throw StorageError(
        "the *.\(suffix.rawValue) segments in \(current.directory) belong to several journals. "
          + "Identify them with kvd inspect FILE, and copy those of one journal into another directory.")
    }
    return ReadOnlyFiles(current.directory, names: names)
  }

  var path: String { files.directory }
  var topology: Topology? { journal.contents.manifest?.topology }
  var hasCopies: Bool { journal.copies.contains { $0 != nil } }

  /// The rank and history of its newest data; nil if it has none.
  var head: (rank: SnapshotRank, history: DataHistory)? {
    let rank: SnapshotRank = journal.contents.rank
    if let snapshot = snapshots.first, topology == nil || snapshot.rank.generation > rank.generation {
      return (snapshot.rank, snapshot.history)
    }
    if let topology { return (rank, topology.history) }
    return hasCopies ? (rank, listing.history.ancestry(of: rank.generation)) : nil
  }

  /// Replays the journal's copies of some partitions.
  ///
  /// - Parameter now: the cluster's time, for expiry and retention.
  func readCopies(_ partitions: [Int], now: UInt64, into sink: inout some DataSink) throws {
    let total: Int = partitions.reduce(0) { $0 + journal.copies[$1]!.bytes }
    var (batch, bytes): (PartitionSet, Int) = (PartitionSet(), 0)
    for partition in partitions {
      batch.insert(partition)
      bytes += journal.copies[partition]!.bytes
      guard bytes > max(Self.minimumBatchBytes, total / Self.maximumBatches) || partition == partitions.last else {
        continue
      }
      let region = try MemoryRegion.reserve(OfflineStore.reservation(forEntries: bytes), hugePages: false)
      try read(batch, in: region, now: now, into: &sink)
      (batch, bytes) = (PartitionSet(), 0)
    }
  }

  private func read(
    _ batch: PartitionSet, in region: borrowing MemoryRegion, now: UInt64, into sink: inout some DataSink
  ) throws {
    let store = OfflineStore(memory: UnsafeMutableRawBufferPointer(start: region.base, count: region.count))
    var pending: PartitionSet = batch
    try journal.read(batch) { header, payload in
      if header.flags.contains(.last) { pending.remove(header.partition) }
      guard header.kind == .records else { return }
      do { try store.load(payload, upTo: header.end.offset, into: PartitionID(UInt16(header.partition))) } catch {
        throw StorageError("cannot load partition \(header.partition) from \(path): \(error).")
      }
    }
    try files.check()
    guard pending.isEmpty else {
      throw StorageError(files.mediumErrors.min() ?? "\(path) changed while it was read. Stop its node first.")
    }
    for id in batch.elements.map({ PartitionID(UInt16($0)) }) {
      try store.visitValues(of: id, now: now) { try sink.add($0, expiryShift: 0) }
      try store.visitLogs(of: id, now: now) { try sink.add($0) }
    }
  }
}
