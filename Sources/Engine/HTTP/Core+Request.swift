import Basics
import ServerWire
import Topology
import Wire

// From a parsed head to an operation in the batch.
extension Core {
  /// Takes a whole request: operations on keys join the batch, everything else is answered now (in order).
  ///
  /// `bytes` is where the head starts; head, body and staged value stay unchanged until the batch has run.
  @inline(__always)
  mutating func dispatch(
    _ connection: UnsafeMutablePointer<Connection>, _ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>,
    _ resource: Resource, _ body: UnsafeRawBufferPointer, staged: UnsafePointer<StagedValue>?, started: UInt64
  ) {
    let path = UnsafeRawBufferPointer(start: bytes + Int(head.pointee.path.offset), count: Int(head.pointee.path.count))
    let request = requests.entries + requests.count
    request.initialize(
      to: BatchEntry(
        connection: connection, route: .other, isHead: head.pointee.method == .head, keepAlive: head.pointee.keepAlive,
        isHTTP10: !head.pointee.http11, method: head.pointee.method, core: 0, started: started, path: path))
    if !head.pointee.keepAlive || isWindingDown { endBehind(request, connection, path) }
    if connections.access.mustCheck(connection, head) {
      let problem: Problem? = connections.access.refusal(
        connection, head, bytes, path, endpointTable, now: wall, isBatchEmpty: requests.count == 0)
      request.pointee.isShared = connection.pointee.isShared
      if let problem {
        if let staged { shard.discard(staged.pointee) }
        return dispatchFailed(problem, head.pointee.method)
      }
    }
    guard case .key(let map, let key) = resource, head.pointee.method != .options else {
      return dispatchOther(connection, head, bytes, body, path)
    }
    if shard.cluster.gate == .refusesAll, !shard.cluster.isOwnRequest(head, bytes) {
      if let staged { shard.discard(staged.pointee) }
      return dispatchFailed(shard.noCluster, head.pointee.method)
    }
    let operation = requests.operations + requests.count
    do throws(Problem) {
      try KeyRequest.prepare(head, bytes, map: map, key: key, maps: keyspace.maps, into: operation, &shard)
      if operation.pointee.hasOptions {
        let kind = operation.pointee.kind
        if kind == .touch { try connections.access.checkTouch(connection, head, bytes, map) }
        if kind == .touch || kind == .increment, !body.isEmpty, head.pointee.method.isWrite { throw .needlessBody }
        request.pointee.isLongPoll = operation.pointee.options.range != nil && !kind.isWrite
        if request.pointee.isLongPoll { try admitLongRequest() }
      }
    } catch {
      if let staged { shard.discard(staged.pointee) }
      return dispatchFailed(error, head.pointee.method)
    }
    let limit = bodyLimit(operation.pointee.kind)
    guard body.count <= limit.bytes else { return dispatchFailed(shard.tooLong(limit), head.pointee.method) }
    // The body of a read or a removal has no meaning (RFC 9110, sections 9.3.1 and 9.3.5).
    operation.pointee.body = operation.pointee.kind.hasValue ? body : UnsafeRawBufferPointer(start: nil, count: 0)
    if let staged {
      guard staged.pointee.hash == operation.pointee.key.hash else {
        shard.discard(staged.pointee)
        return dispatchFailed(.mapChanged, head.pointee.method)
      }
      operation.pointee.staged = staged.pointee
    }
    if operation.pointee.hasOptions {
      if operation.pointee.kind == .send { return dispatchSend(connection, head, bytes, body) }
      if operation.pointee.isWaitingWrite { return dispatchTask(head, bytes, body) }
      Fingerprint.assign(to: operation)
      connections.meterKey(of: operation, from: connection, shard)
    }
    if head.pointee.hasRange || keyspace.maps.affectsReads {
      keyspace.maps.raiseReadLevel(of: operation)
      if operation.pointee.kind == .get, head.pointee.hasRange || !keyspace.maps.settings(of: map).cacheControl.isEmpty
      {
        return dispatchTask(head, bytes, body)
      }
    }
    request.pointee.route = operation.pointee.kind.route
    var core = destination(of: operation)
    let isPlain =
      operation.pointee.takesFastPath && request.pointee.keepAlive && head.pointee.http11
      && head.pointee.method != .head
      && !shard.logsRequests && !operation.pointee.key.isCached && !connection.pointee.isShared
      && (started == monotonic || monotonic &- started < shard.activity.threshold)
    if core < 0 {
      if isPlain, operation.pointee.kind == .put, !shard.isHere(operation.pointee.key.hash) {
        core = shard.relayingCore(of: operation)
      } else if request.pointee.isHead, operation.pointee.kind == .get, !operation.pointee.key.isCached,
        !operation.pointee.hasOptions || !operation.pointee.options.redirects
      {
        return dispatchTask(head, bytes, body)
      }
    }
    request.pointee.core = Int32(truncatingIfNeeded: core)
    request.pointee.isPlain = isPlain && core == index
    request.pointee.isPlainElsewhere = isPlain && core != index && core >= 0
    joinBatch(core == index ? operation.pointee.key.hash : nil, isWrite: operation.pointee.kind != .get)
  }

