/// The operations of a REQUEST. The numbers are on the wire and never change.
@frozen public enum FrameOperation: UInt8, Sendable, CaseIterable {
  case get = 1
  case put = 2
  case delete = 3
  /// Adds a number to the decimal that is stored. The value is a little-endian 64-bit integer in two's complement, or
  /// empty for 1.
  case increment = 4
  /// Puts the value behind the one that is stored.
  case append = 5
  /// Read, set or remove the part of the value that a JSON Pointer (RFC 6901) names.
  case pointerGet = 6
  case pointerSet = 7
  case pointerRemove = 8
  /// Apply a patch to the stored value: RFC 7396 and RFC 6902.
  case mergePatch = 9
  case jsonPatch = 10
  /// Lists keys of a map. The key of the operation is one byte and then the prefix.
  case list = 11
  /// Lists the lost writes that the core of a partition knows. The key of the operation says where to continue.
  case lost = 12
  /// Appends to an ordered log, which the key names: the value as one message, or each of its lines.
  case appendMessage = 13
  /// Reads a range of a log's messages.
  case readMessages = 14
  /// Changes what a log keeps; without a value, removes the log.
  case setLog = 15
  /// Reads changes of a map, or waits for them. The key is as that of `list`; the value is a `ChangePage`.
  case readChanges = 16
  /// Several operations on keys of one map, all or nothing. The value is these, each as in a REQUEST.
  case batch = 17
  /// Lists keys with their values, or in an order. The key is as that of `list`; the value is `ListingTerms`.
  case listValues = 18
  /// Gives a value another expiry. The revision stays.
  case touch = 19
  /// Reads who the nodes are and which partitions they own, or waits for a change of that: a `RingPage`. The key says
  /// nothing.
  case readRing = 20
  /// Reads a page of all that a partition has, for a snapshot. The key is a mark, and the log behind which to go on.
  case readPartition = 21
  /// Writes messages of a log at the positions that they had. The value is a `LogPiece`.
  case restoreLog = 22
  /// Has a worker serve a request for the key: a job. The type is where others have a JSON Pointer.
  case send = 23
  /// Waits for a job, as a worker. The key is the type.
  case takeJob = 24
  /// Finishes a job. The minimum is its ticket, the value a `JobAnswer`.
  case finishJob = 25
  /// Asks the owner of a partition for a job, or whether it has any, for a node's workers. The key is the type.
  case pullJob = 26
  /// Writes records of a snapshot that belong to one partition. Only nodes send it.
  case restoreRecords = 27
  /// Reports the maps, logs or usage of the core that has a partition. Only nodes send it.
  case summarize = 28
  /// Reads the settings of a map. The key is ignored. From a node, the value is the version to wait for.
  case readMapSettings = 29
  /// Replaces the settings of a map with the JSON object in the value, or since 0.5.0 changes those in `{"patch":{…}}`.
  /// The key is ignored.
  case setMapSettings = 30
  /// Deletes up to 10,000 keys of a map. The key is `/` and their prefix, or `*` for the whole map. The value is the
  /// `next` of the previous result, which is JSON as in HTTP.
  case deleteKeys = 31
  /// Operations on the consumer groups of the log that the key names. The value is lines of `name=value`, and the
  /// result is JSON, both as in HTTP.
  case takeMessages = 32
  /// Acknowledges, retries or extends deliveries, or requeues or discards dead letters.
  case updateMessages = 33
  /// Describes groups, or lists dead letters.
  case readGroups = 34
  /// Creates, changes or deletes a group.
  case setGroup = 35

  /// Whether it is an increment, whose value is a number.
  @inlinable package var isIncrement: Bool { if case .increment = self { true } else { false } }
  /// Whether its record has a value. The records of the other operations are of kind `remove`, without one.
  @inlinable package var hasValue: Bool {
    switch self {
    case .get, .delete, .pointerGet, .pointerRemove, .list, .lost, .readMessages, .readRing, .readPartition, .takeJob,
      .pullJob:
      false
    default: true
    }
  }
  /// Whether it changes anything.
  package var isWrite: Bool {
    switch self {
    case .get, .pointerGet, .list, .lost, .readMessages, .readChanges, .listValues, .readRing, .readPartition, .takeJob,
      .pullJob, .summarize, .readMapSettings, .readGroups:
      false
    default: true
    }
  }
}

