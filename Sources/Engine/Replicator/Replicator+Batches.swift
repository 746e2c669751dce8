import Wire

/// Records of a partition that were read to be sent.
struct ReadRecords {
  /// The first offset that was asked for.
  let from: Offset
  /// How many of the list count.
  let count: Int
  /// Where the rest of the log begins; nil if there is none.
  let next: Offset?
}

// Records that belong together, those of an atomic batch, on their way from log to log. They are in one section, which
// a replica takes as a whole or not at all: so no log ends among them, and neither does what a majority has.
extension Replicator {
  /// Reads records to be sent into the list, which end with all that belong together.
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
    // That is enough for those that were cut; where others are now, they come next time.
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

  /// Appends the records at the start of a payload that belong together. Returns their bytes; nil if none of them is
  /// there, since there is no memory for all.
  mutating func appendTogether(_ payload: UnsafeRawBufferPointer, _ part: Int, _ shard: inout Shard) -> Int? {
    let id = shard.partition(part)
    let first = RecordView(payload.baseAddress!)
    var room = Store.RunRoom()
    var record = first
    while true {
      room.add(record.room, expires: record.hasExpiry)
      let next = RecordView(payload.baseAddress! + room.bytes)
      guard record.isContinued, room.bytes < payload.count, next.offset == record.offset.next else { break }
      record = next
    }
    // What cleaning left out before them isn't a part of what may be taken back.
    shard.store.cover(id, upTo: first.offset.previous)
    do throws(StoreError) {
      try shard.store.reserve(room, in: id, for: .copy, time: shard.wall)
    } catch {
      fallShort(of: first.offset, part, error, &shard)
      return nil
    }
    let run = shard.store.begin(id)
    var at = 0
    while at < room.bytes {
      let record = RecordView(payload.baseAddress! + at)
      do throws(StoreError) {
        try shard.store.append(record, to: id, time: shard.wall)
      } catch {
        if shard.store.takeBack(run, of: id) {
          fallShort(of: first.offset, part, error, &shard)
        } else {
          // All is fetched again, as in `truncate`.
          shard.store.reset(id)
          state[part].replica.reset()
          state.noteFailure(StallReason(error), part)
        }
        return nil
      }
      at += record.room
    }
    shard.store.end(run, of: id)
    return room.bytes
  }
}

extension RecordList {
  /// Whether the record before `index` belongs to the one there, or to that at `next` behind the last.
  fileprivate func isCut(_ index: Int, next: Offset) -> Bool {
    index > 0 && self[index - 1].isContinued && self[index - 1].offset.next == next
  }

  /// The records that belong to the one at `index`: the index behind the last, and the room that they take.
  func run(from index: Int) -> (end: Int, room: Int) {
    var (end, room) = (index + 1, self[index].room)
    while end < count, self[end - 1].isContinued, self[end - 1].offset.next == self[end].offset {
      room += self[end].room
      end += 1
    }
    return (end, room)
  }
}
