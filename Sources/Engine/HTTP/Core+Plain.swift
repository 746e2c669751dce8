import Basics
import ServerWire
import Wire

// The short way of the plain GET and PUT, which nearly all requests are: from the received bytes to the operation
// without parsing a head that was parsed before, and from the store to the response without an `OperationResult` and a
// `ResponseHead` between them. Whatever is rarer goes the long way (`dispatch`, `execute`, `answer`), which would give
// the same bytes for these too; a node that logs every request always goes that way.
extension Core {
  // MARK: In

  /// Takes the request at the start of `bytes` into the batch if it is plain and complete, and its head is one of the
  /// connection's templates. Returns its length, or 0 if it takes the slow path, as a GET for another node does.
  @inline(always)
  mutating func receivePlain(
    _ connection: UnsafeMutablePointer<Connection>, _ bytes: UnsafePointer<UInt8>, _ count: Int
  ) -> Int {
    guard count >= 5 + HeadTemplates.minimumTail else { return 0 }
    let method = Text.word4(bytes)
    let isPut = method == 0x2054_5550  // "PUT "
    guard isPut || method == 0x2054_4547 else { return 0 }  // "GET "
    let template = requests.templates.template(isPut ? connection.pointee.putTemplate : connection.pointee.getTemplate)
    let pathEnd = Text.findTargetMark(bytes, from: 4, count)
    let keyCount = pathEnd &- 5
    let headCount = pathEnd &+ template.pointee.count
    let whole = headCount &+ template.pointee.bodyCount
    // The bounds: an empty template, whose count is 0, fits nothing. A body is within the limits, or there would be no
    // template.
    guard template.pointee.count > 0, template.pointee.isPut == isPut, whole <= count, keyCount > 0,
      keyCount <= limits.key, headCount <= limits.head, bytes[4] == UInt8(ascii: "/"),
      longBytesEqual(bytes + pathEnd, template.tail, template.pointee.count),
      !Resource.isWordOfAPI(bytes[5])
        || !endpointTable.reserves(UnsafeRawBufferPointer(start: bytes + 5, count: keyCount)),
      !isWindingDown
    else { return 0 }
    let key = UnsafeRawPointer(bytes + 5)
    let hash = keyHash(key, count: keyCount, mapCount: 0)
    let isOwn = !shard.cluster.routes.hasPeers || shard.mayTakePlain(hash, isPut)
    guard isOwn || isPut else { return 0 }
    let operation = requests.operations + requests.count
    operation.pointee.setPlain(
      isPut ? .put : .get, KeyRef(map: key, mapCount: 0, key: key, keyCount: keyCount, hash: hash),
      UnsafeRawBufferPointer(start: bytes + headCount, count: template.pointee.bodyCount),
      contentType: template.pointee.contentType)
    let request = requests.entries + requests.count
    guard isOwn else {
      joinRelayed(operation, request, connection)
      return whole
    }
    guard shard.isHere(hash) else {
      request.initialize(to: BatchEntry(plain: operation.pointee.kind, connection, started: monotonic))
      request.pointee.core = Int32(truncatingIfNeeded: shard.core(of: PartitionID(hash: hash)))
      (request.pointee.isPlain, request.pointee.isPlainElsewhere) = (false, true)
      joinBatch(nil, isWrite: isPut)
      return whole
    }
    request.pointee.connection = connection
    request.pointee.isPlain = true
    joinBatch(hash, isWrite: isPut)
    return whole
  }

  /// Adds a plain PUT to the batch that goes to another node, or may have to wait.
  @inline(never)
  private mutating func joinRelayed(
    _ operation: UnsafePointer<Operation>, _ request: UnsafeMutablePointer<BatchEntry>,
    _ connection: UnsafeMutablePointer<Connection>
  ) {
    let core = shard.relayingCore(of: operation)
    request.initialize(to: BatchEntry(plain: .put, connection, started: monotonic))
    request.pointee.core = Int32(truncatingIfNeeded: core == index ? destination(of: operation) : core)
    (request.pointee.isPlain, request.pointee.isPlainElsewhere) = (false, core != index)
    joinBatch(nil, isWrite: true)
  }

  /// Keeps the tail of a head that was parsed, if a template can stand for it. After heads that no template fitted it
  /// is tried more and more rarely, for the sake of clients whose heads differ each time.
  @inline(__always)
  mutating func learn(
    _ connection: UnsafeMutablePointer<Connection>, _ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>
  ) {
    let misses = connection.pointee.templateMisses &+ 1
    connection.pointee.templateMisses = misses
    if misses & (misses &- 1) == 0 { learnNow(connection, head, bytes) }
  }

