import Basics
import Topology
import Wire

/// What a client asks of one key. The numbers are those of `FrameOperation`; it is a type of its own because comparing
/// an enum of another module isn't inlined, and each request compares it several times.
package enum OperationKind: UInt8, CaseIterable {
  case get = 1
  case put, delete, increment, append
  case pointerGet, pointerSet, pointerRemove, mergePatch, jsonPatch
  /// Lists keys of one node's partitions, for another node: see `Keyspace+Listing`.
  case list
  /// Lists lost writes of one core's ledger, for another node: see `Replicator+Losses`.
  case lost
  /// Messages of an ordered log: see `Keyspace+Logs`.
  case appendMessage, readMessages, setLog
  /// Changes of a map: see `Core+Changes`.
  case readChanges
  /// Several operations on one map, all or nothing: see `Keyspace+AtomicBatch`.
  case batch
  /// Lists keys with values or in an order, for another node: see `ListingTask`.
  case listValues
  /// Another expiry for a value that stays: see `Keyspace+Touch`.
  case touch
  /// Who owns what: see `Core+FrameRing`.
  case readRing
  /// All that a partition has, page by page; and messages at the positions that they had: see
  /// `Keyspace+ReadPartition` and `Keyspace+RestoreLog`.
  case readPartition, restoreLog
  /// Requests that workers serve, and what workers ask for: see `Core+Jobs`.
  case send, takeJob, finishJob, pullJob
  /// Records of a snapshot that belong to one partition: see `RecordRun`.
  case restoreRecords
  /// One core's maps, logs or usage: see `Keyspace+Summary`.
  case summarize
  /// A map's settings: see `MapSettingsTask`.
  case readMapSettings, setMapSettings
  /// A prefix or a whole map: see `DeletionTask`.
  case deleteKeys
  /// Consumer groups: see `Keyspace+Groups`.
  case takeMessages, updateMessages, readGroups, setGroup

  /// `operation` of a frame.
  @inline(__always) init(_ operation: FrameOperation) { self.init(rawValue: operation.rawValue)! }

  /// The operation of a frame that was checked, without calls for the two that nearly all are.
  @inline(always) init(_ view: OperationView) {
    switch view.operationByte {
    case 1: self = .get
    case 2: self = .put
    default: self.init(view.operation)
    }
  }

  /// What it is called on the wire.
  var frameOperation: FrameOperation { FrameOperation(rawValue: rawValue)! }

  /// Whether it stores what its body says, and for how long: only such a one has a body and a time to live. As
  /// `FrameOperation.hasValue`.
  @inline(__always) var hasValue: Bool {
    switch self {
    case .get, .delete, .pointerGet, .pointerRemove, .list, .lost, .readMessages, .readRing, .readPartition, .takeJob,
      .pullJob:
      false
    default: true
    }
  }

  /// Whether its key is a mark and a prefix, and its hash that of a partition.
  var isListing: Bool {
    switch self {
    case .list, .lost, .readChanges, .listValues, .readPartition, .pullJob, .restoreRecords, .summarize: true
    default: false
    }
  }

  /// Whether it is about requests that workers serve.
  @inline(__always) var concernsJobs: Bool {
    rawValue >= OperationKind.send.rawValue && rawValue <= OperationKind.pullJob.rawValue
  }

  /// Whether it concerns a whole map, so that a task serves it.
  @inline(__always) var concernsMap: Bool { rawValue >= OperationKind.readMapSettings.rawValue && !concernsGroup }

  /// Whether it concerns a consumer group of a log.
  @inline(__always) package var concernsGroup: Bool { rawValue >= OperationKind.takeMessages.rawValue }

  /// Whether clients rely on its order among the operations on its key. Only the core of the key's partition relays
  /// such an operation, so that they all take one path.
  @inline(__always) var isOrdered: Bool {
    rawValue <= OperationKind.jsonPatch.rawValue || self == .batch || self == .touch || self == .send
  }

  /// Whether it writes a value that is derived from the stored one.
  @inline(__always) var isEdit: Bool {
    switch self {
    case .increment, .append, .pointerSet, .pointerRemove, .mergePatch, .jsonPatch, .touch: true
    default: false
    }
  }

  /// Whether it may change the key.
  @inline(__always) package var isWrite: Bool {
    switch self {
    case .get, .pointerGet, .list, .lost, .readMessages, .readChanges, .listValues, .readRing, .readPartition, .takeJob,
      .pullJob, .summarize, .readMapSettings, .readGroups:
      false
    default: true
    }
  }
}

