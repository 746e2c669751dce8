import Wire

/// Why a snapshot could not be read, saved or restored.
package struct StorageError: Error, Equatable, CustomStringConvertible {
  package let description: String

  package init(_ description: String) { self.description = description }
}

/// The contents of a file, which may be larger than memory. They stay valid as long as the object does.
package protocol FileContents: AnyObject {
  var bytes: UnsafeRawBufferPointer { get }
  /// A hint that the bytes before `offset` will not be needed soon.
  func release(upTo offset: Int)
}

/// What a verified snapshot contains.
package struct SnapshotInfo: Sendable {
  /// The file's name in messages.
  package let name: String
  package fileprivate(set) var origin = SnapshotOrigin(time: 0)
  /// Keys and messages that a restore would write.
  fileprivate var records: UInt64 = 0
  fileprivate var messages: UInt64 = 0
  /// The number of logs.
  package fileprivate(set) var logCount = 0
  /// The maps that have settings, with their modes.
  package fileprivate(set) var modes: [[UInt8]: String] = [:]
  /// The highest epoch in the revisions of its keys.
  package fileprivate(set) var highestEpoch = Epoch(0)
  /// The cluster's time of its newest key or message.
  package fileprivate(set) var lastWrite: UInt64 = 0
  /// The bytes of each partition's records that had not expired when the file was verified.
  package fileprivate(set) var partitionSizes = [Int](repeating: 0, count: partitionCount)

  /// Whether it has neither keys nor messages.
  package var isEmpty: Bool { records == 0 && messages == 0 }

  /// Its numbers of keys and messages, in words.
  package var summary: String {
    "\(records) key\(records == 1 ? "" : "s"), \(messages) message\(messages == 1 ? "" : "s") of logs"
      + (origin.isPartial ? " (partial)" : "")
  }
}

/// A verified snapshot, which is read in place.
package final class SnapshotFile {
  /// Iterates over the blocks, with the records that count. Each is verified again, since the file may have changed.
  package struct Cursor {
    fileprivate let file: SnapshotFile
    fileprivate var reader: SnapshotReader

    /// How much of the file has been read.
    package var percent: Int { reader.offset * 100 / file.size }

    package mutating func next() throws(StorageError) -> SnapshotBlock? {
      file.contents.release(upTo: reader.offset)
      do { return try reader.next() } catch { throw file.describe(error) }
    }
  }

  private let contents: any FileContents
  /// What changed while the snapshot was taken.
  private var changes: SnapshotChanges?
  /// What the file contains.
  package private(set) var info: SnapshotInfo

  /// The file's size in bytes.
  package var size: Int { contents.bytes.count }

  /// Reads the file from its beginning to its end.
  ///
  /// - Parameter now: the machine's time, in milliseconds since 1970.
  /// - Throws: `StorageError` if it is not a complete snapshot with all bytes as they were written.
  package init(
    verifying contents: any FileContents, name: String, now: UInt64, progress: (_ percent: Int) -> Void = { _ in }
  ) throws(StorageError) {
    self.contents = contents
    info = SnapshotInfo(name: name)
    let found = try count(now: now, progress)
    changes = found
    if !found.isEmpty { _ = try count(now: now, progress) }
  }

  /// A cursor at the first block.
  package func blocks() throws(StorageError) -> Cursor {
    do { return Cursor(file: self, reader: try SnapshotReader(contents.bytes, without: changes)) } catch {
      throw describe(error)
    }
  }

  /// Reads the file again. See `SnapshotFingerprint`.
  package func fingerprint(progress: () -> Void) -> UInt64 {
    var fingerprint = SnapshotFingerprint()
    let step: Int = 1 << 20
    for offset in stride(from: 0, to: size, by: step) {
      fingerprint.consume(UnsafeRawBufferPointer(rebasing: contents.bytes[offset...].prefix(step)))
      contents.release(upTo: offset)
      progress()
    }
    return fingerprint.value
  }

  private func describe(_ error: SnapshotError) -> StorageError { StorageError("\(info.name): \(error.sentence).") }

  private func count(now machineTime: UInt64, _ progress: (Int) -> Void) throws(StorageError) -> SnapshotChanges {
    var (info, lastLog) = (SnapshotInfo(name: self.info.name), [UInt8]())
    var cursor = try blocks()
    info.origin = cursor.reader.origin
    let now = info.origin.clusterTime(atMachineTime: machineTime)
    while let block = try cursor.next() {
      progress(cursor.percent)
      switch block {
      case .map(let name, let settings):
        info.modes[[UInt8](name)] = JSONValue.string("mode", in: settings) ?? "replicated"
      case .records(var values):
        while let record = values.next() {
          (info.records, info.highestEpoch) = (info.records + 1, max(info.highestEpoch, record.epoch))
          if record.map.first != RecordLayout.cacheMark { info.lastWrite = max(info.lastWrite, record.time) }
          guard !record.isExpired(at: now) else { continue }
          info.partitionSizes[Int(PartitionID(hash: record.hash).rawValue)] += record.room
        }
      case .log(let chunk):
        info.messages += UInt64(chunk.count)
        chunk.withLastMessage { info.lastWrite = max(info.lastWrite, $0.time) }
        if chunk.name != lastLog { (info.logCount, lastLog) = (info.logCount + 1, chunk.name) }
        // A log with a retention by age may be gone by now.
        if chunk.limits.age == 0 { info.partitionSizes[Int(chunk.partition.rawValue)] += chunk.records.count }
      case .results: break
      }
    }
    self.info = info
    return cursor.reader.changes
  }
}

/// Milliseconds since 1970 in ISO 8601.
package func timestamp(_ milliseconds: UInt64) -> String {
  String(unsafeUninitializedCapacity: 32) { buffer in
    // The last moment of the year 9999.
    Text.writeISO8601(unixMilliseconds: Int64(min(milliseconds, 253_402_300_799_999)), to: buffer.baseAddress!)
    return 24
  }
}

/// The explanation in the body of an error response.
package func problemDetail(_ body: [UInt8]) -> String {
  body.withUnsafeBytes { JSONValue.string("detail", in: $0) } ?? String(decoding: body, as: UTF8.self)
}
