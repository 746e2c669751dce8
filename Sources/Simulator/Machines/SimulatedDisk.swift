import Basics
import ControlPlane
import Journal
import Node
import ServerWire
import Topology
import Wire

/// A host's disk. It can be slow, full or hung, and a power failure drops what was not synced.
final class SimulatedDisk: FileSystem {
  private final class File {
    var bytes: [UInt8] = []
    var synced = 0
    /// What a failed sync has dropped. It can be read until the power fails.
    var dropped: [Range<Int>] = []
  }

  private final class Contents: FileContents {
    let bytes: UnsafeRawBufferPointer

    init(_ source: [UInt8]) {
      let copy = UnsafeMutableRawBufferPointer.allocate(byteCount: source.count, alignment: 16)
      copy.copyBytes(from: source)
      bytes = UnsafeRawBufferPointer(copy)
    }

    deinit { bytes.deallocate() }

    func release(upTo offset: Int) {}
  }

  private final class OpenFile: Draft {
    let path: String
    let file = File()
    private let disk: SimulatedDisk

    init(_ path: String, on disk: SimulatedDisk) { (self.path, self.disk) = (path, disk) }

    deinit { if disk.files[path] === file { disk.remove(path) } }

    func write(_ bytes: [UInt8]) throws(StorageError) {
      try disk.operate()
      guard !disk.isFull else { throw StorageError("cannot write \(path): No space left on device") }
      file.bytes += bytes
    }

    func sync() throws(StorageError) {
      try disk.operate()
      file.synced = file.bytes.count
    }
  }

  private final class Segment: RandomAccessFile {
    let length: Int
    private let file: File
    private let disk: SimulatedDisk

    init(_ file: File, on disk: SimulatedDisk) { (self.file, self.disk, length) = (file, disk, file.bytes.count) }

    func read(into buffer: UnsafeMutableRawBufferPointer, at offset: Int) throws(StorageError) {
      if let bad: Int = disk.unreadableOffset, offset..<offset + buffer.count ~= bad {
        throw StorageError("Input/output error")
      }
      file.bytes[offset..<offset + buffer.count].withUnsafeBytes { buffer.copyMemory(from: $0) }
    }

    func append(_ bytes: [UInt8]) throws(StorageError) {
      try disk.operate()
      guard !disk.isFull else { throw StorageError("No space left on device") }
      file.bytes += bytes
    }

    func sync() throws(StorageError) {
      try disk.operate()
      defer { file.synced = file.bytes.count }
      guard disk.failingSyncs > 0 else { return }
      disk.failingSyncs -= 1
      file.dropped.append(file.synced..<file.bytes.count)
      throw StorageError("Input/output error")
    }

    func truncate(to length: Int) throws(StorageError) {
      try disk.operate()
      file.bytes.removeLast(file.bytes.count - length)
      file.synced = min(file.synced, length)
    }

    func evictFromCache() {}
  }

  static let directory = "/data"

  private var files: [String: File] = [:]
  /// Files whose removal is not durable yet, because the directory has not been synced since.
  private var removed: [(path: String, file: File)] = []
  /// The newest hint always survives a power failure, which is the case that could report false damage.
  private var hints: [String: [UInt8]] = [:]
  var isFull = false
  /// Whether the free space is below the journal's reserve.
  var isNearlyFull: Bool = false
  /// So many syncs of the journal fail.
  var failingSyncs = 0
  /// Reads of a segment fail if they include this byte.
  var unreadableOffset: Int?
  /// From when until when no operation returns.
  var hung: Range<UInt64> = 0..<0
  /// Nanoseconds that mapping a snapshot takes, and any other operation.
  var readTime: UInt64 = 0
  var operationTime: UInt64 = 0
  /// The time of the operations since `takeElapsed`.
  private var elapsed: UInt64 = 0
  /// After so many more operations the power fails: no later one has any effect.
  var operationsLeft = Int.max

  /// Half of the slow disks are slow to open too.
  var openTime: UInt64 { readTime.isMultiple(of: 2) ? 0 : readTime / 2 }
  var hasLostPower: Bool { operationsLeft == 0 }

  func takeElapsed() -> UInt64 { exchange(&elapsed, with: 0) }

  private func operate() throws(StorageError) {
    guard !hasLostPower else { throw StorageError("the power has failed") }
    operationsLeft -= 1
    elapsed += operationTime
  }

