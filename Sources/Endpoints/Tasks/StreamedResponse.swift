import Basics
import Engine
import ServerWire
import Wire

/// The sum of `StreamedResponse.unsharedBytes`, `readerBytes` and `offsetBytes` on one core.
final class StreamMemory {
  fileprivate(set) var bytes: Int = 0
}

/// A response that ends with its connection. Only a bounded part of it is in the connection's output, so a client that
/// stops reading costs little.
final class StreamedResponse {
  let connection: ConnectionID
  /// The id of its task, which resumes when the client has taken what was written.
  let task: UInt32
  /// Events that are yet to be written.
  var rest = StreamBuffer()
  /// When something was last written (monotonic nanoseconds).
  private(set) var wroteAt: UInt64 = 0
  /// Whether its task resumes in the next turn, because this turn's budget was spent.
  var isYielding = false
  private var framing = StreamFraming()
  /// Memory that only this stream keeps alive, until `rest` has been written.
  var unsharedBytes: Int = 0 { didSet { memory.bytes += unsharedBytes - oldValue } }
  /// The state of a watcher that is catching up.
  var readerBytes: Int = 0 { didSet { memory.bytes += readerBytes - oldValue } }
  /// The offsets of a watcher that is ahead of its subscription.
  var offsetBytes: Int = 0 { didSet { memory.bytes += offsetBytes - oldValue } }
  private let memory: StreamMemory

  /// Bytes that wait for a client at most.
  private static var unsentBytes: Int { 32 << 10 }

  /// Responds with the head, and registers the task. Returns nil for HEAD, which gets nothing more.
  ///
  /// - Parameters:
  ///   - hasEvents: server-sent events. Otherwise the task writes bytes and their chunk framing by itself.
  ///   - defersHead: see `StreamFraming.head`.
  init?(
    _ entry: BatchEntry, for owner: any RequestTask, hasEvents: Bool = true, defersHead: Bool = false,
    _ context: inout some TaskHost
  ) {
    memory = context.state.streamMemory
    let client = entry.connection
    // Without the charset, Python's `requests` decodes text as Latin-1.
    let type: StaticString = hasEvents ? "text/event-stream; charset=utf-8" : "application/octet-stream"
    var head = ResponseHead(.ok)
    head.contentType = ContentType.literal
    head.keepAlive = false
    // Otherwise nginx holds events back until its buffer is full.
    head.extra = "X-Accel-Buffering: no\r\n"
    head.isShared = entry.isShared
    head.chunked = !entry.isHTTP10
    head.contentTypeBytes = type.utf8Start
    head.contentTypeCount = type.utf8CodeUnitCount
    let date = UnsafePointer(context.turn.date.assumingMemoryBound(to: UInt8.self))
    let text = [UInt8](unsafeUninitializedCapacity: ResponseHead.maximumCount + ResponseHead.sharedCount) {
      $1 = head.write(into: $0.baseAddress!, date: date)
    }
    if defersHead, !entry.isHead { framing.head = text } else { context.connections.write(text.span.bytes, to: client) }
    framing.isChunked = head.chunked && hasEvents
    context.countResponse(entry.route, .ok)
    client.pointee.isLast = true
    guard !entry.isHead else { return nil }
    context.tasks.add(owner)
    (connection, task) = (client.pointee.id, owner.id)
    client.pointee.stream = owner.id
    // The response is never complete.
    client.pointee.output.gaps += 1
  }

  deinit { memory.bytes -= unsharedBytes + readerBytes + offsetBytes }

  /// The connection, while it is open and carries this stream.
  func client(_ context: inout some TaskHost) -> UnsafeMutablePointer<Connection>? {
    guard let client = context.connections.find(connection), client.pointee.state == .open else { return nil }
    return client.pointee.stream == task ? client : nil
  }

  /// Whether all that was written has been sent.
  func isDrained(_ context: inout some TaskHost) -> Bool {
    rest.isEmpty && client(&context)?.pointee.output.isEmpty == true
  }

  /// Writes as much of `rest` as may wait for the client. Returns whether that was all.
  @discardableResult
  func flush(_ context: inout some TaskHost) -> Bool {
    guard !rest.isEmpty else { return true }
    guard let client = client(&context) else { return false }
    client.pointee.isResting = false
    var budget = context.turn.streamBudget
    rest.drain(capacity: Self.unsentBytes - client.pointee.output.unsent, budget: &budget) { events in
      framing.write(events) { context.connections.write($0.bytes, to: client) }
      wroteAt = context.monotonic
    }
    context.turn.streamBudget = budget
    if rest.isEmpty {
      unsharedBytes = 0
      return true
    }
    // Otherwise it continues when a send completes.
    if client.pointee.output.isEmpty, !isYielding {
      isYielding = true
      context.tasks.wake(task)
    }
    return false
  }

  /// Removes its task. If the connection is open, it ends behind what was written, and these last events.
  func end(with events: [UInt8] = [], _ context: inout some TaskHost) {
    context.tasks.remove(task)
    guard let client = client(&context) else { return }
    events.withUnsafeBytes { framing.write($0) { context.connections.write($0.bytes, to: client) } }
    framing.finish(isInsideEvent: !rest.isEmpty) { context.connections.write($0.bytes, to: client) }
    client.pointee.stream = 0
    client.pointee.output.gaps -= 1
    context.connections.markDirty(client)
  }
}
