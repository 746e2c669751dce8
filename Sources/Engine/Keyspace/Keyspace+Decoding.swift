import Basics
import Topology
import Wire

// Decodes operations in frame encoding: those from clients and nodes, and those stored for a retry.
extension Keyspace {
  /// Decodes an operation encoded by a cluster node. The operation points into `view` and into scratch memory.
  ///
  /// - Parameter hasValue: false if the value is kept elsewhere.
  mutating func decode(
    _ view: OperationView, hasValue: Bool = true, into operation: UnsafeMutablePointer<Operation>, _ shard: inout Shard
  ) throws(Problem) {
    let record = view.record
    try decodeKey(
      view, record, valueCount: hasValue ? record.length - record.valueStart : 0, keepsKey: true, into: operation, shard
    )
    if view.conditions != 0 || record.hasExpiry || view.operation.isIncrement {
      try decodeOptions(view, record, operation, &shard)
    }
  }

  /// Decodes everything but the options: kind, key, content type and the `valueCount` available bytes of the value.
  ///
  /// - Parameter keepsKey: true if a cluster node encoded the operation. The waiter identifies it by its original
  ///   partition, even if its map has since become a cache.
  @inline(__always)
  func decodeKey(
    _ view: OperationView, _ record: RecordView, valueCount: Int, keepsKey: Bool,
    into operation: UnsafeMutablePointer<Operation>, _ shard: borrowing Shard
  ) throws(Problem) {
    operation.pointee.hasOptions = false
    operation.pointee.isRelayed = false
    operation.pointee.source = .max
    operation.pointee.staged = nil
    operation.pointee.contentType = RecordContentType()
    operation.pointee.kind = OperationKind(view)
    let key = record.key
    if operation.pointee.kind.frameOperation.concernsLog {
      operation.pointee.key = try checkLog(map: record.map, name: key, shard)
    } else if record.mapCount == 0 && key.count > 0 && key.count <= shard.limits.key {
      operation.pointee.key = KeyRef(key)
    } else {
      operation.pointee.key = try checkKey(map: record.map, key: key, keepsKey: keepsKey, operation, shard)
    }
    let text = key.baseAddress.unsafelyUnwrapped.assumingMemoryBound(to: UInt8.self)
    // A prefix may end inside a character.
    guard Text.isShortASCII(text, key.count) || Text.isUTF8(text, key.count) || operation.pointee.kind.isListing else {
      throw .frameKeyNotText
    }
    if record.contentTypeCode != 0 { operation.pointee.contentType = record.contentType }
    operation.pointee.body = UnsafeRawBufferPointer(start: record.base + record.valueStart, count: valueCount)
  }

  @inline(never)
  private func checkLog(map: UnsafeRawBufferPointer, name: UnsafeRawBufferPointer, _ shard: borrowing Shard)
    throws(Problem) -> KeyRef
  {
    guard map.isEmpty, !name.isEmpty else { throw .badLogName }
    try shard.checkMapName(name.bytes)
    return KeyRef.log(name)
  }

  @inline(never)
  private func checkKey(
    map: UnsafeRawBufferPointer, key: UnsafeRawBufferPointer, keepsKey: Bool,
    _ operation: UnsafeMutablePointer<Operation>, _ shard: borrowing Shard
  ) throws(Problem) -> KeyRef {
    guard key.count > 0 else { throw .frameKeyEmpty }
    guard key.count <= shard.limits.key else { throw .keyTooLong }
    // Only nodes may include the map's mode mark in its name.
    try shard.checkMapName((keepsKey ? KeyRef.unmarked(map) : map).bytes)
    if map.isEmpty || map.equals("default") { return KeyRef(key) }
    guard maps.hasModes else { return KeyRef(map: map, key: key) }
    maps.noteCheck(map, operation)
    return KeyRef(map: keepsKey ? map : maps.marked(map), key: key)
  }

