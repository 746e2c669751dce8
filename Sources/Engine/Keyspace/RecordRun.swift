import Basics
import ServerWire
import Topology
import Wire

/// Records that were written, that were left out because their keys have other values, and that have expired.
package struct RestoreCounts {
  /// Records by what happened to them.
  package var written = 0
  package var kept = 0
  package var expired = 0

  package init() {}

  /// Three u32, little-endian.
  var bytes: [UInt8] { [written, kept, expired].map { UInt32($0).littleEndian }.withUnsafeBytes { [UInt8]($0) } }

  /// Adds what `bytes` made; anything else adds nothing.
  package mutating func add(_ bytes: UnsafeRawBufferPointer) {
    guard bytes.count == 12 else { return }
    func number(_ at: Int) -> Int {
      Int(UInt32(littleEndian: bytes.loadUnaligned(fromByteOffset: at, as: UInt32.self)))
    }
    (written, kept, expired) = (written + number(0), kept + number(4), expired + number(8))
  }
}

/// Consecutive records of a snapshot that belong to one partition. A single operation writes them, so that they share
/// the cost of reaching the owner and of waiting for its replicas.
///
/// The operation's key is the current time by the snapshot's clock, in decimal. With `If-None-Match`, keys that have a
/// value keep it. It is not atomic, and may be repeated.
package struct RecordRun {
  /// Bytes of a run at most: few enough that it travels inside a mail or a frame.
  private static var maximumBytes: Int { 16_000 }

  /// The longest time to live that a query may name, in milliseconds.
  package static var longestLife: UInt64 { 1_000_000_000_000_000 }

  private let records: UnsafeRawBufferPointer
  private let partition: PartitionID
  private let time: UInt64
  private let replaces: Bool
  private var counts = RestoreCounts()
  /// Whether the run had results of writes.
  private(set) var hasResults: Bool = false

  /// Whether a record may be part of a run. Other nodes may hold copies of a cached value, which a write must revoke.
  package static func takes(_ record: RecordView) -> Bool { record.room <= maximumBytes && !KeyRef.isCache(record.map) }

  /// Nil if the operation is malformed.
  init?(_ operation: UnsafePointer<Operation>) {
    let key = operation.pointee.key
    guard let time = Text.parseDecimal(key.key.assumingMemoryBound(to: UInt8.self), key.keyCount) else { return nil }
    self.time = time
    records = operation.pointee.body
    partition = key.partition
    replaces = operation.pointee.options.ifNoneMatch.isEmpty
  }

  /// Writes the records. Returns why it stopped early, if it did.
  mutating func write(to store: inout Store, results: inout Dedup, now: UInt64, limits: Limits) -> Problem? {
    var cursor = RecordCursor(records)
    while let record = cursor.next() {
      let isResult = SavedResult.isSound(record)
      guard !record.isExpired(at: time) else {
        if !isResult { counts.expired += 1 }
        continue
      }
      let expiry = record.hasExpiry ? now + min(record.expiry - time, RecordRun.longestLife) : 0
      if isResult, !record.isAppendResult {
        SavedResult.remember(record, of: partition, until: expiry, in: &results, now: now, limits)
        hasResults = true
        continue
      }
      let key = isResult ? SavedResult.key(ofAppend: record) : KeyRef(record, hash: record.hash)
      guard record.isPut, key.partition == partition else { return .badRecordRun }
      guard replaces || store.find(key, now: now) == nil else {
        if !isResult { counts.kept += 1 }
        continue
      }
      func put(_ store: inout Store) throws(StoreError) {
        _ = try store.put(key, record.value, contentType: record.contentType, expiry: expiry, time: now)
      }
      do throws(StoreError) { try put(&store) } catch {
        store.sealAllOpen()
        do throws(StoreError) { try put(&store) } catch { return Problem(error) }
      }
      if !isResult { counts.written += 1 }
    }
    return cursor.isAtEnd ? nil : .badRecordRun
  }

  /// The result, which waits for replicas like that of any write.
  ///
  /// - Parameter last: the partition's last record. Keys that were kept may be from an attempt that no replica has yet.
  func result(_ last: Revision, _ scratch: inout Scratch) -> OperationResult {
    var result = last.offset > .none ? OperationResult(stored: .ok, last) : OperationResult(status: .ok)
    result.value = scratch.copy(counts.bytes)
    return result
  }

  /// Joins records into runs, without copying them.
  package struct Builder {
    /// The operations built so far.
    package private(set) var operations: [Operation] = []
    private let time: UnsafeRawBufferPointer
    private let ifNoneMatch: UnsafeRawBufferPointer

    package init(time: UnsafeRawBufferPointer, ifNoneMatch: UnsafeRawBufferPointer) {
      self.time = time
      self.ifNoneMatch = ifNoneMatch
    }

    /// Appends a record to the current run, or starts a new one.
    package mutating func add(_ record: RecordView, of partition: PartitionID) {
      let last = operations.count - 1
      if last >= 0, operations[last].key.partition == partition, let start = operations[last].body.baseAddress {
        let count = operations[last].body.count
        if start + count == record.base, count + record.room <= RecordRun.maximumBytes {
          operations[last].body = UnsafeRawBufferPointer(start: start, count: count + record.room)
          return
        }
      }
      let noMap = UnsafeRawBufferPointer(start: nil, count: 0)
      var operation = Operation(kind: .restoreRecords, key: KeyRef.listing(noMap, time, partition))
      operation.body = UnsafeRawBufferPointer(start: record.base, count: record.room)
      operation.hasOptions = true
      operation.options.listing = FrameListing(partition: partition.rawValue, keys: 1, slots: 1)
      operation.options.ifNoneMatch = ifNoneMatch
      operations.append(operation)
    }
  }
}

extension Problem {
  package static var badRecordRun: Problem { Problem(.invalid, "Malformed request to restore snapshot records.") }
}
