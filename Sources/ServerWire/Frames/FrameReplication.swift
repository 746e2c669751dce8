import Wire

/// The kinds of sections in a REPLICATE frame. The numbers are on the wire and never change.
@frozen public enum SectionKind: UInt8, Sendable, CaseIterable {
  /// Asks where the receiver's log ends. From an owner, or from the candidate of a fence.
  case open = 1
  /// Drop the records behind this place.
  case truncate = 2
  /// Records follow.
  case start = 3
  /// A range of records, without those that cleaning has removed.
  case append = 4
  /// Where the log ends. To an owner or candidate.
  case position = 6
  /// How far the log is held.
  case acknowledge = 7
  /// A later epoch was promised.
  case refuse = 8
  /// The result of a write that had an idempotency key.
  case result = 9
  /// Asks whether the receiver has promised a later epoch than this one.
  case confirm = 10
  /// The answer: it hasn't.
  case confirmed = 11
  /// Drop the copy of a cached value.
  case invalidate = 12
  /// The answer: it is dropped.
  case invalidated = 13
  /// A write that the receiver forwarded is done. It may answer its client as soon as it holds the record.
  case grant = 14
  /// Keys that a replica has read, for the owner's eviction.
  case reads = 15
  /// One record, most of whose value the receiver has already.
  case delta = 16
}

/// The layout of a section, which is about one partition. Little-endian, at multiples of 8 from the frame's start.
///
/// ```
///  0  u16  partition
///  2  u8   kind
///  3  u8   of START: 0x01 it resets, 0x02 it tells which removals are gone; of APPEND: 0x01 nobody waits for its
///          acknowledgement; of ACKNOWLEDGE: 0x01 the sender is short of memory, 0x02 it has none left; else 0
///  4  u32  length: bytes of the section, this head included; a multiple of 8
///  8  u32  epoch
/// 12  u32  stream: chosen by the owner, repeated in the answers
/// 16       by kind:
///          OPEN         nothing
///          TRUNCATE     u32 epoch, u32 0, u64 offset: nothing of a later epoch or beyond the offset
///          START        u64 next offset, then the owner's epochs, 16 bytes each: u32 epoch, u32 0, u64 first offset;
///                       if it tells which removals are gone, u64 0, u64 offset: some up to there may be
///          APPEND       u64 first offset, u64 last offset, u64 committed, then the records, each padded with zeros
///          POSITION     u32 epoch, u32 0, u64 offset of the last record
///          ACKNOWLEDGE  u64 offset
///          REFUSE       u32 epoch that was promised, u32 0
///          CONFIRM, CONFIRMED  u64 round of questions; the stream is 0
///          GRANT        u64 session and u64 id of the request, u64 offset of the write, u16 status, u16 its place in
///                       the request, u32 0; the stream is 0
///          RESULT       u64 offset of the write, u64 fingerprint, u64 time, u16 status, u16 key length, u32 value
///                       length, key and value, padded with zeros
/// ```
///
/// If a long value follows the frame, its only section is an APPEND. It ends with the frame, where the value of its
/// only record starts. Its length is then no multiple of 8.
public enum SectionLayout {
  /// Bytes before what depends on the kind.
  @inlinable package static var headCount: Int { 16 }
  /// Bytes before the records of an APPEND.
  @inlinable package static var appendCount: Int { 40 }
  /// Bytes before the key of a RESULT.
  @inlinable package static var resultCount: Int { 48 }
  /// The most epochs of a START.
  package static var maximumEpochs: Int { 16 }
  /// Bytes of a GRANT.
  package static var grantCount: Int { 48 }
  /// The flag of a START whose receiver begins with an empty log.
  package static var resets: UInt8 { 0x01 }
  /// The flag of a START that ends with the offset up to which removals may be gone from the sender's log.
  package static var tellsRemovals: UInt8 { 0x02 }
  /// The flag of an APPEND for whose acknowledgement nobody waits. It may come with the next frame.
  package static var isUnawaited: UInt8 { 0x01 }
  /// The flags of a RESULT whose value is a record: which one, as `Outcome.Form` has it.
  package static var recordMask: UInt8 { 0x03 }
  /// The flag of an ACKNOWLEDGE whose sender is short of memory.
  package static var isShort: UInt8 { 0x01 }
  /// The flag of an ACKNOWLEDGE whose sender has no memory even for writes that add no data.
  package static var isExhausted: UInt8 { 0x02 }
  /// The flag of a POSITION whose sender had no memory for the next record.
  package static var lacksMemory: UInt8 { 0x01 }

