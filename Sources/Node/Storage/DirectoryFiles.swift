import Basics
import ControlPlane
import ServerWire
import Topology
import Wire

/// A small text file of a data directory. Each line is a keyword, a number and further words. The last one has a
/// checksum of the others.
protocol DirectoryFile: Equatable {
  static var name: String { get }
  var lines: [String] { get }
  init()
  mutating func read(_ keyword: String, _ number: UInt64, _ words: ArraySlice<String>)
}

extension DirectoryFile {
  var bytes: [UInt8] {
    let text = Array(lines.map { $0 + "\n" }.joined().utf8)
    return text + "checksum \(text.withUnsafeBytes { xxh3($0.baseAddress, count: $0.count, seed: 0) })\n".utf8
  }

  /// Nil unless the bytes are exactly what some value writes.
  init?(_ bytes: [UInt8]) {
    self.init()
    for line in bytes.split(separator: UInt8(ascii: "\n")) {
      let words = line.split(separator: UInt8(ascii: " "), omittingEmptySubsequences: false)
        .map { String(decoding: $0, as: UTF8.self) }
      guard words.count >= 2, let number = UInt64(words[1]) else { return nil }
      read(words[0], number, words[2...])
    }
    guard self.bytes == bytes else { return nil }
  }
}

extension SnapshotRank {
  fileprivate init(_ generation: UInt64, _ words: ArraySlice<String>) {
    self.init(generation: UInt32(clamping: generation), time: words.first.flatMap { UInt64($0) } ?? 0)
  }

  fileprivate var words: String { "\(generation) \(time)" }
}

/// The file `state`. Version 0.3.0 takes any other line in it for damage.
struct DirectoryState: DirectoryFile {
  static var name: String { "state" }

  var directory: UInt64 = 0
  /// The rank of the newest snapshot, so that it is missed if it disappears.
  var newest = SnapshotRank.none
  /// See `Inventory`.
  var known = SnapshotRank.none
  var keepers: [Inventory.Keeper] = []

  var lines: [String] {
    ["kvd-state 1", "directory \(directory)", "newest \(newest.words)", "known \(known.words)"]
      + keepers.map { "keeper \($0.directory) \($0.name)" }
  }

  mutating func read(_ keyword: String, _ number: UInt64, _ words: ArraySlice<String>) {
    switch keyword {
    case "directory": directory = number
    case "newest": newest = SnapshotRank(number, words)
    case "known": known = SnapshotRank(number, words)
    case "keeper": keepers.append(Inventory.Keeper(directory: number, name: words.joined(separator: " ")))
    default: break
    }
  }
}

/// The file `lineage`: where the directory's data comes from. Directories of 0.3.0 have none.
struct Lineage: DirectoryFile {
  static var name: String { "lineage" }

  /// The hash of the name that `--cluster` had; 0 if it is unknown.
  var cluster: UInt64 = 0
  /// That of the last cluster that the node was in.
  var history = DataHistory()
  /// The `RunRecord.losses` of the newest run.
  var losses: UInt64 = 0

  var lines: [String] {
    ["kvd-lineage 1", "cluster \(cluster)", "losses \(losses)", "last-loss \(history.lastLoss.words)"]
      + history.runs.map { "run \($0.generation) \($0.id) \($0.end)" }
  }

  mutating func read(_ keyword: String, _ number: UInt64, _ words: ArraySlice<String>) {
    switch keyword {
    case "cluster": cluster = number
    case "losses": losses = number
    case "last-loss": history.lastLoss = SnapshotRank(number, words)
    case "run":
      guard let id = words.first.flatMap({ UInt32($0) }), let end = words.last.flatMap({ UInt64($0) }) else { break }
      history.append(DataHistory.Run(generation: UInt32(clamping: number), id: id, end: end))
    default: break
    }
  }

  /// Takes the history and the count of losses of the node's cluster. A loss is dated when the node learns of it.
  mutating func adopt(_ next: DataHistory, losses count: UInt64, now: SnapshotRank) {
    let known = history.runs.first == next.runs.first ? losses : 0
    history = DataHistory(next.runs, lastLoss: max(history.lastLoss, next.lastLoss, count == known ? .none : now))
    losses = count
  }
}
