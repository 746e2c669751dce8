import Wire

// `GET /v1/watch`: the keys that a map has, a mark, and then every change. Until a client knows all there is, it has a
// reader of its own; then it gets what all clients get that watch the same.
extension Core {
  mutating func serveWatch(_ request: Endpoint.Request) throws(Problem) {
    if shard.cluster.gate == .refusesAll { throw shard.noCluster }
    guard shard.cluster.permits(.messages) else { throw .needs(.messages) }
    guard !shard.cluster.isCutOff(now: monotonic, limits) else {
      throw Problem(
        .unavailable, "This node can't reach a majority of its cluster, and sees no changes. Ask another node.")
    }
    var map: [UInt8] = []
    var prefix: [UInt8] = []
    var from: [UInt8] = []
    var showsValues = true
    try shard.readQuery(request.head, request.bytes) { (shard, word, value) throws(Problem) in
      if word.equals("map") {
        try shard.checkMapName(value)
        map = value.equals("default") ? [] : [UInt8](value)
      } else if word.equals("prefix") {
        guard value.count <= shard.limits.key else { throw .keyTooLong }
        prefix = [UInt8](value)
      } else if word.equals("from") {
        from = [UInt8](value)
      } else if word.equals("values") {
        guard value.equals("true") || value.equals("false") else { throw Problem(.invalid, "values is true or false.") }
        showsValues = value.equals("true")
      } else {
        throw shard.unknownParameter(word, known: "map, prefix, from and values")
      }
    }
    try connections.access.check(request.entry.connection, .read, map)
    let isCache = map.withUnsafeBytes { keyspace.maps.settings(of: $0).mode == .cache }
    guard !isCache else { throw Problem(.invalid, "A cache can't be watched: its values come and go on each node.") }
    if keyspace.maps.hasModes { map = map.withUnsafeBytes { [UInt8](keyspace.maps.marked($0)) } }
    var watch = Watch(WatchTopic(map: map, prefix: prefix, showsValues: showsValues), life: shard.cluster.life)
    if let last = request.head.pointee.field("last-event-id", in: request.bytes) { from = [UInt8](last) }
    var piece = WatchPiece()
    var isResumed = false
    let isFromNow = from == Array("now".utf8)
    if isFromNow {
      watch.offsets = [UInt64](repeating: ChangePage.Place.end, count: partitionCount)
    } else if !from.isEmpty {
      guard let isKnown = from.withUnsafeBytes({ watch.resume($0) }) else {
        throw Problem(.invalid, "from is now, or the id of a mark.")
      }
      isResumed = isKnown
      if !isKnown { watch.reset(Array(0..<partitionCount), into: &piece) }
    }
    let client = Gather(request.entry, kind: .watch, expected: 0)
    startStream(client, defersHead: isFromNow)
    guard client.stream else { return }
    // What it lacks may be here still, change by change.
    if isResumed, let subscription = resources.watches[watch.topic], subscription.covers(watch, isChecked: false) {
      client.wantsMark = true
      return enter(client, subscription, watch.offsets)
    }
    client.rest.append(piece.text)
    readOn(watch, for: client)
    client.reader?.needsStartID = from.isEmpty
  }

  /// Has a client read by itself, from where it knows the logs.
  mutating func readOn(_ watch: Watch, for client: Gather, markedAt: UInt64 = 0) {
    let reader = WatchReader(id: resources.newNumber(), watch, client: client)
    reader.markedAt = markedAt
    client.reader = reader
    resources.watches.readers[reader.id] = reader
    // It goes on when its client has taken what is under way.
    connections.find(client.connection)?.pointee.isResting = false
    resumeWatch(client)
  }

  /// A client may have taken what was written.
  mutating func resumeWatch(_ client: Gather) {
    guard let connection = connections.find(client.connection), connection.pointee.stream != 0 else { return }
    if let subscription = client.subscription { return feed(client, subscription) }
    guard writeRest(client, connection), connection.pointee.output.isEmpty, let reader = client.reader else { return }
    resources.watches.ready.append(reader)
  }

  // MARK: Asking

  /// Milliseconds without a change after which a mark is set, and after which a subscription asks again at the latest;
  /// and those after which there is a mark although changes go on.
  private static var quiet: UInt64 { 1_000 }
  private static var longestWait: UInt64 { 10_000 }
  private static var markInterval: UInt64 { 5_000 }

