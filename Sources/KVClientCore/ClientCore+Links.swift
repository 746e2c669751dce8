internal import Wire

// Connections: one to each node that owns what the client uses, as far as these can be reached.
extension ClientCore {
  /// Without a whole frame, a node that has something to do is asked for a sign of life. If no byte moves then, it is
  /// left; while a long frame is on its way in either direction, it is asked again.
  private static var quietTime: UInt64 { 500 }
  private static var silentTime: UInt64 { 1000 }
  /// The same of one that waits until there is something to tell.
  private static var patientTime: UInt64 { 1500 }
  /// A connection without operations is used this often, so that the node keeps it.
  private static var idleTime: UInt64 { 30_000 }
  /// The longest delay before a node is tried again while others answer.
  private static var maximumOwnerDelay: UInt64 { 30_000 }
  /// Milliseconds that a node keeps the question for another ring, and between two questions.
  private static var ringPatience: UInt32 { 60_000 }
  private static var ringInterval: UInt64 { 100 }
  /// Pings that test a path: 12 KiB in each direction, which is more than a jumbo frame.
  private static var pathPings: Int { 512 }
  /// The question's tag, which no caller has.
  private static var ringTag: ClientConnection.Tag { .max }

  // MARK: - What connections do

  func place(_ number: Int) -> Int? { links.firstIndex { $0.number == number } }

  /// Whether a connection is still wanted.
  package func wants(_ number: Int) -> Bool { place(number) != nil }

  /// The address of a connection; nil if it is no longer wanted.
  package func address(of number: Int) -> String? { place(number).map { links[$0].address } }

  /// The name of a connection's node is being looked up. The resolver decides how long that may take.
  package mutating func resolving(_ number: Int) {
    if let link = place(number) { links[link].greetingDue = .max }
  }

  /// The name is known, and the node is being connected to.
  package mutating func resolved(_ number: Int, now: UInt64) {
    if let link = place(number) { links[link].greetingDue = now + greetingTime }
  }

  /// The connection is there.
  package mutating func connected(_ number: Int) {
    if let link = place(number) { links[link].isConnected = true }
  }

  /// Hands out bytes to send on a connection. `body` returns how many were taken.
  ///
  /// - Returns: whether that has made room while operations wait. Then `advance` is due at once: until an answer came,
  ///   the node would have nothing to do.
  @discardableResult
  package mutating func send(_ number: Int, _ body: (UnsafeRawBufferPointer) -> Int) -> Bool {
    guard let link = place(number), links[link].isConnected else { return false }
    let (before, hadRoom) = (links[link].connection.unsent, links[link].hasRoom)
    links[link].connection.send(body)
    let left = links[link].connection.unsent
    // A socket with room takes bytes for a dead node, too. A full one does so only when the node has received some.
    if links[link].isFull, left < before {
      links[link].hasProgress = true
      if before >= ClientConnection.batchBytes { links[link].didTransfer = true }
    }
    if before >= ClientConnection.batchBytes, left < before { links[link].didUpload = true }
    links[link].isFull = left > 0
    return !hadRoom && links[link].hasRoom && !(waiting.isEmpty && deferred.isEmpty)
  }

  /// Samples the send queues that are due. `queued` returns the bytes that a connection's peer has not acknowledged.
  package mutating func sampleSendQueues(now: UInt64, _ queued: (_ link: Int) -> Int) {
    for link in links.indices where links[link].sendQueue.due <= now {
      let count = queued(links[link].number)
      guard links[link].sendQueue.record(queued: count, now: now) else { continue }
      (links[link].hasProgress, links[link].transferredAt) = (true, now)
    }
  }

  /// Whether bytes wait to be sent on a connection.
  package func hasOutput(_ number: Int) -> Bool { place(number).map { links[$0].connection.unsent > 0 } ?? false }

  /// Whether operations have no answer yet whose nodes have nothing to wait for.
  package var isAwaited: Bool { links.contains { $0.connection.urgent > 0 } }

