import Basics
import Topology
import Wire

// What comes back over a link: WELCOME, results, and the other side's CLOSE.
extension Core {
  /// Takes an intact frame that came over a link. A WELCOME is bound to nothing and was not checked yet.
  mutating func receiveFromLink(
    _ frame: FrameView, _ connection: UnsafeMutablePointer<Connection>, _ peer: UnsafeMutablePointer<PeerState>
  ) {
    let link = links[peer.pointee.link]
    guard link.pointee.connection == connection.pointee.id else { return }
    link.pointee.heard = monotonicMilliseconds
    switch frame.kind {
    case .reply:
      receiveReply(frame, connection, link)
      link.pointee.trim()
      endIfRemoved(link)
    case .close:
      guard CloseFrame.read(frame) != nil else { return refuse(connection, .malformed) }
      shard.logClosed(frame, link)
      unlink(connection, executed: frame.id)
    case .ack: refuse(connection, .unknownKind)  // nothing asks for one
    default: refuse(connection, .malformed)
    }
  }

  /// The other side's first frame.
  mutating func receiveWelcome(
    _ frame: FrameView, _ connection: UnsafeMutablePointer<Connection>, _ peer: UnsafeMutablePointer<PeerState>
  ) {
    let link = links[peer.pointee.link]
    guard link.pointee.connection == connection.pointee.id, link.pointee.state == .greeting else { return }
    if frame.kind == .close, frame.isIntact(.none) {
      shard.logClosed(frame, link)
      return unlink(connection, executed: 0)
    }
    guard frame.kind == .welcome else { return refuse(connection, .noGreeting) }
    let welcome: Greeting
    do {
      welcome = try Greeting(frame)
    } catch {
      return refuse(connection, error)
    }
    let node = link.pointee.node
    guard welcome.version <= Greeting.version(level: FeatureLevel.current) else { return refuse(connection, .version) }
    peer.pointee.version = welcome.version
    guard welcome.role == .peer else { return refuse(connection, .role) }
    guard welcome.cluster == shard.cluster.id else { return refuse(connection, .cluster) }
    guard welcome.sender == node, welcome.receiver == shard.cluster.node else {
      return refuse(connection, .destination)
    }
    guard welcome.frameLimit >= UInt32(Link.leastFrameLimit) else { return refuse(connection, .malformed) }
    peer.pointee.incoming = welcome.outgoing
    peer.pointee.outgoing = welcome.incoming
    let isPlain = peer.pointee.handshake == nil && welcome.nonce == nil  // as this side's HELLO was
    guard isPlain || prove(frame, welcome, connection, peer) else {
      return refuse(connection, .unauthenticated)
    }
    peer.pointee.isGreeted = true
    peer.pointee.isNode = true
    peer.pointee.node = link.pointee.node
    peer.pointee.session = welcome.session
    peer.pointee.ownSession = link.pointee.session
    peer.pointee.frameLimit = Int(welcome.frameLimit)
    connections.enter(connection, .idle, &shard)
    linked(link, peer)
  }

  /// Checks that the other side knows the key, and shows that this one does.
  private mutating func prove(
    _ frame: FrameView, _ welcome: Greeting, _ connection: UnsafeMutablePointer<Connection>,
    _ peer: UnsafeMutablePointer<PeerState>
  ) -> Bool {
    guard welcome.nonce != nil, var handshake = peer.pointee.handshake else { return false }
    peer.pointee.handshake = nil
    handshake.add(welcome: frame.base)
    // The other side has chosen which of its keys.
    let keys = shard.configuration.keys.keys.lazy.compactMap { $0 }
    guard let key = keys.first(where: { handshake.code(.welcome, $0).isEqual(to: Greeting.code(frame)) }) else {
      return false
    }
    let bindings = handshake.bindings(welcome, key)
    peer.pointee.incoming = bindings.back
    peer.pointee.outgoing = bindings.toNode
    let chunk = connections.reserve(connection, ProofFrame.frameCount)
    ProofFrame.write(handshake.code(.proof, key), to: chunk.end, bindings.toNode)
    connections.didWriteFrame(connection, chunk, ProofFrame.frameCount, &shard)
    return true
  }

  /// A link to a node that isn't a member any more ends with the last answer.
  @inline(__always)
  private mutating func endIfRemoved(_ link: UnsafeMutablePointer<Link>) {
    if !link.pointee.isWanted && link.pointee.isAnswered { lose(link.pointee.index, .removed) }
  }

  // MARK: Results

