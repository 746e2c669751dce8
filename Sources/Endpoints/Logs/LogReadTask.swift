import Basics
import Engine
import ServerWire
import Wire

/// Reads a log: one message, a page, or a stream of events.
///
/// A stream is only a position. It reads a page like any other reader, writes it as events, and reads the next when the
/// client has taken those. So a client that stops reading costs one page.
final class LogReadTask: HTTPTask, RequestTask {
  private let name: [UInt8]
  private let partition: PartitionID
  private let form: LogPage.Form
  private let isStream: Bool
  private var reader: LogReader
  private var stream: StreamedResponse?
  private var isReading = false

  /// Bytes of messages in a page of a stream.
  private static var streamBytes: UInt32 { 32 << 10 }
  /// Bytes of a page beyond which long polls share it, since one append wakes all of them.
  private static var sharedBytes: Int { 1 << 10 }
  /// Nanoseconds until a stream reads again when memory was short, at most.
  private static var retryInterval: UInt64 { 100_000_000 }

  /// - Parameter position: of the one message that is wanted.
  init(_ request: LogRequest, position: UInt64?, _ context: inout some TaskHost) throws(Problem) {
    var reader = LogReader()
    let isStream = position == nil && request.head.pointee.accepts("text/event-stream", in: request.bytes)
    var isLocal = false
    try context.readQuery(request.head, request.bytes) { (context, word, value) throws(Problem) in
      if word.equals("from"), position == nil {
        try reader.start(from: value)
      } else if word.equals("limit"), position == nil {
        guard let number = value.asInteger, number > 0 else {
          throw Problem(.invalid, "limit must be a positive number of messages.")
        }
        reader.range.count = UInt32(min(number, Int64(MessagePage.maximumCount)))
        reader.remaining = UInt64(number)
      } else if word.equals("wait") {
        guard !isStream else {
          throw Problem(.invalid, "wait does not apply to streams, which wait for as long as they are open.")
        }
        reader.timeout = UInt64(try KeyRequest.readWait(value))
      } else if word.equals("read") {
        isLocal = value.equals("local")
        guard isLocal || value.equals("committed") else {
          throw Problem(.invalid, "For logs, read must be local or committed.")
        }
        if !isLocal { reader.source = .owner }
      } else if word.equals("ids"), position == nil {
        reader.hasCursorIDs = value.equals("cursor")
        guard reader.hasCursorIDs || value.equals("position") else {
          throw Problem(.invalid, "ids must be position or cursor.")
        }
      } else {
        throw context.unknownParameter(word, known: "from, limit, wait, read and ids")
      }
    }
    var entry = request.entry
    entry.isLongPoll = reader.timeout > 0
    let form: LogPage.Form = position != nil ? .one : request.isEnveloped ? .data : .list
    if form == .data, !isStream, reader.wantsCursor {
      throw Problem(.invalid, "/messages does not support cursors. Use /v1/logs/messages.")
    }
    if isStream {
      try reader.follow(after: request.head.pointee.field("last-event-id", in: request.bytes))
      (reader.range.bytes, reader.timeout) = (Self.streamBytes, UInt64(context.limits.streamHeartbeat))
    } else {
      // New messages are awaited at the owner, as new values of keys are.
      if isLocal, reader.timeout == 0 { reader.source = .copy }
      if let position { (reader.range.from, reader.range.count) = (position, 1) }
      // Clients of `/messages` expect all that there is.
      if form == .data, !request.head.pointee.hasQuery { reader.range.count = UInt32(MessagePage.maximumCount) }
    }
    (self.reader, self.form, self.isStream) = (reader, form, isStream)
    (name, partition) = ([UInt8](request.name), KeyRef.log(request.name).partition)
    super.init(entry)
  }

  /// Whether it is a long poll or a stream.
  var mayWait: Bool { reader.timeout > 0 }

  func start(_ context: inout some TaskHost) {
    if isStream {
      stream = StreamedResponse(entry, for: self, defersHead: reader.range.from == .max, &context)
      guard stream != nil else { return }
    } else if reader.readsTail {
      entry.holdLaterRequests()
    }
    read(&context)
  }

  private func read(_ context: inout some TaskHost) {
    isReading = true
    let result = name.withUnsafeBytes { name in
      var operation = Operation(.readMessages, log: name, body: UnsafeRawBufferPointer(start: nil, count: 0))
      operation.options.range = reader.range
      operation.options.timeout = UInt32(clamping: reader.wait)
      // Only the owner knows all that a majority has.
      operation.options.readLevel = reader.readsCopy ? .local : .committed
      let destination = context.destination(of: &operation)
      operation.options.staysHere = destination == context.index
      return submit(operation, &context)
    }
    if let result { receive(result, element: 0, &context) }
  }