  /// Takes received bytes.
  package mutating func receive(_ number: Int, _ bytes: UnsafeRawBufferPointer, now: UInt64) {
    guard var link = place(number) else { return }
    links[link].hasProgress = true
    if links[link].unprovenBytes > 0 { prove(link, bytes: bytes.count) }
    var events: [ClientConnection.Event] = []
    swap(&events, &received)
    defer { swap(&events, &received) }
    if links[link].connection.receive(bytes, { events.append($0) }) {
      links[link].heard = now
      links[link].pinged = nil
    }
    if links[link].connection.isReceivingLargeReply { links[link].transferredAt = now }
    // Taken last, since it may say that this node is down, whose other answers are as good as ever.
    var nextRing: ClientAnswer?
    var probe: ClientAnswer?
    events.reverse()
    // Taken out, since answers are much to copy.
    while let event = events.popLast() {
      // An earlier event may have ended this connection, or changed the order of all.
      if link >= links.count || links[link].number != number {
        guard let place = place(number) else { return events.removeAll() }
        link = place
      }
      switch consume event {
      case .open(let greeting): open(link, greeting, now: now)
      case .answer(Self.ringTag, let answer):
        links[link].ownPending -= 1
        nextRing = answer
      case .answer(Self.probeTag, let answer):
        links[link].ownPending -= 1
        probe = answer
      case .answer(let tag, var answer):
        // A node that had no cluster yet when it was greeted has one now.
        answer.cluster = cluster
        take(answer, tag, from: link, now: now)
      case .page(let page): take(page, from: number, now: now)
      case .closed(let reason, let sentence): closed(link, reason, sentence, now: now)
      }
    }
    if let probe, let link = place(number) { takeProbe(probe, from: link, now: now) }
    if let nextRing { takeRing(nextRing, from: number, now: now) }
  }

  /// The connection has ended, or never came to be.
  package mutating func ended(_ number: Int, _ reason: String, now: UInt64) {
    if let link = place(number) { leave(link, reason, now: now) }
  }

  private mutating func open(_ link: Int, _ greeting: Greeting, now: UInt64) {
    let isFirst = firstOpen == nil
    let verdict: ClusterPin.Verdict = pin.admit(greeting, isConfigured: isConfigured(link), hasConnection: !isFirst)
    let wasSpare: Bool = links[link].isSpare
    guard verdict == .admitted, !wasSpare || keepsSpare(link, to: greeting.sender) else {
      effects.append(.disconnect(link: links[link].number))
      if verdict == .foreign { effects.append(.tell(.foreignNode(address: links[link].address))) }
      return leave(link, "The node is not a member of this client's cluster.", now: now)
    }
    if let event = pin.move(to: greeting.cluster) { effects.append(.tell(event)) }
    links[link].node = greeting.sender
    if ring.cutOff.contains(greeting.sender) { links[link].health.noteResult(isCutOff: true, now: now) }
    if let place = places.firstIndex(where: { $0.address == links[link].address }) {
      if places[place].failures > 0, links.indices.contains(where: { $0 != link && links[$0].isUsable }) {
        // A path that drops large packets (an MTU black hole) lets the greeting through, and then stalls operations.
        links[link].unprovenBytes = Self.pathPings * FrameLayout.headCount
        for _ in 0..<Self.pathPings { links[link].connection.ping() }
      } else {
        places[place].failures = 0
      }
      places[place].node = greeting.sender
    }
    lastFailure = nil
    effects.append(.tell(.connected(address: links[link].address)))
    if isFirst, cluster != greeting.cluster {
      if cluster != .none { forgetCluster() }
      cluster = greeting.cluster
      writes.move(to: cluster, isStillConnected: false)
    }
    // It takes over from a direct connection to the same node.
    if wasSpare, links.count(where: { $0.node == greeting.sender }) > 1 { links.insert(links.remove(at: link), at: 0) }
    reconnect()
  }

  /// Counts bytes that a connection has received while its path is tested, and uses it once there are enough.
  private mutating func prove(_ link: Int, bytes: Int) {
    let missing: Int = max(0, links[link].unprovenBytes - bytes)
    links[link].unprovenBytes = missing
    guard missing == 0 else { return }
    if let place = places.firstIndex(where: { $0.address == links[link].address }) { places[place].failures = 0 }
    reconnect()
  }

  private mutating func closed(_ link: Int, _ reason: UInt16?, _ sentence: String, now: UInt64) {
    effects.append(.disconnect(link: links[link].number))
    if reason == CloseReason.noToken.rawValue {
      effects.append(.tell(.tokenRefused(address: links[link].address)))
    }
    leave(link, sentence, now: now)
    // Another attempt would end in the same way.
    if reason == CloseReason.noToken.rawValue, firstOpen == nil {
      setAllApart()
      for tag in jobs.tags { refuse(tag, 401, sentence) }
    }
  }