/// The rarer options of an operation; present only when `Operation.hasOptions`, so that a plain GET or PUT doesn't pay
/// for them. Empty buffers mean absent.
package struct OperationOptions {
  /// The conditions, as ETag text; empty if absent.
  package var ifMatch = UnsafeRawBufferPointer(start: nil, count: 0)
  package var ifNoneMatch = UnsafeRawBufferPointer(start: nil, count: 0)
  /// The JSON Pointer of `at`, unescaped from the query but not from RFC 6901's own escapes.
  package var pointer = UnsafeRawBufferPointer(start: nil, count: 0)
  /// Empty if absent.
  package var idempotencyKey = UnsafeRawBufferPointer(start: nil, count: 0)
  /// Of everything that makes two requests the same, when there is an idempotency key.
  var fingerprint = Fingerprint()
  /// It is a put of a frame with an idempotency key and no conditions. The fingerprint is made when it is run: see
  /// `Core.runRepeatable`.
  var isRepeatablePut = false
  /// It is a put whose only option is `timeToLive`: see `Operation.takesFastPath`.
  var isExpiringPut = false
  /// How many ordinary idempotency keys its client sends.
  package var keyRate: KeyRate = .low
  /// Of a repeatable put: the hash of its idempotency key.
  var idempotencyHash: UInt64 = 0
  /// What an increment adds.
  package var delta: Int64 = 1
  /// Milliseconds to live from now; 0 when the request names none.
  package var timeToLive: UInt64 = 0
  /// How many nodes must hold a write, and the milliseconds that its response may wait for that; 0 when the request
  /// names none.
  package var concern = WriteConcern.majority
  package var timeout: UInt32 = 0
  package var readLevel = ReadLevel.local
  /// See `FrameConcern.confirmsOwner`. It counts only if the operation has a `source`.
  var confirmsOwner: Bool = false
  /// See `MapTable.requiresSync`.
  package var sync = SyncMode.inherited
  /// Of a `list`: where to continue.
  package var listing = FrameListing()
  /// Which messages of a log, or how they are appended.
  package var range: FrameRange?
  /// What a counter may come to, and whether a key keeps its time to live.
  package var bounds: FrameBounds?
  /// Whether a worker checks this write before it is done.
  package var isChecked = false
  /// Whether whoever asks reads the result at once, on this core: then messages needn't be copied.
  package var staysHere = false
  /// Set by the owner if a replica of the partition has memory only for writes that add no data.
  var isReplacementOnly: Bool = false
  /// Redirect to the owner instead of relaying the read.
  var redirects = false
  var hasMinRevision = false
  var minRevision = Revision(partition: PartitionID(0), epoch: Epoch(0), offset: Offset(0))

  package init() {}
}

