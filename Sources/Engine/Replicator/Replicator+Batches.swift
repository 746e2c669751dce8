import Topology
import Wire

/// Records read from a partition for sending.
struct ReadRecords {
  /// The first offset requested.
  let from: Offset
  /// The number of records in the list to send.
  let count: Int
  /// Where the rest of the log begins; nil if there is none.
  let next: Offset?
}

// Replicates the records of an atomic batch. They travel in one section, which a replica applies entirely or not at
// all, so neither a log nor its committed prefix ever ends inside a batch.
extension Replicator {
  /// Reads records to send into `state.records`, never stopping inside a batch.
  mutating func readRecords(of id: PartitionID, from: Offset, maximumBytes: Int, _ shard: inout Shard) -> ReadRecords {
    state.records.removeAll()
    #if DEBUG
      if shard.configuration.mutation == .splitsBatches {
        let next = shard.store.scan(id, from: from, maximumBytes: 1, into: &state.records)
        return ReadRecords(from: from, count: state.records.count, next: next)
      }
    #endif
    var next = shard.store.scanNew(id, from: from, maximumBytes: maximumBytes, into: &state.records)
    guard let cut = next, state.records.isCut(state.records.count, next: cut) else {
      return ReadRecords(from: from, count: state.records.count, next: next)
    }
    // This completes the split batch. If it splits a later one, that one is left for the next read.
    next = shard.store.scan(id, from: cut, maximumBytes: AtomicBatch.maximumBytes, into: &state.records)
    guard var end = next else { return ReadRecords(from: from, count: state.records.count, next: nil) }
    var count = state.records.count
    while state.records.isCut(count, next: end) {
      count -= 1
      end = state.records[count].offset
    }
    precondition(count > 0, "records that belong together are longer than \(AtomicBatch.maximumBytes) bytes")
    return ReadRecords(from: from, count: count, next: end)
  }

  /// Appends the batch at the start of a payload. Returns its size in bytes, or nil if there is not enough memory for
  /// all of it, in which case nothing is appended.
  mutating func appendTogether(_ payload: UnsafeRawBufferPointer, _ part: Int, _ shard: inout Shard) -> Int? {
    let id = shard.partition(part)
    let first = RecordView(payload.baseAddress!)
    var space = Store.RunRoom()
    var record = first
    while true {
      space.add(record.room, expires: record.hasExpiry)
      let next = RecordView(payload.baseAddress! + space.bytes)
      guard record.isContinued, space.bytes < payload.count, next.offset == record.offset.next else { break }
      record = next
    }
    // Offsets skipped by compaction before the batch must not be rolled back with it.
    shard.store.cover(id, upTo: first.offset.previous)
    do throws(StoreError) {
      try shard.store.reserve(space, in: id, for: .copy, time: shard.wall)
    } catch {
      fallShort(of: first.offset, part, error, &shard)
      return nil
    }
    let run = shard.store.begin(id)
    var at = 0
    while at < space.bytes {
      let record = RecordView(payload.baseAddress! + at)
      do throws(StoreError) {
        try shard.store.append(record, to: id, time: shard.wall)
      } catch {
        if shard.store.takeBack(run, of: id) {
          fallShort(of: first.offset, part, error, &shard)
        } else {
          // The whole partition is fetched again, as in `truncate`.
          shard.emptyCopy(of: id)
          state[part].replica.reset()
          state.noteFailure(StallReason(error), part)
        }
        return nil
      }
      at += record.room
    }
    shard.store.end(run, of: id)
    return space.bytes
  }
}

extension RecordList {
  /// Whether the record before `index` is in the same batch as the following one, whose offset is `next`.
  fileprivate func isCut(_ index: Int, next: Offset) -> Bool {
    index > 0 && self[index - 1].isContinued && self[index - 1].offset.next == next
  }

  /// The end index and total size of the batch that starts at `index`.
  func run(from index: Int) -> (end: Int, room: Int) {
    var (end, space) = (index + 1, self[index].room)
    while end < count, self[end - 1].isContinued, self[end - 1].offset.next == self[end].offset {
      space += self[end].room
      end += 1
    }
    return (end, space)
  }
}
