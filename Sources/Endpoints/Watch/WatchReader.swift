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
  /// Whether its client got events since the last mark, and whether it has asked how far all logs are.
  private(set) var hasChanges = false
  private var wantsPlaces = false
  /// When it last made a mark (monotonic nanoseconds); 0 for never.
  private var markedAt: UInt64
  private var isRetrying = false
  /// Since when some of its partitions can't be read (monotonic nanoseconds).
  private var failingSince: UInt64?
  /// Whether its client has no event id to resume with yet.
  var needsStartID = false
  /// Whether it waits in the `CatchUpQueue`, or in `WatchState.ready`.
  var isQueued = false
  /// Nested calls of `receive`.
  private var depth = 0
  /// Its part of its client's `readerBytes`.
  private var countedBytes: Int = 0

  /// Nanoseconds until a source that failed is asked again, at most.
  private static var retryInterval: UInt64 { 100_000_000 }
  /// Bytes that a subscription reads from a source without catching up before it is split: about ten round trips.
  private static var maximumBacklog: Int { 128 << 10 }
  /// Bytes of its offsets and sources.
  private var footprint: Int { 12 << 10 + 24 * watch.asOf.capacity }

  init(_ watch: Watch, client: WatchTask?, markedAt: UInt64) {
    (self.watch, self.client, self.markedAt) = (watch, client, markedAt)
  }

  deinit { client?.stream.readerBytes -= countedBytes }

  private func countMemory() {
    client?.stream.readerBytes += footprint - countedBytes
    countedBytes = footprint
  }

  /// Whether it waits for a source's result, or has events that are not in its client's output yet.
  var holdsPage: Bool { watch.sources.contains { $0.isAsked } || client?.stream.rest.isEmpty == false }

  func start(_ context: inout some TaskHost) {
    context.tasks.add(self)
    countMemory()
    proceed(&context)
  }

  /// Asks again after `retryLater`.
  func resume(_ context: inout some TaskHost) {
    isRetrying = false
    proceed(&context)
  }

  /// Has it ask in this turn or a later one, once its client has taken what was written.
  private func proceed(_ context: inout some TaskHost) {
    if let client { return client.continueStream(&context) }
    if !exchange(&isQueued, with: true) { context.state.watches.ready.append(self) }
  }

  func retryLater(_ context: inout some TaskHost) {
    guard !isRetrying else { return }
    isRetrying = true
    let now = context.monotonic
    context.tasks.retry(id, within: Self.retryInterval, now: now)
  }

  /// Milliseconds without a change after which a mark is set, and after which a subscription asks again at the latest.
  private static var quiet: UInt64 { 1_000 }

  private static var longestWait: UInt64 { 10_000 }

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
      let origin = isOwn ? context.shard.core(of: PartitionID(UInt16(partition))) : Int(owner) + partitionCount
      guard tried.insert(origin).inserted else { continue }
      let number = watch.addSource(partition) { other in
        guard isOwn else { return context.cluster.routes.table[other].owner == owner }
        return (!context.cluster.routes.isRouted || context.cluster.routes.table[other].owner == Routes.own)
          && context.shard.core(of: PartitionID(UInt16(other))) == origin
      }
      guard let number else { return }
      ask(number, &context)
    }
  }

  private func ask(_ number: Int, _ context: inout some TaskHost) {
    // The result of another source may have ended this reader.
    guard context.tasks.contains(id) else { return }
    let source = watch.sources[number]
    var page = ChangePage()
    if source.isWhole {
      page.feed = source.feed
      page.next = source.next
    } else {
      // Until the source has caught up, it continues from the known offsets.
      page.places = watch.places(of: number)
      context.turn.budget.charge(page.places.count * TurnBudget.operationCost)
    }
    page.hasStubs = true
    page.wantsPlaces = source.isWhole && source.wantsPlaces
    // An idle reader checks its sources once for each heartbeat of its streams.
    let idleWait: UInt64 = max(Self.longestWait, UInt64(context.limits.streamHeartbeat) * 2 / 3)
    let wait = source.pace.timeout ?? (needsOffsets || wantsPlaces ? Self.quiet : idleWait)
    let isUnfiltered: Bool = source.isWhole && source.pace.timeout == nil && !page.wantsPlaces
    let topic: WatchTopic = isUnfiltered ? WatchTopic(map: watch.topic.map, prefix: []) : watch.topic
    watch.setAsked(number, true)
    let (partition, timeout) = (PartitionID(UInt16(source.partition)), UInt32(page.wantsPlaces ? 0 : wait))
    let result = topic.withOperation(page, partition, timeout: timeout) {
      context.submit($0, replyTo: .task(id, element: UInt32(number), client: nil))
    }
    if let result { receive(result, element: number, &context) }
  }

  /// Handles a source's result.
  func receive(_ result: OperationResult, element number: Int, _ context: inout some TaskHost) {
    guard isWanted(&context) else {
      context.tasks.remove(id)
      return
    }
    watch.setAsked(number, false)
    guard !context.cluster.isCutOff(now: context.monotonic, context.limits),
      isCurrent(watch.topic, &context)
    else { return end(&context) }
    guard watch.life == context.cluster.life else {
      // What copies had is lost for good: all that there is now replaces what clients know.
      if let subscription { return subscription.close(keepingStreams: true, &context) }
      var chunk: WatchPiece = WatchPiece()
      markedAt = 0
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
    let missing: RecordView? = page.stub(records).flatMap { lacksValue(of: $0, &context) ? $0 : nil }
    // After a split, the new readers request this page again.
    if source.backlog + (missing?.value.count ?? 0) > Self.maximumBacklog, subscription?.split(&context) == true {
      return
    }
    if let missing {
      watch.setAsked(number, true)
      return LargeValues.fetch(missing, page: result.value, for: self, source: number, &context)
    }
    var changes: Watch.Changes = Watch.Changes()
    let isTold = watch.take(page, records, from: number, into: &changes)
    if let subscription {
      subscription.dispatch(changes, &context)
      let hasTimedOut: Bool = source.isWhole && page.isWhole && page.count == 0 && !source.isCounting
      refreshOffsets(isQuiet: hasTimedOut && watch.sources[number].pace.timeout == nil, &context)
    } else {
      give(encode(changes, &context), &context)
    }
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

  /// Whether the value of a stub must be fetched.
  private func lacksValue(of stub: RecordView, _ context: inout some TaskHost) -> Bool {
    (subscription?.needsValue(of: stub.key) ?? watch.topic.showsValues)
      && context.state.watches.values.find(stub, in: PartitionID(hash: stub.hash)) == nil
  }

  /// The events for its client, with a mark if that has caught up.
  private func encode(_ changes: Watch.Changes, _ context: inout some TaskHost) -> WatchPiece {
    var chunk: WatchPiece = WatchPiece()
    if !changes.resets.isEmpty { chunk.appendReset(changes.resets) }
    for record in changes.records { chunk.append(record, showsValue: watch.topic.showsValues, &context) }
    if !chunk.events.isEmpty { hasChanges = true }
    if watch.isWhole, markedAt == 0 || hasChanges && context.monotonic >= markedAt + Self.quiet * 1_000_000 {
      chunk.appendMark(watch.mark)
      (hasChanges, markedAt) = (false, context.monotonic)
    }
    return chunk
  }

  private var needsOffsets: Bool { watch.hasNews || subscription?.needsMarks == true }

  /// Asks the sources for their offsets about once a second while there are changes, and then has marks sent.
  private func refreshOffsets(isQuiet: Bool, _ context: inout some TaskHost) {
    guard watch.isWhole else { return }
    if wantsPlaces {
      guard !watch.awaitsPlaces else { return }
      (wantsPlaces, markedAt) = (false, context.monotonic)
      subscription?.startMarking(&context)
    } else if isQuiet || context.monotonic >= markedAt + Self.quiet * 1_000_000, needsOffsets {
      wantsPlaces = true
      watch.askForPlaces()
    }
  }

  /// Ends the streams that it can't keep up to date. Their clients resume here or elsewhere.
  private func end(_ context: inout some TaskHost) {
    client?.cancel(&context)
    subscription?.close(keepingStreams: false, &context)
  }

  /// Whether anybody still wants its events.
  private func isWanted(_ context: inout some TaskHost) -> Bool {
    guard let client else { return subscription != nil }
    return client.reader === self && client.isConnected(&context)
  }

  private func give(_ chunk: WatchPiece, _ context: inout some TaskHost) {
    guard let stream = client?.stream else { return }
    if needsStartID, let first = chunk.events.first {
      needsStartID = false
      // A line of the first event, unless that is a mark.
      if first.offset != .max { stream.rest.append(EventText(Array("id: ".utf8) + watch.startID + [10])) }
    }
    if context.memoryPressure == .critical {
      let (cores, now) = (context.shard.coreCount, context.monotonic)
      context.state.watches.catchingUp.pause(afterBytes: chunk.text.bytes.count, cores: cores, now: now)
    }
    stream.rest.append(chunk.text)
    if !chunk.text.isEmpty { stream.unsharedBytes += chunk.text.bytes.capacity }
    countMemory()
    stream.flush(&context)
  }

  /// Continues in the next turn, or when the client has taken what was written. A client that has caught up joins the
  /// subscription.
  private func resumeSoon(_ context: inout some TaskHost) {
    if let client {
      if watch.isWhole { return client.join(after: self, &context) }
      if client.stream.isDrained(&context) { context.state.watches.catchingUp.append(self) }
    } else {
      proceed(&context)
    }
  }
}
