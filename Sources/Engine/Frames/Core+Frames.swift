import Basics
import Topology
import Wire

// From received bytes to frames, and what is done with each.
extension Core {
  /// The connection is gone.
  mutating func freePeer(_ connection: UnsafeMutablePointer<Connection>) {
    guard let peer = connection.pointee.peer else { return }
    for _ in 0..<2 {
      abandonLongValue(connection, peer)
      abandonLongRecord(connection, peer)
      peer.pointee.switchValues(nil)
    }
    connections.memory.release(&peer.pointee.reservation)
    connections.windows.close(peer.pointee.window)
    if peer.pointee.isNode, let place = frames.fromNodes.firstIndex(of: connection.pointee.id) {
      frames.fromNodes.remove(at: place)
    }
    connection.pointee.client = .http
    peer.deinitialize(count: 1)
    peer.deallocate()
  }

  /// Bytes came; they stay unchanged until the turn ends. Whole frames are taken where they lie; only what is
  /// incomplete is copied, and of what comes then no more than completes it.
  mutating func receiveFrames(
    _ connection: UnsafeMutablePointer<Connection>, _ bytes: UnsafeRawPointer, _ count: Int
  ) {
    let peer = connection.pointee.peer!
    var used = 0
    while used < count && isTaking(connection) {
      if connection.pointee.isBlocked {
        connection.pointee.input.append(bytes + used, count - used)
        used = count
      } else if !connection.pointee.input.isEmpty {
        let piece = min(count - used, missing(connection.pointee.input))
        connection.pointee.input.append(bytes + used, piece)
        used += piece
        receiveKeptFrames(connection)
      } else {
        used += receiveWholeFrames(connection, bytes + used, count - used)
        if used < count && isTaking(connection) {
          if count - used > 4096 { frames.giveBlock(&connection.pointee.input) }
          connection.pointee.input.append(bytes + used, count - used)
          used = count
        }
      }
    }
    boundKept(connection, peer)
    guard peer.pointee.isNode else { return }
    // Other nodes never wait, but leave less of the turn to pipelines.
    shard.turn.inputBudget.charge(count)
    peer.pointee.uncountedBytes &+= count
    peer.pointee.traffic.received &+= count
    if peer.pointee.uncountedBytes >= LinkHealth.progressBytes { noteProgress(connection, peer) }
  }

  /// Data from a node shows that its link works even if it completes no frame. The sender's pings are queued behind
  /// that frame, so it gets a PONG without them.
  @inline(never)
  private mutating func noteProgress(
    _ connection: UnsafeMutablePointer<Connection>, _ peer: UnsafeMutablePointer<PeerState>
  ) {
    defer { peer.pointee.uncountedBytes = 0 }
    guard isTaking(connection) else { return }
    let now = monotonicMilliseconds
    let link = links.link(using: connection)
    link?.pointee.health.received(peer.pointee.uncountedBytes)
    guard !shard.has(.ignoresSlowProgress) else { return }
    link?.pointee.heard = now
    let value = link?.pointee.value
    if let value = value ?? link?.pointee.pausedValue {
      operations.postponed.extend(value.token, to: now + UInt64(limits.linkSilence))
    }
    let isBusy = peer.pointee.flow.received(
      peer.pointee.uncountedBytes,
      isLongValue: peer.pointee.chunkRemaining > 0 || peer.pointee.isBetweenChunks(link),
      links: links.all.count * shard.configuration.shardCount, limits, now: now)
    if isBusy, shard.judgesLinkRates {
      link?.pointee.busyAt = now
      if replies.isOpen(on: connection) { replies.sealReply(&connections, &shard) }
      connections.writeSignal(.pong, id: LinkFlow.busyID, to: connection, &shard)
    }
    guard peer.pointee.isInValue || value != nil || !connection.pointee.input.isEmpty else {
      peer.pointee.keepAliveAt = 0
      return
    }
    if peer.pointee.keepAliveAt > 0 {
      guard now >= peer.pointee.keepAliveAt else { return }
      if replies.isOpen(on: connection) { replies.sealReply(&connections, &shard) }
      connections.writeSignal(.pong, id: 0, to: connection, &shard)
    }
    peer.pointee.keepAliveAt = now + UInt64(limits.linkPing)
  }

