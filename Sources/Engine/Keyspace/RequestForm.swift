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

  /// The head of its record and its idempotency key, if it has no other conditions. That holds for most operations, and
  /// building `terms` costs more than writing one.
  @inline(always) private var unconditional: (head: RecordHead, idempotencyKey: UnsafeRawBufferPointer)? {
    let type: RecordContentType = operation.pointee.contentType
    guard operation.pointee.hasOptions else {
      return (RequestWriter.head(kind, timeToLive: 0, contentType: type), UnsafeRawBufferPointer(start: nil, count: 0))
    }
    guard Operation.isUnconditionalPut(operation), operation.pointee.options.timeout == 0,
      operation.pointee.options.readLevel == .local
    else { return nil }
    let head: RecordHead = RequestWriter.head(.put, timeToLive: operation.pointee.options.timeToLive, contentType: type)
    return (head, operation.pointee.options.idempotencyKey)
  }

  /// Bytes that it takes.
  package var room: Int {
    var count: Int = 0
    write {
      count = $0
      return nil
    }
    return count
  }

  /// Writes as many bytes as `room` says.
  package func write(to target: UnsafeMutableRawPointer) { write { _ in target } }

  /// Writes it where `reserve` says, given `room`. That builds the terms only once.
  @inline(__always)
  func write(reserving reserve: (Int) -> UnsafeMutableRawPointer?) {
    if let (head, once) = unconditional {
      let added: Int = RequestWriter.room(idempotencyKey: once.count)
      let count: Int = RequestWriter.room(head, map: map.count, key: key.count, value: value.count) &+ added
      assert(count == RequestWriter.room(kind, map: map, key: key, value: value.count, terms: terms), "terms are lost")
      guard let target = reserve(count) else { return }
      RequestWriter.write(kind, .reply, head, map: map, key: key, value: value, to: target + added)
      if added > 0 { RequestWriter.prepend(idempotencyKey: once, operation.pointee.options.keyRate, at: target) }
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
