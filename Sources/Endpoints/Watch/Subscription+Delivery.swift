import Basics
import Engine
import Topology

extension Subscription {
  /// Clients that get events in one turn, so that other requests are served too.
  private static var clientsPerTurn: Int { 256 }
  /// So few clients hear of a change before its author gets the response.
  private static var few: Int { 4 }
  /// Nanoseconds for which events are kept for clients that return, if the map has a history.
  private static var retention: UInt64 { 60_000_000_000 }

  /// Has all clients get these events.
  func publish(_ chunk: WatchPiece, _ context: inout some TaskHost) {
    append(chunk)
    if served == members.count {
      served = 0
      deliver(&context)
    } else {
      isAgain = true
    }
    trim(&context)
  }

  /// Gives events to the next clients of this round.
  fileprivate func deliver(_ context: inout some TaskHost) {
    var left = Self.clientsPerTurn
    while served < members.count, left > 0 {
      let client = members[served]
      if client.isConnected(&context) {
        client.feed(from: self, &context)
        if members.count <= Self.few { context.flushFirst(client.connection) }
        served += 1
        left -= 1
      } else {
        members.swapAt(served, members.count - 1)
        members.removeLast()
      }
    }
    if served == members.count, isAgain { (isAgain, served) = (false, 0) }
    if served < members.count { context.state.watches.isUnfinished = true }
  }

  private func history(_ context: inout some TaskHost) -> UInt64 {
    reader.watch.topic.map.withUnsafeBytes { context.maps.settings(of: $0).history }
  }

  /// Drops events beyond what is kept, and detaches the clients that haven't taken them.
  private func trim(_ context: inout some TaskHost) {
    let most = UInt64(context.configuration.memoryLimit / 16)
    let wanted = max(Subscription.leastBytes, Int(clamping: min(history(&context), most)))
    // Clients that are yet to be served in this round aren't slow.
    let bound = served < members.count ? 8 * wanted : wanted
    guard bytes > bound else { return }
    var least = members.reduce(next) { min($0, $1.next) }
    while bytes > bound, next - first > 1 {
      if least == first {
        let slow = members.filter { $0.next == least }
        removeMembers { $0.next == least }
        context.state.watches.isUnfinished = true
        for client in slow where client.isConnected(&context) { client.detach(from: self, &context) }
        least = members.reduce(next) { min($0, $1.next) }
      }
      removeFirst()
    }
  }

  /// Sends heartbeats to a few clients, and removes the subscription once nobody needs it.
  fileprivate func sendHeartbeats(_ context: inout some TaskHost) {
    let (count, now) = (members.count, context.monotonic)
    for _ in 0..<min(count, count / Int(WatchState.heartbeat / WatchState.beatInterval) + 1) {
      beat = (beat + 1) % count
      let stream: StreamedResponse = members[beat].stream
      guard now >= stream.wroteAt + WatchState.heartbeat / 2, stream.isDrained(&context) else { continue }
      stream.rest.append(.heartbeat)
      stream.flush(&context)
    }
    guard count == 0 else {
      deserted = 0
      return
    }
    if deserted == 0 { deserted = now }
    if history(&context) == 0 || now >= deserted + Self.retention { remove(&context) }
  }

  func remove(_ context: inout some TaskHost) {
    context.state.watches.remove(self)
    context.unregister(reader.id)
  }
}

extension WatchState {
  /// The longest silence on a stream, and the shortest interval between two rounds of heartbeats (nanoseconds).
  fileprivate static var heartbeat: UInt64 { 15_000_000_000 }
  fileprivate static var beatInterval: UInt64 { 10_000_000 }
  /// Readers that continue in one turn: each may scan all logs.
  private static var readersPerTurn: Int { 8 }

  mutating func scheduleBeat(now: UInt64) { nextBeat = min(nextBeat, now + Self.beatInterval) }

  /// Continues readers, deliveries and heartbeats; when `deadline` has come.
  static func turn(_ context: inout some TaskHost) {
    let ready = context.state.watches.ready.prefix(readersPerTurn)
    context.state.watches.ready.removeFirst(ready.count)
    for reader in ready where context.isRegistered(reader.id) {
      reader.askAll(&context)
      context.turn.scratch.reset()
    }
    let isThrottled = context.memoryPressure > .normal
    context.state.watches.catchingUp.isThrottled = isThrottled
    for _ in 0..<(isThrottled ? 1 : readersPerTurn) {
      let now = context.monotonic
      guard let reader = context.state.watches.catchingUp.next(now: now) else { break }
      // Another source may have answered meanwhile. The reader is queued again when its client has taken that.
      if context.isRegistered(reader.id), reader.client?.stream.isDrained(&context) != false { reader.askAll(&context) }
      context.turn.scratch.reset()
    }
    if context.state.watches.isUnfinished {
      context.state.watches.isUnfinished = false
      for subscription in context.state.watches.subscriptions where subscription.served < subscription.members.count {
        subscription.deliver(&context)
      }
    }
    if context.monotonic >= context.state.watches.nextBeat { beat(&context) }
    if context.state.watches.values.hasReleases { LargeValues.release(&context) }
  }

  private static func beat(_ context: inout some TaskHost) {
    var most = 1
    let hasGone = context.state.watches.hasGone
    context.state.watches.hasGone = false
    for subscription in context.state.watches.subscriptions {
      if hasGone {
        subscription.removeMembers { !$0.isConnected(&context) }
        context.state.watches.isUnfinished = true
      }
      most = max(most, subscription.members.count)
      subscription.sendHeartbeats(&context)
    }
    let next = context.monotonic + max(beatInterval, heartbeat / 2 / UInt64(most))
    context.state.watches.nextBeat = context.state.watches.subscriptions.isEmpty ? .max : next
  }
}
