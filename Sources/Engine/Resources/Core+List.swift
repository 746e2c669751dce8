import Wire

// `GET /v1/maps/{map}`: keys in the order of partition and tag, which neither growth nor compaction changes; a cursor
// is such a place. A page visits a bounded number of slots, in slices between which others are served, so it may be
// short, or empty, and still have a next one.
extension Core {
  /// Starts a listing at the core that owns the cursor's partition.
  mutating func serveList(
    _ name: UnsafeRawBufferPointer, _ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>,
    _ entry: BatchEntry
  ) throws(Problem) {
    let gather = Gather(entry, kind: .list, expected: 1)
    if !name.equals("default") { gather.map = [UInt8](keyspace.maps.marked(name)) }
    gather.listing.keys = UInt32(min(1000, limits.listingKeys))
    gather.slotsLeft = limits.listingSlots
    var words = ListWords()
    try shard.readQuery(head, bytes) { (shard, word, value) throws(Problem) in
      try Core.read(listWord: word, value, &words, gather, &shard)
    }
    if let name = gather.map.first, name == KeyRef.atomicMark {
      // All keys are in one partition, and so it costs little to sort them.
      let partition = gather.map.withUnsafeBytes { Int(KeyRef(map: $0, key: $0).partition.rawValue) }
      gather.scope = partition..<partition + 1
      if words.order == nil { words.order = .key }
    }
    try settle(words, gather)
    gather.listing.partition = max(gather.listing.partition, UInt16(gather.scope.lowerBound))
    gather.text = Array("{\"keys\":[".utf8)
    stepList(gather)
    finishIfDone(gather)
  }

  private static func read(
    listWord word: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer, _ words: inout ListWords, _ gather: Gather,
    _ shard: inout Shard
  ) throws(Problem) {
    if word.equals("prefix") {
      // It travels as a key behind one byte.
      guard value.count < shard.limits.key else {
        throw Problem(.invalid, "prefix is shorter than the longest key (limits.key).")
      }
      gather.prefix = [UInt8](value)
    } else if word.equals("limit") {
      guard let limit = Text.parseSigned(value), limit >= 1, limit <= shard.limits.listingKeys else {
        throw Problem(.invalid, "limit is a number from 1 to limits.listingKeys (10000 by default).")
      }
      gather.listing.keys = UInt32(limit)
    } else if word.equals("after") {
      words.after = [UInt8](value)
    } else if word.equals("values") {
      guard value.equals("true") || value.equals("false") else { throw Problem(.invalid, "values is true or false.") }
      words.showsValues = value.equals("true")
    } else if word.equals("order") {
      try words.read(order: value)
    } else if word.equals("wait") {
      throw Problem(.invalid, "wait goes with handle. To see a map's changes, use GET /v1/watch.")
    } else {
      throw shard.unknownParameter(word, known: "prefix, limit, after, values and order")
    }
  }

  /// Begins a listing of keys alone behind a place.
  mutating func begin(_ gather: Gather, behind cursor: [UInt8]) throws(Problem) {
    guard cursor.count > 0 else { return }
    guard let (partition, tag) = cursor.withUnsafeBytes({ Core.parseCursor($0) }) else {
      throw Problem(.invalid, "after is the opaque next of the page before.")
    }
    gather.listing.partition = partition
    gather.listing.tag = tag
  }

  /// Goes on with the listings that made room for other work in the last turn.
  mutating func runDeferredLists() {
    let ready = resources.deferredLists
    resources.deferredLists.removeAll()
    for gather in ready {
      stepList(gather)
      finishIfDone(gather)
    }
  }

  /// Asks the core that owns the partition the listing has come to.
  private mutating func stepList(_ gather: Gather) {
    gather.listing.slots = UInt32(min(Keyspace.sliceSlots, gather.slotsLeft))
    gather.listing.end = UInt16(gather.scope.upperBound)
    if shard.cluster.routes.isRouted {
      let place = boundList(gather)
      if place.rawValue < 0 { return relayList(gather, place) }
    }
    let owner = shard.core(of: PartitionID(gather.listing.partition))
    if owner != index {
      var request = GatherRequest()
      request.listing = gather.listing
      let terms = gather.sorted?.terms.bytes ?? []
      request.termsCount = UInt32(terms.count)
      return ask(owner, gather, request, map: gather.map, prefix: gather.prefix + terms)
    }
    var text: [UInt8] = []
    let page = gather.map.withUnsafeBytes { map in
      gather.prefix.withUnsafeBytes { prefix in
        (gather.sorted?.terms.bytes ?? []).withUnsafeBytes {
          keyspace.listHere(map: map, prefix: prefix, gather.listing, terms: $0, into: &text, &shard)
        }
      }
    }
    gather.expected = 0
    text.withUnsafeBytes { continueList(gather, page, $0) }
  }

  /// Where the next partition of a listing is read, and in `listing.end` how many of those behind it are read there
  /// too.
  private func boundList(_ gather: Gather) -> Destination {
    withUnsafeTemporaryAllocation(of: Operation.self, capacity: 1) { room in
      let operation = room.baseAddress!
      // What a cache has only its owners know.
      let isCache = gather.map.first == KeyRef.cacheMark
      let mark = UnsafeRawBufferPointer(start: UnsafeRawPointer(operation), count: 1)
      func place(_ partition: UInt16) -> Destination {
        operation.initialize(
          to: Operation(kind: .list, key: KeyRef.listing(mark, mark, PartitionID(partition))))
        if isCache {
          operation.pointee.hasOptions = true
          operation.pointee.options.readLevel = .committed
        }
        let place = Destination(rawValue: self.destination(of: operation))
        // All cores of this node are one place: each stops at its own end.
        return place.rawValue >= 0 ? Destination(rawValue: 0) : place
      }
      let first = place(gather.listing.partition)
      var end = gather.listing.partition + 1
      while end < gather.scope.upperBound, place(end) == first { end += 1 }
      gather.listing.end = end
      return first
    }
  }