  /// Takes the frames that were kept, as far as it goes, and answers them at once: their bytes don't outlive this call.
  mutating func receiveKeptFrames(_ connection: UnsafeMutablePointer<Connection>) {
    runBatch()
    while isTaking(connection), !connection.pointee.isQueued, let bytes = connection.pointee.input.bytes {
      let used = receiveWholeFrames(connection, bytes, connection.pointee.input.count)
      runBatch()
      guard connection.pointee.state == .open else { return }
      if used == connection.pointee.input.count {
        frames.reuseBlock(&connection.pointee.input)
      } else {
        connection.pointee.input.removeFirst(used)
      }
      if used == 0 { break }
    }
    if connection.pointee.isLast { connection.pointee.input.removeAll() }
    if connection.pointee.hasEnded { endFrames(connection) }
    if connection.pointee.state == .open { boundKept(connection, connection.pointee.peer!) }
  }

  /// The client sends no more: a frame that isn't whole will never be.
  mutating func endFrames(_ connection: UnsafeMutablePointer<Connection>) {
    guard isTaking(connection), !connection.pointee.isBlocked else { return }
    if !connection.pointee.input.isEmpty || connection.pointee.peer!.pointee.isInValue {
      refuse(connection, .truncated)
    }
  }

  @inline(__always)
  private func isTaking(_ connection: UnsafeMutablePointer<Connection>) -> Bool {
    connection.pointee.state == .open && !connection.pointee.isLast
  }

  /// How many bytes the frame that was kept lacks: first those that say its length.
  private func missing(_ input: ByteQueue) -> Int {
    guard input.count >= 8, let bytes = input.bytes else { return 8 - input.count }
    return max(1, FrameView(bytes).length - input.count)
  }

  /// Bytes of incomplete frames are bounded over all connections of clients. Those of nodes count too, but none is
  /// closed for what clients have sent: there are few, they never wait with frames that are whole, and so each keeps no
  /// more than one frame that isn't (`frameLimit`).
  private mutating func boundKept(
    _ connection: UnsafeMutablePointer<Connection>, _ peer: UnsafeMutablePointer<PeerState>
  ) {
    // `InputThrottle` bounds the input of blocked connections.
    let kept = connection.pointee.isBlocked ? 0 : connection.pointee.input.count
    guard kept != peer.pointee.reservation.used else { return }
    connections.memory.use(kept, of: &peer.pointee.reservation)
    if peer.pointee.isOfNode { return }
    if connections.memory.capacity < 0 && isTaking(connection) && !connection.pointee.isBlocked {
      refuse(connection, .overloaded)
    }
  }

  /// Takes whole frames, and values behind them, and returns how many bytes that were. Stops before an incomplete
  /// frame, at a bound (perhaps in the middle of a request, which then stays), and behind the last frame.
  private mutating func receiveWholeFrames(
    _ connection: UnsafeMutablePointer<Connection>, _ bytes: UnsafeRawPointer, _ count: Int
  ) -> Int {
    let peer = connection.pointee.peer!
    var used = 0
    while used < count {
      if peer.pointee.isInValue || peer.pointee.link >= 0 && links[peer.pointee.link].pointee.value != nil {
        used &+= receiveValue(connection, peer, bytes + used, count &- used)
        if !isTaking(connection) { return count }
        continue
      }
      if isShuttingDown && peer.pointee.resumeOffset == 0 && peer.pointee.link < 0 {
        refuse(connection, .goingDown)
        return count
      }
      if connections.isBackedUp(connection, shard)
        || (shard.cluster.gate != .open && shard.mustWaitForCluster(peer, bytes + used, count &- used))
      {
        connections.block(connection, &shard)
        break
      }
      if shard.turn.inputBudget.isSpent, used > 0, connections.park(connection, unparsed: count &- used, shard) {
        break
      }
      let limit = frameLimit(peer)
      switch FrameView.read(bytes + used, count &- used, limit: limit) {
      case .incomplete:
        if connections.mustWait(connection, forFrame: bytes + used, count &- used, &shard) { return used }
        if used > 0 { connections.enter(connection, .idle, &shard) }  // another frame than the one that was waited for
        connections.enter(connection, .head, &shard)
        return used
      case .refused(let reason):
        refuse(connection, peer.pointee.isGreeted ? reason : .noGreeting)
        return count
      case .whole: break
      }
      let frame = FrameView(bytes + used)
      if shard.cluster.gate == .refusesAll && frame.kind == .request && peer.pointee.isGreeted
        && !(shard.cluster.isClosed && peer.pointee.isNode)
      {
        refuse(connection, .overloaded)
        return count
      }
      let isDone = receive(frame, connection, peer)
      if !isTaking(connection) { return count }
      guard isDone else { break }
      if peer.pointee.reservation.granted > 0 { connections.memory.releaseGrant(of: &peer.pointee.reservation) }
      used &+= frame.length
    }
    connections.enter(connection, peer.pointee.isInValue ? .body : .idle, &shard)
    return used
  }

