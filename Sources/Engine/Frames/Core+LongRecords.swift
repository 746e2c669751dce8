import Basics
import ServerWire
import Topology
import Wire

/// The front of a long record's mail; its section follows.
struct MailRecord {
  let slot: MemberSlot
  let staged: StagedValue
}

// Records that are too long to be copied: the owner sends the value from its log, where it stays pinned until it is
// sent, and a replica receives it into an extent of its own log, as it does a client's.
extension Core {
  /// Starts to receive the value behind a REPLICATE frame; false if the frame isn't sound. A value that nobody wants,
  /// or for which there is no memory, goes by: the owner hears nothing, and asks again.
  mutating func beginLongRecord(
    _ frame: FrameView, _ connection: UnsafeMutablePointer<Connection>, _ peer: UnsafeMutablePointer<PeerState>
  ) -> Bool {
    guard SectionView(long: frame.payload) != nil else { return false }
    runBatch()
    let copy = UnsafeMutableRawPointer.allocate(byteCount: frame.length, alignment: 16)
    copy.copyMemory(from: frame.base, byteCount: frame.length)
    let section = SectionView(checked: copy + FrameLayout.headCount)
    let record = section.record
    let count = record.length - record.valueStart
    let slot = replicator.slot(of: peer.pointee.node)
    var staged: StagedValue?
    let fits = frames.longRecordBytes == 0 || frames.longRecordBytes + count <= limits.longRecordBytes
    if !fits { shard.metrics.count(.overloaded) }
    let core = shard.core(of: section.partition)
    if fits && slot != nil && (core != index || replicator.isExpected(section, shard)) {
      staged = stageValue(of: section, for: core)
    }
    let long = UnsafeMutablePointer<LongRecord>.allocate(capacity: 1)
    long.initialize(to: LongRecord(frame: copy, slot: slot ?? 0, staged: staged, remaining: count))
    if staged != nil {
      long.pointee.counted = count
      frames.longRecordBytes += count
    }
    peer.pointee.record = long
    if count == 0 { finishLongRecord(connection, peer, long) }
    return true
  }

  /// Reserves memory for the value of a long record of this core or another one; nil if that fails.
  private mutating func stageValue(of section: SectionView, for core: Int) -> StagedValue? {
    let record = section.record
    let count = record.length - record.valueStart
    let key = KeyRef(
      map: record.map.baseAddress!, mapCount: record.mapCount, key: record.key.baseAddress!,
      keyCount: record.keyCount, hash: record.hash)
    do throws(StoreError) {
      // The owner may allow longer values than this node does, and a copy must accept them.
      guard count <= max(limits.value, limits.editedValue, shard.configuration.memoryLimit / 2) else { throw .full }
      return try shard.store.stage(
        key, valueCapacity: count, contentType: record.storedContentType, for: .copy, time: wall)
    } catch {
      shard.metrics.count(.overloaded)
      if core == index {
        replicator.noteFailure(StallReason(error), shard.part(section.partition))
      } else if shard.outboxes[core].count <= limits.mailbox {
        shard.outboxes[core].post(
          .copyFailed, CopyFailure(partition: section.partition.rawValue, reason: StallReason(error)))
      }
      return nil
    }
  }

  /// Takes bytes of the value and returns how many.
  mutating func receiveLongRecord(
    _ connection: UnsafeMutablePointer<Connection>, _ peer: UnsafeMutablePointer<PeerState>,
    _ bytes: UnsafeRawPointer, _ count: Int
  ) -> Int {
    let long = peer.pointee.record!
    let used = min(count, long.pointee.remaining)
    if long.pointee.staged != nil { long.pointee.staged!.take(bytes, used) }
    long.pointee.remaining -= used
    if long.pointee.remaining == 0 { finishLongRecord(connection, peer, long) }
    return used
  }

  private mutating func finishLongRecord(
    _ connection: UnsafeMutablePointer<Connection>, _ peer: UnsafeMutablePointer<PeerState>,
    _ long: UnsafeMutablePointer<LongRecord>
  ) {
    connections.enter(connection, .idle, &shard)
    guard let staged = long.pointee.staged else { return abandonLongRecord(connection, peer) }
    let section = long.pointee.section
    let record = section.record
    let sum = RecordLayout.checksum(record.base, valueStart: record.valueStart, valueHash: staged.valueHash)
    guard sum == record.checksum else { return refuse(connection, .badChecksum) }
    let core = shard.core(of: section.partition)
    // Given up like any other section that can't go there.
    guard core == index || replicator.mayPass(section, to: core, &shard) else {
      return abandonLongRecord(connection, peer)
    }
    long.pointee.staged = nil  // the log's now, or another core's
    if core == index {
      replicator.applyLong(section, staged, from: long.pointee.slot, &shard)
      drainReplicator()
    } else {
      shard.store.lend(staged)
      let size = MemoryLayout<MailRecord>.stride
      let payload = shard.outboxes[core].begin(.replicateLong, size + section.length)
      payload.storeBytes(of: MailRecord(slot: long.pointee.slot, staged: staged), as: MailRecord.self)
      (payload + size).copyMemory(from: section.base, byteCount: section.length)
    }
    abandonLongRecord(connection, peer)
  }

  /// Takes a record that another core received.
  mutating func receiveLongRecord(mail payload: UnsafeRawPointer) {
    let mail = payload.load(as: MailRecord.self)
    guard shard.isReplicated else { return shard.discard(mail.staged) }
    let section = SectionView(checked: payload + MemoryLayout<MailRecord>.stride)
    replicator.applyLong(section, mail.staged, from: mail.slot, &shard)
    drainReplicator()
  }

  /// Gives up a record that isn't whole, or what is left of one that is.
  mutating func abandonLongRecord(
    _ connection: UnsafeMutablePointer<Connection>, _ peer: UnsafeMutablePointer<PeerState>
  ) {
    guard let long = peer.pointee.record else { return }
    peer.pointee.record = nil
    if let staged = long.pointee.staged { connections.discard(staged, of: connection, &shard) }
    frames.longRecordBytes -= long.pointee.counted
    long.pointee.frame.deallocate()
    long.deinitialize(count: 1)
    long.deallocate()
  }
}