  /// Asks all who have something to tell, and for whoever tells about the other partitions.
  mutating func watchOn(_ reader: WatchReader) {
    for number in reader.watch.sources.indices {
      let source = reader.watch.sources[number]
      if !source.isAsked, !source.isGone, !source.isWhole || reader.client == nil { ask(number, reader) }
    }
    var tried: Set<Int> = []
    var next = 0
    while let partition = reader.watch.firstUntold(from: next) {
      next = partition + 1
      // All partitions of that owner, or of that core of this node; it says which of them it has.
      let owner = shard.cluster.routes.table[partition].owner
      let isOwn = !shard.cluster.routes.isRouted || owner == Routes.own
      let place = isOwn ? shard.core(of: PartitionID(UInt16(partition))) : Int(owner) + partitionCount
      guard tried.insert(place).inserted else { continue }
      let number = reader.watch.addSource(partition) { other in
        guard isOwn else { return shard.cluster.routes.table[other].owner == owner }
        return (!shard.cluster.routes.isRouted || shard.cluster.routes.table[other].owner == Routes.own)
          && shard.core(of: PartitionID(UInt16(other))) == place
      }
      guard let number else { return }
      ask(number, reader)
    }
  }

  private mutating func ask(_ number: Int, _ reader: WatchReader) {
    let source = reader.watch.sources[number]
    var page = ChangePage()
    if source.isWhole {
      page.feed = source.feed
      page.next = source.next
    } else {
      // Until it has told all there is, it goes on where the logs are known up to.
      page.places = reader.watch.places(of: number)
    }
    page.hasStubs = true
    page.wantsPlaces = source.isWhole && source.wantsPlaces
    let wait = reader.hasNews || reader.wantsPlaces ? Core.quiet : Core.longestWait
    reader.watch.setAsked(number, true)
    let target = ReplyTarget.task(reader.id, element: UInt32(number), client: nil)
    let (partition, timeout) = (PartitionID(UInt16(source.partition)), UInt32(page.wantsPlaces ? 0 : wait))
    let result = reader.watch.topic.withOperation(page, partition, timeout: timeout) { operation in
      submit(operation, at: Destination(rawValue: destination(of: operation)), over: nil) { _ in target }
    }
    if let result { noteChanges(result, number, reader) }
  }

  /// What a source tells.
  mutating func noteChanges(_ result: OperationResult, _ number: Int, _ reader: WatchReader) {
    guard isWanted(reader) else {
      resources.watches.readers[reader.id] = nil
      return
    }
    reader.watch.setAsked(number, false)
    guard !shard.cluster.isCutOff(now: monotonic, limits), isCurrent(reader.watch.topic) else { return end(reader) }
    var piece = WatchPiece()
    guard reader.watch.life == shard.cluster.life else {
      // What copies had is lost for good: all that there is now replaces what clients know.
      reader.watch.life = shard.cluster.life
      reader.watch.restart()
      reader.watch.reset(Array(0..<partitionCount), into: &piece)
      give(piece, to: reader)
      return resources.watches.retry(reader, now: monotonic)
    }
    let source = reader.watch.sources[number]
    guard result.status == .ok, let page = ChangePage(result.value), page.feed != 0 || source.isWhole else {
      // Its partitions may have moved: who has them is asked again in a moment.
      reader.watch.lose(number)
      return retry(reader, after: source)
    }
    guard page.feed != 0 else {
      // The number says nothing there any more; how far the logs are known still does.
      reader.watch.restart(number)
      return resumeSoon(reader)
    }
    let records = UnsafeRawBufferPointer(rebasing: result.value[min(page.recordsStart, result.value.count)...])
    if reader.watch.topic.showsValues, let stub = page.stub(records),
      resources.watches.values.find(stub, in: PartitionID(hash: stub.hash)) == nil
    {
      reader.watch.setAsked(number, true)
      return LargeValues.fetch(stub, page: result.value, for: reader, source: number, core: &self)
    }
    let isTold = reader.watch.take(page, records, from: number, into: &piece) {
      LargeValues.value(of: $0, in: PartitionID(hash: $0.hash), isInLog: false, core: &self)
    }
    if !piece.events.isEmpty { reader.hasNews = true }
    let isQuiet = source.isWhole && page.isWhole && page.count == 0
    if mayMark(reader, isQuiet: isQuiet) {
      piece.appendMark(reader.watch.mark)
      reader.hasNews = false
      reader.markedAt = monotonic
    }
    give(piece, to: reader)
    guard isTold else { return retry(reader, after: source) }
    if !source.isWhole || reader.watch.isWhole { reader.failingSince = nil }
    // Some of its partitions are somebody else's by now.
    if reader.watch.untold > 0 { resources.watches.retry(reader, now: monotonic) }
    guard reader.client == nil, page.isWhole, reader.depth < 4 else { return resumeSoon(reader) }
    // There is nothing more to tell yet: so this waits, and costs no turn of its own.
    reader.depth += 1
    ask(number, reader)
    reader.depth -= 1
  }

