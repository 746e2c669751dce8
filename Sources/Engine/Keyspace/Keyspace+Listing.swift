import Basics
import Topology
import Wire

/// One core's part of a listing: the cursor to continue from and the number of keys returned.
struct ListingPage {
  var keys: UInt32 = 0
  var slots: UInt32 = 0
  /// Past the last partition when the listing is complete. Only the core that was queried knows where its range ends,
  /// since nodes may have different core counts.
  var partition: UInt16 = 0
  var tag: UInt32 = 0
  var staleness = Staleness.none
  /// For sorted listings: whether more keys follow the last one.
  var isCut = false
  /// Work beyond `slots`, in the same unit. It ends a slice, but does not count toward the limit of a page.
  var extraWork: Int = 0
  /// Whether one of its records may have expired during a pause.
  var dependsOnLag: Bool = false

  var work: Int { Int(slots) + extraWork }

  /// The page's head as a `FrameListing`, followed by its keys or records.
  func result(_ body: [UInt8], _ scratch: inout Scratch) -> OperationResult {
    guard !dependsOnLag else { return OperationResult(.expiryUnknown) }
    var head = [UInt8](repeating: 0, count: FrameListing.count)
    let listing = FrameListing(partition: partition, end: isCut ? 1 : 0, tag: tag, keys: keys, slots: slots)
    head.withUnsafeMutableBytes { listing.write(to: $0.baseAddress!) }
    var result = OperationResult(value: scratch.copy(head + body))
    result.staleness = staleness
    return result
  }
}

// The listings of clients and nodes up to 0.4.0, which ask for one run of partitions at a time. See `RangeSlice`.
extension Keyspace {
  /// Maximum bytes of keys that one core adds to a page; keeps the message well within a mailbox.
  package static var pageBytes: Int { 128 << 10 }

  /// Slots that one core scans before yielding.
  package static var sliceSlots: Int { 4_096 }

  /// What a key costs beyond its slot, in slots: if it matches, and if it also has to be sorted.
  private static var matchCost: Int { 2 }
  private static var sortCost: Int { 32 }

  /// Maximum size in bytes of a value included in a listing.
  private static var longestValue: Int { 64 << 10 }

  /// Executes a listing relayed by another node. The result is a `FrameListing` header followed by the keys.
  mutating func list(_ operation: UnsafePointer<Operation>, _ shard: inout Shard) -> OperationResult {
    if operation.pointee.kind == .listValues {
      guard shard.cluster.permits(.listings) else { return OperationResult(.needs(.listings)) }
      guard ListingTerms(operation.pointee.body) != nil else { return OperationResult(.badListing) }
    }
    let key = operation.pointee.key
    let map = UnsafeRawBufferPointer(start: key.map, count: key.mapCount)
    var keys: [UInt8] = []
    var slice = operation.pointee.options.listing
    if shard.cluster.routes.isRouted { slice.end = endOfCopies(slice, ownersOnly: key.isCached, shard) }
    let page = listHere(
      map: map, prefix: UnsafeRawBufferPointer(start: key.key + 1, count: key.keyCount - 1), slice,
      options: operation.pointee.body, into: &keys, &shard)
    return page.result(keys, &shard.turn.scratch)
  }