  /// Asks another node for its part of a page. If it can't be asked the listing is over, and answered by whoever took
  /// this step.
  private mutating func relayList(_ gather: Gather, _ place: Destination) {
    gather.expected = 1
    // The prefix behind a mark, since a record's key isn't empty.
    ([UInt8(ascii: "/")] + gather.prefix).withUnsafeBytes { key in
      gather.map.withUnsafeBytes { map in
        var operation = Operation(
          kind: .list, key: KeyRef.listing(map, key, PartitionID(gather.listing.partition)))
        operation.hasOptions = true
        operation.options.listing = gather.listing
        (gather.sorted?.terms.bytes ?? []).withUnsafeBytes { terms in
          if !terms.isEmpty {
            operation.kind = .listValues
            operation.body = terms
          }
          withUnsafePointer(to: operation) { operation in
            if let result = refusal(place, operation) { return continueList(gather, result) }
            relay(operation, over: place.link!, target(gather, element: 0))
          }
        }
      }
    }
  }

  /// Another node's part of a page, or why there is none: that is then the answer, since a page without it would be one
  /// that skips keys.
  mutating func continueList(_ gather: Gather, _ result: OperationResult) {
    guard result.status == .ok, result.value.count >= FrameListing.count else {
      gather.failure = (result.status == .ok ? .unavailable : result.status, [UInt8](result.value), result.problem)
      gather.expected = 0
      return
    }
    let head = FrameListing(result.value.baseAddress!)
    var page = ListingPage()
    page.partition = min(head.partition, UInt16(partitionCount))
    page.tag = head.tag
    page.keys = head.keys
    page.slots = max(1, head.slots)
    page.staleness = result.staleness
    page.isCut = head.end != 0
    continueList(gather, page, UnsafeRawBufferPointer(rebasing: result.value[FrameListing.count...]))
  }

  /// Adds a core's part; goes on with the next core while there is room, else ends the page.
  mutating func continueList(_ gather: Gather, _ page: ListingPage, _ text: UnsafeRawBufferPointer) {
    gather.slotsLeft -= min(gather.slotsLeft, Int(page.slots))
    if page.staleness.rawValue > gather.staleness.rawValue { gather.staleness = page.staleness }
    if gather.sorted != nil {
      guard addRecords(text, page, to: gather) else { return }
    } else if !text.isEmpty {
      if gather.text.last != UInt8(ascii: "[") { gather.text.append(UInt8(ascii: ",")) }
      gather.text.append(contentsOf: text)
    }
    let hasOrder = gather.sorted?.hasOrder ?? false
    if !hasOrder { gather.listing.keys -= min(gather.listing.keys, page.keys) }
    var next = page.partition < gather.scope.upperBound ? (partition: page.partition, tag: page.tag) : nil
    if next == nil, hasOrder, startsAgain(gather) { next = (UInt16(gather.scope.lowerBound), 0) }
    let mostBytes = gather.sorted == nil ? Keyspace.pageBytes : Core.valuesBytes
    if let next, gather.listing.keys > 0, gather.slotsLeft > 0, gather.text.count < mostBytes {
      gather.listing.partition = next.partition
      gather.listing.tag = next.tag
      gather.expected = 1
      if !shard.cluster.routes.isRouted && shard.core(of: PartitionID(next.partition)) != index {
        return stepList(gather)
      }
      register(gather)
      resources.deferredLists.append(gather)
      return
    }
    if hasOrder { appendItems(gather) }
    appendJSON("],\"next\":", to: &gather.text)
    if hasOrder, let next = gather.sorted?.next {
      next.withUnsafeBytes { Wire.appendJSONString($0, to: &gather.text) }
    } else if !hasOrder, let next {
      appendJSON("\"", to: &gather.text)
      Core.appendCursor(next.partition, next.tag, to: &gather.text)
      appendJSON("\"", to: &gather.text)
    } else {
      appendJSON("null", to: &gather.text)
    }
    appendJSON(",\"settings\":", to: &gather.text)
    gather.map.withUnsafeBytes { keyspace.maps.settings(of: $0).append(to: &gather.text) }
    appendJSON("}\n", to: &gather.text)
    gather.expected = 0
  }

  // MARK: Cursors

  /// A cursor as text: partition and tag in hexadecimal, four and eight digits; opaque to clients.
  private static func appendCursor(_ partition: UInt16, _ tag: UInt32, to text: inout [UInt8]) {
    var digits: [UInt8] = []
    appendHex(UInt64(partition) << 32 | UInt64(tag), to: &digits)
    text.append(contentsOf: digits[4...])
  }

  private static func parseCursor(_ text: UnsafeRawBufferPointer) -> (UInt16, UInt32)? {
    guard text.count == 12 else { return nil }
    var value = UInt64(0)
    for byte in text {
      guard let digit = Text.hexDigit(byte) else { return nil }
      value = value << 4 | UInt64(digit)
    }
    guard value >> 32 < partitionCount else { return nil }
    return (UInt16(value >> 32), UInt32(truncatingIfNeeded: value))
  }
}
