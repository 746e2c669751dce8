import Wire

/// What a put made.
package struct PutResult {
  /// The new record, in the log.
  package let record: RecordView
  /// Its epoch and offset. The record has them too, but reading what was just written would wait for the store.
  let epoch: Epoch
  let offset: Offset
  /// Whether the key had a value, not expired, before.
  package let existed: Bool

  /// The token of the write.
  @inline(__always)
  func revision(in partition: PartitionID) -> Revision {
    Revision(partition: partition, epoch: epoch, offset: offset)
  }
}

/// Segments that a write keeps pinned because its arguments lie in them; 0 for none.
struct HeldSegments {
  var a: Segment.ID = 0
  var b: Segment.ID = 0
  var contentType: Segment.ID = 0
  var key: Segment.ID = 0

  @inline(__always) var isEmpty: Bool { a | b | contentType | key == 0 }
}

extension Store {
  /// Gives the key a value: the bytes of `a`, then of `b`. Either may be empty. They, the key and the content type may
  /// lie in this store's log.
  ///
  /// - Parameters:
  ///   - expiry: milliseconds since 1970 from which on the key counts as absent; 0 for never.
  ///   - flags: within `RecordLayout.flagMask`, kept with the record.
  ///   - time: now, in milliseconds since 1970.
  ///   - claim: its priority; by default it depends on how the write changes the size of the data.
  ///   - mayAddData: false to refuse it unless it replaces or adjusts a record.
  package mutating func put(
    _ key: KeyRef, _ a: UnsafeRawBufferPointer,
    _ b: UnsafeRawBufferPointer = UnsafeRawBufferPointer(start: nil, count: 0),
    contentType: RecordContentType = RecordContentType(), expiry: UInt64 = 0, flags: UInt8 = 0, time: UInt64,
    claim: Claim? = nil, mayAddData: Bool = true
  ) throws(StoreError) -> PutResult {
    try put(
      key, a, b, contentType: contentType, expiry: expiry, flags: flags, time: time, hint: nil, claim: claim,
      mayAddData: mayAddData)
  }

  /// The same.
  ///
  /// - Parameters:
  ///   - hint: the slot that the key probably has.
  ///   - valueHash: XXH3 of the value, if it is known.
  @inline(always)
  mutating func put(
    _ key: KeyRef, _ a: UnsafeRawBufferPointer, _ b: UnsafeRawBufferPointer, contentType: RecordContentType,
    expiry: UInt64, flags: UInt8, time: UInt64, hint: UnsafeMutablePointer<Slot>?, valueHash: UInt64? = nil,
    claim: Claim? = nil, mayAddData: Bool = true
  ) throws(StoreError) -> PutResult {
    let p = partition(key.hash)
    var head = nextHead(p, contentType: contentType, expiry: expiry, flags: flags, time: time)
    let room = RecordLayout.padded(head.prefixCount &+ key.mapCount &+ key.keyCount &+ a.count &+ b.count)
    var held = HeldSegments()
    defer { if !held.isEmpty { release(held) } }
    if !isPrepared(p, key, room: room) || (expiry != 0 && p.pointee.heap.isFull) || !mayAddData {
      let claim: Claim =
        if let claim { claim } else { try admit(key, room: room, value: a.count &+ b.count, mayAddData: mayAddData) }
      held = try prepare(
        p, key, room: room, expires: expiry != 0, time: time,
        holding: (a.baseAddress, b.baseAddress, contentType.literal), for: claim)
      head.offset = Offset(p.pointee.nextOffset)
    }
    return try write(head, key, a, b, to: p, hint: hint, valueHash: valueHash)
  }