/// One request to one key, as pointers into memory that the current turn keeps still. Trivial: it is copied into a
/// mailbox as it is and its pointers are rebuilt on the other side.
///
/// A plain GET or PUT is its first 88 bytes; what is rarer follows and is only written, or looked at, when a flag in
/// front says that it is there.
package struct Operation {
  /// What it does.
  package var kind: OperationKind
  package var hasOptions: Bool
  /// Another node sent it on for its clients: it isn't sent on again.
  package var isRelayed: Bool
  package private(set) var isStaged: Bool
  /// Of an operation on a cached key that was sent on: the node that did so; `.max` if it isn't known any more.
  var source: MemberSlot
  /// The content type of the value that it stores.
  package var contentType: RecordContentType
  package var key: KeyRef
  package var body: UnsafeRawBufferPointer
  package var options: OperationOptions
  private var stagedValue: StagedValue?

  /// Whether it waits for what it reads: for a message, or a change of its map or its key; or for a worker.
  @inline(__always) var mayLongPoll: Bool {
    hasOptions
      && (kind.concernsJobs || options.isChecked
        || (options.range != nil ? !kind.isWrite || isWaitingWrite : kind == .readChanges))
  }

  /// Whether the write may increase the size of the data.
  @inline(__always) var mayAddData: Bool { !hasOptions || !options.isReplacementOnly }

  @inline(__always) var isLinearizableRead: Bool { hasOptions && options.readLevel == .linearizable && !kind.isWrite }

  package init(kind: OperationKind, key: KeyRef) {
    self.kind = kind
    self.key = key
    hasOptions = false
    isRelayed = false
    isStaged = false
    source = 0
    contentType = RecordContentType()
    body = UnsafeRawBufferPointer(start: nil, count: 0)
    options = OperationOptions()
  }

  /// Whether it is a GET or PUT as most are, without options and with its body in memory.
  @inline(__always) var isPlain: Bool { (kind == .get || kind == .put) && !hasOptions && !isStaged }

  /// The same of one of which maybe only the first bytes are there: nothing else is read, as the getter may do.
  @inline(__always)
  static func isPlain(_ operation: UnsafePointer<Operation>) -> Bool {
    (operation.pointee.kind == .get || operation.pointee.kind == .put) && !operation.pointee.hasOptions
      && !operation.pointee.isStaged
  }

  /// Whether it is a put whose only options are a time to live, a timeout and an idempotency key.
  @inline(__always)
  static func isUnconditionalPut(_ operation: UnsafePointer<Operation>) -> Bool {
    guard operation.pointee.kind == .put, !operation.pointee.isStaged else { return false }
    guard operation.pointee.hasOptions else { return true }
    return operation.pointee.options.ifMatch.isEmpty && operation.pointee.options.ifNoneMatch.isEmpty
      && operation.pointee.options.concern == .majority && operation.pointee.options.sync == .inherited
      && operation.pointee.options.range == nil && operation.pointee.options.bounds == nil
      && !operation.pointee.options.isChecked && !operation.pointee.options.hasMinRevision
  }

  /// Whether it is plain, or a put that only adds a time to live.
  @inline(__always) var takesFastPath: Bool { hasOptions ? options.isExpiringPut && !isStaged : isPlain }

  /// Gives a plain put a time to live, in milliseconds.
  @inline(__always)
  mutating func expire(after timeToLive: UInt64) {
    hasOptions = true
    options = OperationOptions()
    (options.timeToLive, options.isExpiringPut) = (timeToLive, true)
  }

  /// Bytes of a plain one.
  static let plainCount = MemoryLayout<Operation>.offset(of: \.options)!

  /// Makes it a plain GET or PUT.
  @inline(__always)
  mutating func setPlain(_ kind: OperationKind, _ key: KeyRef, _ body: UnsafeRawBufferPointer, contentType: UInt8) {
    self.kind = kind
    hasOptions = false
    isStaged = false
    isRelayed = false
    self.contentType = RecordContentType(code: contentType)
    self.key = key
    self.body = body
  }

  /// Makes a read go to the owner, and not to this node's copy.
  package mutating func readAtOwner() {
    if !hasOptions { options = OperationOptions() }
    hasOptions = true
    if options.readLevel == .local { options.readLevel = .committed }
  }

  /// The body, if it already lies in an extent of a log.
  var staged: StagedValue? {
    @inline(__always) get { isStaged ? stagedValue : nil }
    @inline(__always) set {
      isStaged = newValue != nil
      if isStaged { stagedValue = newValue }
    }
  }
}

