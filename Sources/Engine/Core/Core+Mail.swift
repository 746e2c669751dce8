import Wire

// Operations whose key belongs to another core, and the answers.
extension Core {
  /// The next messages for another core, as many whole ones as `limit` bytes hold but one at least, or nil; the turn's
  /// owner moves them into its mailbox.
  package func outbox(for core: Int, atMost limit: Int) -> UnsafeRawBufferPointer? {
    outboxes[core].first(atMost: limit)
  }

  /// The next `count` bytes for `core` are in its mailbox.
  package mutating func posted(to core: Int, _ count: Int) { outboxes[core].removeFirst(count) }

  /// Whether mail waits for any core.
  package var hasMail: Bool {
    for outbox in outboxes where !outbox.isEmpty { return true }
    return false
  }

  /// Whole messages from another core's mailbox; they stay unchanged until this returns.
  package mutating func receiveMail(_ bytes: UnsafeRawBufferPointer) {
    runBatch()  // mail uses the scratch memory that decoded keys of the batch lie in
    // Prefetching runs some messages ahead of the execution, so that its TLB misses overlap with useful work.
    let fetches = requests.fetches
    var (offset, ahead, position) = (0, 0, 0)
    for index in 0..<Fetch.distance { fetch(bytes, at: &ahead, fetches + index) }
    while offset < bytes.count {
      if position == RequestBatch.capacity {
        fetches.update(from: fetches + position, count: Fetch.distance)
        position = 0
      }
      fetch(bytes, at: &ahead, fetches + position + Fetch.distance)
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
  private func fetch(_ bytes: UnsafeRawBufferPointer, at offset: inout Int, _ fetch: UnsafeMutablePointer<Fetch>) {
    fetch.pointee.partition = nil
    if offset < bytes.count {
      let message = bytes.baseAddress.unsafelyUnwrapped + offset
      let header = message.load(as: MailHeader.self)
      if header.kind == MailKind.plainRequest.rawValue {
        let request = (message + MailHeader.count).assumingMemoryBound(to: PlainRequest.self)
        store.begin(fetch, request.pointee.hash, isWrite: request.pointee.isPut)
      } else if header.kind == MailKind.request.rawValue {
        let request = (message + MailHeader.count).assumingMemoryBound(to: MailRequest.self)
        let hash = request.pointee.operation.key.hash
        if isHere(hash) { store.begin(fetch, hash, isWrite: request.pointee.operation.kind != .get) }
      }
      if let partition = fetch.pointee.partition, fetch.pointee.isWrite, replication.parts != nil {
        replication.fetchOwner(partition - store.partitions)
      }
      offset &+= Int(header.length)
    }
    store.goOn(behind: fetch)
  }

  @inline(__always)
  private mutating func receive(mail kind: MailKind, _ payload: UnsafeRawPointer, _ fetch: UnsafePointer<Fetch>) {
    switch kind {
    case .request: receiveRequest(payload)
    case .reply: receiveReply(payload)
    case .plainRequest: execute(plain: payload.assumingMemoryBound(to: PlainRequest.self), hint: fetch.pointee.slot)
    case .plainReply:
      let reply = payload.assumingMemoryBound(to: PlainReply.self)
      guard let connection = connection(reply.pointee.connection) else { return }
      PlainReply.fill(reply, connection, &connections, &requests.plainHead, &metrics, now: turn.monotonic)
      unblock(connection)
    case .unpin: store.unpin(payload.load(as: UInt32.self))
    case .release:
      let range = payload.load(as: MailRange.self)
      store.release(range.offset..<(range.offset + range.count))
    case .awaitCopy: receiveCopyRequest(payload)
    case .copied: receiveCopied(payload)
    case .full: noteFull(payload.load(as: NodeID.self), isMail: true)
    case .hungUp:
      let (hungUp, core) = HangUps.read(payload)
      operations.shortenWaits(of: hungUp, on: core, limits)
    case .stalledCopies: resources.stalledCopies.note(payload.loadUnaligned(as: StallCounts.self))
    case .copyFailed:
      let failure = payload.load(as: CopyFailure.self)
      replication.noteFailure(failure.reason, part(PartitionID(failure.partition)))
    case .replicate: receiveReplication(payload)
    case .replicateLong: receiveLongRecord(mail: payload)
    case .gather: receiveGather(payload)
    case .gathered: receiveGathered(payload)
    }
  }

  // MARK: Requests

  /// Whether so much waits for a core that it takes no more operations for now. A single turn may receive many times
  /// what a mailbox holds.
  @inline(__always)
  func isOverloaded(_ core: Int) -> Bool { outboxes[core].count > 16 &* limits.mailbox }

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
    let count = request.operation.isPlain ? MailRequest.plainCount : MemoryLayout<MailRequest>.stride
    var size = count
    request.forEachBuffer { size += $0.count }
    let payload = outboxes[core].begin(.request, size)
    withUnsafeBytes(of: request) { payload.copyMemory(from: $0.baseAddress!, byteCount: count) }
    var at = payload + count
    request.forEachBuffer { buffer in
      if buffer.count > 0 { at.copyMemory(from: buffer.baseAddress!, byteCount: buffer.count) }
      at += buffer.count
    }
  }

  private mutating func receiveRequest(_ payload: UnsafeRawPointer) {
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
      withUnsafePointer(to: request.pointee.operation) { execute($0, for: target) }
      if request.pointee.isBoxed { request.pointee.operation.body.deallocate() }
      turn.scratch.reset()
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
        if let record = store.find(key, now: wall, hint: hint), record.hasPlainAnswer(limits) {
          let staleness = replication.isUsed ? staleness(of: key.partition) : .none
          return PlainReply.post(record, staleness, for: request, to: &outboxes[sender])
        }
      } else if !replication.isUsed, cluster.mayWrite(key.partition) {
        let expiry = operations.maps.isEmpty ? 0 : operations.maps.expiry(of: key, now: wall)
        do throws(StoreError) {
          let stored = try putPlainly(operation, expiry: expiry, hint: hint)
          return PlainReply.post(stored, for: request, to: &outboxes[sender])
        } catch {
          return reply(to: sender, request.pointee.requester.reply, Outcome(Problem(error)))
        }
      }
      operation.pointee.options = OperationOptions()
      execute(operation, for: request.pointee.requester)
      turn.scratch.reset()
    }
  }

  mutating func reply(to core: Int, _ target: ReplyTarget, _ outcome: Outcome) {
    var reply = MailReply(target: target, pin: .none, outcome: outcome)
    if outcome.value.count > limits.copiedValue && outcome.isInLog {
      let segment = store.pin(outcome.value)
      reply.pin = Pin(kind: .segment, core: UInt16(index), segment: segment)
    }
    if outcome.isInPlace {
      reply.pin = Pin(kind: .segment, core: UInt16(index), segment: store.pin(InPlaceChange(outcome).record))
    } else if outcome.value.count > limits.copiedValue * 4 && !outcome.isInLog {
      // What isn't in the log is too large for a mailbox: a block that the reader frees.
      let block = UnsafeMutableRawBufferPointer.allocate(byteCount: outcome.value.count, alignment: 16)
      block.copyMemory(from: outcome.value)
      reply.outcome.value = UnsafeRawBufferPointer(block)
      reply.pin = .heap
    }
    let value = reply.pin.kind == .none || outcome.isInPlace ? outcome.value.count : 0
    let literal = Int(outcome.contentType.literalCount)
    let payload = outboxes[core].begin(.reply, MemoryLayout<MailReply>.stride + value + literal)
    payload.storeBytes(of: reply, as: MailReply.self)
    let at = payload + MemoryLayout<MailReply>.stride
    if literal > 0 { at.copyMemory(from: outcome.contentType.literal!, byteCount: literal) }
    if value > 0 { (at + literal).copyMemory(from: outcome.value.baseAddress!, byteCount: value) }
  }

  private mutating func receiveReply(_ payload: UnsafeRawPointer) {
    let reply = payload.load(as: MailReply.self)
    var outcome = reply.outcome
    let at = payload + MemoryLayout<MailReply>.stride
    let literal = Int(outcome.contentType.literalCount)
    if literal > 0 {
      outcome.contentType = RecordContentType(literal: UnsafeRawBufferPointer(start: at, count: literal))
    }
    if reply.pin.kind == .none || outcome.isInPlace {
      let value = at + literal
      outcome.value = UnsafeRawBufferPointer(start: value, count: outcome.value.count)
    }
    finish(reply.target, outcome, pin: reply.pin)
  }

  /// Gives an outcome to whoever waits for it on this core.
  mutating func finish(_ target: ReplyTarget, _ outcome: Outcome, pin: Pin) {
    if target.gather != 0 {
      if resources.watches.values.isFetching(target.gather) {
        return LargeValues.finishFetch(target.gather, outcome, pin: pin, core: &self)
      }
      gathered(target, outcome)
      letGo(pin, outcome)
    } else if target.frame != 0 {
      finishFrame(target, outcome, pin: pin)
    } else {
      fillGap(target, outcome, pin: pin)
    }
  }

  // MARK: Staged values

  /// Gives a staged value's pages back to the core they came from.
  mutating func discard(_ staged: StagedValue) {
    store.abandon(staged)
    releaseForeign()
  }

  /// Returns pages of other cores that this core's store no longer needs.
  mutating func releaseForeign() {
    for range in store.takeForeignFrees() {
      // Extents lie core by core in the reservation; see `CoreConfiguration.extents`.
      let extents = configuration.extents ?? configuration.memoryRange
      let owner = (range.lowerBound - (extents.lowerBound - index * extents.count)) / extents.count
      outboxes[owner].post(.release, MailRange(offset: range.lowerBound, count: range.count))
    }
  }
}

extension MailRequest {
  /// Visits every buffer whose bytes travel with the message, in their order.
  @inline(__always)
  mutating func forEachBuffer(_ body: (inout UnsafeRawBufferPointer) -> Void) {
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