  private mutating func receiveReply(
    _ frame: FrameView, _ connection: UnsafeMutablePointer<Connection>, _ link: UnsafeMutablePointer<Link>
  ) {
    guard let request = link.frame(frame.id) else { return refuse(connection, .malformed) }
    var cursor = ResultCursor(frame)
    while let reply = cursor.next() {
      guard reply.index < request.pointee.count, !request.pointee.entries[reply.index].isDone else {
        return refuse(connection, .malformed)
      }
      operations.postponed.prefetch(after: reply.index, in: request)
      if frame.isLong {
        guard reply.length - reply.record.valueStart <= limits.value + Core.pageMargin else {
          return refuse(connection, .tooLong)
        }
        let entry = request.pointee.entries[reply.index]
        let isOvertaken = isBehindHeld(entry, request)
        if isOvertaken { tryAgain(entry, of: request, version: 0) }
        beginValue(reply, isOvertaken ? .none : entry.token, link)
      } else {
        // Most writes have been answered after their grant.
        let isAwaited: Bool = operations.postponed.find(request.pointee.entries[reply.index].token) != nil
        guard !isAwaited || receive(reply, request, link) else { return refuse(connection, .malformed) }
        if reply.staleness == ResultLayout.granted { continue }
      }
      request.pointee.entries[reply.index].isDone = true
      request.pointee.remaining -= 1
      link.pointee.operations -= 1
    }
    if cursor.isMalformed { return refuse(connection, .malformed) }
    guard request.pointee.remaining == 0 else { return }
    if request.pointee.isLongWait {
      link.pointee.longWaits[frame.id] = nil
    } else {
      link.pointee.flight[Int(frame.id - link.pointee.flightStart)] = nil
    }
    link.pointee.bytes -= request.pointee.end - FrameLayout.headCount + request.pointee.valueCount
    drop(request)
  }

  /// Gives a result to whoever waits for it; false if it contradicts itself.
  private mutating func receive(
    _ reply: ResultView, _ request: UnsafeMutablePointer<LinkFrame>, _ link: UnsafeMutablePointer<Link>
  ) -> Bool {
    let entry = request.pointee.entries[reply.index]
    guard let body = reply.bodyKind, reply.status >= 200,
      HTTPStatus(rawValue: Status(rawValue: UInt16(reply.status)).code) != nil
    else { return false }
    if reply.status == Status.wrongOwner.rawValue {
      // An owner that regains its lease executes the operations behind this one, so a second attempt would be out of
      // order.
      if reply.revision.offset == .none, reply.revision.epoch != Epoch(0),
        let pending = operations.postponed.find(entry.token)?.pointee,
        pending.kind.isOrdered, shard.cluster.routes.table[Int(pending.partition.rawValue)].owner == link.pointee.index
      {
        complete(entry.token, OperationResult(pending.kind.isWrite ? .ownerUnreachable : .ownerUnreachableRead))
        return true
      }
      tryAgain(entry, of: request, version: reply.revision.offset.rawValue)
      return true
    }
    guard let answer = operations.postponed.find(entry.token) else { return true }
    if isBehindHeld(entry, request) {
      tryAgain(entry, of: request, version: 0)
      return true
    }
    if request.pointee.blocksKey, !isShuttingDown, reply.lacksMemory {
      tryAgain(entry, of: request, version: 0, cause: .makingRoom)
      return true
    }
    // Pages have reserved their memory.
    if reply.length > Limits.largeValue, [.get, .pointerGet, .takeMessages, .readGroups].contains(answer.pointee.kind),
      !connections.admits(reply.length)
    {
      complete(entry.token, OperationResult(answer.pointee.kind.isWrite ? .resultDropped : .overloaded))
      return true
    }
    var result = OperationResult(status: Status(rawValue: UInt16(reply.status)))
    if result.status.isError { result.problem = Problem(result.status) }
    if reply.revision != FrameRevision.absent {
      result.hasRevision = true
      result.revision = reply.revision
    }
    result.value = reply.body
    if answer.pointee.kind.isWrite {
      result.isReplayed = reply.staleness == ResultLayout.replayed
    } else {
      result.staleness = Staleness(rawValue: reply.staleness) ?? .replica
    }
    switch body {
    case .nothing, .sentence: break
    case .record:
      guard let record = try? RecordView(checking: reply.body), record.length == reply.length else { return false }
      if answer.pointee.kind.isWrite {
        result.form = answer.pointee.kind == .touch ? .currentRecord : .oldRecord
        break
      }
      show(record, &result)
      if keyspace.maps.hasCaches {
        keepCopy(record.bytes, UnsafeRawBufferPointer(start: nil, count: 0), answer)
      }
      result.value = answer.pointee.target.reply.wantsRecord && result.status == .ok ? record.bytes : record.value
    case .mortalValue:
      guard reply.length >= 8 else { return false }
      result.timeToLive = UInt64(littleEndian: reply.body.baseAddress!.loadUnaligned(as: UInt64.self))
      result.value = UnsafeRawBufferPointer(rebasing: reply.body[8...])
      fallthrough
    case .value:
      let isNumber = answer.pointee.kind == .increment
      result.contentType = RecordContentType(code: isNumber ? ContentType.plainText : ContentType.json)
    }
    if reply.staleness == ResultLayout.granted {
      guard answer.pointee.kind.isWrite, result.status.isSuccess, result.hasRevision,
        result.revision.partition == answer.pointee.partition
      else { return false }
      answerWhenHeld(entry.token, result)
    } else if answer.pointee.kind.isWrite && !result.status.isError && result.hasRevision {
      guard result.revision.partition == answer.pointee.partition else { return false }
      if answer.pointee.kind == .put, case let value = request.value(at: reply.index),
        DeltaTable.valueCounts.contains(value.count)
      {
        replicator.retain(value, for: result.revision, shard)
      }
      answerWhenCopied(entry.token, result)
    } else if entry.renewal == 0 || !renewPoll(entry, of: request, after: result) {
      complete(entry.token, result)
    }
    return true
  }