  /// The same for a value without content type and expiry. Returns nil, and changes nothing, if room has to be made.
  @inline(always)
  mutating func putIfPrepared(
    _ key: KeyRef, _ value: UnsafeRawBufferPointer, time: UInt64, hint: UnsafeMutablePointer<Slot>?, valueHash: UInt64?
  ) throws(StoreError) -> PutResult? {
    let p = partition(key.hash)
    let head = nextHead(p, contentType: RecordContentType(), expiry: 0, flags: 0, time: time)
    let room = RecordLayout.padded(head.prefixCount &+ key.mapCount &+ key.keyCount &+ value.count)
    guard isPrepared(p, key, room: room) else { return nil }
    let none = UnsafeRawBufferPointer(start: nil, count: 0)
    return try write(head, key, value, none, to: p, hint: hint, valueHash: valueHash)
  }

  @inline(always)
  private func nextHead(
    _ p: UnsafeMutablePointer<Partition>, contentType: RecordContentType, expiry: UInt64, flags: UInt8, time: UInt64
  ) -> RecordHead {
    RecordHead(
      kind: .put, flags: flags | writeFlags, epoch: Epoch(p.pointee.epoch), offset: Offset(p.pointee.nextOffset),
      time: time, expiry: expiry, contentType: contentType)
  }

  /// Whether a record of `room` bytes can be written without `admit` and `prepare`.
  @inline(always)
  private func isPrepared(_ p: UnsafeMutablePointer<Partition>, _ key: KeyRef, room: Int) -> Bool {
    remaining(p) >= room && !p.pointee.table.mayBeFull && !checksWrites
      && key.keyCount | key.mapCount &<< 8 <= Int(UInt16.max)
  }

  /// Appends and publishes a record for which the log, the table and the expiry heap have room.
  @inline(always)
  private mutating func write(
    _ head: RecordHead, _ key: KeyRef, _ a: UnsafeRawBufferPointer, _ b: UnsafeRawBufferPointer,
    to p: UnsafeMutablePointer<Partition>, hint: UnsafeMutablePointer<Slot>?, valueHash: UInt64?
  ) throws(StoreError) -> PutResult {
    let prefixCount = head.prefixCount
    let valueStart = prefixCount &+ key.mapCount &+ key.keyCount
    let length = valueStart &+ a.count &+ b.count
    let room = RecordLayout.padded(length)
    let place: KeyTable.Probe
    if let slot = slot(p, key, hint: hint) {
      place = KeyTable.Probe(slot: slot, gap: nil)
    } else {
      place = try locate(p, key)
    }
    let target = p.pointee.cursor!
    head.write(to: target, length: length, mapCount: key.mapCount, keyCount: key.keyCount)
    if key.mapCount > 0 { copyBytes(target + prefixCount, key.map, key.mapCount) }
    copyBytes(target + prefixCount + key.mapCount, key.key, key.keyCount)
    if let bytes = a.baseAddress { copyValue(target + valueStart, bytes, a.count) }
    if let bytes = b.baseAddress { (target + valueStart + a.count).copyMemory(from: bytes, byteCount: b.count) }
    if let valueHash {
      RecordLayout.seal(target, valueStart: valueStart, valueHash: valueHash)
    } else {
      // Of one piece, the source is hashed: reading what was just written would wait for the copy.
      RecordLayout.seal(
        target, valueStart: valueStart, value: b.count == 0 ? a.baseAddress : UnsafeRawPointer(target + valueStart),
        valueCount: a.count &+ b.count)
    }
    p.pointee.cursor = target + room
    let existed = publish(p, place, key, RecordView(target), room: room, expiry: head.expiry, time: head.time)
    return PutResult(record: RecordView(target), epoch: head.epoch, offset: head.offset, existed: existed)
  }

  /// Bytes left in the segment the partition appends to.
  @inline(__always)
  func remaining(_ p: UnsafeMutablePointer<Partition>) -> Int {
    guard let cursor = p.pointee.cursor, let end = p.pointee.end else { return -1 }
    return end - cursor
  }

