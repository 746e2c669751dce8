import Wire

/// An operation in the form that a REQUEST has, to be sent to another node or kept until it can be executed. It points
/// into the operation, which must stay.
package struct RequestForm {
  let kind: FrameOperation
  let map: UnsafeRawBufferPointer
  let key: UnsafeRawBufferPointer
  /// Without what is staged.
  let value: UnsafeRawBufferPointer
  private let operation: UnsafePointer<Operation>
  /// See `FrameConcern.confirmsOwner`. It holds for one receiver, so it is never taken from the operation.
  var confirmsOwner: Bool = false

  @inline(__always)
  package init(_ operation: UnsafePointer<Operation>) {
    kind = operation.pointee.kind.frameOperation
    let names = operation.pointee.key
    map = UnsafeRawBufferPointer(start: names.map, count: kind.concernsLog ? 0 : names.mapCount)
    key = UnsafeRawBufferPointer(start: names.key, count: names.keyCount)
    self.operation = operation
    if operation.pointee.kind != .increment {
      value = operation.pointee.body
    } else if operation.pointee.hasOptions {
      value = UnsafeRawBufferPointer(start: operation.pointer(to: \.options.delta), count: 8)
    } else {
      value = UnsafeRawBufferPointer(start: nil, count: 0)
    }
  }

  var terms: OperationTerms {
    var terms: OperationTerms = OperationTerms(operation)
    if confirmsOwner { terms.concern?.confirmsOwner = true }
    return terms
  }

  /// The head of its record if it has no conditions, as most operations. Building `terms` costs more than writing one.
  @inline(__always) private var unconditionalHead: RecordHead? {
    guard operation.pointee.hasOptions else {
      return RequestWriter.head(kind, timeToLive: 0, contentType: operation.pointee.contentType)
    }
    // The node may have added the parts of a concern since it parsed the operation.
    guard operation.pointee.options.isExpiringPut, operation.pointee.options.timeout == 0,
      operation.pointee.options.concern == .majority, operation.pointee.options.sync == .inherited
    else { return nil }
    return RequestWriter.head(
      kind, timeToLive: operation.pointee.options.timeToLive, contentType: operation.pointee.contentType)
  }

  /// Bytes that it takes.
  @inline(__always) package var room: Int {
    guard let head = unconditionalHead else { return conditionalRoom }
    return RequestWriter.room(head, map: map.count, key: key.count, value: value.count)
  }

  @inline(never) private var conditionalRoom: Int {
    RequestWriter.room(kind, map: map, key: key, value: value.count, terms: terms)
  }

  /// Writes as many bytes as `room` says.
  @inline(__always)
  package func write(to target: UnsafeMutableRawPointer) {
    guard let head = unconditionalHead else { return writeConditional(to: target) }
    assert(room == conditionalRoom, "an operation with conditions was taken for an expiring put")
    RequestWriter.write(kind, .reply, head, map: map, key: key, value: value, to: target)
  }

  @inline(never)
  private func writeConditional(to target: UnsafeMutableRawPointer) {
    RequestWriter.write(kind, .reply, map: map, key: key, value: value, terms: terms, to: target)
  }

  /// Writes it where `reserve` says, given `room`. That builds the terms only once.
  @inline(__always)
  func write(reserving reserve: (Int) -> UnsafeMutableRawPointer?) {
    if let head: RecordHead = unconditionalHead {
      guard let target = reserve(RequestWriter.room(head, map: map.count, key: key.count, value: value.count)) else {
        return
      }
      RequestWriter.write(kind, .reply, head, map: map, key: key, value: value, to: target)
    } else {
      let terms: OperationTerms = terms
      guard let target = reserve(RequestWriter.room(kind, map: map, key: key, value: value.count, terms: terms)) else {
        return
      }
      RequestWriter.write(kind, .reply, map: map, key: key, value: value, terms: terms, to: target)
    }
  }

  /// It in memory of its own, which is the caller's to free. That is empty if it would be longer than `limit`.
  func copy(limit: Int = .max) -> UnsafeMutableRawBufferPointer {
    var bytes: UnsafeMutableRawBufferPointer = UnsafeMutableRawBufferPointer(start: nil, count: 0)
    write { room in
      if room <= limit { bytes = .allocate(byteCount: room, alignment: 16) }
      return bytes.baseAddress
    }
    return bytes
  }
}

extension OperationTerms {
  /// What the owner must know of an operation beside its key and value.
  init(_ operation: UnsafePointer<Operation>) {
    self.init()
    contentType = operation.pointee.contentType
    guard operation.pointee.hasOptions else { return }
    let options = operation.pointee.options
    timeToLive = options.timeToLive
    if options.hasMinRevision { minimum = options.minRevision }
    idempotencyKey = options.idempotencyKey
    keyRate = options.keyRate
    if options.ifMatch.count > 0 { match = options.ifMatch }
    if options.ifNoneMatch.count > 0 { noneMatch = options.ifNoneMatch }
    let hasPointer = operation.pointee.kind.frameOperation.hasPointer
    if hasPointer || options.pointer.count > 0 && [.increment, .get].contains(operation.pointee.kind) {
      pointer = options.pointer
    }
    if options.concern != .majority || options.readLevel != .local || options.timeout > 0 || options.sync != .inherited
    {
      concern = FrameConcern(
        write: options.concern, read: options.readLevel, sync: options.sync, timeout: options.timeout)
    }
    range = options.range
    bounds = options.bounds
    guard operation.pointee.kind.isListing else { return }
    listing = options.listing
  }
}