  /// Sends a poll again if the owner's result only says that the interval has passed. Returns false if the result is
  /// for the client.
  private mutating func renewPoll(
    _ entry: LinkFrame.Entry, of frame: UnsafeMutablePointer<LinkFrame>, after result: OperationResult
  ) -> Bool {
    guard let pending = operations.postponed.find(entry.token)?.pointee, !isShuttingDown else { return false }
    let (now, deadline) = (monotonicMilliseconds, pending.deadline - UInt64(limits.linkGrace))
    // An owner that is overloaded or stopping replies early.
    guard now >= entry.renewal, now < deadline else { return false }
    let view = OperationView(frame.pointee.base + Int(entry.offset))
    let sent = UnsafeMutableRawBufferPointer(
      start: UnsafeMutableRawPointer(mutating: view.base), count: FrameLayout.padded(view.length))
    var operation = Operation(kind: pending.kind, key: KeyRef(view.record.key))
    return withUnsafeMutablePointer(to: &operation) { operation in
      guard (try? read(sent, into: operation)) != nil, RelayedPoll.advance(operation, after: result) else {
        return false
      }
      operations.postponed.postpone(entry.token, to: deadline)
      operations.postponed.change(entry.token, .owner, result)
      operations.readers.wake(
        HeldOperation(token: entry.token, partition: pending.partition, bytes: RequestForm(operation).copy()))
      return true
    }
  }

  /// Whether the result is of a read that should see a write which came back meanwhile: both went to one node, but that
  /// executed only the second. Reading again changes nothing.
  private func isBehindHeld(_ entry: LinkFrame.Entry, _ frame: UnsafeMutablePointer<LinkFrame>) -> Bool {
    guard !operations.queue.isOpen, let answer = operations.postponed.find(entry.token), !answer.pointee.kind.isWrite,
      operations.queue.hasReturned(answer.pointee.partition, before: answer.pointee.serial)
    else { return false }
    let concern = OperationView(frame.pointee.base + Int(entry.offset)).concern
    return concern.map { $0.read != .local } ?? false
  }

  /// What an HTTP answer says of a record beside its value.
  private func show(_ record: RecordView, _ result: inout OperationResult) {
    (result.contentType, result.isStoredValue) = (record.contentType, true)
    if result.status == .partialContent { result.wholeLength = UInt32(clamping: record.offset.rawValue) }
    if record.expiry != 0 { result.timeToLive = max(1, record.expiry &- min(record.expiry, wall)) }
  }

  // MARK: Long values

  /// Bytes by which a page of changes may be longer than its longest value: offsets, other records, a key.
  private static var pageMargin: Int { 128 << 10 }

