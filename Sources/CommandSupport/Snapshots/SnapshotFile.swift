import Glibc
import Reactor
import ServerWire
import Wire

/// A snapshot in a file, which is read where it lies: it may be longer than memory. Nobody writes to the mapping.
package final class SnapshotFile: @unchecked Sendable {
  private let bytes: UnsafeRawBufferPointer
  /// What it is called in sentences.
  package let name: String
  package private(set) var origin = SnapshotOrigin(time: 0)
  /// Keys and messages that a restore would write.
  private(set) var records: UInt64 = 0
  private(set) var messages: UInt64 = 0
  /// The number of logs.
  package private(set) var logCount = 0
  /// The maps that have settings, with their modes.
  package private(set) var modes: [[UInt8]: String] = [:]
  /// The highest epoch in the revisions of its keys.
  package private(set) var highestEpoch = Epoch(0)
  /// The bytes of each partition's records that hadn't expired when the file was checked.
  package private(set) var partitionSizes: [Int] = []
  /// What changed while it was made.
  private var changes: SnapshotChanges?

  /// Bytes after which the pages that were read are unmapped, so that they don't count as the process's memory.
  private static var window: Int { 4 << 20 }

  /// The file's size in bytes.
  package var size: Int { bytes.count }
  package var isEmpty: Bool { records == 0 && messages == 0 }

  /// How much it has, in words.
  package var summary: String {
    "\(records) key\(records == 1 ? "" : "s"), \(messages) message\(messages == 1 ? "" : "s") of logs"
      + (origin.isPartial ? " (partial)" : "")
  }

  /// Reads a file from its beginning to its end.
  ///
  /// - Parameter path: `-` for standard input, if that is a file.
  /// - Throws: `ClientFailure` if it can't be read, or isn't a whole snapshot with all bytes as they were written.
  package init(checking path: String, progress: (_ percent: Int) -> Void = { _ in }) throws(ClientFailure) {
    name = path == "-" ? "standard input" : path
    bytes = try SnapshotFile.map(path)
    if let reader = try? SnapshotReader(bytes) { origin = reader.origin }
    let reader = try count(progress)
    changes = reader.changes
    if !reader.changes.isEmpty { _ = try count(progress) }
  }

  deinit { if let start = bytes.baseAddress { munmap(UnsafeMutableRawPointer(mutating: start), bytes.count) } }

  private func count(_ progress: (Int) -> Void) throws(ClientFailure) -> SnapshotReader {
    var (records, highest, lastLog) = (UInt64(0), Epoch(0), [UInt8]())
    var sizes = [Int](repeating: 0, count: partitionCount)
    let now = origin.clusterTime(atMachineTime: Clock.realtime() / 1_000_000)
    (messages, logCount) = (0, 0)
    let reader = try forEachBlock { block, percent in
      progress(percent)
      switch block {
      case .map(let name, let settings):
        modes[[UInt8](name)] = JSONValue.string("mode", in: settings) ?? "replicated"
      case .records(var values):
        while let record = values.next() {
          (records, highest) = (records + 1, max(highest, record.epoch))
          if !record.isExpired(at: now) { sizes[Int(PartitionID(hash: record.hash).rawValue)] += record.room }
        }
      case .log(let piece):
        messages += UInt64(piece.count)
        if piece.name != lastLog { (logCount, lastLog) = (logCount + 1, piece.name) }
        // A log with a retention by age may be gone by now.
        if piece.limits.age == 0 { sizes[Int(piece.partition.rawValue)] += piece.records.count }
      case .results: break
      }
    }
    (self.records, highestEpoch, partitionSizes) = (records, highest, sizes)
    return reader
  }

  private static func map(_ path: String) throws(ClientFailure) -> UnsafeRawBufferPointer {
    let descriptor = path == "-" ? dup(0) : open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK)
    defer { if descriptor >= 0 { close(descriptor) } }
    var status = stat()
    guard descriptor >= 0, fstat(descriptor, &status) == 0 else { throw unreadable(path) }
    guard status.st_mode & S_IFMT == S_IFREG else {
      throw ClientFailure(
        description: path == "-"
          ? "a snapshot cannot be read from a pipe, since it is verified first: save it to a file."
          : "\"\(path)\" is not a regular file.")
    }
    let count = Int(status.st_size)
    guard count > 0 else { return UnsafeRawBufferPointer(start: nil, count: 0) }
    guard let start = mmap(nil, count, PROT_READ, MAP_SHARED, descriptor, 0), start != MAP_FAILED else {
      throw unreadable(path)
    }
    madvise(start, count, Int32(MADV_SEQUENTIAL))
    return UnsafeRawBufferPointer(start: start, count: count)
  }

  private static func unreadable(_ path: String) -> ClientFailure {
    ClientFailure(description: "cannot read \"\(path)\": \(String(cString: strerror(errno)))")
  }

  /// Shows all blocks in their order, with the records that count. Each is checked again, since the file may have
  /// changed. Returns the reader, which knows what there was.
  @discardableResult
  func forEachBlock(
    _ body: (SnapshotBlock, _ percent: Int) throws(ClientFailure) -> Void
  ) throws(ClientFailure) -> SnapshotReader {
    func checked<Value>(_ read: () throws(SnapshotError) -> Value) throws(ClientFailure) -> Value {
      do throws(SnapshotError) { return try read() } catch {
        throw ClientFailure(description: "\(name): \(error.sentence).")
      }
    }
    var reader = try checked { () throws(SnapshotError) in try SnapshotReader(bytes, without: changes) }
    var released = 0
    while let block = try checked({ () throws(SnapshotError) in try reader.next() }) {
      try body(block, reader.offset * 100 / bytes.count)
      while released + SnapshotFile.window <= reader.offset {
        madvise(UnsafeMutableRawPointer(mutating: bytes.baseAddress! + released), SnapshotFile.window, MADV_DONTNEED)
        released += SnapshotFile.window
      }
    }
    return reader
  }
}

/// Milliseconds since 1970 in ISO 8601.
package func timestamp(_ milliseconds: UInt64) -> String {
  String(unsafeUninitializedCapacity: 32) { room in
    // The last moment of the year 9999.
    Text.writeISO8601(unixMilliseconds: Int64(min(milliseconds, 253_402_300_799_999)), to: room.baseAddress!)
    return 24
  }
}
