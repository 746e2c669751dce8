import Basics
import Engine
import Wire

/// Reads the changes of a map: for one client until that has caught up, or for a subscription.
final class WatchReader: RequestTask {
  var id: UInt32 = 0
  var watch: Watch
  /// Nil for a subscription.
  let client: WatchTask?
  weak var subscription: Subscription?
  /// Whether there were events since the last mark, and whether it has asked how far all logs are.
  private(set) var hasChanges = false
  private var wantsPlaces = false
  /// When it last made a mark (monotonic nanoseconds); 0 for never.
  private var markedAt: UInt64
  private var isRetrying = false
  /// Since when some of its partitions can't be read (monotonic nanoseconds).
  private var failingSince: UInt64?
  /// Whether its client has no event id to resume with yet.
  var needsStartID = false
  /// Whether it waits in the `CatchUpQueue`.
  var isQueued = false
  /// Nested calls of `receive`.
  private var depth = 0

  /// Nanoseconds until a source that failed is asked again, at most.
  private static var retryInterval: UInt64 { 100_000_000 }

  init(_ watch: Watch, client: WatchTask?, markedAt: UInt64) {
    (self.watch, self.client, self.markedAt) = (watch, client, markedAt)
  }

  /// Whether it waits for a source's result, or has events that are not in its client's output yet.
  var holdsPage: Bool { watch.sources.contains { $0.isAsked } || client?.stream.rest.isEmpty == false }

  func start(_ context: inout some TaskHost) {
    context.register(self)
    proceed(&context)
  }

  /// Asks again after `retryLater`.
  func resume(_ context: inout some TaskHost) {
    isRetrying = false
    proceed(&context)
  }

  /// Has it ask in this turn or a later one, once its client has taken what was written.
  private func proceed(_ context: inout some TaskHost) {
    if let client { client.continueStream(&context) } else { context.state.watches.ready.append(self) }
  }

  func retryLater(_ context: inout some TaskHost) {
    guard !isRetrying else { return }
    isRetrying = true
    let now = context.monotonic
    context.retry(id, within: Self.retryInterval, now: now)
  }

  /// Milliseconds without a change after which a mark is set, and after which a subscription asks again at the latest;
  /// and those after which there is a mark although changes continue.
  private static var quiet: UInt64 { 1_000 }

  private static var longestWait: UInt64 { 10_000 }

  private static var markInterval: UInt64 { 5_000 }

  /// Polls the idle sources, and looks for sources of the remaining partitions.
  func askAll(_ context: inout some TaskHost) {
    for number in watch.sources.indices {
      let source = watch.sources[number]
      if !source.isAsked, !source.isGone, !source.isWhole || client == nil { ask(number, &context) }
    }
    var tried: Set<Int> = []
    var next = 0
    while let partition = watch.firstUntold(from: next) {
      next = partition + 1
      // All partitions of that owner, or of that core of this node; it says which of them it has.
      let owner = context.cluster.routes.table[partition].owner
      let isOwn = !context.cluster.routes.isRouted || owner == Routes.own
      let origin = isOwn ? context.core(of: PartitionID(UInt16(partition))) : Int(owner) + partitionCount
      guard tried.insert(origin).inserted else { continue }
      let number = watch.addSource(partition) { other in
        guard isOwn else { return context.cluster.routes.table[other].owner == owner }
        return (!context.cluster.routes.isRouted || context.cluster.routes.table[other].owner == Routes.own)
          && context.core(of: PartitionID(UInt16(other))) == origin
      }
      guard let number else { return }
      ask(number, &context)
    }
  }

  private func ask(_ number: Int, _ context: inout some TaskHost) {
    let source = watch.sources[number]
    var page = ChangePage()
    if source.isWhole {
      page.feed = source.feed
      page.next = source.next
    } else {
      // Until the source has caught up, it continues from the known offsets.
      page.places = watch.places(of: number)
    }
    page.hasStubs = true
    page.wantsPlaces = source.isWhole && source.wantsPlaces
    let wait = hasChanges || wantsPlaces ? Self.quiet : Self.longestWait
    watch.setAsked(number, true)
    let (partition, timeout) = (PartitionID(UInt16(source.partition)), UInt32(page.wantsPlaces ? 0 : wait))
    let result = watch.topic.withOperation(page, partition, timeout: timeout) {
      context.submit($0, replyTo: .task(id, element: UInt32(number), client: nil))
    }
    if let result { receive(result, element: number, &context) }
  }

