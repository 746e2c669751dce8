import Wire

extension Endpoint {
  /// Writes that were answered and lost.
  static let lost = Endpoint(path: "v1/lost", route: .status, role: .read) { (core, request) throws(Problem) in
    try core.serveLost(request.head, request.bytes, request.entry)
  }
}

// `GET /v1/lost`: the ledgers of all cores of all nodes as one list, the newest first. Whoever is asked asks the
// others; a node that can't be reached is named, so that nobody takes a part for the whole.
extension Core {
  /// Entries of a page at most, and if the client doesn't say; bytes of one ledger's part of it.
  private static var maximumLost: Int64 { 1000 }
  private static var usualLost: Int { 100 }
  mutating func serveLost(
    _ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>, _ entry: BatchEntry
  ) throws(Problem) {
    let gather = Gather(entry, kind: .lost, expected: shard.coreCount - 1)
    gather.lost.limit = Core.usualLost
    try shard.readQuery(head, bytes) { (shard, word, value) throws(Problem) in
      try Core.read(lostWord: word, value, gather, &shard)
    }
    gather.listing.keys = UInt32(gather.lost.limit)
    gather.lost.nodes = [shard.configuration.name]
    gather.lost.partitions = shard.cluster.routes.entries
    gather.lost.restored = shard.cluster.view?.topology?.restoration?.json
    var own: [UInt8] = []
    gather.prefix.withUnsafeBytes { replicator.appendLost(LossPlace(text: $0), gather.listing.keys, to: &own, shard) }
    own.withUnsafeBytes { _ = gather.lost.add($0) }
    var request = GatherRequest()
    request.listing = gather.listing
    for core in 0..<shard.coreCount where core != index { ask(core, gather, request, map: [], prefix: gather.prefix) }
    for link in links.all where link.pointee.isWanted { askForLost(link.pointee.index, gather, partition: 0) }
    finishIfDone(gather)
  }

  private static func read(
    lostWord word: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer, _ gather: Gather, _ shard: inout Shard
  ) throws(Problem) {
    if word.equals("limit") {
      guard let limit = Text.parseSigned(value), limit >= 1, limit <= Core.maximumLost else {
        throw Problem(.invalid, "limit is a number from 1 to 1000.")
      }
      gather.lost.limit = Int(limit)
    } else if word.equals("after") {
      guard LossPlace(parsing: value) != nil else {
        throw Problem(.invalid, "after is the opaque next of the page before.")
      }
      gather.prefix = [UInt8](value)
    } else {
      throw shard.unknownParameter(word, known: "after and limit")
    }
  }

  /// Asks another node for the ledger of its core that has this partition.
  private mutating func askForLost(_ link: Int, _ gather: Gather, partition: Int) {
    guard links[link].pointee.state == .up, operations.postponed.count < limits.waitingAnswers else {
      gather.lost.missing.append(label(ofLink: link))
      return
    }
    gather.expected += 1
    let target = target(gather, element: link)
    var listing = gather.listing
    listing.partition = UInt16(partition)
    listing.end = UInt16(partitionCount)
    listing.slots = 1
    // A record's key isn't empty.
    (gather.prefix.isEmpty ? [UInt8(ascii: "-")] : gather.prefix).withUnsafeBytes { key in
      let none = UnsafeRawBufferPointer(start: nil, count: 0)
      var operation = Operation(kind: .lost, key: KeyRef.listing(none, key, PartitionID(UInt16(partition))))
      operation.hasOptions = true
      operation.options.listing = listing
      operation.options.timeout = UInt32(limits.linkGreeting)
      withUnsafePointer(to: operation) { relay($0, over: link, target) }
    }
  }

  /// Another node's core has answered, or couldn't.
  mutating func continueLost(_ gather: Gather, _ link: Int, _ result: OperationResult) {
    let name = label(ofLink: link)
    guard result.status == .ok, let next = gather.lost.add(result.value) else {
      gather.lost.nodes.removeAll { $0 == name }
      gather.lost.missing.append(name)
      return
    }
    if !gather.lost.nodes.contains(name) { gather.lost.nodes.append(name) }
    if next > 0, next < partitionCount { askForLost(link, gather, partition: next) }
  }

  private func label(ofLink link: Int) -> String {
    let node = links[link].pointee.node
    return shard.cluster.view?.topology?.member(node).map(\.label) ?? node.short
  }
}
