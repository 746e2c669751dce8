import Journal
import ServerWire
import Testing
import Topology
import Wire

@testable import Node

/// Which files a data directory deletes, and which it leaves to the operator.
@Suite struct DataDirectoryTests {
  final class Files: FileSystem {
    final class File: Draft {
      let path: String
      let files: Files

      init(_ path: String, _ files: Files) { (self.path, self.files) = (path, files) }
      func write(_ bytes: [UInt8]) { files.contents[path]! += bytes }
      func sync() {}
    }

    var contents: [String: [UInt8]] = [:]

    func open(directory: String) -> [String] { contents.keys.map { String($0.dropFirst(2)) } }
    func read(_ path: String) -> [UInt8]? { contents[path] }
    func map(_ path: String) throws(StorageError) -> any FileContents { throw StorageError("unreadable") }
    func rename(_ path: String, to name: String) { contents[name] = contents.removeValue(forKey: path) }
    func open(file: String, create: Bool) throws(StorageError) -> any RandomAccessFile { throw StorageError("unused") }
    func freeBytes(in directory: String) -> Int? { nil }
    func remove(_ path: String) { contents[path] = nil }
    func isMissing(_ path: String) -> Bool { contents[path] == nil }

    func createDraft(_ path: String) -> any Draft {
      contents[path + ".incomplete"] = []
      return File(path + ".incomplete", self)
    }
  }

  let files = Files()

  var snapshots: [String] { files.open(directory: "d").filter { $0.hasPrefix("snapshot") }.sorted() }

  func open(cluster: String = "kvd") throws -> DataDirectory {
    var options = DiskWorker.Options(node: NodeID(high: 1, low: 7))
    options.clusterName = cluster
    return try DataDirectory("d", options, files) { _ in }
  }

  /// A node joins a run, and saves a snapshot at each of these times.
  func run(
    _ generation: UInt32, id: UInt32 = 1, from source: (UInt32, UInt64) = (0, 0), losses: UInt64 = 0,
    inherited: DataHistory = DataHistory(), saves: [UInt64]
  ) throws {
    let history = inherited.ancestry(of: source.0).followed(by: .init(generation: generation, id: id), at: source.1)
    let record = RunRecord(history: history, keepers: [], losses: losses, directory: 7, revokesFinal: true)
    let directory = try open()
    try directory.follow(record, time: (saves.first ?? 1) - 1)
    for time in saves {
      try directory.commit(directory.createDraft(), as: .init(generation: generation, time: time, isFinal: false))
    }
  }

  @Test("snapshots that the cluster descends from are rotated")
  func rotation() throws {
    try run(5, saves: [10, 20, 30])
    try run(6, from: (5, 30), saves: [40])
    #expect(snapshots == ["snapshot-5-30.kvd", "snapshot-6-40.kvd"])
    #expect(try open().saved(isVerified: true).history.runs.map(\.generation) == [6, 5, 0])
  }

  @Test("so are those of a node that saved nothing during a whole run")
  func formerKeeper() throws {
    try run(5, saves: [10])
    try run(6, from: (5, 30), saves: [])
    try run(7, from: (6, 50), saves: [60, 70])
    #expect(snapshots == ["snapshot-7-60.kvd", "snapshot-7-70.kvd"])
  }

  @Test(
    "others are set aside",
    arguments: [(9, 1, 8, 99), (9, 1, 0, 0), (9, 1, 5, 9), (5, 2, 0, 0)] as [(UInt32, UInt32, UInt32, UInt64)])
  func unrelated(generation: UInt32, id: UInt32, source: UInt32, time: UInt64) throws {
    try run(5, saves: [10])
    try run(generation, id: id, from: (source, time), saves: [100, 110, 120])
    #expect(snapshots.contains("snapshot-5-10.kvd.ignored") && snapshots.count == 3)
  }