extension FrameOperation {
  /// Whether its answer is the point of it.
  @inlinable var wantsReply: Bool {
    switch self {
    case .get, .pointerGet, .list, .lost, .readMessages, .readChanges, .listValues, .readRing, .readPartition, .takeJob,
      .pullJob, .summarize, .readMapSettings, .readGroups, .takeMessages:
      true
    default: false
    }
  }
  /// Whether its key is the name of an ordered log.
  package var concernsLog: Bool {
    switch self {
    case .appendMessage, .readMessages, .setLog, .restoreLog, .takeMessages, .updateMessages, .readGroups, .setGroup:
      true
    default: false
    }
  }
  /// Whether it names a place inside the value, or the type of a request.
  @inlinable package var hasPointer: Bool {
    switch self {
    case .pointerGet, .pointerSet, .pointerRemove, .send: true
    default: false
    }
  }
}

/// Which answer an operation gets.
@frozen public enum AnswerLevel: UInt8, Sendable {
  /// Nothing.
  case none = 0
  /// An ACK later, which covers many operations; a REPLY only if it failed.
  case ack = 1
  /// A REPLY.
  case reply = 2

  // `==` of an enum with raw values is a generic call from another module.
  /// Whether a success is answered by an ACK alone.
  @inlinable package var isAck: Bool { if case .ack = self { true } else { false } }
  /// Whether an outcome of this status is answered by a result.
  @inlinable package func wantsResult(_ status: UInt16) -> Bool {
    switch self {
    case .none: false
    case .ack: status >= 400
    case .reply: true
    }
  }
}

/// An operation in a REQUEST frame: a head of eight bytes, conditions, and a record as in the log.
///
/// ```
///  0  u8   operation
///  1  u8   level of answer
///  2  u16  conditions: a bit for each of those below that is there; all others 0
///  4  u32  length: bytes of the operation without the padding that aligns the next one
///  8       the conditions that are there, in this order:
///          0x01  16 bytes: the revision the key must have (`FrameRevision`)
///          0x02  16 bytes: a revision that the node must have reached
///          0x04  u16 length and bytes of the idempotency key, zeros up to a multiple of 8
///          0x08  the same of a list of entity tags, one of which the key must have (If-Match)
///          0x10  the same of such a list, none of which the key may have (If-None-Match)
///          0x20  the same of a JSON Pointer
///          0x40  8 bytes: write concern, read level and time-out (`FrameConcern`)
///          0x80  16 bytes: where a listing goes on (`FrameListing`)
///         0x100  16 bytes: which messages of a log, or how they are appended (`FrameRange`)
///         0x200  24 bytes: what a counter may come to, and which time to live stays (`FrameBounds`)
///          the record: see `RecordLayout`
/// ```
///
/// Epoch, offset and time of the record are 0, since the owner of the key sets them. An expiry counts from that time,
/// so it is the milliseconds to live. The checksum is 0, because the frame has one, except in front of a long value.
/// The kind is `put` if there is a value, else `remove`.
public enum OperationLayout {
  /// Bytes before the conditions.
  @inlinable package static var headCount: Int { 8 }
  @inlinable package static var revisionCondition: UInt16 { 0x01 }
  @inlinable package static var minimumCondition: UInt16 { 0x02 }
  @inlinable package static var idempotencyCondition: UInt16 { 0x04 }
  @inlinable package static var matchCondition: UInt16 { 0x08 }
  @inlinable package static var noneMatchCondition: UInt16 { 0x10 }
  @inlinable package static var pointerCondition: UInt16 { 0x20 }
  @inlinable package static var concernCondition: UInt16 { 0x40 }
  @inlinable package static var listingCondition: UInt16 { 0x80 }
  @inlinable package static var rangeCondition: UInt16 { 0x100 }
  @inlinable package static var boundsCondition: UInt16 { 0x200 }
  /// The bit behind the last.
  @inlinable static var conditionsEnd: UInt16 { 0x400 }
  /// Two bits above the conditions hold the `KeyRate`.
  @inlinable static var keyRateShift: UInt16 { 14 }
}

/// A revision as frames carry it: 16 bytes, little-endian.
///
/// ```
/// 0  u16  partition
/// 2  u16  0
/// 4  u32  epoch
/// 8  u64  offset
/// ```
///
/// As a condition, all zeros mean that the key has no value (`absent`), and partition 0xFFFF with zeros that it has one
/// (`present`).
public enum FrameRevision {
  /// Bytes of a revision.
  @inlinable package static var count: Int { 16 }
  /// The condition that the key has no value.
  @inlinable package static var absent: Revision {
    Revision(partition: PartitionID(0), epoch: Epoch(0), offset: Offset(0))
  }
  /// The condition that the key has some value.
  @inlinable package static var present: Revision {
    Revision(partition: PartitionID(0xFFFF), epoch: Epoch(0), offset: Offset(0))
  }

