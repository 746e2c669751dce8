/// The properties and conditions of an operation, beside its key and value.
package struct OperationTerms {
  /// The media type of the value.
  package var contentType = RecordContentType()
  /// Milliseconds that the value lives from when it is stored; 0 for as long as its map says.
  package var timeToLive: UInt64 = 0
  /// The revision the key must have; see `FrameRevision`.
  package var revision: Revision?
  /// A revision that the node must have reached.
  package var minimum: Revision?
  /// At most `maximumText` bytes; empty for none.
  package var idempotencyKey = UnsafeRawBufferPointer(start: nil, count: 0)
  /// Only between nodes, from feature level 4 on.
  package var keyRate: KeyRate = .low

  /// Bytes of a text, whose length has 16 bits.
  package static let maximumText = 65_535
  /// Entity tags as in If-Match, If-None-Match, and a JSON Pointer: at most `maximumText` bytes each; nil for none.
  package var match: UnsafeRawBufferPointer?
  package var noneMatch: UnsafeRawBufferPointer?
  package var pointer: UnsafeRawBufferPointer?
  /// Write concern, read level and time-out; nil for what the node has by itself.
  package var concern: FrameConcern?
  /// Where a listing goes on.
  package var listing: FrameListing?
  /// Which messages of a log, or how they are appended.
  package var range: FrameRange?
  /// What a counter may come to, and which time to live stays.
  package var bounds: FrameBounds?

  package init() {}

  private var idempotencyText: UnsafeRawBufferPointer? { idempotencyKey.isEmpty ? nil : idempotencyKey }

  var conditions: UInt16 {
    (revision == nil ? 0 : OperationLayout.revisionCondition)
      | (minimum == nil ? 0 : OperationLayout.minimumCondition)
      | (idempotencyKey.isEmpty ? 0 : OperationLayout.idempotencyCondition)
      | (match == nil ? 0 : OperationLayout.matchCondition)
      | (noneMatch == nil ? 0 : OperationLayout.noneMatchCondition)
      | (pointer == nil ? 0 : OperationLayout.pointerCondition)
      | (concern == nil ? 0 : OperationLayout.concernCondition)
      | (listing == nil ? 0 : OperationLayout.listingCondition)
      | (range == nil ? 0 : OperationLayout.rangeCondition)
      | (bounds == nil ? 0 : OperationLayout.boundsCondition)
  }

  var conditionCount: Int {
    (revision == nil ? 0 : FrameRevision.count) + (minimum == nil ? 0 : FrameRevision.count)
      + OperationTerms.count(idempotencyText) + OperationTerms.count(match) + OperationTerms.count(noneMatch)
      + OperationTerms.count(pointer) + (concern == nil ? 0 : FrameConcern.count)
      + (listing == nil ? 0 : FrameListing.count) + (range == nil ? 0 : FrameRange.count)
      + (bounds == nil ? 0 : FrameBounds.count)
  }

  private static func count(_ text: UnsafeRawBufferPointer?) -> Int {
    text.map { FrameLayout.padded(2 + $0.count) } ?? 0
  }

  func write(to target: UnsafeMutableRawPointer) {
    var at = target
    // One by one, since a list of them would have to be allocated.
    OperationTerms.write(revision, to: &at)
    OperationTerms.write(minimum, to: &at)
    OperationTerms.write(idempotencyText, to: &at)
    OperationTerms.write(match, to: &at)
    OperationTerms.write(noneMatch, to: &at)
    OperationTerms.write(pointer, to: &at)
    if let concern {
      concern.write(to: at)
      at += FrameConcern.count
    }
    if let listing {
      listing.write(to: at)
      at += FrameListing.count
    }
    if let range {
      range.write(to: at)
      at += FrameRange.count
    }
    bounds?.write(to: at)
  }

  private static func write(_ revision: Revision?, to at: inout UnsafeMutableRawPointer) {
    guard let revision else { return }
    FrameRevision.write(revision, to: at)
    at += FrameRevision.count
  }

  private static func write(_ text: UnsafeRawBufferPointer?, to at: inout UnsafeMutableRawPointer) {
    guard let text else { return }
    let count = OperationTerms.count(text)
    at.storeBytes(of: 0, toByteOffset: count - 8, as: UInt64.self)
    at.storeBytes(of: UInt16(text.count).littleEndian, as: UInt16.self)
    if let start = text.baseAddress { (at + 2).copyMemory(from: start, byteCount: text.count) }
    at += count
  }
}

