import CommandSupport
import Glibc
import Reactor
import ServerWire
import Topology
import Wire

/// The files of `--data-dir`: the two newest snapshots, whose names tell their ranks, and the file `state`. A file that
/// is damaged, or that a living cluster has overruled, is renamed and never removed.
final class DataDirectory {
  /// A snapshot in it: `snapshot-GENERATION-TIME.kvd`, or `snapshot-GENERATION-TIME-final.kvd`.
  struct Entry: Equatable {
    let generation: UInt32
    let time: UInt64
    var isFinal: Bool

    var rank: SnapshotRank { SnapshotRank(generation: generation, time: isFinal ? .max : time) }
    var name: String { "snapshot-\(generation)-\(time)\(isFinal ? "-final" : "").kvd" }
  }

  let path: String
  private(set) var state = DirectoryState()
  /// The snapshots that are not known to be damaged, the newest first.
  private(set) var entries: [Entry] = []
  private var damaged: [Entry] = []
  /// The highest rank that should be there and can't be read.
  private var lost = SnapshotRank.none

  /// Opens the directory, or makes it, and locks it until the process ends.
  ///
  /// - Throws: `ClientFailure` if it can't be written, or if another node uses it.
  init(_ path: String, warn: (String) -> Void) throws(ClientFailure) {
    self.path = path
    guard mkdir(path, 0o700) == 0 || errno == EEXIST, access(path, W_OK | X_OK) == 0, let folder = opendir(path) else {
      throw ClientFailure(description: "--data-dir: \(DraftFile.failure(path))")
    }
    guard flock(dirfd(folder), LOCK_EX | LOCK_NB) == 0 else {
      throw ClientFailure(description: "--data-dir: another node is using \(path). Each node needs its own directory.")
    }
    while let item = readdir(folder) {
      let name = withUnsafeBytes(of: item.pointee.d_name) { String(decoding: $0.prefix { $0 != 0 }, as: UTF8.self) }
      if let entry = Entry(name) { entries.append(entry) }
    }
    entries.sort { ($0.rank, $0.time) > ($1.rank, $1.time) }
    guard access(path + "/state", F_OK) == 0 else { return }
    if let read = readFile(path + "/state", limit: 1 << 16).flatMap(DirectoryState.init) {
      state = read
      if read.newest > entries.first?.rank ?? .none { lost = read.newest }
    } else {
      warn("\(path)/state is damaged: this node can't tell whether other nodes have newer snapshots.")
      lost = SnapshotRank(generation: .max, time: .max)
    }
  }

  /// Verifies the snapshots, and returns the newest one that is intact.
  func openNewest(warn: (String) -> Void) -> SnapshotFile? {
    while let entry = entries.first {
      do { return try SnapshotFile(checking: path(of: entry)) } catch {
        warn("\(error)")
        lost = max(lost, entry.rank)
        damaged.append(entries.removeFirst())
      }
    }
    return nil
  }

  var saved: SavedState {
    var saved = SavedState()
    (saved.directory, saved.keepers, saved.known) = (state.directory, state.keepers, state.known)
    (saved.file, saved.damaged) = (entries.first?.rank ?? .none, lost)
    return saved
  }

  private func path(of entry: Entry) -> String { "\(path)/\(entry.name)" }

  /// Records the cluster that the node is in, and its keepers. Returns the files that it overrules.
  ///
  /// - Parameter time: the cluster's.
  func follow(_ topology: Topology, time: UInt64) throws(ClientFailure) -> [String] {
    var overruled: [String] = []
    while let entry = damaged.last {
      try DraftFile.rename(path(of: entry), to: path(of: entry) + ".damaged")
      damaged.removeLast()
    }
    let source = topology.restoration?.source?.rank ?? .none
    for entry in entries where entry.generation != topology.generation && entry.rank > source {
      try DraftFile.rename(path(of: entry), to: path(of: entry) + ".ignored")
      entries.removeAll { $0 == entry }
      overruled.append(path(of: entry) + ".ignored")
    }
    var next = state
    next.keepers = topology.recentKeepers.map { SavedState.Keeper(directory: $0.storage.directory, name: $0.name) }
    if next.keepers != state.keepers || state.known.generation != topology.generation {
      next.known = SnapshotRank(generation: topology.generation, time: time)
    }
    try write(next)
    if !topology.isClosing { try revokeFinal(of: topology.generation) }
    return overruled
  }

