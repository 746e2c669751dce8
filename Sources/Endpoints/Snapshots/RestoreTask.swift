import Basics
import Engine
import ServerWire
import Topology
import Wire

/// `POST /v1/snapshot`: restores a snapshot that fits in memory. All of it is validated first. Then maps get their
/// settings one by one, and then the owners get the records. Provisional settings are completed last.
final class RestoreTask: HTTPTask, RequestTask {
  /// The role of the request in a restore that takes several.
  private enum Stage { case whole, first, last }

  private let restore: SnapshotRestore
  private let stage: Stage
  /// Whether data follows the settings that are being set, and the maps to complete after it.
  private var isBeforeData: Bool
  private var provisional: [RestoredSettings] = []
  /// Ends a restore in a cluster with synced maps, since its writes do not wait for the disks.
  private var barrier: SyncBarrier = SyncBarrier(map: [])
  private var pending = 0
  private var failure: SavedFailure?

  /// The elements of a change of settings and of a `KeyProbe`. That of a write is its number of records.
  private static var settings: Int { Int(UInt32.max) }
  private static var probe: Int { settings - 1 }

  init(_ request: Endpoint.Request, _ context: inout some TaskHost) throws(Problem) {
    let connection = request.entry.connection
    try context.connections.access.checkAllMaps(connection, .write)
    // A node that another one has replaced as the restorer must not bring back what clients have removed since.
    if request.head.pointee.field("kvd-node", in: request.bytes) != nil, !context.cluster.isRestoring {
      throw Problem(.conflict, "The cluster is not restoring a snapshot.")
    }
    var replaces = false
    var epoch: Epoch?
    var stage: Stage = .whole
    try context.readQuery(request.head, request.bytes) { (context, word, value) throws(Problem) in
      if word.equals("epoch") {
        guard let number = value.asInteger, 0...Topology.highestRestoredEpoch ~= number else {
          throw Problem(.invalid, "epoch must be the middle number of a revision, at most 3221225472.")
        }
        epoch = Epoch(UInt32(number))
        return
      }
      if word.equals("stage") {
        stage = value.equals("first") ? .first : .last
        guard stage == .first || value.equals("last") else { throw Problem(.invalid, "stage must be first or last.") }
        return
      }
      guard word.equals("replace") else { throw context.unknownParameter(word, known: "replace, epoch and stage") }
      guard let flag = value.asBoolean else { throw Problem(.invalid, "replace must be true or false.") }
      replaces = flag
    }
    let restore: SnapshotRestore
    do { restore = try SnapshotRestore(request.body, replaces: replaces) } catch {
      throw context.turn.problem(.invalid, "Nothing was written: \(error.sentence).")
    }
    var count = 0
    for block in restore.blocks { count += try Self.check(block, restore, &context) }
    guard count <= context.limits.batchOperations else { throw .tooManyOperations }
    // What takes an admin elsewhere does so here, too.
    if restore.isForAdmins { try context.connections.access.checkAllMaps(connection, .admin) }
    if let epoch, let command = context.cluster.view?.topology?.command(toExceed: epoch) {
      guard context.cluster.permits(.restarts) else {
        throw Problem(.conflict, "epoch needs version 0.3.0 or later on all nodes.")
      }
      context.shard.propose(command)
      throw Problem(.unavailable, "Nothing was written: the cluster is raising its revisions. Try again shortly.")
    }
    guard !(0..<context.shard.coreCount).contains(where: { context.shard.isOverloaded($0) }) else { throw .overloaded }
    (self.restore, self.stage, isBeforeData) = (restore, stage, stage == .first || count > 0)
    super.init(request.entry)
  }

  /// Validates a block, which anybody may have made, and notes map settings that differ. Returns its number of records.
  private static func check(_ block: SnapshotBlock, _ restore: SnapshotRestore, _ context: inout some TaskHost)
    throws(Problem) -> Int
  {
    switch block {
    case .map(let name, let text):
      try context.shard.checkMapName(name.bytes)
      var settings = try MapSettings(text)
      let isDefault = name.equals("default")
      let current = context.maps.settings(of: isDefault ? UnsafeRawBufferPointer(start: nil, count: 0) : name)
      // With fewer copies than the map counts, writes wait for as many nodes as they would have.
      if let copies = context.cluster.view?.topology?.copies {
        settings.replicas = min(settings.replicas, UInt16(copies))
      }
      let map: RestoredSettings = RestoredSettings(name: isDefault ? [] : Array(name), saved: settings)
      if map.final(over: current, replaces: restore.replaces) != nil { restore.maps.append(map) }
      return 0
    case .records(var records):
      var count = 0
      while let record = records.next() {
        try context.shard.checkMapName(KeyRef.unmarked(record.map).bytes)
        let key = record.key
        guard key.count <= context.limits.key else { throw .keyTooLong }
        guard Text.isUTF8(key.baseAddress!.assumingMemoryBound(to: UInt8.self), key.count) else { throw .keyNotText }
        count += 1
      }
      return count
    case .log(let chunk):
      guard !chunk.name.isEmpty else { throw .badLogName }
      let name = context.turn.scratch.copy(chunk.name)
      try context.shard.checkMapName(name.bytes)
      restore.hasLogs = true
      return chunk.count
    case .results(_, let bytes):
      var (results, count) = (RecordCursor(bytes), 0)
      while let record = results.next() {
        guard SavedResult.isSound(record) else { throw .badRecordRun }
        count += 1
      }
      return count
    }
  }