/// Writes one REQUEST frame into memory of the caller.
///
/// ```
/// var request = RequestWriter(base, capacity: count)
/// while request.append(.put, .ack, key: key, value: value) { … }
/// let bytes = request.seal(id: next, binding)
/// ```
public struct RequestWriter: ~Copyable {
  private let base: UnsafeMutableRawPointer
  private let capacity: Int
  private var end = FrameLayout.headCount
  /// Operations so far.
  package private(set) var count = 0

  /// Starts a frame in `capacity` bytes at `base`, which stays the caller's.
  package init(_ base: UnsafeMutableRawPointer, capacity: Int) {
    self.base = base
    self.capacity = capacity
  }

  /// Bytes that an operation takes in a frame, without conditions, expiry and content type.
  package static func room(map: Int = 0, key: Int, value: Int = 0) -> Int {
    FrameLayout.padded(OperationLayout.headCount + RecordLayout.headerCount + map + key + value)
  }

  /// Appends an operation. Returns false and changes nothing if it doesn't fit any more.
  ///
  /// - Parameters:
  ///   - map: the map's name, at most 255 bytes; empty for the map "default".
  ///   - key: at most 65535 bytes.
  ///   - value: of `put` and `append`; of `increment` eight bytes or none. Empty for the others.
  package mutating func append(
    _ operation: FrameOperation, _ answer: AnswerLevel, map: UnsafeRawBufferPointer, key: UnsafeRawBufferPointer,
    value: UnsafeRawBufferPointer, terms: OperationTerms = OperationTerms()
  ) -> Bool {
    let room = RequestWriter.room(operation, map: map, key: key, value: value.count, terms: terms)
    guard end + room <= capacity, count < Int(UInt16.max) else { return false }
    RequestWriter.write(operation, answer, map: map, key: key, value: value, terms: terms, to: base + end)
    end += room
    count += 1
    return true
  }

  /// Bytes that an operation takes in a frame, padding included.
  package static func room(
    _ operation: FrameOperation, map: UnsafeRawBufferPointer, key: UnsafeRawBufferPointer, value: Int,
    terms: OperationTerms
  ) -> Int {
    FrameLayout.padded(
      OperationLayout.headCount + terms.conditionCount + head(operation, terms).prefixCount + map.count + key.count
        + value)
  }

  /// Writes an operation with its padding: as many bytes as `room` says.
  package static func write(
    _ operation: FrameOperation, _ answer: AnswerLevel, map: UnsafeRawBufferPointer, key: UnsafeRawBufferPointer,
    value: UnsafeRawBufferPointer, terms: OperationTerms, to at: UnsafeMutableRawPointer
  ) {
    let head = head(operation, terms)
    let start = OperationLayout.headCount + terms.conditionCount
    let valueStart = start + head.prefixCount + map.count + key.count
    let length = valueStart + value.count
    at.storeBytes(of: 0, toByteOffset: FrameLayout.padded(length) - 8, as: UInt64.self)
    write(operation, answer, head, map, key, terms, length: length, to: at)
    if let bytes = value.baseAddress { (at + valueStart).copyMemory(from: bytes, byteCount: value.count) }
  }