  @inline(never)
  private mutating func learnNow(
    _ connection: UnsafeMutablePointer<Connection>, _ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>
  ) {
    // A path that starts elsewhere follows empty lines or an authority.
    guard head.pointee.isPlain, head.pointee.path.offset == 4, !shard.logsRequests,
      connections.access.permitsPlain(connection, head, bytes)
    else { return }
    let start = 4 + Int(head.pointee.path.count)
    let count = Int(head.pointee.headCount) - start
    let isPut = head.pointee.method == .put
    guard count >= HeadTemplates.minimumTail, count <= HeadTemplates.maximumTail,
      head.pointee.contentLength <= limits.value
    else { return }
    var template = HeadTemplate(count: count, bodyCount: head.pointee.contentLength, isPut: isPut, contentType: 0)
    if isPut && RequestHead.isPresent(head.pointee.contentType) {
      let text = UnsafeRawBufferPointer(start: bytes, slice: head.pointee.contentType)
      guard text.count > 0, text.count <= ContentType.maximumCount else { return }
      template.contentType = ContentType.code(text.baseAddress!.assumingMemoryBound(to: UInt8.self), text.count)
      guard template.contentType != ContentType.literal else { return }
    }
    let place = requests.templates.keep(template, bytes + start)
    if isPut { connection.pointee.putTemplate = place } else { connection.pointee.getTemplate = place }
  }

  // MARK: Out

  /// Executes and answers a request of the batch that is plain, at the place where the batch's answers go.
  @inline(always)
  mutating func runPlain(_ position: Int, _ place: inout AnswerPlace) {
    let operation = requests.operations + position
    let connection = requests.entries[position].connection
    if operation.pointee.kind == .put {
      return runPut(&place, operation, requests.entries + position, hint: requests.fetches[position].slot)
    }
    if place.connection != connection {
      finish(&place)
      guard connection.pointee.state == .open else { return }
      start(&place, connection, PlainHead.maximumCount)
    }
    guard operations.queue.admits(read: operation, from: connection),
      let record = shard.store.find(
        operation.pointee.key, now: shard.latestWall, hint: requests.fetches[position].slot),
      respondPlainly(&place, operation, record)
    else {
      finish(&place)
      return runAtLength(connection, operation, requests.entries + position)
    }
  }

  /// The long way of a plain operation.
  @inline(never)
  private mutating func runAtLength(
    _ connection: UnsafeMutablePointer<Connection>, _ operation: UnsafeMutablePointer<Operation>,
    _ request: UnsafeMutablePointer<BatchEntry>
  ) {
    request.initialize(to: BatchEntry(plain: operation.pointee.kind, connection, started: monotonic))
    if operations.queue.admits(read: operation, from: connection), !shard.mayLag {
      return respond(connection, request, execute(operation))
    }
    request.pointee.core = Int32(truncatingIfNeeded: index)
    runAtLength(operation, request)
  }

  /// Answers with the record's value, unless its answer needs more than the usual fields or is sent from the log.
  @inline(always)
  private mutating func respondPlainly(
    _ place: inout AnswerPlace, _ operation: UnsafePointer<Operation>, _ record: RecordView
  ) -> Bool {
    guard let (value, contentType) = record.plainContent(limits) else { return false }
    if place.end - place.at < PlainHead.maximumCount &+ value.count {
      let connection = place.connection.unsafelyUnwrapped
      finish(&place)
      start(&place, connection, PlainHead.maximumCount &+ value.count)
    }
    place.at += responses.plainHead.writeFound(
      contentLength: value.count, contentType: contentType,
      revision: record.revision(in: operation.pointee.key.partition), to: place.at)
    if record.hasExpiry { place.at = PlainHead.add(timeToLive: record.timeToLive(now: wall), before: place.at) }
    if shard.isReplicated {
      place.at = shard.staleness(of: operation.pointee.key.partition).addField(toHeadEndingAt: place.at)
    }
    copyValue(place.at, value.baseAddress.unsafelyUnwrapped, value.count)
    place.at += value.count
    place.found &+= 1
    return true
  }

  @inline(__always)
  private mutating func runPut(
    _ place: inout AnswerPlace, _ operation: UnsafeMutablePointer<Operation>,
    _ request: UnsafeMutablePointer<BatchEntry>, hint: UnsafeMutablePointer<Slot>?
  ) {
    let connection = request.pointee.connection
    guard connection.pointee.state == .open else { return }
    guard let stored = tryPut(operation, over: connection, hint: hint) else {
      finish(&place)
      request.initialize(to: BatchEntry(plain: .put, connection, started: monotonic))
      request.pointee.core = Int32(truncatingIfNeeded: index)
      return runAtLength(operation, request)
    }
    let revision = stored.revision(in: operation.pointee.key.partition)
    guard isOnMajority(revision) else {
      finish(&place)
      return postponePut(operation, request, stored.status, revision)
    }
    if place.connection != connection || place.end - place.at < PlainHead.maximumCount {
      finish(&place)
      start(&place, connection, PlainHead.maximumCount)
    }
    place.at += responses.plainHead.writeStored(isNew: !stored.existed, revision: revision, to: place.at)
    if stored.existed { place.replaced &+= 1 } else { place.created &+= 1 }
  }

