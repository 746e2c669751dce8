import Wire

// `POST /v1/snapshot`: a whole snapshot that is short enough to be kept in memory. All of it is checked first. Then
// maps get their settings, and when these are in force, the owners of the keys get the records.
extension Core {
  mutating func serveRestore(_ request: Endpoint.Request) throws(Problem) {
    let connection = request.entry.connection
    try connections.access.checkAllMaps(connection, .write)
    // A node that another one has replaced as the restorer must not bring back what clients have removed since.
    if request.head.pointee.field("kvd-node", in: request.bytes) != nil, !shard.cluster.isRestoring {
      throw Problem(.conflict, "The cluster is not restoring a snapshot.")
    }
    var replaces = false
    var epoch: Epoch?
    try shard.readQuery(request.head, request.bytes) { (shard, word, value) throws(Problem) in
      if word.equals("epoch") {
        guard let number = Text.parseSigned(value), 0...Topology.highestRestoredEpoch ~= number else {
          throw Problem(.invalid, "epoch is the middle number of a revision, at most 3221225472.")
        }
        epoch = Epoch(UInt32(number))
        return
      }
      guard word.equals("replace") else { throw shard.unknownParameter(word, known: "replace and epoch") }
      guard value.equals("true") || value.equals("false") else { throw Problem(.invalid, "replace is true or false.") }
      replaces = value.equals("true")
    }
    let restore: SnapshotRestore
    do { restore = try SnapshotRestore(request.body, replaces: replaces) } catch {
      throw shard.turn.problem(.invalid, "Nothing was written: \(error.sentence).")
    }
    var count = 0
    for block in restore.blocks { count += try check(block, restore) }
    guard count <= limits.batchOperations else { throw .tooManyOperations }
    // What takes an admin elsewhere does so here, too.
    if restore.isForAdmins { try connections.access.checkAllMaps(connection, .admin) }
    if let epoch, let command = shard.cluster.view?.topology?.command(toExceed: epoch) {
      guard shard.cluster.permits(.restarts) else {
        throw Problem(.conflict, "epoch needs version 0.3.0 or later on all nodes.")
      }
      let bytes = shard.turn.messages.copy(command.encoded())
      shard.effects.append(.setMap(bytes.baseAddress!, count: bytes.count))
      throw Problem(.unavailable, "Nothing was written: the cluster is raising its revisions. Try again shortly.")
    }
    guard !(0..<shard.coreCount).contains(where: { shard.isOverloaded($0) }) else { throw .overloaded }
    let gather = Gather(request.entry, kind: .settings, expected: 0)
    gather.restore = restore
    finishIfDone(gather)
  }

  /// Checks what a snapshot says that anybody may have made, and notes settings of maps that aren't in force. Answers
  /// how many records there are.
  private mutating func check(_ block: SnapshotBlock, _ restore: SnapshotRestore) throws(Problem) -> Int {
    switch block {
    case .map(let name, let text):
      try shard.checkMapName(name)
      var settings = try MapSettings(text)
      let isDefault = name.equals("default")
      let current = keyspace.maps.settings(of: isDefault ? UnsafeRawBufferPointer(start: nil, count: 0) : name)
      settings.version = current.version
      // With fewer copies than the map counts, writes wait for as many nodes as they would have.
      if let copies = shard.cluster.view?.topology?.copies {
        settings.replicas = min(settings.replicas, UInt16(copies))
      }
      if settings != current, current.version == 0 || restore.replaces {
        restore.maps.append(([UInt8](name), settings))
      }
      return 0
    case .records(var records):
      var count = 0
      while let record = records.next() {
        try shard.checkMapName(KeyRef.unmarked(record.map))
        let key = record.key
        guard key.count <= limits.key else { throw .keyTooLong }
        guard Text.isUTF8(key.baseAddress!.assumingMemoryBound(to: UInt8.self), key.count) else { throw .keyNotText }
        count += 1
      }
      return count
    case .log(let piece):
      guard !piece.name.isEmpty else { throw .badLogName }
      try shard.checkMapName(shard.turn.scratch.copy(piece.name))
      restore.hasLogs = true
      return piece.count
    case .results(_, let bytes):
      var (results, count) = (RecordCursor(bytes), 0)
      while let record = results.next() {
        guard SavedResult.isSound(record) else { throw .badRecordRun }
        count += 1
      }
      return count
    }
  }

  // MARK: Writing

  /// Does the next step once the one before is done: settings map by map, then all records. Whether more is awaited.
  mutating func goOn(_ restore: SnapshotRestore, _ gather: Gather) -> Bool {
    guard gather.failure == nil else { return false }
    if let next = restore.maps.popLast() {
      do throws(Problem) {
        try set(shard.turn.scratch.copy(next.name), next.settings, gather)
        return true
      } catch {
        gather.failure = (error.status, [UInt8](OperationResult(error).message), error)
        return false
      }
    }
    let time = restore.origin.clusterTime(atMachineTime: shard.cluster.machineTime(wall))
    let writes = restore.takeWrites(
      at: time, maps: keyspace.maps, inRuns: shard.cluster.permits(.restarts), withResults: shard.cluster.isRestoring)
    for var write in writes { submit(&write.operation, write.count, restore, gather) }
    gather.text = restore.text
    return gather.expected > 0
  }

  /// - Parameter count: records that it is about.
  private mutating func submit(
    _ operation: inout Operation, _ count: Int, _ restore: SnapshotRestore, _ gather: Gather
  ) {
    gather.expected += 1
    let connection = connections.find(gather.connection)
    withUnsafePointer(to: operation) { operation in
      let place = Destination(rawValue: destination(of: operation))
      if place.rawValue < 0, let connection { noteRelayed(connection, operation.pointee.key.hash) }
      let result = submit(operation, at: place, over: connection, mayQueue: true) {
        $0.target(gather, element: count)
      }
      guard let result else { return }
      restore.note(result, count, gather)
      gather.expected -= 1
    }
  }
}
