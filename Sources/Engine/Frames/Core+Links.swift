import Basics
import Topology
import Wire

// The life of links: dialing, greeting, staying alive, losing, dialing again.
extension Core {
  // MARK: What the owner of the core tells

  /// The owner has begun to connect, as `Effect.connect` asked: the connection is this one from now on. May be called
  /// between turns.
  package mutating func dialed(_ link: Int, _ id: ConnectionID) {
    let connection = occupy(id)
    let peer = UnsafeMutablePointer<PeerState>.allocate(capacity: 1)
    peer.initialize(to: PeerState())
    (peer.pointee.link, peer.pointee.isConnecting) = (link, true)
    connection.pointee.client = .frames(peer)
    links.connectionCount += 1
    // Else the other node was faster, and this one is closed when it stands.
    if links[link].pointee.state == .dialing { links[link].pointee.connection = id }
  }

  /// The owner can't even begin to connect.
  package mutating func dialFailed(_ link: Int) {
    guard links[link].pointee.state == .dialing else { return }
    lose(link, .failed)
  }

  /// The connection stands: the node is greeted.
  package mutating func connected(_ id: ConnectionID) {
    guard let connection = connections.find(id), let link = link(of: connection), connection.pointee.state == .open
    else { return }
    connection.pointee.peer!.pointee.isConnecting = false
    guard links[link].pointee.connection == id, links[link].pointee.state == .dialing else { return close(connection) }
    links[link].pointee.state = .greeting
    links[link].pointee.since = monotonicMilliseconds
    links[link].pointee.session = newSession()
    let node = links[link].pointee.node
    var hello = Greeting(
      version: Greeting.version(level: FeatureLevel.current), role: .peer, cluster: shard.cluster.id,
      sender: shard.cluster.node,
      receiver: node,
      session: links[link].pointee.session,
      frameLimit: UInt32(limits.frame), valueLimit: UInt32(limits.value), keyLimit: UInt32(limits.key))
    let chunk = connections.reserve(connection, Greeting.keyedHelloCount)
    if let key = shard.configuration.keys.first {
      hello.nonce = nonce(id, key)
      connection.pointee.peer!.pointee.handshake = hello.writeKeyedHello(to: chunk.end)
      return connections.didWriteFrame(connection, chunk, Greeting.keyedHelloCount, &shard)
    }
    hello.write(.hello, to: chunk.end)
    connections.didWriteFrame(connection, chunk, Greeting.frameCount, &shard)
  }

  /// A number that this node gives to no other connection, and that tells the core.
  mutating func newSession() -> UInt64 {
    frames.greeted += 1
    return frames.greeted * UInt64(shard.coreCount) + UInt64(index)
  }

  /// A number that was never used before and that nobody without the key could have foreseen: the key's code of what
  /// makes it unique, which is this process, this core, the connection and the time.
  mutating func nonce(_ id: ConnectionID, _ key: BeaconKey) -> UniqueID {
    frames.nonces += 1
    let words = [
      shard.cluster.node.high, shard.cluster.node.low, UInt64(index), UInt64(id.index) << 32 | UInt64(id.generation),
      monotonic,
      wall,
      frames.nonces, shard.turn.chance.next(),
    ]
    let code = words.withUnsafeBytes { key.code($0) }
    return UniqueID(high: code.first, low: code.last)
  }

  // MARK: Sharing

  /// The link is up, over this connection.
  mutating func linked(_ link: UnsafeMutablePointer<Link>, _ peer: UnsafeMutablePointer<PeerState>) {
    link.pointee.state = .up
    link.pointee.session = peer.pointee.ownSession
    link.pointee.frameLimit = peer.pointee.frameLimit
    link.pointee.failures = 0
    link.pointee.since = monotonicMilliseconds
    link.pointee.heard = monotonicMilliseconds
    link.pointee.pinged = 0
    peer.pointee.hasSent = false
    link.pointee.health.connected(skipsProbe: shard.has(.skipsLinkProbe))
    links.hasChanged = true
    operations.retryOwners(shard.cluster.routes)
    shard.metrics.count(.linksOpened)
    links.nextTick = min(links.nextTick, deadline(of: link))
  }

