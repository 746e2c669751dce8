import Basics
import Journal
import Topology
import Wire

/// Turns the changes of a shard's partitions into journal entries.
///
/// Writes cost it nothing when they happen. It visits all partitions ten times a second, and copies what their logs
/// have gained. If the disk is too slow, it falls behind, and the logs are its only backlog.
struct CopyWriter: ~Copyable {
  private struct Copy {
    /// The image that the journal would load, and one that is being written to replace it.
    var current: ImageStream?
    var draft: ImageStream?
    var isQueued = false
    var isRetired = false
  }

  var batch = JournalQueue.Batch()
  private var copies: [Copy]
  private var records = RecordList()
  /// Parts without an image, and images that a checkpoint replaces. The last of each is written first.
  private var missing: [Int] = []
  private var rewrites: [JournalQueue.Rewrite] = []
  /// Bytes that the checkpoint may write now, and when that was updated.
  private var credit = 0
  private var creditAt: UInt64 = 0
  /// When the shard last had a turn that the journal had not asked for.
  var busyAt: UInt64 = 0
  /// See `JournalQueue.Status`.
  var isCheckpointUrgent: Bool = false
  var limit: SpaceLimit?
  /// Whether that limit has held back a partition in the current round.
  var lacksSpace: Bool = false

  private var hasCheckpoint: Bool { !rewrites.isEmpty && limit == nil }

  private var isBusy: Bool { creditAt < busyAt + 20_000_000 && !isCheckpointUrgent }
  /// A checkpoint writes this many bytes per microsecond. While clients are served, it occupies the processor and the
  /// disk for far less than a hundredth of the time.
  private var checkpointRate: Int { isBusy ? 1 : 64 }
  /// It also writes this multiple of what clients write, which bounds the journal's size if the disk keeps up.
  private static var checkpointFactor: Int { 5 }
  /// The bytes of a checkpoint that a turn writes unless clients write more, since requests wait meanwhile.
  private var checkpointSlice: Int { isBusy ? 8 << 10 : 32 << 10 }

  init(parts: Int) { copies = Array(repeating: Copy(), count: parts) }

  /// What a visit has left to do for a partition.
  enum Progress { case saved, hasMore, waiting }

  /// Where the last marker of a part is.
  func marker(of part: Int) -> LogEnd? { copies[part].current?.marker }

  /// Continues the image that a part was loaded from; with nil, a new one is written.
  mutating func resume(_ part: Int, _ stream: ImageStream?, _ shard: inout Shard) {
    (copies[part].current, copies[part].draft) = (stream, nil)
    holdTombstones(part, &shard)
  }

  /// Writes the changes of a partition.
  mutating func visit(_ part: Int, budget: Int, _ results: borrowing Dedup, _ shard: inout Shard) -> Progress {
    let id = shard.partition(part)
    guard shard.isHolder(of: id) else {
      if !copies[part].isRetired, shard.continuesWithoutJournal(id) { retire(part, &shard) }
      return .saved
    }
    copies[part].isRetired = false
    guard copies[part].current?.isValid(id, shard) == true else {
      copies[part].current = nil
      guard admitsImage(of: part, results, shard) else { return holdBack(part, &shard) }
      enqueue(part)
      return .waiting
    }
    if let limit {
      if admitsImage(of: part, results, shard) { enqueue(part) }
      // The last changes before a stop may use the reserve.
      let mayGrow: Bool =
        !limit.isCritical && limit.room > batch.bytes.count && (shard.cluster.isClosing || shard.isShuttingDown)
      guard mayGrow || copies[part].current!.end == shard.logEnd(of: id) else { return holdBack(part, &shard) }
    }
    let before = batch.bytes.count
    let isDone = copies[part].current!.advance(id, budget: budget, to: &batch.bytes, &records, results, shard)
    if batch.bytes.count > before {
      if !rewrites.isEmpty { credit += Self.checkpointFactor * (batch.bytes.count - before) }
      noteProgress(part, results, &shard)
    }
    return !isDone ? .hasMore : copies[part].current!.isMarked ? .saved : .waiting
  }

  private mutating func enqueue(_ part: Int) {
    if !exchange(&copies[part].isQueued, with: true) { missing.insert(part, at: 0) }
  }

  /// Leaves a partition's changes in memory. Deleted keys must free memory meanwhile, so their tombstones are not kept.
  private mutating func holdBack(_ part: Int, _ shard: inout Shard) -> Progress {
    lacksSpace = true
    if !copies[part].isQueued { shard.setJournalFloor(nil, of: part) }
    return .waiting
  }

  private func imageBytes(of id: PartitionID, _ results: borrowing Dedup, _ shard: borrowing Shard) -> Int {
    shard.store.imageBytes(of: id) + results.journalBytes(of: id)
  }

