import Basics
import Engine
import ServerWire
import Topology
import Wire

/// `GET /v1/watch`: the keys that a map has, a mark, and then every change.
///
/// Until the client has caught up it has a `WatchReader` of its own. Then it shares a `Subscription` with all clients
/// of the core that watch the same keys.
final class WatchTask: HTTPTask, RequestTask {
  private enum Origin { case beginning, now, knownMark, unknownMark }

  /// Nil before `start`.
  private(set) var stream: StreamedResponse!
  private(set) weak var reader: WatchReader?
  private weak var subscription: Subscription?
  /// In a subscription: the number of the events that it gets next.
  private(set) var next: UInt64 = 0
  /// How far it knows each log, while that is further than the subscription.
  private(set) var known: [UInt64]?
  /// The number of the first events whose marks are newer than its own.
  private var marksFrom: UInt64 = 0
  private var wantsMark = false
  /// Until `start`: the starting position, and the events that announce it.
  private var initial: (watch: Watch, events: WatchPiece)?
  private let origin: Origin

  init(_ request: Endpoint.Request, _ context: inout some TaskHost) throws(Problem) {
    guard context.cluster.permits(.messages) else { throw .needs(.messages) }
    guard !context.cluster.isCutOff(now: context.monotonic, context.limits) else {
      throw Problem(
        .unavailable, "This node can't reach a majority of its cluster, and receives no changes. Use another node.")
    }
    var map: [UInt8] = []
    var prefix: [UInt8] = []
    var from: [UInt8] = []
    var showsValues = true
    try context.readQuery(request.head, request.bytes) { (context, word, value) throws(Problem) in
      if word.equals("map") {
        try context.checkMapName(value.bytes)
        map = value.equals("default") ? [] : [UInt8](value)
      } else if word.equals("prefix") {
        guard value.count <= context.limits.key else { throw .keyTooLong }
        prefix = [UInt8](value)
      } else if word.equals("from") {
        from = [UInt8](value)
      } else if word.equals("values") {
        guard let flag = value.asBoolean else { throw Problem(.invalid, "values must be true or false.") }
        showsValues = flag
      } else {
        throw context.unknownParameter(word, known: "map, prefix, from and values")
      }
    }
    try context.access.check(request.entry.connection, .read, map)
    let isCache = map.withUnsafeBytes { context.maps.settings(of: $0).mode == .cache }
    guard !isCache else { throw Problem(.invalid, "A cache can't be watched: its values are not replicated.") }
    if context.maps.hasModes { map = map.withUnsafeBytes { [UInt8](context.maps.marked($0)) } }
    var watch = Watch(WatchTopic(map: map, prefix: prefix, showsValues: showsValues), life: context.cluster.life)
    if let last = request.head.pointee.field("last-event-id", in: request.bytes) { from = [UInt8](last) }
    var chunk = WatchPiece()
    var isResumed = false
    let isFromNow = from == Array("now".utf8)
    if isFromNow {
      watch.offsets = [UInt64](repeating: ChangePage.Place.end, count: partitionCount)
    } else if !from.isEmpty {
      guard let isKnown = from.withUnsafeBytes({ watch.resume($0) }) else {
        throw Problem(.invalid, "from must be now, or the id of a mark.")
      }
      isResumed = isKnown
      if !isKnown { watch.reset(Array(0..<partitionCount), into: &chunk) }
    }
    origin = from.isEmpty ? .beginning : isFromNow ? .now : isResumed ? .knownMark : .unknownMark
    initial = (watch, chunk)
    super.init(request.entry)
  }

  func start(_ context: inout some TaskHost) {
    guard let (watch, events) = initial.take() else { preconditionFailure("a watch starts once") }
    stream = StreamedResponse(entry, for: self, defersHead: origin == .now, &context)
    guard stream != nil else { return }
    // The subscription may still have all that the client has missed.
    if origin == .knownMark, let shared = context.state.watches[watch.topic], shared.covers(watch, isChecked: false) {
      wantsMark = true
      return enter(shared, known: watch.offsets, &context)
    }
    stream.rest.append(events.text)
    readAlone(watch, markedAt: 0, &context)
    reader?.needsStartID = origin == .beginning
  }

  func receive(_ result: OperationResult, element: Int, _ context: inout some TaskHost) {
    preconditionFailure("its reader gets the results")
  }