  /// Another node has opened a connection and shown who it is: a link to it that has none uses that as well. So what
  /// one says confirms on the way what the other has said, and the kernel has one connection to look after.
  mutating func offer(_ connection: UnsafeMutablePointer<Connection>, _ peer: UnsafeMutablePointer<PeerState>) {
    if frames.fromNodes.count < FrameBatch.mostFromNodes { frames.fromNodes.append(connection.pointee.id) }
    let link = links.all.first { $0.pointee.isWanted && $0.pointee.node == peer.pointee.node }
    if let link { share(connection, peer, link) }
  }

  /// A link that has sent its HELLO stays where it is, for the other node may use that connection already.
  private mutating func share(
    _ connection: UnsafeMutablePointer<Connection>, _ peer: UnsafeMutablePointer<PeerState>,
    _ link: UnsafeMutablePointer<Link>
  ) {
    guard !isShuttingDown, !peer.pointee.wasShared, peer.pointee.frameLimit >= Link.leastFrameLimit,
      link.pointee.state == .waiting || link.pointee.state == .dialing
    else { return }
    let dialed = link.pointee.connection
    link.pointee.connection = connection.pointee.id
    if let dialed = dialed.flatMap({ connections.find($0) }) { close(dialed) }
    peer.pointee.link = link.pointee.index
    peer.pointee.wasShared = true
    links.connectionCount += 1
    linked(link, peer)
  }

  /// Looks for a connection that the node has opened already.
  private mutating func findShared(_ link: UnsafeMutablePointer<Link>) {
    for id in frames.fromNodes.sorted(by: { $0.index < $1.index }) {
      guard link.pointee.state == .waiting, let connection = connections.find(id), connection.pointee.state == .open,
        !connection.pointee.isLast, let peer = connection.pointee.peer, peer.pointee.node == link.pointee.node
      else { continue }
      share(connection, peer, link)
    }
  }

  /// The link needs its connection no more; the other node may. No other link takes it, for that would count its
  /// requests from 1 again.
  private mutating func release(_ connection: UnsafeMutablePointer<Connection>) {
    connection.pointee.peer!.pointee.link = -1
    links.connectionCount -= 1
    let phase: Connection.Phase = connection.pointee.input.isEmpty ? .idle : .head
    connections.enter(connection, connection.pointee.peer!.pointee.isInValue ? .body : phase, &shard)
  }

  // MARK: Members

  /// The node isn't a member any more. Nothing else is asked of it, but a node that leaves has perhaps executed what it
  /// was asked before: its answers may be on their way, behind the news.
  mutating func removeLink(_ index: Int) {
    let link = links[index]
    link.pointee.isWanted = false
    for frame in link.pointee.queue {
      link.pointee.bytes -= frame.pointee.end - FrameLayout.headCount + frame.pointee.valueCount
      link.pointee.operations -= frame.pointee.remaining
      end(frame, isUnexecuted: true)
    }
    link.pointee.queue = []
    link.pointee.since = monotonicMilliseconds
    links.nextTick = min(links.nextTick, deadline(of: link))
    if link.pointee.state != .up || link.pointee.isAnswered { lose(index, .removed) }
  }

  // MARK: Time

  /// Dials, gives up and asks for signs of life, as the time says; notes when to look again.
  private mutating func tickLinks() {
    let now = monotonicMilliseconds
    var next = UInt64.max
    let overdue = links.all.first {
      $0.pointee.health.unansweredSince.map { now >= $0 + UInt64(limits.linkPing) } == true
    }
    if let overdue, !shard.has(.skipsLinkProbe) { links.probeNeighbours(of: overdue.pointee.index, now: now) }
    for link in links.all where link.pointee.isInUse {
      tick(link, now)
      if link.pointee.isInUse { next = min(next, deadline(of: link)) }
    }
    links.nextTick = next
  }