  /// Writes its 16 bytes.
  @inlinable @inline(__always)
  package static func write(_ revision: Revision, to target: UnsafeMutableRawPointer) {
    let first = UInt64(revision.partition.rawValue) | UInt64(revision.epoch.rawValue) &<< 32
    target.storeBytes(of: first.littleEndian, as: UInt64.self)
    target.storeBytes(of: revision.offset.rawValue.littleEndian, toByteOffset: 8, as: UInt64.self)
  }

  /// The revision in the 16 bytes at `bytes`.
  package static func read(_ bytes: UnsafeRawPointer) -> Revision {
    let first = UInt64(littleEndian: bytes.loadUnaligned(as: UInt64.self))
    let offset = UInt64(littleEndian: bytes.loadUnaligned(fromByteOffset: 8, as: UInt64.self))
    return Revision(
      partition: PartitionID(UInt16(truncatingIfNeeded: first)), epoch: Epoch(UInt32(truncatingIfNeeded: first &>> 32)),
      offset: Offset(offset))
  }
}

/// Whether a write comes from a client that sends many ordinary idempotency keys.
@frozen public enum KeyRate: UInt8, Sendable { case low, busyHost, busyConnection }

/// An operation in a frame that `FrameView.checkOperations` has checked.
@frozen public struct OperationView {
  /// Where the operation starts.
  public let base: UnsafeRawPointer

  @inlinable @inline(__always)
  package init(_ base: UnsafeRawPointer) { self.base = base }

  /// The number of what it does to its key: see `FrameOperation`.
  @inlinable @inline(always) package var operationByte: UInt8 { base.load(as: UInt8.self) }
  /// What it does to its key.
  @inlinable package var operation: FrameOperation {
    FrameOperation(rawValue: base.load(as: UInt8.self)).unsafelyUnwrapped
  }
  /// What it is answered with.
  @inlinable package var answer: AnswerLevel {
    AnswerLevel(rawValue: base.load(fromByteOffset: 1, as: UInt8.self)).unsafelyUnwrapped
  }
  /// Which conditions are present: see `OperationLayout`.
  @inlinable package var conditions: UInt16 {
    UInt16(littleEndian: base.loadUnaligned(fromByteOffset: 2, as: UInt16.self)) & ~(3 << OperationLayout.keyRateShift)
  }
  /// What the relaying node has measured.
  @inlinable package var keyRate: KeyRate {
    KeyRate(rawValue: base.load(fromByteOffset: 3, as: UInt8.self) >> (OperationLayout.keyRateShift - 8)) ?? .low
  }
  /// Bytes without padding, a long value behind the frame included.
  @inlinable package var length: Int {
    Int(UInt32(littleEndian: base.loadUnaligned(fromByteOffset: 4, as: UInt32.self)))
  }
  /// The record. If a long value follows the frame, only the part before the value is here.
  @inlinable @inline(__always)
  package var record: RecordView {
    let count = conditions == 0 ? 0 : soleIdempotencyKey.map { FrameLayout.padded(2 &+ $0.count) } ?? conditionCount
    return RecordView(base + OperationLayout.headCount + count)
  }

  /// The idempotency key if it is the only condition, as in most writes of the libraries.
  @inlinable @inline(always) package var soleIdempotencyKey: UnsafeRawBufferPointer? {
    guard conditions == OperationLayout.idempotencyCondition else { return nil }
    let text: UnsafeRawPointer = base + OperationLayout.headCount
    return UnsafeRawBufferPointer(
      start: text + 2, count: Int(UInt16(littleEndian: text.loadUnaligned(as: UInt16.self))))
  }

  /// Bytes of the conditions.
  @usableFromInline package var conditionCount: Int {
    start(of: OperationLayout.conditionsEnd) - OperationLayout.headCount
  }

  /// Where the condition of this bit lies, or would lie, in bytes from the operation's start.
  private func start(of wanted: UInt16) -> Int {
    var at = OperationLayout.headCount
    var left = conditions & (wanted &- 1)
    while left != 0 {
      at &+= size(of: left & (0 &- left), at: at)
      left &= left &- 1
    }
    return at
  }