  /// Drops a part or all of what was not synced.
  func losePower(_ chance: inout Chance) {
    for (path, file) in exchange(&removed, with: []) where files[path] == nil && chance.permille(500) {
      files[path] = file
    }
    for path in files.keys.sorted() {
      let file = files[path]!
      file.bytes.removeLast(chance.below(file.bytes.count - file.synced + 1))
      // Unsynced blocks reach the disk in any order.
      if path.hasPrefix("\(Self.directory)/journal-"), file.synced < file.bytes.count, chance.permille(500) {
        let start = file.synced + chance.below(file.bytes.count - file.synced)
        file.dropped.append(start..<start + 512)
      }
      if path.hasPrefix("\(Self.directory)/journal-") { file.bytes += repeatElement(0, count: -file.bytes.count & 511) }
      for range in exchange(&file.dropped, with: []) {
        for index in range.clamped(to: file.bytes.indices) { file.bytes[index] = 0 }
      }
      file.synced = file.bytes.count
    }
  }

  /// Damages any of the files.
  func flipBit(_ chance: inout Chance) {
    let candidates = files.keys.sorted().map { files[$0]! }.filter { !$0.bytes.isEmpty }
    let file = candidates[chance.below(candidates.count)]
    file.bytes[chance.below(file.bytes.count)] ^= 1
  }

  /// Ends all faults.
  func repair() {
    (isFull, isNearlyFull, hung, readTime, operationTime, operationsLeft) = (false, false, 0..<0, 0, 0, .max)
  }

  /// Another disk with the same files.
  func clone() -> SimulatedDisk {
    let copy = SimulatedDisk()
    copy.files = files.mapValues { original in
      let file = File()
      (file.bytes, file.synced) = (original.bytes, original.synced)
      return file
    }
    copy.hints = hints
    return copy
  }

  /// The paths of all snapshots, including those that were set aside.
  var snapshots: [String] { files.keys.filter { $0.hasPrefix("\(Self.directory)/snapshot-") }.sorted() }

  /// The highest rank that the name of a usable snapshot shows.
  var newestRank: SnapshotRank {
    snapshots.filter { $0.hasSuffix(".kvd") }.map { path in
      let parts = path.dropLast(4).split(separator: "-")
      return SnapshotRank(generation: UInt32(parts[1])!, time: parts.count > 3 ? .max : UInt64(parts[2])!)
    }.max() ?? .none
  }

  /// The keys in a snapshot; none if it is damaged.
  func keys(in path: String) -> [String] {
    guard let file = try? SnapshotFile(verifying: Contents(files[path]!.bytes), name: path, now: 0),
      var blocks = try? file.blocks()
    else { return [] }
    var keys: [String] = []
    while let block = try? blocks.next() {
      guard case .records(var records) = block else { continue }
      while let record = records.next() { keys.append(String(decoding: record.key, as: UTF8.self)) }
    }
    return withExtendedLifetime(file) { keys }
  }

  // MARK: FileSystem

  func open(directory: String) -> [String] { files.keys.sorted().map { String($0.dropFirst(directory.count + 1)) } }

  func open(file path: String, create: Bool) throws(StorageError) -> any RandomAccessFile {
    if create {
      try operate()
      files[path] = File()
    }
    guard let file = files[path] else { throw StorageError("cannot open \(path): No such file or directory") }
    return Segment(file, on: self)
  }

  func freeBytes(in directory: String) -> Int? {
    isNearlyFull
      ? files.reduce(0) { $0 + ($1.key.hasPrefix("\(directory)/journal-") ? $1.value.bytes.count : 0) } / 9 : nil
  }

  func isMissing(_ path: String) -> Bool { files[path] == nil }

  func read(_ path: String) -> [UInt8]? { files[path]?.bytes ?? hints[path] }

  func writeHint(_ path: String, _ bytes: [UInt8]) { if !hasLostPower, !isFull { hints[path] = bytes } }

  func map(_ path: String) throws(StorageError) -> any FileContents {
    guard let file = files[path] else { throw StorageError("cannot read \(path): No such file or directory") }
    if !path.hasSuffix(".incomplete") { elapsed += readTime }
    return Contents(file.bytes)
  }

  func createDraft(_ path: String) throws(StorageError) -> any Draft {
    try operate()
    let draft = OpenFile(path + ".incomplete", on: self)
    files[draft.path] = draft.file
    return draft
  }

  func rename(_ path: String, to name: String) throws(StorageError) {
    try operate()
    guard let file = files.removeValue(forKey: path) else { throw StorageError("cannot rename \(path)") }
    (files[name], removed) = (file, [])
  }

  func remove(_ path: String) {
    guard (try? operate()) != nil, let file = files.removeValue(forKey: path) else { return }
    removed.append((path, file))
  }
}