  private mutating func tick(_ link: UnsafeMutablePointer<Link>, _ now: UInt64) {
    switch link.pointee.state {
    case .waiting:
      findShared(link)
      guard link.pointee.state == .waiting else { return }
      let dialTime = link.pointee.dialTime(own: shard.cluster.node, limits)
      guard now >= dialTime, !isShuttingDown, link.pointee.address != .none else { return }
      link.pointee.state = .dialing
      link.pointee.since = now
      shard.effects.append(.connect(link: link.pointee.index, link.pointee.address))
    case .dialing, .greeting:
      if now >= shard.deadline(limits.linkGreeting, after: link.pointee.since) { lose(link.pointee.index, .silent) }
    case .up:
      if now >= shard.deadline(limits.linkSilence, after: link.pointee.heard) {
        link.pointee.health.timedOut(now: now)
        return lose(link.pointee.index, .silent)
      }
      if !link.pointee.isWanted, now >= link.pointee.since + UInt64(limits.shutdownTimeout) {
        return lose(link.pointee.index, .removed)
      }
      // Pings that are almost due go now, so that a core with many links wakes up for batches of them.
      guard let connection = connections.find(link.pointee.connection!), let peer = connection.pointee.peer,
        now + UInt64(limits.linkPing) / 4 >= link.pointee.pingTime(hasSent: peer.pointee.hasSent, limits)
      else { return }
      link.pointee.pinged = now
      link.pointee.health.rate.update(exchange(&peer.pointee.traffic, with: (0, 0)), now: now)
      link.pointee.extendReads(&operations.postponed, to: now + UInt64(limits.linkSilence), peer)
      for _ in 0..<link.pointee.health.ping(now: now) {
        connections.writeSignal(.ping, id: now, to: connection, &shard)
      }
    }
  }

  private func deadline(of link: UnsafeMutablePointer<Link>) -> UInt64 {
    switch link.pointee.state {
    case .waiting:
      isShuttingDown || link.pointee.address == .none ? .max : link.pointee.dialTime(own: shard.cluster.node, limits)
    case .dialing, .greeting: shard.deadline(limits.linkGreeting, after: link.pointee.since)
    case .up:
      min(
        shard.deadline(limits.linkSilence, after: link.pointee.heard),
        link.pointee.isWanted ? .max : link.pointee.since + UInt64(limits.shutdownTimeout),
        TimerGrid.align(
          link.pointee.pingTime(
            hasSent: connections.find(link.pointee.connection!)?.pointee.peer?.pointee.hasSent == true, limits),
          period: UInt64(limits.linkPing)))
    }
  }

  // MARK: Showing

  // MARK: Losing

  /// Why a link is lost: what its operations are told follows from how far they had come, not from this.
  enum LinkLoss {
    /// The connection failed or was closed.
    case failed
    /// Nothing was heard of the node for too long: it may be gone without a word.
    case silent
    /// The node left the cluster.
    case removed
  }