  /// Produces this core's part of a page: comma-separated quoted keys, or records if `options` holds listing options.
  mutating func listHere(
    map: UnsafeRawBufferPointer, prefix: UnsafeRawBufferPointer, _ slice: FrameListing,
    options: UnsafeRawBufferPointer, into text: inout [UInt8], _ shard: inout Shard
  ) -> ListingPage {
    var page = ListingPage()
    defer { shard.turn.budget.charge(page.work * TurnBudget.operationCost / 2) }
    if let options = ListingTerms(options) {
      page = listRecords(map: map, prefix: prefix, slice, options, into: &text, &shard)
      return page
    }
    var cursor: ListCursor? = ListCursor(partition: PartitionID(slice.partition), tag: slice.tag)
    var records = RecordList()
    while let from = cursor, page.keys < slice.keys, page.work < slice.slots,
      text.count < Keyspace.pageBytes
    {
      // Scan in small steps so that long keys cannot overfill the page, even if JSON escapes one byte as six.
      let keys = min(64, Int(slice.keys - page.keys))
      records.removeAll()
      cursor = shard.store.list(
        map: map, prefix: prefix, from: from, maximumKeys: keys, maximumSlots: 512,
        maximumBytes: (Keyspace.pageBytes - text.count) / 6, before: slice.end, now: shard.wall, into: &records)
      page.slots += UInt32(max(1, records.slots))
      page.extraWork += records.sortedSlots + records.count * Self.matchCost
      for index in 0..<records.count {
        guard isListed(records[index], in: PartitionID(hash: records[index].hash), shard) else { continue }
        if shard.dependsOnLag(records[index]) { page.dependsOnLag = true }
        if !text.isEmpty { text.append(UInt8(ascii: ",")) }
        Wire.appendJSONString(records[index].key, to: &text)
      }
      page.keys += UInt32(records.count)
    }
    finish(&page, slice, cursor, shard)
    return page
  }

  /// Records where this core's part of a page ends.
  private func finish(
    _ page: inout ListingPage, _ slice: FrameListing, _ cursor: ListCursor?, _ shard: borrowing Shard
  ) {
    if shard.isReplicated { page.staleness = staleness(of: slice, shard) }
    page.partition = cursor?.partition.rawValue ?? min(slice.end, UInt16(shard.partitions.upperBound))
    page.tag = cursor?.tag ?? 0
  }

  /// The worst staleness among the partitions that this part of the listing covers.
  private func staleness(of slice: FrameListing, _ shard: borrowing Shard) -> Staleness {
    var worst = Staleness.none
    let first = Int(slice.partition)
    for partition in first..<max(first, min(Int(slice.end), shard.partitions.upperBound)) {
      let one = shard.staleness(of: PartitionID(UInt16(partition)))
      if one.rawValue > worst.rawValue { worst = one }
    }
    return worst
  }

  /// The first partition that this node has no copy of. The page ends there, and the next request is routed to a node
  /// that has one.
  private func endOfCopies(_ slice: FrameListing, ownersOnly: Bool, _ shard: borrowing Shard) -> UInt16 {
    var end = slice.partition + 1
    while end < min(slice.end, UInt16(partitionCount)) {
      let route = shard.cluster.routes.table[Int(end)]
      guard route.owner == Routes.own || (route.isReadable && !ownersOnly) else { break }
      end += 1
    }
    return end
  }

  /// Produces this core's part of a page as consecutive records.
  private mutating func listRecords(
    map: UnsafeRawBufferPointer, prefix: UnsafeRawBufferPointer, _ slice: FrameListing, _ options: ListingTerms,
    into bytes: inout [UInt8], _ shard: inout Shard
  ) -> ListingPage {
    var page = ListingPage()
    var cursor: ListCursor? = ListCursor(partition: PartitionID(slice.partition), tag: slice.tag)
    var records = RecordList()
    records.showsValues = options.showsValues
    var first = FirstRecords(options, limit: Int(slice.keys))
    let isSorted = options.order != .place
    while let from = cursor, page.work < slice.slots,
      isSorted || (page.keys < slice.keys && bytes.count < shard.limits.listedBytes)
    {
      records.removeAll()
      cursor = shard.store.list(
        map: map, prefix: prefix, from: from, maximumKeys: isSorted ? 64 : min(64, Int(slice.keys - page.keys)),
        maximumSlots: 512, maximumBytes: isSorted ? .max : shard.limits.listedBytes - bytes.count, before: slice.end,
        now: shard.wall,
        into: &records)
      page.slots += UInt32(max(1, records.slots))
      page.extraWork += records.sortedSlots + records.count * Self.matchCost
      for index in 0..<records.count {
        let record = records[index]
        guard isListed(record, in: PartitionID(hash: record.hash), shard) else { continue }
        if shard.dependsOnLag(record) { page.dependsOnLag = true }
        if isSorted {
          if first.add(record) { page.extraWork += Self.sortCost }
        } else {
          append(record, withValue: options.showsValues, to: &bytes, &shard)
          page.keys += 1
        }
      }
    }
    if isSorted {
      page.isCut = first.isCut
      for item in first.sorted {
        guard bytes.count < shard.limits.listedBytes else {
          page.isCut = true
          break
        }
        append(item.record, withValue: options.showsValues || options.order == .number, to: &bytes, &shard)
        page.keys += 1
      }
    }
    finish(&page, slice, cursor, shard)
    return page
  }

