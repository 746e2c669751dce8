import Basics
import Topology
import Wire

// Builds the pages of changes that readers get.
extension ChangeFeed {
  /// Bytes of records that one answer has, or little more; and of logs that one looks through.
  private static var pageBytes: Int { 12 << 10 }

  static var scanBytes: Int { 512 << 10 }

  /// What keys begin with that are asked for: it comes behind a mark.
  static func prefix(_ key: KeyRef) -> UnsafeRawBufferPointer {
    UnsafeRawBufferPointer(start: key.key + 1, count: key.keyCount - 1)
  }

  private func matches(_ record: RecordView, _ key: KeyRef, _ shard: borrowing Shard) -> Bool {
    #if DEBUG
      if shard.configuration.mutation == .skipsChanges, record.offset.rawValue % 8 == 0 { return false }
    #endif
    let prefix = Self.prefix(key)
    guard !record.isMessage, record.mapCount == key.mapCount, record.keyCount >= prefix.count else { return false }
    if key.mapCount > 0, !bytesEqual(record.map.baseAddress!, key.map, key.mapCount) { return false }
    return prefix.isEmpty || bytesEqual(record.key.baseAddress!, prefix.baseAddress!, prefix.count)
  }

  /// Changes from a number on.
  func laterChanges(
    _ request: ChangePage, _ map: UInt64, _ key: KeyRef, into list: inout RecordList, _ shard: borrowing Shard
  ) -> ChangePage {
    var page = ChangePage()
    page.feed = self.id
    page.next = request.next
    var bytes = 0
    while page.next < self.next, bytes < Self.pageBytes {
      let change = self[page.next]
      page.next += 1
      guard change.map == map else { continue }
      guard let record = shard.store.record(at: change.record) else {
        // A value that was replaced may be gone: then what replaced it comes. A removal would be missed.
        // So would a value that a lease has renewed, since renewals are not in the feed.
        if change.record.offset < shard.store.removalsKept(from: change.record.partition).rawValue
          || shard.store.leases.covers(UnsafeRawBufferPointer(start: key.map, count: key.mapCount))
        {
          return ChangePage()
        }
        continue
      }
      guard matches(record, key, shard) else { continue }
      list.append(record)
      bytes += record.room
    }
    page.isWhole = page.next == self.next
    if page.isWhole, request.wantsPlaces {
      page.places = shard.partitions.filter { shard.isSettledOwner(of: $0) }.map {
        ChangePage.Place($0, seen[$0 - shard.partitions.lowerBound])
      }
    }
    return page
  }

  /// What came into logs behind these places, and for a reader that knows nothing of one, the keys that there are.
  func changes(
    behind places: [ChangePage.Place], _ key: KeyRef, into list: inout RecordList, _ shard: inout Shard
  ) -> ChangePage {
    var page = ChangePage()
    page.feed = self.id
    page.next = self.next
    page.isWhole = true
    var left = Self.scanBytes
    var bytes = 0
    var records = RecordList()
    var unread: PartitionSet = PartitionSet()
    for place in places where (place.offset == 0) != place.isAsOf && shard.partitions.contains(place.partition) {
      unread.insert(place.partition)
    }
    let initial: InitialRecords = InitialRecords(
      map: UnsafeRawBufferPointer(start: key.map, count: key.mapCount), prefix: Self.prefix(key), in: unread, &shard)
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
      let end = seen[place.partition - shard.partitions.lowerBound]
      var from = place.offset == ChangePage.Place.end ? end : place.offset
      // Of removals behind that some may be forgotten, or the log isn't the one that the reader knew. A new owner hears
      // a little later than readers of the old one how much of its log a majority has.
      let isForgotten = max(from, asOf ?? 0) + 1 < shard.store.removalsKept(from: id).rawValue
      let isNew = from == 0 && asOf == nil
      let resets = !isNew && (isForgotten || from >= shard.store.nextOffset(of: id).rawValue)
      if resets { (from, asOf) = (0, nil) }
      // Who reads it for the first time has nothing yet that was removed before.
      let removalsFrom = asOf ?? (from == 0 ? end : 0)
      var isDone = left > 0 && bytes < Self.pageBytes && !initial.deferred.contains(place.partition)
      if isDone, from < min(removalsFrom, end), let current: [RecordView] = initial.records(in: id, &shard.store) {
        left -= initial.cost(of: id, shard.store)
        let offsets: ClosedRange<UInt64> = from + 1...min(removalsFrom, end)
        for record in current
        where offsets.contains(record.offset.rawValue) && matches(record, key, shard) && !key.isCached {
          isDone = bytes < Self.pageBytes
          guard isDone else { break }
          list.append(record)
          (from, bytes) = (record.offset.rawValue, bytes + record.room)
        }
        if isDone { from = offsets.upperBound }
      }
      if isDone, from < end {
        records.removeAll()
        let next = shard.store.scan(id, from: Offset(from + 1), maximumBytes: min(left, 64 << 10), into: &records)
        if let next, next.rawValue <= end { isDone = false }
        for index in 0..<records.count {
          let record = records[index]
          let offset = record.offset.rawValue
          guard offset <= end else { break }
          guard bytes < Self.pageBytes else {
            isDone = false
            break
          }
          left -= record.room
          from = offset
          guard matches(record, key, shard), record.isPut || offset > removalsFrom, shard.store.isNeeded(record, of: id)
          else {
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