  /// Writes a section's head.
  package static func write(
    _ kind: SectionKind, _ partition: PartitionID, _ epoch: Epoch, stream: UInt32, flags: UInt8 = 0, length: Int,
    to base: UnsafeMutableRawPointer
  ) {
    store(partition.rawValue, at: 0, of: base)
    store(kind.rawValue, at: 2, of: base)
    store(flags, at: 3, of: base)
    store(UInt32(truncatingIfNeeded: length), at: 4, of: base)
    store(epoch.rawValue, at: 8, of: base)
    store(stream, at: 12, of: base)
  }

  /// Writes an APPEND of one record behind a frame's head, without the value, which follows the frame. It covers the
  /// offsets from `first` to that of the record.
  package static func writeLong(
    _ record: RecordView, from first: Offset, _ partition: PartitionID, _ epoch: Epoch, stream: UInt32,
    committed: Offset, to frame: UnsafeMutableRawPointer
  ) {
    let section = frame + FrameLayout.headCount
    write(.append, partition, epoch, stream: stream, length: appendCount + record.valueStart, to: section)
    store(first.rawValue, at: 16, of: section)
    store(record.offset.rawValue, at: 24, of: section)
    store(committed.rawValue, at: 32, of: section)
    (section + appendCount).copyMemory(from: record.base, byteCount: record.valueStart)
  }

  /// Writes an integer.
  @inline(__always)
  package static func store<T: FixedWidthInteger & BitwiseCopyable>(
    _ value: T, at offset: Int, of base: UnsafeMutableRawPointer
  ) {
    base.storeBytes(of: value.littleEndian, toByteOffset: offset, as: T.self)
  }
}

/// A section in memory whose fields are read in place. `SectionCursor` creates these, and has checked them.
@frozen public struct SectionView {
  /// Where it starts.
  public let base: UnsafeRawPointer

  @inlinable init(_ base: UnsafeRawPointer) { self.base = base }

  /// A section that a cursor has checked, where it was copied to.
  @inlinable package init(checked base: UnsafeRawPointer) { self.base = base }

  @inlinable @inline(__always)
  func read<T: FixedWidthInteger & BitwiseCopyable>(_: T.Type, _ offset: Int) -> T {
    T(littleEndian: base.loadUnaligned(fromByteOffset: offset, as: T.self))
  }

  /// What it is about.
  @inlinable package var partition: PartitionID { PartitionID(read(UInt16.self, 0)) }
  /// nil for one that isn't known; a cursor gives none of these.
  @inlinable package var kind: SectionKind { SectionKind(rawValue: read(UInt8.self, 2)).unsafelyUnwrapped }
  /// Whether it is an APPEND, which most are.
  @inlinable package var isAppend: Bool { rawKind == SectionKind.append.rawValue }
  @inlinable package var isAcknowledgement: Bool { rawKind == SectionKind.acknowledge.rawValue }
  @inlinable package var isGrant: Bool { rawKind == SectionKind.grant.rawValue }
  @inlinable package var isResult: Bool { rawKind == SectionKind.result.rawValue }
  /// By kind; see the article.
  @inlinable package var flags: UInt8 { read(UInt8.self, 3) }
  /// Bytes of the section, its head included.
  @inlinable package var length: Int { Int(read(UInt32.self, 4)) }
  /// The epoch under which it was said.
  @inlinable package var epoch: Epoch { Epoch(read(UInt32.self, 8)) }
  /// The stream that it belongs to, as its sender numbers them.
  @inlinable package var stream: UInt32 { read(UInt32.self, 12) }
  @inlinable var rawKind: UInt8 { read(UInt8.self, 2) }