  /// Bytes of the condition of this bit, which lies at `at`.
  private func size(of bit: UInt16, at: Int) -> Int {
    switch bit {
    case OperationLayout.revisionCondition, OperationLayout.minimumCondition: FrameRevision.count
    case OperationLayout.concernCondition: FrameConcern.count
    case OperationLayout.listingCondition: FrameListing.count
    case OperationLayout.rangeCondition: FrameRange.count
    case OperationLayout.boundsCondition: FrameBounds.count
    default: FrameLayout.padded(2 + textCount(at))
    }
  }

  private func textCount(_ at: Int) -> Int {
    Int(UInt16(littleEndian: base.loadUnaligned(fromByteOffset: at, as: UInt16.self)))
  }

  /// The text of a condition; nil when it isn't there.
  private func text(_ bit: UInt16) -> UnsafeRawBufferPointer? {
    guard conditions & bit != 0 else { return nil }
    let at = start(of: bit)
    return UnsafeRawBufferPointer(start: base + at + 2, count: textCount(at))
  }

  /// The revision the key must have.
  package var revision: Revision? {
    guard conditions & OperationLayout.revisionCondition != 0 else { return nil }
    return FrameRevision.read(base + start(of: OperationLayout.revisionCondition))
  }

  /// The revision the node must have reached.
  package var minimum: Revision? {
    guard conditions & OperationLayout.minimumCondition != 0 else { return nil }
    return FrameRevision.read(base + start(of: OperationLayout.minimumCondition))
  }

  /// The idempotency key; empty when there is none.
  package var idempotencyKey: UnsafeRawBufferPointer {
    text(OperationLayout.idempotencyCondition) ?? UnsafeRawBufferPointer(start: nil, count: 0)
  }
  /// Entity tags as in If-Match, If-None-Match; nil when there are none.
  package var match: UnsafeRawBufferPointer? { text(OperationLayout.matchCondition) }
  package var noneMatch: UnsafeRawBufferPointer? { text(OperationLayout.noneMatchCondition) }
  /// The JSON Pointer; nil when there is none.
  package var pointer: UnsafeRawBufferPointer? { text(OperationLayout.pointerCondition) }
  /// Write concern, read level and time-out, as far as they are named.
  package var concern: FrameConcern? {
    guard conditions & OperationLayout.concernCondition != 0 else { return nil }
    return FrameConcern(base + start(of: OperationLayout.concernCondition))
  }
  /// Where a listing goes on.
  package var listing: FrameListing? {
    guard conditions & OperationLayout.listingCondition != 0 else { return nil }
    return FrameListing(base + start(of: OperationLayout.listingCondition))
  }
  /// Which messages, or how they are appended.
  package var range: FrameRange? {
    guard conditions & OperationLayout.rangeCondition != 0 else { return nil }
    return FrameRange(base + start(of: OperationLayout.rangeCondition))
  }
  /// What a counter may come to, and which time to live stays.
  package var bounds: FrameBounds? {
    guard conditions & OperationLayout.boundsCondition != 0 else { return nil }
    return FrameBounds(base + start(of: OperationLayout.boundsCondition))
  }

  /// Whether the operation lies completely within `room` bytes and has only values that a correct sender writes.
  ///
  /// - Parameter isLong: the value lies behind the frame, which ends where it starts.
  @inline(__always)
  fileprivate func isSound(room: Int, isLong: Bool) -> Bool {
    guard room >= OperationLayout.headCount &+ RecordLayout.headerCount else { return false }
    guard let operation = FrameOperation(rawValue: base.load(as: UInt8.self)),
      let answer = AnswerLevel(rawValue: base.load(fromByteOffset: 1, as: UInt8.self)),
      !operation.wantsReply || answer == .reply,
      operation.rawValue <= FrameOperation.append.rawValue || isRareSound(operation)
    else { return false }
    let length = self.length
    guard isLong || length <= room else { return false }
    guard conditions == 0 || soleIdempotencyKey != nil || areConditionsSound(room: room) else { return false }
    let record = self.record
    let start = record.base - base
    guard start &+ RecordLayout.headerCount <= room, length &- start == record.length else { return false }
    return record.isRequest(operation, room: room &- start, isLong: isLong)
  }

