/// Keeps a part of the volume free, so that a journal that has filled the rest can shrink again.
///
/// Below the reserve, shards submit only images that are no larger than those they replace. The worker then rewrites
/// the segments without the replaced images.
struct SpaceReserve {
  /// The segments that the current compaction has yet to rewrite.
  private var pending: [JournalSegment] = []
  /// Of the bytes that were unneeded when the last compaction began, those that it has not removed.
  private var leftover: Int = 0
  /// When the segments that could not be rewritten are tried again, unless further images are replaced first.
  private var retryAt: UInt64 = .max

  /// Nanoseconds after which a compaction that has failed is repeated.
  private static var retryDelay: UInt64 { 2_000_000_000 }

  /// The reserve for a journal. Half of it is for new images, and half for the segment that is being rewritten.
  static func bytes(forJournal size: Int) -> Int { min(size / 8, 1 << 30) }

  /// Rewrites one segment if a compaction is under way or worth starting. Returns whether it has tried to.
  mutating func compact(_ files: JournalFiles, mayStart: Bool, now: UInt64) -> Bool {
    if pending.isEmpty {
      guard mayStart else { return false }
      if now >= retryAt { (leftover, retryAt) = (0, .max) }
      leftover = min(leftover, files.unneededBytes)
      // With little space left, waiting for a larger gain would leave too little for a segment.
      let (reserved, free): (Int, Int) = (Self.bytes(forJournal: files.bytes), files.freeBytes ?? .max)
      guard files.unneededBytes - leftover > (free < reserved / 2 ? free / 16 : reserved / 8) else { return false }
      (pending, leftover) = (files.compactableSegments, files.unneededBytes)
    }
    guard let segment: JournalSegment = pending.popLast() else { return false }
    let before: Int = files.bytes
    // Other segments may fit, and make space for this one.
    do { try files.compact(segment) } catch { retryAt = now + Self.retryDelay }
    leftover = max(0, leftover - (before - files.bytes))
    return true
  }

  /// The volume has enough space again.
  mutating func reset() { leftover = 0 }
}

/// What a shard may write while the volume is below its reserve.
package struct SpaceLimit: Sendable {
  /// The bytes of images that it may still submit.
  package var room: Int
  /// Whether the half of the reserve that is meant for compactions is in use.
  package let isCritical: Bool
  private let saved: [CopyIndex.Image?]

  init(free: Int, reserved: Int, _ index: CopyIndex) {
    // Without some room for smaller images, a compaction would have nothing to remove.
    (room, isCritical, saved) = (max(free - reserved / 2, free / 8), free < reserved / 2, index.copies)
  }

  /// Whether a new image of a partition fits, and frees space or at least needs none in the end.
  ///
  /// - Parameter current: the image that the shard is continuing, if any.
  package func admits(imageOf partition: Int, bytes: Int, replacing current: UInt32?) -> Bool {
    guard bytes <= room, let copy: CopyIndex.Image = saved[partition] else { return false }
    return current == nil ? bytes <= copy.bytes + 256 : current == copy.id && bytes + 256 < copy.bytes * 3 / 4
  }
}
