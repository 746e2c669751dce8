import Basics
import Engine

/// The watchers of one core, and the work that they have queued for its turns.
struct WatchState {
  /// The large values of watchers and followers.
  var values: LargeValues = LargeValues()
  /// The readers of subscriptions that may continue in the next turn, and those of single clients.
  var ready: [WatchReader] = []
  var catchingUp: CatchUpQueue = CatchUpQueue()
  var maps: [[UInt8]: WatchedMap] = [:]
  let budget: EventBudget = EventBudget()
  /// The channels that have events to deliver, and the subscriptions that have channels to mark.
  var deliveries: ArraySlice<WatchChannel> = []
  var marking: ArraySlice<Subscription> = []
  /// The members of all channels, and the channels that only retain a history.
  var members: Roster<WatchTask> = Roster()
  var idleChannels: Roster<WatchChannel> = Roster()
  /// When the next of these are visited (monotonic nanoseconds).
  private var nextSweep: UInt64 = .max
  var keepalives: Keepalives = Keepalives()

  /// Clients that get events at a time, so that other requests are served too.
  private static var clientsPerTurn: Int { Turn.responses }
  /// Up to this many clients receive a change before its author gets the response.
  private static var urgentClients: Int { 4 }
  /// Readers that continue in one turn: each may scan all logs.
  private static var readersPerTurn: Int { 8 }
  /// The shortest interval between the steps of a sweep (nanoseconds).
  private static var sweepInterval: UInt64 { 10_000_000 }

  /// Maps that can be watched even under critical `MemoryPressure`.
  private static var guaranteedMaps: Int { 16 }

  /// Bytes of retained positions: each watched map has a reader, a subscription and a channel with all offsets.
  var positionBytes: Int { maps.count * (24 << 10) }

  /// When a turn is needed (monotonic nanoseconds).
  @inline(__always) var deadline: UInt64 {
    let hasWork: Bool = !ready.isEmpty || !deliveries.isEmpty || !marking.isEmpty || values.hasReleases
    return hasWork ? 0 : min(nextSweep, catchingUp.deadline, keepalives.deadline)
  }

  /// Finds or opens the channel of a topic. Returns nil if no subscription reads its keys.
  func channel(for topic: WatchTopic, now: UInt64) -> WatchChannel? {
    guard let map: WatchedMap = maps[topic.map] else { return nil }
    return map[topic] ?? map.subscription(covering: topic.prefix)?.addChannel(topic, now: now)
  }

  /// Opens a channel with a new subscription, at the position of a client that has caught up. Returns nil if there is
  /// no memory: the client may have been admitted long ago, and a subscription takes several times as much.
  static func subscribe(at position: Watch, _ context: inout some TaskHost) -> WatchChannel? {
    guard context.memoryPressure < .critical || context.state.watches.maps.count < guaranteedMaps else { return nil }
    let topic: WatchTopic = position.topic
    // While only one prefix is watched, the owners need not send the rest of the map.
    let prefix: [UInt8] = context.state.watches.maps[topic.map] == nil ? topic.prefix : []
    let watch: Watch = Watch(WatchTopic(map: topic.map, prefix: prefix), life: position.life, offsets: position.offsets)
    return Subscription(watch, &context).addChannel(topic, now: context.monotonic)
  }

  /// Keeps a channel without clients until it expires. No connection bounds the number of these, so memory does.
  static func retainIdle(_ channel: WatchChannel, _ context: inout some TaskHost) {
    let limit: Int = max(1024, context.configuration.memoryLimit / (256 << 10))
    guard context.state.watches.idleChannels.count < limit else { return channel.close(&context) }
    let now: UInt64 = context.monotonic
    context.state.watches.idleChannels.insert(channel)
    context.state.watches.scheduleSweep(now: now)
  }

  mutating func scheduleSweep(now: UInt64) { nextSweep = min(nextSweep, now + Self.sweepInterval) }

