import Wire

extension Endpoint {
  /// All that the cluster has, as one file; and back.
  static let snapshot = Endpoint(
    path: "v1/snapshot", route: .list, takesBoth: true, concernsKeys: true,
    bodyLimit: { (1 << 20) + $0.editedValue }, advice: " kvd restore takes longer ones.",
    serve: { (core, request) throws(Problem) in
      guard core.shard.cluster.permits(.snapshots) else { throw .needs(.snapshots) }
      if core.shard.cluster.gate == .refusesAll, !core.shard.cluster.isClosed { throw core.shard.noCluster }
      guard request.head.pointee.method == .post else { return try core.serveSnapshot(request) }
      try core.serveRestore(request)
    })
}

// `GET /v1/snapshot`: one partition after the other is read at its owner, a page at a time, and the next page is asked
// for when the client has taken the last one, and not sooner than `limits.catchUpRate` permits. So a client that stops
// reading costs one page, or one long value, and one that reads fast leaves others their time.
extension Core {
  /// Pages without anything that one turn reads.
  private static var pagesTogether: Int { 64 }
  /// Nanoseconds until a partition without an owner is asked for again, and after which the snapshot breaks off.
  private static var retryInterval: UInt64 { 100_000_000 }
  private static var snapshotPatience: UInt64 { 60_000_000_000 }
  /// Nanoseconds by which a snapshot that is too late for its pace may catch up.
  private static var longestBurst: UInt64 { 2_000_000 }

  fileprivate mutating func serveSnapshot(_ request: Endpoint.Request) throws(Problem) {
    try connections.access.checkAllMaps(request.entry.connection, .read)
    var kind = shard.cluster.isClosing ? SnapshotStream.Kind.final : .regular
    try shard.readQuery(request.head, request.bytes) { (shard, word, value) throws(Problem) in
      guard word.equals("partial") else { throw shard.unknownParameter(word, known: "partial") }
      guard value.equals("true") || value.equals("false") else { throw Problem(.invalid, "partial is true or false.") }
      if value.equals("true") { kind = .partial }
    }
    let isIncomplete =
      shard.cluster.isCutOff(now: monotonic, limits) || shard.cluster.view?.topology?.stalledCount ?? 0 > 0
    guard kind == .partial || !isIncomplete else { throw .snapshotWithoutMajority }
    let gather = Gather(request.entry, kind: .snapshot, expected: 0)
    let isChunked = !request.entry.isHTTP10
    startStream(gather)
    guard gather.stream else { return }
    var text: [UInt8] = []
    var origin = SnapshotOrigin(
      time: wall, machineTime: shard.cluster.machineTime(wall), isPartial: kind == .partial, hasResults: kind == .final)
    if kind == .final, shard.cluster.routes.entries.allSatisfy({ $0.losses == 0 }) {
      origin.logLife = shard.cluster.logLife
    }
    var writer = SnapshotWriter(origin, to: &text)
    for entry in keyspace.maps.entries {
      var settings: [UInt8] = []
      entry.settings.append(to: &settings)
      writer.append(map: entry.name.isEmpty ? Array("default".utf8) : entry.name, settings: settings, to: &text)
    }
    let snapshot = SnapshotStream(writer, kind: kind, isChunked: isChunked, now: monotonic)
    gather.snapshot = snapshot
    send(text, snapshot, request.entry.connection)
  }

  // MARK: Asking

  /// The client has taken what was written: asks for what comes next until there is something to write.
  mutating func goOn(snapshot gather: Gather) {
    guard let snapshot = gather.snapshot, gather.expected == 0 else { return }
    for _ in 0..<Core.pagesTogether {
      guard let connection = connections.find(gather.connection), connection.pointee.output.isEmpty else { return }
      guard monotonic >= snapshot.notBefore else { return wait(gather, snapshot) }
      guard let question = snapshot.question else { return end(snapshot, connection) }
      if snapshot.kind == .partial {
        let route = shard.cluster.routes.table[snapshot.partition]
        snapshot.readsCopy = !shard.cluster.hasLease || shard.cluster.isStalled(PartitionID(UInt16(snapshot.partition)))
        if snapshot.readsCopy, !route.isReadable {
          snapshot.nextPartition()
          continue
        }
      }
      gather.expected = 1
      guard let result = ask(question, snapshot, gather) else { return }
      gather.expected = 0
      guard note(result, question, gather, snapshot, isHere: true) else { return }
    }
    resources.readyStreams.append(gather.id)
  }

  /// An answer that was waited for.
  mutating func continueSnapshot(_ gather: Gather, _ result: OperationResult) {
    guard let snapshot = gather.snapshot, let question = snapshot.question,
      note(result, question, gather, snapshot, isHere: false)
    else { return }
    // Else it goes on when the client has taken what was written.
    if connections.find(gather.connection)?.pointee.output.isEmpty == true { resources.readyStreams.append(gather.id) }
  }

