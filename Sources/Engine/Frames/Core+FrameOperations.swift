import Basics
import Topology
import Wire

// From the operations of a REQUEST to the store.
extension Core {
  /// Takes the operations of a verified request into the batch, from where it stopped; false if it must stop again.
  mutating func receiveRequest(
    _ frame: FrameView, _ connection: UnsafeMutablePointer<Connection>, _ peer: UnsafeMutablePointer<PeerState>
  ) -> Bool {
    var at = frame.base + peer.pointee.resumeOffset
    var position = peer.pointee.resumeIndex
    let count = frame.count
    let isTight =
      count > FrameWindow.minimum && !peer.pointee.isOfNode
      && (!connections.windows.fits(
        RequestBatch.capacity, in: peer.pointee.window, limit: connections.memory.limits[.mail])
        || connections.isShortOfPages(shard))
    let capacity = isTight ? FrameWindow.minimum : RequestBatch.capacity
    while position < count {
      if frames.count == 0 && position > peer.pointee.resumeIndex
        && connections.mustStop(connection, unparsed: frame.base + frame.length - at, &shard)
      {
        peer.pointee.resumeOffset = at - frame.base
        peer.pointee.resumeIndex = position
        return false
      }
      let view = OperationView(at)
      receive(view, connection, peer, frame, index: position)
      at += FrameLayout.padded(view.length)
      position &+= 1
      if frames.count >= capacity { runBatch() }
    }
    finishRequest(frame.id, operations: count, connection, peer)
    return true
  }

  /// All operations of the request are in the batch or beyond.
  mutating func finishRequest(
    _ id: UInt64, operations: Int, _ connection: UnsafeMutablePointer<Connection>,
    _ peer: UnsafeMutablePointer<PeerState>
  ) {
    // Those that still wait in the batch are executed before the turn ends and thus before any ACK is written.
    peer.pointee.resumeOffset = 0
    peer.pointee.lastID = max(peer.pointee.lastID, id)
    peer.pointee.operations &+= UInt64(operations)
    // So that it is told, though there may be no answer: see `leave`.
    if isShuttingDown { connections.markDirty(connection) }
    guard peer.pointee.hasAck else { return }
    peer.pointee.hasAck = false
    peer.pointee.wantedAck = id
    replies.scheduleAck(connection, peer)
  }

  /// Puts an operation into the batch.
  @inline(__always)
  private mutating func receive(
    _ view: OperationView, _ connection: UnsafeMutablePointer<Connection>, _ peer: UnsafeMutablePointer<PeerState>,
    _ frame: FrameView, index position: Int
  ) {
    let answer = view.answer
    if answer.isAck { peer.pointee.hasAck = true }
    let record = view.record
    let isRare = view.conditions != 0 || record.hasExpiry || view.operationByte == OperationKind.increment.rawValue
    let isExpiringPut = isRare && view.conditions == 0 && view.operationByte == OperationKind.put.rawValue
    let isSimpleRead: Bool =
      view.conditions & ~(OperationLayout.concernCondition | OperationLayout.minimumCondition) == 0
      && view.operationByte == OperationKind.get.rawValue
    // The terms of other operations lie in scratch memory, which lasts for a batch.
    if isRare, !isExpiringPut, !isSimpleRead, !isRepeatablePut(view) { runBatch() }
    let operation = frames.operations + frames.count
    let entry = frames.entries + frames.count
    entry.initialize(
      to: FrameEntry(
        connection: connection, id: frame.id, index: UInt16(truncatingIfNeeded: position), answer: answer, core: 0,
        operationsBefore: peer.pointee.operations))
    do {
      try keyspace.decodeKey(
        view, record, valueCount: record.length &- record.valueStart, keepsKey: frame.isForwarded, into: operation,
        shard)
      try connections.access.check(
        operation.pointee.kind, record.map, connection, peer, key: record.key, body: operation.pointee.body)
      operation.pointee.isRelayed = frame.isForwarded
      if frame.isForwarded { operation.pointee.source = slot(of: peer) }
      if operation.pointee.key.isCached { try admitCached(view, frame, peer, operation) }
      if isRare {
        if isRepeatablePut(view), !operation.pointee.hasOptions {
          try prepareRepeatable(view, record, operation)
        } else {
          try keyspace.decodeOptions(view, record, operation, &shard)
          // What another node relays has passed its checks, which may be those of an older version.
          if !frame.isForwarded { try operation.pointee.validate() }
          operation.pointee.options.isExpiringPut = isExpiringPut && !operation.pointee.options.isChecked
        }
        if !frame.isForwarded { connections.meterKey(of: operation, from: connection, shard) }
      }
    } catch {
      return refuse(operation: operation, entry.pointee, error)
    }
    if keyspace.maps.affectsReads { keyspace.maps.raiseReadLevel(of: operation) }
    if record.mapCount > 0, !frame.isForwarded { shard.turn.inputBudget.charge(TurnBudget.parsingCost) }
    joinFrameBatch(operation, entry)
    guard isRare, !isSimpleRead else { return }
    if !operation.pointee.options.isRepeatablePut, !operation.pointee.options.isExpiringPut { runBatch() }
  }

