import Basics
import Engine
import Topology
import Wire

/// The records of some partitions in their order, as far as a shard or another node has sent them.
final class RangeSource {
  /// What to ask for next. The position `after` follows the buffered records.
  private(set) var query: RangeQuery
  /// Nil until it is routed, which happens no earlier than `routeAt` (monotonic nanoseconds).
  let place: Destination?
  var routeAt: UInt64 = 0
  var isAsked: Bool = false
  private(set) var hasAnswered: Bool = false
  /// Whether nothing follows the buffered records.
  private(set) var isExhausted: Bool = false
  /// Confirmations that were announced and have not arrived.
  var unconfirmed: Int = 0
  /// The result of a count.
  private(set) var count: Int = 0
  private var buffer: RangePage = RangePage()
  /// The position and the bytes of the first buffered record.
  private(set) var head: [UInt8]?
  private var headBytes: Range<Int> = 0..<0
  private var scan: TopRecords?

  init(_ query: RangeQuery, at place: Destination?) {
    (self.query, self.place) = (query, place)
    guard query.order == .hash, let first: Int = query.partitions.first(sharedWith: .all) else { return }
    let start: [UInt8] = KeyOrder.position(partition: UInt16(first), tag: 0)
    if query.after?.lexicographicallyPrecedes(start) != false { self.query.after = start }
  }

  var isRemote: Bool { place?.link != nil }
  var bufferedCount: Int { buffer.count }
  /// Whether `continueSorting` has work.
  var isSorting: Bool { scan != nil && query.scanCursor == nil }

  /// Whether it may yet send a record that precedes a position; any record, if that is nil.
  func blocks(_ position: [UInt8]?) -> Bool {
    guard head == nil, !isExhausted else { return false }
    guard let position, let after: [UInt8] = query.after else { return true }
    return query.isBefore(after, position)
  }

  /// The next request. A scan keeps the limits that it began with.
  func request(limit: Int, bytes: Int, slots: Int) -> RangeQuery {
    if scan == nil { (query.limit, query.bytes, query.slots) = (max(1, limit), max(1, bytes), max(1, slots)) }
    var request: RangeQuery = query
    request.before = scan?.bound ?? query.before
    return request
  }

  /// Gives partitions up, and returns a source for them that has yet to be routed.
  func split(off partitions: PartitionSet) -> RangeSource {
    cancelScan()
    var other: RangeQuery = query
    (other.partitions, query.partitions) = (
      partitions.intersection(query.partitions), query.partitions.subtracting(partitions)
    )
    isExhausted = query.partitions.isEmpty
    return RangeSource(other, at: nil)
  }

  private func cancelScan() { (scan, query.scanCursor, count) = (nil, nil, 0) }

  func take(_ page: RangePage) {
    guard page.kind != .unindexed else { return cancelScan() }
    hasAnswered = true
    // The copies have confirmed the owner once since the listing began, which suffices.
    if query.readLevel == .linearizable { query.readLevel = .committed }
    if query.isCount {
      count = page.count + (page.kind == .scanned ? count : 0)
      (query.scanCursor, isExhausted) = (page.next, page.next == nil)
    } else if page.kind == .scanned {
      if scan == nil { scan = TopRecords(query) }
      scan!.add(page)
      query.scanCursor = page.next
    } else {
      buffer.records = head == nil ? page.records : buffer.records[headBytes.lowerBound...] + page.records
      buffer.count += page.count
      (query.after, isExhausted) = (page.next, page.next == nil)
      readHead(at: 0)
    }
  }

  func continueSorting() {
    guard let page: RangePage = scan!.drain() else { return }
    scan = nil
    take(page)
  }

  /// Removes the first buffered record.
  func removeHead() -> ArraySlice<UInt8> {
    defer { readHead(at: headBytes.upperBound) }
    buffer.count -= 1
    return buffer.records[headBytes]
  }

  private func readHead(at start: Int) {
    var end: Int = start
    head = buffer.readRecord(at: &end, query.order.position) ?? nil
    headBytes = start..<end
  }
}

/// Selects the first records of a scan.
private struct TopRecords {
  private typealias Item = (position: [UInt8], record: [UInt8])

  private let query: RangeQuery
  private var heap: MaxHeap<Item> = MaxHeap()
  private var bytes: Int = 0
  /// The first position that was dropped. The scan needs none from there on.
  private(set) var bound: [UInt8]?
  private var page: RangePage = RangePage()

  /// Records that one turn sorts.
  private static var sliceCount: Int { 128 }

  init(_ query: RangeQuery) { self.query = query }

  mutating func add(_ slice: RangePage) {
    var (start, end): (Int, Int) = (0, 0)
    while let position: [UInt8] = slice.readRecord(at: &end, query.order.position) ?? nil {
      heap.insert((position, Array(slice.records[start..<end]))) { [query] in query.isBefore($0.position, $1.position) }
      (bytes, start) = (bytes + end - start, end)
    }
    while let last: Item = heap.max, heap.count > query.limit || bytes - last.record.count >= query.bytes {
      bound = removeLast().position
    }
  }

  /// Sorts a slice of the records, from the back. Returns them once all are sorted.
  mutating func drain() -> RangePage? {
    if page.count == 0 {
      (page.count, page.records) = (heap.count, [UInt8](repeating: 0, count: bytes))
      page.next = bound == nil ? nil : heap.max?.position
    }
    for _ in 0..<min(Self.sliceCount, heap.count) {
      let record: [UInt8] = removeLast().record
      page.records.replaceSubrange(bytes..<bytes + record.count, with: record)
    }
    return heap.count == 0 ? page : nil
  }

  private mutating func removeLast() -> Item {
    let last: Item = heap.popMax { [query] in query.isBefore($0.position, $1.position) }!
    bytes -= last.record.count
    return last
  }
}
