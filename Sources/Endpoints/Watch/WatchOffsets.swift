import Wire

/// An offset for every partition, in one to three bytes each. Updates are cheap, and reading decodes all offsets.
struct PackedOffsets {
  private var encoded: [UInt8] = []
  private var updates: [ChangePage.Place] = []

  /// Updates that share the cost of encoding all offsets again.
  private static var maximumUpdates: Int { 60 }

  init(_ offsets: [UInt64]) {
    var bytes: [UInt8] = []
    ChangePage.append(offsets, to: &bytes)
    // The copy has no spare capacity.
    encoded = bytes.withUnsafeBytes { [UInt8]($0) }
  }

  var offsets: [UInt64] {
    var offsets: [UInt64] = ChangePage.offsets(encoded[...], most: ChangePage.Place.end)!
    for update in updates {
      offsets[update.partition] = update.offset == 0 ? 0 : max(offsets[update.partition], update.offset)
    }
    return offsets
  }

  /// Raises a partition's offset. The offset 0 resets it.
  mutating func advance(_ partition: Int, to offset: UInt64) {
    updates.append(ChangePage.Place(partition, offset))
    if updates.count == Self.maximumUpdates { self = PackedOffsets(offsets) }
  }
}

/// The offsets of the partitions in which a client is ahead of some position.
struct SparseOffsets {
  /// Sorted by partition.
  private var entries: [ChangePage.Place] = []

  init() {}

  init(_ offsets: [UInt64]) { entries = offsets.indices.map { ChangePage.Place($0, offsets[$0]) } }

  var isEmpty: Bool { entries.isEmpty }
  /// Bytes of memory.
  var footprint: Int { entries.capacity * MemoryLayout<ChangePage.Place>.stride }

  /// A partition's offset; 0 if it has none.
  subscript(partition: Int) -> UInt64 { index(of: partition).map { entries[$0].offset } ?? 0 }

  private func index(of partition: Int) -> Int? {
    var (low, high): (Int, Int) = (0, entries.count)
    while low < high {
      let middle: Int = (low + high) / 2
      if entries[middle].partition == partition { return middle }
      if entries[middle].partition < partition { low = middle + 1 } else { high = middle }
    }
    return nil
  }

  mutating func reset(_ partition: Int) {
    if let index: Int = index(of: partition) { entries[index] = ChangePage.Place(partition, 0) }
  }

  /// Drops the offsets that a position has reached, and frees their memory.
  mutating func removeAll(reachedBy position: [UInt64]) {
    guard entries.contains(where: { $0.offset <= position[$0.partition] }) else { return }
    entries = entries.filter { $0.offset > position[$0.partition] }
  }

  /// Advances a position to these offsets.
  func raise(_ position: inout [UInt64]) {
    for entry in entries { position[entry.partition] = max(position[entry.partition], entry.offset) }
  }
}

/// A mark that is encoded once for all channels of a subscription.
final class SharedMark {
  let chunk: WatchPiece
  let position: PackedOffsets
  /// The channels that retain it. `EventBudget` counts it once.
  var holders: Int = 0

  init(_ watch: Watch) {
    var chunk: WatchPiece = WatchPiece()
    chunk.appendMark(watch.mark)
    self.chunk = chunk
    position = PackedOffsets(watch.offsets)
  }

  /// Bytes of memory; the position is smaller than its text.
  var footprint: Int { chunk.footprint + chunk.text.bytes.count }
}