  @inline(never)
  private func areConditionsSound(room: Int) -> Bool {
    guard conditions < OperationLayout.conditionsEnd else { return false }
    var at = OperationLayout.headCount
    var left = conditions
    while left != 0 {
      guard at &+ 8 <= room else { return false }
      at &+= size(of: left & (0 &- left), at: at)
      left &= left &- 1
    }
    guard at + RecordLayout.headerCount <= room else { return false }
    if conditions < OperationLayout.concernCondition { return true }
    return (concern?.isSound ?? true) && (listing?.isSound ?? true) && (bounds?.isSound ?? true)
  }

  /// Whether an operation that names a pointer or a listing has it. Reads only the bits of the conditions, because
  /// their bounds are checked later.
  @inline(never)
  private func isRareSound(_ operation: FrameOperation) -> Bool {
    if operation.hasPointer && conditions & OperationLayout.pointerCondition == 0 { return false }
    switch operation {
    case .list, .lost, .readChanges, .listValues, .readPartition, .restoreRecords, .summarize:
      return conditions & OperationLayout.listingCondition != 0
    case .readMessages, .readRing, .takeJob: return conditions & OperationLayout.rangeCondition != 0
    case .pullJob:
      return conditions & OperationLayout.listingCondition != 0 && conditions & OperationLayout.rangeCondition != 0
    case .finishJob: return conditions & OperationLayout.minimumCondition != 0
    default: return true
    }
  }
}

extension RecordView {
  /// Whether this is the record of an operation: complete within `room` bytes, with 0 in the fields that the owner of
  /// the key sets.
  @inline(__always)
  fileprivate func isRequest(_ operation: FrameOperation, room: Int, isLong: Bool) -> Bool {
    guard room >= RecordLayout.headerCount, u64(8) == 0, u64(16) == 0, isLong || checksum == 0 else { return false }
    let bits = kindAndFlags
    let kind = operation.hasValue ? RecordKind.put.rawValue : RecordKind.remove.rawValue
    guard bits & (RecordLayout.kindMask | RecordLayout.flagMask) == kind else { return false }
    if bits & (RecordLayout.hasExpiry | RecordLayout.hasContentType) != 0 {
      guard operation.hasValue, areExtrasSound(room: room) else { return false }
    }
    let start = valueStart
    let length = self.length
    if isLong { return start == room && start <= length && operation.hasValue && operation != .increment }
    guard length <= room, start <= length else { return false }
    switch operation {
    case .increment: return start == length || length &- start == 8
    default: return operation.hasValue || start == length
    }
  }

  @inline(never)
  private func areExtrasSound(room: Int) -> Bool {
    var start = contentTypeStart
    guard start <= room else { return false }
    if hasExpiry && u64(RecordLayout.headerCount) == 0 { return false }
    guard kindAndFlags & RecordLayout.hasContentType != 0 else { return true }
    guard start < room else { return false }
    let code = u8(start)
    start += 1
    if code == RecordLayout.literalContentType {
      guard start < room else { return false }
      let count = Int(u8(start))
      guard count > 0, start + 1 + count <= room else { return false }
      for position in start + 1...start + count where u8(position) < 0x20 || u8(position) > 0x7E { return false }
      return true
    }
    return code > 0 && code <= ContentType.last
  }
}

extension OperationView {
  /// How many operations the value of a `batch` has, each correct as in a REQUEST; nil if it isn't made of such.
  package static func count(in value: UnsafeRawBufferPointer) -> Int? {
    var rest = value
    var count = 0
    while rest.count > 0 {
      let operation = OperationView(rest.baseAddress!)
      guard operation.isSound(room: rest.count, isLong: false) else { return nil }
      let taken = FrameLayout.padded(operation.length)
      guard taken <= rest.count else { return nil }
      rest = UnsafeRawBufferPointer(rebasing: rest[taken...])
      count += 1
    }
    return count
  }
}

extension FrameView {
  /// Whether the payload of this intact REQUEST has exactly `count` correct operations. Afterwards `OperationView` can
  /// read them one after the other, each at the padded end of the one before.
  package func checkOperations() -> Bool {
    var left = count
    guard !isLong || left == 1 else { return false }
    var at = base + FrameLayout.headCount
    var room = length &- FrameLayout.headCount
    while left > 0 {
      let operation = OperationView(at)
      guard operation.isSound(room: room, isLong: isLong) else { return false }
      if isLong { return true }
      let taken = FrameLayout.padded(operation.length)
      guard taken <= room else { return false }
      at += taken
      room &-= taken
      left &-= 1
    }
    return room == 0
  }
}