  /// Takes bytes of the value that is being received, up to its end or that of its chunk. Returns how many.
  @inline(never)
  private mutating func receiveValue(
    _ connection: UnsafeMutablePointer<Connection>, _ peer: UnsafeMutablePointer<PeerState>,
    _ bytes: UnsafeRawPointer, _ available: Int
  ) -> Int {
    let count = peer.pointee.valueBytes(of: available)
    let used =
      if peer.pointee.long != nil {
        receiveLongValue(connection, peer, bytes, count)
      } else if peer.pointee.record != nil {
        receiveLongRecord(connection, peer, bytes, count)
      } else {
        receiveLinkValue(connection, links[peer.pointee.link], bytes, count)
      }
    guard peer.pointee.chunkRemaining > 0 else { return used }
    peer.pointee.chunkRemaining -= used
    if peer.pointee.chunkRemaining == 0 { peer.pointee.switchValues(links.link(using: connection)) }
    return used
  }

  /// Bytes of the longest frame that is taken now.
  @inline(__always)
  private func frameLimit(_ peer: UnsafeMutablePointer<PeerState>) -> Int {
    if peer.pointee.link < 0 { return peer.pointee.isGreeted ? limits.frame : Greeting.maximumHello }
    // A result may be as long as the longest value that an edit makes, whatever the other node's limit for that is.
    return peer.pointee.isGreeted ? max(limits.frame, 17 << 20) : CloseFrame.maximumCount
  }

  /// Takes one whole frame; false when a request stopped in the middle, or has to wait.
  @inline(__always)
  private mutating func receive(
    _ frame: FrameView, _ connection: UnsafeMutablePointer<Connection>, _ peer: UnsafeMutablePointer<PeerState>
  ) -> Bool {
    if peer.pointee.resumeOffset > 0 { return receiveRequest(frame, connection, peer) }
    shard.metrics.count(.framesReceived)
    guard peer.pointee.isGreeted else {
      peer.pointee.isAccepted ? greet(frame, connection, peer) : receiveWelcome(frame, connection, peer)
      return true
    }
    guard frame.isIntact(peer.pointee.incoming) else {
      refuse(connection, .badChecksum)
      return true
    }
    guard frame.kind == .request else {
      receiveOther(frame, connection, peer)
      return true
    }
    guard peer.pointee.isInSequence(frame.id) else {
      refuse(connection, .outOfOrder)
      return true
    }
    guard frame.checkOperations(), !frame.isForwarded || peer.pointee.isNode else {
      refuse(connection, .malformed)
      return true
    }
    if frame.isLong { return beginLongValue(frame, connection, peer) }
    peer.pointee.resumeOffset = FrameLayout.headCount
    peer.pointee.resumeIndex = 0
    return receiveRequest(frame, connection, peer)
  }

  /// Everything that isn't a request.
  @inline(never)
  private mutating func receiveOther(
    _ frame: FrameView, _ connection: UnsafeMutablePointer<Connection>, _ peer: UnsafeMutablePointer<PeerState>
  ) {
    if frame.isForwarded { return refuse(connection, .malformed) }
    let isLinks = peer.pointee.link >= 0
    if isLinks && (frame.kind == .reply || frame.kind == .close) { return receiveFromLink(frame, connection, peer) }
    if isLinks && links[peer.pointee.link].pointee.connection == connection.pointee.id {
      links[peer.pointee.link].pointee.heard = monotonicMilliseconds
    }
    if frame.kind == .replicate && peer.pointee.isNode {
      let isSound =
        frame.isLong
        ? beginLongRecord(frame, connection, peer) : receiveReplication(frame, from: peer)
      if !isSound { refuse(connection, .malformed) }
      return
    }
    if frame.isLong || frame.count > 0 { return refuse(connection, .malformed) }
    switch frame.kind {
    case .ping:
      guard frame.length == FrameLayout.headCount else { return refuse(connection, .malformed) }
      runBatch()
      if let link = links.link(using: connection) {
        let now = monotonicMilliseconds
        peer.pointee.flow.pinged(
          id: frame.id, isCongested: link.pointee.isCongested(limits, now: now), limits, now: now)
      }
      connections.writeSignal(.pong, id: frame.id, to: connection, &shard)
    case .pong:
      guard frame.length == FrameLayout.headCount else { return refuse(connection, .malformed) }
      if frame.id == PeerState.upgradeMarkerID { peer.pointee.hasUpgradeMarker = true }
      if isLinks {
        let link = links[peer.pointee.link]
        if frame.id == LinkFlow.busyID { link.pointee.busyAt = monotonicMilliseconds }
        link.pointee.health.pong(of: frame.id, latest: link.pointee.pinged, now: monotonicMilliseconds)
        // Other ids are signals, and a ping overtakes queued frames.
        if frame.id > LinkFlow.busyID, frame.id <= link.pointee.pinged, link.pointee.queue.isEmpty {
          operations.queue.notePong(on: link.pointee.index, sentAt: frame.id)
        }
      }
    case .close:
      guard CloseFrame.read(frame) != nil else { return refuse(connection, .malformed) }
      runBatch()
      connection.pointee.isLast = true
      connections.markDirty(connection)
    case .chunk where peer.pointee.isNode:
      guard peer.pointee.chunkRemaining == 0, (1...UInt64(FrameLayout.maximumCount)).contains(frame.id) else {
        return refuse(connection, .malformed)
      }
      peer.pointee.chunkRemaining = Int(frame.id)
      peer.pointee.switchValues(links.link(using: connection))
    case .hello: refuse(connection, .noGreeting)
    case .request, .welcome, .reply, .ack, .proof, .replicate, .chunk: refuse(connection, .unknownKind)
    }
  }

