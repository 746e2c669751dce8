import Basics
import Journal
import Topology
import Wire

/// Writes one image of a partition: its log from the first record on, and then every change.
struct ImageStream {
  let image: UInt32
  private var sequence: UInt32 = 0
  /// How far the log was written.
  private(set) var end = LogEnd.empty
  /// Where its last marker is; nil before the first.
  private(set) var marker: LogEnd?
  /// Whether nothing was written since that marker.
  var isMarked = false
  /// The end of the log when the image began. It needs no removals up to there.
  private let origin: Offset
  private var nextResult: SavedCursor = SavedCursor()

  init(image: UInt32, origin: Offset) { (self.image, self.origin) = (image, origin) }

  /// Continues an image after the last entry that was loaded.
  init(resuming last: EntryHeader, nextResult: SavedCursor) {
    (image, sequence, end, origin, self.nextResult) = (last.image, last.sequence + 1, last.end, .none, nextResult)
  }

  /// The first removal that the log must keep for it.
  var tombstoneFloor: Offset { max(end.offset, origin).next }

  /// Whether the log still continues the image: nothing was rolled back, and no removal was cleaned away too early.
  func isValid(_ id: PartitionID, _ shard: borrowing Shard) -> Bool {
    end.offset < shard.store.nextOffset(of: id) && shard.logEnd(of: id, at: end.offset) == end
      && shard.store.removalsKept(from: id) <= tombstoneFloor && sequence < .max - 3
  }

  /// Appends entries of about `budget` bytes, and a marker if it reaches a consistent state. Returns whether nothing
  /// is left to write.
  mutating func advance(
    _ id: PartitionID, budget: Int, to bytes: inout [UInt8], _ records: inout RecordList, _ results: borrowing Dedup,
    _ shard: borrowing Shard
  ) -> Bool {
    let last = shard.store.nextOffset(of: id).previous
    // Results come first, so that a copy with a record also has its result.
    guard results.count(of: id) == 0 || appendResults(id, last, budget: budget, to: &bytes, results, shard) else {
      return false
    }
    let isConsistent = shard.replicas?[shard.part(id)].replica.hasGaps != true
    guard end.offset < last || !isMarked && isConsistent else { return true }
    records.removeAll()
    let next = shard.store.scan(id, from: end.offset.next, maximumBytes: budget, into: &records)
    let reached = shard.logEnd(of: id, at: next?.previous ?? last)
    let marks = next == nil && isConsistent
    if marks, reached.epoch != marker?.epoch {
      header(.history, id).append(
        LogHistory(shard.history(of: id), shard.store.removalsKept(from: id)).bytes, to: &bytes)
    }
    let start = EntryHeader.begin(in: &bytes)
    let time = append(records, of: id, to: &bytes, shard)
    end = reached
    var header = header(.records, id)
    header.time = time
    if marks { (header.flags, marker, isMarked) = (.marker, end, true) }
    header.finish(in: &bytes, at: start)
    return next == nil
  }

  private mutating func header(_ kind: EntryHeader.Kind, _ id: PartitionID) -> EntryHeader {
    var header = EntryHeader(kind, partition: Int(id.rawValue))
    (header.image, header.sequence, header.end) = (image, sequence, end)
    (sequence, isMarked) = (sequence + 1, false)
    return header
  }

  /// Copies adjacent records together. Returns the time of the last one that is newer than the image.
  private func append(
    _ records: borrowing RecordList, of id: PartitionID, to bytes: inout [UInt8], _ shard: borrowing Shard
  ) -> UInt64 {
    var run = UnsafeRawBufferPointer(start: nil, count: 0)
    var time: UInt64 = 0
    for index in 0..<records.count {
      let record = records[index]
      if record.offset <= origin {
        if index + 8 < records.count, records[index + 8].isPut, !records[index + 8].isBesideLog {
          shard.store.prefetchHome(of: records[index + 8].hash)
        }
        guard shard.store.isNeeded(record, of: id) else { continue }
      } else {
        // Few new records were replaced already, so looking them up would cost more than it saves.
        guard record.mapCount == 0 || !KeyRef.isCache(record.map) else { continue }
        time = record.time
      }
      if let start = run.baseAddress, start + run.count == record.base {
        run = UnsafeRawBufferPointer(start: start, count: run.count + record.room)
      } else {
        bytes.append(contentsOf: run)
        run = UnsafeRawBufferPointer(start: record.base, count: record.room)
      }
    }
    bytes.append(contentsOf: run)
    return min(time, shard.wall)
  }

  /// Returns whether all results of records up to `last` are written.
  private mutating func appendResults(
    _ id: PartitionID, _ last: Offset, budget: Int, to bytes: inout [UInt8], _ results: borrowing Dedup,
    _ shard: borrowing Shard
  ) -> Bool {
    var (start, isComplete): (Int?, Bool) = (nil, true)
    while isComplete, let saved = results.next(&nextResult, of: id, now: shard.wall) {
      // A replica gets a result before its record. If that never comes, the result is void after loading, as it is now.
      guard saved.basis.offset > last || shard.stillHas(saved.basis) else { continue }
      start = start ?? EntryHeader.begin(in: &bytes)
      JournaledResult.append(saved, to: &bytes)
      isComplete = bytes.count - start! < budget
    }
    if let start { header(.results, id).finish(in: &bytes, at: start) }
    return isComplete
  }
}