  /// Appends a record as it was written. Without its value, it gets the kind `bareKind`. Returns whether the value was
  /// included.
  @discardableResult
  func append(
    _ record: RecordView, withValue: Bool, bareKind: RecordKind = .remove, to bytes: inout [UInt8], _ shard: inout Shard
  ) -> Bool {
    // Keys with the same tag are always returned together, so their values could overflow a mailbox.
    let hasRoom = record.value.count <= Keyspace.longestValue && bytes.count <= 2 * shard.limits.listedBytes
    if withValue && hasRoom && !record.isTouched {
      bytes.append(contentsOf: record.bytes)
    } else if withValue && hasRoom {
      let count = RecordLayout.padded(record.writtenCount(hasValue: true))
      withUnsafeTemporaryAllocation(byteCount: count, alignment: 8) { buffer in
        record.writeAsWritten(to: buffer.baseAddress!, hasValue: true)
        bytes.append(contentsOf: buffer)
      }
    } else {
      let length = RecordLayout.headerCount + record.mapCount + record.keyCount
      let tag = record.tag(in: PartitionID(0))
      withUnsafeTemporaryAllocation(byteCount: length, alignment: 8) { buffer in
        let target = buffer.baseAddress!
        let head = RecordHead(kind: bareKind, epoch: tag.epoch, offset: tag.offset, time: record.time)
        head.write(to: target, length: length, mapCount: record.mapCount, keyCount: record.keyCount)
        (target + RecordLayout.headerCount).copyMemory(
          from: record.map.baseAddress!, byteCount: record.mapCount + record.keyCount)
        RecordLayout.seal(target, valueStart: length, valueHash: xxh3(nil, count: 0, seed: 0))
        bytes.append(contentsOf: buffer)
      }
    }
    while bytes.count % RecordLayout.alignment != 0 { bytes.append(0) }
    return withValue && hasRoom
  }
}

extension Limits {
  /// Maximum bytes of records that one core adds to a page, so that the page fits in a mailbox.
  var listedBytes: Int { mailbox / 4 }
}

/// The first `limit` records in a given order, kept in a max-heap.
struct FirstRecords {
  struct Item {
    let number: ListingNumber
    let record: RecordView
  }

  let options: ListingTerms
  let limit: Int
  private var heap: MaxHeap<Item> = MaxHeap()
  /// Whether any records were dropped because of the limit.
  private(set) var isCut = false

  init(_ options: ListingTerms, limit: Int) {
    self.options = options
    self.limit = limit
  }

  /// Adds a record if it is among the first `limit`. Returns whether it is.
  @discardableResult
  mutating func add(_ record: RecordView) -> Bool {
    var number = ListingNumber(0)
    if options.order == .number {
      guard let value = ListingNumber(record.value) else { return false }
      number = value
    }
    guard options.isWithin(number, record.key) else { return false }
    let item = Item(number: number, record: record)
    if heap.count >= limit {
      isCut = true
      guard let last: Item = heap.max, options.isBefore(item, last) else { return false }
      _ = heap.popMax(by: options.isBefore)
    }
    heap.insert(item, by: options.isBefore)
    return true
  }

  /// The records in order.
  var sorted: [Item] { heap.elements.sorted(by: options.isBefore) }
}

extension ListingTerms {
  fileprivate func isBefore(_ a: FirstRecords.Item, _ b: FirstRecords.Item) -> Bool {
    isBefore(a.number, a.record.key, b.number, b.record.key)
  }
}

extension Problem {
  package static var badListing: Problem {
    Problem(.invalid, "Malformed request for a listing with values or an order.")
  }
}