  /// Counts the operation that was written behind the batch's last, and fetches ahead: what leads to its own record if
  /// this core executes it (then the key's hash is given), and what those before it need next.
  @inline(always)
  mutating func joinBatch(_ hash: UInt64?, isWrite: Bool) {
    let fetch = requests.fetches + requests.count
    if let hash {
      shard.store.begin(fetch, hash, isWrite: isWrite)
    } else {
      fetch.pointee.partition = nil
    }
    shard.store.goOn(requests.fetches, behind: requests.count)
    requests.count &+= 1
  }

  @inline(never)
  mutating func runFullBatch() {
    let count = requests.count
    requests.count = 0
    let pending: Int = operations.postponed.count
    shard.sample(count) { [batch = requests.operations, entries = requests.entries] in
      SampledRequest(batch + $0, on: entries[$0].connection)
    }
    endFetches(requests.fetches + count)
    if shard.isReplicated { replicator.fetchParts(requests.operations, requests.fetches, count, shard) }
    var ahead = count
    // The last requests' fetches go on while the first are executed, if there are enough of them.
    if count == 1 {
      // A single request has no others whose cache misses could overlap with its own.
      requests.fetches.pointee.slot = nil
      ahead &+= Fetch.distance
    } else if count < Fetch.distance {
      while ahead < count &+ Fetch.distance {
        shard.store.goOn(requests.fetches, behind: ahead)
        ahead &+= 1
      }
    }
    var place = AnswerPlace(shard.turn.date)
    var position = 0
    while position < count {
      if ahead < count &+ Fetch.distance {
        shard.store.goOn(requests.fetches, behind: ahead)
        ahead &+= 1
      }
      if requests.entries[position].isPlain {
        runPlain(position, &place)
      } else {
        finish(&place)
        run(requests.operations + position, requests.entries + position)
      }
      position &+= 1
    }
    finishAll(&place)
    shard.turn.inputBudget.charge(requests: count, pending: operations.postponed.count &- pending)
    shard.turn.inputBudget.charge(exchange(&shard.store.growthWork, with: 0))
    shard.turn.scratch.reset()
  }

  /// Lets nothing follow the last request's fetch.
  @inline(always)
  func endFetches(_ fetches: UnsafeMutablePointer<Fetch>) {
    for position in 0..<Fetch.distance { fetches[position].partition = nil }
  }

