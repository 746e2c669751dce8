import Basics
import Topology
import Wire

// One core's part of `/v1/maps`, `/v1/logs` and `/v1/usage`. None of it reads the keys of a map.
extension Keyspace {
  /// Executes a `SummaryRequest`. The result is a `Summary`.
  mutating func summarize(_ operation: UnsafePointer<Operation>, _ shard: inout Shard) -> OperationResult {
    guard let request = try? SummaryRequest(decoding: operation.pointee.body) else {
      return OperationResult(.badSummary)
    }
    var summary = Summary(node: shard.cluster.node, end: shard.partitions.upperBound)
    var readable: [PartitionID] = []
    for partition in shard.partitions
    where request.partitions.contains(partition) && shard.cluster.routes.table[partition].isReadable {
      readable.append(PartitionID(UInt16(partition)))
    }
    switch request.subject {
    case .maps: addMaps(in: readable, request, to: &summary, shard)
    case .logs: addLogs(in: readable, request, to: &summary, &shard)
    case .activity: return OperationResult(.ownerUnreachableRead)  // its link broke before it was sent
    case .usage:
      for figure in UsageFigure.allCases {
        summary.entries.append(Summary.Entry(name: Array(figure.rawValue.utf8), values: [figure.value(shard)]))
      }
    }
    for id in readable where Int(id.rawValue) < summary.end {
      summary.covered.insert(Int(id.rawValue))
      let staleness = shard.isReplicated ? shard.staleness(of: id) : .none
      if staleness.rawValue > summary.staleness.rawValue { summary.staleness = staleness }
    }
    return OperationResult(value: shard.turn.scratch.copy(summary.bytes))
  }

  // MARK: Maps

  private func addMaps(
    in partitions: [PartitionID], _ request: SummaryRequest, to summary: inout Summary, _ shard: borrowing Shard
  ) {
    let defaultName = Array("default".utf8)
    var configured = [defaultName: MapSettings.Mode.replicated]
    for entry in maps.entries where !entry.name.isEmpty && !entry.settings.isDefault {
      configured[entry.name] = entry.settings.mode
    }
    var candidates = configured.mapValues { _ in MapCounts.Entry?.none }
    for entry in shard.store.mapCounts.entries where !KeyRef.isInternal(entry.name) {
      // Keys that were written in another mode are hidden.
      let name = [UInt8](KeyRef.unmarked(entry.name))
      let mark = KeyRef.isMarked(entry.name) ? entry.name[0] : nil
      if mark == configured[name]?.mark { candidates[name] = entry }
    }
    var (all, owned, defaultKeys) = ([Int](), [Int](), 0)
    for id in partitions {
      let index = Int(id.rawValue) - shard.partitions.lowerBound
      all.append(index)
      if shard.cluster.routes.owns(id) { owned.append(index) }
      defaultKeys += shard.store.partitions[index].count - shard.store.indexes[index].keys
      if shard.store.mapCounts.untrackedKeys(partition: index) > 0 { summary.hasUntrackedKeys = true }
    }
    let items = candidates.filter { request.includes($0.key) }.map { (name: $0.key, item: $0.value) }
    let defaultUsage = shard.store.mapCounts.usage(of: UnsafeRawBufferPointer(start: nil, count: 0))!.pointee
    func figures(_ usage: MapUsage, in counted: [Int], _ name: UnsafeRawBufferPointer) -> [UInt64] {
      [
        UInt64(counted.reduce(0) { $0 + usage.bytes(partition: $1) }), UInt64(owned.isEmpty ? 0 : usage.evictions),
        UInt64(owned.isEmpty ? 0 : shard.store.indexBytes(of: name)),
      ]
    }
    summary.fill(with: items, limit: request.limit) { name, entry in
      guard let entry else {
        return name == defaultName
          ? [UInt64(defaultKeys)] + figures(defaultUsage, in: all, UnsafeRawBufferPointer(start: nil, count: 0))
          : [0, 0, 0, 0]
      }
      // Nodes other than the owner have only some of a cache's keys.
      let counted = KeyRef.isCache(entry.name) ? owned : all
      let keys = counted.reduce(0) { $0 + UInt64(entry.usage.tallies[$1].keys) }
      return keys > 0 || configured[name] != nil ? [keys] + figures(entry.usage, in: counted, entry.name) : nil
    }
  }