  /// Continues readers, marks, deliveries and heartbeats, once `deadline` has come.
  static func turn(_ context: inout some TaskHost) {
    continueReaders(&context)
    // Marks wait for a backlog of deliveries instead of adding to it.
    var quota: Int = max(1, clientsPerTurn - context.state.watches.deliveries.count)
    while quota > 0, let subscription: Subscription = context.state.watches.marking.popFirst() {
      subscription.continueMarking(quota: &quota, &context)
    }
    if context.state.watches.marking.isEmpty { context.state.watches.marking = [] }
    if !context.turn.budget.isResting {
      deliver(&context)
      if !context.state.watches.deliveries.isEmpty { context.turn.budget.exhaust() }
    }
    if context.monotonic >= context.state.watches.nextSweep { sweep(&context) }
    if context.monotonic >= context.state.watches.keepalives.deadline { Keepalives.send(&context) }
    if context.state.watches.values.hasReleases { LargeValues.release(&context) }
  }

  private static func continueReaders(_ context: inout some TaskHost) {
    let ready: ArraySlice<WatchReader> = context.state.watches.ready.prefix(readersPerTurn)
    context.state.watches.ready.removeFirst(ready.count)
    for reader in ready where context.tasks.contains(reader.id) {
      reader.isQueued = false
      reader.askAll(&context)
      context.turn.scratch.reset()
    }
    let isThrottled: Bool = context.memoryPressure > .normal
    context.state.watches.catchingUp.isThrottled = isThrottled
    for step in 0..<(isThrottled ? 1 : readersPerTurn) where context.turn.budget.allowsStep(isFirst: step == 0) {
      let now: UInt64 = context.monotonic
      guard let reader: WatchReader = context.state.watches.catchingUp.next(now: now) else { break }
      // Another source may have answered meanwhile. The reader is queued again when its client has taken that.
      if context.tasks.contains(reader.id), reader.client?.stream.isDrained(&context) != false {
        reader.askAll(&context)
      }
      context.turn.scratch.reset()
    }
  }

  /// Sends queued events to the next clients. Channels take turns.
  static func deliver(_ context: inout some TaskHost) {
    var quota: Int = clientsPerTurn
    while quota > 0, let channel: WatchChannel = context.state.watches.deliveries.popFirst() {
      let isUrgent: Bool = clientsPerTurn - quota + channel.members.count <= urgentClients
      channel.deliver(quota: &quota, isUrgent: isUrgent, &context)
    }
    // An empty slice still retains its former elements.
    if context.state.watches.deliveries.isEmpty { context.state.watches.deliveries = [] }
    context.state.watches.budget.enforce(&context)
  }

  /// Sends heartbeats to a few members, and closes a few expired channels.
  private static func sweep(_ context: inout some TaskHost) {
    let (state, now): (EndpointState, UInt64) = (context.state, context.monotonic)
    let heartbeat: UInt64 = UInt64(context.limits.streamHeartbeat) * 1_000_000
    let (sweepPeriod, silence): (UInt64, UInt64) = (heartbeat / 3, heartbeat / 2)
    let count: UInt64 = UInt64(max(state.watches.members.count, state.watches.idleChannels.count))
    state.watches.nextSweep = count == 0 ? .max : now + max(sweepInterval, sweepPeriod / count)
    for _ in 0...count / (sweepPeriod / sweepInterval) {
      if let channel: WatchChannel = state.watches.idleChannels.cycle(), now >= channel.expiry {
        channel.close(&context)
      }
      guard let stream: StreamedResponse = state.watches.members.cycle()?.stream, now >= stream.wroteAt + silence,
        stream.isDrained(&context)
      else { continue }
      stream.rest.append(.heartbeat)
      stream.flush(&context)
    }
  }

  /// Returns a violated invariant, or nil.
  func checkInvariants() -> String? {
    let channels: [WatchChannel] = maps.values.flatMap(\.subscriptions).flatMap(\.channels.elements)
    for channel in channels {
      let retained: ClosedRange<UInt64> = channel.events.first...channel.events.next
      for member in channel.members.elements where !retained.contains(member.next) {
        return "a client waits for events that are gone"
      }
    }
    if channels.reduce(0, { $0 + $1.members.count }) != members.count { return "a member has no channel" }
    if channels.count(where: { $0.clientCount == 0 }) != idleChannels.count { return "an idle channel never expires" }
    let footprint: Int = channels.reduce(0) { $0 + $1.events.footprint }
    return budget.used < footprint || footprint == 0 && budget.used > 0 ? "retained events are miscounted" : nil
  }
}
