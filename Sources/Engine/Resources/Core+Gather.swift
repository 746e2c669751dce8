import Wire

// Questions to all cores: registering, asking, and putting the answers together.
extension Core {
  /// Registers a gather whose answers come by mail, and keeps its place in the connection's output.
  mutating func register(_ gather: Gather) {
    guard gather.id == 0 else { return }
    gather.id = resources.number(gather)
    gather.gap = withUnsafePointer(to: gather.entry) {
      responses.openGap(gather.entry.connection, $0, &connections, &shard)
    }
  }

  /// Asks one core; map and prefix are copied into the message.
  mutating func ask(_ core: Int, _ gather: Gather, _ request: GatherRequest, map: [UInt8], prefix: [UInt8]) {
    register(gather)
    var request = request
    request.id = gather.id
    request.sender = UInt32(index)
    request.kind = gather.kind.rawValue
    request.mapCount = UInt32(map.count)
    request.prefixCount = UInt32(prefix.count)
    let stride = MemoryLayout<GatherRequest>.stride
    let payload = shard.outboxes[core].begin(.gather, stride + map.count + prefix.count)
    payload.storeBytes(of: request, as: GatherRequest.self)
    let room = UnsafeMutableRawBufferPointer(start: payload + stride, count: map.count + prefix.count)
    room.copyBytes(from: map)
    UnsafeMutableRawBufferPointer(rebasing: room[map.count...]).copyBytes(from: prefix)
  }

  /// Asks every other core.
  mutating func broadcast(_ gather: Gather, _ request: GatherRequest, map: [UInt8]) {
    for core in 0..<shard.coreCount where core != index { ask(core, gather, request, map: map, prefix: []) }
  }

  /// Another core asks.
  mutating func receiveGather(_ payload: UnsafeRawPointer) {
    let request = payload.load(as: GatherRequest.self)
    let bytes = payload + MemoryLayout<GatherRequest>.stride
    let map = UnsafeRawBufferPointer(start: bytes, count: Int(request.mapCount))
    let prefix = UnsafeRawBufferPointer(start: bytes + map.count, count: Int(request.prefixCount))
    var reply = GatherReply(id: request.id, kind: request.kind)
    var text: [UInt8] = []
    switch Gather.Kind(rawValue: request.kind)! {
    case .settings: if keyspace.maps.set(map, request.settings) { resetFeed() }
    case .metrics: text = sampleMetrics(withDigests: false)
    case .cluster: text = sampleMetrics(withDigests: true)
    case .list where spansDroppedCopy(request.listing):
      // An empty page makes the sender route this part again.
      reply.page = ListingPage(slots: 1, partition: request.listing.partition, tag: request.listing.tag)
    case .list:
      let end = prefix.count - Int(request.termsCount)
      reply.page = keyspace.listHere(
        map: map, prefix: UnsafeRawBufferPointer(rebasing: prefix[..<end]), request.listing,
        terms: UnsafeRawBufferPointer(rebasing: prefix[end...]), into: &text, &shard)
    case .lost: replicator.appendLost(LossPlace(text: prefix), request.listing.keys, to: &text, shard)
    case .batch, .log, .watch, .snapshot: preconditionFailure("they travel as operations")
    }
    let stride = MemoryLayout<GatherReply>.stride
    reply.count = UInt32(text.count)
    let room = shard.outboxes[Int(request.sender)].begin(.gathered, stride + text.count)
    room.storeBytes(of: reply, as: GatherReply.self)
    UnsafeMutableRawBufferPointer(start: room + stride, count: text.count).copyBytes(from: text)
  }

  /// Whether another core routed a part of a listing here by an older topology, and a copy has been dropped since.
  private func spansDroppedCopy(_ listing: FrameListing) -> Bool {
    shard.partitions.clamped(to: Int(listing.partition)..<Int(max(listing.partition, listing.end))).contains {
      replicator.hasDroppedCopy($0 - shard.partitions.lowerBound) && !shard.cluster.routes.table[$0].isReadable
    }
  }