  /// A cluster that was closing has got a new member and goes on, so its final snapshot is an ordinary one.
  private func revokeFinal(of generation: UInt32) throws(ClientFailure) {
    while let entry = entries.first(where: { $0.isFinal && $0.generation == generation }) {
      let ordinary = Entry(generation: generation, time: entry.time, isFinal: false)
      // First, or a crash in between would leave a state that names a missing file.
      var next = state
      next.newest = ordinary.rank
      try store(next)
      try DraftFile.rename(path(of: entry), to: path(of: ordinary))
      entries = entries.map { $0 == entry ? ordinary : $0 }
    }
  }

  private func write(_ state: DirectoryState) throws(ClientFailure) {
    var next = state
    next.newest = entries.first?.rank ?? .none
    if next != self.state { try store(next) }
  }

  private func store(_ next: DirectoryState) throws(ClientFailure) {
    let draft = try DraftFile(path + "/state")
    try draft.write(next.bytes)
    try draft.finish()
    state = next
  }

  /// Writes a new snapshot, verifies it, and only then removes the oldest one.
  func save(
    generation: UInt32, isFinal: Bool, _ download: (([UInt8]) throws -> Void) throws -> Void
  ) throws -> SnapshotFile {
    let draft = try DraftFile(path + "/snapshot")
    try download { try draft.write($0) }
    // The node's cores may be waiting for this processor.
    let snapshot = try SnapshotFile(checking: draft.path) { _ in if !isFinal { sched_yield() } }
    let entry = Entry(generation: generation, time: snapshot.origin.time, isFinal: isFinal)
    try draft.finish(as: path(of: entry))
    entries.removeAll { $0 == entry }
    entries.insert(entry, at: 0)
    try write(state)
    while entries.count > 2 { unlink(path(of: entries.removeLast())) }
    return snapshot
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

/// The file `state` of a data directory: lines of text, the last one with a checksum of the others.
struct DirectoryState: Equatable {
  var directory = UInt64.random(in: 1 ... .max)
  /// The rank of the newest snapshot, so that it is missed if it disappears.
  var newest = SnapshotRank.none
  /// See `SavedState`.
  var known = SnapshotRank.none
  var keepers: [SavedState.Keeper] = []

  init() {}

  var bytes: [UInt8] {
    var text = "kvd-state 1\ndirectory \(directory)\nnewest \(newest.generation) \(newest.time)\n"
    text += "known \(known.generation) \(known.time)\n"
    for keeper in keepers { text += "keeper \(keeper.directory) \(keeper.name)\n" }
    let checksum = Array(text.utf8).withUnsafeBytes { xxh3($0.baseAddress, count: $0.count, seed: 0) }
    return Array("\(text)checksum \(checksum)\n".utf8)
  }

  /// Nil unless the bytes are exactly what some state writes.
  init?(_ bytes: [UInt8]) {
    for line in bytes.split(separator: UInt8(ascii: "\n")) {
      let words = line.split(separator: UInt8(ascii: " "), omittingEmptySubsequences: false)
        .map { String(decoding: $0, as: UTF8.self) }
      guard words.count >= 2, let number = UInt64(words[1]) else { return nil }
      let rank = SnapshotRank(generation: UInt32(clamping: number), time: UInt64(words[words.count - 1]) ?? 0)
      switch words[0] {
      case "directory": directory = number
      case "newest": newest = rank
      case "known": known = rank
      case "keeper": keepers.append(SavedState.Keeper(directory: number, name: words[2...].joined(separator: " ")))
      default: break
      }
    }
    guard self.bytes == bytes else { return nil }
  }
}