  /// Asks the owner of the partition; nil if the answer comes later.
  private mutating func ask(
    _ question: SnapshotStream.Question, _ snapshot: SnapshotStream, _ gather: Gather
  ) -> OperationResult? {
    let none = UnsafeRawBufferPointer(start: nil, count: 0)
    switch question {
    case .keys, .changes, .results, .log:
      let key =
        switch question {
        case .changes: [Keyspace.changesMark] + Array("\(snapshot.known!)".utf8)
        case .results: [PartitionPage.resultsMark] + Array("\(snapshot.nextResult!)".utf8)
        case .log: [Keyspace.logsMark] + snapshot.log.name
        default: [snapshot.kind == .final ? PartitionPage.finalKeysMark : Keyspace.keysMark]
        }
      return key.withUnsafeBytes { key in
        var operation = Operation(
          kind: .readPartition, key: KeyRef.listing(none, key, PartitionID(UInt16(snapshot.partition))))
        operation.options.listing = snapshot.listing
        return ask(&operation, gather)
      }
    case .value:
      return snapshot.bareRecords.last!.withUnsafeBytes { bare in
        let bare = RecordView(bare.baseAddress!)
        var operation = Operation(kind: .get, key: KeyRef(map: bare.map, key: bare.key))
        return ask(&operation, gather)
      }
    case .messages:
      return snapshot.log.name.withUnsafeBytes { name in
        var operation = Operation(kind: .readMessages, key: KeyRef.log(name))
        operation.options.range = FrameRange(
          from: snapshot.nextMessage, count: UInt32(MessagePage.maximumCount), bytes: UInt32(Keyspace.snapshotPage))
        return ask(&operation, gather)
      }
    }
  }

  /// Asks for what a majority has; what isn't confirmed yet is waited for.
  private mutating func ask(_ operation: inout Operation, _ gather: Gather) -> OperationResult? {
    operation.hasOptions = true
    operation.options.readLevel = gather.snapshot?.readsCopy == true ? .local : .committed
    return withUnsafePointer(to: operation) { operation in
      submit(operation, at: Destination(rawValue: destination(of: operation)), over: nil) { _ in
        ReplyTarget.task(gather.id, element: 0, client: gather.connection)
      }
    }
  }

  // MARK: Answers

  /// Writes what came. False if the snapshot waits, since the partition has nobody who can tell.
  ///
  /// - Parameter isHere: the result is of this core's own store.
  private mutating func note(
    _ result: OperationResult, _ question: SnapshotStream.Question, _ gather: Gather, _ snapshot: SnapshotStream,
    isHere: Bool
  ) -> Bool {
    guard let connection = connections.find(gather.connection), connection.pointee.stream == gather.id else {
      return false
    }
    guard isUseful(result, question), write(result, question, snapshot, connection, isHere: isHere) else {
      pause(gather, snapshot, connection)
      return false
    }
    snapshot.progressAt = monotonic
    guard snapshot.isHopeless(now: monotonic, patience: Core.snapshotPatience) else { return true }
    giveUp(snapshot, connection, "maps in mode atomic change too fast")
    return false
  }

  /// Whether the owner has answered. A value may be gone since its key was listed.
  private func isUseful(_ result: OperationResult, _ question: SnapshotStream.Question) -> Bool {
    result.status == .ok || (question == .value && result.status == .notFound)
  }

  /// Adds an answer to the snapshot; false if there is no room for it now, or it isn't one.
  private mutating func write(
    _ result: OperationResult, _ question: SnapshotStream.Question, _ snapshot: SnapshotStream,
    _ connection: UnsafeMutablePointer<Connection>, isHere: Bool
  ) -> Bool {
    var text: [UInt8] = []
    switch question {
    case .keys:
      guard snapshot.take(keys: result.value, life: shard.cluster.life, now: monotonic, to: &text) else { return false }
    case .changes:
      guard snapshot.take(changes: result.value, life: shard.cluster.life, now: monotonic, to: &text) else {
        return false
      }
    case .results: guard snapshot.take(results: result.value, to: &text) else { return false }
    case .log: return snapshot.take(log: result.value)
    case .messages:
      guard snapshot.take(messages: result.value) else { return false }
      snapshot.writer.append(log: snapshot.log, to: &text)
    case .value:
      let isWritten = result.status == .notFound || writeValue(result, snapshot, connection, isHere: isHere)
      if isWritten { snapshot.removeBareRecord() }
      return isWritten
    }
    if !text.isEmpty { send(text, snapshot, connection) }
    return true
  }