  func receive(_ given: OperationResult, element: Int, _ context: inout some TaskHost) {
    isReading = false
    var result = given
    let life = context.cluster.life(of: partition)
    var page = result.status == .ok ? LogPage(result, life: life, &context.turn.scratch) : nil
    if reader.range.from == .max { page?.limitNext() }
    var verdict = page.map { reader.review($0) } ?? .show
    if result.status.rawValue >= Status.unavailable.rawValue,
      !context.cluster.hasLease || context.cluster.isStalled(partition), reader.fallBack()
    {
      verdict = .readAgain
    }
    switch verdict {
    case .readAgain:
      suspend(&context)
      return context.tasks.wake(id)
    case .refuse: (result, page) = (OperationResult(.copyCannotTell), nil)
    case .show: break
    }
    if let stream { return write(result, page, to: stream, &context) }
    guard result.status == .ok else { return finish(SavedFailure(result), &context) }
    page?.isReset = reader.isReset
    page?.showsCursor = reader.wantsCursor
    respond(page, staleness: reader.readsCopy ? result.staleness : .none, &context)
  }

  private func respond(_ page: LogPage?, staleness: Staleness, _ context: inout some TaskHost) {
    func fail(_ problem: Problem) {
      var result = OperationResult(problem)
      result.staleness = staleness
      finish(result, &context)
    }
    var result = OperationResult(status: .ok)
    result.contentType = RecordContentType(code: ContentType.json)
    result.staleness = staleness
    if form == .one {
      guard let page, let message = page.message(0), page.position(of: message) == reader.range.from else {
        return fail(.noSuchMessage)
      }
      result.contentType = message.contentType
      (result.hasRevision, result.revision) = (true, message.revision(in: partition))
    }
    guard let page else { return finish(result, &context) }
    guard page.byteCount > Limits.largeValue else {
      if mayWait, page.byteCount > Self.sharedBytes {
        let key = page.key(form, in: partition)
        let body = context.connections.shared.retain(key) ?? context.connections.share(page.body(form), as: key)
        result.value = body.bytes
        return finish(result, pin: body.pin, &context)
      }
      result.value = page.body(form)
      return finish(result, pin: context.connections.memory.adopt(result.value), &context)
    }
    // Many clients may read the same large page.
    var key = page.key(form, in: partition)
    key.pool = .pages
    var body = context.connections.shared.retain(key)
    if body == nil, context.hasCapacity(forResponse: page.byteCount) {
      // The page is read again after a wait, and the end of the log has moved by then.
      if reader.range.from == .max, let first = page.message(0) { reader.range.from = page.position(of: first) }
      guard reservePage(bytes: page.byteCount, &context) else { return }
      body = context.connections.share(page.body(form), as: key)
    }
    guard let body else { return fail(.overloaded) }
    result.value = body.bytes
    finish(result, pin: body.pin, &context)
  }

  /// Writes a page as events. The next one is read when they have been sent.
  private func write(
    _ result: OperationResult, _ page: LogPage?, to stream: StreamedResponse, _ context: inout some TaskHost
  ) {
    guard stream.client(&context) != nil else { return }
    let now = context.monotonic
    if result.status == .unavailable, result.message.elementsEqual(Problem.overloaded.message) {
      return context.tasks.retry(id, within: Self.retryInterval, now: now)
    }
    guard let page else {
      stream.rest.append(EventText(Array(": ".utf8) + result.message + [UInt8(ascii: "\n")]))
      stream.flush(&context)
      return stream.end(&context)
    }
    // A large message has a page to itself, and needs a copy unless it is in this core's log.
    if let message = page.message(0), !result.isInPlace,
      !context.hasCapacity(forResponse: message.value.count),
      context.state.watches.values.find(message, in: partition) == nil
    {
      return context.tasks.retry(id, within: Self.retryInterval, now: now)
    }
    let marksPositions = context.cluster.hasNodeWithoutCursors
    let events = reader.events(of: page, marksPositions: marksPositions) {
      LargeValues.value(of: $0, in: partition, isInLog: result.isInPlace, &context)
    }
    stream.rest.append(events)
    stream.flush(&context)
  }

  func resume(_ context: inout some TaskHost) {
    guard let stream else {
      if awaitsMemory, !takePage(&context) { return }
      guard let client = context.connections.find(connection), client.pointee.state == .open else {
        context.connections.memory.release(&reservation)
        return context.tasks.remove(id)
      }
      // A client that hangs up while it waits is released in time, but this one did so before.
      if client.pointee.hasHungUp { reader.timeout = min(reader.timeout, context.limits.waitAfterHangUp) }
      return read(&context)
    }
    stream.isYielding = false
    guard !context.isShuttingDown else { return stream.end(&context) }
    guard stream.flush(&context), !isReading, stream.isDrained(&context) else { return }
    if reader.remaining == 0 { stream.end(&context) } else { read(&context) }
  }

  func cancel(_ context: inout some TaskHost) { stream?.end(&context) }
}
