package import Wire

/// The properties and conditions of an operation, with their bytes: what `OperationTerms` points to.
package struct ClientTerms: Sendable {
  /// The code of the value's content type; 0 for none.
  package var contentType: UInt8 = 0
  /// Milliseconds that the value lives; 0 for as long as its map says.
  package var timeToLive: UInt64 = 0
  /// The revision that the key must have; see `FrameRevision`.
  package var revision: Revision?
  /// A revision that the node must have reached.
  package var minimum: Revision?
  /// What makes the operation one that may be repeated; empty for none.
  package var idempotencyKey: [UInt8] = []
  /// The same without memory of its own; nil for none.
  package var once: ClientRetryKey?
  /// Whether an atomic batch only reads, so that it needs no idempotency key.
  package var isReadOnly: Bool = false
  /// A JSON Pointer; nil for none.
  package var pointer: [UInt8]?
  /// Write concern, read level and timeout; nil for the node's own.
  package var concern: FrameConcern?
  /// Where a listing goes on, or which partition a question is about.
  package var listing: FrameListing?
  /// Which messages of a log.
  package var range: FrameRange?
  /// What a counter may come to, which time to live stays, and whether the old value is wanted.
  package var bounds: FrameBounds?
  /// Whether a listing has terms that nodes before 0.5.0 would call malformed, and no way around them.
  package var needsRanges: Bool = false

  package init() {}

  /// Whether there is nothing but what most operations have.
  var isUsual: Bool {
    revision == nil && minimum == nil && idempotencyKey.isEmpty && pointer == nil && concern == nil && listing == nil
      && range == nil && bounds == nil && (once == nil || once == .session)
  }

  /// Calls `body` with terms that point into these.
  func withTerms<Result>(_ body: (OperationTerms) -> Result) -> Result {
    let idempotencyKey = once?.bytes ?? idempotencyKey
    return idempotencyKey.withUnsafeBytes { once in
      (pointer ?? []).withUnsafeBytes { path in
        var terms = OperationTerms()
        terms.contentType = RecordContentType(code: contentType)
        terms.timeToLive = timeToLive
        terms.revision = revision
        terms.minimum = minimum
        terms.idempotencyKey = once
        terms.pointer = pointer == nil ? nil : path
        terms.concern = concern
        terms.listing = listing
        terms.range = range
        terms.bounds = bounds
        return body(terms)
      }
    }
  }
}