  func resume(_ context: inout some TaskHost) {
    stream.isYielding = false
    if context.isShuttingDown { cancel(&context) } else { continueStream(&context) }
  }

  func cancel(_ context: inout some TaskHost) {
    var mark: [UInt8] = []
    if let subscription, stream.rest.isEmpty, next == subscription.next, subscription.reader.hasChanges,
      subscription.reader.watch.asOf.isEmpty, isConnected(&context)
    {
      // So that the client resumes behind the last event, and not behind the last mark.
      mark = subscription.mark.bytes
    }
    stream.end(with: mark, &context)
    if let reader { context.unregister(reader.id) }
    guard subscription != nil else { return }
    let now = context.monotonic
    context.state.watches.hasGone = true
    context.state.watches.scheduleBeat(now: now)
  }

  func isConnected(_ context: inout some TaskHost) -> Bool { stream.client(&context) != nil }

  /// Writes or reads more, if the client has taken what was written.
  func continueStream(_ context: inout some TaskHost) {
    guard isConnected(&context) else { return }
    if let subscription { return feed(from: subscription, &context) }
    guard stream.flush(&context), stream.isDrained(&context), let reader else { return }
    context.state.watches.catchingUp.append(reader)
  }

  private func readAlone(_ watch: Watch, markedAt: UInt64, _ context: inout some TaskHost) {
    let reader = WatchReader(watch, client: self, markedAt: markedAt)
    self.reader = reader
    // It continues when the client has taken what is in flight.
    stream.client(&context)?.pointee.isResting = false
    reader.start(&context)
  }

  // MARK: In a subscription

  /// Its own reader has caught up.
  func join(after reader: WatchReader, _ context: inout some TaskHost) {
    if let shared = context.state.watches[reader.watch.topic] {
      guard shared.covers(reader.watch, isChecked: true) else {
        // The subscription is further ahead than it keeps events.
        reader.watch.restart()
        return continueStream(&context)
      }
      enter(shared, known: reader.watch.offsets, &context)
    } else {
      var watch = Watch(reader.watch.topic, life: reader.watch.life)
      watch.offsets = reader.watch.offsets
      let shared = Subscription(WatchReader(watch, client: nil, markedAt: context.monotonic))
      context.state.watches.add(shared)
      shared.reader.start(&context)
      enter(shared, known: watch.offsets, &context)
    }
    context.unregister(reader.id)
  }

  /// - Parameter known: how far the client knows each log, which the subscription covers.
  private func enter(_ shared: Subscription, known: [UInt64], _ context: inout some TaskHost) {
    (reader, subscription, self.known) = (nil, shared, known)
    (next, marksFrom) = (shared.first, shared.next)
    // It gets what it lacks now, and the rest with the others.
    shared.members.append(self)
    if shared.served == shared.members.count - 1 { shared.served += 1 }
    let now = context.monotonic
    context.state.watches.scheduleBeat(now: now)
    feed(from: shared, &context)
  }

  /// The client is too slow for the subscription: it reads the logs by itself, from where it is.
  func detach(from shared: Subscription, _ context: inout some TaskHost) {
    var watch = shared.start
    if let known {
      for partition in 0..<partitionCount where watch.asOf[partition] == nil {
        watch.offsets[partition] = max(watch.offsets[partition], known[partition])
      }
    }
    (subscription, known) = (nil, nil)
    readAlone(watch, markedAt: context.monotonic, &context)
  }

  /// Writes the events that the client has yet to get, as far as it takes them.
  func feed(from shared: Subscription, _ context: inout some TaskHost) {
    guard let client = stream.client(&context) else { return }
    var isWritten = stream.flush(&context)
    while isWritten, next < shared.next {
      let number = next
      next += 1
      if known == nil {
        stream.rest.append(shared.text(number))
      } else {
        let knowsAsMuch = number >= marksFrom && next == shared.next && shared.isBeyond(known!)
        stream.rest.append(shared[number].text(beyond: &known!, marks: knowsAsMuch))
      }
      isWritten = stream.flush(&context)
    }
    guard isWritten else { return }
    if let offsets = known, shared.isBeyond(offsets) { known = nil }
    if wantsMark, shared.reader.watch.isWhole {
      wantsMark = false
      stream.rest.append(shared.mark)
      isWritten = stream.flush(&context)
    }
    // With nothing left to write, the end of the send needs no turn.
    client.pointee.isResting = isWritten
  }
}
