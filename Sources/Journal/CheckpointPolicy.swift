import Wire

/// Decides when copies are written again from memory, so that older segments can be deleted.
struct CheckpointPolicy {
  /// By partition, the bytes of a new image; nil if no shard maintains the copy.
  var sizes = [Int?](repeating: nil, count: partitionCount)
  /// The images that the current checkpoint has yet to replace, the oldest first.
  private(set) var pending: [JournalQueue.Rewrite] = []
  /// The size of the journal and the free space together.
  var volumeBytes: Int = .max
  /// The journal may always be this much larger, so that a small one is not rewritten all the time.
  private let slack: Int

  init(slack: Int) { self.slack = slack }

  var liveBytes: Int { sizes.reduce(0) { $0 + ($1 ?? 0) } }
  /// A segment must fit into the `SpaceReserve`.
  var segmentSize: Int { min(max(liveBytes / 16, slack / 2), max(volumeBytes / 64, 512 << 10), 256 << 20) }
  /// The disk space that the journal may need.
  var peakBytes: Int { liveBytes * 5 / 2 + 2 * slack }

  /// Whether the volume has little more space than a checkpoint and the changes during it need.
  private func isShortOfSpace(_ freeBytes: Int) -> Bool { freeBytes < liveBytes * 3 / 2 + 2 * slack }

  /// Whether changes have outpaced the current checkpoint for so long that they must yield to it.
  func isUrgent(journalBytes: Int, freeBytes: Int) -> Bool {
    !pending.isEmpty && (journalBytes > peakBytes || isShortOfSpace(freeBytes))
  }

  /// Returns whether a checkpoint begins.
  mutating func review(_ index: CopyIndex, _ segments: [JournalSegment]) -> Bool {
    pending.removeAll { [sizes] in sizes[$0.partition] == nil || index.copies[$0.partition]?.id != $0.image }
    let limit = liveBytes + max(liveBytes * 7 / 8, slack)
    guard pending.isEmpty, segments.reduce(liveBytes, { $0 + $1.length }) > limit else { return false }
    var rewritten: [UInt32: Int] = [:]
    for case (let size?, let copy?) in zip(sizes, index.copies) { rewritten[copy.start.segment, default: 0] += size }
    guard let first = rewritten.keys.min() else { return false }
    // A segment is deleted only after the images that begin in it were replaced, so the journal grows first.
    let affected = segments.drop { $0.number < first }
    var bytes = affected.reduce(0) { $0 + $1.length }
    var peak = bytes
    for segment in affected {
      bytes += rewritten[segment.number, default: 0]
      peak = max(peak, bytes)
      bytes -= segment.length
    }
    // The rest up to `peakBytes` is for the writes during the checkpoint.
    guard peak > limit else { return false }
    pending = index.held.elements.filter { sizes[$0] != nil }
      .sorted { index.copies[$0]!.start < index.copies[$1]!.start }
      .map { JournalQueue.Rewrite(partition: $0, image: index.copies[$0]!.id) }
    return true
  }
}
