import Basics
import Topology
import Wire

// Changes of maps, at the owner of their partitions. A reader says how far it knows each partition's log, and gets what
// came behind that; from then on a number in the core's feed is enough, and only changes of its map cost it anything.
extension Core {
  /// Reads changes; nil if there are none yet, and the reader waits for the first one.
  @inline(never)
  mutating func readChanges(
    _ operation: UnsafePointer<Operation>, _ target: (inout Core) -> Requester
  ) -> OperationResult? {
    guard shard.cluster.permits(.messages) else { return OperationResult(.needs(.messages)) }
    guard let request = ChangePage(operation.pointee.body) else { return OperationResult(.badChanges) }
    let key = operation.pointee.key
    guard !key.isCached else { return OperationResult(.watchOfCache) }
    if request.wantsRecord {
      let map = UnsafeRawBufferPointer(start: key.map, count: key.mapCount)
      return request.record(ofMap: map, in: shard.store, partitions: shard.partitions)
    }
    let map = ChangeFeed.number(of: UnsafeRawBufferPointer(start: key.map, count: key.mapCount))
    if !operations.feed.isUsed { beginFeed() }
    advanceFeed()
    let timeout = UInt64(operation.pointee.options.timeout)
    operations.feed.follow(map, until: monotonic + timeout * 1_000_000, now: monotonic)
    var page: ChangePage
    var records = RecordList(capacity: 8)
    let isFollowing = operations.feed.remembers(map, in: request.feed, from: request.next)
    if isFollowing {
      page = operations.feed.laterChanges(request, map, key, into: &records, shard)
    } else if request.places.isEmpty {
      page = ChangePage()  // the reader says how far it knows the logs
    } else {
      page = operations.feed.changes(behind: request.places, key, into: &records, &shard)
      shard.turn.budget.charge(page.isWhole ? request.places.count * TurnBudget.operationCost : ChangeFeed.scanBytes)
    }
    page.count = records.count
    page.keyspace = key.isAtomic ? 2 : 1
    if records.count > 0, records[records.count - 1].isLarge {
      if request.hasStubs {
        page.hasStubs = true
        var result = OperationResult(status: .ok)
        result.value = shard.turn.scratch.copy(page.bytes(withStubOfLast: records))
        return result
      }
      if operations.isPaused(.changeReads, shard) {
        let target: Requester = target(&self)
        operations.addToBacklog(operation, for: target, .changeReads, shard)
        return nil
      }
      // The client's core computes the checksum. 1 GB/s leaves most of its time to others.
      operations.queue.backlog.pace(.changeReads, nanoseconds: records[records.count - 1].room, now: monotonic)
      return InPlaceChange.result(page, records, &shard.turn.scratch)
    }
    // A first answer never waits. It is empty where this node may tell nothing, as between two leases, and the reader
    // has to hear that to ask again.
    guard isFollowing, page.isWhole, page.count == 0, page.places.isEmpty, timeout > 0, !isShuttingDown,
      operations.postponed.count < limits.waitingAnswers
    else { return result(page, records) }
    guard operations.feed.footprint / Limits.largeValue <= shard.longPollLimit else {
      return OperationResult(.overloaded)
    }
    page.hasStubs = request.hasStubs  // the page becomes the request that is tried again
    return wait(operation, page, map, timeout, target)
  }

  private mutating func result(_ page: ChangePage, _ records: borrowing RecordList) -> OperationResult {
    let head = page.bytes
    var count = head.count
    for index in 0..<records.count { count += records[index].room }
    let room = shard.turn.scratch.take(count)
    head.withUnsafeBytes { room.copyMemory(from: $0.baseAddress!, byteCount: head.count) }
    var at = room + head.count
    for index in 0..<records.count {
      at.copyMemory(from: records[index].base, byteCount: records[index].room)
      at += records[index].room
    }
    var result = OperationResult(status: .ok)
    result.value = UnsafeRawBufferPointer(start: room, count: count)
    return result
  }

  private mutating func wait(
    _ operation: UnsafePointer<Operation>, _ page: ChangePage, _ map: UInt64, _ timeout: UInt64,
    _ target: (inout Core) -> Requester
  ) -> OperationResult? {
    shard.metrics.count(.readsParked)
    let partition = operation.pointee.key.partition
    let value = shard.turn.scratch.copy(page.bytes)
    var result = OperationResult(status: .ok)
    result.value = value
    let token = operations.postponed.add(
      target(&self), .message, .readChanges, partition, deadline: monotonicMilliseconds + timeout,
      now: monotonicMilliseconds, result: result)
    var kept = operation.pointee
    kept.body = value
    let bytes = withUnsafePointer(to: kept) { RequestForm($0).copy() }
    let reader = HeldOperation(
      token: token, partition: partition, isRelayed: operation.pointee.isRelayed, bytes: bytes, wait: .message)
    operations.feed.wait(map, ChangeFeed.prefix(operation.pointee.key), reader)
    return nil
  }