  /// Makes a record that is in the log its key's one: updates the table, the counts, the dead and the expiry heap.
  /// There is room in the heap. Answers whether the key had an unexpired value.
  @inline(always)
  mutating func publish(
    _ p: UnsafeMutablePointer<Partition>, _ place: KeyTable.Probe, _ key: KeyRef, _ record: RecordView, room: Int,
    expiry: UInt64, time: UInt64
  ) -> Bool {
    let offset = p.pointee.nextOffset
    p.pointee.nextOffset = offset &+ 1
    p.pointee.used &+= room
    liveBytes &+= room
    var existed = false
    var oldExpiry: UInt64 = 0
    if let gap = place.gap {
      insertSlot(p, key, record, at: place.slot, gap: gap)
      if notesChanges { replace(p, nil, by: offset) }
      balance.writtenBytes &+= room
    } else {
      let old = place.slot.pointee
      place.slot.pointee = old & ~TableLayout.positionMask | position(record)
      let oldRecord = self.record(of: old)
      oldExpiry = oldRecord.expiry
      if room != oldRecord.room {
        balance.writtenBytes &+= max(0, room &- oldRecord.room)
        countBytes(room &- oldRecord.room, of: record.map, p)
      }
      existed =
        oldExpiry == 0 || oldExpiry > time || leases.covers(UnsafeRawBufferPointer(start: key.map, count: key.mapCount))
      if ordered.numericCount > 0 { updateIndexes(from: oldRecord, to: record, p) }
      if notesChanges { replace(p, oldRecord, by: offset) } else { kill(p, oldRecord) }
    }
    if hasQuotas { markWritten(place.slot, p) }
    if expiry != 0 { addExpiry(p, expiry, key.hash, isKnown: oldExpiry > time && oldExpiry <= expiry) }
    return existed
  }

  /// Notes that no slot points to a record any more, which is dead by that.
  @inline(__always)
  mutating func kill(_ p: UnsafeMutablePointer<Partition>, _ record: RecordView) {
    if record.hasExpiry { removeExpiry(p) }
    countDead(p, record)
  }

  /// Counts a record as dead, and frees its segment if it was the last one alive there.
  @inline(__always)
  mutating func countDead(_ p: UnsafeMutablePointer<Partition>, _ record: RecordView) {
    countDead(p, segmentOfPage[Int(position(record)) &>> (PageAllocator.pageShift &- 3)], room: record.room)
  }

  /// The same of `room` bytes in a segment.
  @inline(__always)
  mutating func countDead(_ p: UnsafeMutablePointer<Partition>, _ id: Segment.ID, room: Int) {
    let segment = segments + Int(id)
    segment.pointee.dead &+= UInt32(truncatingIfNeeded: room)
    p.pointee.dead &+= room
    liveBytes &-= room
    deadBytes &+= room
    if segment.pointee.dead == segment.pointee.used { freeIfDead(id) }
    if p.pointee.dead &* cleaningFactor > p.pointee.used && p.pointee.dead > toleratedDead
      && !p.pointee.isQueued
    {
      considerCleaning(p)
    }
  }

  // MARK: Removing

  /// Removes the key and leaves a tombstone of this kind in the log. Answers the tombstone's revision, nil when the key
  /// had no value or an expired one. Throws `.full` only if tombstones must be kept (`setTombstoneFloor`) and the
  /// reserve is used up.
  package mutating func remove(_ key: KeyRef, kind: RecordKind = .remove, time: UInt64) throws(StoreError) -> Revision?
  {
    let p = partition(key.hash)
    guard let (slot, record) = search(p, key) else { return nil }
    let expired = hasExpired(record, at: time)
    let revision = try drop(p, slot, record, kind: expired ? .expire : kind, time: time)
    return expired && kind == .remove ? nil : revision
  }