  /// Routes and counts the operation behind the batch's last. It is prefetched, and may take the fast path, only if
  /// this core executes it.
  @inline(always)
  mutating func joinFrameBatch(_ operation: UnsafePointer<Operation>, _ entry: UnsafeMutablePointer<FrameEntry>) {
    let owner = destination(of: operation)
    entry.pointee.core = Int32(truncatingIfNeeded: owner)
    let fetch = frames.fetches + frames.count
    if owner == index, operation.pointee.kind != .takeJob {
      shard.store.begin(fetch, operation.pointee.key.hash, isWrite: operation.pointee.kind != .get)
    } else {
      fetch.pointee.partition = nil
    }
    shard.store.goOn(frames.fetches, behind: frames.count)
    frames.count &+= 1
  }

  /// A key of a cache, from a node or from a client.
  @inline(never)
  private func admitCached(
    _ view: OperationView, _ frame: FrameView, _ peer: UnsafeMutablePointer<PeerState>,
    _ operation: UnsafeMutablePointer<Operation>
  ) throws(Problem) {
    if !frame.isForwarded {
      if KeyRef.isCache(view.record.map) { throw .badMapName }
      return
    }
    guard operation.pointee.source != .max else { throw .noOwnerRead }
  }

  /// The member at the other end of a node's connection; `.max` if it is none that is known.
  @inline(__always)
  func slot(of peer: UnsafeMutablePointer<PeerState>) -> MemberSlot {
    if replicator.node(at: Int(peer.pointee.slot)) != peer.pointee.node {
      peer.pointee.slot = replicator.slot(of: peer.pointee.node) ?? .max
    }
    return peer.pointee.slot
  }

  // MARK: The batch

  /// Executes the operations of the batch in their order, and completes the REPLY being written.
  @inline(never)
  mutating func runFrameBatch() {
    let count = frames.count
    frames.count = 0
    let pending: Int = operations.postponed.count
    shard.sample(count) { [batch = frames.operations, entries = frames.entries] in
      SampledRequest(batch + $0, on: entries[$0].connection)
    }
    endFetches(frames.fetches + count)
    if shard.isReplicated { replicator.fetchParts(frames.operations, frames.fetches, count, shard) }
    var ahead = count
    if count < Fetch.distance {
      while ahead < count &+ Fetch.distance {
        shard.store.goOn(frames.fetches, behind: ahead)
        ahead &+= 1
      }
    }
    let logs = shard.logLevel <= .debug
    var gets: UInt32 = 0
    var position = 0
    while position < count {
      if ahead < count &+ Fetch.distance {
        shard.store.goOn(frames.fetches, behind: ahead)
        ahead &+= 1
      }
      let operation = frames.operations + position
      let entry = frames.entries + position
      if !logs, operation.pointee.takesFastPath, frames.fetches[position].partition != nil,
        entry.pointee.connection.pointee.state == .open
      {
        runPlain(operation, entry, &gets, hint: frames.fetches[position].slot)
      } else if operation.pointee.hasOptions, operation.pointee.options.isRepeatablePut {
        runRepeatable(position, of: count, isLogged: logs)
      } else {
        run(operation, entry)
      }
      position &+= 1
    }
    shard.metrics.answered(.get, .ok, times: gets)
    shard.turn.inputBudget.charge(requests: count, pending: operations.postponed.count &- pending)
    shard.turn.inputBudget.charge(exchange(&shard.store.growthWork, with: 0))
    replies.sealReply(&connections, &shard)
    shard.turn.scratch.reset()
  }

