import Basics
import Engine
import ServerWire
import Topology
import Wire

/// `GET /v1/watch`: the keys that a map has, a mark, and then every change.
///
/// Until the client has caught up it has a `WatchReader` of its own. Then it shares a `WatchChannel` with all clients
/// of the core that watch the same keys.
final class WatchTask: HTTPTask, RequestTask {
  private enum Origin { case beginning, now, knownMark, unknownMark }

  /// Nil before `start`.
  private(set) var stream: StreamedResponse!
  private(set) weak var reader: WatchReader?
  /// The channel that it is a member of, or that retains events for it while it catches up.
  private var channel: WatchChannel?
  private var isMember: Bool = false
  /// The number of the channel's chunk that a member gets next.
  private(set) var next: UInt64 = 0
  /// The offsets up to which it must skip the channel's events, because it already has them.
  private var known: SparseOffsets = SparseOffsets() { didSet { stream.offsetBytes = known.footprint } }
  /// The number of the first events whose marks are newer than its own.
  private var marksFrom: UInt64 = 0
  private var wantsMark = false
  /// Until `start`: the starting position, and the events that announce it.
  private var initial: (watch: Watch, events: WatchPiece)?
  private let origin: Origin
  private let wantsKeepalives: Bool
  private var owesKeepalive: Bool = false
  /// When the stream began, and when its last keepalive was due (monotonic nanoseconds).
  private let startedAt: UInt64
  private(set) var keepaliveAt: UInt64 = 0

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
        try context.shard.checkMapName(value.bytes)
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
    try context.connections.access.check(request.entry.connection, .read, map)
    let isCache = map.withUnsafeBytes { context.maps.settings(of: $0).mode == .cache }
    guard !isCache else { throw .watchOfCache }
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
    wantsKeepalives = request.head.pointee.field("kvd-keepalive", in: request.bytes)?.asBoolean == true
    startedAt = context.monotonic
    super.init(request.entry)
  }

  func start(_ context: inout some TaskHost) {
    guard let (watch, events) = initial.take() else { preconditionFailure("a watch starts once") }
    stream = StreamedResponse(entry, for: self, defersHead: origin == .now, &context)
    guard stream != nil else { return }
    attach(to: context.state.watches.channel(for: watch.topic, now: context.monotonic), &context)
    // The channel may still have all that the client has missed.
    if origin == .knownMark, let channel, channel.covers(watch), channel.subscription!.isConfirmed(watch.offsets) {
      wantsMark = true
      return enter(channel, known: watch.offsets, &context)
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
    if isMember, let channel, let subscription = channel.subscription, stream.rest.isEmpty, next == channel.events.next,
      channel.changedAt != nil, subscription.reader.watch.asOf.isEmpty, isConnected(&context)
    {
      // So that the client resumes behind the last event, and not behind the last mark.
      mark = currentMark(subscription).bytes
    }
    stream.end(with: mark, &context)
    if let reader { context.tasks.remove(reader.id) }
    leave(&context)
    attach(to: nil, &context)
  }

  func isConnected(_ context: inout some TaskHost) -> Bool { stream.client(&context) != nil }

  /// Writes or reads more, if the client has taken what was written.
  func continueStream(_ context: inout some TaskHost) {
    guard isConnected(&context) else { return }
    if isMember { return feed(&context) }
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

  // MARK: In a channel

  private func attach(to new: WatchChannel?, _ context: inout some TaskHost) {
    new?.addClient(&context)
    exchange(&channel, with: new)?.removeClient(&context)
  }

  /// Its own reader has caught up.
  func join(after reader: WatchReader, _ context: inout some TaskHost) {
    guard
      let channel: WatchChannel = context.state.watches.channel(for: reader.watch.topic, now: context.monotonic)
        ?? WatchState.subscribe(at: reader.watch, &context)
    else { return cancel(&context) }
    attach(to: channel, &context)
    guard channel.covers(reader.watch) else {
      // The retained events begin after the client's position, so its last mark is of no use with the history.
      if channel.history(&context) > 0 { wantsMark = true }
      reader.watch.restart()
      let isBlocked: Bool = channel.subscription?.canContinue(from: reader.watch) == false
      return isBlocked ? reader.retryLater(&context) : continueStream(&context)
    }
    if reader.hasChanges { wantsMark = true }
    channel.subscription?.confirm(reader.watch.offsets)
    enter(channel, known: reader.watch.offsets, &context)
    context.tasks.remove(reader.id)
  }

  /// - Parameter known: the client's position, which the channel covers.
  private func enter(_ channel: WatchChannel, known: [UInt64], _ context: inout some TaskHost) {
    (reader, isMember, self.known) = (nil, true, SparseOffsets(known))
    (next, marksFrom) = (channel.events.first, channel.events.next)
    let now: UInt64 = context.monotonic
    channel.members.insert(self)
    context.state.watches.members.insert(self)
    context.state.watches.scheduleSweep(now: now)
    guard wantsKeepalives else { return feed(&context) }
    context.state.watches.keepalives.insert(self, now: now)
    sendKeepalive(&context)
  }

  /// Has a member write a keepalive after the events that it has yet to get.
  func sendKeepalive(_ context: inout some TaskHost) {
    (owesKeepalive, keepaliveAt) = (true, context.monotonic)
    feed(&context)
  }

  private func leave(_ context: inout some TaskHost) {
    (isMember, known) = (false, SparseOffsets())
    channel?.members.remove(self)
    context.state.watches.members.remove(self)
    if wantsKeepalives { context.state.watches.keepalives.remove(self) }
  }

  /// Has a member read the logs by itself, from the position before its next chunk.
  func detach(at offsets: [UInt64], _ context: inout some TaskHost) {
    guard let channel, let subscription = channel.subscription else { preconditionFailure("not a member") }
    var watch: Watch = Watch(channel.topic, life: subscription.reader.watch.life, offsets: offsets)
    known.raise(&watch.offsets)
    leave(&context)
    readAlone(watch, markedAt: context.monotonic, &context)
  }

  /// Writes the events that a member has yet to get, as far as it takes them.
  func feed(_ context: inout some TaskHost) {
    guard let client = stream.client(&context), let channel, let subscription = channel.subscription else { return }
    var isWritten = stream.flush(&context)
    while isWritten, next < channel.events.next {
      let entry: EventQueue.Entry = channel.events[next]
      if known.isEmpty {
        stream.rest.append(entry.chunk.text)
      } else if entry.mark == nil {
        stream.rest.append(entry.chunk.text(beyond: &known))
      } else if next >= marksFrom {
        // The shared mark may be behind the client's position.
        wantsMark = true
      }
      next += 1
      isWritten = stream.flush(&context)
    }
    guard isWritten else { return }
    if !known.isEmpty { known.removeAll(reachedBy: subscription.reader.watch.offsets) }
    if wantsMark, subscription.reader.watch.isWhole {
      wantsMark = false
      stream.rest.append(currentMark(subscription))
      isWritten = stream.flush(&context)
    }
    if exchange(&owesKeepalive, with: false) {
      stream.rest.append(.keepalive(age: (keepaliveAt - startedAt) / 1_000_000))
      isWritten = stream.flush(&context)
    }
    if wantsMark || !known.isEmpty { subscription.requestMark(for: channel) }
    // With nothing left to write, the end of the send needs no turn.
    client.pointee.isResting = isWritten
  }

  /// The mark of a member that has taken all events of its channel.
  private func currentMark(_ subscription: Subscription) -> EventText {
    guard !known.isEmpty else { return subscription.mark.chunk.text }
    var watch: Watch = subscription.reader.watch
    known.raise(&watch.offsets)
    return SharedMark(watch).chunk.text
  }
}