  /// Writes an operation whose value follows its frame, up to where the value starts. Returns how many bytes that are:
  /// at most `longCount`, without a frame's head.
  ///
  /// - Parameters:
  ///   - value: bytes of the value.
  ///   - hash: the XXH3-64 (seed 0) of the value.
  package static func writeLong(
    _ operation: FrameOperation, _ answer: AnswerLevel, map: UnsafeRawBufferPointer, key: UnsafeRawBufferPointer,
    value: Int, hash: UInt64, terms: OperationTerms, to at: UnsafeMutableRawPointer
  ) -> Int {
    let head = head(operation, terms)
    let start = OperationLayout.headCount + terms.conditionCount
    let valueStart = start + head.prefixCount + map.count + key.count
    write(operation, answer, head, map, key, terms, length: valueStart + value, to: at)
    RecordLayout.seal(at + start, valueStart: valueStart - start, valueHash: hash)
    return valueStart
  }

  /// The same for a key of the map "default" without any terms: what most operations are.
  package mutating func append(
    _ operation: FrameOperation, _ answer: AnswerLevel, key: UnsafeRawBufferPointer,
    value: UnsafeRawBufferPointer = UnsafeRawBufferPointer(start: nil, count: 0)
  ) -> Bool {
    let head = RequestWriter.head(operation, timeToLive: 0, contentType: RecordContentType())
    let room = RequestWriter.room(head, map: 0, key: key.count, value: value.count)
    guard end &+ room <= capacity, count < Int(UInt16.max) else { return false }
    let map = UnsafeRawBufferPointer(start: nil, count: 0)
    RequestWriter.write(operation, answer, head, map: map, key: key, value: value, to: base + end)
    end &+= room
    count &+= 1
    return true
  }

  /// The head of an operation's record.
  @inlinable @inline(__always)
  package static func head(_ operation: FrameOperation, timeToLive: UInt64, contentType: RecordContentType)
    -> RecordHead
  {
    RecordHead(
      kind: operation.hasValue ? .put : .remove, epoch: Epoch(0), offset: Offset(0), time: 0, expiry: timeToLive,
      contentType: contentType)
  }

  /// Bytes that an operation without conditions takes in a frame, padding included.
  @inlinable @inline(__always)
  package static func room(_ head: RecordHead, map: Int, key: Int, value: Int) -> Int {
    FrameLayout.padded(OperationLayout.headCount &+ head.prefixCount &+ map &+ key &+ value)
  }

  /// Writes an operation without conditions, with its padding.
  @inlinable @inline(__always)
  package static func write(
    _ operation: FrameOperation, _ answer: AnswerLevel, _ head: RecordHead, map: UnsafeRawBufferPointer,
    key: UnsafeRawBufferPointer, value: UnsafeRawBufferPointer, to at: UnsafeMutableRawPointer
  ) {
    let (record, names) = (at + OperationLayout.headCount, at + (OperationLayout.headCount &+ head.prefixCount))
    let length = names - at &+ map.count &+ key.count &+ value.count
    at.storeBytes(of: 0, toByteOffset: FrameLayout.padded(length) &- 8, as: UInt64.self)
    writeHead(operation, answer, conditions: 0, length: length, to: at)
    head.write(to: record, length: length &- OperationLayout.headCount, mapCount: map.count, keyCount: key.count)
    record.storeBytes(of: 0, toByteOffset: 4, as: UInt32.self)
    if let bytes = map.baseAddress { copyBytes(names, bytes, map.count) }
    if let bytes = key.baseAddress { copyBytes(names + map.count, bytes, key.count) }
    if let bytes = value.baseAddress { copyValue(names + map.count + key.count, bytes, value.count) }
  }

  /// Bytes that an idempotency key adds to an operation.
  @inlinable @inline(always)
  package static func room(idempotencyKey count: Int) -> Int { count == 0 ? 0 : FrameLayout.padded(2 &+ count) }

