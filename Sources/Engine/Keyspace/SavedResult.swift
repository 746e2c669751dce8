import Basics
import Topology
import Wire

/// The result of a write with an idempotency key as a record of a final snapshot, so that a client which retries
/// through a restart of the cluster doesn't write twice. The article "Snapshots" of Wire has the bytes.
///
/// A restored result has no revision: the restore gives all keys new ones.
package enum SavedResult {
  /// In place of the map's name. The result of an append has `KeyRef.appendMark` instead, as it has in the store.
  private static var mark: StaticString { "\u{06}" }
  /// Bytes in front of the result's value: u64 fingerprint, u16 status, u16 form.
  private static var headCount: Int { 12 }
  /// Replicas don't keep longer values either.
  private static var longestValue: Int { 4 << 10 }

  /// Whether the record is a result that can be restored.
  package static func isSound(_ record: RecordView) -> Bool {
    guard record.mapCount == 1, record.hasExpiry, 1...8 << 10 ~= record.keyCount else { return false }
    if record.isAppendResult {
      guard record.value.count == MemoryLayout<AppendResult>.size, !logName(of: record).isEmpty else { return false }
      let saved = record.value.loadUnaligned(as: AppendResult.self)
      return saved.count > 0 && (saved.first | saved.count) >> 49 == 0
    }
    guard record.map.equals(mark), 0...longestValue ~= record.value.count - headCount else { return false }
    // An old value is a whole record, which nothing checks again.
    let value = UnsafeRawBufferPointer(rebasing: record.value[headCount...])
    guard let form = form(of: record), !form.isRecord || (try? RecordView(checkingLayout: value)) != nil else {
      return false
    }
    return 200..<500 ~= status(of: record)
  }

  private static func status(of record: RecordView) -> UInt16 {
    UInt16(littleEndian: record.value.loadUnaligned(fromByteOffset: 8, as: UInt16.self))
  }

  private static func form(of record: RecordView) -> OperationResult.Form? {
    OperationResult.Form(rawValue: record.value[10])
  }

  // MARK: Appends

  /// The name of the log that the result of an append belongs to.
  private static func logName(of record: RecordView) -> UnsafeRawBufferPointer {
    UnsafeRawBufferPointer(rebasing: record.key.prefix { $0 != 0 })
  }

  /// The key under which the store keeps the result of an append.
  static func key(ofAppend record: RecordView) -> KeyRef {
    KeyRef.append(record.key, to: KeyRef.log(logName(of: record)))
  }

  // MARK: Other writes

  /// Adds a page of a partition's results from a number on. `page.last` gets the number to continue from.
  ///
  /// - Parameter isValid: whether the log still has the record that a result is based on.
  static func read(
    _ results: borrowing Dedup, from first: UInt64, _ page: inout PartitionPage, into bytes: inout [UInt8],
    now: UInt64, isValid: (Revision) -> Bool
  ) {
    // A page's cursor is one number, so the results of sessions follow the others.
    let sessionStart: Int = 1 << 55
    let start: Int = Int(min(first, 1 << 56))
    var cursor: SavedCursor = SavedCursor(number: min(start, sessionStart), serial: max(0, start - sessionStart))
    while bytes.count < Keyspace.snapshotPage {
      guard let saved = results.next(&cursor, of: PartitionID(page.listing.partition), now: now) else {
        page.listing.partition += 1
        break
      }
      let result = saved.result
      guard isValid(saved.basis), result.value.count <= longestValue else { continue }
      var value = withUnsafeBytes(of: saved.fingerprint.value.littleEndian) { [UInt8]($0) }
      withUnsafeBytes(of: result.status.rawValue.littleEndian) { value += $0 }
      value += [result.form.flags, 0]
      value += result.value
      value.withUnsafeBytes { value in
        RecordHead.append(
          name: UnsafeRawBufferPointer(start: mark.utf8Start, count: 1), key: saved.key, value: value,
          result.contentType, expiry: saved.end, to: &bytes)
      }
      page.listing.keys += 1
    }
    page.last = UInt64(cursor.serial > 0 ? sessionStart + cursor.serial : cursor.number)
  }

  /// Remembers a result that `isSound`.
  static func remember(
    _ record: RecordView, of partition: PartitionID, until end: UInt64, in results: inout Dedup, now: UInt64,
    _ limits: Limits
  ) {
    var result = OperationResult(status: Status(rawValue: status(of: record)))
    if result.status.isError { result.problem = Problem(result.status) }
    result.form = form(of: record) ?? .value
    result.contentType = record.contentType
    result.value = UnsafeRawBufferPointer(rebasing: record.value[headCount...])
    let fingerprint = Fingerprint(told: UInt64(littleEndian: record.value.loadUnaligned(as: UInt64.self)))
    let written = min(now, end - min(end, UInt64(limits.idempotencyWindow)))
    results.remember(
      record.key, partition, fingerprint, result,
      basis: Revision(before: partition), now: written, limits: limits)
  }
}
