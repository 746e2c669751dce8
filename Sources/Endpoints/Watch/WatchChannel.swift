import Engine
import Topology
import Wire

/// The clients of a core that watch the same topic, and their events. Each event is encoded once. A client that falls
/// behind the retained events reads the logs by itself until it has caught up.
final class WatchChannel {
  let topic: WatchTopic
  /// The source of its events; nil once the channel is closed.
  var subscription: Subscription?
  private(set) var events: EventQueue
  /// The events of the page that is being dispatched.
  var staged: WatchPiece = WatchPiece()
  /// The clients that have a position in `events`.
  var members: Roster<WatchTask> = Roster()
  /// The members, and the clients that are catching up to become members.
  private(set) var clientCount: Int = 0
  /// When it is closed if it still has no clients (monotonic nanoseconds).
  private(set) var expiry: UInt64 = 0
  /// Its index in `EventBudget`, while it has events.
  var heapIndex: Int = 0
  /// Whether it is in one of its subscription's lists of channels to mark.
  var awaitsMark: Bool = false
  /// Whether it is in `WatchState.deliveries`.
  private(set) var isScheduled: Bool = false
  /// `events.next` at the start of the current round of deliveries.
  private var roundEnd: UInt64 = 0
  /// The time of the last event, unless a mark follows it, and of the last mark (monotonic nanoseconds).
  private(set) var changedAt: UInt64?
  private var markedAt: UInt64

  /// Bytes of events that are retained for slow clients if the map has no history.
  private static var minimumBytes: Int { 64 << 10 }
  /// Nanoseconds for which events are retained for clients that reconnect, if the map has a history.
  private static var retention: UInt64 { 60_000_000_000 }
  /// A mark is due after this pause in the events, or this long after the last mark (nanoseconds).
  private static var markPause: UInt64 { 500_000_000 }
  private static var markInterval: UInt64 { 5_000_000_000 }

  init(_ topic: WatchTopic, start: [UInt64], now: UInt64) {
    self.topic = topic
    events = EventQueue(start: PackedOffsets(start))
    markedAt = now
  }

  func history(_ context: inout some TaskHost) -> Int {
    let setting: UInt64 = topic.map.withUnsafeBytes { context.maps.settings(of: $0).history }
    return setting == 0 ? 0 : min(Int(clamping: setting), EventBudget.largestHistory(&context))
  }

  /// Whether a client at this position lacks only events that are retained or still to come.
  func covers(_ watch: Watch) -> Bool {
    subscription?.canContinue(from: watch) == true && zip(watch.offsets, events.start.offsets).allSatisfy { $0 >= $1 }
  }

  // MARK: Lifetime

  func addClient(_ context: inout some TaskHost) {
    clientCount += 1
    context.state.watches.idleChannels.remove(self)
  }

  func removeClient(_ context: inout some TaskHost) {
    clientCount -= 1
    guard clientCount == 0, subscription != nil else { return }
    guard history(&context) > 0 else { return close(&context) }
    expiry = context.monotonic + Self.retention
    WatchState.retainIdle(self, &context)
  }

  /// Frees a channel that has no members.
  func close(_ context: inout some TaskHost) {
    discard(while: { _ in true }, &context)
    context.state.watches.idleChannels.remove(self)
    subscription.take()?.remove(self, &context)
  }

  // MARK: Events

  /// Queues events for all members.
  func publish(_ chunk: WatchPiece, _ context: inout some TaskHost) {
    changedAt = context.monotonic
    subscription?.requestMark(for: self)
    append(EventQueue.Entry(chunk: chunk), &context)
  }

  /// Queues a mark, or requests a later one if events are still arriving.
  func mark(_ context: inout some TaskHost) {
    guard let subscription else { return }
    // Without events, a member has asked because it was ahead of the reader.
    guard let changedAt else { return schedule(&context) }
    let now: UInt64 = context.monotonic
    guard subscription.reader.watch.isWhole, now >= min(changedAt + Self.markPause, markedAt + Self.markInterval) else {
      return subscription.requestMark(for: self)
    }
    (self.changedAt, markedAt) = (nil, now)
    append(EventQueue.Entry(chunk: subscription.mark.chunk, mark: subscription.mark), &context)
  }

  private func append(_ entry: EventQueue.Entry, _ context: inout some TaskHost) {
    events.append(entry)
    context.state.watches.budget.charge(entry, to: self)
    schedule(&context)
  }

  private func schedule(_ context: inout some TaskHost) {
    guard !isScheduled else { return }
    (isScheduled, roundEnd) = (true, events.next)
    members.startRound()
    context.state.watches.deliveries.append(self)
  }

  /// Continues the round with at most `quota` members, and schedules the rest.
  ///
  /// - Parameter isUrgent: whether the events are sent before the responses of this turn.
  func deliver(quota: inout Int, isUrgent: Bool, _ context: inout some TaskHost) {
    if members.isRoundComplete { quota -= 1 }
    while quota > 0, let member: WatchTask = members.next() {
      quota -= 1
      member.feed(&context)
      if isUrgent { context.connections.flushFirst(member.connection) }
    }
    guard members.isRoundComplete else { return context.state.watches.deliveries.append(self) }
    isScheduled = false
    trim(&context)
    if roundEnd < events.next { schedule(&context) }
  }

  /// Applies the map's history to the events that every member has been offered.
  private func trim(_ context: inout some TaskHost) {
    let (history, end): (Int, UInt64) = (history(&context), roundEnd)
    if history == 0, clientCount == members.count, context.state.watches.budget.used > EventBudget.reserve {
      let needed: UInt64 = slowestPosition
      discard(while: { $0.first < needed }, &context)
    }
    discard(while: { $0.bytes > max(history, Self.minimumBytes) && $0.first + 1 < end }, &context)
  }

  private var slowestPosition: UInt64 { members.elements.reduce(events.next) { min($0, $1.next) } }

  /// Discards the oldest events, and detaches the members that have not taken them.
  func discard(while condition: (EventQueue) -> Bool, _ context: inout some TaskHost) {
    var slowest: UInt64 = events.first
    while events.count > 0, condition(events) {
      if slowest == events.first {
        let slow: [WatchTask] = members.elements.filter { $0.next == slowest }
        if !slow.isEmpty {
          let start: [UInt64] = events.start.offsets
          for member in slow { member.detach(at: start, &context) }
        }
        slowest = slowestPosition
      }
      context.state.watches.budget.release(events.removeFirst(), of: self)
    }
  }
}