  // MARK: Greeting

  /// Answers HELLO.
  @inline(never)
  private mutating func greet(
    _ frame: FrameView, _ connection: UnsafeMutablePointer<Connection>, _ peer: UnsafeMutablePointer<PeerState>
  ) {
    if peer.pointee.handshake != nil { return receiveProof(frame, connection, peer) }
    guard frame.kind == .hello else { return refuse(connection, .noGreeting) }
    let hello: Greeting
    do {
      hello = try Greeting(frame)
    } catch {
      return refuse(connection, error)
    }
    guard hello.sender != .none, hello.sender != shard.cluster.node else { return refuse(connection, .role) }
    let isNode = hello.role == .peer
    if isNode, peer.pointee.isOnHTTPPort { return refuse(connection, .role) }
    let isExcluded: Bool = isNode && shard.excludedMembers.contains(hello.sender)
    guard !isExcluded, hello.cluster == shard.cluster.id || (hello.cluster == .none && !isNode) else {
      return refuse(connection, .cluster)
    }
    guard hello.receiver == shard.cluster.node || (hello.receiver == .none && !isNode) else {
      return refuse(connection, .destination)
    }
    // A node proves that it knows the key, if there is one.
    let keys = shard.configuration.keys
    guard !isNode || (hello.nonce == nil ? keys.acceptsNone : keys.firstKey != nil) else {
      return refuse(connection, .unauthenticated)
    }
    guard isNode || connections.access.admit(frame, connection, peer) else { return refuse(connection, .noToken) }
    if isNode { peer.pointee.node = hello.sender }
    peer.pointee.session = hello.session
    peer.pointee.ownSession = newSession()
    peer.pointee.frameLimit = Int(hello.frameLimit)
    // Nodes of the first release are content with nothing but their own version.
    let version = min(hello.version, isNode ? Greeting.version(level: FeatureLevel.current) : Greeting.clientVersion)
    peer.pointee.version = version
    var welcome = Greeting(
      version: version, role: .peer, cluster: shard.cluster.id, sender: shard.cluster.node, receiver: hello.sender,
      session: peer.pointee.ownSession,
      frameLimit: UInt32(limits.frame), valueLimit: UInt32(limits.value), keyLimit: UInt32(limits.key))
    if !isNode, version >= Greeting.nameVersion, let name = shard.cluster.view?.identity.clusterName {
      welcome.nameHash = Greeting.hash(name: name)
    }
    let chunk = connections.reserve(connection, Greeting.keyedWelcomeCount)
    if hello.nonce != nil, let key = keys.firstKey {
      welcome.nonce = nonce(connection.pointee.id, key)
      var handshake = FrameHandshake(hello: frame.base)
      welcome.writeKeyedWelcome(to: chunk.end, &handshake, key)
      peer.pointee.handshake = handshake
      let bindings = handshake.bindings(welcome, key)
      peer.pointee.incoming = bindings.toNode
      peer.pointee.outgoing = bindings.back
      return connections.didWriteFrame(connection, chunk, Greeting.keyedWelcomeCount, &shard)
    }
    welcome.write(.welcome, to: chunk.end)
    connections.didWriteFrame(connection, chunk, Greeting.frameCount, &shard)
    peer.pointee.isGreeted = true
    peer.pointee.isNode = isNode
    peer.pointee.incoming = welcome.incoming
    peer.pointee.outgoing = welcome.outgoing
    connections.enter(connection, .idle, &shard)
    if isNode { offer(connection, peer) }
  }

