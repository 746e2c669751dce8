import Basics
import Wire

// Operations whose key belongs to another core, and the answers.
extension Core {
  /// The next messages for another core, as many whole ones as `limit` bytes hold but one at least, or nil; the turn's
  /// owner moves them into its mailbox.
  package func outbox(for core: Int, atMost limit: Int) -> UnsafeRawBufferPointer? {
    shard.outboxes[core].first(atMost: limit)
  }

  /// The next `count` bytes for `core` are in its mailbox.
  package mutating func posted(to core: Int, _ count: Int) { shard.outboxes[core].removeFirst(count) }

  /// Executes the requests gathered so far, so that their mail can be delivered before the turn ends.
  package mutating func prepareMail() {
    runBatch()
    // The receiver of a staged value claims its pages.
    shard.store.updateQuota()
  }

  /// Whether mail waits for any core.
  package var hasMail: Bool { nextRecipient(from: 0) != nil }

  /// The first core from `start` on for which mail waits.
  package func nextRecipient(from start: Int) -> Int? {
    for core in start..<shard.outboxes.count where !shard.outboxes[core].isEmpty { return core }
    return nil
  }

  /// Whole messages from another core's mailbox; they stay unchanged until this returns.
  package mutating func receiveMail(_ bytes: UnsafeRawBufferPointer) {
    runBatch()  // mail uses the scratch memory that decoded keys of the batch lie in
    // Prefetching runs some messages ahead of the execution, so that its TLB misses overlap with useful work.
    let fetches = requests.fetches
    var (offset, ahead, position) = (0, 0, 0)
    for index in 0..<Fetch.distance { fetch(bytes, at: &ahead, position: index) }
    while offset < bytes.count {
      if position == RequestBatch.capacity {
        fetches.update(from: fetches + position, count: Fetch.distance)
        position = 0
      }
      fetch(bytes, at: &ahead, position: position &+ Fetch.distance)
      let message = bytes.baseAddress! + offset
      let header = message.load(as: MailHeader.self)
      receive(mail: MailKind(rawValue: header.kind)!, message + MailHeader.count, fetches + position)
      offset += Int(header.length)
      position &+= 1
    }
    precondition(offset == bytes.count, "mail is not whole messages")
  }

  /// Begins to fetch what the message at an offset needs, if there is one, and moves the earlier fetches one stage on.
  @inline(always)
  private func fetch(_ bytes: UnsafeRawBufferPointer, at offset: inout Int, position: Int) {
    let fetch = requests.fetches + position
    fetch.pointee.partition = nil
    if offset < bytes.count {
      let message = bytes.baseAddress.unsafelyUnwrapped + offset
      let header = message.load(as: MailHeader.self)
      if header.kind == MailKind.plainRequest.rawValue {
        let request = (message + MailHeader.count).assumingMemoryBound(to: PlainRequest.self)
        // A put that is only relayed from here needs nothing of the store.
        if !request.pointee.isPut || shard.cluster.mayWrite(PartitionID(hash: request.pointee.hash)) {
          shard.store.begin(fetch, request.pointee.hash, isWrite: request.pointee.isPut)
        } else {
          fetch.pointee.slot = nil
        }
      } else if header.kind == MailKind.plainReply.rawValue {
        (message + MailHeader.count).assumingMemoryBound(to: PlainReply.self).pointee.gap.prefetchStart()
      } else if header.kind == MailKind.request.rawValue {
        let request = (message + MailHeader.count).assumingMemoryBound(to: MailRequest.self)
        let hash = request.pointee.operation.key.hash
        if shard.isHere(hash) { shard.store.begin(fetch, hash, isWrite: request.pointee.operation.kind != .get) }
      }
      if let partition = fetch.pointee.partition, fetch.pointee.isWrite, shard.isReplicated {
        replicator.prefetchOwner(partition - shard.store.partitions)
      }
      offset &+= Int(header.length)
    }
    shard.store.goOn(requests.fetches, behind: position)
  }

  @inline(__always)
  private mutating func receive(mail kind: MailKind, _ payload: UnsafeRawPointer, _ fetch: UnsafePointer<Fetch>) {
    switch kind {
    case .request: receiveRequest(payload)
    case .reply: receiveReply(payload)
    case .plainRequest: execute(plain: payload.assumingMemoryBound(to: PlainRequest.self), hint: fetch.pointee.slot)
    case .plainReply:
      let reply = payload.assumingMemoryBound(to: PlainReply.self)
      guard let connection = connections.find(reply.pointee.connection) else { return }
      let isReplicated = shard.isReplicated
      shard.record(reply.pointee.slowResult(isReplicated: isReplicated), in: reply.pointee.gap, of: connection)
      PlainReply.fill(reply, connection, &connections, &responses.plainHead, &shard.metrics, now: shard.turn.monotonic)
      connections.unblock(connection, &shard)
    case .unpin: shard.store.unpin(payload.load(as: UInt32.self))
    case .release:
      let range = payload.load(as: MailRange.self)
      shard.store.release(range.offset..<(range.offset + range.count))
    case .awaitCopy: receiveCopyRequest(payload)
    case .copied: receiveCopied(payload)
    case .drained: links.drainedCores += 1
    case .usage: shard.usage.receive(payload.load(as: UsageRelay.Counts.self))
    case .full: shard.noteFull(payload.load(as: NodeID.self), isMail: true)
    case .hungUp:
      let (hungUp, core) = HangUps.read(payload)
      operations.shortenWaits(of: hungUp, on: core, limits)
    case .reclaim: disconnectReaders(of: ReclaimedSegments(mail: payload))
    case .stalledCopies: _ = endpoints.noteStalls(payload.loadUnaligned(as: StallCounts.self))
    case .copyFailed:
      let failure = payload.load(as: CopyFailure.self)
      replicator.noteFailure(failure.reason, shard.part(PartitionID(failure.partition)))
    case .replicate: receiveReplication(payload)
    case .replicateLong: receiveLongRecord(mail: payload)
    case .query: receiveQuery(payload)
    }
  }

