/// `RemovedSegments` that a core needs back. Their readers may be connected to any core.
struct ReclaimedSegments {
  private let core: Int
  private let ids: Set<Segment.ID>

  /// The most segments in one message, which has the sender, their count and their ids as 32-bit numbers.
  private static var batchCount: Int { 4096 }

  /// Chooses segments of this core, and notifies the other cores. Returns nil if none have to be freed.
  @inline(never)
  init?(_ shard: inout Shard) {
    let excess: Int = shard.store.removedExcess
    (core, ids) = (shard.index, shard.store.removed.reclaim(excess: excess, now: shard.monotonicMilliseconds))
    guard !ids.isEmpty else { return nil }
    let all: [UInt32] = Array(ids)
    for start in stride(from: 0, to: all.count, by: Self.batchCount) {
      let batch: ArraySlice<UInt32> = all[start...].prefix(Self.batchCount)
      let words: [UInt32] = [UInt32(core), UInt32(batch.count)] + batch
      for other in shard.outboxes.indices where other != core {
        shard.outboxes[other].begin(.reclaim, 4 * words.count).copyMemory(from: words, byteCount: 4 * words.count)
      }
    }
  }

  init(mail payload: UnsafeRawPointer) {
    let words: UnsafePointer<UInt32> = payload.assumingMemoryBound(to: UInt32.self)
    (core, ids) = (Int(words[0]), Set(UnsafeBufferPointer(start: words + 2, count: Int(words[1]))))
  }

  /// Whether a client has not taken a response that is sent from one of the segments.
  func isHeld(by connection: UnsafeMutablePointer<Connection>) -> Bool {
    guard connection.pointee.state == .open, connection.pointee.peer?.pointee.isOfNode != true,
      let sending: UnsafeMutablePointer<Chunk> = connection.pointee.output.inFlight
    else { return false }
    guard !contains(sending.pointee.pin) else { return true }
    guard let next: UnsafeMutablePointer<Chunk> = connection.pointee.output.first else { return false }
    return sequence(first: next) { $0.pointee.next }.contains { contains($0.pointee.pin) }
  }

  private func contains(_ pin: Pin) -> Bool {
    pin.kind == .segment && Int(pin.core) == core && ids.contains(pin.segment)
  }
}