  /// Handles a source's result.
  func receive(_ result: OperationResult, element number: Int, _ context: inout some TaskHost) {
    guard isWanted(&context) else {
      context.unregister(id)
      return
    }
    watch.setAsked(number, false)
    guard !context.cluster.isCutOff(now: context.monotonic, context.limits),
      isCurrent(watch.topic, &context)
    else { return end(&context) }
    var chunk = WatchPiece()
    guard watch.life == context.cluster.life else {
      // What copies had is lost for good: all that there is now replaces what clients know.
      watch.life = context.cluster.life
      watch.restart()
      watch.reset(Array(0..<partitionCount), into: &chunk)
      give(chunk, &context)
      return retryLater(&context)
    }
    let source = watch.sources[number]
    guard result.status == .ok, let page = ChangePage(result.value), page.feed != 0 || source.isWhole else {
      // Its partitions may have moved: who has them is asked again in a moment.
      watch.lose(number)
      return retry(after: source, &context)
    }
    guard page.feed != 0 else {
      // The number says nothing there any more; how far the logs are known still does.
      watch.restart(number)
      return resumeSoon(&context)
    }
    let records = UnsafeRawBufferPointer(rebasing: result.value[min(page.recordsStart, result.value.count)...])
    if watch.topic.showsValues, let stub = page.stub(records),
      context.state.watches.values.find(stub, in: PartitionID(hash: stub.hash)) == nil
    {
      watch.setAsked(number, true)
      return LargeValues.fetch(stub, page: result.value, for: self, source: number, &context)
    }
    let isTold = watch.take(page, records, from: number, into: &chunk) {
      LargeValues.value(of: $0, in: PartitionID(hash: $0.hash), isInLog: false, &context)
    }
    if !chunk.events.isEmpty { hasChanges = true }
    let isQuiet = source.isWhole && page.isWhole && page.count == 0
    if mayMark(isQuiet: isQuiet, &context) {
      chunk.appendMark(watch.mark)
      hasChanges = false
      markedAt = context.monotonic
    }
    give(chunk, &context)
    guard isTold else { return retry(after: source, &context) }
    if !source.isWhole || watch.isWhole { failingSince = nil }
    // Some of its partitions are somebody else's by now.
    if watch.untold > 0 { retryLater(&context) }
    guard client == nil, page.isWhole, depth < 4 else { return resumeSoon(&context) }
    // The source has caught up, so this is a long poll and needs no turn of its own.
    depth += 1
    ask(number, &context)
    depth -= 1
  }

  /// Asks again in a moment for the partitions of a source that failed, unless that has gone on for too long. Where the
  /// whole cluster lacks a partition nothing changes, so subscribers miss nothing and stay.
  private func retry(after source: Watch.Source, _ context: inout some TaskHost) {
    let since = failingSince ?? context.monotonic
    failingSince = since
    let missesNothing = client == nil && context.cluster.isStalled(PartitionID(UInt16(source.partition)))
    guard context.monotonic < since + Self.longestWait * 1_000_000 || missesNothing else { return end(&context) }
    retryLater(&context)
  }

  /// Whether a topic's map still has the mode under which its keys are watched.
  private func isCurrent(_ topic: WatchTopic, _ context: inout some TaskHost) -> Bool {
    topic.map.withUnsafeBytes { context.maps.marked(KeyRef.unmarked($0)).elementsEqual($0) }
  }

  /// Whether clients are due a mark to resume from: when they have first caught up, and after
  /// changes when it is quiet. Sources are asked first how far they are.
  private func mayMark(isQuiet: Bool, _ context: inout some TaskHost) -> Bool {
    guard watch.isWhole else { return false }
    if client != nil {
      return markedAt == 0 || hasChanges && context.monotonic >= markedAt + Self.quiet * 1_000_000
    }
    if wantsPlaces {
      guard !watch.hasNews else { return false }
      wantsPlaces = false
      return hasChanges
    }
    let isDue = isQuiet || context.monotonic >= markedAt + Self.markInterval * 1_000_000
    if isDue, hasChanges || subscription?.members.contains(where: { $0.known != nil }) == true {
      wantsPlaces = true
      watch.askForPlaces()
    }
    return false
  }

  /// Ends the streams that it can't keep up to date. Their clients resume here or elsewhere.
  private func end(_ context: inout some TaskHost) {
    let subscription = subscription
    for member in client.map({ [$0] }) ?? subscription?.members ?? [] where member.isConnected(&context) {
      member.cancel(&context)
    }
    subscription?.remove(&context)
    self.subscription = nil
  }

  /// Whether anybody still wants its events.
  private func isWanted(_ context: inout some TaskHost) -> Bool {
    guard let client else { return subscription != nil }
    return client.reader === self && client.isConnected(&context)
  }

  private func give(_ chunk: WatchPiece, _ context: inout some TaskHost) {
    if let subscription {
      if !chunk.events.isEmpty || !chunk.places.isEmpty { subscription.publish(chunk, &context) }
    } else if let stream = client?.stream {
      if needsStartID, let first = chunk.events.first {
        needsStartID = false
        // A line of the first event, unless that is a mark.
        if first.offset != .max { stream.rest.append(EventText(Array("id: ".utf8) + watch.startID + [10])) }
      }
      if context.memoryPressure == .critical {
        let (cores, now) = (context.coreCount, context.monotonic)
        context.state.watches.catchingUp.pause(afterBytes: chunk.text.bytes.count, cores: cores, now: now)
      }
      stream.rest.append(chunk.text)
      stream.flush(&context)
    }
  }

  /// Continues in the next turn, or when the client has taken what was written. A client that has caught up joins the
  /// subscription.
  private func resumeSoon(_ context: inout some TaskHost) {
    if let client {
      if watch.isWhole { return client.join(after: self, &context) }
      if client.stream.isDrained(&context) { context.state.watches.catchingUp.append(self) }
    } else {
      context.state.watches.ready.append(self)
    }
  }
}
