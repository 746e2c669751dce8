import Basics
import ServerWire
import Topology
import Wire

/// The header of a partition read's result: 24 bytes, little-endian.
package struct PartitionPage {
  /// The cursor to continue from (the next partition if this one is complete) and the number of entries.
  package var listing: FrameListing
  /// The offset of the last log record that this page reflects.
  package var last: UInt64 = 0

  /// Replaces `Keyspace.keysMark` to read keys only from an owner that refuses writes because the cluster is closing.
  package static var finalKeysMark: UInt8 { UInt8(ascii: "!") }

  /// Replaces `Keyspace.keysMark` to read saved results of idempotent writes, starting at the number that follows.
  package static var resultsMark: UInt8 { UInt8(ascii: "#") }

  /// Replaces `Keyspace.keysMark` to read a chunk of groups. The log's name, a space and a cursor follow. The result
  /// has the length of the next cursor in a byte, that cursor, and the chunk.
  package static var groupsMark: UInt8 { UInt8(ascii: "&") }
  /// The number of tags. A request for keys may name one after its mark, before which the page ends.
  package static var tagCount: UInt32 { 1 << TableLayout.tagBits }

  /// The encoded size in bytes.
  package static var count: Int { FrameListing.count + 8 }

  /// Whether the reader must request changes after the last page of keys, because keys that change atomically were not
  /// all read at the same point in time.
  package var needsChanges: Bool {
    get { listing.end & 1 != 0 }
    set { listing.end = listing.end & ~1 | (newValue ? 1 : 0) }
  }
  /// Whether changes are unavailable because tombstones were discarded. The reader must read the keys again.
  package var isForgotten: Bool {
    get { listing.end & 2 != 0 }
    set { listing.end = listing.end & ~2 | (newValue ? 2 : 0) }
  }

  init(_ partition: UInt16) { listing = FrameListing(partition: partition, end: 0) }

  /// Decodes the header. Returns nil if `bytes` is too short.
  package init?(_ bytes: UnsafeRawBufferPointer) {
    guard bytes.count >= PartitionPage.count else { return nil }
    listing = FrameListing(bytes.baseAddress!)
    last = UInt64(littleEndian: bytes.loadUnaligned(fromByteOffset: FrameListing.count, as: UInt64.self))
  }

  func write(to target: UnsafeMutableRawPointer) {
    listing.write(to: target)
    target.storeBytes(of: last.littleEndian, toByteOffset: FrameListing.count, as: UInt64.self)
  }
}

// Snapshot reads at a partition's owner: first all keys in tag order, then the changes made to atomic maps in the
// meantime, then the logs in name order. These orders are the same on every node, so a new owner can continue where the
// previous one stopped.
extension Keyspace {
  /// Soft limit on the bytes of records per page; takes tens of microseconds.
  package static var snapshotPage: Int { 32 << 10 }
  /// Soft limit on the bytes of log scanned per page of changes.
  private static var changedLog: Int { 64 << 10 }
  /// The first byte of the request's key selects keys, changes after the offset that follows, or the next log after the
  /// name that follows.
  package static var keysMark: UInt8 { UInt8(ascii: "/") }
  package static var changesMark: UInt8 { UInt8(ascii: "*") }
  package static var logsMark: UInt8 { UInt8(ascii: "+") }

  /// Returns a `PartitionPage` followed by either records (long values omitted) or a `LogPiece` that has the log's
  /// first position and no messages.
  ///
  /// With `read=committed` the result waits until all of it is committed. With `local` a replica may serve it.
  mutating func readPartition(_ operation: UnsafePointer<Operation>, _ shard: inout Shard) -> OperationResult {
    guard shard.cluster.permits(.snapshots) else { return OperationResult(.needs(.snapshots)) }
    let slice = operation.pointee.options.listing
    let readsCopy = operation.pointee.options.readLevel == .local && shard.partitions.contains(Int(slice.partition))
    guard readsCopy || shard.isSettledOwner(of: Int(slice.partition)) else {
      return operation.pointee.isRelayed
        ? shard.wrongOwner(PartitionID(slice.partition)) : OperationResult(.noOwnerRead)
    }
    var page = PartitionPage(slice.partition)
    page.last = shard.store.nextOffset(of: PartitionID(slice.partition)).rawValue - 1
    var bytes = [UInt8](repeating: 0, count: PartitionPage.count)
    let key = operation.pointee.key.name
    let rest = UnsafeRawBufferPointer(rebasing: key[1...])
    guard key[0] != PartitionPage.finalKeysMark || shard.cluster.isClosing else { return OperationResult(.noOwnerRead) }
    let text = rest.bindMemory(to: UInt8.self)
    let number = text.isEmpty ? nil : Text.parseDecimal(text.baseAddress!, text.count)
    switch key[0] {
    case Keyspace.logsMark: readLog(behind: rest, &page, into: &bytes, &shard)
    case PartitionPage.groupsMark:
      let log: KeyRef = .log(UnsafeRawBufferPointer(rebasing: rest.prefix { $0 != UInt8(ascii: " ") }))
      guard log.partition.rawValue == slice.partition else { return OperationResult(.badChanges) }
      let (chunk, next): ([UInt8], [UInt8]?) = GroupArchive.read(
        log, at: Array(rest.dropFirst(log.keyCount)), shard.store)
      bytes += [UInt8(next?.count ?? 0)] + (next ?? []) + chunk
    case Keyspace.changesMark, PartitionPage.resultsMark:
      guard let known = number else { return OperationResult(.badChanges) }
      if key[0] == Keyspace.changesMark {
        readChanged(behind: known, &page, into: &bytes, &shard)
      } else {
        SavedResult.read(results, from: known, &page, into: &bytes, now: shard.wall) { shard.stillHas($0) }
      }
    default:
      let isFinal = key[0] == PartitionPage.finalKeysMark
      readKeys(from: slice.tag, before: number ?? .max, isFinal: isFinal, &page, into: &bytes, &shard)
    }
    bytes.withUnsafeMutableBytes { page.write(to: $0.baseAddress!) }
    var result = OperationResult(status: .ok)
    result.value = shard.turn.scratch.copy(bytes)
    return result
  }

