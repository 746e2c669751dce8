import Basics
import Topology
import Wire

// Changes of maps, at the owner of their partitions. A reader says how far it knows each partition's log, and gets what
// came behind that; from then on a number in the core's feed is enough, and only changes of its map cost it anything.
extension Core {
  /// Bytes of records that one answer has, or little more; and of logs that one looks through.
  private static var pageBytes: Int { 12 << 10 }
  private static var scanBytes: Int { 1 << 20 }

  /// Reads changes; nil if there are none yet, and the reader waits for the first one.
  @inline(never)
  mutating func readChanges(
    _ operation: UnsafePointer<Operation>, _ target: (inout Core) -> Requester
  ) -> OperationResult? {
    guard shard.cluster.permits(.messages) else { return OperationResult(.needs(.messages)) }
    guard let request = ChangePage(operation.pointee.body) else { return OperationResult(.badChanges) }
    let key = operation.pointee.key
    if request.wantsRecord {
      let map = UnsafeRawBufferPointer(start: key.map, count: key.mapCount)
      return request.record(ofMap: map, in: shard.store, partitions: shard.partitions)
    }
    let map = ChangeFeed.number(of: UnsafeRawBufferPointer(start: key.map, count: key.mapCount))
    if !operations.feed.isUsed { beginFeed() }
    advanceFeed()
    operations.feed.follow(map, now: monotonic)
    var page: ChangePage
    var records = RecordList(capacity: 8)
    let isFollowing = operations.feed.remembers(request.feed, from: request.next)
    if isFollowing {
      page = laterChanges(request, map, key, into: &records)
    } else if request.places.isEmpty {
      page = ChangePage()  // the reader says how far it knows the logs
    } else {
      page = changes(behind: request.places, key, into: &records)
    }
    page.count = records.count
    page.keyspace = key.isAtomic ? 2 : key.isCached ? 3 : 1
    if records.count > 0, records[records.count - 1].isLarge {
      if request.hasStubs {
        page.hasStubs = true
        var result = OperationResult(status: .ok)
        result.value = shard.turn.scratch.copy(page.bytes(withStubOfLast: records))
        return result
      }
      if operations.pacer.admitChanges(records[records.count - 1].room, now: monotonic) {
        return InPlaceChange.result(page, records, &shard.turn.scratch)
      }
      guard operations.pacer.count < limits.waitingAnswers else { return OperationResult(.overloaded) }
      let target = target(&self)
      operations.pacer.append(operation, for: target)
      return nil
    }
    let timeout = UInt64(operation.pointee.options.timeout)
    // A first answer never waits. It is empty where this node may tell nothing, as between two leases, and the reader
    // has to hear that to ask again.
    guard isFollowing, page.isWhole, page.count == 0, page.places.isEmpty, timeout > 0, !isShuttingDown,
      operations.postponed.count < limits.waitingAnswers
    else { return result(page, records) }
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
    let prefix = Core.prefix(operation.pointee.key)
    operations.feed.wait(map, prefix, reader)
    operations.dropReaders(ofMap: map, prefix)
    return nil
  }

  // MARK: The feed

  mutating func beginFeed() {
    shard.store.isWatched = true
    let seen = shard.partitions.map { shard.store.committedOffset(of: PartitionID(UInt16($0))) }
    operations.feed.begin(UInt32(truncatingIfNeeded: shard.turn.chance.next()), seen: seen)
    keepRemovals()
  }

  /// Without other nodes nobody needs removals, but for those who watch or take a snapshot.
  private mutating func keepRemovals() {
    guard !shard.isReplicated else { return }
    for part in shard.partitions { shard.updateTombstoneFloor(of: PartitionID(UInt16(part))) }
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
        operations.feed.note(ChangeFeed.Change(map: map, record: shard.store.bookmark(records[index], in: id)))
        for reader in operations.feed.take(map, changed: records[index].key) { operations.readers.wake(reader) }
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
    if shard.isReplicated || !operations.readers.isWaiting {
      for reader in operations.feed.forget(now: monotonic) { operations.readers.wake(reader) }
    }
    shard.store.isWatched = operations.feed.isUsed
    keepRemovals()
  }

  // MARK: Pages

  /// What keys begin with that are asked for: it comes behind a mark.
  private static func prefix(_ key: KeyRef) -> UnsafeRawBufferPointer {
    UnsafeRawBufferPointer(start: key.key + 1, count: key.keyCount - 1)
  }

