import Wire

// What all clients of a core get that watch the same keys: see `Subscription`.
extension Core {
  /// Clients that get events in one turn: others have requests, too.
  private static var together: Int { 256 }
  /// So few hear of a change before its author gets an answer: a send takes longer than all else that this needs.
  private static var few: Int { 4 }
  /// Readers that go on in one turn: each may look through all logs.
  private static var readersTogether: Int { 8 }
  /// How long a client hears nothing at most (nanoseconds), and how often some are told that their streams are alive.
  private static var heartbeat: UInt64 { 15_000_000_000 }
  private static var beatInterval: UInt64 { 10_000_000 }
  /// How long events are kept for clients that come back, where a map's settings ask for a history.
  private static var memory: UInt64 { 60_000_000_000 }

  // MARK: Coming and going

  /// A client knows all there is, and gets from now on what the others get.
  mutating func join(_ reader: WatchReader) {
    guard let client = reader.client else { return }
    if let subscription = resources.watches[reader.watch.topic] {
      guard subscription.covers(reader.watch, isChecked: true) else {
        // The others are further by more than is kept for them.
        reader.watch.restart()
        return resumeWatch(client)
      }
      enter(client, subscription, reader.watch.offsets)
    } else {
      var watch = Watch(reader.watch.topic, life: reader.watch.life)
      watch.offsets = reader.watch.offsets
      let subscription = Subscription(WatchReader(id: resources.newNumber(), watch, client: nil))
      subscription.reader.markedAt = monotonic
      resources.watches.add(subscription)
      enter(client, subscription, watch.offsets)
      resources.watches.ready.append(subscription.reader)
    }
    resources.watches.readers[reader.id] = nil
  }

  /// Adds a client that knows logs up to these offsets, which the subscription covers.
  mutating func enter(_ client: Gather, _ subscription: Subscription, _ known: [UInt64]) {
    client.reader = nil
    client.subscription = subscription
    client.known = known
    client.place = subscription.first
    client.marksFrom = subscription.next
    // It gets what it lacks here, and the rest with the others.
    subscription.members.append(client)
    if subscription.served == subscription.members.count - 1 { subscription.served += 1 }
    resources.watches.nextBeat = min(resources.watches.nextBeat, monotonic + Core.beatInterval)
    feed(client, subscription)
  }

  /// A client's connection is gone.
  mutating func leaveStream(_ id: UInt32) {
    guard let client = resources.gathers.removeValue(forKey: id) else { return }
    if let reader = client.reader { resources.watches.readers[reader.id] = nil }
    guard client.subscription != nil else { return }
    resources.watches.hasGone = true
    resources.watches.nextBeat = min(resources.watches.nextBeat, monotonic + Core.beatInterval)
  }

  private func isThere(_ client: Gather) -> Bool {
    connections.find(client.connection)?.pointee.stream == client.id && client.id != 0
  }

  /// A client is too slow: it reads the logs by itself, from where it is.
  private mutating func detach(_ client: Gather, _ subscription: Subscription) {
    var watch = subscription.start
    if let known = client.known {
      for partition in 0..<partitionCount where watch.asOf[partition] == nil {
        watch.offsets[partition] = max(watch.offsets[partition], known[partition])
      }
    }
    client.subscription = nil
    client.known = nil
    readOn(watch, for: client, markedAt: monotonic)
  }

  // MARK: Events

  /// Has all clients get these events.
  mutating func publish(_ piece: WatchPiece, _ subscription: Subscription) {
    subscription.append(piece)
    if subscription.served == subscription.members.count {
      subscription.served = 0
      deliver(subscription)
    } else {
      subscription.isAgain = true
    }
    trim(subscription)
  }

  /// Gives events to the next clients that haven't got them yet.
  private mutating func deliver(_ subscription: Subscription) {
    var left = Core.together
    while subscription.served < subscription.members.count, left > 0 {
      let client = subscription.members[subscription.served]
      if isThere(client) {
        feed(client, subscription)
        if subscription.members.count <= Core.few { connections.flushFirst(client.connection) }
        subscription.served += 1
        left -= 1
      } else {
        subscription.members.swapAt(subscription.served, subscription.members.count - 1)
        subscription.members.removeLast()
      }
    }
    if subscription.served == subscription.members.count, subscription.isAgain {
      subscription.isAgain = false
      subscription.served = 0
    }
    if subscription.served < subscription.members.count { resources.watches.isUnfinished = true }
  }