  /// Of TRUNCATE, POSITION and REFUSE: the epoch that it is about.
  @inlinable package var markEpoch: Epoch { Epoch(read(UInt32.self, 16)) }
  /// Of TRUNCATE and POSITION.
  @inlinable package var markOffset: Offset { Offset(read(UInt64.self, 24)) }
  /// Of INVALIDATE: the hash of the key.
  @inlinable package var hash: UInt64 { read(UInt64.self, 24) }
  /// Of CONFIRM, CONFIRMED, INVALIDATE and INVALIDATED: the number of the question.
  @inlinable package var round: UInt64 { read(UInt64.self, 16) }
  /// Of ACKNOWLEDGE, START, APPEND and RESULT: the offset that comes first.
  @inlinable package var offset: Offset { Offset(read(UInt64.self, 16)) }
  /// Of APPEND: the last offset.
  @inlinable package var end: Offset { Offset(read(UInt64.self, 24)) }
  /// Of APPEND: how far a majority holds the log.
  @inlinable package var committed: Offset { Offset(read(UInt64.self, 32)) }
  /// Of START: how many epochs it has.
  package var epochCount: Int { (length - 24) / 16 - (tellsRemovals ? 1 : 0) }
  var tellsRemovals: Bool { flags & SectionLayout.tellsRemovals != 0 }
  /// Of START: up to where removals may be gone from the sender's log; nil if it doesn't tell.
  package var forgotten: Offset? { tellsRemovals ? Offset(read(UInt64.self, length - 8)) : nil }
  /// Of START: one of its epochs and the first offset of that; `index` is below `epochCount`.
  @inlinable package func epoch(_ index: Int) -> (epoch: Epoch, first: Offset) {
    (Epoch(read(UInt32.self, 24 + 16 * index)), Offset(read(UInt64.self, 32 + 16 * index)))
  }
  /// Of RESULT: what makes two requests the same.
  @inlinable package var fingerprint: UInt64 { read(UInt64.self, 24) }
  /// Of RESULT: when it was answered, in milliseconds since 1970.
  @inlinable package var time: UInt64 { read(UInt64.self, 32) }
  /// Of GRANT: the session of the connection that the request came over, as its opener named it, and the request's id.
  @inlinable package var session: UInt64 { read(UInt64.self, 16) }
  @inlinable package var request: UInt64 { read(UInt64.self, 24) }
  /// Of GRANT: the write's place in the request.
  @inlinable package var index: Int { Int(read(UInt16.self, 42)) }
  /// Of GRANT: which record it is.
  @inlinable package var granted: Revision {
    Revision(partition: partition, epoch: epoch, offset: Offset(read(UInt64.self, 32)))
  }
  /// Of RESULT and GRANT: the status that was answered.
  @inlinable package var status: UInt16 { read(UInt16.self, 40) }
  /// Of RESULT: the idempotency key.
  @inlinable package var resultKey: UnsafeRawBufferPointer {
    UnsafeRawBufferPointer(start: base + SectionLayout.resultCount, count: Int(read(UInt16.self, 42)))
  }
  /// Of RESULT: what was answered beside the status.
  @inlinable package var resultValue: UnsafeRawBufferPointer {
    let start = SectionLayout.resultCount + Int(read(UInt16.self, 42))
    return UnsafeRawBufferPointer(start: base + start, count: Int(read(UInt32.self, 44)))
  }
  /// Of APPEND: the records' bytes.
  @inlinable package var payload: UnsafeRawBufferPointer {
    let start = SectionLayout.appendCount
    return UnsafeRawBufferPointer(start: base + start, count: length - start)
  }
  /// Of APPEND: whether it has any.
  @inlinable package var hasRecords: Bool { length > SectionLayout.appendCount }
  /// Of APPEND: the first record, which it must have; in a frame that a long value follows it lacks its value here.
  @inlinable package var record: RecordView { RecordView(base + SectionLayout.appendCount) }

  /// The only section of an intact frame that a long value follows, or nil if it is malformed. The record's own
  /// checksum can be verified when the value is complete.
  package init?(long payload: UnsafeRawBufferPointer) {
    guard let base = payload.baseAddress, payload.count >= SectionLayout.appendCount + RecordLayout.headerCount
    else { return nil }
    self.init(base)
    guard length == payload.count, rawKind == SectionKind.append.rawValue, flags == 0,
      Int(partition.rawValue) < partitionCount, SectionCursor.isRange(self)
    else { return nil }
    let rest = UnsafeRawBufferPointer(rebasing: payload[SectionLayout.appendCount...])
    guard let record = try? RecordView(checkingStart: rest), record.keyCount > 0, record.offset == end,
      record.mayBelong(to: partition)
    else { return nil }
  }
}

/// Goes through the sections of an intact REPLICATE frame. All sections and records are checked first, before any of
/// them is used.
@frozen public struct SectionCursor {
  @usableFromInline var next: UnsafeRawPointer
  @usableFromInline let end: UnsafeRawPointer