  private func matches(_ record: RecordView, _ key: KeyRef) -> Bool {
    #if DEBUG
      if shard.configuration.mutation == .skipsChanges, record.offset.rawValue % 8 == 0 { return false }
    #endif
    let prefix = Core.prefix(key)
    guard !record.isMessage, record.mapCount == key.mapCount, record.keyCount >= prefix.count else { return false }
    if key.mapCount > 0, !bytesEqual(record.map.baseAddress!, key.map, key.mapCount) { return false }
    return prefix.isEmpty || bytesEqual(record.key.baseAddress!, prefix.baseAddress!, prefix.count)
  }

  /// Changes from a number on.
  private mutating func laterChanges(
    _ request: ChangePage, _ map: UInt64, _ key: KeyRef, into list: inout RecordList
  ) -> ChangePage {
    var page = ChangePage()
    page.feed = operations.feed.id
    page.next = request.next
    var bytes = 0
    while page.next < operations.feed.next, bytes < Core.pageBytes {
      let change = operations.feed[page.next]
      page.next += 1
      guard change.map == map else { continue }
      guard let record = shard.store.record(at: change.record) else {
        // A value that was replaced may be gone: then what replaced it comes. A removal would be missed.
        if change.record.offset < shard.store.removalsKept(from: change.record.partition).rawValue {
          return ChangePage()
        }
        continue
      }
      guard matches(record, key) else { continue }
      list.append(record)
      bytes += record.room
    }
    page.isWhole = page.next == operations.feed.next
    if page.isWhole, request.wantsPlaces {
      page.places = shard.partitions.filter { shard.isSettledOwner(of: $0) }.map {
        ChangePage.Place($0, operations.feed.seen[$0 - shard.partitions.lowerBound])
      }
    }
    return page
  }

  /// What came into logs behind these places, and for a reader that knows nothing of one, the keys that there are.
  private mutating func changes(
    behind places: [ChangePage.Place], _ key: KeyRef, into list: inout RecordList
  ) -> ChangePage {
    var page = ChangePage()
    page.feed = operations.feed.id
    page.next = operations.feed.next
    page.isWhole = true
    var left = Core.scanBytes
    var bytes = 0
    var records = RecordList()
    var index = 0
    while index < places.count {
      let place = places[index]
      index += 1
      var asOf: UInt64?
      if index < places.count, places[index].isAsOf {
        asOf = places[index].offset
        index += 1
      }
      guard !place.isAsOf, shard.isSettledOwner(of: place.partition) else { continue }
      let id = PartitionID(UInt16(place.partition))
      let end = operations.feed.seen[place.partition - shard.partitions.lowerBound]
      var from = place.offset == ChangePage.Place.end ? end : place.offset
      // Of removals behind that some may be forgotten, or the log isn't the one that the reader knew. A new owner hears
      // a little later than readers of the old one how much of its log a majority has.
      let isForgotten = max(from, asOf ?? 0) + 1 < shard.store.removalsKept(from: id).rawValue
      let isNew = from == 0 && asOf == nil
      let resets = !isNew && (isForgotten || from >= shard.store.nextOffset(of: id).rawValue)
      if resets { (from, asOf) = (0, nil) }
      // Who reads it for the first time has nothing yet that was removed before.
      let removalsFrom = asOf ?? (from == 0 ? end : 0)
      var isDone = left > 0 && bytes < Core.pageBytes
      if isDone {
        records.removeAll()
        let next = shard.store.scan(id, from: Offset(from + 1), maximumBytes: min(left, 64 << 10), into: &records)
        if let next, next.rawValue <= end { isDone = false }
        for index in 0..<records.count {
          let record = records[index]
          let offset = record.offset.rawValue
          guard offset <= end else { break }
          guard bytes < Core.pageBytes else {
            isDone = false
            break
          }
          left -= record.room
          from = offset
          guard matches(record, key), record.isPut || offset > removalsFrom, shard.store.isNeeded(record, of: id) else {
            continue
          }
          list.append(record)
          bytes += record.room
        }
        left -= 64
      }
      if isDone { from = max(from, end) } else { page.isWhole = false }
      page.places.append(ChangePage.Place(place.partition, from, resets: resets))
      // A log that a new reader has not begun needs no state, which would take most of its memory.
      if !isDone, from > 0 || asOf != nil || place.offset == ChangePage.Place.end {
        page.places.append(ChangePage.Place(place.partition, removalsFrom, isAsOf: true))
      }
    }
    return page
  }
}

extension Problem {
  static var badChanges: Problem { Problem(.invalid, "Malformed request for changes.") }
}
