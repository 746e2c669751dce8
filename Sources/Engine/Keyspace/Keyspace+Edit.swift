import Basics
import Wire

// Edits of JSON values. An edit builds a new value and then stores it whole, so a failed edit changes nothing.
extension Keyspace {
  /// Returns the value at a JSON Pointer (RFC 6901), verbatim from the stored text.
  mutating func pointerGet(_ operation: UnsafePointer<Operation>, _ shard: inout Shard) -> OperationResult {
    guard let record = lookUp(operation.pointee.key, shard) else { return OperationResult(.notFound) }
    guard record.value.count <= shard.limits.editedValue else { return OperationResult(.editTooLarge) }
    let value: JSONValue
    do {
      guard let found = try select(operation, in: record, &shard).value else {
        return OperationResult(.pointerNotFound)
      }
      value = found
    } catch {
      return failed(error, operation.pointee.kind, &shard)
    }
    var result = found(record, operation.pointee.key.partition, shard)
    result.value = value.bytes
    // A transcoded value is in scratch memory, not in the log.
    result.isInLog = JSONEncoding(of: record.value).part(of: record.value) != nil
    result.contentType = RecordContentType(code: ContentType.json)
    return result
  }

  /// Increments the number at a JSON Pointer. A missing number counts as 0.
  mutating func incrementInside(_ operation: UnsafePointer<Operation>, _ shard: inout Shard) -> OperationResult {
    var selection: JSONSelection?
    if let record: RecordView = lookUp(operation.pointee.key, shard) {
      guard record.value.count <= shard.limits.editedValue else { return OperationResult(.editTooLarge) }
      do { selection = try select(operation, in: record, &shard) } catch {
        return failed(error, operation.pointee.kind, &shard)
      }
    }
    let old: JSONValue? = selection?.value
    guard let number: Int64 = old == nil ? 0 : old?.integer else {
      return OperationResult(.notANumber)
    }
    var edited = operation.pointee
    edited.kind = .pointerSet
    do { edited.body = try sum(number, operation, &shard) } catch { return OperationResult(error) }
    var result = edit(&edited, &shard, selection: selection)
    if result.status.isSuccess {
      result.value = edited.body
      result.contentType = RecordContentType(code: ContentType.plainText)
    }
    return result
  }

  /// Sets or removes at a pointer, or applies a patch. An increment passes the `selection` that it has read, and a
  /// valid number as the body, so that the value isn't scanned again.
  mutating func edit(
    _ operation: UnsafePointer<Operation>, _ shard: inout Shard, selection: JSONSelection? = nil
  ) -> OperationResult {
    let record = lookUp(operation.pointee.key, shard)
    let kind = operation.pointee.kind
    if record == nil && (kind == .jsonPatch || kind == .pointerRemove) { return OperationResult(.notFound) }
    if let record, record.value.count > shard.limits.editedValue { return OperationResult(.editTooLarge) }
    var edited: [UInt8] = []
    let old = record?.value
    let encoding = old.map { JSONEncoding(of: $0) }
    var bounds: JSONLimits = JSONLimits()
    bounds.result = shard.limits.editedValue
    do {
      if let selection {
        try JSONEdit.set(selection, to: JSONValue(valid: operation.pointee.body), limits: bounds, into: &edited)
      } else {
        try apply(operation, to: old.map { shard.turn.scratch.plainJSON($0) }, bounds, into: &edited, &shard)
      }
      if let old, let encoding, !encoding.isPlain {
        edited = encoding.encode(edited)
        guard edited.count <= shard.limits.editedValue || edited.count < old.count else {
          return OperationResult(.editTooLarge)
        }
      }
    } catch {
      return failed(error, kind, &shard)
    }
    return replace(
      operation, record, shard.turn.scratch.copy(edited), contentType: RecordContentType(code: ContentType.json), &shard
    )
  }

  /// Validates the record's value and follows the operation's pointer. The selection may refer to scratch memory.
  private func select(
    _ operation: UnsafePointer<Operation>, in record: RecordView, _ shard: inout Shard
  ) throws(JSONEditError) -> JSONSelection {
    try JSONSelection(JSONPointer(operation.pointee.options.pointer), in: shard.turn.scratch.plainJSON(record.value))
  }

  private mutating func apply(
    _ operation: UnsafePointer<Operation>, to old: UnsafeRawBufferPointer?, _ bounds: JSONLimits,
    into edited: inout [UInt8], _ shard: inout Shard
  ) throws(JSONEditError) {
    let body = shard.turn.scratch.plainJSON(operation.pointee.body)
    switch operation.pointee.kind {
    case .pointerSet:
      let pointer = try JSONPointer(operation.pointee.options.pointer)
      try JSONEdit.set(pointer, in: old, to: body, limits: bounds, into: &edited)
    case .pointerRemove:
      let pointer = try JSONPointer(operation.pointee.options.pointer)
      try JSONEdit.remove(pointer, from: old!, limits: bounds, into: &edited)
    case .mergePatch: try JSONMergePatch.apply(body, to: old, limits: bounds, into: &edited)
    default: try JSONPatch.apply(body, to: old!, limits: bounds, into: &edited)
    }
  }

  /// Maps a failed edit to a status according to its cause (RFC 5789, section 2.2).
  private mutating func failed(_ error: JSONEditError, _ kind: OperationKind, _ shard: inout Shard) -> OperationResult {
    let status: Status =
      switch error.cause {
      case .request, .malformed: .invalid
      case .missing: kind == .jsonPatch ? .conflict : .notFound
      case .document, .conflict, .testFailed: .conflict
      case .limit: .tooLarge
      }
    guard let operation = error.operation else { return OperationResult(shard.turn.problem(status, error.sentence)) }
    return OperationResult(
      shard.turn.problem(status, "Operation \(operation) of the patch: \(error.sentence) Nothing was changed."))
  }
}

extension Scratch {
  /// JSON as UTF-8 without a byte order mark. It is copied only if it has to be decoded.
  package mutating func plainJSON(_ text: UnsafeRawBufferPointer) -> UnsafeRawBufferPointer {
    let encoding = JSONEncoding(of: text)
    return encoding.part(of: text) ?? copy(encoding.decode(text))
  }

  /// The UTF-8 of a JSON string: in place if it has no escapes, and otherwise in this memory. Nil if the value is no
  /// string, or has a lone surrogate.
  package mutating func string(_ value: JSONValue) -> UnsafeRawBufferPointer? {
    if let contents = value.unescapedString { return contents }
    let buffer = take(value.count).assumingMemoryBound(to: UInt8.self)
    return value.string(to: buffer).map { UnsafeRawBufferPointer(start: buffer, count: $0) }
  }
}