  @inline(__always)
  private mutating func run(_ operation: UnsafeMutablePointer<Operation>, _ request: UnsafeMutablePointer<BatchEntry>) {
    let connection = request.pointee.connection
    guard connection.pointee.state == .open else {
      if let staged = operation.pointee.staged { shard.discard(staged) }
      return
    }
    let place = Destination(rawValue: Int(request.pointee.core))
    if request.pointee.isPlainElsewhere, PlainRequest.fits(operation), !shard.isOverloaded(place.rawValue),
      operations.postponed.count == 0 || !hasItsShare(connection), !connection.order(operation, shard)
    {
      let gap = responses.openGap(connection, request, &connections, &shard)
      if operation.pointee.kind == .put { gap.keep(operation.pointee.key) }
      if !shard.isReplicated || operation.pointee.kind == .get {
        connection.pointee.output.expectSoon(gap, now: monotonic)
      }
      shard.metrics.count(.forwarded)
      return PlainRequest.post(
        operation, for: connection.pointee.id, gap, from: index, to: &shard.outboxes[place.rawValue])
    }
    if place.rawValue < 0, operation.pointee.hasOptions, let result = redirection(operation, request, place) {
      return respond(connection, request, result)
    }
    let result = submit(operation, at: place, over: connection) { core in
      let gap = core.responses.openGap(connection, request, &core.connections, &core.shard)
      gap.keep(operation.pointee.key)
      return ReplyTarget.http(connection.pointee.id, gap: gap)
    }
    if let result { respond(connection, request, result) }
  }

  /// What took the short way in, and can't go on so: as if it had come the long way.
  @inline(never)
  mutating func runAtLength(
    _ operation: UnsafeMutablePointer<Operation>, _ request: UnsafeMutablePointer<BatchEntry>
  ) { run(operation, request) }

  /// Where a client is sent that asked for it rather than for a value that is passed on (RFC 9110, section 15.4.8).
  private mutating func redirection(
    _ operation: UnsafePointer<Operation>, _ request: UnsafePointer<BatchEntry>, _ place: Destination
  ) -> OperationResult? {
    guard operation.pointee.options.redirects, operation.pointee.kind == .get,
      operation.pointee.options.readLevel == .local, !request.pointee.connection.hasPendingWrite(before: operation),
      let link = place.link,
      let member = shard.cluster.view?.topology?.member(links[link].pointee.node), member.http != .none
    else { return nil }
    // The location has no query, which may be where the key is.
    if request.pointee.path.suffix(2).elementsEqual("/_".utf8) { return nil }
    let scheme = request.pointee.connection.pointee.isEncrypted ? "https" : "http"
    let location = Array("\(scheme)://\(member.clientHTTP)".utf8) + request.pointee.path
    guard location.count <= ResponseHead.maximumLocation else { return nil }
    var result = OperationResult(status: .redirect)
    result.value = shard.turn.scratch.copy(location)
    return result
  }

  /// A request that failed before it became an operation is answered in its turn.
  @inline(never)
  mutating func dispatchFailed(_ problem: Problem, _ method: HTTPMethod) {
    let request = requests.entries[requests.count]
    runBatch()
    shard.metrics.count(.badRequests)
    respond(request.connection, request, OperationResult(problem))
    shard.turn.scratch.reset()
  }
}

extension UnsafeRawBufferPointer {
  /// The bytes of a slice of some buffer.
  @inline(__always)
  package init(start: UnsafePointer<UInt8>, slice: Slice) {
    self.init(start: start + Int(slice.offset), count: Int(slice.count))
  }
}

extension OperationKind {
  /// What it is counted under.
  @inline(__always) var route: Route {
    switch self {
    case .get, .pointerGet: .get
    case .batch, .restoreRecords: .batch
    case .put, .increment, .append, .pointerSet, .touch: .put
    case .send, .takeJob, .finishJob, .pullJob: .job
    case .delete, .pointerRemove: .delete
    case .mergePatch, .jsonPatch: .patch
    case .list, .readChanges, .listValues, .readPartition: .list
    case .lost, .readRing, .summarize: .status
    case .readMapSettings, .setMapSettings, .deleteKeys: .settings
    case .appendMessage, .readMessages, .setLog, .restoreLog, .takeMessages, .updateMessages, .readGroups, .setGroup:
      .log
    }
  }
}