  /// - Parameter payload: what lies behind the frame's head, at a multiple of 8.
  package init(_ payload: UnsafeRawBufferPointer) throws(CloseReason) {
    guard let base = payload.baseAddress, payload.count > 0 else { throw .malformed }
    next = base
    end = base + payload.count
    var at = base
    while at < end {
      guard end - at >= SectionLayout.headCount else { throw .malformed }
      let section = SectionView(at)
      guard section.length >= SectionLayout.headCount, section.length & 7 == 0, section.length <= end - at,
        Int(section.partition.rawValue) < partitionCount
      else { throw .malformed }
      // With a constant kind, the checks of the frequent sections are inlined without a switch.
      let isSound =
        if section.isAppend {
          Self.isSound(section, .append)
        } else if section.isAcknowledgement {
          Self.isSound(section, .acknowledge)
        } else if section.isResult {
          Self.isSound(section, .result)
        } else {
          SectionKind(rawValue: section.rawKind).map { Self.isSound(section, $0) } ?? false
        }
      guard isSound else { throw .malformed }
      at += section.length
    }
  }

  /// The next section; nil behind the last.
  @inlinable package mutating func take() -> SectionView? {
    guard next < end else { return nil }
    let section = SectionView(next)
    next += section.length
    return section
  }

  /// The next section, if it is an APPEND to this partition.
  @inlinable package mutating func takeAppend(to partition: PartitionID) -> SectionView? {
    next < end && SectionView(next).isAppend && SectionView(next).partition == partition ? take() : nil
  }

  @inline(always)
  private static func isSound(_ section: SectionView, _ kind: SectionKind) -> Bool {
    let length = section.length
    guard section.flags & ~flags(of: kind) == 0 else { return false }
    switch kind {
    case .open: return length == 16
    case .reads: return length > 16
    case .delta: return DeltaSection(section).isSound && isRange(section)
    case .truncate, .position: return length == 32
    case .invalidate: return length == 32 && PartitionID(hash: section.hash) == section.partition
    case .acknowledge, .refuse, .confirm, .confirmed, .invalidated: return length == 24
    case .start:
      return length >= 24 && length % 16 == 8 && 0...SectionLayout.maximumEpochs ~= section.epochCount
        && section.offset.rawValue > 0
    case .grant: return length == SectionLayout.grantCount && 200..<300 ~= section.status
    case .append: return length >= SectionLayout.appendCount && isRange(section) && areSound(section)
    case .result:
      guard length >= SectionLayout.resultCount else { return false }
      let used = SectionLayout.resultCount + section.resultKey.count + section.resultValue.count
      return FrameLayout.padded(used) == length
    }
  }

  /// The flags that a section of this kind may have.
  @inline(always)
  private static func flags(of kind: SectionKind) -> UInt8 {
    switch kind {
    case .start: SectionLayout.resets | SectionLayout.tellsRemovals
    case .append: SectionLayout.isUnawaited
    case .delta: SectionLayout.isUnawaited | DeltaSection.relayedFlag
    case .acknowledge: SectionLayout.isShort | SectionLayout.isExhausted
    case .position: SectionLayout.lacksMemory
    case .result: SectionLayout.recordMask
    default: 0
    }
  }

  /// A range that ends before it begins is empty. It only says how far a majority holds the log.
  fileprivate static func isRange(_ section: SectionView) -> Bool {
    section.offset.rawValue > 0 && section.end.rawValue < 1 << 48 && section.end.rawValue + 1 >= section.offset.rawValue
  }

  /// Whether the records of an APPEND are whole, and in order within its range.
  ///
  /// The frame's checksum has covered their bytes in transit. A committed record may also have spent a long time in the
  /// sender's memory, so its own checksum is verified too.
  @inline(__always)
  private static func areSound(_ section: SectionView) -> Bool {
    var (start, least) = (section.record.base, section.offset)
    let end = section.base + section.length
    while start < end {
      guard let record = RecordView(checkingPadded: .init(start: start, count: end - start)) else { return false }
      guard record.offset >= least, record.offset <= section.end, record.keyCount > 0,
        record.mayBelong(to: section.partition), record.offset > section.committed || record.isIntact
      else { return false }
      (start, least) = (start + record.room, Offset(record.offset.rawValue &+ 1))
    }
    return true
  }
}
