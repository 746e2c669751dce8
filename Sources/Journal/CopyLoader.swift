import Topology
import Wire

/// Reads saved copies up to their last markers, in the order in which they were written, and sorts them by shard.
struct CopyLoader {
  private var copies: [CopyIndex.Image?]
  /// By partition, the sequence number of the next entry.
  private var expected = [UInt32](repeating: 0, count: partitionCount)
  private var segments: ArraySlice<JournalSegment>
  private var reader: SegmentReader?
  private let totalBytes: Int
  private var readBytes = 0

  init(_ partitions: PartitionSet, _ files: JournalFiles) {
    copies = files.index.copies.enumerated().map { partitions.contains($0) ? $1 : nil }
    let first = copies.compactMap { $0?.start.segment }.min() ?? .max
    segments = files.list.segments.drop { $0.number < first }
    totalBytes = segments.reduce(1) { $0 + $1.length }
  }

  var isFinished: Bool { reader == nil && segments.isEmpty }
  var percent: Int { 100 * readBytes / totalBytes }

  /// Reads about so many bytes, and appends the entries to the buffer of their shard.
  mutating func read(bytes budget: Int, from files: JournalFiles, into buffers: inout [[UInt8]]) {
    let end = readBytes + budget
    while readBytes < end, !isFinished {
      if reader == nil { reader = files.reader(of: segments.removeFirst()) }
      guard let item = reader!.next() else {
        reader = nil
        continue
      }
      guard case .entry(var header, let payload?, let position) = item else { continue }
      readBytes += header.length
      // A copy that was damaged since the scan never gets its last entry, so its shard drops it.
      guard header.belongsToImage, let copy = copies[header.partition], copy.id == header.image, position >= copy.start,
        header.sequence == expected[header.partition]
      else { continue }
      expected[header.partition] &+= 1
      if header.sequence == copy.marker {
        header.flags.insert(copy.sequence == copy.marker && !files.isDamaged ? [.last, .resumable] : .last)
        copies[header.partition] = nil
      }
      header.append(payload, to: &buffers[JournalQueue.shard(of: header.partition, count: buffers.count)])
    }
  }
}