/// An operation as it stands in a REQUEST. It is made by whoever asks, so that many threads share that work, and kept
/// until there is an answer, so that it can be sent again.
package struct ClientOperation: Sendable {
  /// The operation with its padding.
  package private(set) var bytes: [UInt8]
  /// Bytes without the padding.
  let count: Int
  /// Where its record starts, and the value of that.
  let recordStart: Int
  let valueStart: Int
  /// Whether a second execution does no harm: reads, touches, settings, and writes with an idempotency key.
  package let isRepeatable: Bool
  /// Whether its idempotency key is a placeholder, which a connection fills in as it copies the operation.
  let needsSessionKey: Bool
  /// Whether it changes anything.
  package let isWrite: Bool
  /// Whether its answer may take long because there is nothing to tell yet. It keeps no order.
  package let isPatient: Bool
  /// The partition of its key, if its map has no mode; that of a log's name, or the one that is asked about.
  package let partition: PartitionID
  /// The protocol version that it requires. An older node would close the connection, or misread it.
  let version: UInt16
  /// Whether it concerns a key, whose partition may depend on its map's mode.
  let hasKey: Bool
  /// Whether a copy may answer it that lacks the newest writes: then it can be asked for a revision.
  let isContent: Bool

  /// Bytes of the longest map's name, key and JSON Pointer that an operation has room for. Nodes permit less.
  package static var maximumMap: Int { 255 }
  package static var maximumKey: Int { 65_535 }
  package static var maximumPointer: Int { 65_535 }
  /// The same of a value.
  static var maximumValue: Int { Int(UInt32.max) / 2 }

  /// An operation on a key.
  ///
  /// - Throws: a refusal, in the words of a node, of what no operation has room for.
  package init(
    _ operation: FrameOperation, map: [UInt8], key: [UInt8], value: [UInt8] = [], terms: ClientTerms = ClientTerms()
  ) throws(ClientFailure) {
    try Self.check(map, keyCount: key.count, value, terms)
    self.init(operation, terms, key.withUnsafeBytes { Self.write(operation, map, $0, value, terms) })
  }

  /// The same of a key that is text.
  package init(
    _ operation: FrameOperation, map: [UInt8], key: String, value: [UInt8] = [], terms: ClientTerms
  ) throws(ClientFailure) {
    try Self.check(map, keyCount: key.utf8.count, value, terms)
    var key = key
    self.init(
      operation, terms, key.withUTF8 { Self.write(operation, map, UnsafeRawBufferPointer($0), value, terms) })
  }

  /// An operation that was written.
  private init(_ operation: FrameOperation, _ terms: borrowing ClientTerms, _ bytes: [UInt8]) {
    self.bytes = bytes
    isWrite = operation.isWrite && !terms.isReadOnly
    needsSessionKey = terms.once == .session
    isRepeatable =
      !isWrite || operation == .touch || operation == .setMapSettings || terms.once != nil
      || !terms.idempotencyKey.isEmpty
    let mayWait: Bool = !isWrite || operation == .put || operation == .takeMessages
    // A request with a range is answered as soon as it is accepted.
    isPatient = operation == .send ? terms.range == nil : mayWait && (terms.range != nil || operation == .readChanges)
    let isNew =
      operation.rawValue > FrameOperation.lost.rawValue || terms.range != nil || terms.bounds != nil
      || (operation == .increment && terms.pointer != nil)
    version =
      switch operation {
      case .readMapSettings, .setMapSettings: Greeting.settingsVersion
      case .deleteKeys, .takeMessages, .updateMessages, .readGroups, .setGroup: Greeting.deletionVersion
      case .touch where needsSessionKey && terms.bounds?.returnsOld == true: Greeting.deletionVersion
      case .listValues where terms.needsRanges: Greeting.deletionVersion
      case _ where terms.concern?.sync == .required: Greeting.syncVersion
      default: isNew ? Greeting.ringVersion : Greeting.currentVersion
      }
    isContent =
      (operation == .get || operation == .pointerGet) && terms.minimum == nil && terms.concern?.read != .linearizable
    let own: PartitionID
    (count, recordStart, valueStart, own) = Self.places(bytes)
    hasKey = operation.hasKey
    switch operation {
    // A revision that is asked for is one of the key's partition.
    case _ where hasKey: partition = terms.minimum?.partition ?? own
    case .appendMessage, .readMessages, .setLog, .takeMessages, .updateMessages, .readGroups, .setGroup:
      partition = Self.partition(bytes, marked: RecordLayout.logMark)
    case .batch: partition = Self.partition(bytes, marked: RecordLayout.atomicMark)
    default: partition = PartitionID(terms.listing?.partition ?? 0)
    }
  }

  private static func check(
    _ map: [UInt8], keyCount: Int, _ value: [UInt8], _ terms: borrowing ClientTerms
  ) throws(ClientFailure) {
    try check(keyCount: keyCount)
    try check(valueCount: value.count)
    guard map.count <= maximumMap else { throw .refused(status: 400, "The map's name is too long.") }
    guard terms.pointer?.count ?? 0 <= maximumPointer else {
      throw .refused(status: 400, "The JSON Pointer is too long.")
    }
  }

  static func check(keyCount count: Int) throws(ClientFailure) {
    guard count > 0 else { throw .refused(status: 400, "The key is empty.") }
    guard count <= maximumKey else { throw .refused(status: 414, "The key is too long.") }
  }

  static func check(valueCount count: Int) throws(ClientFailure) {
    guard count <= maximumValue else { throw .refused(status: 413, "The value is too long.") }
  }

  /// An operation of a bundle, which has the properties of another one, as it was written.
  init(_ other: ClientOperation, bytes: [UInt8]) {
    self.bytes = bytes
    (count, recordStart, valueStart, partition) = Self.places(bytes)
    (isRepeatable, isWrite, isPatient) = (other.isRepeatable, other.isWrite, other.isPatient)
    (hasKey, version, isContent) = (other.hasKey, other.version, other.isContent)
    needsSessionKey = other.needsSessionKey
  }

  /// The length of an operation with a key, where its record and the value of that begin, and the key's partition.
  private static func places(_ bytes: [UInt8]) -> (Int, Int, Int, PartitionID) {
    bytes.withUnsafeBytes {
      let view = OperationView($0.baseAddress!)
      let start = OperationLayout.headCount + view.conditionCount
      return (view.length, start, start + view.record.valueStart, PartitionID(hash: view.record.hash))
    }
  }

  /// The map's name, empty for the map `default`.
  var map: [UInt8] { bytes.withUnsafeBytes { [UInt8](OperationView($0.baseAddress!).record.map) } }

  /// The partition of its key if its map has the mode that this mark stands for.
  func partition(marked mark: UInt8) -> PartitionID { Self.partition(bytes, marked: mark) }

  private static func partition(_ bytes: [UInt8], marked mark: UInt8) -> PartitionID {
    bytes.withUnsafeBytes {
      let record = OperationView($0.baseAddress!).record
      let name = [mark] + record.map + record.key
      let hash = name.withUnsafeBytes {
        keyHash($0.baseAddress!, count: $0.count, mapCount: 1 + record.map.count)
      }
      return PartitionID(hash: hash)
    }
  }

  /// The same read, of a copy that has this revision. Precondition: `isContent`.
  func asking(for minimum: Revision) -> ClientOperation {
    precondition(isContent, "nobody else can be asked for a revision")
    return ClientOperation(self, minimum)
  }

  private init(_ other: ClientOperation, _ minimum: Revision) {
    var bytes = other.bytes
    let at = bytes.withUnsafeBytes {
      OperationLayout.headCount
        + (OperationView($0.baseAddress!).conditions & OperationLayout.revisionCondition != 0 ? FrameRevision.count : 0)
    }
    bytes.insert(contentsOf: repeatElement(0, count: FrameRevision.count), at: at)
    let length = UInt32(other.count + FrameRevision.count)
    bytes.withUnsafeMutableBytes {
      FrameRevision.write(minimum, to: $0.baseAddress! + at)
      $0[2] |= UInt8(OperationLayout.minimumCondition)
      $0.storeBytes(of: length.littleEndian, toByteOffset: 4, as: UInt32.self)
    }
    self.bytes = bytes
    (count, recordStart) = (other.count + FrameRevision.count, other.recordStart + FrameRevision.count)
    valueStart = other.valueStart + FrameRevision.count
    (isRepeatable, isWrite, isPatient) = (other.isRepeatable, other.isWrite, other.isPatient)
    (partition, hasKey, version, isContent) = (other.partition, other.hasKey, other.version, false)
    needsSessionKey = false
  }

  /// Whether a node that is cut off would refuse it, or mark its result.
  var revealsCutOff: Bool {
    isWrite ? hasKey : isContent && bytes.withUnsafeBytes { OperationView($0.baseAddress!).concern == nil }
  }

  /// The timeout of a request for a worker, in milliseconds; nil for other operations, or if it has none.
  var workerTimeout: UInt32? {
    bytes.withUnsafeBytes {
      let view = OperationView($0.baseAddress!)
      guard view.operation == .send, let timeout = view.concern?.timeout, timeout > 0 else { return nil }
      return timeout
    }
  }

  /// The same request with another timeout. Precondition: `workerTimeout` isn't nil.
  func withWorkerTimeout(_ timeout: UInt32) -> ClientOperation {
    guard timeout != workerTimeout else { return self }
    var copy = self
    copy.bytes.withUnsafeMutableBytes {
      // The timeout is the last field of the concern, which only a range can follow in such a request.
      let end = recordStart - (OperationView($0.baseAddress!).range == nil ? 0 : FrameRange.count)
      $0.storeBytes(of: timeout.littleEndian, toByteOffset: end - 4, as: UInt32.self)
    }
    return copy
  }

  /// Whether it waits at the node for a worker, a lock or a message.
  var isWaitingWrite: Bool { isPatient && isWrite }

  /// Milliseconds that a put waits for its key to be absent, or a take for a message; nil for other operations.
  package var writeWait: UInt64? {
    guard isPatient, isWrite else { return nil }
    return bytes.withUnsafeBytes { OperationView($0.baseAddress!).range?.from }
  }

  /// The same write with another wait. Precondition: `writeWait` isn't nil, and the range is the last condition.
  func withWriteWait(_ wait: UInt64) -> ClientOperation {
    var copy: ClientOperation = self
    copy.bytes.withUnsafeMutableBytes {
      $0.storeBytes(of: wait.littleEndian, toByteOffset: recordStart - FrameRange.count, as: UInt64.self)
    }
    return copy
  }

  // MARK: - Writing

  private static func write(
    _ operation: FrameOperation, _ map: [UInt8], _ key: UnsafeRawBufferPointer, _ value: [UInt8],
    _ terms: borrowing ClientTerms
  ) -> [UInt8] {
    map.withUnsafeBytes { map in
      value.withUnsafeBytes { value in
        guard !terms.isUsual else { return writeUsual(operation, map, key, value, terms) }
        return terms.withTerms { terms in
          let room = RequestWriter.room(operation, map: map, key: key, value: value.count, terms: terms)
          return make(room) {
            RequestWriter.write(operation, .reply, map: map, key: key, value: value, terms: terms, to: $0)
          }
        }
      }
    }
  }

  /// The same without looking for what most operations don't have.
  private static func writeUsual(
    _ operation: FrameOperation, _ map: UnsafeRawBufferPointer, _ key: UnsafeRawBufferPointer,
    _ value: UnsafeRawBufferPointer, _ terms: borrowing ClientTerms
  ) -> [UInt8] {
    let head = RecordHead(
      kind: operation.hasValue ? .put : .remove, epoch: Epoch(0), offset: Offset(0), time: 0, expiry: terms.timeToLive,
      contentType: RecordContentType(code: terms.contentType))
    let once = terms.once
    let start = OperationLayout.headCount + (once == nil ? 0 : onceCount)
    let keyStart = start + head.prefixCount + map.count
    let valueStart = keyStart + key.count
    let length = valueStart + value.count
    return make(FrameLayout.padded(length)) { at in
      at.storeBytes(of: 0, toByteOffset: FrameLayout.padded(length) - 8, as: UInt64.self)
      let conditions = once == nil ? 0 : OperationLayout.idempotencyCondition
      RequestWriter.writeHead(operation, .reply, conditions: conditions, length: length, to: at)
      if once != nil {
        (at + OperationLayout.headCount).initializeMemory(as: UInt8.self, repeating: 0, count: onceCount)
        at.storeBytes(of: UInt16(SessionKey.count).littleEndian, toByteOffset: 8, as: UInt16.self)
      }
      head.write(to: at + start, length: length - start, mapCount: map.count, keyCount: key.count)
      at.storeBytes(of: 0, toByteOffset: start + 4, as: UInt32.self)
      if let bytes = map.baseAddress { (at + keyStart - map.count).copyMemory(from: bytes, byteCount: map.count) }
      if let bytes = key.baseAddress { (at + keyStart).copyMemory(from: bytes, byteCount: key.count) }
      if let bytes = value.baseAddress { (at + valueStart).copyMemory(from: bytes, byteCount: value.count) }
    }
  }

  /// Bytes of a session key, with its length and padding.
  private static var onceCount: Int { FrameLayout.padded(2 + SessionKey.count) }

  /// Bytes that `write` fills.
  @inline(__always)
  private static func make(_ room: Int, _ write: (UnsafeMutableRawPointer) -> Void) -> [UInt8] {
    if room <= 1024 {
      // On the stack, and copied: to make an array of a given size takes longer than to make one of given bytes.
      return withUnsafeTemporaryAllocation(byteCount: room, alignment: 8) { buffer in
        write(buffer.baseAddress!)
        return [UInt8](UnsafeRawBufferPointer(buffer))
      }
    }
    return [UInt8](unsafeUninitializedCapacity: room) { buffer, filled in
      write(buffer.baseAddress!)
      filled = room
    }
  }
}

extension FrameOperation {
  /// Whether it concerns one key of a map.
  fileprivate var hasKey: Bool {
    switch self {
    case .list, .lost, .readChanges, .listValues, .appendMessage, .readMessages, .setLog, .batch, .readRing, .takeJob,
      .finishJob, .pullJob, .readMapSettings, .setMapSettings, .deleteKeys, .takeMessages, .updateMessages, .readGroups,
      .setGroup:
      false
    default: true
    }
  }
}