  /// Goes on without a connection.
  mutating func leave(_ index: Int, _ reason: String, now: UInt64) {
    var link = links.remove(at: index)
    if let place = places.firstIndex(where: { $0.address == link.address }) {
      let other: Int? = links.firstIndex { $0.address == link.address }
      places[place].isUsed = other != nil
      if let other { places[place].node = links[other].node }
    }
    guard !link.isSpare else { return reconnect() }
    lastFailure = "\(link.address): \(reason)"
    effects.append(.tell(.disconnected(address: link.address, reason: reason)))
    if let place = places.firstIndex(where: { $0.address == link.address }) {
      // A connection that served a while ended for a reason of its own: the node may be back at once.
      let failures = places[place].failures
      places[place].notBefore = now + delay(failures)
      places[place].notBeforeOthers = now + delay(failures, most: Self.maximumOwnerDelay)
      places[place].failures += 1
      next = (place + 1) % places.count
    }
    if ringLink == link.number { ringLink = 0 }
    takeBack(link.connection.end())
    reconnect()
  }

  /// A node has done what another one couldn't: it gets what can't go to its owner, and is asked for the ring.
  mutating func prefer(_ link: Int, _ now: UInt64) {
    if ringLink != links[link].number { (ringLink, ringDue) = (0, now) }
    links.insert(links.remove(at: link), at: 0)
    reconnect()
  }

  /// Notes anew which connections lead to which nodes. Nodes that are cut off are used only if all are.
  mutating func reconnect() {
    var open = links.indices.filter { links[$0].isUsable }
    if open.isEmpty {
      open = links.indices.filter { links[$0].connection.isOpen }
    } else if let link = place(ringLink), links[link].health.isCutOff {
      ringLink = 0
    }
    firstOpen = open.first
    ring.connect(open.map { (links[$0].node, $0) })
  }

  // MARK: - The ring

  /// A node without a cluster is not asked before the first operation, which may be what founds the cluster.
  var wantsRing: Bool { ringLink == 0 && (hasOperations || cluster != .none) }

  /// Has a node tell when the ring changes.
  mutating func askForRing(_ now: UInt64) {
    guard now >= ringDue,
      let link = links.firstIndex(where: { $0.isUsable && $0.connection.hasRing })
        ?? links.firstIndex(where: { $0.connection.isOpen && $0.connection.hasRing })
    else { return }
    var terms = ClientTerms()
    terms.range = FrameRange(from: ring.page.cluster == cluster ? ring.page.version : 0)
    terms.concern = FrameConcern(timeout: Self.ringPatience)
    guard let question = try? ClientOperation(.readRing, map: [], key: [UInt8(ascii: "-")], terms: terms) else {
      return
    }
    links[link].connection.add(question, Self.ringTag)
    links[link].ownPending += 1
    ringLink = links[link].number
  }

  private mutating func takeRing(_ answer: ClientAnswer, from number: Int, now: UInt64) {
    // Another node may have been asked since.
    if ringLink == number { ringLink = 0 }
    ringDue = now + Self.ringInterval
    guard answer.status == 200, let page = answer.bytes.withUnsafeBytes({ RingPage($0) }) else {
      ringDue = now + Self.maximumDelay
      return
    }
    let before = ring.page
    guard ring.take(page) else { return }
    cluster = page.cluster
    if let event = pin.move(to: cluster) { effects.append(.tell(event)) }
    writes.move(to: cluster, isStillConnected: true)
    tellChanges(before)
    if !usesIngress { learnPlaces() }
    forgetFailures(since: before)
    reconnect()
    // What a node that is down was given may be repeated elsewhere.
    for node in page.nodes where !node.isPresent {
      while let link = links.firstIndex(where: { $0.node == node.id }) {
        effects.append(.disconnect(link: links[link].number))
        leave(link, "Other nodes report that the node is down.", now: now)
      }
    }
  }

  /// Knows where the nodes are, and forgets where they were.
  private mutating func learnPlaces() {
    let addresses = Set(ring.page.nodes.flatMap(\.clientAddresses))
    places.removeAll { !$0.isGiven && !$0.isUsed && !addresses.contains($0.address) }
    for node in ring.page.nodes {
      for address in node.clientAddresses where !places.contains(where: { $0.address == address }) {
        places.append(ClientPlace(address: address, isGiven: false, node: node.id))
      }
    }
    for place in places.indices {
      places[place].mayBeBalancer = places[place].isGiven && !addresses.contains(places[place].address)
    }
    next = next % places.count
  }