  // MARK: Logs

  /// The costs of passing a log or a slot of a table, and of reading a log's figures, in the units of `TurnBudget`.
  private static var visitCost: Int { 96 }
  private static var figuresCost: Int { 768 }

  /// Logs have no index by name, and their number is unbounded. So this stops after the partition in which the turn's
  /// budget is spent, and reads the figures only of logs that may be on the page.
  private func addLogs(
    in partitions: [PartitionID], _ request: SummaryRequest, to summary: inout Summary, _ shard: inout Shard
  ) {
    // A spent turn still answers for a few logs.
    let maximumWork: Int = max(32 * Self.figuresCost, shard.turn.budget.remaining)
    // One more shows whether the page is truncated.
    var first: FirstNames = FirstNames(capacity: request.limit + 1)
    var work: Int = 0
    for id in partitions {
      guard work < maximumWork else {
        summary.end = Int(id.rawValue)
        break
      }
      let visits: Int = visitLogs(in: id, &shard) { name, shard in
        guard request.includes(name), let index: Int = first.index(for: name) else { return }
        work += Self.figuresCost
        if let log: LogSummary = logSummary(KeyRef.log(name), shard) { first.insert(name, log.values, at: index) }
      }
      work += visits * Self.visitCost
    }
    shard.turn.budget.charge(work)
    summary.fill(with: first.entries, limit: request.limit) { _, values in values }
  }

  /// Visits the names of a partition's logs: those with messages, then those with settings. Returns the number of logs
  /// and slots that it has passed.
  private func visitLogs(
    in id: PartitionID, _ shard: inout Shard, _ visit: (UnsafeRawBufferPointer, borrowing Shard) -> Void
  ) -> Int {
    var work = 0
    shard.store.visitLogs(in: id) { log in
      visit(UnsafeRawBufferPointer(log.pointee.name), shard)
      work += 1
    }
    let index = Int(id.rawValue) - shard.partitions.lowerBound
    let map = UnsafeRawBufferPointer(start: KeyRef.logMark.utf8Start, count: 1)
    let settingsRecords = shard.store.mapCounts.keys(of: map, partition: index)
    guard settingsRecords > 0 || shard.store.mapCounts.untrackedKeys(partition: index) > 0 else { return work }
    var records = RecordList()
    var cursor: ListCursor? = ListCursor(partition: id, tag: 0)
    while let from = cursor {
      records.removeAll()
      cursor = shard.store.list(
        map: map, prefix: UnsafeRawBufferPointer(start: nil, count: 0), from: from, maximumKeys: 256,
        maximumSlots: Keyspace.sliceSlots, before: id.rawValue + 1, now: shard.wall, into: &records)
      for position in 0..<records.count { visit(records[position].key, shard) }
      work += records.slots + records.sortedSlots
    }
    return work
  }

  /// Nil for a log that was deleted, or has had neither messages nor limits.
  private func logSummary(_ key: KeyRef, _ shard: borrowing Shard) -> LogSummary? {
    let settings = logSettings(key, shard)
    var (first, end, bytes) = (settings.first, settings.first, 0)
    if let log = shard.store.messageLog(key.name, in: key.partition) {
      end = max(shard.store.committedEnd(of: log, in: key.partition), settings.first)
      first = shard.store.firstKept(log, settings, end: end, now: shard.wall)
      if first < end { bytes = log.pointee.bytes }
    }
    let last = end - 1 - settings.base
    let groups: Int = settings.groups == .absent ? 0 : shard.store.groupNames(of: key).count
    guard last > 0 || settings.hasLimits || groups > 0 else { return nil }
    return LogSummary(
      first: first - settings.base, last: last, bytes: UInt64(bytes), settings: settings, groups: UInt64(groups))
  }
}

extension MapSettings.Mode {
  /// The byte before the map's name in its keys, if any.
  fileprivate var mark: UInt8? { self == .cache ? KeyRef.cacheMark : self == .atomic ? KeyRef.atomicMark : nil }
}