  /// Takes a slot's key away: tombstone, table, dead count. Where memory is so short that not even the reserve has room
  /// for a tombstone, and nobody needs one, its offset is used up without one.
  mutating func drop(
    _ p: UnsafeMutablePointer<Partition>, _ slot: UnsafeMutablePointer<Slot>, _ record: RecordView, kind: RecordKind,
    time: UInt64
  ) throws(StoreError) -> Revision {
    let room = RecordLayout.padded(RecordLayout.headerCount + record.mapCount + record.keyCount)
    let offset = p.pointee.nextOffset
    let isWanted = kind != .evict || notesChanges || p.pointee.tombstoneFloor != .max
    let hasRoom = isWanted && (remaining(p) >= room || openSegment(p, room: room, for: .removal))
    // Other nodes must learn of it; those who watch a lone one get all of the partition instead.
    if !hasRoom && isReplicated && p.pointee.tombstoneFloor <= offset { throw .full }
    deleteSlot(p, slot)
    p.pointee.nextOffset = offset + 1
    if hasRoom { writeTombstone(p, KeyRef(record, hash: 0), kind: kind, at: offset, time: time) }
    if record.mapCount == 1 { noteRemoval(ofSettings: record, at: Offset(offset)) }
    if kind == .expire { expiredTotal += 1 }
    if kind == .evict {
      evictedTotal += 1
      mapCounts.usage(of: record.map)?.pointee.evictions += 1
    }
    if !hasRoom { p.pointee.forgotten = offset }
    if notesChanges { replace(p, record, by: offset) } else { kill(p, record) }
    return Revision(partition: id(p), epoch: Epoch(p.pointee.epoch), offset: Offset(offset))
  }

  /// Leaves a tombstone for a key that has no value, so that the write has a record that replicas acknowledge.
  mutating func removeAbsent(_ key: KeyRef, time: UInt64) throws(StoreError) -> Revision {
    let p: UnsafeMutablePointer<Partition> = partition(key.hash)
    let room: Int = RecordLayout.padded(RecordLayout.headerCount + key.mapCount + key.keyCount)
    guard remaining(p) >= room || openSegment(p, room: room, for: .removal) else { throw .full }
    let offset: UInt64 = p.pointee.nextOffset
    p.pointee.nextOffset = offset + 1
    writeTombstone(p, key, kind: .remove, at: offset, time: time)
    if notesChanges { replace(p, nil, by: offset) }
    return Revision(partition: id(p), epoch: Epoch(p.pointee.epoch), offset: Offset(offset))
  }

  /// - Precondition: the open segment has room for it.
  @inline(__always)
  private mutating func writeTombstone(
    _ p: UnsafeMutablePointer<Partition>, _ key: KeyRef, kind: RecordKind, at offset: UInt64, time: UInt64
  ) {
    let length: Int = RecordLayout.headerCount + key.mapCount + key.keyCount
    let (target, room): (UnsafeMutableRawPointer, Int) = (p.pointee.cursor!, RecordLayout.padded(length))
    RecordHead(kind: kind, flags: writeFlags, epoch: Epoch(p.pointee.epoch), offset: Offset(offset), time: time)
      .write(to: target, length: length, mapCount: key.mapCount, keyCount: key.keyCount)
    (target + RecordLayout.headerCount).copyMemory(from: key.map, byteCount: key.mapCount)
    (target + (length - key.keyCount)).copyMemory(from: key.key, byteCount: key.keyCount)
    RecordLayout.seal(target, valueStart: length, valueHash: xxh3(nil, count: 0, seed: 0))
    p.pointee.cursor = target + room
    p.pointee.used &+= room
    countTombstone(p, p.pointee.open, room: room)
  }

  /// A tombstone is dead from the start: no slot points to it.
  mutating func countTombstone(_ p: UnsafeMutablePointer<Partition>, _ id: Segment.ID, room: Int) {
    segments[Int(id)].dead &+= UInt32(room)
    segments[Int(id)].tombstones &+= UInt32(room)
    p.pointee.dead &+= room
    p.pointee.tombstones &+= room
    deadBytes &+= room
  }
}
