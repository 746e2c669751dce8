import Basics
import Journal
import Topology
import Wire

/// Applies the journal entries of saved copies to a shard, while their partitions wait for a recovery.
struct CopyReader {
  /// Whole entries, and the position of the next one.
  private var buffer: [UInt8] = []
  private var position = 0
  private var histories: [Int: LogHistory] = [:]
  /// Since when the next record has not fitted into memory.
  private var fullSince: UInt64?
  private(set) var loaded = PartitionSet()
  private(set) var ranOutOfMemory = false

  /// Nanoseconds in which cleaning and the other shards can make room.
  private static var timeout: UInt64 { 2_000_000_000 }

  var needsEntries: Bool { position == buffer.count }

  mutating func take(_ entries: [UInt8]) { (buffer, position) = (entries, 0) }

  /// Applies the entries that it has, as far as there is memory.
  mutating func apply(
    _ writer: inout CopyWriter, _ keyspace: inout Keyspace, _ replicator: inout Replicator, _ shard: inout Shard
  ) {
    let entries = buffer
    entries.withUnsafeBytes { bytes in
      while position < bytes.count {
        let header = EntryHeader(bytes, at: position)
        let id = PartitionID(UInt16(header.partition))
        if header.sequence == 0, shard.awaitsJournal(id), fullSince == nil {
          replicator.beginLoading(id, &shard)
          keyspace.results.forget(id)
          writer.resume(shard.part(id), nil, &shard)
        }
        if shard.journalState.loading.contains(header.partition) {
          let payload = header.payload(in: bytes, at: position)
          guard apply(header, payload, &writer, &keyspace.results, &replicator, &shard) else { return }
        }
        (position, fullSince) = (position + header.length, nil)
      }
    }
  }

  /// Returns false if the entry has to be tried again.
  private mutating func apply(
    _ header: EntryHeader, _ payload: UnsafeRawBufferPointer, _ writer: inout CopyWriter, _ results: inout Dedup,
    _ replicator: inout Replicator, _ shard: inout Shard
  ) -> Bool {
    let id = PartitionID(UInt16(header.partition))
    guard header.kind == .records else {
      if header.kind == .history { histories[header.partition] = LogHistory(payload) }
      if header.kind == .results { JournaledResult.load(payload, of: id, into: &results, shard) }
      return true
    }
    do {
      defer { replicator.didLoad(id, EpochHistory(), &shard) }
      try shard.store.load(payload, upTo: header.end.offset, into: id, time: shard.wall)
    } catch {
      fullSince = fullSince ?? shard.monotonic
      if error == .full, !ranOutOfMemory, shard.monotonic < fullSince! + Self.timeout { return false }
      if error == .full { ranOutOfMemory = true }
      replicator.cancelLoading(id, &shard)
      return true
    }
    guard header.flags.contains(.last), let history = histories.removeValue(forKey: header.partition) else {
      return true
    }
    shard.store.forget(upTo: history.removalsKept.previous, of: id)
    replicator.didLoad(id, history.epochs, &shard)
    shard.journalState.loading.remove(header.partition)
    loaded.insert(header.partition)
    var nextResult: SavedCursor = SavedCursor()
    while results.next(&nextResult, of: id, now: 0) != nil {}
    let stream = header.flags.contains(.resumable) ? ImageStream(resuming: header, nextResult: nextResult) : nil
    writer.resume(shard.part(id), stream, &shard)
    return true
  }
}
