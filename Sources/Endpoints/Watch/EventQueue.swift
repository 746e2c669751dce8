/// The retained events of one topic, in numbered chunks.
struct EventQueue {
  struct Entry {
    var chunk: WatchPiece = WatchPiece()
    /// Set if the chunk is a mark.
    var mark: SharedMark?

    /// Bytes of memory, without a shared mark. The array of entries may be three quarters empty.
    var footprint: Int { 4 * MemoryLayout<Entry>.stride + (mark == nil ? chunk.footprint : 0) }
  }

  private var entries: [Entry] = []
  /// The index and the number of the oldest chunk.
  private var head: Int = 0
  private(set) var first: UInt64 = 0
  /// Bytes of events, as `history` counts them, and bytes of memory.
  private(set) var bytes: Int = 0
  private(set) var footprint: Int = 0
  /// The position before the oldest chunk. No later event of the topic has been discarded.
  private(set) var start: PackedOffsets

  init(start: PackedOffsets) { self.start = start }

  var count: Int { entries.count - head }
  /// The number of the next chunk to be appended.
  var next: UInt64 { first + UInt64(count) }

  subscript(number: UInt64) -> Entry { entries[head + Int(number - first)] }

  mutating func append(_ entry: Entry) {
    entries.append(entry)
    bytes += entry.chunk.text.size
    footprint += entry.footprint
  }

  mutating func removeFirst() -> Entry {
    let entry: Entry = exchange(&entries[head], with: Entry())
    if let mark: SharedMark = entry.mark {
      start = mark.position
    } else {
      for event in entry.chunk.events { start.advance(event.partition, to: event.offset) }
    }
    bytes -= entry.chunk.text.size
    footprint -= entry.footprint
    head += 1
    first += 1
    if head > entries.count / 2 { (entries, head) = (Array(entries[head...]), 0) }
    return entry
  }
}