  /// Starts to receive the value behind a REPLY. It is kept whole before it is passed on, so that a node that breaks
  /// off leaves no half answer behind; where memory for that is short it is skipped, and whoever waits is told.
  private mutating func beginValue(_ reply: ResultView, _ token: WaitToken, _ link: UnsafeMutablePointer<Link>) {
    let record = reply.record
    let start = record.valueStart
    let count = record.length - start
    let prefix = [UInt8](UnsafeRawBufferPointer(start: record.base, count: start))
    var value = LinkValue(
      token: token, status: Status(rawValue: UInt16(reply.status)),
      staleness: Staleness(rawValue: reply.staleness) ?? .replica,
      revision: reply.revision, prefix: prefix, block: nil, lead: 0, count: count)
    if let answer = operations.postponed.find(token), connections.admits(start + count) {
      // Of a page, the record is only the wrapping.
      let kind = answer.pointee.kind
      let isRecord: Bool = kind == .get && value.status == .ok && answer.pointee.target.reply.wantsRecord
      value.lead = kind.isWrite || isRecord ? start : 0
      value.block = connections.memory.allocate(value.lead + count).baseAddress
      if value.lead > 0 {
        prefix.withUnsafeBytes { value.block!.copyMemory(from: $0.baseAddress!, byteCount: start) }
      }
    }
    link.pointee.value = value
  }

  /// Takes bytes of the value and returns how many.
  mutating func receiveLinkValue(
    _ connection: UnsafeMutablePointer<Connection>, _ link: UnsafeMutablePointer<Link>, _ bytes: UnsafeRawPointer,
    _ count: Int
  ) -> Int {
    link.pointee.heard = monotonicMilliseconds
    var value = link.pointee.value!
    let used = min(count, value.count - value.filled)
    if let block = value.block {
      (block + value.lead + value.filled).copyMemory(from: bytes, byteCount: used)
      value.hash.update(bytes, count: used)
    }
    value.filled += used
    link.pointee.value = value
    if value.filled == value.count {
      finishValue(value, connection, link)
      endIfRemoved(link)
    }
    return used
  }

  private mutating func finishValue(
    _ value: LinkValue, _ connection: UnsafeMutablePointer<Connection>, _ link: UnsafeMutablePointer<Link>
  ) {
    link.pointee.value = nil
    let hash = value.hash.finish()
    guard let block = value.block else {
      let isWrite: Bool = operations.postponed.find(value.token)?.pointee.kind.isWrite == true
      return complete(value.token, OperationResult(isWrite ? .resultDropped : .overloaded))
    }
    let total = value.lead + value.count
    value.prefix.withUnsafeBytes { prefix in
      let record = RecordView(prefix.baseAddress!)
      guard record.checksum == RecordLayout.checksum(record.base, valueStart: prefix.count, valueHash: hash) else {
        connections.memory.free(UnsafeRawBufferPointer(start: block, count: total))
        return refuse(connection, .badChecksum)
      }
      var result = OperationResult(status: value.status)
      result.hasRevision = value.revision != FrameRevision.absent
      result.revision = value.revision
      result.value = UnsafeRawBufferPointer(start: block, count: total)
      let pin: Pin = .counted
      guard let answer = operations.postponed.find(value.token) else {
        return connections.release(pin, of: result.value, &shard)
      }
      if answer.pointee.kind.isWrite {
        result.form = answer.pointee.kind == .touch ? .currentRecord : .oldRecord
        guard result.hasRevision, result.revision.partition == answer.pointee.partition else {
          return complete(value.token, result, pin: pin)
        }
        answerWhenCopied(value.token, result)
        return connections.release(pin, of: result.value, &shard)
      }
      result.staleness = value.staleness
      show(record, &result)
      let whole = UnsafeRawBufferPointer(start: block + value.lead, count: value.count)
      if keyspace.maps.hasCaches { keepCopy(prefix, whole, answer) }
      // Many clients may ask for the same value at once, as long polls do.
      let key = SharedBuffers.Key(revision: value.revision, variant: [hash, UInt64(record.checksum), UInt64(total)])
      let shared = connections.share(result.value, counted: pin, as: key)
      result.value = shared.bytes
      complete(value.token, result, pin: shared.pin)
    }
  }

  /// The rest of a value will not come.
  mutating func abandon(_ value: LinkValue, _ link: UnsafeMutablePointer<Link>) {
    link.pointee.value = nil
    _ = value.hash.finish()
    if let block = value.block {
      connections.memory.free(UnsafeRawBufferPointer(start: block, count: value.lead + value.count))
    }
    complete(value.token, linkLost(value.token))
  }

}

extension Shard {
  @inline(never)
  fileprivate mutating func logClosed(_ frame: FrameView, _ link: UnsafeMutablePointer<Link>) {
    guard let close = CloseFrame.read(frame) else { return }
    let detail = close.sentence
    log(.info, "link closed by the other node", type: "LINK") {
      $0.add("node", "\(link.pointee.node)")
      $0.add("reason", close.reason)
      $0.add("detail", utf8: detail.bytes)
    }
  }
}
