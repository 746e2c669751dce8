import Wire

/// Writes sections into a buffer of its own, one frame's payload.
package struct SectionWriter: ~Copyable {
  /// The buffer; the first `FrameLayout.headCount` bytes are left free for the frame's head.
  package private(set) var base: UnsafeMutableRawPointer
  package let capacity: Int
  /// Bytes so far, the head's included.
  package private(set) var count = FrameLayout.headCount
  package private(set) var sections = 0
  /// Where the last section starts, if it is an APPEND that may grow.
  private var open = 0

  /// A buffer for frames of at most `capacity` bytes, a multiple of 8.
  package init(capacity: Int) {
    precondition(capacity & 7 == 0 && capacity > 1024)
    self.capacity = capacity
    base = .allocate(byteCount: capacity, alignment: 64)
  }

  deinit { base.deallocate() }

  /// Nothing was written.
  package var isEmpty: Bool { sections == 0 }
  /// Bytes left.
  package var room: Int { capacity &- count }

  /// Begins anew in another buffer of the same capacity; the caller frees the one that it was until now.
  package mutating func move(to buffer: UnsafeMutableRawPointer) {
    base = buffer
    removeAll()
  }

  /// Begins anew.
  package mutating func removeAll() {
    count = FrameLayout.headCount
    sections = 0
    open = 0
  }

  @inline(__always)
  mutating func begin(
    _ kind: SectionKind, _ partition: PartitionID, _ epoch: Epoch, _ stream: UInt32, flags: UInt8 = 0, length: Int
  ) -> UnsafeMutableRawPointer {
    precondition(length <= room, "a section of \(length) bytes in \(room)")
    let section = base + count
    SectionLayout.write(kind, partition, epoch, stream: stream, flags: flags, length: length, to: section)
    count &+= length
    sections &+= 1
    open = 0
    return section
  }

  /// An OPEN.
  package mutating func open(_ partition: PartitionID, _ epoch: Epoch, stream: UInt32) {
    _ = begin(.open, partition, epoch, stream, length: 16)
  }

  /// A TRUNCATE or a POSITION.
  package mutating func mark(
    _ kind: SectionKind, _ partition: PartitionID, _ epoch: Epoch, stream: UInt32, at other: Epoch, _ offset: Offset,
    flags: UInt8 = 0
  ) {
    let section = begin(kind, partition, epoch, stream, flags: flags, length: 32)
    SectionLayout.store(UInt64(other.rawValue), at: 16, of: section)
    SectionLayout.store(offset.rawValue, at: 24, of: section)
  }

  /// A START; `forgotten` is the offset up to which removals may be gone, where receivers understand that.
  package mutating func start(
    _ partition: PartitionID, _ epoch: Epoch, stream: UInt32, resets: Bool, next: Offset,
    epochs: [(epoch: Epoch, first: Offset)], forgotten: Offset? = nil
  ) {
    let flags = (resets ? SectionLayout.resets : 0) | (forgotten == nil ? 0 : SectionLayout.tellsRemovals)
    let length = 24 + 16 * (epochs.count + (forgotten == nil ? 0 : 1))
    let section = begin(.start, partition, epoch, stream, flags: flags, length: length)
    if let forgotten {
      SectionLayout.store(0 as UInt64, at: length - 16, of: section)
      SectionLayout.store(forgotten.rawValue, at: length - 8, of: section)
    }
    SectionLayout.store(next.rawValue, at: 16, of: section)
    for (index, entry) in epochs.enumerated() {
      SectionLayout.store(UInt64(entry.epoch.rawValue), at: 24 + 16 * index, of: section)
      SectionLayout.store(entry.first.rawValue, at: 32 + 16 * index, of: section)
    }
  }

  /// An ACKNOWLEDGE.
  package mutating func acknowledge(
    _ partition: PartitionID, _ epoch: Epoch, stream: UInt32, _ offset: Offset, isShort: Bool = false,
    isExhausted: Bool = false
  ) {
    let flags = (isShort ? SectionLayout.isShort : 0) | (isExhausted ? SectionLayout.isExhausted : 0)
    let section = begin(.acknowledge, partition, epoch, stream, flags: flags, length: 24)
    SectionLayout.store(offset.rawValue, at: 16, of: section)
  }

  /// An INVALIDATE.
  package mutating func invalidate(_ partition: PartitionID, _ epoch: Epoch, number: UInt64, hash: UInt64) {
    let section = begin(.invalidate, partition, epoch, 0, length: 32)
    SectionLayout.store(number, at: 16, of: section)
    SectionLayout.store(hash, at: 24, of: section)
  }

  /// A CONFIRM, a CONFIRMED or an INVALIDATED.
  package mutating func round(_ kind: SectionKind, _ partition: PartitionID, _ epoch: Epoch, _ round: UInt64) {
    SectionLayout.store(round, at: 16, of: begin(kind, partition, epoch, 0, length: 24))
  }

  /// A GRANT.
  package mutating func grant(_ revision: Revision, session: UInt64, request: UInt64, index: Int, status: UInt16) {
    let section = begin(.grant, revision.partition, revision.epoch, 0, length: SectionLayout.grantCount)
    SectionLayout.store(session, at: 16, of: section)
    SectionLayout.store(request, at: 24, of: section)
    SectionLayout.store(revision.offset.rawValue, at: 32, of: section)
    SectionLayout.store(UInt64(status) | UInt64(index) << 16, at: 40, of: section)
  }

  /// A REFUSE.
  package mutating func refuse(_ partition: PartitionID, _ epoch: Epoch, stream: UInt32, promised: Epoch) {
    SectionLayout.store(UInt64(promised.rawValue), at: 16, of: begin(.refuse, partition, epoch, stream, length: 24))
  }

  /// Adds a record, which covers the offsets from `first` to its own. It goes into the current APPEND or into a new
  /// one. The caller has made sure that there is room for a head and the record.
  package mutating func append(
    _ record: RecordView, from first: Offset, _ partition: PartitionID, _ epoch: Epoch, stream: UInt32,
    committed: Offset, isAwaited: Bool = true
  ) {
    let room = record.room
    let section = extend(from: first, to: record.offset, by: room, partition, epoch, stream, committed, isAwaited)
    section.copyMemory(from: record.base, byteCount: record.length)
    if room > record.length {
      (section + record.length).initializeMemory(as: UInt8.self, repeating: 0, count: room - record.length)
    }
  }

  /// The same for whole records that lie one after the other, as in a log, and cover the offsets up to `end`.
  @inline(__always)
  package mutating func append(
    records: UnsafeRawBufferPointer, from first: Offset, to end: Offset, _ partition: PartitionID, _ epoch: Epoch,
    stream: UInt32, committed: Offset, isAwaited: Bool
  ) {
    guard let source = records.baseAddress else { preconditionFailure("there are no records") }
    let target = extend(from: first, to: end, by: records.count, partition, epoch, stream, committed, isAwaited)
    target.copyMemory(from: source, byteCount: records.count)
    var start = 0
    while start < records.count {
      let record = RecordView(source + start)
      start &+= record.room
      // A log's padding is uninitialized.
      let last = UInt64(littleEndian: word(source, start &- 8))
      let padding = UInt64(truncatingIfNeeded: record.room &- record.length)
      SectionLayout.store(last & (.max &>> (8 &* padding)), at: start &- 8, of: target)
    }
  }

  /// Extends the range of the current APPEND to `end`, or starts a new one without records.
  package mutating func cover(
    from first: Offset, to end: Offset, _ partition: PartitionID, _ epoch: Epoch, stream: UInt32, committed: Offset,
    isAwaited: Bool = true
  ) {
    _ = extend(from: first, to: end, by: 0, partition, epoch, stream, committed, isAwaited)
  }

  @inline(__always)
  private mutating func extend(
    from first: Offset, to end: Offset, by room: Int, _ partition: PartitionID, _ epoch: Epoch, _ stream: UInt32,
    _ committed: Offset, _ isAwaited: Bool
  ) -> UnsafeMutableRawPointer {
    if open > 0 {
      let last = SectionView(base + open)
      if last.partition == partition, last.epoch == epoch, last.stream == stream,
        last.end.rawValue + 1 == first.rawValue
      {
        precondition(room <= self.room)
        SectionLayout.store(UInt32(last.length + room), at: 4, of: base + open)
        SectionLayout.store(end.rawValue, at: 24, of: base + open)
        SectionLayout.store(committed.rawValue, at: 32, of: base + open)
        if isAwaited { SectionLayout.store(UInt8(0), at: 3, of: base + open) }
        count += room
        return base + count - room
      }
    }
    let start = count
    let flags = isAwaited ? 0 : SectionLayout.isUnawaited
    let section = begin(.append, partition, epoch, stream, flags: flags, length: SectionLayout.appendCount + room)
    open = start
    SectionLayout.store(first.rawValue, at: 16, of: section)
    SectionLayout.store(end.rawValue, at: 24, of: section)
    SectionLayout.store(committed.rawValue, at: 32, of: section)
    return section + SectionLayout.appendCount
  }

  /// A RESULT.
  @inline(always)
  package mutating func result(
    _ partition: PartitionID, _ epoch: Epoch, stream: UInt32, offset: Offset, fingerprint: UInt64, time: UInt64,
    status: UInt16, record: UInt8 = 0, key: UnsafeRawBufferPointer, value: UnsafeRawBufferPointer
  ) {
    let length = FrameLayout.padded(SectionLayout.resultCount &+ key.count &+ value.count)
    let section = begin(.result, partition, epoch, stream, flags: record, length: length)
    SectionLayout.store(0 as UInt64, at: length &- 8, of: section)
    SectionLayout.store(offset.rawValue, at: 16, of: section)
    SectionLayout.store(fingerprint, at: 24, of: section)
    SectionLayout.store(time, at: 32, of: section)
    SectionLayout.store(status, at: 40, of: section)
    SectionLayout.store(UInt16(key.count), at: 42, of: section)
    SectionLayout.store(UInt32(value.count), at: 44, of: section)
    let bytes = section + SectionLayout.resultCount
    if let start = key.baseAddress { copyValue(bytes, start, key.count) }
    if let start = value.baseAddress { (bytes + key.count).copyMemory(from: start, byteCount: value.count) }
  }
}
