import Basics
import Engine
import ServerWire
import Wire

/// A GET of a key with `Range`, or in a map with the setting `cache-control`; or a HEAD that needs another node.
final class ValueTask: RequestTask {
  var id: UInt32 = 0
  var replyTo: ReplyTarget = .nobody
  /// It points into the request, and is valid only in `start`.
  private var operation: Operation
  private let range: ByteRange?
  private let isHead: Bool
  /// The value of `If-Range`; empty without one.
  private let validator: [UInt8]
  private let cacheControl: String
  /// Whether the response is the same as from a node with a copy, which needs no task.
  private let isPlainHead: Bool

  init(_ operation: Operation, _ request: Endpoint.Request, _ maps: borrowing MapTable) {
    self.operation = operation
    isHead = request.entry.isHead
    let field: UnsafeRawBufferPointer? = isHead ? nil : request.head.pointee.field("if-range", in: request.bytes)
    // Every ETag is shorter.
    validator = field.map { Array($0.prefix(64)) } ?? []
    range =
      isHead || field?.isEmpty == true
      ? nil : request.head.pointee.field("range", in: request.bytes).flatMap(ByteRange.init(field:))
    let setting: [UInt8] = maps.settings(
      of: UnsafeRawBufferPointer(start: operation.key.map, count: operation.key.mapCount)
    ).cacheControl
    isPlainHead = request.entry.isHead && setting.isEmpty && !request.head.pointee.hasRange
    cacheControl = setting.isEmpty ? "no-cache" : String(decoding: setting, as: UTF8.self)
  }

  func start(_ context: inout some TaskHost) {
    if let range: ByteRange = isHead ? .empty : range, context.cluster.permits(.standardHTTP) {
      if !operation.hasOptions { (operation.hasOptions, operation.options) = (true, OperationOptions()) }
      operation.options.bounds = range.bounds
      if !validator.isEmpty { operation.options.pointer = context.turn.scratch.copy(validator) }
    }
    let client: UnsafeMutablePointer<Connection>? = context.connections.find(replyTo.connection!)
    context.tasks.add(self)
    let destination: Destination = Destination(rawValue: context.destination(of: &operation))
    let result: OperationResult? = context.submit(&operation, at: destination, over: client, mayQueue: false) { _ in
      .task(id, element: 0, client: replyTo.connection)
    }
    if let result { receive(result, element: 0, &context) }
  }

  func receive(_ result: OperationResult, element: Int, _ context: inout some TaskHost) {
    receive(result, pin: .none, element: element, &context)
  }

  func receive(_ whole: OperationResult, pin: Pin, element: Int, _ context: inout some TaskHost) {
    context.tasks.remove(id)
    guard !whole.status.isError else { return context.finish(replyTo, whole, pin: pin) }
    var fields: String = "Cache-Control: \(cacheControl)\r\nAccept-Ranges: bytes\r\n"
    var result: OperationResult = whole
    let isCut: Bool = whole.status == .partialContent
    guard let range, whole.status != .notModified, ByteRange.applies(to: whole.revision, ifRange: validator) else {
      if isCut { result.status = .ok }
      if isPlainHead { return context.finish(replyTo, result, pin: pin) }
      return context.finish(replyTo, result, pin: pin, fields: fields)
    }
    let total: Int = isCut ? Int(whole.wholeLength) : whole.value.count
    if let selected: Range<Int> = range.resolved(in: total) {
      result.status = .partialContent
      if !isCut { result.value = UnsafeRawBufferPointer(rebasing: whole.value[selected]) }
      fields += "Content-Range: bytes \(selected.lowerBound)-\(selected.upperBound - 1)/\(total)\r\n"
    } else {
      result = OperationResult(
        Problem(.badRange, "The range is malformed or beyond the value. Use bytes=0-99, bytes=100- or bytes=-100."))
      fields = "Cache-Control: no-cache\r\nContent-Range: bytes */\(total)\r\n"
    }
    // A block on the heap is freed by its start, so a part of it is copied.
    let keepsPin: Bool = pin.kind == .segment || pin.kind == .shared
    context.finish(replyTo, result, pin: keepsPin ? pin : .none, fields: fields)
    if !keepsPin { context.release(pin, of: whole.value) }
  }
}