  /// Asks again in a moment for the partitions of a source that failed, unless that has gone on for too long. Where the
  /// whole cluster lacks a partition nothing changes, so subscribers miss nothing and stay.
  private mutating func retry(_ reader: WatchReader, after source: Watch.Source) {
    let since = reader.failingSince ?? monotonic
    reader.failingSince = since
    let missesNothing = reader.client == nil && shard.cluster.isStalled(PartitionID(UInt16(source.partition)))
    guard monotonic < since + Core.longestWait * 1_000_000 || missesNothing else { return end(reader) }
    resources.watches.retry(reader, now: monotonic)
  }

  /// Whether a topic's map still has the mode under which its keys are watched.
  private func isCurrent(_ topic: WatchTopic) -> Bool {
    topic.map.withUnsafeBytes { keyspace.maps.marked(KeyRef.unmarked($0)).elementsEqual($0) }
  }

  /// Ends the streams of a reader that can't keep them up to date. Their clients continue here or elsewhere.
  private mutating func end(_ reader: WatchReader) {
    let subscription = reader.subscription
    for client in reader.client.map({ [$0] }) ?? subscription?.members ?? [] {
      guard let connection = connections.find(client.connection), connection.pointee.state == .open,
        connection.pointee.stream == client.id
      else { continue }
      endStream(connection)
    }
    if let subscription { resources.watches.remove(subscription) }
    reader.subscription = nil
  }

  /// Whether somebody still wants what a reader reads.
  private func isWanted(_ reader: WatchReader) -> Bool {
    guard let client = reader.client else { return reader.subscription != nil }
    return client.reader === reader && connections.find(client.connection)?.pointee.stream == client.id
  }

  /// Whether clients are to be told where to go on from: when they know all there is for the first time, and after
  /// changes when it is quiet. Sources are asked first how far they are.
  private func mayMark(_ reader: WatchReader, isQuiet: Bool) -> Bool {
    guard reader.watch.isWhole else { return false }
    if reader.client != nil {
      return reader.markedAt == 0 || reader.hasNews && monotonic >= reader.markedAt + Core.quiet * 1_000_000
    }
    if reader.wantsPlaces {
      guard !reader.watch.hasNews else { return false }
      reader.wantsPlaces = false
      return reader.hasNews
    }
    let isDue = isQuiet || monotonic >= reader.markedAt + Core.markInterval * 1_000_000
    if isDue, reader.hasNews || reader.subscription?.members.contains(where: { $0.known != nil }) == true {
      reader.wantsPlaces = true
      reader.watch.askForPlaces()
    }
    return false
  }

  /// Hands events on to whoever reads them.
  private mutating func give(_ piece: WatchPiece, to reader: WatchReader) {
    if let subscription = reader.subscription {
      if !piece.events.isEmpty || !piece.places.isEmpty { publish(piece, subscription) }
    } else if let client = reader.client, let connection = connections.find(client.connection) {
      if reader.needsStartID, let first = piece.events.first {
        reader.needsStartID = false
        // A line of the first event, unless that is a mark.
        if first.offset != .max { client.rest.append(EventText(Array("id: ".utf8) + reader.watch.startID + [10])) }
      }
      client.rest.append(piece.text)
      _ = writeRest(client, connection)
    }
  }

  /// Goes on in the next turn, or when the client has taken what was written; a client that knows all there is joins
  /// the others.
  private mutating func resumeSoon(_ reader: WatchReader) {
    guard let client = reader.client else { return resources.watches.ready.append(reader) }
    if reader.watch.isWhole { return join(reader) }
    guard client.rest.isEmpty, connections.find(client.connection)?.pointee.output.isEmpty == true else { return }
    resources.watches.ready.append(reader)
  }
}

extension Endpoint {
  static let watch = Endpoint(
    path: "v1/watch", route: .list, concernsKeys: true, isEventStream: true,
    serve: { (core, request) throws(Problem) in try core.serveWatch(request) })
}