  /// The opener of a keyed connection answers the challenge.
  private mutating func receiveProof(
    _ frame: FrameView, _ connection: UnsafeMutablePointer<Connection>, _ peer: UnsafeMutablePointer<PeerState>
  ) {
    guard let key = shard.configuration.keys.firstKey, let handshake = peer.pointee.handshake, frame.kind == .proof,
      frame.isIntact(peer.pointee.incoming), let code = ProofFrame.code(frame),
      code.isEqual(to: handshake.code(.proof, key))
    else { return refuse(connection, .unauthenticated) }
    peer.pointee.handshake = nil
    peer.pointee.isGreeted = true
    peer.pointee.isNode = true
    connections.enter(connection, .idle, &shard)
    offer(connection, peer)
  }

  // MARK: Closing

  /// Ends a connection with a reason: what was executed is answered first, nothing more is taken.
  @inline(never)
  mutating func refuse(_ connection: UnsafeMutablePointer<Connection>, _ reason: CloseReason) {
    runBatch()
    guard isTaking(connection), let peer = connection.pointee.peer else { return }
    guard !peer.pointee.isConnecting else { return close(connection) }
    if reason.rawValue <= CloseReason.role.rawValue || reason == .unauthenticated { shard.metrics.count(.badFrames) }
    abandonLongValue(connection, peer)
    abandonLongRecord(connection, peer)
    connection.pointee.isLast = true
    detach(connection)
    connection.pointee.activity = monotonicMilliseconds  // the client has its time to take the reason
    shard.logClose(connection, peer.pointee.lastID, reason)
    peer.pointee.farewell = reason
    if connection.pointee.output.gaps == 0 { writeFarewell(connection, peer) }
  }

  /// Writes the last frame, once nothing else is to come.
  mutating func writeFarewell(
    _ connection: UnsafeMutablePointer<Connection>, _ peer: UnsafeMutablePointer<PeerState>
  ) {
    guard let reason = peer.pointee.farewell else { return }
    peer.pointee.farewell = nil
    replies.writeAck(connection, peer, &connections, &shard)
    connections.writeChunks(connection, limit: .max, &shard)
    let chunk = connections.reserve(connection, CloseFrame.maximumCount)
    let count = CloseFrame.write(reason, lastID: peer.pointee.lastID, to: chunk.end, peer.pointee.outgoing)
    connections.didWriteFrame(connection, chunk, count, &shard)
  }

  /// A connection of frames is told that the node goes down, unless it is in the middle of something: of a request that
  /// is executed in part nobody could say whether it was.
  mutating func leave(_ connection: UnsafeMutablePointer<Connection>) {
    guard let peer = connection.pointee.peer else { return }
    guard peer.pointee.long == nil, peer.pointee.resumeOffset == 0, !connection.pointee.isBlocked else { return }
    refuse(connection, .goingDown)
  }

}

extension CloseReason {
  /// What a connection that ends for an HTTP reason is told.
  init(_ problem: Problem) { self = problem.status == .timedOut ? .timeout : .overloaded }
}

extension Shard {
  @inline(never)
  fileprivate mutating func logClose(
    _ connection: UnsafeMutablePointer<Connection>, _ id: UInt64, _ reason: CloseReason
  ) {
    log(.debug, "connection refused", type: "FRAME") {
      $0.add("reason", "\(reason)")
      $0.add("detail", "\(reason.sentence)")
      $0.add("request", id)
      $0.add("connection", connection.pointee.id.index)
    }
  }

  /// Whether the frame has requests that wait for the cluster; what nodes say among themselves never does.
  fileprivate mutating func mustWaitForCluster(
    _ peer: UnsafeMutablePointer<PeerState>, _ bytes: UnsafeRawPointer, _ count: Int
  ) -> Bool {
    // A node that relays knows the cluster; it is told what this one can't do yet, and tries once more.
    guard peer.pointee.isGreeted, !peer.pointee.isNode, count >= 8 else { return false }
    // The frame hasn't been checked yet: its kind may be any byte.
    return FrameView(bytes).kindByte == FrameKind.request.rawValue && mustFramesWaitForCluster()
  }
}