  /// Ends the link's connection. What was handed over and isn't answered has an unknown outcome; what wasn't handed
  /// over, or has an id above `executed`, was surely not executed and may be sent once more.
  ///
  /// - Parameter executed: the last request that the other side says it executed; nil if it says nothing.
  mutating func lose(_ index: Int, _ loss: LinkLoss, executed: UInt64? = nil) {
    let link = links[index]
    let id = link.pointee.connection
    if !link.pointee.isAnswered && executed == nil { link.pointee.logLoss(reason: "\(loss)", &shard) }
    link.pointee.health.lost(wasUp: link.pointee.state == .up, heard: link.pointee.heard)
    if link.pointee.state == .up {
      shard.metrics.count(.linksLost)
      link.pointee.failures = 0
    } else {
      if link.pointee.state != .waiting { shard.metrics.count(.linksFailed) }
      link.pointee.failures += 1
    }
    link.pointee.connection = nil
    link.pointee.state = .waiting
    links.hasChanged = true
    link.pointee.since = monotonicMilliseconds
    link.pointee.retryAt = monotonicMilliseconds + link.pointee.backoff(shard.configuration.limits, &shard.turn.chance)
    links.nextTick = min(links.nextTick, link.pointee.retryAt)
    let isAnswered = link.pointee.isAnswered
    let values = [link.pointee.value, link.pointee.pausedValue]
    (link.pointee.pausedValue, link.pointee.interleaved) = (nil, [])
    for case let value? in values { abandon(value, link) }
    let flight = link.sentFrames
    let queue = link.pointee.queue
    (link.pointee.flight, link.pointee.longWaits) = ([], [:])
    link.pointee.flightStart = 1
    link.pointee.nextID = 1
    link.pointee.queue = []
    link.pointee.bytes = 0
    link.pointee.operations = 0
    for frame in flight {
      end(frame, isUnexecuted: executed.map { frame.pointee.id > $0 } ?? false)
    }
    for frame in queue { end(frame, isUnexecuted: true) }
    guard let id, let connection = connections.find(id), connection.pointee.state != .closing else { return }
    if loss == .removed, connection.pointee.peer!.pointee.isNode, !connection.pointee.isLast {
      // The node may still wait for answers over this connection, or ask.
      if isShuttingDown { return refuse(connection, .goingDown) }
      if isAnswered { return release(connection) }
    }
    loss == .silent ? abort(connection) : close(connection)
  }

  /// Answers what is open of a frame and lets go of it.
  private mutating func end(_ frame: UnsafeMutablePointer<LinkFrame>, isUnexecuted: Bool) {
    for position in 0..<frame.pointee.count where !frame.pointee.entries[position].isDone {
      let entry = frame.pointee.entries[position]
      if isUnexecuted {
        tryAgain(entry, of: frame, version: 0)
      } else {
        complete(entry.token, linkLost(entry.token))
      }
    }
    drop(frame)
  }

  /// One that holds a frame doesn't any more.
  mutating func drop(_ frame: UnsafeMutablePointer<LinkFrame>) {
    frame.pointee.holds -= 1
    guard frame.pointee.holds == 0 else { return }
    links.countValue(of: frame, by: -1)
    _ = hold(frame)
    if let staged = frame.pointee.staged { shard.discard(staged) }
    frame.pointee.deallocate()
    frame.deinitialize(count: 1)
    frame.deallocate()
  }

  // MARK: Connections

  /// The link that a connection is, if it is one.
  func link(of connection: UnsafeMutablePointer<Connection>) -> Int? {
    guard let peer = connection.pointee.peer, peer.pointee.link >= 0 else { return nil }
    return peer.pointee.link
  }

  /// A connection is about to be closed: if it is a link's, the link is lost.
  mutating func unlink(_ connection: UnsafeMutablePointer<Connection>, executed: UInt64? = nil) {
    guard let link = link(of: connection), links[link].pointee.connection == connection.pointee.id else { return }
    lose(link, .failed, executed: executed)
  }

  /// The same for one that is closed later, behind a last frame.
  mutating func detach(_ connection: UnsafeMutablePointer<Connection>) {
    guard let link = link(of: connection), links[link].pointee.connection == connection.pointee.id else { return }
    links[link].pointee.connection = nil
    lose(link, .failed)
  }

  /// During a shutdown: closes the links once no core has clients, because any core's client may need them.
  private mutating func closeLinksAtEnd() {
    guard connections.open == links.connectionCount, links.drain(&shard), links.connectionCount > 0 else { return }
    for link in links.all where link.pointee.connection != nil { lose(link.pointee.index, .removed) }
  }

  /// What links need once per turn: time, and their frames.
  mutating func turnLinks() {
    replies.sealReply(&connections, &shard)  // links' frames go behind it
    if monotonicMilliseconds >= links.nextTick { tickLinks() }
    pumpLinks()
    if isShuttingDown { closeLinksAtEnd() }
  }
}