  /// Shows the records in `/v1/top` as writes, which they are for `kvd import`.
  func sampleRecords(_ shard: inout Shard) {
    for case .records(var records) in restore.blocks {
      while let record = records.next() {
        shard.sample(1) { _ in
          SampledRequest(
            KeyRef(map: record.map, key: record.key), .put, writing: record.value.count, on: entry.connection)
        }
      }
    }
  }

  func start(_ context: inout some TaskHost) { advance(&context) }

  func receive(_ result: OperationResult, element: Int, _ context: inout some TaskHost) {
    if element == Self.settings {
      if result.status.isError { failure = SavedFailure(result) }
    } else if element == Self.probe {
      if result.status.isError { failure = SavedFailure(result) } else { noteProbe(hasKeys: result.status == .ok) }
    } else {
      didReceiveElement(&context)
      count(result, records: element)
    }
    pending -= 1
    if pending == 0 { advance(&context) }
  }

  private func count(_ result: OperationResult, records: Int) {
    if !restore.note(result, records), failure == nil { failure = SavedFailure(result) }
  }

  /// Takes the next step, when nothing is pending.
  private func advance(_ context: inout some TaskHost) {
    while failure == nil, let map: RestoredSettings = restore.maps.popLast() {
      let current: MapSettings = map.name.withUnsafeBytes { context.maps.settings(of: $0) }
      guard let final: MapSettings = map.final(over: current, replaces: restore.replaces) else { continue }
      if final.mode.hidesKeys(of: current.mode), !map.isEmpty, protectsKeys(&context) { return probe(map, &context) }
      // An older node would not complete provisional settings.
      guard isBeforeData, context.cluster.permits(.diskSets) else { return set(map.name, final, &context) }
      let settings: MapSettings = RestoredSettings.provisional(final, canSync: Self.canSync(&context))
      if settings != final, stage != .first { provisional.append(map) }
      return set(map.name, settings, &context)
    }
    if failure == nil { submitWrites(&context) }
    guard pending == 0 else { return }
    guard provisional.isEmpty else {
      (restore.maps, provisional, isBeforeData) = (provisional, [], false)
      return advance(&context)
    }
    if failure == nil, stage == .last { submitBarrier(&context) }
    guard pending == 0 else { return }
    if let failure { finish(failure, &context) } else { finish(restore.text, &context) }
  }

  /// A cluster that is being founded with the snapshot has no other keys.
  private func protectsKeys(_ context: inout some TaskHost) -> Bool {
    !restore.replaces && context.cluster.permits(.rangeQueries)
      && (!context.cluster.isRestoring || context.cluster.view?.topology?.isFoundedFromJournals == true)
  }

  /// Puts a map without settings back, until it is known whether it has keys.
  private func probe(_ map: RestoredSettings, _ context: inout some TaskHost) {
    let task: KeyProbe
    do { task = try KeyProbe(map.name, &context) } catch { return finish(OperationResult(error), &context) }
    restore.maps.append(map)
    pending += 1
    task.replyTo = target(element: Self.probe, &context)
    task.start(&context)
  }

  private func noteProbe(hasKeys: Bool) {
    let last: Int = restore.maps.count - 1
    restore.maps[last].isEmpty = !hasKeys
    guard hasKeys else { return }
    restore.maps[last].saved.mode = .replicated
    restore.keptModes += 1
  }

  private static func canSync(_ context: inout some TaskHost) -> Bool {
    context.cluster.view?.topology?.usesDiskSets == true && !context.cluster.isRestoring
  }

  private func set(_ map: [UInt8], _ settings: MapSettings, _ context: inout some TaskHost) {
    let (name, change): (UnsafeRawBufferPointer, MapSettingsTask)
    name = context.turn.scratch.copy(map)
    do { change = try MapSettingsTask(name, .restore(settings), sync: .waived, &context) } catch {
      return finish(OperationResult(error), &context)
    }
    pending += 1
    change.replyTo = target(element: Self.settings, &context)
    change.start(&context)
  }

  /// Does nothing when it is called again.
  private func submitWrites(_ context: inout some TaskHost) {
    let time = restore.origin.clusterTime(atMachineTime: context.cluster.machineTime(context.wall))
    let (inRuns, withResults) = (context.cluster.permits(.restarts), context.cluster.isRestoring)
    let writes = restore.takeWrites(at: time, maps: context.maps, inRuns: inRuns, withResults: withResults)
    send(writes, &context)
  }

  /// Does nothing when it is called again.
  private func submitBarrier(_ context: inout some TaskHost) {
    guard Self.canSync(&context), context.maps.entries.contains(where: \.settings.syncs) else { return }
    var writes: [SnapshotRestore.Write] = []
    while let operation: Operation = barrier.next(&context.turn.scratch) { writes.append((operation, 0)) }
    send(writes, &context)
  }

  private func send(_ writes: [SnapshotRestore.Write], _ context: inout some TaskHost) {
    // One more, so that a result that arrives during the loop doesn't finish the task.
    pending += 1 + writes.count
    for write in writes {
      guard let result = submit(write.operation, element: write.count, &context) else { continue }
      count(result, records: write.count)
      pending -= 1
    }
    pending -= 1
  }
}