/// What became of an operation. `value` points into the log or the core's scratch memory and is valid until the next
/// operation or maintenance of that core.
package struct OperationResult {
  /// Whether and how it succeeded.
  package var status: Status
  package var hasRevision = false
  /// Whether the value is a slice of the log, which may be pinned and sent without a copy.
  package var isInLog = false
  /// Whether it is a key's value, even if that is empty.
  var isStoredValue = false
  /// Of a write that another node sent on: that may answer as soon as it holds the record; see `Core.grantAnswer`.
  var isGrant = false
  /// Of a write with an idempotency key: whether an earlier attempt had this result.
  package var isReplayed = false
  /// Whether the value is the response even of a failure, instead of a problem document.
  var showsValue = false
  /// Of messages that are read: whether the value has the addresses of their records, not the records. Of a
  /// page of changes: whether it is an `InPlaceChange`.
  package var isInPlace = false
  /// What the value is.
  package var form = Form.value
  /// Bytes that the value begins with which say where something was made, for `Location`.
  var locationCount: UInt8 = 0
  /// What the operation waited for, if that took long.
  package var delay = Delay.none
  /// Of a read: whether something newer may have been acknowledged.
  package var staleness = Staleness.none
  package var contentType = RecordContentType()
  package var revision = Revision(partition: PartitionID(0), epoch: Epoch(0), offset: Offset(0))
  package var value = UnsafeRawBufferPointer(start: nil, count: 0)
  /// Milliseconds the key has left to live; 0 when it has no expiry.
  package var timeToLive: UInt64 = 0
  /// The methods a resource takes, with 405 and OPTIONS.
  var allow: StaticString?
  /// With `partialContent`: the length of the whole value. It occupies padding here.
  package var wholeLength: UInt32 = 0
  /// Why it failed. If its message is empty, the value is the message.
  package var problem = Problem(.internalError)

  package init(status: Status) { self.status = status }

  /// What a result's value is. The numbers are on the wire between nodes.
  package enum Form: UInt8 {
    /// The body of the response.
    case value = 0
    /// A whole record. The response has its value, which the key had before.
    case oldRecord = 1
    /// A whole record, whose revision clients know the key's value by. The response has its value.
    case currentRecord = 2
    /// The body of the response; it lies in the log, in a record that was touched.
    case touchedValue = 3
  }

  /// Of a value that was stored.
  @inline(__always)
  init(stored status: Status, _ revision: Revision) {
    self.status = status
    self.revision = revision
    hasRevision = true
  }

  /// A failure. A message that is not a literal becomes the value, which is copied wherever the result goes.
  package init(_ problem: Problem) {
    status = problem.status
    self.problem = problem.hasLiteralMessage ? problem : Problem(problem.status)
    if !problem.hasLiteralMessage { value = problem.message }
  }

  /// A success with a value.
  package init(value: UnsafeRawBufferPointer) {
    status = .ok
    self.value = value
  }

  /// Why it failed. Empty if another node gave no reason.
  package var message: UnsafeRawBufferPointer { problem.message.isEmpty ? value : problem.message }

  /// Whether the response has a value, be that empty.
  @inline(__always) var hasValue: Bool { !value.isEmpty || (isStoredValue || isInLog) && status != .notModified }

  /// Whether it says that a value was stored, with its revision, and nothing else.
  @inline(__always) var isPlainlyStored: Bool {
    (status == .ok || status == .created) && hasRevision && value.isEmpty && form == .value && contentType.code == 0
      && !isInLog && !isReplayed && timeToLive == 0 && staleness == .none
  }

  /// Whether the operation was not executed, and may wait until it can be.
  @inline(__always) var isTransientFailure: Bool { status == .unavailable && problem.isTransient }

  /// What another node or a retry needs besides the status: the value, unless it is read from the log, or
  /// the message.
  var essence: UnsafeRawBufferPointer {
    if status.isError && !showsValue { return message }
    return isInLog ? UnsafeRawBufferPointer(start: nil, count: 0) : value
  }
}

extension PutResult {
  /// Whether the key was replaced or created.
  @inline(__always) var status: Status { existed ? .ok : .created }
}