  /// The short way of a plain get or put, from the store to the result's bytes, as `Core.runPlain`.
  @inline(__always)
  private mutating func runPlain(
    _ operation: UnsafeMutablePointer<Operation>, _ entry: UnsafeMutablePointer<FrameEntry>, _ gets: inout UInt32,
    hint: UnsafeMutablePointer<Slot>?
  ) {
    let partition = operation.pointee.key.partition
    if operation.pointee.kind == .get {
      guard operations.queue.admits(read: operation, from: entry.pointee.connection), !operation.pointee.key.isCached,
        let record = shard.store.find(operation.pointee.key, now: shard.latestWall, hint: hint),
        replies.writeFound(record, partition, entry, &connections, &shard)
      else {
        return run(operation, entry)
      }
      gets &+= 1
      return
    }
    guard let stored = tryPut(operation, over: entry.pointee.connection, hint: hint) else {
      return run(operation, entry)
    }
    confirm(stored, operation, entry)
  }

  /// Responds to a put that `tryPut` has stored, now or when a majority has it.
  @inline(__always)
  mutating func confirm(
    _ stored: PutResult, _ operation: UnsafePointer<Operation>, _ entry: UnsafeMutablePointer<FrameEntry>
  ) {
    let revision = stored.revision(in: operation.pointee.key.partition)
    if shard.isReplicated { replicator.expectRecord(of: operation, &shard) }
    guard isOnMajority(revision) else {
      let target = Requester(reply: wait(operation, entry, entry.pointee.connection), core: index)
      return park(OperationResult(stored: stored.status, revision), operation, target)
    }
    shard.metrics.answered(.put, stored.status)
    if entry.pointee.answer.wantsResult(stored.status.rawValue) {
      replies.writeStored(stored, revision.partition, entry, &connections, &shard)
    }
  }

  /// The long way, of any operation.
  @inline(never)
  mutating func run(
    _ operation: UnsafeMutablePointer<Operation>, _ entry: UnsafeMutablePointer<FrameEntry>
  ) {
    let connection = entry.pointee.connection
    guard connection.pointee.state == .open else {
      if let staged = operation.pointee.staged { shard.discard(staged) }
      return
    }
    let place = Destination(rawValue: Int(entry.pointee.core))
    let immediate =
      Operation.needsTask(operation)
      ? startTask(operation, entry)
      : submit(operation, at: place, over: connection) { $0.wait(operation, entry, connection) }
    guard var result = immediate else { return }
    if operation.pointee.isStaged, Operation.needsTask(operation) { shard.discard(operation.pointee.staged!) }
    if operation.pointee.kind == .get { result.wrapInRecord(operation.pointee.key, &shard.turn.scratch) }
    if result.isCopiedRead(operation.pointee.kind, pin: .none),
      !connections.hasCapacity(forResponse: result.value.count)
    {
      result = OperationResult(.overloaded)
    }
    shard.metrics.answered(operation.pointee.kind.route, result.status)
    respond(connection, entry, operation, result)
  }

  /// Notes that an operation is answered later, and names it.
  mutating func wait(
    _ operation: UnsafePointer<Operation>, _ entry: UnsafePointer<FrameEntry>,
    _ connection: UnsafeMutablePointer<Connection>
  ) -> ReplyTarget {
    let kind = operation.pointee.kind
    let number = connection.pointee.peer!.pointee.pending.add(
      entry.pointee.id, isWrite: kind.isWrite, operationsBefore: entry.pointee.operationsBefore, now: monotonic)
    connection.pointee.output.gaps += 1
    let isLongPoll = operation.pointee.mayLongPoll && (!kind.isWrite || operation.pointee.isWaitingWrite)
    if kind.fillsWindow, !isLongPoll {
      connections.windows.begin(&connection.pointee.peer!.pointee.window, valueBytes: operation.pointee.body.count)
    }
    if let peer = connection.pointee.peer, peer.pointee.tracked.request == 0, !peer.pointee.isNode, !isLongPoll {
      peer.pointee.tracked.track(Operation.shownKey(operation), request: number, index: entry.pointee.index)
    }
    return .frame(
      connection.pointee.id, request: number,
      FrameTarget(index: entry.pointee.index, answer: entry.pointee.answer, kind: kind, isLongPoll: isLongPoll))
  }