  /// Decodes the operation's options. Generated text is stored in scratch memory.
  @inline(never)
  mutating func decodeOptions(
    _ view: OperationView, _ record: RecordView, _ operation: UnsafeMutablePointer<Operation>, _ shard: inout Shard
  ) throws(Problem) {
    let isChecked = operation.pointee.hasOptions && operation.pointee.options.isChecked
    operation.pointee.hasOptions = true
    operation.pointee.options = OperationOptions()
    defer { operation.pointee.options.isChecked = isChecked }
    operation.pointee.options.timeToLive = record.expiry
    if view.operation == .increment && record.value.count == 8 {
      let bytes = record.value.baseAddress.unsafelyUnwrapped
      operation.pointee.options.delta = Int64(littleEndian: bytes.loadUnaligned(as: Int64.self))
    }
    if let revision = view.revision {
      if revision == FrameRevision.absent {
        operation.pointee.options.ifNoneMatch = anyTag(&shard)
      } else if revision == FrameRevision.present {
        operation.pointee.options.ifMatch = anyTag(&shard)
      } else {
        operation.pointee.options.ifMatch = shard.turn.scratch.tag(revision)
      }
    }
    if let minimum = view.minimum {
      operation.pointee.options.minRevision = minimum
      operation.pointee.options.hasMinRevision = true
    }
    if view.conditions > OperationLayout.idempotencyCondition { try decodeRareOptions(view, record, operation, shard) }
    if operation.pointee.kind.concernsJobs { placeJob(record, operation, shard) }
    operation.pointee.options.idempotencyKey = view.idempotencyKey
    operation.pointee.options.keyRate = view.keyRate
    guard view.idempotencyKey.count <= shard.limits.idempotencyKey else { throw .idempotencyKeyTooLong }
    Fingerprint.assign(to: operation)
  }

  /// Decodes the options that nodes relay on behalf of their HTTP clients.
  private func decodeRareOptions(
    _ view: OperationView, _ record: RecordView, _ operation: UnsafeMutablePointer<Operation>, _ shard: borrowing Shard
  ) throws(Problem) {
    if let tags = view.match { operation.pointee.options.ifMatch = tags }
    if let tags = view.noneMatch { operation.pointee.options.ifNoneMatch = tags }
    if let pointer = view.pointer {
      guard operation.pointee.kind != .increment || shard.cluster.permits(.bounds) else { throw .needs(.bounds) }
      operation.pointee.options.pointer = pointer
    }
    if let concern = view.concern {
      // A node that relays it has seen the feature level, perhaps before this one.
      if !operation.pointee.isRelayed { try shard.cluster.checkLevel(of: concern.sync) }
      operation.pointee.options.sync = concern.sync
      operation.pointee.options.concern = concern.write
      operation.pointee.options.readLevel = concern.read
      operation.pointee.options.confirmsOwner = concern.confirmsOwner
      operation.pointee.options.timeout = min(concern.timeout, 86_400_000)
    }
    operation.pointee.options.range = view.range
    // Long polls go to the owner, which sees changes first. A replica would delay them and the reads queued behind
    // them.
    if operation.pointee.mayLongPoll, operation.pointee.options.readLevel == .local {
      operation.pointee.options.readLevel = .committed
    }
    if let bounds = view.bounds {
      guard shard.cluster.permits(.bounds) else { throw .needs(.bounds) }
      operation.pointee.options.bounds = bounds
    }
    guard operation.pointee.kind.isListing, let listing = view.listing else { return }
    let key = record.key
    operation.pointee.options.listing = FrameListing(
      partition: listing.partition, end: listing.end, tag: listing.tag,
      keys: min(listing.keys, UInt32(shard.limits.listingKeys)), slots: min(listing.slots, UInt32(Keyspace.sliceSlots)))
    // The map name, including its mode mark.
    let map = UnsafeRawBufferPointer(start: operation.pointee.key.map, count: operation.pointee.key.mapCount)
    operation.pointee.key = KeyRef.listing(map, key, PartitionID(listing.partition))
  }

  /// Routes a job's completion to the partition it came from. A waiting worker has no partition.
  private func placeJob(_ record: RecordView, _ operation: UnsafeMutablePointer<Operation>, _ shard: borrowing Shard) {
    switch operation.pointee.kind {
    case .finishJob:
      operation.pointee.key = KeyRef.listing(record.map, record.key, operation.pointee.options.minRevision.partition)
    case .takeJob: operation.pointee.key = KeyRef.listing(record.map, record.key, PartitionID(0))
    case .send where operation.pointee.options.timeout == 0:
      operation.pointee.options.timeout = JobOptions.defaultTimeout
    default: break
    }
  }

  private mutating func anyTag(_ shard: inout Shard) -> UnsafeRawBufferPointer {
    shard.turn.scratch.copy([UInt8(ascii: "*")])
  }
}

extension Scratch {
  /// The revision as an ETag.
  package mutating func tag(_ revision: Revision) -> UnsafeRawBufferPointer {
    var text: [UInt8] = [UInt8(ascii: "\"")]
    appendRevision(revision, to: &text)
    text.append(UInt8(ascii: "\""))
    return copy(text)
  }
}