  /// Another core answers.
  mutating func receiveGathered(_ payload: UnsafeRawPointer) {
    let reply = payload.load(as: GatherReply.self)
    guard let gather = resources.gathers[reply.id] else { return }
    let bytes = UnsafeRawBufferPointer(
      start: payload + MemoryLayout<GatherReply>.stride, count: Int(reply.count))
    gather.expected -= 1
    switch gather.kind {
    case .settings, .batch, .log, .watch, .snapshot: break
    case .metrics, .cluster: gather.values!.add(bytes)
    case .list: continueList(gather, reply.page, bytes)
    case .lost: gather.lost.add(bytes)
    }
    finishIfDone(gather)
  }

  /// An operation of a batch was executed by another core.
  mutating func gathered(_ id: UInt32, _ element: Int, _ result: OperationResult) {
    if let reader = resources.watches.readers[id] {
      return noteChanges(result, element, reader)
    }
    if let pool = resources.pools[id] {
      return noteJob(result, WorkerPool.Question(packed: UInt32(element)), pool)
    }
    guard let gather = resources.gathers[id] else { return }
    gather.expected -= 1
    if gather.kind == .list {
      continueList(gather, result)
    } else if gather.kind == .log {
      noteMessages(result, gather)
    } else if gather.kind == .lost {
      continueLost(gather, element, result)
    } else if gather.kind == .snapshot {
      return continueSnapshot(gather, result)
    } else if let restore = gather.restore {
      restore.note(result, element, gather)
      connections.find(gather.connection)?.pointee.elements -= 1
    } else {
      note(result, element, gather)
      connections.find(gather.connection)?.pointee.elements -= 1
    }
    finishIfDone(gather)
  }

  /// Names a gather to the operations of a batch.
  mutating func target(_ gather: Gather, element: Int) -> ReplyTarget {
    register(gather)
    if gather.kind == .batch || gather.restore != nil { connections.find(gather.connection)?.pointee.elements += 1 }
    return ReplyTarget.task(gather.id, element: UInt32(truncatingIfNeeded: element), client: gather.connection)
  }

  /// Answers when nothing more is to come.
  mutating func finishIfDone(_ gather: Gather) {
    guard gather.expected == 0, !gather.stream else { return }
    if let restore = gather.restore, goOn(restore, gather) { return }
    if gather.kind == .batch {
      if !gather.isAtomic { gather.text = shard.batchResponse(gather.parts) }
      connections.collectedBytes -= gather.partBytes
    }
    if gather.kind == .metrics { gather.text = gather.values!.metricsText(report) }
    if gather.kind == .lost { gather.text = gather.lost.text() }
    if gather.kind == .cluster { gather.text = gather.values!.clusterText(report, showsData: gather.showsData) }
    var result = OperationResult(status: gather.status)
    result.contentType = RecordContentType(code: gather.contentType)
    if let revision = gather.revision {
      result.hasRevision = true
      result.revision = revision
    }
    if !gather.location.isEmpty {
      result.locationCount = UInt8(gather.location.count)
      gather.text.insert(contentsOf: gather.location, at: 0)
    }
    if !gather.literal.isEmpty {
      result.contentType = RecordContentType(literal: shard.turn.scratch.copy(gather.literal))
    }
    if gather.kind == .list, !connections.hasCapacity(forResponse: gather.text.count, limit: limits.collectedBytes) {
      gather.failure = (.unavailable, [], .overloaded)
    }
    if let failure = gather.failure {
      result = OperationResult(failure.problem)
      result.status = failure.status
      gather.text = failure.sentence
    }
    result.staleness = gather.staleness
    if let body = gather.sharedBody {
      result.value = body.bytes
      return answer(gather, result, body.pin)
    }
    if let list = gather.list {
      gather.list = nil
      connections.collectedBytes += list.count
      result.value = list
      return answer(gather, result, Pin(kind: .counted, core: 0, segment: 0))
    }
    gather.text.withUnsafeBytes { bytes in
      result.value = bytes
      answer(gather, result, .none)
    }
  }

  private mutating func answer(_ gather: Gather, _ result: OperationResult, _ pin: Pin) {
    if gather.id == 0 {
      withUnsafePointer(to: gather.entry) { respond(gather.entry.connection, $0, result, pin: pin) }
    } else {
      resources.gathers[gather.id] = nil
      let target = ReplyTarget.http(gather.connection, gap: gather.gap!)
      finish(target, result, pin: pin)
    }
  }
}