  /// Writes to a client what it has yet to get, as far as it takes it.
  mutating func feed(_ client: Gather, _ subscription: Subscription) {
    guard let connection = connections.find(client.connection), connection.pointee.state == .open else { return }
    var isWritten = writeRest(client, connection)
    while isWritten, client.place < subscription.next {
      let number = client.place
      client.place += 1
      if client.known == nil {
        client.rest.append(subscription.text(number))
      } else {
        let knowsAsMuch =
          number >= client.marksFrom && client.place == subscription.next && subscription.isBeyond(client.known!)
        client.rest.append(subscription[number].text(beyond: &client.known!, marks: knowsAsMuch))
      }
      isWritten = writeRest(client, connection)
    }
    guard isWritten else { return }
    if let known = client.known, subscription.isBeyond(known) { client.known = nil }
    if client.wantsMark, subscription.reader.watch.isWhole {
      client.wantsMark = false
      client.rest.append(subscription.mark)
      isWritten = writeRest(client, connection)
    }
    // Nothing is left to be said: nobody needs to know when this was sent.
    connection.pointee.isResting = isWritten
  }

  /// Lets go of events beyond what is kept, and of clients that didn't take them.
  private mutating func trim(_ subscription: Subscription) {
    let topic = subscription.reader.watch.topic
    let history = topic.map.withUnsafeBytes { keyspace.maps.settings(of: $0).history }
    let wanted = max(Subscription.leastBytes, Int(clamping: min(history, UInt64(shard.configuration.memoryLimit / 16))))
    // Clients that are yet to be served in this round aren't slow.
    let bound = subscription.served < subscription.members.count ? 8 * wanted : wanted
    guard subscription.bytes > bound else { return }
    var least = subscription.members.reduce(subscription.next) { min($0, $1.place) }
    while subscription.bytes > bound, subscription.next - subscription.first > 1 {
      if least == subscription.first {
        let slow = subscription.members.filter { $0.place == least }
        subscription.removeMembers { $0.place == least }
        resources.watches.isUnfinished = true
        for client in slow where isThere(client) { detach(client, subscription) }
        least = subscription.members.reduce(subscription.next) { min($0, $1.place) }
      }
      subscription.removeFirst()
    }
  }

  // MARK: Time

  /// What those who watch need once per turn.
  mutating func turnWatches() {
    if monotonic >= resources.watches.nextRetry {
      resources.watches.nextRetry = .max
      let retries = resources.watches.retries
      resources.watches.retries = []
      resources.readyStreams += resources.watches.retriedStreams
      resources.watches.retriedStreams = []
      for reader in retries {
        reader.isRetrying = false
        if let client = reader.client { resumeWatch(client) } else { resources.watches.ready.append(reader) }
      }
    }
    if !resources.watches.ready.isEmpty {
      let ready = resources.watches.ready.prefix(Core.readersTogether)
      resources.watches.ready.removeFirst(ready.count)
      for reader in ready where resources.watches.readers[reader.id] != nil {
        watchOn(reader)
        shard.turn.scratch.reset()
      }
    }
    if resources.watches.isUnfinished {
      resources.watches.isUnfinished = false
      for subscription in resources.watches.subscriptions where subscription.served < subscription.members.count {
        deliver(subscription)
      }
    }
    if monotonic >= resources.watches.nextBeat { beat() }
    if resources.watches.values.hasReleases { LargeValues.release(&self) }
  }

  /// Tells some clients that their streams are alive, a few at a time, and lets go of what nobody watches any more.
  private mutating func beat() {
    var most = 1
    let hasGone = resources.watches.hasGone
    resources.watches.hasGone = false
    for subscription in resources.watches.subscriptions {
      if hasGone {
        subscription.removeMembers { !isThere($0) }
        resources.watches.isUnfinished = true
      }
      let count = subscription.members.count
      most = max(most, count)
      for _ in 0..<min(count, count / Int(Core.heartbeat / Core.beatInterval) + 1) {
        subscription.beat = (subscription.beat + 1) % count
        let client = subscription.members[subscription.beat]
        guard monotonic >= client.spokeAt + Core.heartbeat / 2, client.rest.isEmpty,
          let connection = connections.find(client.connection), connection.pointee.output.isEmpty
        else { continue }
        client.rest.append(.heartbeat)
        _ = writeRest(client, connection)
      }
      guard count == 0 else {
        subscription.deserted = 0
        continue
      }
      if subscription.deserted == 0 { subscription.deserted = monotonic }
      let map = subscription.reader.watch.topic.map
      let hasHistory = map.withUnsafeBytes { keyspace.maps.settings(of: $0).history > 0 }
      if !hasHistory || monotonic >= subscription.deserted + Core.memory { resources.watches.remove(subscription) }
    }
    let isOver = resources.watches.subscriptions.isEmpty
    resources.watches.nextBeat =
      isOver ? .max : monotonic + max(Core.beatInterval, Core.heartbeat / 2 / UInt64(most))
  }
}