  /// Ends the back-off for nodes that have joined or returned.
  private mutating func forgetFailures(since before: RingPage) {
    for node in ring.page.nodes
    where node.isPresent && !before.nodes.contains(where: { $0.id == node.id && $0.isPresent }) {
      spares.reset()
      for place in places.indices where node.clientAddresses.contains(places[place].address) {
        (places[place].failures, places[place].notBeforeOthers) = (0, 0)
      }
    }
  }

  private mutating func tellChanges(_ before: RingPage) {
    func name(_ node: RingPage.Node) -> String { String(decoding: node.name, as: UTF8.self) }
    for node in ring.page.nodes {
      let old = before.nodes.first { $0.id == node.id }
      if old == nil { effects.append(.tell(.joined(node: name(node)))) }
      if old?.state != node.state { effects.append(.tell(.changed(node: name(node), state: node.state))) }
    }
    for node in before.nodes where !ring.has(node.id) { effects.append(.tell(.left(node: name(node)))) }
  }

  // MARK: - Time

  /// Leaves nodes that don't answer, and shows those that do that the client is still there.
  mutating func watchLinks(_ now: UInt64) {
    var index = 0
    while index < links.count {
      var silence: String?
      if !links[index].connection.isOpen {
        if now >= links[index].greetingDue { silence = "The node is not responding." }
      } else if now >= answerEnd(index) {
        if links[index].pinged != nil, !links[index].hasProgress {
          silence = "The node stopped responding."
        } else {
          links[index].connection.ping()
          links[index].pinged = now
          links[index].hasProgress = false
        }
      }
      guard let silence else {
        index += 1
        continue
      }
      effects.append(.disconnect(link: links[index].number))
      leave(index, silence, now: now)
    }
  }

  /// Notes the time of the transfers that `send` has seen.
  mutating func noteTransfers(_ now: UInt64) {
    for link in links.indices where links[link].didUpload {
      if links[link].didTransfer { links[link].transferredAt = now }
      links[link].sendQueue.start(now: now)
      (links[link].didUpload, links[link].didTransfer) = (false, false)
    }
  }

  /// Restarts the expired timeouts of operations from when a large transfer on their connection last advanced: it is
  /// theirs, or they are queued behind it. They aren't retried after that, so a busy connection can't keep them alive.
  func extendDeadlines(_ now: UInt64) {
    for link in links.indices {
      guard let transferredAt = links[link].transferredAt, transferredAt <= now else { continue }
      for tag in links[link].connection.unanswered {
        guard let job = jobs[tag], job.deadline <= now, job.timeout > now - transferredAt else { continue }
        job.deadline = transferredAt + job.timeout
        job.timeoutEnd = min(job.timeoutEnd, now)
      }
    }
  }

  /// When a node is asked for a sign of life, or should have given one.
  private func answerEnd(_ link: Int) -> UInt64 {
    if let pinged = links[link].pinged { return pinged + Self.silentTime }
    let heard = links[link].heard
    if links[link].connection.urgent > 0 || links[link].unprovenBytes > 0 { return heard + Self.quietTime }
    let isAwaited = links[link].callerPending > 0 || links[link].health.sentAt != nil
    return heard + (isAwaited ? Self.patientTime : Self.idleTime)
  }

  /// When something is due next.
  func linksDue(_ now: UInt64) -> UInt64 {
    var time = UInt64.max
    var isOpen = false
    // By their places: a connection is much to copy.
    for link in links.indices {
      if links[link].connection.isOpen {
        isOpen = true
        time = min(time, answerEnd(link), links[link].sendQueue.due, links[link].health.due)
      } else {
        time = min(time, links[link].greetingDue)
      }
    }
    if isOpen {
      if wantsSpare { time = min(time, spares.notBefore) }
      let asks = wantsRing && links.contains(where: \.connection.hasRing)
      return asks ? min(time, ringDue) : time
    }
    guard count > 0, mayTryAnother else { return time }
    // Those that are due now wait only for the last attempt.
    let next = links.map { $0.began + Self.nextTime }.max() ?? 0
    return min(time, max(next, places.filter { !$0.isUsed }.map(\.notBefore).min() ?? .max))
  }
}