  private mutating func readKeys(
    from tag: UInt32, before end: UInt64, isFinal: Bool, _ page: inout PartitionPage, into bytes: inout [UInt8],
    _ shard: inout Shard
  ) {
    let id = PartitionID(page.listing.partition)
    var records = RecordList()
    records.showsValues = true
    var isWhole = tag == 0
    let next = shard.store.listAll(
      id, from: tag, before: end, maximumSlots: Keyspace.sliceSlots, maximumBytes: Keyspace.snapshotPage,
      now: shard.wall, into: &records)
    bytes.reserveCapacity(2 * Keyspace.snapshotPage)
    for index in 0..<records.count {
      let record = records[index]
      if isFinal, record.isAppendResult {
        RecordHead.append(
          name: record.map, key: record.key, value: record.value, record.contentType, expiry: record.expiry, to: &bytes)
        page.listing.keys += 1
      }
      guard !record.isBesideLog, !record.isLogSettings, isListed(record, in: id, shard) else { continue }
      let hasValue = append(record, withValue: true, to: &bytes, &shard)
      isWhole = isWhole && hasValue
      page.listing.keys += 1
    }
    if let next { page.listing.tag = next } else { page.listing.partition += 1 }
    #if DEBUG
      if shard.configuration.mutation == .tearsSnapshots { return }
    #endif
    guard !isWhole || next != nil, maps.atomicPartitions.contains(Int(id.rawValue)),
      shard.isSettledOwner(of: Int(id.rawValue))
    else { return }
    page.needsChanges = true
    holdRemovals(of: id, &shard)
  }

  /// Reads the changes to atomic maps after offset `known`. Removals use the kind `expire`, because `remove` marks an
  /// omitted long value. The read is complete only at the end of the log and with no value omitted: such a value is
  /// fetched later and may be newer than the rest.
  private mutating func readChanged(
    behind known: UInt64, _ page: inout PartitionPage, into bytes: inout [UInt8], _ shard: inout Shard
  ) {
    let id = PartitionID(page.listing.partition)
    guard known <= page.last, known + 1 >= shard.store.removalsKept(from: id).rawValue else {
      page.isForgotten = true
      return
    }
    var records = RecordList()
    var isOver = true
    var next = shard.store.scan(id, from: Offset(known + 1), maximumBytes: Keyspace.changedLog, into: &records)
    for index in 0..<records.count {
      let record = records[index]
      guard bytes.count < Keyspace.snapshotPage else {
        next = record.offset
        break
      }
      guard KeyRef.isAtomic(record.map), !record.isPut || shard.store.isNeeded(record, of: id) else { continue }
      let hasValue = append(
        record, withValue: record.isPut, bareKind: record.isPut ? .remove : .expire, to: &bytes, &shard)
      isOver = isOver && hasValue == record.isPut
      page.listing.keys += 1
    }
    if let next { page.last = next.rawValue - 1 }
    guard isOver, next == nil else { return holdRemovals(of: id, &shard) }
    page.listing.partition += 1
    shard.store.releaseRemovals(of: id)
    shard.updateTombstoneFloor(of: id)
  }

  private mutating func readLog(
    behind last: UnsafeRawBufferPointer, _ page: inout PartitionPage, into bytes: inout [UInt8], _ shard: inout Shard
  ) {
    guard let name = shard.store.nextLog(in: PartitionID(page.listing.partition), behind: last, now: shard.wall) else {
      page.listing.partition += 1
      return
    }
    let settings = name.withUnsafeBytes { logSettings(KeyRef.log($0), shard) }
    var chunk = LogPiece(name: name)
    chunk.position = settings.first - settings.base
    chunk.limits = (settings.messages, settings.age, settings.bytes)
    chunk.hasGroups = settings.groups != .absent
    bytes += chunk.bytes
    page.listing.keys = 1
  }
}

// Retains tombstones so that a slow reader of a partition sees every removal since it started.
extension Keyspace {
  /// Nanoseconds between reviews of the tombstone holds.
  private static var holdInterval: UInt64 { 1_000_000_000 }

  /// Retains tombstones until the current reader would have timed out.
  private mutating func holdRemovals(of id: PartitionID, _ shard: inout Shard) {
    shard.store.holdRemovals(of: id, until: shard.monotonic + 2 * UInt64(shard.limits.sendTimeout) * 1_000_000)
    shard.updateTombstoneFloor(of: id)
    nextHoldReview = min(nextHoldReview, shard.monotonic + Keyspace.holdInterval)
  }

  /// Releases the holds that have expired or retain too many tombstones.
  mutating func releaseRemovals(_ shard: inout Shard) {
    for hold in shard.store.removalHolds
    where hold.deadline <= shard.monotonic || shard.store.heldRemovals(of: hold.partition) == nil {
      shard.store.releaseRemovals(of: hold.partition)
      shard.updateTombstoneFloor(of: hold.partition)
    }
    nextHoldReview = shard.store.removalHolds.isEmpty ? .max : shard.monotonic + Keyspace.holdInterval
  }
}

extension RecordView {
  /// Whether the record holds an ordered log's settings.
  fileprivate var isLogSettings: Bool { map.equals(KeyRef.logMark) }
}