  // MARK: Requests

  /// - Parameter mayDefer: false for a request that comes from the `Backlog`.
  mutating func receiveRequest(_ payload: UnsafeRawPointer, mayDefer: Bool = true) {
    withUnsafeTemporaryAllocation(of: MailRequest.self, capacity: 1) { room in
      let request = room.baseAddress!
      let count = MailRequest.isPlain(payload) ? MailRequest.plainCount : MemoryLayout<MailRequest>.stride
      UnsafeMutableRawPointer(request).copyMemory(from: payload, byteCount: count)
      var at = payload + count
      request.pointee.forEachBuffer { buffer in
        buffer = UnsafeRawBufferPointer(start: buffer.count > 0 ? at : nil, count: buffer.count)
        at += buffer.count
      }
      let target = Requester(reply: request.pointee.target, core: Int(request.pointee.sender))
      withUnsafePointer(to: request.pointee.operation) {
        if !mayDefer || !operations.defers($0, for: target, shard) { execute($0, for: target) }
      }
      if request.pointee.isBoxed { request.pointee.operation.body.deallocate() }
      shard.turn.scratch.reset()
    }
  }

  /// Executes a plain request of another core's client. What is not a plain success takes the general path.
  @inline(__always)
  private mutating func execute(plain request: UnsafePointer<PlainRequest>, hint: UnsafeMutablePointer<Slot>?) {
    withUnsafeTemporaryAllocation(of: Operation.self, capacity: 1) { room in
      let operation = room.baseAddress.unsafelyUnwrapped
      PlainRequest.read(request, into: operation)
      let (key, sender) = (operation.pointee.key, Int(request.pointee.sender))
      if !request.pointee.isPut {
        if operations.queue.backlog.isEmpty, let record = shard.store.find(key, now: shard.latestWall, hint: hint),
          record.plainContent(limits) != nil
        {
          let staleness = shard.isReplicated ? shard.staleness(of: key.partition) : .none
          return PlainReply.post(record, staleness, now: wall, for: request, to: &shard.outboxes[sender])
        }
      } else if let stored = tryPut(operation, over: nil, hint: hint) {
        let revision = stored.revision(in: key.partition)
        guard isOnMajority(revision) else {
          return awaitMajority(stored.status, revision, for: request.pointee.requester)
        }
        return PlainReply.post(
          stored: stored.status, revision, for: request.pointee.connection, request.pointee.gap,
          to: &shard.outboxes[sender])
      }
      if !operation.pointee.hasOptions { operation.pointee.options = OperationOptions() }
      guard !operations.defers(operation, for: request.pointee.requester, shard) else { return }
      execute(operation, for: request.pointee.requester)
      shard.turn.scratch.reset()
    }
  }

  /// Gives a result to whoever waits for it on this core.
  package mutating func finish(_ target: ReplyTarget, _ result: OperationResult, pin: Pin) {
    switch target {
    case .nobody: connections.release(pin, of: result.value, &shard)
    case .http(let id, let gap): responses.fill(gap, of: id, with: result, pin: pin, &connections, &shard)
    case .frame(let id, let request, let element): finishFrame(id, request: request, element, result, pin: pin)
    case .task(let id, let element, _):
      guard let task = tasks[id] else { return connections.release(pin, of: result.value, &shard) }
      task.receive(result, pin: pin, element: Int(element), &self)
    }
  }

  private mutating func receiveReply(_ payload: UnsafeRawPointer) {
    let reply = payload.load(as: MailReply.self)
    var result = reply.result
    let at = payload + MemoryLayout<MailReply>.stride
    let literal = Int(result.contentType.literalCount)
    if literal > 0 {
      result.contentType = RecordContentType(literal: UnsafeRawBufferPointer(start: at, count: literal))
    }
    if reply.pin.kind == .none || result.isInPlace {
      let value = at + literal
      result.value = UnsafeRawBufferPointer(start: value, count: result.value.count)
    }
    var pin: Pin = reply.pin
    if reply.isShared {
      pin = connections.share(mailed: &result)
    } else if pin.kind == .heap {
      pin = connections.memory.adopt(result.value)
    }
    finish(reply.target, result, pin: pin)
  }
}