  /// Writes a long value, behind the start of its record.
  private mutating func writeValue(
    _ given: OperationResult, _ snapshot: SnapshotStream, _ connection: UnsafeMutablePointer<Connection>, isHere: Bool
  ) -> Bool {
    var result = given
    // A value of another core's or node's is copied.
    result.isInLog = given.isInLog && isHere
    let count = result.value.count
    guard result.isInLog || connections.collectedBytes + count <= limits.collectedBytes else { return false }
    let start = snapshot.bareRecords.last!.withUnsafeBytes { bare in
      let bare = RecordView(bare.baseAddress!)
      let head = RecordHead(
        kind: .put, epoch: result.revision.epoch, offset: result.revision.offset, time: bare.time,
        expiry: result.timeToLive == 0 ? 0 : wall &+ result.timeToLive, contentType: result.contentType)
      return snapshot.writer.begin(record: head, map: bare.map, key: bare.key, value: result.value)
    }
    let padding = RecordLayout.padded(start.count + count) - start.count - count
    beginChunk(start.count + count + padding, snapshot, connection)
    start.withUnsafeBytes { connections.write($0.bytes, to: connection) }
    if count > 0 {
      connections.attach(
        result.value, isInLog: result.isInLog, pin: .none, to: connection.pointee.output.last!, of: connection, &shard)
    }
    snapshot.owed = [UInt8](repeating: 0, count: padding) + snapshot.owed
    return true
  }

  // MARK: Output

  /// Writes what belongs in front of so many bytes, and notes what belongs behind them.
  private mutating func beginChunk(
    _ count: Int, _ snapshot: SnapshotStream, _ connection: UnsafeMutablePointer<Connection>
  ) {
    var text = snapshot.owed
    snapshot.owed = []
    let since = max(snapshot.notBefore, monotonic - min(monotonic, Core.longestBurst))
    if snapshot.kind != .final {
      snapshot.notBefore = since + UInt64(count) * 1_000_000_000 / UInt64(limits.catchUpRate)
    }
    if snapshot.isChunked {
      text += Array((String(count, radix: 16) + "\r\n").utf8)
      snapshot.owed = Array("\r\n".utf8)
    }
    text.withUnsafeBytes { connections.write($0.bytes, to: connection) }
  }

  /// Writes a block, or several.
  private mutating func send(
    _ text: [UInt8], _ snapshot: SnapshotStream, _ connection: UnsafeMutablePointer<Connection>
  ) {
    beginChunk(text.count, snapshot, connection)
    text.withUnsafeBytes { text in
      // Few bytes are copied into the page, more of them into a block behind it: a page takes a send of its own.
      let first = UnsafeRawBufferPointer(rebasing: text.prefix(text.count > Chunk.capacity ? 8 : text.count))
      connections.write(first.bytes, to: connection)
      guard first.count < text.count else { return }
      var rest = OperationResult(status: .ok)
      rest.value = UnsafeRawBufferPointer(rebasing: text[first.count...])
      connections.attach(
        rest.value, isInLog: rest.isInLog, pin: .none, to: connection.pointee.output.last!, of: connection, &shard)
    }
  }

  /// All partitions were read.
  private mutating func end(_ snapshot: SnapshotStream, _ connection: UnsafeMutablePointer<Connection>) {
    var text: [UInt8] = []
    snapshot.writer.end(to: &text)
    send(text, snapshot, connection)
    // A chunk of no bytes is the last one.
    (snapshot.owed + (snapshot.isChunked ? Array("0\r\n\r\n".utf8) : [])).withUnsafeBytes {
      connections.write($0.bytes, to: connection)
    }
    endStream(connection)
  }

  // MARK: Waiting

  /// Asks again in a moment. A client is left with a part when that has no end.
  private mutating func pause(
    _ gather: Gather, _ snapshot: SnapshotStream, _ connection: UnsafeMutablePointer<Connection>
  ) {
    guard monotonic < snapshot.progressAt + Core.snapshotPatience else {
      return giveUp(snapshot, connection, "a partition can't be read from a majority of its copies")
    }
    snapshot.notBefore = monotonic + Core.retryInterval
    wait(gather, snapshot)
  }

  /// Breaks off a snapshot that can't become whole.
  private mutating func giveUp(
    _ snapshot: SnapshotStream, _ connection: UnsafeMutablePointer<Connection>, _ reason: String
  ) {
    var line = Array("\"message\":\"a snapshot broke off: \(reason)\"".utf8)
    appendJSON(",\"type\":\"SNAPSHOT\",\"partition\":", to: &line)
    appendJSONInteger(Int64(snapshot.partition), to: &line)
    let text = shard.turn.messages.copy(line)
    shard.effects.append(.log(.warning, text.baseAddress!, count: text.count))
    endStream(connection)
  }

  /// Goes on when the snapshot may.
  private mutating func wait(_ gather: Gather, _ snapshot: SnapshotStream) {
    resources.pausedSnapshots.append(gather.id)
    resources.nextSnapshot = min(resources.nextSnapshot, snapshot.notBefore)
  }

  /// The time of one of them has come.
  mutating func resumeSnapshots() {
    resources.nextSnapshot = .max
    keyspace.releaseRemovals(&shard)
    resources.readyStreams += resources.pausedSnapshots
    resources.pausedSnapshots = []
  }
}

extension Problem {
  static var snapshotWithoutMajority: Problem {
    Problem(
      .unavailable,
      """
      A complete snapshot needs a majority of the cluster and of each partition's copies. To save what is left, use \
      kvd snapshot --partial, or ?partial=true.
      """)
  }
}
