import ServerWire
import Topology
import Wire

/// Where each partition's saved copy is in the journal. It follows from the synced entries alone, so the writer and the
/// next start arrive at the same index.
struct CopyIndex {
  /// An unbroken chain of entries that begins with an empty log.
  struct Image {
    let id: UInt32
    var start: JournalPosition
    /// The size of its entries.
    var bytes: Int = 0
    /// The sequence numbers of its last entry and of its last marker, and the segment of the former.
    var sequence: UInt32 = 0
    var marker: UInt32 = 0
    var lastSegment: UInt32 = 0
    /// The journal's time at its last marker.
    var time: UInt64 = 0
  }

  /// By partition: the newest image with a marker, and a later one that has none yet.
  private(set) var copies = [Image?](repeating: nil, count: partitionCount)
  private(set) var drafts = [Image?](repeating: nil, count: partitionCount)
  /// The partitions that have a copy, and those whose copy has all that the node synced as a member of the synced set.
  private(set) var held = PartitionSet()
  private(set) var current = PartitionSet()
  /// The payload of the newest manifest, and the time of the newest change.
  private(set) var manifest: [UInt8] = []
  private(set) var time: UInt64 = 0
  /// The time up to which the journal has all changes; 0 if no sync point has one.
  private(set) var stamp: UInt64 = 0
  private(set) var highestEpoch = Epoch(0)
  /// The number of the node's keys at the last commit; nil if no sync point has it.
  private(set) var keys: UInt64?

  /// - Parameter payload: nil if it is damaged.
  mutating func apply(_ header: EntryHeader, _ payload: UnsafeRawBufferPointer?, at position: JournalPosition) {
    if header.kind != .syncPoint { time = max(time, header.time) }
    highestEpoch = max(highestEpoch, header.end.epoch)
    switch header.kind {
    case .records, .results, .history:
      // The beginning of an unknown image was deleted or damaged. Either way, the known copy is not the newest one.
      let isChained = payload != nil && extend(header, at: position)
      if !isChained, header.flags.contains(.marker) { current.remove(header.partition) }
    case .retire:
      current.remove(header.partition)
      drafts[header.partition] = nil
    case .release:
      drop(header.partition)
      drafts[header.partition] = nil
    case .manifest: if let payload { (manifest, time) = (Array(payload), header.time) }
    case .inventory: if let payload { restrict(to: payload) }
    case .syncPoint:
      if header.time > 0 { stamp = header.time }
      if header.end.offset > .none { keys = header.end.offset.rawValue - 1 }
    }
  }

  private mutating func extend(_ header: EntryHeader, at position: JournalPosition) -> Bool {
    let partition = header.partition
    let isCopy = copies[partition]?.id == header.image && header.sequence > 0
    var image = Image(id: header.image, start: position)
    if header.sequence > 0 {
      guard let known = isCopy ? copies[partition] : drafts[partition], known.id == header.image,
        known.sequence == header.sequence - 1
      else { return false }
      image = known
      image.sequence = header.sequence
    }
    image.lastSegment = position.segment
    image.bytes += header.length
    guard header.flags.contains(.marker) else {
      if isCopy { copies[partition] = image } else { drafts[partition] = image }
      return true
    }
    (image.marker, image.time) = (header.sequence, max(time, stamp))
    copies[partition] = image
    if !isCopy { drafts[partition] = nil }
    held.insert(partition)
    current.insert(partition)
    return true
  }

  private mutating func drop(_ partition: Int) {
    copies[partition] = nil
    held.remove(partition)
    current.remove(partition)
  }

  /// Entries of unknown partitions are unreadable. A later marker shows that a copy is not affected.
  mutating func noteGap() { current = PartitionSet() }

  /// The process that wrote the drafts has ended.
  mutating func dropDrafts() { drafts = [Image?](repeating: nil, count: partitionCount) }

  /// The payload that begins each segment, since the one that retired or released a copy may be deleted first.
  var inventory: [UInt8] {
    var writer = BeaconWriter()
    writer.partitions(held)
    writer.partitions(current)
    return writer.bytes
  }

  private mutating func restrict(to inventory: UnsafeRawBufferPointer) {
    var reader = BeaconReader(inventory)
    guard let listed = try? reader.partitions(), let stillCurrent = try? reader.partitions() else { return }
    for partition in held.elements where !listed.contains(partition) { drop(partition) }
    current = PartitionSet(current.all(sharedWith: stillCurrent))
  }

  /// The size of all copies and drafts.
  var imageBytes: Int { (copies + drafts).reduce(0) { $0 + ($1?.bytes ?? 0) } }

  /// Whether a scan needs an entry that is not in the last segment, which repeats the manifest and the times.
  func needs(_ header: EntryHeader) -> Bool {
    guard header.belongsToImage else { return header.kind != .manifest && header.kind != .syncPoint }
    return header.image == copies[header.partition]?.id || header.image == drafts[header.partition]?.id
  }

  /// The entries of a segment have moved.
  mutating func forgetOffsets(in segment: UInt32) {
    for partition in copies.indices {
      if copies[partition]?.start.segment == segment { copies[partition]!.start.offset = 0 }
      if drafts[partition]?.start.segment == segment { drafts[partition]!.start.offset = 0 }
    }
  }

  /// Whether a segment may have a part of some copy or draft.
  func needs(_ segment: UInt32) -> Bool {
    for case let draft? in drafts where draft.start.segment <= segment { return true }
    for case let copy? in copies where copy.start.segment <= segment {
      if segment <= copy.lastSegment { return true }
    }
    return false
  }
}