  // MARK: The feed

  mutating func beginFeed() {
    shard.store.isWatched = true
    let seen = shard.partitions.map { shard.store.committedOffset(of: PartitionID(UInt16($0))) }
    operations.feed.begin(UInt32(truncatingIfNeeded: shard.turn.chance.next()), seen: seen)
    shard.keepRemovals()
  }

  /// A map's keys are now stored under another name, so its readers would wait for writes that cannot come.
  mutating func noteModeChange() {
    operations.readers.wakeAll { _ in true }
    resetFeed()
  }

  /// The partitions that this core has to tell about changed, or a map's mode did: all readers start over.
  mutating func resetFeed() {
    guard operations.feed.isUsed else { return }
    let readers = operations.feed.all
    operations.feed = ChangeFeed()
    beginFeed()
    for reader in readers { operations.readers.wake(reader) }
  }

  /// A partition has records that nobody can take back.
  @inline(__always)
  mutating func noteChange(of partition: PartitionID) {
    if operations.feed.isUsed { operations.feed.changed.insert(Int(partition.rawValue) - shard.partitions.lowerBound) }
  }

  /// Notes the changes of maps that are watched, and wakes those who wait for them.
  mutating func advanceFeed() {
    if !shard.isReplicated {
      var touched: [Int] = []
      shard.store.takeTouched { touched.append($0) }
      for part in touched where operations.readers.isWaiting {
        operations.readers.wakeChanged(in: shard.partition(part), shard.store)
      }
      for part in touched { operations.feed.changed.insert(part) }
    }
    guard !operations.feed.changed.isEmpty else { return }
    var records = RecordList(capacity: 8)
    var hasGap = false
    while let part = operations.feed.changed.popFirst() {
      let id = shard.partition(part)
      let end = shard.store.committedOffset(of: id)
      guard end > operations.feed.seen[part] else { continue }
      if shard.store.removalsKept(from: id).rawValue > operations.feed.seen[part] + 1 { hasGap = true }
      records.removeAll()
      _ = shard.store.scan(id, from: Offset(operations.feed.seen[part] + 1), maximumBytes: .max, into: &records)
      for index in 0..<records.count where records[index].offset.rawValue <= end {
        let map = ChangeFeed.number(of: records[index].map)
        guard !records[index].isMessage, operations.feed.follows(map) else { continue }
        if records[index].isTouched, shard.store.leases.covers(records[index].map) { continue }
        operations.feed.note(ChangeFeed.Change(map: map, record: shard.store.bookmark(records[index], in: id)))
        for reader in operations.feed.take(map, changed: records[index].key) {
          // No earlier change concerns it, and those of other maps may have pushed its position out of the feed.
          ChangePage.setNext(operations.feed.next - 1, in: OperationView(reader.bytes.baseAddress!).record.value)
          operations.readers.wake(reader)
        }
      }
      operations.feed.seen[part] = end
    }
    if hasGap { resetFeed() }
  }

  /// The time of a reader is over, and nothing came that concerns it: it goes on from here.
  func renewChanges(_ result: OperationResult) {
    guard let page = ChangePage(result.value), page.feed == operations.feed.id else { return }
    ChangePage.setNext(operations.feed.next, in: result.value)
  }

  /// What the feed needs once per turn.
  mutating func turnFeed() {
    advanceFeed()
    guard monotonic >= operations.nextForget else { return }
    operations.nextForget = monotonic + ChangeFeed.interval
    operations.feed.sweep(now: monotonic, operations.postponed)
    // Without replication, the feed also wakes long polls on keys and logs.
    if operations.feed.isEmpty, shard.isReplicated || !operations.readers.isWaiting { operations.feed = ChangeFeed() }
    shard.store.isWatched = operations.feed.isUsed
    shard.keepRemovals()
  }

}

extension Shard {
  /// Without other nodes nobody needs removals, but for those who watch or take a snapshot.
  fileprivate mutating func keepRemovals() {
    guard !isReplicated else { return }
    for part in partitions { updateTombstoneFloor(of: PartitionID(UInt16(part))) }
  }
}

extension Problem {
  static var badChanges: Problem { Problem(.invalid, "Malformed request for changes.") }
  package static var watchOfCache: Problem {
    Problem(.invalid, "A cache can't be watched: its values are not replicated.")
  }
}