  /// Adds an idempotency key to the operation without conditions that starts `room(idempotencyKey:)` bytes after `at`.
  @inlinable @inline(always)
  package static func prepend(idempotencyKey key: UnsafeRawBufferPointer, _ rate: KeyRate, at: UnsafeMutableRawPointer)
  {
    let added: Int = room(idempotencyKey: key.count)
    let plain: OperationView = OperationView(at + added)
    let conditions: UInt16 =
      OperationLayout.idempotencyCondition | UInt16(rate.rawValue) << OperationLayout.keyRateShift
    writeHead(plain.operation, plain.answer, conditions: conditions, length: plain.length &+ added, to: at)
    // The key and its padding replace the previous head.
    at.storeBytes(of: 0, toByteOffset: added, as: UInt64.self)
    at.storeBytes(of: UInt16(key.count).littleEndian, toByteOffset: OperationLayout.headCount, as: UInt16.self)
    copyValue(at + OperationLayout.headCount + 2, key.baseAddress!, key.count)
  }

  /// Completes the frame and returns its bytes.
  package consuming func seal(id: UInt64, _ binding: FrameBinding) -> Int {
    FrameLayout.seal(base, length: end, .request, count: count, id: id, binding)
    return end
  }

  /// Writes the frame of a put whose value follows it. The value is only hashed. Returns the bytes of the frame, at
  /// most `longCount(…)`. Send the value right behind them, with nothing after it.
  package static func long(
    _ base: UnsafeMutableRawPointer, _ answer: AnswerLevel, map: UnsafeRawBufferPointer, key: UnsafeRawBufferPointer,
    value: UnsafeRawBufferPointer, terms: OperationTerms = OperationTerms(), id: UInt64, _ binding: FrameBinding
  ) -> Int {
    let hash = xxh3(value.baseAddress, count: value.count, seed: 0)
    let valueStart = writeLong(
      .put, answer, map: map, key: key, value: value.count, hash: hash, terms: terms, to: base + FrameLayout.headCount)
    let length = FrameLayout.headCount + valueStart
    FrameLayout.seal(base, length: length, .request, isLong: true, count: 1, id: id, binding)
    return length
  }

  /// The most bytes of the frame in front of a long value.
  package static func longCount(map: Int, key: Int, terms: OperationTerms = OperationTerms()) -> Int {
    FrameLayout.headCount + OperationLayout.headCount + terms.conditionCount + RecordLayout.headerCount
      + RecordLayout.maximumExtras + map + key
  }

  private static func head(_ operation: FrameOperation, _ terms: OperationTerms) -> RecordHead {
    head(operation, timeToLive: terms.timeToLive, contentType: terms.contentType)
  }

  /// Writes what an operation begins with.
  ///
  /// - Parameters:
  ///   - conditions: see `OperationLayout`.
  ///   - length: bytes of the operation without its padding.
  @inlinable @inline(__always)
  package static func writeHead(
    _ operation: FrameOperation, _ answer: AnswerLevel, conditions: UInt16, length: Int,
    to at: UnsafeMutableRawPointer
  ) {
    let word =
      UInt64(operation.rawValue) | UInt64(answer.rawValue) &<< 8 | UInt64(conditions) &<< 16
      | UInt64(UInt32(truncatingIfNeeded: length)) &<< 32
    at.storeBytes(of: word.littleEndian, as: UInt64.self)
  }

  private static func write(
    _ operation: FrameOperation, _ answer: AnswerLevel, _ head: RecordHead, _ map: UnsafeRawBufferPointer,
    _ key: UnsafeRawBufferPointer, _ terms: OperationTerms, length: Int, to at: UnsafeMutableRawPointer
  ) {
    writeHead(
      operation, answer, conditions: terms.conditions | UInt16(terms.keyRate.rawValue) << OperationLayout.keyRateShift,
      length: length, to: at)
    terms.write(to: at + OperationLayout.headCount)
    let start = OperationLayout.headCount + terms.conditionCount
    let record = at + start
    head.write(to: record, length: length - start, mapCount: map.count, keyCount: key.count)
    record.storeBytes(of: 0, toByteOffset: 4, as: UInt32.self)
    let names = record + head.prefixCount
    if let bytes = map.baseAddress { names.copyMemory(from: bytes, byteCount: map.count) }
    if let bytes = key.baseAddress { (names + map.count).copyMemory(from: bytes, byteCount: key.count) }
  }
}
