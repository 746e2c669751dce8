internal import Wire

/// A connection to a node, from the moment when it is asked for.
struct ClientLink: Sendable {
  /// What the client's thread knows it by, from 1 on.
  let number: Int
  /// `host:port`.
  let address: String
  var connection: ClientConnection
  /// Who has answered.
  var node = NodeID.none
  /// When it was asked for, and when it is given up without a WELCOME: never while its name is looked up.
  let began: UInt64
  var greetingDue: UInt64
  /// When its last whole frame came, and when it was asked for a sign of life since.
  var heard: UInt64
  var pinged: UInt64?
  /// Whether the node has sent bytes since it was asked, or has made room for more.
  var hasProgress = false
  /// Whether bytes were left over when it was last sent to.
  var isFull = false
  var isConnected = false
  /// When a large transfer last advanced; nil if none has. `didTransfer` until `advance` has noted the time.
  var transferredAt: UInt64?
  var didTransfer = false
  /// Whether the socket has accepted part of a large upload since the last `advance`.
  var didUpload = false
  var sendQueue = SendQueueMonitor()

  /// Whether it takes another operation.
  var hasRoom: Bool {
    connection.pending < ClientCore.maximumPending && connection.unsent < ClientCore.maximumUnsent
  }
}

// Connections: one to each node that owns what the client uses, as far as these can be reached.
extension ClientCore {
  /// Until WELCOME, and until another node is tried at the same time, in milliseconds.
  private static var greetingTime: UInt64 { 1000 }
  private static var nextTime: UInt64 { 200 }
  /// Without a whole frame, a node that has something to do is asked for a sign of life. If no byte moves then, it is
  /// left; while a long frame is on its way in either direction, it is asked again.
  private static var quietTime: UInt64 { 500 }
  private static var silentTime: UInt64 { 1000 }
  /// The same of one that waits until there is something to tell.
  private static var patientTime: UInt64 { 3000 }
  /// A connection without operations is used this often, so that the node keeps it.
  private static var idleTime: UInt64 { 30_000 }
  /// The longest delay before a node is tried again while others answer.
  private static var maximumOwnerDelay: UInt64 { 30_000 }
  /// Nodes that are tried at the same time while none answers.
  private static var maximumTried: Int { 4 }
  /// Connections at most. Owners beyond that get their operations through others.
  private static var maximumLinks: Int { 64 }
  /// Milliseconds that a node keeps the question for another ring, and between two questions.
  private static var ringPatience: UInt32 { 60_000 }
  private static var ringInterval: UInt64 { 100 }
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
    if let link = place(number) { links[link].greetingDue = now + Self.greetingTime }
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
    return !hadRoom && links[link].hasRoom && !waiting.isEmpty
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
      case .answer(Self.ringTag, let answer): nextRing = answer
      case .answer(let tag, var answer):
        // A node that had no cluster yet when it was greeted has one now.
        answer.cluster = cluster
        take(answer, tag, from: link, now: now)
      case .page(let page): take(page, from: number, now: now)
      case .closed(let reason, let sentence): closed(link, reason, sentence, now: now)
      }
    }
    if let nextRing { takeRing(nextRing, from: number, now: now) }
  }

  /// The connection has ended, or never came to be.
  package mutating func ended(_ number: Int, _ reason: String, now: UInt64) {
    if let link = place(number) { leave(link, reason, now: now) }
  }

  private mutating func open(_ link: Int, _ greeting: Greeting, now: UInt64) {
    let isFirst = firstOpen == nil
    let isConfigured = places.contains { $0.isGiven && $0.address == links[link].address }
    guard pin.admit(greeting, isConfigured: isConfigured, hasConnection: !isFirst) else {
      effects.append(.disconnect(link: links[link].number))
      effects.append(.tell(.foreignNode(address: links[link].address)))
      return leave(link, "The node is not a member of this client's cluster.", now: now)
    }
    if let event = pin.move(to: greeting.cluster) { effects.append(.tell(event)) }
    links[link].node = greeting.sender
    if let place = places.firstIndex(where: { $0.address == links[link].address }) {
      places[place].failures = 0
      places[place].node = greeting.sender
    }
    lastFailure = nil
    effects.append(.tell(.connected(address: links[link].address)))
    if isFirst, cluster != greeting.cluster {
      if cluster != .none { forgetCluster() }
      cluster = greeting.cluster
      writes.move(to: cluster, isStillConnected: false)
    }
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
  private mutating func leave(_ index: Int, _ reason: String, now: UInt64) {
    var link = links.remove(at: index)
    lastFailure = "\(link.address): \(reason)"
    effects.append(.tell(.disconnected(address: link.address, reason: reason)))
    if let place = places.firstIndex(where: { $0.address == link.address }) {
      // A connection that served a while ended for a reason of its own: the node may be back at once.
      let failures = places[place].failures
      places[place].notBefore = now + delay(failures)
      places[place].notBeforeOthers = now + delay(failures, most: Self.maximumOwnerDelay)
      places[place].failures += 1
      places[place].isUsed = false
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

  /// Notes anew which connections lead to which nodes.
  private mutating func reconnect() {
    let open = links.indices.filter { links[$0].connection.isOpen }
    firstOpen = open.first
    ring.connect(open.map { (links[$0].node, $0) })
  }

  // MARK: - Opening

  /// Opens a connection to any node that may be tried, if none is open. If it isn't answered soon, the next one is
  /// tried at the same time.
  mutating func connectAnywhere(_ now: UInt64) {
    guard firstOpen == nil, !links.contains(where: { now < $0.began + Self.nextTime }) else { return }
    if mayTryAnother { connectElsewhere(now) }
  }

  /// Names that are being looked up don't count: a resolver that hangs mustn't keep the client from known addresses.
  private var mayTryAnother: Bool { links.count { $0.greetingDue != .max } < Self.maximumTried }

  /// Opens a connection to another node, whatever it owns: one that has answered last time, if there is any.
  mutating func connectElsewhere(_ now: UInt64) {
    let order = places.indices.map { (next + $0) % places.count }
    let due = order.filter { !places[$0].isUsed && places[$0].notBefore <= now }
    guard let place = due.min(by: { places[$0].failures < places[$1].failures }) else { return }
    connect(place, now)
  }

  /// Opens a connection to a node that owns something, at the address that the cluster has or one of those that the
  /// caller has named. That may be impossible, as from outside a network of containers: then it is tried now and then.
  mutating func connect(to owner: Int, _ now: UInt64) {
    let node = ring.page.nodes[owner]
    ring.notBefore[owner] = .max  // until a connection begins or ends
    guard links.count < Self.maximumLinks, node.isPresent else { return }
    let addresses = node.clientAddresses
    var candidates = places.indices.filter {
      places[$0].node == node.id || addresses.contains(places[$0].address)
        || (places[$0].isGiven && places[$0].node == .none)
    }
    // Of those with the fewest failures the first is chosen, so the advertised address goes to the front.
    if let index = candidates.firstIndex(where: { places[$0].address == node.advertised }) {
      candidates.insert(candidates.remove(at: index), at: 0)
    }
    guard !candidates.contains(where: { places[$0].isUsed && places[$0].node == node.id }) else { return }
    let free = candidates.filter { !places[$0].isUsed }
    if let place = free.filter({ places[$0].notBeforeOthers <= now }).min(by: {
      places[$0].failures < places[$1].failures
    }) {
      connect(place, now)
    } else if let time = free.map({ places[$0].notBeforeOthers }).min() {
      ring.notBefore[owner] = time
    }
  }

  private mutating func connect(_ place: Int, _ now: UInt64) {
    linkCount += 1
    let (address, attempt) = (places[place].address, places[place].attempts)
    places[place].attempts += 1
    places[place].isUsed = true
    links.append(
      ClientLink(
        number: linkCount, address: address, connection: ClientConnection(sender: sender, token: token), began: now,
        greetingDue: now + Self.greetingTime, heard: now))
    effects.append(.tell(.connecting(address: address)))
    effects.append(.connect(link: linkCount, address: address, attempt: attempt))
  }

  // MARK: - The ring

  /// Has a node tell when the ring changes.
  mutating func askForRing(_ now: UInt64) {
    guard ringLink == 0, now >= ringDue,
      let link = links.firstIndex(where: { $0.connection.isOpen && $0.connection.hasRing })
    else { return }
    var terms = ClientTerms()
    terms.range = FrameRange(from: ring.page.cluster == cluster ? ring.page.version : 0)
    terms.concern = FrameConcern(timeout: Self.ringPatience)
    guard let question = try? ClientOperation(.readRing, map: [], key: [UInt8(ascii: "-")], terms: terms) else {
      return
    }
    links[link].connection.add(question, Self.ringTag)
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
    learnPlaces()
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
    next = next % places.count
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
    if links[link].connection.urgent > 0 { return heard + Self.quietTime }
    let isAwaited = links[link].connection.pending > (ringLink == links[link].number ? 1 : 0)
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
        time = min(time, answerEnd(link), links[link].sendQueue.due)
      } else {
        time = min(time, links[link].greetingDue)
      }
    }
    if isOpen {
      let asks = hasOperations && ringLink == 0 && links.contains(where: \.connection.hasRing)
      return asks ? min(time, ringDue) : time
    }
    guard count > 0, mayTryAnother else { return time }
    // Those that are due now wait only for the last attempt.
    let next = links.map { $0.began + Self.nextTime }.max() ?? 0
    return min(time, max(next, places.filter { !$0.isUsed }.map(\.notBefore).min() ?? .max))
  }
}