  private func admitsImage(of part: Int, _ results: borrowing Dedup, _ shard: borrowing Shard) -> Bool {
    guard let limit else { return true }
    let id: PartitionID = shard.partition(part)
    return limit.admits(
      imageOf: Int(id.rawValue), bytes: imageBytes(of: id, results, shard), replacing: copies[part].current?.image)
  }

  private mutating func retire(_ part: Int, _ shard: inout Shard) {
    let partition = part + shard.partitions.lowerBound
    EntryHeader(.retire, partition: partition).append(to: &batch.bytes)
    batch.sizes.append((partition, nil))
    copies[part].isRetired = true
    resume(part, nil, &shard)
  }

  private mutating func noteProgress(_ part: Int, _ results: borrowing Dedup, _ shard: inout Shard) {
    let id = shard.partition(part)
    batch.sizes.append((Int(id.rawValue), imageBytes(of: id, results, shard)))
    holdTombstones(part, &shard)
  }

  private func holdTombstones(_ part: Int, _ shard: inout Shard) {
    let (current, draft) = (copies[part].current?.tombstoneFloor, copies[part].draft?.tombstoneFloor)
    shard.setJournalFloor(current.map { min($0, draft ?? $0) } ?? draft, of: part)
  }

  // MARK: New images

  var lacksImages: Bool { !missing.isEmpty }

  /// What a turn must write so that the checkpoint keeps pace with the clients.
  var backlog: Int { hasCheckpoint ? credit / 32 : 0 }

  /// Whether an urgent checkpoint has written less than its multiple of the changes.
  var owesCheckpoint: Bool { isCheckpointUrgent && hasCheckpoint && credit > 1 << 20 }

  /// When `writeImages` has something to do.
  var nextImage: UInt64 {
    guard missing.isEmpty else { return 0 }
    return !hasCheckpoint ? .max : creditAt + UInt64(max(0, checkpointSlice - credit) / checkpointRate) * 1000
  }

  mutating func beginCheckpoint(_ images: [JournalQueue.Rewrite], now: UInt64) {
    (rewrites, credit, creditAt) = (images.reversed(), 0, now)
  }

  /// Writes missing images as fast as `budget` permits, and those of a checkpoint at its pace.
  mutating func writeImages(budget: Int, _ results: borrowing Dedup, _ shard: inout Shard) {
    var left = budget
    while left > 0, let part = missing.last {
      guard writeDraft(part, &left, results, &shard) != .hasMore else { return }
      copies[missing.removeLast()].isQueued = false
    }
    guard missing.isEmpty, hasCheckpoint else { return }
    // Only changes add to a debt that makes changes wait.
    if !owesCheckpoint { credit += Int(min(shard.monotonic - creditAt, 10_000_000) / 1000) * checkpointRate }
    (credit, creditAt) = (min(credit, 64 << 20), shard.monotonic)
    left = min(left, max(checkpointSlice, backlog))
    let before = batch.bytes.count
    while left > 0, let rewrite = rewrites.last {
      let part = rewrite.partition - shard.partitions.lowerBound
      let isWanted = copies[part].current?.image == rewrite.image
      switch isWanted ? writeDraft(part, &left, results, &shard) : .saved {
      case .saved: rewrites.removeLast()
      case .hasMore: left = 0
      case .waiting:
        rewrites.insert(rewrites.removeLast(), at: 0)
        (left, credit) = (0, min(credit, 0))
      }
    }
    credit -= batch.bytes.count - before
  }

  private mutating func writeDraft(_ part: Int, _ budget: inout Int, _ results: borrowing Dedup, _ shard: inout Shard)
    -> Progress
  {
    let id = shard.partition(part)
    guard shard.isHolder(of: id) else { return .saved }
    guard limit?.room ?? 1 > 0 else { return .waiting }
    if copies[part].draft?.isValid(id, shard) != true {
      guard admitsImage(of: part, results, shard) else { return .waiting }
      let image = UInt32(truncatingIfNeeded: shard.turn.chance.next())
      // A log that is still being received lacks removals beyond its end, too.
      let origin = max(shard.store.nextOffset(of: id), shard.store.removalsKept(from: id)).previous
      copies[part].draft = ImageStream(image: image, origin: origin)
    }
    let before = batch.bytes.count
    let isDone = copies[part].draft!.advance(id, budget: budget, to: &batch.bytes, &records, results, shard)
    budget -= batch.bytes.count - before + EntryHeader.size
    limit?.room -= batch.bytes.count - before
    if copies[part].draft!.isMarked { copies[part].current = copies[part].draft.take() }
    noteProgress(part, results, &shard)
    return copies[part].draft == nil ? .saved : isDone ? .waiting : .hasMore
  }
}
