import Basics
import Wire

/// Finds the largest values in the partitions that a core owns. It only works when asked, so writes pay nothing.
///
/// Large values have segments of their own and are found at once. The others take a scan of all keys, one slice per
/// turn. Its result is reused for a time proportional to the number of keys, which bounds its share of the CPU.
struct LargestKeys {
  private struct Key: Hashable {
    let map: [UInt8]
    let key: [UInt8]
  }

  /// The search among the maps that one kind of token may see.
  private struct Search {
    let prefixes: [[UInt8]]
    /// The result of the last complete scan, and when to repeat it (monotonic nanoseconds).
    var result: [Key]?
    var expiry: UInt64 = 0
    /// The running scan.
    var cursor: (part: Int, tag: UInt64)?
    var found = TopList<Key>(capacity: Limits.activityRows)
  }

  private var searches: [Search] = []
  /// Whether `advance` has work.
  private(set) var isScanning = false

  /// Keys per turn.
  private static var slice: Int { 1024 }
  /// Nanoseconds between two scans, per key: about a hundred times what scanning a key takes.
  private static var pause: UInt64 { 3000 }

  /// Returns the largest keys with their current sizes. `isComplete` is false until a recent scan has ended.
  mutating func report(_ prefixes: [[UInt8]], _ shard: borrowing Shard) -> (
    keys: [ActivityReport.LargeKey], isComplete: Bool
  ) {
    let known = searches.firstIndex { $0.prefixes == prefixes }
    var search = known.map { searches.remove(at: $0) } ?? Search(prefixes: prefixes)
    if search.cursor == nil, shard.monotonic >= search.expiry {
      if shard.monotonic - search.expiry > UInt64(Limits.activitySeconds) * 1_000_000_000 { search.result = nil }
      search.cursor = (0, 0)
      if shard.store.count <= Self.slice { Self.scan(&search, shard) }
    }
    searches = searches.suffix(Limits.largestKeySearches - 1) + [search]
    isScanning = searches.contains { $0.cursor != nil }
    var large = TopList<Key>(capacity: Limits.activityRows)
    if !shard.partitions.isEmpty {
      shard.store.visitLargeRecords {
        let isOwned = $0.isPut && shard.cluster.routes.owns(PartitionID(hash: $0.hash))
        if isOwned { Self.consider($0, prefixes, &large) }
        return large.floor
      }
    }
    var keys: [ActivityReport.LargeKey] = []
    for key in Set(large.items + search.found.items + (search.result ?? [])) {
      if let row = Self.measure(key, shard) { keys.append(row) }
    }
    return (keys, search.result != nil)
  }

  /// Scans the next slice.
  mutating func advance(_ shard: borrowing Shard) {
    if let index = searches.firstIndex(where: { $0.cursor != nil }) { Self.scan(&searches[index], shard) }
    isScanning = searches.contains { $0.cursor != nil }
  }

  private static func scan(_ search: inout Search, _ shard: borrowing Shard) {
    var left = slice
    while let (part, tag) = search.cursor, left > 0 {
      guard part < shard.partitions.count else {
        let expiry = shard.monotonic + UInt64(shard.store.count) * pause
        search = Search(prefixes: search.prefixes, result: search.found.items, expiry: expiry)
        return
      }
      search.cursor = (part + 1, 0)
      guard shard.cluster.routes.owns(shard.partition(part)) else { continue }
      let next = shard.store.visitRecords(of: shard.partition(part), from: tag, count: &left) {
        consider($0, search.prefixes, &search.found)
      }
      if let next { search.cursor = (part, next) }
    }
  }

  @inline(__always)
  private static func consider(_ record: RecordView, _ prefixes: [[UInt8]], _ list: inout TopList<Key>) {
    guard record.value.count > list.floor, !KeyRef.isInternal(record.map) else { return }
    let name = KeyRef.unmarked(record.map)
    guard prefixes.contains(where: { name.isEmpty ? "default".utf8.starts(with: $0) : name.starts(with: $0) }) else {
      return
    }
    list.add(Key(map: Array(record.map), key: Array(record.key)), rank: record.value.count)
  }

  /// Nil if the key no longer exists.
  private static func measure(_ candidate: Key, _ shard: borrowing Shard) -> ActivityReport.LargeKey? {
    (candidate.map + candidate.key).withUnsafeBytes { bytes in
      let key = KeyRef(
        map: UnsafeRawBufferPointer(rebasing: bytes[..<candidate.map.count]),
        key: UnsafeRawBufferPointer(rebasing: bytes[candidate.map.count...]))
      guard let record = shard.store.peek(key), !record.isExpired(at: shard.wall) else { return nil }
      return ActivityReport.LargeKey(target: RequestTarget(key), hash: key.hash, bytes: UInt64(record.value.count))
    }
  }
}