  @Test("snapshots from before a loss are kept, also across restarts")
  func loss() throws {
    try run(5, saves: [10, 20])
    try run(5, losses: 3, saves: [30])
    try run(6, from: (5, 30), saves: [40, 50, 60])
    #expect(
      snapshots == [
        "snapshot-5-10.kvd.before-loss", "snapshot-5-20.kvd.before-loss", "snapshot-6-50.kvd", "snapshot-6-60.kvd",
      ])
  }

  @Test(
    "a node that was down judges by the cluster's history",
    arguments: [(1, 10, 0, nil), (1, 10, 6, ".before-loss"), (1, 9, 0, ".ignored"), (2, 10, 0, ".ignored")]
      as [(UInt32, UInt64, UInt32, String?)])
  func absent(id: UInt32, end: UInt64, loss: UInt32, suffix: String?) throws {
    try run(5, saves: [10])
    let inherited = DataHistory(
      [.init(generation: 6, id: 1), .init(generation: 5, id: id, end: end)],
      lastLoss: SnapshotRank(generation: loss, time: 0))
    try run(7, from: (6, 50), inherited: inherited, saves: [60, 70])
    #expect(snapshots.dropLast(2).first == suffix.map { "snapshot-5-10.kvd" + $0 })
  }

  @Test("an older snapshot that someone has moved into the directory is set aside")
  func movedIn() throws {
    try run(5, saves: [10])
    files.contents["d/snapshot-3-1.kvd"] = []
    try run(6, from: (5, 10), saves: [20, 30])
    #expect(snapshots == ["snapshot-3-1.kvd.ignored", "snapshot-6-20.kvd", "snapshot-6-30.kvd"])
  }

  @Test("so is one that is older than the history")
  func movedInLater() throws {
    for generation in 5...20 as ClosedRange<UInt32> {
      try run(generation, from: (generation - 1, 20), saves: [10, 20])
    }
    files.contents["d/snapshot-3-1.kvd"] = []
    try run(21, from: (20, 20), saves: [30])
    #expect(snapshots == ["snapshot-20-20.kvd", "snapshot-21-30.kvd", "snapshot-3-1.kvd.ignored"])
  }

  @Test("after a start from the journal, only snapshots that are unrelated or ahead of it are set aside")
  func afterJournal() throws {
    try run(5, saves: [10, 20])
    files.contents["d/snapshot-3-1.kvd"] = []
    let history = DataHistory([
      .init(generation: 6, id: 1), .init(generation: 5, id: 1, end: 5), .init(generation: 0, id: 0, end: 0),
    ])
    var record = RunRecord(history: history, keepers: [], losses: 0, directory: 7, revokesFinal: true)
    record.journalGeneration = 5
    record.rollbacks = [.init(start: .init(generation: 5, time: 10), end: .init(generation: 6, time: 0))]
    try open().follow(record, time: 30)
    #expect(snapshots == ["snapshot-3-1.kvd.ignored", "snapshot-5-10.kvd", "snapshot-5-20.kvd.before-loss"])
  }

  @Test(
    "a snapshot's last write decides whether it is ahead of the journals, and not when it began",
    arguments: [(20, 9, false), (8, 11, true)] as [(UInt64, UInt64, Bool)])
  func lastWrite(began: UInt64, lastWrite: UInt64, isKept: Bool) throws {
    try run(5, saves: [began])
    let history = DataHistory([.init(generation: 6, id: 1), .init(generation: 5, id: 1)])
    var record = RunRecord(history: history, keepers: [], losses: 0, directory: 7, revokesFinal: true)
    record.rollbacks = [.init(start: .init(generation: 5, time: 10), end: .init(generation: 6, time: 0))]
    let directory = try open()
    directory.readLastWrite = { _ in lastWrite }
    try directory.follow(record, time: 30)
    for time in [40, 50] as [UInt64] {
      try directory.commit(directory.createDraft(), as: .init(generation: 6, time: time, isFinal: false))
    }
    #expect(snapshots.dropLast(2) == (isKept ? ["snapshot-5-\(began).kvd.before-loss"] : []))
  }

  @Test("a rollback of a run that the directory has outlived sets nothing aside")
  func oldRollback() throws {
    try run(5, saves: [10])
    try run(7, from: (5, 10), saves: [])
    let history = DataHistory([.init(generation: 7, id: 1), .init(generation: 5, id: 1)])
    var record = RunRecord(history: history, keepers: [], losses: 0, directory: 7, revokesFinal: true)
    record.rollbacks = [.init(start: .init(generation: 4, time: 0), end: .init(generation: 6, time: 0))]
    try open().follow(record, time: 30)
    #expect(snapshots == ["snapshot-5-10.kvd"])
  }

  @Test("a snapshot is foreign only if it is known to have another cluster's name")
  func foreign() throws {
    try run(5, saves: [10])
    #expect(try !open().saved(isVerified: true).isForeign && open(cluster: "other").saved(isVerified: true).isForeign)
    files.contents["d/lineage"] = nil
    let saved = try open(cluster: "other").saved(isVerified: true)
    #expect(!saved.isForeign && saved.history.runs.map(\.generation) == [5])
  }

  @Test("the state has only the lines that version 0.3.0 reads")
  func stateFormat() throws {
    try run(5, saves: [10])
    let lines = String(decoding: files.contents["d/state"]!, as: UTF8.self).split(separator: "\n")
    #expect(lines.dropLast() == ["kvd-state 1", "directory 7", "newest 5 10", "known 5 9"])
  }
}