extension MailRequest {
  /// Writes it with its bytes into memory of the size that it asks for.
  @inline(__always)
  mutating func write(to allocate: (Int) -> UnsafeMutableRawPointer) {
    let count = operation.isPlain ? MailRequest.plainCount : MemoryLayout<MailRequest>.stride
    var size = count
    forEachBuffer { size += $0.count }
    let payload = allocate(size)
    withUnsafeBytes(of: self) { payload.copyMemory(from: $0.baseAddress!, byteCount: count) }
    var at = payload + count
    forEachBuffer { buffer in
      if buffer.count > 0 { at.copyMemory(from: buffer.baseAddress!, byteCount: buffer.count) }
      at += buffer.count
    }
  }

  /// Visits every buffer whose bytes travel with the message, in their order.
  @inline(__always)
  mutating func forEachBuffer(_ body: (inout UnsafeRawBufferPointer) -> Void) {
    Operation.forEachBuffer(of: &operation, isBoxed: isBoxed, body)
  }
}

extension Operation {
  /// Copies the bytes that it points to, so that it outlives its request.
  package mutating func copyBytes(to memory: inout Scratch) {
    Operation.forEachBuffer(of: &self, isBoxed: false) { if !$0.isEmpty { $0 = memory.copy($0) } }
  }

  /// - Parameter isBoxed: whether to skip the body.
  @inline(__always)
  fileprivate static func forEachBuffer(
    of operation: inout Operation, isBoxed: Bool, _ body: (inout UnsafeRawBufferPointer) -> Void
  ) {
    var map = UnsafeRawBufferPointer(start: operation.key.map, count: operation.key.mapCount)
    var key = UnsafeRawBufferPointer(start: operation.key.key, count: operation.key.keyCount)
    body(&map)
    body(&key)
    operation.key = KeyRef(
      map: map.baseAddress ?? key.baseAddress!, mapCount: map.count, key: key.baseAddress!, keyCount: key.count,
      hash: operation.key.hash)
    if !isBoxed { body(&operation.body) }
    var literal = UnsafeRawBufferPointer(
      start: operation.contentType.literal, count: Int(operation.contentType.literalCount))
    body(&literal)
    if literal.count > 0 { operation.contentType = RecordContentType(literal: literal) }
    guard operation.hasOptions else { return }
    body(&operation.options.ifMatch)
    body(&operation.options.ifNoneMatch)
    body(&operation.options.pointer)
    body(&operation.options.idempotencyKey)
  }
}

extension Shard {
  /// Sends an operation to the core that owns its key.
  mutating func forward(_ operation: UnsafePointer<Operation>, to core: Int, _ target: ReplyTarget) {
    metrics.count(.forwarded)
    if let staged = operation.pointee.staged { store.lend(staged) }
    var request = MailRequest(
      target: target, sender: UInt32(index), isBoxed: false, operation: operation.pointee)
    if request.operation.body.count > limits.copiedValue * 4 {
      let box = UnsafeMutableRawPointer.allocate(byteCount: request.operation.body.count, alignment: 16)
      box.copyMemory(from: request.operation.body.baseAddress!, byteCount: request.operation.body.count)
      request.operation.body = UnsafeRawBufferPointer(start: box, count: request.operation.body.count)
      request.isBoxed = true
    }
    request.write { outboxes[core].begin(.request, $0) }
  }

  mutating func reply(to core: Int, _ target: ReplyTarget, _ result: OperationResult, isShared: Bool = false) {
    var reply = MailReply(target: target, pin: .none, result: result)
    var copied: Int = limits.copiedValue
    // One batch can ask for tens of megabytes of small values at once.
    if case .task = target, outboxes[core].count > Limits.largeValue, !result.isInPlace { copied /= 16 }
    if result.value.count > copied && result.isInLog {
      let segment = store.pin(result.value)
      reply.pin = Pin(kind: .segment, core: UInt16(index), segment: segment)
    }
    if result.isInPlace {
      reply.pin = Pin(kind: .segment, core: UInt16(index), segment: store.pin(InPlaceChange(result).record))
    } else if result.value.count > limits.copiedValue * 4 && !result.isInLog {
      // What isn't in the log is too large for a mailbox: a block that the reader frees.
      let block = UnsafeMutableRawBufferPointer.allocate(byteCount: result.value.count, alignment: 16)
      block.copyMemory(from: result.value)
      reply.result.value = UnsafeRawBufferPointer(block)
      (reply.pin, reply.isShared) = (.heap, isShared)
    }
    let value = reply.pin.kind == .none || result.isInPlace ? result.value.count : 0
    let literal = Int(result.contentType.literalCount)
    let payload = outboxes[core].begin(.reply, MemoryLayout<MailReply>.stride + value + literal)
    payload.storeBytes(of: reply, as: MailReply.self)
    let at = payload + MemoryLayout<MailReply>.stride
    if literal > 0 { at.copyMemory(from: result.contentType.literal!, byteCount: literal) }
    if value > 0 { (at + literal).copyMemory(from: result.value.baseAddress!, byteCount: value) }
  }
}