  // MARK: Replicated

  @inline(never)
  private mutating func postponePut(
    _ operation: UnsafePointer<Operation>, _ request: UnsafeMutablePointer<BatchEntry>, _ status: Status,
    _ revision: Revision
  ) {
    let connection = request.pointee.connection
    request.initialize(to: BatchEntry(plain: .put, connection, started: monotonic))
    let gap = responses.openGap(connection, request, &connections, &shard)
    gap.keep(operation.pointee.key)
    awaitMajority(status, revision, for: Requester(reply: .http(connection.pointee.id, gap: gap), core: index))
  }

  /// Responds to a put after `awaitMajority`.
  @inline(__always)
  mutating func respondReplicated(_ token: WaitToken) {
    let (target, status, revision) = operations.postponed.removePlain(token)
    guard case .http(let id, let gap) = target.reply else { return }
    guard target.core == index else {
      return PlainReply.post(stored: status, revision, for: id, gap, to: &shard.outboxes[target.core])
    }
    guard let connection = connections.find(id) else { return }
    let started = gap.pending.pointee.started
    shard.record(OperationResult(status: status).delayed(by: .concern), in: gap, of: connection)
    connection.pointee.output.close(gap)
    let count = responses.plainHead.writeStored(
      isNew: status == .created, revision: revision, to: gap.bytes + Int(gap.pointee.count))
    shard.metrics.answered(.put, status, nanoseconds: monotonic &- started)
    connections.advance(connection, gap, count)
    connections.unblock(connection, &shard)
  }

  // MARK: The place of answers

  /// Makes `count` bytes of room at the end of a connection's output.
  @inline(__always)
  private mutating func start(
    _ place: inout AnswerPlace, _ connection: UnsafeMutablePointer<Connection>, _ count: Int
  ) {
    let chunk = connections.reserve(connection, count)
    place.connection = connection
    place.chunk = chunk
    place.at = chunk.bytes + Int(chunk.pointee.count)
    place.from = place.at
    place.end = chunk.bytes + Chunk.capacity
  }

  /// Notes what was written at the place; nothing may be written to the connection otherwise before.
  @inline(__always)
  mutating func finish(_ place: inout AnswerPlace) {
    guard let connection = place.connection else { return }
    place.connection = nil
    let count = place.at - place.from
    if count > 0 { connections.advance(connection, place.chunk.unsafelyUnwrapped, count) }
  }

  /// Notes everything, at the end of a batch.
  @inline(__always)
  mutating func finishAll(_ place: inout AnswerPlace) {
    finish(&place)
    shard.metrics.answered(.get, .ok, times: place.found)
    shard.metrics.answered(.put, .ok, times: place.replaced)
    shard.metrics.answered(.put, .created, times: place.created)
  }
}

/// Where the answers of a batch are being written, as long as they are of one connection; and how many of each kind
/// there were.
struct AnswerPlace {
  var connection: UnsafeMutablePointer<Connection>?
  var chunk: UnsafeMutablePointer<Chunk>?
  /// What was written begins at `from` and ends at `at`; `end` is the chunk's.
  var from: UnsafeMutableRawPointer
  var at: UnsafeMutableRawPointer
  var end: UnsafeMutableRawPointer
  var found: UInt32 = 0
  var replaced: UInt32 = 0
  var created: UInt32 = 0

  /// No place yet, with any address for it.
  init(_ nowhere: UnsafeMutableRawPointer) {
    from = nowhere
    at = nowhere
    end = nowhere
  }
}

extension BatchEntry {
  /// What a request is that took the short way in.
  init(plain kind: OperationKind, _ connection: UnsafeMutablePointer<Connection>, started: UInt64) {
    self.init(
      connection: connection, route: kind.route, isHead: false, keepAlive: true, isHTTP10: false, isPlain: true,
      method: kind == .put ? .put : .get, core: 0, started: started,
      path: UnsafeRawBufferPointer(start: nil, count: 0))
  }
}

extension Shard {
  /// Whether a plain request goes the short way although other nodes own or copy partitions: one that reads what this
  /// node has a copy of, or writes what it owns.
  @inline(__always)
  fileprivate func mayTakePlain(_ hash: UInt64, _ isPut: Bool) -> Bool {
    let route = cluster.routes.table + Int(PartitionID(hash: hash).rawValue)
    guard isPut else { return route.pointee.isReadable }
    return route.pointee.owner == Routes.own && cluster.gate == .open
  }
}