  /// Writes the result of an operation if one was asked for, or is due because it failed.
  @inline(__always)
  private mutating func respond(
    _ connection: UnsafeMutablePointer<Connection>, _ entry: UnsafePointer<FrameEntry>,
    _ operation: UnsafePointer<Operation>, _ result: OperationResult
  ) {
    if result.status.isFailure {
      shard.record(result, operation.pointee.kind.route, nanoseconds: 0, on: connection) {
        RequestTarget(Operation.shownKey(operation))
      }
    }
    if entry.pointee.answer.wantsResult(result.status.rawValue) {
      replies.write(
        result, of: operation.pointee.kind, pin: .none, connection, id: entry.pointee.id,
        index: Int(entry.pointee.index), &connections, &shard)
    }
    if shard.logLevel <= .debug {
      let (id, place) = (entry.pointee.id, Int(entry.pointee.index))
      log(operation.pointee.kind, operation.pointee.key, result, id, place, connection)
    }
  }

  /// An operation that isn't executed because of its form.
  @inline(never)
  mutating func refuse(operation: UnsafeMutablePointer<Operation>, _ entry: FrameEntry, _ problem: Problem) {
    runBatch()
    shard.metrics.count(.badRequests)
    shard.metrics.answered(operation.pointee.kind.route, problem.status)
    shard.record(OperationResult(problem), operation.pointee.kind.route, nanoseconds: 0, on: entry.connection) {
      RequestTarget()
    }
    if entry.answer != .none {
      replies.write(
        OperationResult(problem), of: operation.pointee.kind, pin: .none, entry.connection, id: entry.id,
        index: Int(entry.index),
        &connections, &shard)
    }
  }

  /// One line per operation at level debug. The key of an operation that waited is no longer known.
  @inline(never)
  private mutating func log(
    _ kind: OperationKind, _ key: KeyRef?, _ result: OperationResult, _ id: UInt64, _ position: Int,
    _ connection: UnsafeMutablePointer<Connection>
  ) {
    shard.log(.debug, "request", type: "FRAME") {
      $0.add("operation", "\(kind)")
      if let name = key?.name { $0.add("key", utf8: name.bytes) }
      $0.add("request", id)
      $0.add("index", position)
      $0.add(result, kind.route, on: connection.pointee.id)
    }
  }

  // MARK: Other cores

  /// Another core has executed an operation of a frame.
  mutating func finishFrame(
    _ id: ConnectionID, request number: UInt64, _ element: FrameTarget, _ result: OperationResult, pin: Pin
  ) {
    guard let connection = connections.find(id), let peer = connection.pointee.peer else {
      return connections.release(pin, of: result.value, &shard)
    }
    if result.isCopiedRead(element.kind, pin: pin),
      !connections.hasCapacity(forResponse: result.value.count)
    {
      connections.release(pin, of: result.value, &shard)
      return finishFrame(id, request: number, element, OperationResult(.overloaded), pin: .none)
    }
    let request = peer.pointee.pending[number]
    if result.isGrant {
      if connection.pointee.state == .open {
        replies.write(
          result, of: element.kind, pin: pin, connection, id: request.id, index: Int(element.index), &connections,
          &shard
        )
      }
      return
    }
    let duration = element.isLongPoll ? 0 : monotonic &- request.started
    shard.metrics.answered(element.kind.route, result.status, nanoseconds: duration)
    let isTracked = peer.pointee.tracked.finish(request: number, index: element.index)
    if shard.activity.isNotable(result.status, nanoseconds: duration) {
      shard.record(result, element.kind.route, nanoseconds: duration, on: connection, hasKey: isTracked) {
        peer.pointee.tracked.target
      }
    }
    if element.answer.wantsResult(result.status.rawValue) && connection.pointee.state == .open {
      replies.write(
        result, of: element.kind, pin: pin, connection, id: request.id, index: Int(element.index),
        &connections, &shard)
    } else {
      connections.release(pin, of: result.value, &shard)
    }
    if shard.logLevel <= .debug {
      log(element.kind, nil, result, request.id, Int(element.index), connection)
    }
    connection.pointee.output.gaps -= 1
    if element.kind.fillsWindow, !element.isLongPoll {
      connections.windows.end(&peer.pointee.window, resultBytes: element.kind.isWrite ? nil : result.value.count)
    }
    if peer.pointee.pending.finish(number, isWrite: element.kind.isWrite) { replies.scheduleAck(connection, peer) }
    if connection.pointee.output.gaps == 0 {
      replies.sealReply(&connections, &shard)
      if connection.pointee.state == .open { writeFarewell(connection, peer) }
    }
    connections.unblock(connection, &shard)
  }
}

extension OperationKind {
  /// Whether it counts in a `FrameWindow`: the operations on a key, and appends to a log.
  @inline(__always) fileprivate var fillsWindow: Bool { rawValue <= Self.jsonPatch.rawValue || self == .appendMessage }
}
