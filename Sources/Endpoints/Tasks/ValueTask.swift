import Basics
import Engine
import ServerWire
import Wire

/// A GET of a key with `Range`, or in a map with the setting `cache-control`.
final class ValueTask: RequestTask {
  var id: UInt32 = 0
  var replyTo: ReplyTarget = .nobody
  /// It points into the request, and is valid only in `start`.
  private var operation: Operation
  private let range: ByteRange?
  /// The value of `If-Range`.
  private let validator: [UInt8]?
  private let cacheControl: String

  init(_ operation: Operation, _ request: Endpoint.Request, _ maps: borrowing MapTable) {
    self.operation = operation
    range =
      request.entry.isHead
      ? nil : request.head.pointee.field("range", in: request.bytes).flatMap(ByteRange.init(field:))
    validator = request.head.pointee.field("if-range", in: request.bytes).map(Array.init)
    let setting: [UInt8] = maps.settings(
      of: UnsafeRawBufferPointer(start: operation.key.map, count: operation.key.mapCount)
    ).cacheControl
    cacheControl = setting.isEmpty ? "no-cache" : String(decoding: setting, as: UTF8.self)
  }

  func start(_ context: inout some TaskHost) {
    if let range, validator == nil, context.cluster.permits(.standardHTTP) {
      if !operation.hasOptions { (operation.hasOptions, operation.options) = (true, OperationOptions()) }
      operation.options.bounds = range.bounds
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
    guard let range, whole.status != .notModified, isCurrent(whole.revision) else {
      return context.finish(replyTo, whole, pin: pin, fields: fields)
    }
    let part: (total: Int, record: RecordView)? = whole.status == .partialContent ? ByteRange.part(whole.value) : nil
    let total: Int = part?.total ?? whole.value.count
    var result: OperationResult = whole
    if let selected: Range<Int> = range.resolved(in: total) {
      (result.status, result.contentType) = (.partialContent, part?.record.contentType ?? whole.contentType)
      result.value = part?.record.value ?? UnsafeRawBufferPointer(rebasing: whole.value[selected])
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

  private func isCurrent(_ revision: Revision) -> Bool {
    var tag: [UInt8] = [UInt8(ascii: "\"")]
    appendRevision(revision, to: &tag)
    return validator == nil || validator == tag + [UInt8(ascii: "\"")]
  }
}
